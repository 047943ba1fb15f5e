"""The workload ``echo``: a node sends back what it was sent."""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.judge.catalogue import CheckerCall
from splitbrain.harness.workloads.base import Settings
from splitbrain.harness.workloads.maelstrom.base import Workload, field
from splitbrain.harness.workloads.maelstrom.messages import Body


class Echo(Workload):
    """See the module."""

    name = "echo"
    summary = "a node sends back what it was sent"
    reads = frozenset({"echo"})

    def operation(self, number: int, die: float, settings: Settings) -> tuple[str, Any, Any]:
        """Each text is sent once."""
        del die, settings
        return "echo", None, f"Please echo {number}"

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """What comes back is what was sent."""
        del settings
        return (CheckerCall("echo"),)

    def request(self, f: str, key: Any, value: Any) -> Body:
        """``echo {echo}``."""
        del key
        return {"type": f, "echo": value}

    def value(self, f: str, key: Any, value: Any, answer: Body) -> Any:
        """``echo_ok {echo}``."""
        del f, key, value
        return field(answer, "echo")
