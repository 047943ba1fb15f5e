"""The trigger of a reactive fault.

Such a fault is not injected at a planned time. The plan gives a period in which it is *armed*, and it is injected
whenever a matching cluster event, such as an election, occurs in that period.
"""

from __future__ import annotations

from typing import Literal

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
        linger_ms: with `until_next`, how long the fault stays active after that event.
        turn: if not 0, the fault waits until those with lower turns have been injected, and only then counts events.
            Those of a node that one of them still hits do not count. With `until_next`, it ends when a fault with a
            higher turn is injected, and not at an event.

    The other fields apply only to `on="site"`. A site is a call in the program, such as the rename of a certain file,
    and the event is a thread's *visit* of the site. The thread is suspended there during `delay_ms`,
    and if the fault is a `Hold`, also during `hold_ms`.

        site: the name of a site, in which `*` stands for any text. If a name ends with "after" and the thread's
            previous call, that part may be left out.
        effects: the kinds of call that match, such as `sync`; empty for all.
        recovering: True matches only nodes that are starting up after a restart, False only other nodes, None both.
        rate_hz: if not 0, only a random sample of visits matches: about this many per second, equally for each site.
        rare: with `rate_hz`, whether only those calls match that are rare among the calls with the same effect.
        seed: the seed of that random sample.
        guided: with `rate_hz`, whether the sample prefers the sites that have not had this kind of fault yet.
        new_sites: with `guided`, only such sites match: `all` of them, or the `structural` ones. Those truncate,
            rename, remove or sync a file, or follow the creation, truncation, renaming or removal of one.
        after: if set, only a node that has had this event matches, and only at its first visit of each site since.
            So `skip` counts the steps of the code that follows the event, and each further injection is a step later.
        until: if set, the fault ends `linger_ms` after its node has this event, unless `hold_ms` has elapsed before.

    With `on="request"`, the event is a request between two nodes, and `hold_ms` is the longest that it is held.
    A hold ends earlier `linger_ms` after its caller has given up; with 0, that is 2 s.

        request: a kind of request, such as `POST /charges`, in which `*` stands for any text.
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
    guided: bool = False
    linger_ms: float = 0.0
    new_sites: Literal["", "all", "structural"] = ""
    turn: int = 0
    after: EventKind | None = None
    until: EventKind | None = None
    request: str = "*"

    def __post_init__(self) -> None:
        require_above_zero("trigger", "hold_ms", self.hold_ms)
        require_not_negative("trigger", "delay_ms", self.delay_ms)
        require_not_negative("trigger", "linger_ms", self.linger_ms)
        ends_at_event = self.until_next or self.until or self.on == "request"
        if self.linger_ms and not ends_at_event:
            raise FaultError(f"trigger: linger_ms is {self.linger_ms:g}, but until_next is not set; set it")
        if self.rate_hz:
            require_above_zero("trigger", "rate_hz", self.rate_hz)
        self._validate_site_fields()
        self._validate_request_fields()
        self._validate_counts()

    def _validate_site_fields(self) -> None:
        is_at_site = self.on == "site"
        selects_visits = self.site != "*" or self.effects or self.recovering is not None or self.rate_hz
        if selects_visits and not is_at_site:
            raise FaultError(
                f"trigger: on is {self.on!r}, but site, effects, recovering and rate_hz need on = 'site'"
            )
        if self.after or self.until:
            if not is_at_site or "site" in (self.after, self.until):
                raise FaultError("trigger: after and until need on = 'site', and must name another event")
        if is_at_site and self.until_next:
            raise FaultError("trigger: until_next is set, but on is 'site'; remove until_next")
        is_guided_at_site = is_at_site and self.guided
        if self.new_sites and not is_guided_at_site:
            raise FaultError(f"trigger: new_sites is {self.new_sites!r}, which needs on = 'site' and guided")

    def _validate_request_fields(self) -> None:
        if self.request != "*" and self.on != "request":
            raise FaultError(f"trigger: on is {self.on!r}, but request needs on = 'request'")
        if self.on == "request" and (self.delay_ms or self.until_next or self.turn):
            raise FaultError(
                "trigger: on is 'request', which takes no delay_ms, until_next or turn; remove it"
            )

    def _validate_counts(self) -> None:
        if self.times < 1:
            raise FaultError(f"trigger: times is {self.times}; it must be 1 or more")
        can_take_turn = self.times == 1 and self.on != "site"
        if self.turn < 0 or (self.turn > 0 and not can_take_turn):
            raise FaultError(f"trigger: turn is {self.turn}; give 1 or more, without times or on = 'site'")
        if self.skip < 0:
            raise FaultError(f"trigger: skip is {self.skip}; it must be 0 or more")
