"""The fault schedule: a plan of timed fault events, drawn from a seed before the run.

`nemesis.plan.events` defines the plan's format. Its names can be imported from here too.

Invariants
    1. Each kind has its own random stream, so adding a kind to a run does not change the faults of the others.
       Only the nodes that destructive kinds hit are chosen for all of them together (`nemesis.plan.victims`),
       and scripts do without a node that another kind keeps away (`FaultKind.has_absent_node`).
    2. Events of one kind do not overlap, except for the steps of a multi-step kind. Events of different kinds are
       meant to overlap, unless their composition says otherwise (`nemesis.plan.composition`).
    3. The last `quiet_ms` of a run have no faults, so that the system can recover before the final reads.

Episodes
    A *kind* is a name that `--fault` accepts (`nemesis.plan.kinds`). Each kind alternates between gaps and episodes.
    Most episodes are one fault of a few seconds. If the kind supports it, one episode in four is a *burst*: two to four
    *flaps*, which are faults of a few hundred milliseconds, each shortly after a new leader can have been elected. Bugs
    like that of Figure 8 in the Raft paper need several leaders in a row to fail just after their election. A *storm*
    is a series with a rhythm that the kind defines. A *reactive* fault is only armed during its episode; a cluster
    event that matches its `Trigger` injects it.

    A kind with `draw_steps` is a script that covers the whole run; in a `mix`, each of its episodes is the script.

Schedulers
    `_Drawer` uses lengths that suit the project's reference Raft.

    `_TimedDrawer` uses multiples of a system's measured failover time (`Timing`). A kind's first episode hits the
    leader if it can, and the first episodes of the kinds follow one another. Later ones drift, and some overlap. The
    first power loss hits all nodes, since a replica that stays up hides what the others lose.

    `_PackedDrawer` leaves out the calm time that a majority does not need. Disruptive kinds take turns, with single
    faults of about one failover. Only a fault that leaves no majority keeps its length and its time to recover.

    `_ApplicationDrawer` is for an *application*: services with different roles, such as an API and its database.

>>> from random import Random
>>> events = draw(["kill", "partition"], ("n1", "n2", "n3"), 60_000, lambda name: Random(f"7/{name}"))
>>> events == decode(encode(events))
True
"""

# ruff: noqa: PLC0414 - re-exports

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, repeat
from random import Random
from typing import NamedTuple

import msgspec

from splitbrain.nemesis.draws import deck, integer, log_uniform, pick, uniform
from splitbrain.nemesis.plan.composition import Combination, Composition, kinds_in, parse
from splitbrain.nemesis.plan.events import FaultEvent as FaultEvent
from splitbrain.nemesis.plan.events import Plan
from splitbrain.nemesis.plan.events import allowed_values_hint as allowed_values_hint
from splitbrain.nemesis.plan.events import check_plan as check_plan
from splitbrain.nemesis.plan.events import decode as decode
from splitbrain.nemesis.plan.events import encode as encode
from splitbrain.nemesis.plan.events import kind_of as kind_of
from splitbrain.nemesis.plan.events import reactive_id as reactive_id
from splitbrain.nemesis.plan.failovers import FAILOVER_MS_MIN, WINDOW, Step
from splitbrain.nemesis.plan.failpoints import Window
from splitbrain.nemesis.plan.faults import (
    Fault,
    FaultError,
    wants_leader,
)
from splitbrain.nemesis.plan.kinds import FLAPS, KINDS, FaultKind, PartitionSeries, Series, kind
from splitbrain.nemesis.plan.targeting import OUTAGES, Layout, aimed
from splitbrain.nemesis.plan.timing import (
    OUTAGE_LENGTHS_MS,
    SERVING_FACTOR,
    UNIT_MS_MIN,
    Timing,
    has_plain_faults,
    is_disruptive,
)
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.plan.victims import confined

Stream = Callable[[str], Random]  # returns the seeded random number generator with this name

