"""When what goes wrong: a plan of fault events, drawn from a seed before the run.

Rules of this module
    1. Each kind draws from its own stream: adding a kind to a run does not change which faults the others draw.
       Only the nodes that destructive kinds hit are chosen for all of them together (`nemesis.plan.victims`).
    2. Events of one kind never overlap each other, but for the steps of a kind that has such; events of different
       kinds may, and should, unless they are put together otherwise (`nemesis.plan.composition`).
    3. Every fault heals before the end: the last `quiet_ms` of a run are without faults, so that the system
       can recover and final reads mean something.
    4. Times are whole milliseconds since the start of the run. A plan is data: it goes to JSON and back, and
       may be edited by hand in between.

Theory of operation
    A kind alternates pauses and episodes. Most episodes are one fault of some seconds. Where the kind has
    something to flap, one episode in four is a burst: two to four faults of a few hundred milliseconds each,
    the next one shortly after a new leader can have been elected. Bugs such as the one of Figure 8 of the
    Raft paper need leaders that die just after they were elected, several times in a row.

    With a `Timing`, lengths are multiples of the system's failover time. The first episode of a kind that can hit the
    leader does so, and the first episodes of the kinds follow one another. Later ones drift, and some overlap.
    The first power loss hits all nodes, since a replica that stays up hides what the others lose.

>>> from random import Random
>>> events = draw(["kill", "partition"], ("n1", "n2", "n3"), 60_000, lambda name: Random(f"7/{name}"))
>>> events == decode(encode(events))
True
"""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, repeat
from random import Random
from typing import NamedTuple, get_args

import msgspec

from splitbrain.nemesis.draws import deck, integer, log_uniform, uniform
from splitbrain.nemesis.plan.composition import Composition, Together, kinds_in, parse
from splitbrain.nemesis.plan.failpoints import Window
from splitbrain.nemesis.plan.fault_base import Aim
from splitbrain.nemesis.plan.faults import (
    FAULT_TYPES,
    Change,
    Custom,
    Direction,
    Fault,
    FaultError,
    Hearing,
    Hold,
    Topology,
    name_of,
    wants_leader,
)
from splitbrain.nemesis.plan.impacts import check
from splitbrain.nemesis.plan.kinds import FLAPS, KINDS, FaultKind, Moves, Series, kind
from splitbrain.nemesis.plan.targeting import DEGRADATIONS, OUTAGES, Layout, aimed
from splitbrain.nemesis.plan.timing import OUTAGE_LENGTHS_MS, SERVING, UNIT_MS_MIN, Timing, is_disruptive
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.plan.victims import confined
from splitbrain.nemesis.target import CrashPoint, DamageKind, Distribution, EventKind, Version

Stream = Callable[[str], Random]

INTERVAL_MS = 9_000.0
FIRST_SHARE_MAX = 0.6  # of a run, for one episode
EPISODES = ("single", "single", "burst", "storm")
TIMED_EPISODES = ("single", "single", "long", "burst", "storm")
LENGTH_MS_MIN = 100.0
WINDOW_MS, WINDOW_MS_MIN, WINDOW_RESTARTS = 2_000.0, 600.0, 2
DOWN_SHARE = 0.1  # of the time that a rolling restart has for each node
OUTAGE_SHARE_MAX, TURN_SHARE_MAX = (
    0.4,
    0.8,
)  # for one outage of an application: of the run, and of its kind's turn
LINK_FAULT_MS = 3_000.0  # in an application
LATE_RESPONSE_MS = 10_000.0  # longer than any of its delays


