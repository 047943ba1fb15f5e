"""The Maelstrom workload ``echo``. `base.Workload` describes the attributes and methods that it overrides."""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.addons.maelstrom.workloads.base import Workload, field
from splitbrain.harness.addons.maelstrom.workloads.messages import Body
from splitbrain.harness.definition.workloads.base import Settings


class Echo(Workload):
    """Clients send unique strings, and the node must return each one unchanged."""

    name = "echo"
    summary = "a node sends back what it was sent"
    reads = frozenset({"echo"})

    def operation(self, number: int, draw: float, settings: Settings) -> tuple[str, Any, Any]:
        del draw, settings
        return "echo", None, f"Please echo {number}"

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        del settings
        return (CheckerCall("echo"),)

    def request(self, f: str, key: Any, value: Any) -> Body:
        del key
        return {"type": f, "echo": value}

    def value(self, f: str, key: Any, value: Any, response: Body) -> Any:
        del f, key, value
        return field(response, "echo")