INTERVAL_MS = 9_000.0  # the default mean time between episodes of one kind
EPISODE_SHARE_MAX = 0.6  # the largest fraction of a run that one episode takes
#: The forms of episode, which are dealt from a shuffled deck.
EPISODES = ("single", "single", "burst", "storm")
TIMED_EPISODES = ("single", "single", "long", "burst", "storm")
LENGTH_MS_MIN = 100.0
#: The default and the minimum length of a window: a period in which one set of failpoints is armed.
WINDOW_MS, WINDOW_MS_MIN = 2_000.0, 600.0
WINDOW_RESTARTS = 2  # with a `Timing`, a window lasts this many failovers or restarts, whichever take longer
DOWN_SHARE = 0.1  # the fraction of its turn in a rolling restart that a node is down
#: The longest outage of an application: as a fraction of the run, and as a fraction of one kind's share of the run.
OUTAGE_SHARE_MAX, TURN_SHARE_MAX = 0.4, 0.8
LINK_FAULT_MS = 3_000.0  # the length of a link fault in an application
LATE_RESPONSE_MS = 10_000.0  # the length of a `late-response` fault, which exceeds any of its delays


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
    is_packed: bool = False,
) -> Plan:
    """Draw the fault events of a run, sorted by start time.

    Args:
        kinds: names from the catalogue, or compositions of them (`nemesis.plan.composition`).
        nodes: the nodes of the cluster.
        duration_ms: length of the run.
        stream: returns the seeded random number generator for a name; equal names give equal sequences.
        interval_ms: mean time from one episode of a kind to its next.
        intensity: 2 makes episodes twice as frequent.
        quiet_ms: how long before the end everything is healed; by default a tenth of the run, at most 10 s.
        timing: how fast the system recovers; without it, faults suit the reference Raft.
        catalogue: the available kinds, by name.
        damaged_nodes: how many nodes the destructive faults hit together; by default at most a minority.
        layout: the roles of the nodes; by default each node is its own.
        length_ms: how long each fault lasts, unless its kind consists of several steps or has a trigger.
        is_packed: whether faults that leave a majority follow each other closely, if there is a `timing`.
    """
    chosen = [parse(entry, catalogue) if isinstance(entry, str) else entry for entry in dict.fromkeys(kinds)]
    layout = layout or Layout({node: node for node in nodes})
    has_failover = timing is not None and timing.failover_ms > 0
    # Restrict each kind to the nodes that it may hit, for example those of the role in `kill:worker`.
    fault_kinds = [
        aimed(kind(name, catalogue), layout, has_failover=has_failover) for name in kinds_in(chosen)
    ]
    _check_arguments(fault_kinds, nodes, duration_ms, interval_ms, intensity)
    end_ms = duration_ms - (quiet_at_end_ms(duration_ms) if quiet_ms is None else quiet_ms)
    drawer: _Drawer
    if layout.is_application:  # without a timing, `Timing(0, 0)` gives the minimum lengths
        drawer = _ApplicationDrawer(
            nodes, stream, interval_ms, intensity, timing or Timing(0, 0), fault_kinds
        )
    elif timing is not None:
        drawer_type = _PackedDrawer if is_packed and length_ms is None else _TimedDrawer
        drawer = drawer_type(nodes, stream, interval_ms, intensity, timing, fault_kinds)
    else:
        drawer = _Drawer(nodes, stream, interval_ms, intensity, fault_kinds)
    drawer.length_ms = length_ms
    events = drawer.events(Combination("any", tuple(chosen)), 0.0, end_ms)
    ordered = sorted(events, key=lambda event: (event.start_ms, event.stop_ms, event.id))
    destructive_kinds = [entry.base_name for entry in fault_kinds if not entry.survivable]
    return with_shared_victims(ordered, nodes, damaged_nodes, destructive_kinds)


def with_shared_victims(
    events: Sequence[FaultEvent], nodes: Sequence[str], count: int | None = None, custom: Sequence[str] = ()
) -> Plan:
    """Move all faults that destroy synced data to the same few nodes; see `nemesis.plan.victims`.

    `count` is the number of those nodes, and `custom` names the user-defined faults that destroy data. An event stays
    as it is if it may not hit the new nodes.
    """
    # `confined` returns the same object for each fault that it does not move.
    faults = confined((event.fault for event in events), nodes, count, custom)
    return tuple(
        event
        if fault is event.fault or not all(map(event.may_hit, fault.nodes))
        else msgspec.structs.replace(event, fault=fault)
        for event, fault in zip(events, faults, strict=True)
    )


def quiet_at_end_ms(duration_ms: float) -> float:
    """Return the default length of the fault-free period at the end of a run."""
    return min(10_000.0, duration_ms / 10)


