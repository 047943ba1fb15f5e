"""A randomized test of a Raft cluster, called a *storm*, on the small simulator `raft_world.py`.

`Disturber` injects random faults, while `Owner` clients check their own responses and `Invariants` checks the nodes'
internal state. `storm` sets all three up, and returns the violations.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

from splitbrain.raft.api import (
    Cas,
    Command,
    Done,
    Get,
    Mismatch,
    NotLeader,
    Refused,
    Request,
    Response,
    Unknown,
)
from splitbrain.raft.core import Options
from splitbrain.raft.invariants import Invariants, InvariantViolated
from splitbrain.raft.node import DEFAULTS, Node
from tests.support.raft_world import World, _Call


class Owner:
    """A client that is the only writer of its key, counts it up with Cas, and reads all keys: a cheap, sound oracle.

    A failed Cas, or a read below a value that was acknowledged before the read began, shows a lost write, a write
    applied twice, or a stale read. `floor`, which all owners share, holds the highest acknowledged value of each key.
    Violations are appended to `found`.
    """

    def __init__(
        self, world: World, name: str, floor: dict[str, int], found: list[str], *, pause_us: int
    ) -> None:
        self.world, self.name, self.floor, self.found, self.pause_us = world, name, floor, found, pause_us
        self.random = Random(world.random.random())
        self.value: int | None = None  # the key's value, according to the responses
        self.tried = 0  # the latest value that this client has tried to write
        self.seq = 0
        self.attempt = 0  # identifies the pending attempt, so that late responses and timeouts are ignored
        self.maybe = False  # an attempt of the current write may have taken effect
        self.ops = 0
        self.stopped = False
        self.target = world.names[0]
        self.world.later(self.random.randrange(pause_us), self._next)

    def _next(self) -> None:
        if self.random.random() < 0.5:
            self._read(self.random.choice(sorted(self.floor)))
        else:
            self.tried += 1
            self.seq += 1
            self.maybe = False
            self._write()

    def _finish_operation(self) -> None:
        self.ops += 1
        if self.stopped:
            return
        self.world.later(self.random.randrange(2 * self.pause_us), self._next)

    def _send(
        self, command: Command, answered: Callable[[Response], None], timed_out: Callable[[], None]
    ) -> None:
        self.attempt += 1
        attempt = self.attempt
        # Holds the timeout's timer, which is created after the callback that cancels it.
        timer: list[_Call] = []

        def on_response(response: Response) -> None:
            if attempt == self.attempt:
                self.attempt += 1
                timer[0].cancel()
                answered(response)

        def on_timeout() -> None:
            if attempt == self.attempt:
                self.attempt += 1
                timed_out()

        def reply(response: Response) -> None:
            self.world.later(self._network_delay_us(), on_response, response)

        timer.append(self.world.later(500_000, on_timeout))
        request = Request(self.name, self.seq, command)
        self.world.later(
            self._network_delay_us(), self._arrive, self.target, request, reply, owner=self.target
        )

    def _network_delay_us(self) -> int:
        return self.random.randrange(500, 2_000)

    def _arrive(self, target: str, request: Request, reply: Callable[[Response], None]) -> None:
        self.world.nodes[target].on_request(request, reply)

    def _switch_target(self, leader: str | None) -> None:
        self.target = leader or self.random.choice(self.world.names)

    def _write(self) -> None:
        self._send(Cas(self.name, self.value, self.tried), self._on_write_response, self._write_timed_out)

    def _write_timed_out(self) -> None:
        self.maybe = True
        self._switch_target(None)
        self._write()

    def _on_write_response(self, response: Response) -> None:
        match response:
            case Done():
                self.value = self.tried
                self.floor[self.name] = self.tried
                self._finish_operation()
            case Mismatch(current):
                self.found.append(
                    f"{self.name}: key held {current}, not {self.value}, and nobody else writes it"
                )
                self.value = current
                self.tried = max(self.tried, current or 0)
                self._finish_operation()
            case Unknown():
                self._write_timed_out()
            case NotLeader(leader):
                self._switch_target(leader)
                if self.maybe:
                    self.world.later(20_000, self._write)
                else:
                    self._finish_operation()  # a definite failure, so the write is not retried
            case Refused():
                self.world.later(20_000, self._write)

    def _read(self, key: str) -> None:
        acknowledged_before = self.floor[key]

        def answered(response: Response) -> None:
            match response:
                case Done(value):
                    if (value or 0) < acknowledged_before:
                        self.found.append(
                            f"{self.name} read {value} of {key} after {acknowledged_before} was acknowledged"
                        )
                    self.floor[key] = max(self.floor[key], value or 0)
                case NotLeader(leader):
                    self._switch_target(leader)
                case _:
                    pass
            self._finish_operation()

        def timed_out() -> None:
            self._switch_target(None)
            self._finish_operation()

        self._send(Get(key), answered, timed_out)


class Disturber:
    """A nemesis that injects random partitions, crashes, pauses, loss, duplication and membership changes."""

    def __init__(self, world: World, *, gap_us: tuple[int, int] = (100_000, 1_000_000)) -> None:
        self.world = world
        self.gap_us = gap_us
        self.random = Random(world.random.random())
        self.stopped = False
        self.ambushes = 0  # how many of the next leaders to isolate
        world.on_event = self._on_event
        self._later(self._next)

    def stop(self) -> None:
        """Heal all faults, and inject no more."""
        self.stopped = True
        self._heal()

    def _later(self, callback: Callable[..., None], *args: Any) -> None:
        self.world.later(self.random.randint(*self.gap_us), callback, *args)

    def _next(self) -> None:
        if self.stopped:
            return
        # An action that is listed twice is twice as likely.
        network_actions = (
            self._heal,
            self._partition_randomly,
            self._partition_randomly,
            self._isolate_leader,
            self._block_one_direction,
        )
        other_faults = (
            self._crash_random_nodes,
            self._crash_random_nodes,
            self._pause_leader,
            self._degrade_network,
        )
        leadership_faults = (self._transfer_leadership, self._change_members, self._isolate_next_leaders)
        self.random.choice(network_actions + other_faults + leadership_faults)()
        self._later(self._next)

    def _heal(self) -> None:
        world = self.world
        world.heal()
        world.delay_us = (500, 2_000)
        for name in world.names:
            world.resume(name)
            if world.nodes[name].stopped:
                world.start(name)

    def _partition_randomly(self) -> None:
        names = list(self.world.names)
        self.random.shuffle(names)
        cut = self.random.randrange(1, len(names))
        self.world.partition(names[:cut], names[cut:])

    def _isolate_leader(self) -> None:
        leader = self._leader()
        companions = self.random.sample(
            [n for n in self.world.names if n != leader], self.random.randrange(2)
        )
        rest = [name for name in self.world.names if name != leader and name not in companions]
        self.world.partition([leader, *companions], rest)

    def _isolate_next_leaders(self) -> None:
        """Isolate each of the next few leaders just after its election, and keep the others connected.

        This produces Figure 8 of the paper: leaders leave uncommitted entries behind, and later return.
        """
        self.ambushes = self.random.randrange(2, 8)

    def _on_event(self, name: str, event: str) -> None:
        if event == "leader" and self.ambushes and not self.stopped:
            self.ambushes -= 1
            self.world.later(self.random.randrange(10_000), self._isolate, name)

    def _isolate(self, name: str) -> None:
        if not self.stopped:
            # A node that is in no group is isolated.
            self.world.partition([other for other in self.world.names if other != name])

    def _block_one_direction(self) -> None:
        victim = self.random.choice(self.world.names)
        others = [name for name in self.world.names if name != victim]
        inbound = self.random.random() < 0.5
        self.world.blocked |= {(other, victim) if inbound else (victim, other) for other in others}

    def _crash_random_nodes(self) -> None:
        world = self.world
        for name in self.random.sample(world.names, self.random.randrange(1, len(world.names) + 1)):
            if not world.nodes[name].stopped:
                world.crash(name)
            world.later(self.random.randrange(1_000, 400_000), self._restart_if_down, name)

    def _restart_if_down(self, name: str) -> None:
        if self.world.nodes[name].stopped:
            self.world.start(name)

    def _pause_leader(self) -> None:
        leader = self._leader()
        self.world.pause(leader)
        self._later(self.world.resume, leader)

    def _degrade_network(self) -> None:
        self.world.loss = self.random.choice((0.0, 0.02, 0.2))
        self.world.duplication = self.random.choice((0.0, 0.02, 0.2))
        self.world.delay_us = self.random.choice(((500, 2_000), (500, 30_000), (5_000, 100_000)))

    def _transfer_leadership(self) -> None:
        self.world.nodes[self._leader()].transfer(self.random.choice(self.world.names))

    def _change_members(self) -> None:
        names = list(self.world.names)
        self.random.shuffle(names)
        voter_count = self.random.randrange(len(names) // 2 + 1, len(names) + 1)
        # The next names, up to a random position, become learners; the rest leave the cluster.
        self.world.nodes[self._leader()].change_config(
            names[:voter_count], names[voter_count : self.random.randrange(6)]
        )

    def _leader(self) -> str:
        try:
            return self.world.leader()
        except LookupError:
            return self.random.choice(self.world.names)


def storm(
    node: type[Node], seed: int, *, seconds: int = 20, size: int = 5, options: Options = DEFAULTS
) -> Storm:
    """Run a cluster under random faults with `Owner` clients, and check the invariants after every event."""
    clients = 10
    world = World(size, seed, node=node, options=options)
    invariants = Invariants()
    result = Storm(world, [], [])
    floor = {f"k{number}": 0 for number in range(clients)}
    owners = [Owner(world, key, floor, result.client, pause_us=90_000) for key in floor]

    def check() -> None:
        try:
            for node_ in world.nodes.values():
                if not node_.stopped:
                    invariants.check(node_.core)
        except InvariantViolated as violation:
            result.internal.append(str(violation))
            world.after_event = None

    world.after_event = check
    world.on_start = invariants.restarted
    disturber = Disturber(world)
    world.run(ms=seconds * 1000)
    # End the faults, let the cluster recover, and then let the last operations finish.
    disturber.stop()
    world.run(ms=1500)
    for owner in owners:
        owner.stopped = True
    world.run(ms=1500)
    result.ops = sum(owner.ops for owner in owners)
    return result


@dataclass(slots=True)
class Storm:
    """The result of `storm`.

    Attributes:
        world: the cluster at the end of the test.
        client: a message for each violation that a client saw.
        internal: a message for the first violated invariant, if any.
        ops: the number of operations that the clients finished.
    """

    world: World
    client: list[str]
    internal: list[str]
    ops: int = 0
