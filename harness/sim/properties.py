"""Assertions for programs under test, in the style of Antithesis and FoundationDB.

`always` states what must hold every time, `sometimes` states a situation that a test should reach, and `buggify` makes
a program take a rare path in the simulator. In each assertion, `holds` is the condition and `what` is its name.

In production these functions do nothing, and `buggify` is False. In a simulated run (docs/simulator.md) a broken
`always` makes the run invalid, and a `sometimes` that never held in any seed fails the test.

>>> always(False, "nobody listens outside the simulator")
>>> buggify("slow disk")
False
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from typing import Any, Protocol

BROKEN_MAX = 30  # how many distinct failed assertions a run records
#: The file to which an Antithesis SDK writes the assertions of a real server.
SDK_OUTPUT_VARIABLE = "ANTITHESIS_SDK_LOCAL_OUTPUT"


class Listener(Protocol):
    """The receiver of the assertions that programs make during a simulated run."""

    def always(self, holds: bool, what: str, details: Mapping[str, Any]) -> None:  # noqa: FBT001 - the condition
        """Record the assertion `what`, which must hold every time."""

    def sometimes(self, holds: bool, what: str) -> None:  # noqa: FBT001 - the condition
        """Record the assertion `what`, which must hold at least once over all seeds."""

    def buggify(self, name: str, probability: float) -> bool:
        """Whether to take a rare path now."""


class Outcomes:
    """The results of the assertions of one run, in the simulator or on real nodes.

    Attributes:
        broken: a message for each `always` that failed, by its name.
        reached: for each `sometimes`, whether it ever held.
    """

    def __init__(self) -> None:
        self.broken: dict[str, str] = {}
        self.reached: dict[str, bool] = {}

    def is_new_failure(self, what: str) -> bool:
        """Return whether a failure of this `always` would be recorded."""
        return what not in self.broken and len(self.broken) < BROKEN_MAX

    def add_failure(self, host: str, what: str, values: str) -> str:
        """Return the message for a failed `always`, and record its first failure; `values` are its details."""
        message = f'"{what}" does not hold{f": {values}" if values else ""}'
        if self.is_new_failure(what):
            self.broken[what] = f"{host}: {message}"
        return message

    def sometimes(self, holds: bool, what: str) -> None:  # noqa: FBT001 - the condition
        """Record whether a condition ever held."""
        self.reached[what] = self.reached.get(what, False) or holds


_listeners: list[Listener] = []


@contextlib.contextmanager
def listening(listener: Listener) -> Iterator[None]:
    """Send the assertions that are made within the block to this listener."""
    _listeners.append(listener)
    try:
        yield
    finally:
        _listeners.remove(listener)


def always(holds: Any, what: str, /, **details: Any) -> None:
    """Assert that `holds` is true every time this call is reached. Does nothing outside the simulator.

    `what` names the assertion, and `details` are shown if it fails.
    """
    if _listeners:
        _listeners[-1].always(bool(holds), what, details)


def sometimes(holds: Any, what: str) -> None:
    """Assert that `holds` is true here at least once over all seeds. Does nothing outside the simulator.

    Use it to check that a test reaches the situations that it is meant to cover. `what` names the assertion.
    """
    if _listeners:
        _listeners[-1].sometimes(bool(holds), what)


def buggify(name: str, probability: float = 0.25) -> bool:
    """Return whether to take the rare path `name`. Always False outside the simulator.

    Each name is enabled in a quarter of the simulated runs. In those, each call returns True with `probability`.
    """
    return bool(_listeners) and _listeners[-1].buggify(name, probability)