class _Episode(NamedTuple):
    """One fault, or several in quick succession.

    Attributes:
        gap_ms: the time since the previous episode.
        times_ms: the (gap before it, length) of each fault. A negative gap makes it overlap the previous one.
        faults: the lazy source of the faults, so that only those that fit into the run are drawn.
        windows: replaces `faults` for a kind that is always armed.
        steps: replaces `faults` for a script, with times that count from the start of the episode.
    """

    gap_ms: float
    times_ms: list[tuple[float, float]]
    faults: Iterator[Fault]
    windows: Iterator[Window] | None = None
    steps: Iterable[Step] | None = None


#: An endless source of episodes. Each comes with its kind, and with the random stream for its triggers.
_Episodes = Iterator[tuple[FaultKind, _Episode, Random]]


class _Drawer:
    """The scheduler for the reference Raft: it draws each kind's episodes and places them on the timeline.

    In all schedulers, `span_ms` is the time available for faults: the run without its quiet end, or one phase of that.
    """

    def __init__(
        self,
        nodes: Sequence[str],
        stream: Stream,
        interval_ms: float,
        intensity: float,
        kinds: Sequence[FaultKind],
    ) -> None:
        self.length_ms: float | None = None  # the length of each fault, if the user has fixed it
        self._kinds = {fault_kind.name: fault_kind for fault_kind in kinds}
        self._nodes = nodes
        self._stream = stream
        self._interval_ms = interval_ms
        self._intensity = intensity
        self._window_ms = WINDOW_MS
        self._known_timing: Timing | None = None
        self._stream_uses: Counter[str] = Counter()  # how often each stream name has been used
        self._event_counts: Counter[str] = Counter()  # the events so far, by kind
        self._last_episode = 0  # the highest `FaultEvent.episode` so far

    def events(self, composition: Composition, start_ms: float, end_ms: float) -> Iterator[FaultEvent]:
        """Yield the events of a composition between two times."""
        span_ms = end_ms - start_ms
        if isinstance(composition, str) and self._is_one_script(fault_kind := self._kinds[composition]):
            steps = self._steps(fault_kind, self._random(fault_kind.name), span_ms)
            yield from self._place_steps(fault_kind, steps, start_ms)
        elif isinstance(composition, str):
            episodes = self._episodes_of(self._kinds[composition], span_ms)
            yield from self._place(episodes, start_ms, end_ms)
        elif composition.operator == "any":  # the parts are scheduled independently, and may overlap
            for part in composition.parts:
                yield from self.events(part, start_ms, end_ms)
        elif composition.operator == "phases":  # one part after another, each for an equal share of the time
            length_ms = (end_ms - start_ms) / len(composition.parts)
            for number, part in enumerate(composition.parts):
                yield from self.events(
                    part, start_ms + number * length_ms, start_ms + (number + 1) * length_ms
                )
        else:  # "mix": the parts take turns, one episode at a time
            yield from self._place(self._mixed_episodes(composition, span_ms), start_ms, end_ms)

    def _is_one_script(self, fault_kind: FaultKind) -> bool:
        return fault_kind.uses_steps(has_timing=self._known_timing is not None)

    def _script_unit_ms(self, fault_kind: FaultKind) -> float:
        """Return the time to which a script is scaled."""
        failover_ms, restart_ms = self._known_timing or (0.0, 0.0)
        return max(restart_ms if fault_kind.scales_with_restarts else failover_ms, FAILOVER_MS_MIN)

    def _steps(self, fault_kind: FaultKind, random: Random, span_ms: float) -> Iterator[Step]:
        assert fault_kind.draw_steps is not None, "only a script has steps"
        nodes = self._script_nodes(fault_kind)
        return fault_kind.draw_steps(nodes, random, span_ms, self._script_unit_ms(fault_kind))

    def _script_nodes(self, fault_kind: FaultKind) -> Sequence[str]:
        """Return the nodes among which a script draws. Its minorities must leave room for an absent node."""
        if not any(other.has_absent_node for other in self._kinds.values()):
            return self._nodes
        absent = pick(self._stream("nemesis/absent"), self._nodes)
        present = tuple(node for node in self._nodes if node != absent)
        if fault_kind.has_absent_node:
            return (absent, *present)
        return present if len(present) >= fault_kind.nodes_min else self._nodes

    def _place_steps(
        self, fault_kind: FaultKind, steps: Iterable[Step], start_ms: float
    ) -> Iterator[FaultEvent]:
        earlier_episodes = self._last_episode
        for from_ms, to_ms, fault, when, number in steps:
            episode = earlier_episodes + number if number else 0
            self._last_episode = max(self._last_episode, episode)
            yield self._event(fault_kind, Step(start_ms + from_ms, start_ms + to_ms, fault, when, episode))

    def _scripted_episodes(self, fault_kind: FaultKind, span_ms: float) -> _Episodes:
        """Yield a script again and again, short enough that the other kinds of a `mix` get a turn."""
        random = self._random(fault_kind.name)
        length_ms = min(WINDOW * self._script_unit_ms(fault_kind), span_ms / (len(self._kinds) + 1))
        while True:
            steps = self._steps(fault_kind, random, length_ms)
            yield fault_kind, _Episode(0.0, [(0.0, length_ms)], iter(()), steps=steps), random

    def _random(self, name: str) -> Random:
        """Return a new random stream; repeated uses of a name get different streams."""
        self._stream_uses[name] += 1
        number = self._stream_uses[name]
        return self._stream(f"nemesis/{name}" if number == 1 else f"nemesis/{name}#{number}")

    def _mixed_episodes(self, composition: Combination, span_ms: float) -> _Episodes:
        """Yield the episodes of the parts of a `mix`, in shuffled turns."""
        names = [str(part) for part in composition.parts]
        parts = [self._episodes_of(self._kinds[name], span_ms) for name in names]
        for turn in deck(self._random(str(composition)), range(len(parts))):
            yield next(parts[turn])

    def _drawn_episodes(self, fault_kind: FaultKind, span_ms: float) -> _Episodes:
        """Yield endless episodes of one kind, with random forms and lengths."""
        # The mean time between episodes. A short run reduces it, so that each kind still happens a few times.
        mean_ms = min(self._interval_ms, span_ms / 3) / self._intensity
        random = self._random(fault_kind.name)
        # The source of faults for each form. A kind that lacks a form falls back to the next simpler one.
        singles = fault_kind.draw(self._nodes, random)
        flaps = fault_kind.draw_flap(self._nodes, random) if fault_kind.draw_flap else singles
        storms = fault_kind.storm.draw(self._nodes, random) if fault_kind.storm else flaps
        for drawn_form in deck(random, EPISODES):
            form = ("storm" if fault_kind.storm else "burst") if fault_kind.only_flaps else drawn_form
            gap_ms = mean_ms * uniform(random, 0.2, 0.8)
            if fault_kind.is_lasting:  # one fault that starts early, and takes most of a short run
                yield (
                    fault_kind,
                    _Episode(0.1 * gap_ms, [(0.0, mean_ms * uniform(random, 1.8, 2.9))], singles),
                    random,
                )
                continue
            if fault_kind.rolls:  # a rolling restart or upgrade
                faults, times = singles, self._rolling_times(fault_kind, EPISODE_SHARE_MAX * span_ms)
            elif form == "storm" and fault_kind.storm:
                faults, times = storms, _series_times(fault_kind.storm.series, random, mean_ms)
            elif form != "single" and fault_kind.draw_flap:
                faults, times = flaps, _series_times(FLAPS, random, mean_ms)
            else:
                faults, times = singles, _single_times(random, mean_ms)
            yield fault_kind, _Episode(gap_ms, times, faults), random

    def _episodes_of(self, fault_kind: FaultKind, span_ms: float) -> _Episodes:
        """Return the episodes of any kind: a script, windows of failpoints, fixed lengths, or drawn lengths."""
        if fault_kind.draw_steps and not fault_kind.draw_script:
            return self._scripted_episodes(fault_kind, span_ms)
        if fault_kind.draw_windows is None:
            length_ms = self._fixed_length_ms(fault_kind, span_ms)
            return (
                self._fixed_episodes(fault_kind, length_ms, span_ms)
                if length_ms
                else self._drawn_episodes(fault_kind, span_ms)
            )
        # Divide the span into equal windows, without gaps. The same episode repeats, each time with the next window.
        count = max(1, round(span_ms / max(self._window_ms / self._intensity, WINDOW_MS_MIN)))
        if fault_kind.has_one_window:
            count = 1
        random, length_ms = self._random(fault_kind.name), max(1, math.floor(span_ms / count))
        windows = fault_kind.draw_windows(self._nodes, random, length_ms)
        return repeat((fault_kind, _Episode(0.0, [(0.0, length_ms)], iter(()), windows), random))

    def _fixed_length_ms(self, fault_kind: FaultKind, span_ms: float) -> float | None:
        """Return the length of all faults of a kind; None if it is drawn."""
        if fault_kind.rolls or fault_kind.draw_trigger or fault_kind.only_flaps:
            return None
        if self.length_ms is None:
            return min(LATE_RESPONSE_MS, span_ms / 3) if fault_kind.base_name == "late-response" else None
        if self.length_ms >= span_ms:
            raise FaultError(
                f"fault length is {self.length_ms / 1000:g} s, but the run has only {span_ms / 1000:g} s for the "
                f"fault {fault_kind.name!r}; raise --time-limit"
            )
        return self.length_ms

    def _fixed_episodes(
        self, fault_kind: FaultKind, length_ms: float, span_ms: float, gap_ms_min: float = 0.0
    ) -> _Episodes:
        """Yield single faults of one length, with gaps that leave the system at least as much fault-free time."""
        random = self._random(fault_kind.name)
        faults = fault_kind.draw(self._nodes, random)
        # The mean gap is long enough for one fault of every kind in the run. The first gap lets one fault fit the span.
        mean_gap_ms = (
            max(self._interval_ms - length_ms, length_ms * len(self._kinds), gap_ms_min) / self._intensity
        )
        gap_ms = min(mean_gap_ms, span_ms - length_ms) * uniform(random, 0.1, 0.9)
        while True:
            yield fault_kind, _Episode(gap_ms, [(0.0, length_ms)], faults), random
            gap_ms = mean_gap_ms * uniform(random, 0.6, 1.4)

    def _rolling_times(self, fault_kind: FaultKind, length_ms: float) -> list[tuple[float, float]]:
        """Return the (gap, length) of each step of a rolling restart that takes `length_ms` in total."""
        # One step restarts one node, and `rolls` is the number of passes over the nodes.
        steps = fault_kind.rolls * len(fault_kind.targets or self._nodes)
        return [((1 - DOWN_SHARE) * length_ms / steps, DOWN_SHARE * length_ms / steps)] * steps

    def _place(self, episodes: _Episodes, start_ms: float, end_ms: float) -> Iterator[FaultEvent]:
        """Place consecutive episodes on the timeline and yield their events, until one would pass `end_ms`."""
        now_ms = start_ms
        for fault_kind, episode, random in episodes:
            # A run has only one rolling restart or upgrade; the kind's later episodes become gaps.
            if fault_kind.rolls and self._event_counts[fault_kind.name]:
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
                if episode.steps is not None:
                    yield from self._place_steps(fault_kind, episode.steps, from_ms)
                else:
                    simultaneous = (
                        next(episode.windows)
                        if episode.windows
                        else self._faults_with_triggers(fault_kind, episode, random, length_ms)
                    )
                    for fault, when in simultaneous:
                        yield self._event(fault_kind, Step(from_ms, stop_ms, fault, when))
                now_ms = max(to_ms, float(stop_ms))  # whole milliseconds must not overlap either

    def _event(self, fault_kind: FaultKind, step: Step) -> FaultEvent:
        self._event_counts[fault_kind.name] += 1
        return FaultEvent(
            id=f"{fault_kind.name}-{self._event_counts[fault_kind.name]}",
            start_ms=int(step.start_ms),
            stop_ms=max(int(step.stop_ms), int(step.start_ms) + 1),
            fault=step.fault,
            when=step.when,
            kind=fault_kind.name,
            targets=fault_kind.targets,
            episode=step.episode,
        )

    def _faults_with_triggers(
        self, fault_kind: FaultKind, episode: _Episode, random: Random, length_ms: float
    ) -> Iterable[tuple[Fault, Trigger | None]]:
        """Return the faults that are injected or armed together, each with its trigger."""
        if fault_kind.draw_script:
            return fault_kind.draw_script(self._nodes, random, length_ms)
        return [(next(episode.faults), fault_kind.draw_trigger(random) if fault_kind.draw_trigger else None)]


