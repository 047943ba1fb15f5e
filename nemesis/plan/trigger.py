"""The trigger of a reactive fault, which is injected when a cluster event occurs while the fault is armed."""

from __future__ import annotations

import msgspec

from splitbrain.nemesis.plan.fault_base import FaultError, require_above_zero, require_not_negative
from splitbrain.nemesis.sites import Effect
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

    The other fields are for `on="site"`. The thread is held at its site during `delay_ms`, and during a `hold` fault.

        site: the name of a site, in which `*` stands for any text. It may leave out the part from "after" on.
        effects: the kinds of call that count; all if it is empty.
        recovering: whether the node must be recovering from a restart, or must not; None for either.
        rate_hz: if not 0, only a random sample of visits counts, at about this rate and spread evenly over the sites.
        rare: with a rate, whether to count only the calls that are rare among those with the same effect.
        seed: the seed of that sample.
    """

    on: EventKind
    hold_ms: float
    delay_ms: float = 0.0
    times: int = 1
    skip: int = 0
    until_next: bool = False
    site: str = "*"
    effects: tuple[Effect, ...] = ()
    recovering: bool | None = None
    rate_hz: float = 0.0
    rare: bool = False
    seed: int = 0

    def __post_init__(self) -> None:
        require_above_zero("trigger", "hold_ms", self.hold_ms)
        require_not_negative("trigger", "delay_ms", self.delay_ms)
        if self.rate_hz:
            require_above_zero("trigger", "rate_hz", self.rate_hz)
        if self.on != "site" and (
            self.site != "*" or self.effects or self.recovering is not None or self.rate_hz
        ):
            raise FaultError(
                f"trigger: on is {self.on!r}, but site, effects, recovering and rate_hz need on = 'site'"
            )
        if self.on == "site" and self.until_next:
            raise FaultError("trigger: until_next is set, but on is 'site'; remove until_next")
        if self.times < 1:
            raise FaultError(f"trigger: times is {self.times}; it must be 1 or more")
        if self.skip < 0:
            raise FaultError(f"trigger: skip is {self.skip}; it must be 0 or more")