class FaultEvent(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """A fault and the period during which it is active.

    Attributes:
        id: a name that is unique in the plan, such as `kill-3`.
        start_ms: the time of injection, measured from the start of the run.
        stop_ms: the time at which the fault is healed.
        fault: the fault to inject.
        when: the trigger of a reactive fault. `start_ms` and `stop_ms` are then the period during which it is armed.
        kind: the label by which results group faults: the `--fault` name, or any other. If empty, it is derived from
            `id` or `fault`.
        leader: in a replay, the leader at the time that the fault was recorded; the current leader takes its place.
        targets: the only nodes that it may hit as the leader or the trigger; empty for all.
    """

    id: str
    start_ms: int
    stop_ms: int
    fault: Fault
    when: Trigger | None = None
    kind: str = ""
    leader: str | None = None
    targets: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if not 0 <= self.start_ms < self.stop_ms:
            raise FaultError(
                f"event {self.id}: start_ms {self.start_ms} and stop_ms {self.stop_ms} are out of order; "
                "it must be 0 <= start_ms < stop_ms"
            )

    def may_hit(self, node: str) -> bool:
        """Return whether a node is among its targets."""
        return not self.targets or node in self.targets

    @property
    def is_at_site(self) -> bool:
        """Whether a thread triggers it by reaching a site."""
        return self.when is not None and self.when.on == "site"


def kind_of(event: FaultEvent) -> str:
    """What the fault counts as, in results and plots: its kind, or else the name of the fault itself."""
    return (
        event.kind
        or kind_in(event.id)
        or (event.fault.name if isinstance(event.fault, Custom) else name_of(event.fault))
    )


def kind_in(name: str) -> str | None:
    """The kind in the id of an event that was drawn; stored plans and results without kinds tell it nowhere else.

    >>> kind_in("kill-leader-12"), kind_in("isolate-new-leader-1.2"), kind_in("cut-off-n1"), kind_in("odd-1")
    ('kill-leader', 'isolate-new-leader', None, None)
    """
    found = re.fullmatch(r"(.+?)-\d+([-.~]\d+)*", name)
    return found[1] if found and found[1] in KINDS else None


Plan = tuple[FaultEvent, ...]


def draw(  # noqa: PLR0913 - options by keyword
    kinds: Iterable[str | Composition],
    nodes: Sequence[str],
    duration_ms: float,
    stream: Stream,
    *,
    interval_ms: float = INTERVAL_MS,
    intensity: float = 1.0,
    quiet_ms: float | None = None,
    timing: Timing | None = None,
    catalogue: Mapping[str, FaultKind] = KINDS,
    damaged_nodes: int | None = None,
    layout: Layout | None = None,
    length_ms: float | None = None,
) -> Plan:
    """The fault events of a run, sorted by start.

    Args:
        kinds: names from the catalogue, or compositions of them (`nemesis.plan.composition`).
        nodes: the nodes of the cluster.
        duration_ms: length of the run.
        stream: a seeded generator for a name; the same name gives the same numbers.
        interval_ms: mean time from one episode of a kind to its next.
        intensity: 2 makes episodes twice as frequent.
        quiet_ms: how long before the end everything is healed; if not given a tenth of the run, at most 10 s.
        timing: how fast the system recovers; without it, faults suit the reference Raft.
        catalogue: the kinds that there are, by name.
        damaged_nodes: how many nodes the destructive faults hit together; by default at most a minority.
        layout: the roles of the nodes; by default each node is its own.
        length_ms: how long each fault lasts, unless its kind consists of several steps or has a trigger.
    """
    chosen = [parse(one, catalogue) if isinstance(one, str) else one for one in dict.fromkeys(kinds)]
    layout = layout or Layout({node: node for node in nodes})
    has_failover = timing is not None and timing.failover_ms > 0
    known = [aimed(kind(name, catalogue), layout, has_failover=has_failover) for name in kinds_in(chosen)]
    _check_arguments(known, nodes, duration_ms, interval_ms, intensity)
    end_ms = duration_ms - (quiet_at_end_ms(duration_ms) if quiet_ms is None else quiet_ms)
    drawer: _Drawer
    if layout.is_application:
        drawer = _ApplicationDrawer(nodes, stream, interval_ms, intensity, timing or Timing(0, 0), known)
    elif timing is not None:
        drawer = _TimedDrawer(nodes, stream, interval_ms, intensity, timing, known)
    else:
        drawer = _Drawer(nodes, stream, interval_ms, intensity, known)
    drawer.length_ms = length_ms
    events = drawer.events(Together("any", tuple(chosen)), 0.0, end_ms)
    ordered = sorted(events, key=lambda event: (event.start_ms, event.stop_ms, event.id))
    return with_shared_victims(
        ordered, nodes, damaged_nodes, [one.base_name for one in known if not one.survivable]
    )


def with_shared_victims(
    events: Sequence[FaultEvent], nodes: Sequence[str], count: int | None = None, custom: Sequence[str] = ()
) -> Plan:
    """Apply `nemesis.plan.victims.confined` to the faults of these events."""
    faults = confined((event.fault for event in events), nodes, count, custom)
    return tuple(
        event
        if fault is event.fault or not all(map(event.may_hit, fault.nodes))
        else msgspec.structs.replace(event, fault=fault)
        for event, fault in zip(events, faults, strict=True)
    )


def quiet_at_end_ms(duration_ms: float) -> float:
    """How long before its end a run is left without faults."""
    return min(10_000.0, duration_ms / 10)


def encode(events: Plan) -> str:
    """The plan as JSON, indented for editing by hand."""
    return msgspec.json.format(msgspec.json.encode(events), indent=2).decode()


def decode(text: str | bytes) -> Plan:
    """The plan from JSON; what is wrong with it is told in one sentence.

    >>> decode('[{"id": "a", "start_ms": 0, "stop_ms": 9, "fault": {"fault": "meteor"}}]')
    Traceback (most recent call last):
    splitbrain.nemesis.plan.fault_base.FaultError: ... Invalid value 'meteor' - at ...; known faults: partition, ...
    """
    try:
        events = msgspec.json.decode(text, type=Plan, strict=False)  # 200.0 is a whole number
    except msgspec.DecodeError as error:  # a validation error is one as well
        raise FaultError(f"the fault plan cannot be read: {error}{hint(str(error))}") from error
    _check_ids(events)
    return events


# What may stand where a fault has one of a few words; by the end of the place that a decoder names.
_CHOICES: dict[str, tuple[str, ...]] = {
    ".aim": get_args(Aim),
    ".topology": get_args(Topology),
    ".hearing": get_args(Hearing),
    ".direction": get_args(Direction),
    ".distribution": get_args(Distribution),
    ".change": get_args(Change),
    ".damage": get_args(DamageKind),
    ".point": get_args(CrashPoint),
    ".to": get_args(Version),
    ".when.on": get_args(EventKind),
}


def hint(said: str) -> str:
    """What can be given, where a decoder says of a plan that a word in it is none of those.

    >>> hint("Invalid enum value 'back' - at `$[0].fault.direction`")
    '; give one of both, in, out'
    """
    if said.endswith(".fault.fault`"):
        return f"; known faults: {', '.join(name_of(one) for one in FAULT_TYPES)}"
    if said.startswith("Invalid enum value"):
        for place, words in _CHOICES.items():
            if said.endswith(f"{place}`"):
                return f"; give one of {', '.join(words)}"
    return ""


def check_plan(events: Plan, nodes: Sequence[str]) -> None:
    """Refuses a plan that names nodes the cluster does not have, or two events alike."""
    _check_ids(events)
    for event in events:
        check(event.fault, nodes)
        if isinstance(event.fault, Hold) and not event.is_at_site:
            raise FaultError(
                f"the fault plan has a 'hold' without a site, {event.id!r}; add when, with on = 'site'"
            )


def _check_ids(events: Plan) -> None:
    seen: dict[str, FaultEvent] = {}
    for event in events:
        if event.id in seen:
            raise FaultError(f"the fault plan has two events with the id {event.id!r}; give each its own")
        seen[event.id] = event


class _Episode(NamedTuple):
    """One fault, or several in quick succession, some time after the episode before.

    Attributes:
        gap_ms: how long after.
        times_ms: of each fault the gap before it and its length.
        faults: where they come from; only as many are drawn as happen.
        windows: where they come from instead, for a kind that is armed all the time.
    """

    gap_ms: float
    times_ms: list[tuple[float, float]]
    faults: Iterator[Fault]
    windows: Iterator[Window] | None = None


class _Drawer:
    """Draws the events of compositions; holds what they have in common."""

    def __init__(
        self,
        nodes: Sequence[str],
        stream: Stream,
        interval_ms: float,
        intensity: float,
        kinds: Sequence[FaultKind],
    ) -> None:
        self.length_ms: float | None = None
        self._kinds = {one.name: one for one in kinds}
        self._nodes = nodes
        self._stream = stream
        self._interval_ms = interval_ms
        self._intensity = intensity
        self._window_ms = WINDOW_MS
        self._streams: Counter[str] = Counter()
        self._numbers: Counter[str] = Counter()

    def events(self, composition: Composition, start_ms: float, end_ms: float) -> Iterator[FaultEvent]:
        """The events between two times."""
        span_ms = end_ms - start_ms
        if isinstance(composition, str):
            episodes = self._episodes_of(self._kinds[composition], span_ms)
            yield from self._place(episodes, start_ms, end_ms)
        elif composition.manner == "any":
            for part in composition.parts:
                yield from self.events(part, start_ms, end_ms)
        elif composition.manner == "phases":
            length_ms = (end_ms - start_ms) / len(composition.parts)
            for number, part in enumerate(composition.parts):
                yield from self.events(
                    part, start_ms + number * length_ms, start_ms + (number + 1) * length_ms
                )
        else:
            yield from self._place(self._mixed(composition, span_ms), start_ms, end_ms)

    def _random(self, name: str) -> Random:
        """A stream for each use of a name."""
        self._streams[name] += 1
        number = self._streams[name]
        return self._stream(f"nemesis/{name}" if number == 1 else f"nemesis/{name}#{number}")

    def _mixed(self, composition: Together, span_ms: float) -> Iterator[tuple[FaultKind, _Episode, Random]]:
        names = [str(part) for part in composition.parts]
        parts = [self._episodes_of(self._kinds[name], span_ms) for name in names]
        for turn in deck(self._random(str(composition)), range(len(parts))):
            yield next(parts[turn])

    def _episodes(self, one: FaultKind, span_ms: float) -> Iterator[tuple[FaultKind, _Episode, Random]]:
        """Endless episodes of one kind, for a run or a phase of this length."""
        # In a short run the episodes move closer together, so that each kind still happens a few times.
        mean_ms = min(self._interval_ms, span_ms / 3) / self._intensity
        random = self._random(one.name)
        singles = one.draw(self._nodes, random)
        flaps = one.draw_flap(self._nodes, random) if one.draw_flap else singles
        storms = one.storm.draw(self._nodes, random) if one.storm else flaps
        for drawn in deck(random, EPISODES):
            episode = ("storm" if one.storm else "burst") if one.only_flaps else drawn
            gap_ms = mean_ms * uniform(random, 0.2, 0.8)
            if one.is_lasting:
                yield (
                    one,
                    _Episode(0.1 * gap_ms, [(0.0, mean_ms * uniform(random, 1.8, 2.9))], singles),
                    random,
                )
                continue
            if one.rolls:
                faults, times = singles, self._roll(one, FIRST_SHARE_MAX * span_ms)
            elif episode == "storm" and one.storm:
                faults, times = storms, _series(one.storm.series, random, mean_ms)
            elif episode != "single" and one.draw_flap:
                faults, times = flaps, _series(FLAPS, random, mean_ms)
            else:
                faults, times = singles, _single(random, mean_ms)
            yield one, _Episode(gap_ms, times, faults), random

    def _episodes_of(self, one: FaultKind, span_ms: float) -> Iterator[tuple[FaultKind, _Episode, Random]]:
        """Return the episodes of any kind. Windows follow each other without a pause, and fill the time."""
        if one.draw_windows is None:
            length_ms = self._fixed_length_ms(one, span_ms)
            return self._fixed(one, length_ms, span_ms) if length_ms else self._episodes(one, span_ms)
        count = max(1, round(span_ms / max(self._window_ms / self._intensity, WINDOW_MS_MIN)))
        random, length_ms = self._random(one.name), max(1, math.floor(span_ms / count))
        windows = one.draw_windows(self._nodes, random, length_ms)
        return repeat((one, _Episode(0.0, [(0.0, length_ms)], iter(()), windows), random))

    def _fixed_length_ms(self, one: FaultKind, span_ms: float) -> float | None:
        """Return the length of all faults of a kind; None if it is drawn."""
        if one.rolls or one.draw_trigger or one.only_flaps:
            return None
        if self.length_ms is None:
            return min(LATE_RESPONSE_MS, span_ms / 3) if one.base_name == "late-response" else None
        if self.length_ms >= span_ms:
            raise FaultError(
                f"fault length is {self.length_ms / 1000:g} s, but the run has only {span_ms / 1000:g} s for the "
                f"fault {one.name!r}; raise --time-limit"
            )
        return self.length_ms

    def _fixed(
        self, one: FaultKind, length_ms: float, span_ms: float, gap_ms_min: float = 0.0
    ) -> Iterator[tuple[FaultKind, _Episode, Random]]:
        """Yield single faults of one length, with gaps that leave the system as much time without any."""
        random = self._random(one.name)
        faults = one.draw(self._nodes, random)
        mean_ms = (
            max(self._interval_ms - length_ms, length_ms * len(self._kinds), gap_ms_min) / self._intensity
        )
        gap_ms = min(mean_ms, span_ms - length_ms) * uniform(random, 0.1, 0.9)
        while True:
            yield one, _Episode(gap_ms, [(0.0, length_ms)], faults), random
            gap_ms = mean_ms * uniform(random, 0.6, 1.4)

    def _roll(self, one: FaultKind, length_ms: float) -> list[tuple[float, float]]:
        """Return the gaps and lengths of a rolling restart that takes so long."""
        steps = one.rolls * len(one.targets or self._nodes)
        return [((1 - DOWN_SHARE) * length_ms / steps, DOWN_SHARE * length_ms / steps)] * steps

    def _place(
        self, episodes: Iterator[tuple[FaultKind, _Episode, Random]], start_ms: float, end_ms: float
    ) -> Iterator[FaultEvent]:
        """Lets episodes follow one another, until the time is up."""
        now_ms = start_ms
        for one, episode, random in episodes:
            if (
                one.rolls and self._numbers[one.name]
            ):  # a run has one rolling upgrade; its later turns are pauses
                now_ms += max(episode.gap_ms, LENGTH_MS_MIN)
                if now_ms > end_ms:
                    return
                continue
            now_ms += episode.gap_ms
            for gap_ms, length_ms in episode.times_ms:
                from_ms, to_ms = now_ms + gap_ms, now_ms + gap_ms + length_ms
                if to_ms > end_ms:
                    return
                stop_ms = max(int(to_ms), int(from_ms) + 1)
                script = (
                    next(episode.windows)
                    if episode.windows
                    else self._script(one, episode, random, length_ms)
                )
                for fault, when in script:
                    self._numbers[one.name] += 1
                    yield FaultEvent(
                        id=f"{one.name}-{self._numbers[one.name]}",
                        start_ms=int(from_ms),
                        stop_ms=stop_ms,
                        fault=fault,
                        when=when,
                        kind=one.name,
                        targets=one.targets,
                    )
                now_ms = max(to_ms, float(stop_ms))  # whole milliseconds must not overlap either

    def _script(
        self, one: FaultKind, episode: _Episode, random: Random, length_ms: float
    ) -> Iterable[tuple[Fault, Trigger | None]]:
        """The faults that are injected or armed together, each with its trigger."""
        if one.draw_script:
            return one.draw_script(self._nodes, random, length_ms)
        return [(next(episode.faults), one.draw_trigger(random) if one.draw_trigger else None)]


class _TimedDrawer(_Drawer):
    """Draws episodes that fit the failover and restart times of a system."""

    def __init__(
        self,
        nodes: Sequence[str],
        stream: Stream,
        interval_ms: float,
        intensity: float,
        timing: Timing,
        kinds: Sequence[FaultKind],
    ) -> None:
        super().__init__(nodes, stream, interval_ms, intensity, kinds)
        self._timing = timing
        self._window_ms = WINDOW_RESTARTS * max(timing)
        self._order = [one.name for one in kinds if is_disruptive(one)]

    def _episodes(self, one: FaultKind, span_ms: float) -> Iterator[tuple[FaultKind, _Episode, Random]]:
        random, timing = self._random(one.name), self._timing
        singles = one.draw(self._nodes, random)
        flaps = one.draw_flap(self._nodes, random) if one.draw_flap else singles
        storms = one.storm.draw(self._nodes, random) if one.storm else flaps
        first = one.draw_first(self._nodes, random) if one.draw_first else flaps
        mean_ms = min(self._interval_ms, span_ms) / self._intensity
        share = (self._order.index(one.name) / len(self._order)) if one.name in self._order else 0.0
        taken_ms: float | None = None  # by the episode before
        for drawn in chain(["first"], deck(random, TIMED_EPISODES)):
            episode = ("storm" if one.storm else "burst") if one.only_flaps else drawn
            if one.is_lasting or one.draw_trigger:  # armed for long enough that its trigger can occur
                faults, times = singles, [(0.0, min(timing.slot_ms, mean_ms) * uniform(random, 0.6, 0.9))]
                if one.only_with is not None:
                    times = [(0.0, 0.9 * mean_ms)]
            elif one.rolls:  # for most of the run, so that other faults meet mixed versions
                faults, times = singles, self._roll(one, span_ms)
            elif episode == "storm" and one.storm:
                faults, times = storms, self._series(one.storm.series, random)
            elif one.draw_restarts and episode != "long" and len(self._nodes) > 2:
                faults, times = one.draw_restarts(self._nodes, random), timing.quorum_restarts(random)
            elif episode in ("burst", "storm") and one.draw_flap:
                faults, times = flaps, self._series(FLAPS, random)
            elif episode == "long":  # leases and sessions expire, and a follower needs a snapshot
                faults, times = singles, [(0.0, 2 * timing.length_ms(random))]
            else:
                faults, times = first if episode == "first" else singles, [(0.0, timing.length_ms(random))]
            # A run that is too short for the system still has each kind once.
            factor = min(1.0, FIRST_SHARE_MAX * span_ms / sum(map(sum, times)))
            times = [(gap_ms * factor, length_ms * factor) for gap_ms, length_ms in times]
            length_ms = sum(map(sum, times))
            if taken_ms is None:
                gap_ms = (share + uniform(random, 0.05, 0.15)) * min(mean_ms, span_ms - length_ms)
                gap_ms = min(gap_ms, 0.99 * (span_ms - length_ms))
            else:
                gap_ms = max(mean_ms - taken_ms, 0.2 * mean_ms) * uniform(random, 0.6, 1.4)
            taken_ms = length_ms
            yield one, _Episode(gap_ms, times, faults), random

    def _series(self, series: Series | Moves, random: Random) -> list[tuple[float, float]]:
        scale = self._timing.scale
        mean_ms = self._timing.slot_ms / scale if isinstance(series, Moves) else math.inf
        times = _series(series, random, mean_ms)
        return self._timing.shortened([(gap_ms * scale, length_ms * scale) for gap_ms, length_ms in times])

    def _script(
        self, one: FaultKind, episode: _Episode, random: Random, length_ms: float
    ) -> Iterable[tuple[Fault, Trigger | None]]:
        scale = self._timing.scale
        return [
            (fault, when and msgspec.structs.replace(when, hold_ms=round(when.hold_ms * scale)))
            for fault, when in super()._script(one, episode, random, length_ms / scale)
        ]


class _ApplicationDrawer(_TimedDrawer):
    """Draws one outage at a time: no role stands in for another, so overlapping ones would leave no service."""

    def events(self, composition: Composition, start_ms: float, end_ms: float) -> Iterator[FaultEvent]:
        parts = (composition,) if isinstance(composition, str) else composition.parts
        outages = [part for part in parts if isinstance(part, str) and self._kinds[part].base_name in OUTAGES]
        others = tuple(part for part in parts if part not in outages)
        manner = "any" if isinstance(composition, str) else composition.manner
        if outages and (manner == "any" or (manner == "mix" and not others)):
            yield from self._place(self._outages(outages, end_ms - start_ms), start_ms, end_ms)
            composition = Together("any", others)
        yield from super().events(composition, start_ms, end_ms)

    def _episodes(self, one: FaultKind, span_ms: float) -> Iterator[tuple[FaultKind, _Episode, Random]]:
        """Keep the faults of links brief and rare, since they come on top of the outages."""
        if one.base_name not in DEGRADATIONS:
            return super()._episodes(one, span_ms)
        length_ms = min(LINK_FAULT_MS, span_ms / 3)
        return self._fixed(one, length_ms, span_ms, gap_ms_min=self._timing.recovery_ms)

    def _outages(self, names: Sequence[str], span_ms: float) -> Iterator[tuple[FaultKind, _Episode, Random]]:
        """Let the kinds take turns. In a short run the turns are cut, so that each kind has one."""
        random, timing, turn_ms = self._random("outages"), self._timing, math.floor(span_ms / len(names)) - 1
        kinds = [self._kinds[name] for name in names]
        faults = {one.name: one.draw(self._nodes, self._random(one.name)) for one in kinds}
        lengths = {one.name: deck(random, OUTAGE_LENGTHS_MS[one.base_name]) for one in kinds}
        rest_ms, left_ms = timing.recovery_ms, span_ms - 1
        for turn, one in enumerate(chain(kinds, deck(random, kinds))):
            fault = next(faults[one.name])
            is_failover = timing.failover_ms > 0 and wants_leader(fault)
            length_ms = timing.length_ms(random) if is_failover else 0.0
            length_ms = max(length_ms, uniform(random, *next(lengths[one.name])))
            length_ms = max(1.0, min(length_ms, TURN_SHARE_MAX * turn_ms, OUTAGE_SHARE_MAX * span_ms))
            gap_ms = max(rest_ms, self._interval_ms / len(kinds) - length_ms) * uniform(random, 1.0, 1.3)
            gap_ms = max(
                0.0, min(gap_ms / self._intensity, turn_ms - length_ms if turn < len(kinds) else span_ms)
            )
            if fixed_ms := self._fixed_length_ms(one, span_ms):
                gap_ms, length_ms = min(gap_ms, 0.9 * (span_ms - fixed_ms)), fixed_ms
            elif left_ms - gap_ms >= UNIT_MS_MIN and not is_failover:
                length_ms = min(length_ms, left_ms - gap_ms)
            left_ms -= gap_ms + length_ms
            yield one, _Episode(gap_ms, [(0.0, length_ms)], iter([fault])), random
            # Retries back off during an outage, so the recovery grows with its length.
            rest_ms = max(
                SERVING * max(timing.restart_ms, UNIT_MS_MIN), length_ms / (2 if is_failover else 3)
            )


def _single(random: Random, mean_ms: float) -> list[tuple[float, float]]:
    """One fault: no gap before it, and its length."""
    return [(0.0, max(LENGTH_MS_MIN, mean_ms * uniform(random, 0.1, 0.8)))]


def _series(series: Series | Moves, random: Random, mean_ms: float) -> list[tuple[float, float]]:
    """Some short faults: the gap before each, and its length."""
    if isinstance(series, Moves):
        return _moves(series, random, mean_ms)
    if series.nested is not None:
        length_ms = min(mean_ms, uniform(random, *series.lengths_ms))
        second_ms = length_ms * uniform(random, *series.nested)
        return [(0.0, length_ms), (-second_ms, second_ms)]
    count = integer(random, *series.counts)
    # Never longer than an episode of this run should take, however short the run.
    scale = min(1.0, mean_ms / (count * (series.lengths_ms[1] + series.gaps_ms[1])))
    return [
        (scale * log_uniform(random, *series.gaps_ms), scale * uniform(random, *series.lengths_ms))
        for _ in range(count)
    ]


def _moves(moves: Moves, random: Random, mean_ms: float) -> list[tuple[float, float]]:
    times: list[tuple[float, float]] = []
    for _ in range(integer(random, *moves.counts)):
        length_ms = mean_ms * uniform(random, *moves.shares)
        dying_ms = min(length_ms, log_uniform(random, *moves.deaths_ms))
        times += [(0.0, length_ms), (-dying_ms, dying_ms)]
    return times


def _check_arguments(
    kinds: Sequence[FaultKind],
    nodes: Sequence[str],
    duration_ms: float,
    interval_ms: float,
    intensity: float,
) -> None:
    for name, value in (
        ("duration_ms", duration_ms),
        ("interval_ms", interval_ms),
        ("intensity", intensity),
    ):
        if not 0 < value < float("inf"):
            raise FaultError(f"{name} is {value:g}; a fault schedule needs a number above 0")
    for one in kinds:
        if len(nodes) < one.nodes_min:
            raise FaultError(
                f"fault {one.name!r} needs at least {one.nodes_min} nodes and the cluster has {len(nodes)}; add "
                "nodes or remove the fault"
            )