class _TimedDrawer(_Drawer):
    """A scheduler whose episodes fit the failover and restart times of a system.

    Of its `Timing`, `length_ms` draws a length that outlasts a failover, `slot_ms` is the mean time for a fault, the
    recovery and some service, and `scale` is how many times slower the system is than the reference Raft.
    """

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
        self._known_timing = timing
        self._window_ms = WINDOW_RESTARTS * max(timing.failover_ms, timing.restart_ms)
        #: The kinds that can make the system unavailable. Their first episodes are staggered in this order.
        self._disruptive_kinds = [fault_kind.name for fault_kind in kinds if is_disruptive(fault_kind)]

    def _drawn_episodes(self, fault_kind: FaultKind, span_ms: float) -> _Episodes:
        """Yield endless episodes of one kind. For each, choose the faults and their times, and then the gap."""
        random = self._random(fault_kind.name)
        timing = self._timing
        # The source of faults for each form of episode. A kind that lacks one falls back on a simpler source.
        singles = fault_kind.draw(self._nodes, random)
        flaps = singles
        if fault_kind.draw_flap:
            flaps = fault_kind.draw_flap(self._nodes, random)
        storms = flaps
        if fault_kind.storm:
            storms = fault_kind.storm.draw(self._nodes, random)
        first_faults = flaps
        if fault_kind.draw_first:
            first_faults = fault_kind.draw_first(self._nodes, random)

        mean_ms = min(self._interval_ms, span_ms) / self._intensity  # the mean time between episodes
        # Where the first episode begins, as a fraction of that time: with three disruptive kinds 0, 1/3 and 2/3.
        start_fraction = 0.0
        if fault_kind.name in self._disruptive_kinds:
            start_fraction = self._disruptive_kinds.index(fault_kind.name) / len(self._disruptive_kinds)

        previous_ms: float | None = None  # the length of the previous episode
        for drawn_form in chain(["first"], deck(random, TIMED_EPISODES)):
            if not fault_kind.only_flaps:
                form = drawn_form
            elif fault_kind.storm:
                form = "storm"
            else:
                form = "burst"

            # `times` has a pair for each fault of the episode: the gap before it, and its length.
            if fault_kind.is_lasting or fault_kind.draw_trigger:
                # Arm it for long enough that its trigger can occur.
                faults = singles
                armed_ms = min(timing.slot_ms, mean_ms) * uniform(random, 0.6, 0.9)
                if fault_kind.only_with is not None:  # it waits for a fault of another kind, which is rarer
                    armed_ms = 0.9 * mean_ms
                times = [(0.0, armed_ms)]
            elif fault_kind.rolls:  # for most of the run, so that other faults meet mixed versions
                faults = singles
                times = self._rolling_times(fault_kind, span_ms)
            elif form == "storm" and fault_kind.storm:
                faults = storms
                times = self._series_times(fault_kind.storm.series, random)
            elif fault_kind.draw_restarts and form != "long" and len(self._nodes) > 2:
                # All nodes restart twice, and each time a different minority stays down.
                faults = fault_kind.draw_restarts(self._nodes, random)
                times = timing.quorum_restarts(random)
            elif form in ("burst", "storm") and fault_kind.draw_flap:
                faults = flaps
                times = self._series_times(FLAPS, random)
            elif form == "long":  # leases and sessions expire, and a follower needs a snapshot
                faults = singles
                times = [(0.0, 2 * timing.length_ms(random))]
            elif form == "first":
                faults = first_faults
                times = [(0.0, timing.length_ms(random))]
            else:
                faults = singles
                times = [(0.0, timing.length_ms(random))]

            # If the episode is too long for this run, shrink it, so that each kind still happens once.
            shrink_factor = min(1.0, EPISODE_SHARE_MAX * span_ms / _total_ms(times))
            times = [(gap_ms * shrink_factor, length_ms * shrink_factor) for gap_ms, length_ms in times]
            length_ms = _total_ms(times)
            if previous_ms is None:  # the first episode: start at the kind's place in the staggered order
                gap_ms = (start_fraction + uniform(random, 0.05, 0.15)) * min(mean_ms, span_ms - length_ms)
                gap_ms = min(gap_ms, 0.99 * (span_ms - length_ms))
            else:
                gap_ms = max(mean_ms - previous_ms, 0.2 * mean_ms) * uniform(random, 0.6, 1.4)
            previous_ms = length_ms
            yield fault_kind, _Episode(gap_ms, times, faults), random

    def _series_times(self, series: Series | PartitionSeries, random: Random) -> list[tuple[float, float]]:
        """Draw the (gap, length) of each fault in a series, stretched to the system's failover time."""
        scale = self._timing.scale
        # Partitions last a fraction of `mean_ms`. Other series only have it as a limit, which `shortened` replaces.
        mean_ms = self._timing.slot_ms / scale if isinstance(series, PartitionSeries) else math.inf
        times = _series_times(series, random, mean_ms)
        return self._timing.shortened([(gap_ms * scale, length_ms * scale) for gap_ms, length_ms in times])

    def _faults_with_triggers(
        self, fault_kind: FaultKind, episode: _Episode, random: Random, length_ms: float
    ) -> Iterable[tuple[Fault, Trigger | None]]:
        """Draw the faults as for the reference Raft, and stretch how long each triggered fault lasts."""
        scale = self._timing.scale
        return [
            (fault, msgspec.structs.replace(when, hold_ms=round(when.hold_ms * scale)) if when else None)
            for fault, when in super()._faults_with_triggers(fault_kind, episode, random, length_ms / scale)
        ]


