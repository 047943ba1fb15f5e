"""Finds the longest outage of a run, and says which limit applied to it, or why none did.

Here an outage lasts from a failed or slow update until the next update succeeds; likewise for reads. Unlike a stall,
it needs no healthy majority, and it is never judged. For example, a load ends at 18 s:

    12 s    n3 is restarted, and updates begin to fail
    18 s    the last update of the load fails          the stall ends: 6 s, within its limit of 10 s
    57 s    the recovery's write succeeds              the outage ends: 45 s, of which 39 s had no limit

Rules
    1. An outage ends with its last failure if no success follows. It also does if the load ends, and the recovery then
       finds the system serving at once: no client has asked in between.
    2. If the system may have shards, a single key can have an outage. Rarely used keys would exaggerate it, so it ends
       with the last failure before a long pause in its requests. It is left out if all keys shared most of it.
    3. A stall of one node, and the wait for a write in a bare majority, are outages too.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers import Op
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan.operations import is_read
from splitbrain.harness.run.checks.progress.availability import LONG_NS
from splitbrain.harness.run.checks.progress.healthy_majority import Doubtful
from splitbrain.harness.run.checks.progress.stalls import FAILURES_MIN, PAUSE_SHARE, Stalls, kind_of
from splitbrain.harness.run.checks.spans import Span
from splitbrain.harness.store.facts import BARE_MAJORITY, RunRecord
from splitbrain.harness.store.stall import Outage, Stall
from splitbrain.nemesis import excuses
from splitbrain.nemesis.excuses import Grant

START_SHARE = 0.1  # of an outage; a fault that begins within it may count as its cause
#: A limit counts as applied if no more than this share of the outage was beyond it, such as the moment of a fault.
UNJUDGED_SHARE_MAX = 0.1
COMMON_SHARE_MAX = 0.8  # of a key's outage; if all keys shared more of it, it is theirs
OUTAGE_S_MIN = 0.1  # a shorter one may be a refusal by design, after which the client asks the right node
AFTER_LOAD = "the load was over; to judge it, raise --time-limit"
MAJORITY_REMEDY = "if it is, add `serves_with_majority = True` to the adapter"


class _Wait(NamedTuple):
    """An outage of one kind of request. `first` is the invocation with which it began."""

    from_ns: int
    to_ns: int
    kind: str
    first: Op
    is_of_key: bool = False


class Outages:
    """The search for outages in one run. `search` is that for its stalls."""

    def __init__(
        self,
        ops: Sequence[Op],
        spans: Sequence[Span],
        config: Config,
        record: RunRecord,
        search: Stalls,
    ) -> None:
        self._ops, self._config, self._record, self._search = ops, config, record, search
        self._load_end_ns = round(1e9 * config.time_limit_s)
        self._spans_by_kind: dict[str, list[Span]] = {"update": [], "read": []}
        for span in spans:
            # A compare-and-set that found another value is neither a failure nor an update.
            if span.error != "mismatch":
                self._spans_by_kind["read" if is_read(ops[span.invoke_index]) else "update"].append(span)

    def longest(self, stalls: Sequence[Stall]) -> Outage | None:
        """Return the longest outage; None if there was none."""
        outages = [*self._of_nodes(stalls), *self._of_bare_majorities()]
        if wait := max(self._waits, key=_length_ns, default=None):
            outages.append(self._with_bound(wait))
        noticeable = [outage for outage in outages if outage.seconds >= OUTAGE_S_MIN]
        if not noticeable:
            return None
        longest = max(noticeable, key=lambda outage: outage.seconds)
        kinds = (
            fault.kind for fault in self._record.faults if fault.text and longest.fault.endswith(fault.text)
        )
        return replace(longest, fault_kind=next(kinds, ""))

    def used_excuses(self) -> Iterator[Grant]:
        """Yield what has kept the outages that exceed the least bound from being judged as a whole."""
        search = self._search
        for wait in self._waits:
            if (
                wait.is_of_key
                or kind_of(wait.first) is None
                or _length_ns(wait) / 1e9 <= search.least_bound_s
            ):
                continue
            doubts = [time for time in self._doubtful if _overlap_ns(wait, time.start_ns, time.end_ns)]
            for start_ns, end_ns, excuse in doubts:
                yield Grant(excuse, (), max(start_ns, wait.from_ns), min(end_ns, wait.to_ns))
            doubt_ends_ns = {time.end_ns for time in doubts}
            for period in search.periods:
                if period.is_disturbed and wait.from_ns < period.start_ns < wait.to_ns:
                    if period.start_ns not in doubt_ends_ns:
                        yield Grant(excuses.FAILOVER, (), period.start_ns, period.start_ns)

    @cached_property
    def _doubtful(self) -> list[Doubtful]:
        """The times in which no stall is judged, or none that begins then."""
        adapter_faults = self._search.granted.adapter_faults
        return [
            *self._search.doubtful,
            *(Doubtful(one.from_ns, one.until_ns, one.excuse) for one in adapter_faults),
        ]

    @cached_property
    def _waits(self) -> list[_Wait]:
        return list(self._find_waits())

    def _find_waits(self) -> Iterator[_Wait]:
        for kind, spans in self._spans_by_kind.items():
            waits = list(self._waits_of_kind(kind, spans))
            yield from waits
            if self._config.nodes == 1 or not self._search.design.may_fail_by_key:
                continue
            for wait in sorted(self._waits_of_keys(kind, spans), key=_length_ns, reverse=True):
                common_ns = sum(_overlap_ns(wait, common.from_ns, common.to_ns) for common in waits)
                if common_ns <= COMMON_SHARE_MAX * _length_ns(wait):
                    yield wait
                    break  # the others are shorter

    def _waits_of_kind(self, kind: str, spans: Sequence[Span]) -> Iterator[_Wait]:
        recovery = self._record.recovery
        awaited_ns = recovery.awaited_until_ns if recovery is not None else None
        for unserved, success_ns in _unserved_groups(spans):
            to_ns = self._last_end_ns(unserved)
            ends_with_load = unserved[-1].invoked_ns < self._load_end_ns and (
                success_ns is None or success_ns > max(to_ns, self._load_end_ns + LONG_NS)
            )
            if success_ns is not None and (awaited_ns is not None or not ends_with_load):
                to_ns = success_ns
            elif awaited_ns is not None and kind == "update":  # the recovery's writes are not in the history
                to_ns = awaited_ns
            yield _Wait(unserved[0].invoked_ns, to_ns, kind, self._ops[unserved[0].invoke_index])

    def _waits_of_keys(self, kind: str, spans: Sequence[Span]) -> Iterator[_Wait]:
        spans_by_key: dict[str, list[Span]] = defaultdict(list)
        for span in spans:
            key = self._ops[span.invoke_index].key
            if isinstance(key, str | int):
                spans_by_key[str(key)].append(span)
        long_pause_ns = 1e9 * PAUSE_SHARE * self._config.liveness_bound_s
        for spans_of_key in spans_by_key.values():
            for unserved, success_ns in _unserved_groups(spans_of_key):
                for series in _split_at_pauses(unserved, long_pause_ns):
                    if len(series) >= FAILURES_MIN:
                        to_ns = min(self._last_end_ns(series), success_ns or self._record.end_ns)
                        first = self._ops[series[0].invoke_index]
                        yield _Wait(first.time_ns, to_ns, kind, first, is_of_key=True)

    def _last_end_ns(self, spans: Sequence[Span]) -> int:
        return min(self._record.end_ns, max(span.completed_ns for span in spans))  # one may never have ended

    def _of_nodes(self, stalls: Sequence[Stall]) -> Iterator[Outage]:
        why = self._search.expectation.why_no_bound
        for stall in stalls:
            if stall.kind == "node":
                fields = {name: getattr(stall, name) for name in Stall.__struct_fields__}
                yield Outage(**fields, no_bound=_no_limit(why) if why else "")

    def _of_bare_majorities(self) -> Iterator[Outage]:
        for fault in self._record.faults:
            if fault.kind != BARE_MAJORITY or fault.started_ns is None or fault.requested_ms is None:
                continue
            _, heal_ms = fault.requested_ms  # it is healed at the first success
            outage = self._outage("update", fault.started_ns, 10**6 * heal_ms)
            yield replace(outage, fault=fault.text, no_bound="only ready_timeout_s limits a bare majority")

    def _outage(self, kind: str, from_ns: int, to_ns: int) -> Outage:
        return Outage(
            kind=kind,
            nodes=self._record.nodes,
            from_s=round(from_ns / 1e9, 3),
            to_s=round(to_ns / 1e9, 3),
            fault=self._fault_of(from_ns, to_ns),
            seed=self._config.seed,
        )

    def _fault_of(self, from_ns: int, to_ns: int) -> str:
        """Describe the last fault before an outage, or else one near its start; "" if there is neither."""
        # The first request that fails may have begun just before its fault.
        fault = self._search.fault_before(min(to_ns, from_ns + 10**6 * self._config.attempt_timeout_ms))
        # Under a thin load, that request may even be one that a follower refused some time before the first fault.
        return fault or self._search.fault_before(from_ns + round(START_SHARE * (to_ns - from_ns)))

    def _with_bound(self, wait: _Wait) -> Outage:
        """Return the outage with the limit that applied to it, or with the main reason why none did."""
        search, outage = self._search, self._outage(wait.kind, wait.from_ns, wait.to_ns)
        if wait.is_of_key:
            return replace(outage, key=str(wait.first.key), no_bound=_no_limit("other keys were served"))
        if kind_of(wait.first) is None:
            return replace(outage, no_bound=_no_limit(f"a healthy system may reject `{wait.first.f}`"))

        unjudged_ns = self._unjudged_ns(wait)
        unjudged_s = unjudged_ns.total() / 1e9
        if why := search.expectation.why_no_bound:
            for doubt in (excuses.PARTIAL_CUT, excuses.POOR_LINKS):  # a declared limit would not apply either
                if unjudged_ns[doubt.because] / 1e9 > outage.seconds / 2:
                    why = f"{doubt.because}, and {why}"
            return replace(outage, no_bound=_no_limit(why))
        periods = [period for period in search.periods if _overlap_ns(wait, period.start_ns, period.end_ns)]
        if periods and unjudged_s <= UNJUDGED_SHARE_MAX * outage.seconds:
            # The periods before and after its fault may differ in their bounds.
            period = max(periods, key=lambda period: _overlap_ns(wait, period.start_ns, period.end_ns))
            bound = search.bound_at(period, wait.kind, wait.from_ns, wait.to_ns)
            if bound.seconds is not None and outage.seconds <= bound.seconds:
                return replace(outage, bound_s=bound.seconds, give_up_s=bound.give_up_s)
            if any(period.is_disturbed for period in periods[1:]):
                return replace(outage, no_bound="the limit applied anew after each further fault")
        if unjudged_s <= UNJUDGED_SHARE_MAX * outage.seconds:
            return replace(outage, no_bound=_no_limit("clients did not keep trying every node"))
        ((reason, _),) = unjudged_ns.most_common(1)
        is_whole = unjudged_s >= (1 - UNJUDGED_SHARE_MAX) * outage.seconds
        return replace(
            outage, no_bound=_no_limit(reason, "" if is_whole else f" to {unjudged_s:.1f} s of it")
        )

    def _unjudged_ns(self, wait: _Wait) -> Counter[str]:
        """Return the parts of an outage in which no stall is judged, by their reason."""
        unjudged_ns = Counter({AFTER_LOAD: _overlap_ns(wait, self._load_end_ns, wait.to_ns)})
        design = self._search.design
        may_declare = not (design.has_one_leader or design.why_no_majority)
        for start_ns, end_ns, doubt in self._doubtful:
            reason = doubt.because
            if doubt is excuses.NEEDS_ALL and may_declare:
                reason += f"; {MAJORITY_REMEDY}"
            unjudged_ns[reason] += _overlap_ns(wait, start_ns, min(end_ns, self._load_end_ns))
        return unjudged_ns


def _unserved_groups(spans: Sequence[Span]) -> Iterator[tuple[list[Span], int | None]]:
    """Yield the failed or slow requests that began between two successes, with the time of the second, if any."""
    successes_ns = sorted(span.completed_ns for span in spans if span.outcome == "ok")
    slow_ns = 1e9 * OUTAGE_S_MIN
    unserved = [
        span for span in spans if span.outcome != "ok" or span.completed_ns - span.invoked_ns >= slow_ns
    ]
    by_earlier_successes: dict[int, list[Span]] = defaultdict(list)
    for span in sorted(unserved, key=lambda span: span.invoked_ns):
        by_earlier_successes[bisect_right(successes_ns, span.invoked_ns)].append(span)
    for earlier_successes, group in by_earlier_successes.items():
        yield group, successes_ns[earlier_successes] if earlier_successes < len(successes_ns) else None


def _split_at_pauses(spans: Sequence[Span], pause_ns: float) -> Iterator[list[Span]]:
    """Split requests, in the order of their starts, wherever none was in flight for longer than `pause_ns`."""
    series: list[Span] = []
    idle_from_ns = 0
    for span in spans:
        if series and span.invoked_ns - idle_from_ns > pause_ns:
            yield series
            series = []
        series.append(span)
        idle_from_ns = max(idle_from_ns, span.completed_ns)
    yield series


def _length_ns(wait: _Wait) -> int:
    return wait.to_ns - wait.from_ns


def _overlap_ns(wait: _Wait, start_ns: int, end_ns: int) -> int:
    return max(0, min(wait.to_ns, end_ns) - max(wait.from_ns, start_ns))


def _no_limit(reason: str, part: str = "") -> str:
    return f"no limit applied{part}, because {reason}"
