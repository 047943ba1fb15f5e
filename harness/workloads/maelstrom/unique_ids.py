"""The workload ``unique-ids``: identifiers from all nodes at once, of which no two are the same."""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.judge.catalogue import CheckerCall
from splitbrain.harness.workloads.base import Settings
from splitbrain.harness.workloads.maelstrom.base import Workload, field
from splitbrain.harness.workloads.maelstrom.messages import Body


class UniqueIds(Workload):
    """See the module."""

    name = "unique-ids"
    summary = "identifiers requested from all nodes concurrently; no two may be the same"
    reads = frozenset({"generate"})  # one that nobody was told harms nobody

    def operation(self, number: int, die: float, settings: Settings) -> tuple[str, Any, Any]:
        """Always the same."""
        del number, die, settings
        return "generate", None, None

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """No two alike."""
        del settings
        return (CheckerCall("unique-ids"),)

    def request(self, f: str, key: Any, value: Any) -> Body:
        """``generate``."""
        del key, value
        return {"type": f}

    def value(self, f: str, key: Any, value: Any, answer: Body) -> Any:
        """``generate_ok {id}``, of any type."""
        del f, key, value
        return field(answer, "id")