class _PackedDrawer(_TimedDrawer):
    """A scheduler for real time, where a calm second costs as much as one with a fault."""

    def events(self, composition: Composition, start_ms: float, end_ms: float) -> Iterator[FaultEvent]:
        if not isinstance(composition, Combination) or composition.operator != "any":
            yield from super().events(composition, start_ms, end_ms)
            return
        names = [part for part in composition.parts if isinstance(part, str)]
        packed = [name for name in names if has_plain_faults(self._kinds[name])]
        # Two disruptive faults at once might leave no majority, so they share a timeline. Each mild kind has its own.
        disruptive = [name for name in packed if name in self._disruptive_kinds]
        timelines = [disruptive, *([name] for name in packed if name not in disruptive)]
        for timeline in filter(None, timelines):
            yield from self._place(self._packed_episodes(timeline), start_ms, end_ms)
        others = tuple(part for part in composition.parts if part not in packed)
        yield from super().events(Combination("any", others), start_ms, end_ms)

    def _packed_episodes(self, names: Sequence[str]) -> _Episodes:
        """Yield single faults of the named kinds, in shuffled turns."""
        random, timing = self._random(f"packed/{names[0]}"), self._timing
        faults = {name: self._kinds[name].draw(self._nodes, self._random(name)) for name in names}
        gap_ms = timing.unit_ms * uniform(random, 0.5, 1.0)  # the first fault needs writes to endanger
        for name in deck(random, names):
            fault_kind, fault = self._kinds[name], next(faults[name])
            length_ms, rest_ms = timing.packed(fault_kind, fault, len(self._nodes), random)
            yield fault_kind, _Episode(gap_ms, [(0.0, length_ms)], iter([fault])), random
            gap_ms = rest_ms


