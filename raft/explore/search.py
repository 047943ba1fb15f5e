"""A model checker: breadth-first search over every order of events in a small cluster of real cores.

Theory of operation
    A *core* is the real protocol code of one node; `raft.explore.model.Automaton` computes and caches its transitions.
    A state consists of the nodes' states, the messages in flight, and the *world*: the number of writes, crashes and
    other bounded events so far, and the history that the properties need (committed entries and past leaders). All
    three are *interned*: `table.number(value)` gives an integer, and `table.values[number]` gives the value back.

    The search takes every possible next step: a message arrives, an election timeout fires, a leader sends heartbeats,
    a client writes or reads, the membership changes, a node crashes before or after its sync, or, with clocks, time
    passes. The properties are checked in every state, so the first violation has a shortest counterexample.

    The network loses, duplicates, delays and reorders: a message may arrive at any later time, any number of times, or
    never. It therefore stays in flight after delivery, since a state with an extra message can do everything that the
    state without it can. Each direction of a link keeps its newest `kept_per_link` messages, and loses older ones.

    Bounds on terms, writes, crashes and messages make the search finite. Within them it is complete.

    Nodes differ only in their names, so of the states that differ by a renaming, only one is searched. Visited states
    are stored as 64-bit hashes. Among ten million, the chance that two collide, and a state is missed, is about three
    in a million.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain, permutations
from typing import Any, NamedTuple, TypeAlias

from splitbrain.raft.bugs.catalogue import assemble
from splitbrain.raft.core import Entry, Options
from splitbrain.raft.explore.bounds import Bounds
from splitbrain.raft.explore.clocks import FAST_TICKS, OPTIONS, ClockedAutomaton
from splitbrain.raft.explore.model import NO_MESSAGE, Automaton, NodeState, Outcome, Table, describe
from splitbrain.raft.explore.properties import Properties, World, situations_in, with_committed
from splitbrain.raft.explore.symmetry import Renaming

_STATES_PER_LIMIT_CHECK = 1 << 12  # states between two checks of the limits

#: The interned nodes, messages in flight, and world (`raft.explore.properties.World`).
State: TypeAlias = tuple[tuple[int, ...], tuple[int, ...], int]
Trail: TypeAlias = "tuple[_Step, Trail] | None"  # the path to a state, as a linked list from its last step


class _Step(NamedTuple):
    """A transition: an event at the node with the index `position`, which may crash before its sync.

    The event is an interned message, a name such as "campaign", or a pair such as ("write", data).
    """

    position: int
    event: Any
    crashes: bool = False


@dataclass(slots=True)
class Report:
    """The result of a search. `violation` is a message and the steps that lead to it."""

    states: int = 0
    steps: int = 0
    depth: int = 0
    complete: bool = False
    seconds: float = 0.0
    reactions: int = 0  # events that the core had to compute
    violation: tuple[str, tuple[str, ...]] | None = None
    sights: dict[str, int] = field(default_factory=dict)  # coverage: the number of states in each situation


class _ViolationFound(Exception):
    """The exception that ends the search at a violation, with the path to it."""

    def __init__(self, violation: str, step: _Step, trail: Trail) -> None:
        super().__init__(violation)
        self.violation = violation
        self.trail = (step, trail)


def explore(
    bounds: Bounds, *, bug: str | None = None, progress: Callable[[int, int, float], None] | None = None
) -> Report:
    """Search all states within the bounds, stopping at the first violation.

    After each level, `progress` is called with the depth, the number of states and the elapsed seconds.
    """
    return Search(bounds, bug).run(progress)


class Search:
    """The tables and caches of one exploration, optionally of a core with a seeded bug."""

    def __init__(self, bounds: Bounds, bug: str | None = None) -> None:
        self.bounds = bounds
        self.names = tuple("abcdefg"[: bounds.nodes])
        options = Options(pre_vote=bounds.pre_vote, check_quorum=False, snapshot_entries=1 << 30)
        # `assemble` builds the node class that has the named deliberate defects.
        core_class = assemble([bug] if bug else []).core_class
        # `bounds.passes` is how often time may advance. If it is 0, the model has no clocks.
        self.clocks = (
            ClockedAutomaton(core_class, self.names, replace(OPTIONS, pre_vote=bounds.pre_vote))
            if bounds.passes
            else None
        )
        self.automaton = self.clocks or Automaton(core_class, self.names, options)
        self.worlds = Table()
        self.properties = Properties(self.automaton.nodes, self.worlds)
        self._renamings = [
            Renaming(self.automaton, self.worlds, order, bounds.kept_per_link)
            for order in permutations(range(bounds.nodes))
        ]
        # Caches of `_local_events`, `_record_history` and `situations_in`, by their interned arguments.
        self._events: dict[tuple[int, int], list[tuple[Any, int]]] = {}
        self._next_worlds: dict[tuple[int, int, int, tuple[Entry, ...]], int] = {}
        self._situations: dict[tuple[int, ...], tuple[str, ...]] = {}

    def run(self, progress: Callable[[int, int, float], None] | None = None) -> Report:
        """Search level by level until no state is left, a limit is reached, or a property fails."""
        report, began = Report(), time.monotonic()
        frontier: list[tuple[State, Trail]] = [(self._initial_state(), None)]
        visited = {self._fingerprint(frontier[0][0])}
        try:
            while frontier and not self._is_over_limit(visited, began):
                frontier = self._expand_level(frontier, visited, report, began)
                # An empty level does not count.
                report.depth += bool(frontier)
                if progress is not None:
                    progress(report.depth, len(visited), time.monotonic() - began)
            report.complete = not frontier
        except _ViolationFound as found:
            report.violation = (found.violation, tuple(self._unwind(found.trail)))
        report.states = len(visited)
        report.seconds = time.monotonic() - began
        report.reactions = self.automaton.reactions
        return report

    def _expand_level(
        self, frontier: list[tuple[State, Trail]], visited: set[int], report: Report, began: float
    ) -> list[tuple[State, Trail]]:
        """Return the next level; if a limit is reached, return the unexpanded rest of this one."""
        next_level: list[tuple[State, Trail]] = []
        generated: set[State] = set()  # exact duplicates on this level are common, and can skip the renamings
        for count, (state, trail) in enumerate(frontier):
            if not count % _STATES_PER_LIMIT_CHECK and self._is_over_limit(visited, began):
                return frontier[count:]
            for step, successor in chain(self._steps(state, trail), self._time_steps(state)):
                report.steps += 1
                if successor in generated:
                    continue
                generated.add(successor)
                fingerprint = self._fingerprint(successor)
                if fingerprint in visited:
                    continue
                visited.add(fingerprint)
                nodes, _, world = successor
                violation = self.properties.violation(nodes, world)
                if violation is not None:
                    raise _ViolationFound(violation, step, trail)
                self._count_situations(report.sights, successor)
                next_level.append((successor, (step, trail)))
        return next_level

    def _is_over_limit(self, visited: set[int], began: float) -> bool:
        bounds = self.bounds
        return len(visited) > bounds.states_max or time.monotonic() - began > bounds.seconds_max

    def _initial_state(self) -> State:
        size = self.bounds.nodes
        logs = self.bounds.logs or ((),) * size
        nodes = tuple(self.automaton.initial(position, terms) for position, terms in enumerate(logs))
        return (
            nodes,
            # The messages in flight: `kept_per_link` slots for each ordered pair of nodes, the oldest first.
            (NO_MESSAGE,) * (size * (size - 1) * self.bounds.kept_per_link),
            self.worlds.number(World()),
        )

    # -- steps -------------------------------------------------------------------------------------

    def _steps(self, state: State, trail: Trail) -> Iterator[tuple[_Step, State]]:
        nodes, in_flight, world = state
        automaton = self.automaton
        for message in in_flight:
            if message != NO_MESSAGE:
                position = automaton.dst[message]
                outcome = automaton.react(position, nodes[position], message)
                if not outcome.is_no_op:
                    yield from self._successors(state, world, _Step(position, message), outcome, trail)
        for position, node in enumerate(nodes):
            key = (node, world)
            events = self._events.get(key)
            if events is None:
                events = self._events[key] = [
                    (event, self.worlds.number(next_world))
                    for event, next_world in self._local_events(
                        automaton.nodes.values[node], self.worlds.values[world]
                    )
                ]
            for event, next_world in events:
                outcome = automaton.react(position, node, event)
                if not outcome.is_no_op:
                    yield from self._successors(state, next_world, _Step(position, event), outcome, trail)

    def _time_steps(self, state: State) -> Iterator[tuple[_Step, State]]:
        """Yield the steps in which time passes, with each node in turn having the slow clock."""
        nodes, in_flight, world = state
        world_value = self.worlds.values[world]
        if self.clocks is None or world_value.passes >= self.bounds.passes:
            return
        next_world = self.worlds.number(world_value._replace(passes=world_value.passes + 1))
        for slow in range(len(nodes)):
            ticks = [
                self.bounds.slow_ticks if position == slow else FAST_TICKS for position in range(len(nodes))
            ]
            later = tuple(map(self.clocks.later, range(len(nodes)), nodes, ticks))
            yield _Step(slow, "pass"), (later, in_flight, next_world)

    def _local_events(self, node: NodeState, world: World) -> Iterator[tuple[Any, World]]:
        """Yield a node's possible events other than messages, each with the world that has counted it."""
        bounds = self.bounds
        if node.role == "leader":
            if world.heartbeats < bounds.heartbeats:
                yield "heartbeat", world._replace(heartbeats=world.heartbeats + 1)
            if world.writes < bounds.writes:
                yield ("write", b"w%d" % world.writes), world._replace(writes=world.writes + 1)
            if world.reads < bounds.reads:
                # A linearizable read must see every entry that was committed before it began.
                required = max((item.entry.index for item in world.committed), default=0)
                yield ("read", required), world._replace(reads=world.reads + 1)
            if world.changes < len(bounds.changes):
                voters = bounds.changes[world.changes]
                yield ("change", voters), world._replace(changes=world.changes + 1)
        elif node.term < bounds.term_max and self.automaton.may_campaign(node):
            yield "campaign", world
        # A candidate's heartbeat repeats its requests. They are the same messages each time, so they need no bound.
        if bounds.heartbeats and node.role in ("candidate", "pre-candidate"):
            yield "repeat", world
        # A node in term 0 has no state to lose.
        if world.crashes < bounds.crashes and node.term:
            yield "crash", world._replace(crashes=world.crashes + 1)

    def _successors(
        self, state: State, world: int, step: _Step, outcome: Outcome, trail: Trail
    ) -> Iterator[tuple[_Step, State]]:
        """Yield the state after an event at a node, and the one in which the node crashes before its sync."""
        nodes, in_flight, _ = state
        position = step.position
        violation = outcome.violation or _check_reads(outcome)
        if violation is not None:
            raise _ViolationFound(violation, step, trail)
        next_world = self._record_history(world, position, outcome.node, outcome.committed)
        yield (
            step,
            (
                (*nodes[:position], outcome.node, *nodes[position + 1 :]),
                self._send(in_flight, outcome.sent),
                next_world,
            ),
        )
        # The second successor exists only if the event wrote to the disk, and the bounds allow another crash.
        crashed = outcome.crashed
        if crashed is not None and self.worlds.values[world].crashes < self.bounds.crashes:
            world_value = self.worlds.values[world]
            world = self.worlds.number(world_value._replace(crashes=world_value.crashes + 1))
            next_world = self._record_history(world, position, crashed.node, crashed.committed)
            yield (
                step._replace(crashes=True),
                (
                    (*nodes[:position], crashed.node, *nodes[position + 1 :]),
                    self._send(in_flight, crashed.sent),
                    next_world,
                ),
            )

    def _send(self, in_flight: tuple[int, ...], sent: tuple[int, ...]) -> tuple[int, ...]:
        """Add messages to those in flight; each new one evicts the oldest of its link."""
        if not sent:
            return in_flight
        slots = list(in_flight)
        slots_per_link = self.bounds.kept_per_link
        for message in sent:
            first_slot = self.automaton.link[message] * slots_per_link
            if message not in slots[first_slot : first_slot + slots_per_link]:
                slots[first_slot : first_slot + slots_per_link] = (
                    *slots[first_slot + 1 : first_slot + slots_per_link],
                    message,
                )
        return tuple(slots)

    def _record_history(self, world: int, position: int, node: int, committed: tuple[Entry, ...]) -> int:
        """Record a node's leadership and newly committed entries in the world, and return its number."""
        key = (world, position, node, committed)
        number = self._next_worlds.get(key)
        if number is None:
            value: World = self.worlds.values[world]
            state: NodeState = self.automaton.nodes.values[node]
            if committed:
                value = value._replace(committed=with_committed(value.committed, committed, state.term))
            # `World.led` lists every (term, leader) so far.
            led = (state.term, self.names[position])
            if state.role == "leader" and led not in value.led:
                value = value._replace(led=tuple(sorted((*value.led, led))))
            number = self._next_worlds[key] = self.worlds.number(value)
        return number

    # -- fingerprints and reports ------------------------------------------------------------------

    def _fingerprint(self, state: State) -> int:
        """Return a hash that is the same for all renamings of the state: the hash of the smallest renamed state."""
        nodes, in_flight, world = state
        # Compare the nodes first, so that the messages and the world are renamed only to break a tie.
        renamed = [renaming.nodes(nodes) for renaming in self._renamings]
        least = min(renamed)
        return hash(
            min(
                (*least, *renaming.messages(in_flight), renaming.world(world))
                for candidate, renaming in zip(renamed, self._renamings, strict=True)
                if candidate == least
            )
        )

    def _count_situations(self, counts: dict[str, int], state: State) -> None:
        """Count the notable situations in a state, such as "a second leader", for `Report.sights`."""
        nodes, _, world = state
        key = (*nodes, world)
        situations = self._situations.get(key)
        if situations is None:
            values = [self.automaton.nodes.values[node] for node in nodes]
            situations = self._situations[key] = tuple(situations_in(values, self.worlds.values[world]))
        for situation in situations:
            counts[situation] = counts.get(situation, 0) + 1

    def _unwind(self, trail: Trail) -> list[str]:
        """Describe the steps of a trail, first to last."""
        steps: list[str] = []
        while trail is not None:
            step, trail = trail
            steps.insert(0, self._describe_step(step))
        return steps

    def _describe_step(self, step: _Step) -> str:
        name, event = self.names[step.position], step.event
        match event:
            case int():
                text = f"{describe(self.automaton.messages.values[event])} arrives"
            case "campaign":
                text = f"{name} campaigns"
            case "heartbeat":
                text = f"{name} sends heartbeats"
            case "repeat":
                text = f"{name} repeats its requests for votes"
            case "pass":
                text = (
                    f"time passes, {self.bounds.slow_ticks} ticks for {name} and {FAST_TICKS} for the others"
                )
            case "crash":
                text = f"{name} crashes and restarts"
            case (what, argument):
                shown = argument.decode() if isinstance(argument, bytes) else argument
                text = f"{name} takes a {what} ({shown})"
        return f"{text}; {name} crashes before its disk has finished" if step.crashes else text


def _check_reads(outcome: Outcome) -> str | None:
    for required, index in outcome.reads:
        if index < required:
            return (
                f"Linearizable reads: a read saw only {index} of the {required} entries that had been "
                "acknowledged before it began"
            )
    return None
