"""What sets a reactive fault off: something that the cluster does, while the fault is armed."""

from __future__ import annotations

import msgspec

from splitbrain.nemesis.plan.fault_base import FaultError, require_above_zero, require_not_negative
from splitbrain.nemesis.target import EventKind


class Trigger(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The cluster event that triggers a reactive fault, and the duration of each injection.

    Attributes:
        on: the kind of event. `leader` also matches a node that is already leader when the fault is armed.
        hold_ms: how long the fault stays active each time.
        delay_ms: the delay between the event and the injection.
        times: the maximum number of injections while the fault is armed.
        skip: the number of matching events to ignore first.
        until_next: whether the next matching event ends the fault, if it occurs before `hold_ms` has elapsed.
    """

    on: EventKind
    hold_ms: float
    delay_ms: float = 0.0
    times: int = 1
    skip: int = 0
    until_next: bool = False

    def __post_init__(self) -> None:
        require_above_zero("trigger", "hold_ms", self.hold_ms)
        require_not_negative("trigger", "delay_ms", self.delay_ms)
        if self.times < 1:
            raise FaultError(f"trigger: times is {self.times}; it must be 1 or more")
        if self.skip < 0:
            raise FaultError(f"trigger: skip is {self.skip}; it must be 0 or more")
