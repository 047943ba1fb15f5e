"""The Maelstrom workload ``unique-ids``. `base.Workload` describes the attributes and methods that it overrides."""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.addons.maelstrom.workloads.base import Workload, field
from splitbrain.harness.addons.maelstrom.workloads.messages import Body
from splitbrain.harness.definition.workloads.base import Settings


class UniqueIds(Workload):
    """Clients request identifiers from all nodes concurrently. The identifiers, of any JSON type, must be distinct."""

    name = "unique-ids"
    summary = "identifiers requested from all nodes concurrently; no two may be the same"
    # Treat `generate` as a read, so that a request without a response is recorded as `fail`. That is safe, because
    # the checker compares only the identifiers that clients received.
    reads = frozenset({"generate"})

    def operation(self, number: int, draw: float, settings: Settings) -> tuple[str, Any, Any]:
        del number, draw, settings
        return "generate", None, None

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        del settings
        return (CheckerCall("unique-ids"),)

    def request(self, f: str, key: Any, value: Any) -> Body:
        del key, value
        return {"type": f}

    def value(self, f: str, key: Any, value: Any, response: Body) -> Any:
        del f, key, value
        return field(response, "id")
