"""The time that a budget leaves for one run. `harness.run.deadline` enforces it."""

from __future__ import annotations

from typing import NamedTuple


class Deadline(NamedTuple):
    """The wall time from the start of a run until its load must end.

    Attributes:
        is_required: the campaign has no verdict without this run, so it goes on until it has tested enough.
        required_faults: the kinds that must have taken effect by then.
    """

    seconds: float
    is_required: bool = False
    required_faults: tuple[str, ...] = ()