class _ApplicationDrawer(_TimedDrawer):
    """A scheduler for an application, with only one outage (a kill, stop, pause or partition) at a time.

    No role can replace another, so overlapping outages would leave no time in which the application serves clients.
    """

    def events(self, composition: Composition, start_ms: float, end_ms: float) -> Iterator[FaultEvent]:
        parts = (composition,) if isinstance(composition, str) else composition.parts
        outages = [part for part in parts if isinstance(part, str) and self._kinds[part].base_name in OUTAGES]
        others = tuple(part for part in parts if part not in outages)
        operator = "any" if isinstance(composition, str) else composition.operator
        # Outages that may occur throughout this span share one timeline. The base class schedules all other parts.
        if outages and (operator == "any" or (operator == "mix" and not others)):
            yield from self._place(self._outages(outages, end_ms - start_ms), start_ms, end_ms)
            composition = Combination("any", others)
        yield from super().events(composition, start_ms, end_ms)

    def _drawn_episodes(self, fault_kind: FaultKind, span_ms: float) -> _Episodes:
        """Keep the faults of links brief and rare, since they come on top of the outages."""
        if not fault_kind.degrades_links:
            return super()._drawn_episodes(fault_kind, span_ms)
        length_ms = min(LINK_FAULT_MS, span_ms / 3)
        return self._fixed_episodes(fault_kind, length_ms, span_ms, gap_ms_min=self._timing.recovery_ms)

    def _outages(self, names: Sequence[str], span_ms: float) -> _Episodes:
        """Yield outages of the named kinds in turns. A short run shortens them, so that each kind has a turn."""
        random, timing = self._random("outages"), self._timing
        turn_ms = math.floor(span_ms / len(names)) - 1  # one kind's equal share of the span
        kinds = [self._kinds[name] for name in names]
        faults = {
            fault_kind.name: fault_kind.draw(self._nodes, self._random(fault_kind.name))
            for fault_kind in kinds
        }
        length_ranges = {
            fault_kind.name: deck(random, OUTAGE_LENGTHS_MS[fault_kind.base_name]) for fault_kind in kinds
        }
        recovery_gap_ms, remaining_ms = timing.recovery_ms, span_ms - 1
        # The first round has the kinds in order; later rounds are shuffled.
        for turn, fault_kind in enumerate(chain(kinds, deck(random, kinds))):
            fault = next(faults[fault_kind.name])
            is_failover = timing.failover_ms > 0 and wants_leader(fault)
            # The length: from the kind's next range, and enough for a failover, but only as much as the run allows.
            length_ms = timing.length_ms(random) if is_failover else 0.0
            length_ms = max(length_ms, uniform(random, *next(length_ranges[fault_kind.name])))
            length_ms = max(1.0, min(length_ms, TURN_SHARE_MAX * turn_ms, OUTAGE_SHARE_MAX * span_ms))
            # The gap: time to recover from the previous outage. In the first round, gap and outage must fit one turn.
            gap_ms = max(recovery_gap_ms, self._interval_ms / len(kinds) - length_ms)
            gap_ms *= uniform(random, 1.0, 1.3)
            gap_ms_max = turn_ms - length_ms if turn < len(kinds) else span_ms
            gap_ms = max(0.0, min(gap_ms / self._intensity, gap_ms_max))
            # A length that the user has fixed wins. Otherwise shorten the last outage, if a useful part of it fits.
            if fixed_ms := self._fixed_length_ms(fault_kind, span_ms):
                gap_ms, length_ms = min(gap_ms, 0.9 * (span_ms - fixed_ms)), fixed_ms
            elif remaining_ms - gap_ms >= UNIT_MS_MIN and not is_failover:
                length_ms = min(length_ms, remaining_ms - gap_ms)
            remaining_ms -= gap_ms + length_ms
            yield fault_kind, _Episode(gap_ms, [(0.0, length_ms)], iter([fault])), random
            # Retries back off during an outage, so the recovery grows with its length.
            recovery_gap_ms = max(
                SERVING_FACTOR * max(timing.restart_ms, UNIT_MS_MIN), length_ms / (2 if is_failover else 3)
            )


def _total_ms(times: Iterable[tuple[float, float]]) -> float:
    """Return the length of an episode, given the (gap, length) of its faults."""
    return sum(map(sum, times))


def _single_times(random: Random, mean_ms: float) -> list[tuple[float, float]]:
    """Draw the (gap, length) of an episode with one fault."""
    return [(0.0, max(LENGTH_MS_MIN, mean_ms * uniform(random, 0.1, 0.8)))]


def _series_times(
    series: Series | PartitionSeries, random: Random, mean_ms: float
) -> list[tuple[float, float]]:
    """Draw the (gap, length) of each fault in a series."""
    if isinstance(series, PartitionSeries):
        return _partition_series_times(series, random, mean_ms)
    # Two faults that end together; the negative gap starts the second within the first.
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


def _partition_series_times(
    series: PartitionSeries, random: Random, mean_ms: float
) -> list[tuple[float, float]]:
    """Draw the (gap, length) of back-to-back partitions, each followed by a kill that overlaps its end."""
    times: list[tuple[float, float]] = []
    for _ in range(integer(random, *series.counts)):
        length_ms = mean_ms * uniform(random, *series.shares)
        kill_ms = min(length_ms, log_uniform(random, *series.kill_lengths_ms))
        times += [(0.0, length_ms), (-kill_ms, kill_ms)]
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
    for fault_kind in kinds:
        if len(nodes) < fault_kind.nodes_min:
            raise FaultError(
                f"fault {fault_kind.name!r} needs at least {fault_kind.nodes_min} nodes and the cluster has "
                f"{len(nodes)}; add nodes or remove the fault"
            )
