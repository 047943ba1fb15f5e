"""A randomized test of locks, watches and sessions: clients run under random faults, and check what they see.

The cluster runs on the simulator `raft_world.py`, and `Disturber` injects the faults. The commands are those of
`raft.api`. As in etcd, a lock is a key that is attached to a lease, and is deleted when the lease ends.

Theory of operation
    A client is a generator that yields commands and receives their responses. Its `_Driver` retries each command on
    other nodes, with the same sequence number, until it gets a final response.

    A client may assume that it holds a lock for the time to live after it *sent* its last successful renewal. These
    intervals must not overlap in simulated time. The lock's key is created anew each time, so its creation revision is
    a fencing token, which must increase from holder to holder.

    By the end, a watcher must have seen exactly the store's changes, in order, except those reported as compacted.

    A client that appends in an expiring session must find each acknowledged element once, and none that was definitely
    rejected because the session had expired.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from dataclasses import dataclass, field
from random import Random
from typing import Any, NamedTuple

from splitbrain.raft.api import (
    Command,
    Compacted,
    Compare,
    Done,
    Expired,
    Get,
    Grant,
    If,
    Json,
    KeepAlive,
    NotLeader,
    OpenSession,
    Put,
    Refused,
    Request,
    Response,
    Revoke,
    Txn,
    Unknown,
    Watch,
)
from splitbrain.raft.core import Options
from splitbrain.raft.node import DEFAULTS, Node
from tests.support.raft_storm import Disturber
from tests.support.raft_world import World

_ATTEMPT_US = 400_000  # the timeout of one attempt
_PAUSE_US = 20_000
_TTL_MS = 700  # of leases and sessions
Step = Command | tuple[str, Command]  # sent under the client's name, or under the given session
Steps = Generator[Step, Response, None]


class _Driver:
    """The sender of one client's commands, one at a time and with retries."""

    def __init__(self, world: World, name: str, steps: Steps) -> None:
        self.world, self.name, self.steps = world, name, steps
        self.random = Random(world.random.random())
        self.target = world.names[0]
        self.seq = 0
        self.attempt = 0  # identifies the pending attempt, so that late responses and timeouts are ignored
        self.stopped = False
        self.may_have_applied = False  # an attempt at the current command may have taken effect
        world.later(self.random.randrange(100_000), self._next, None)

    def _next(self, answer: Response | None) -> None:
        if self.stopped:
            return
        command = next(self.steps) if answer is None else self.steps.send(answer)
        self.seq += 1
        self.may_have_applied = False
        self._send(command)

    def _send(self, step: Step) -> None:
        client, command = step if isinstance(step, tuple) else (self.name, step)
        self.attempt += 1
        attempt = self.attempt

        def reply(response: Response) -> None:
            self.world.later(self._network_delay_us(), on_response, response)

        def on_response(response: Response) -> None:
            if attempt == self.attempt:
                self.attempt += 1
                self._on_response(step, response)

        def on_timeout() -> None:
            if attempt == self.attempt:
                self.may_have_applied = True
                self._switch_target(None)
                self._send(step)

        self.world.later(
            _ATTEMPT_US + (command.wait_ms * 1000 if isinstance(command, Watch) else 0), on_timeout
        )
        target, request = self.target, Request(client, self.seq, command)
        self.world.later(self._network_delay_us(), self._arrive, target, request, reply, owner=target)

    def _arrive(self, target: str, request: Request, reply: Callable[[Response], None]) -> None:
        self.world.nodes[target].on_request(request, reply)

    def _on_response(self, step: Step, response: Response) -> None:
        if isinstance(response, (NotLeader, Refused, Unknown)):
            self.may_have_applied = self.may_have_applied or isinstance(response, Unknown)
            self._switch_target(response.leader if isinstance(response, NotLeader) else None)
            self.world.later(_PAUSE_US, self._send, step)
            return

        if isinstance(step, Watch):
            self._switch_target(None)  # every node serves watches, so test many
        self.world.later(1 + self.random.randrange(_PAUSE_US), self._next, response)

    def _switch_target(self, leader: str | None) -> None:
        self.target = leader or self.random.choice(self.world.names)

    def _network_delay_us(self) -> int:
        return self.random.randrange(500, 2_000)


@dataclass(slots=True)
class Coordination:
    """The result of `coordinate`.

    Attributes:
        violations: a message for each violation.
        held: how often a lock was held.
        changes: the number of events that all watchers saw together.
        appended: the number of elements that were acknowledged in sessions.
    """

    world: World
    violations: list[str] = field(default_factory=list)
    held: int = 0
    changes: int = 0
    appended: int = 0


class _Holder(NamedTuple):
    name: str
    until_us: int  # the end of its lease


class _Lock:
    """The checker of one lock, to which clients report when they believe that they hold it."""

    def __init__(self, result: Coordination, key: str) -> None:
        self.result, self.key = result, key
        self.token = 0
        self.holder: _Holder | None = None

    def on_acquired(self, client_name: str, token: int, until_us: int) -> None:
        """Check an acquisition for mutual exclusion and a growing token, unless its lease is already over."""
        now_us = self.result.world.now_us
        if until_us <= now_us:
            return
        self.result.held += 1
        if self.holder is not None and self.holder.until_us > now_us:
            self.result.violations.append(
                f"{self.key}: {client_name} holds it at {now_us}, and so does {self.holder.name}"
            )
        if token <= self.token:
            self.result.violations.append(f"{self.key}: the token went from {self.token} to {token}")
        self.token, self.holder = max(token, self.token), _Holder(client_name, until_us)

    def on_renewed(self, client_name: str, until_us: int) -> None:
        """Note a renewal of the holder's lease."""
        if self.holder is not None and self.holder.name == client_name:
            self.holder = _Holder(client_name, until_us)

    def on_released(self, client_name: str) -> None:
        """Note that the holder is about to release the lock."""
        if self.holder is not None and self.holder.name == client_name:
            self.holder = None


def _locker(world: World, name: str, lock: _Lock, random: Random) -> Steps:
    """Yield the commands of a client that repeatedly takes a lock, renews it, and releases it or lets it expire."""
    key = lock.key
    for number in range(1 << 30):
        lease, until_us = f"{name}/{number}", world.now_us + _TTL_MS * 1000
        if not isinstance((yield Grant(_TTL_MS, lease)), Done):
            continue
        # Create the key only if it is absent (creation revision 0), and read back its record for the fencing token.
        answer = yield If((Compare(key, "create", "=", 0),), (Put(key, name, lease), Get(key, detail=True)))
        if not isinstance(answer, Done) or not answer.value["succeeded"]:
            yield Revoke(lease)
            continue
        holder_name = f"{name}#{number}"
        lock.on_acquired(holder_name, answer.value["results"][1]["create_revision"], until_us)
        for _ in range(random.randrange(12)):
            asked_us = world.now_us
            if not isinstance((yield KeepAlive(lease)), Done):
                break
            lock.on_renewed(holder_name, asked_us + _TTL_MS * 1000)
            yield Get(f"{name}/pause")  # lets some time pass
        if random.random() < 0.5:  # otherwise the lease expires
            lock.on_released(holder_name)
            yield Revoke(lease)


class _Watcher:
    """A client that watches all keys, and records the events."""

    def __init__(self) -> None:
        self.after = 0  # the last revision that this watcher has seen
        self.events: list[Json] = []
        self.missed: list[tuple[int, int]] = []  # ranges of revisions that were reported as compacted

    def steps(self) -> Steps:
        while True:
            # The range from "" to "" covers all keys.
            answer = yield Watch("", "", self.after, wait_ms=200, limit=50)
            if isinstance(answer, Compacted):
                self.missed.append((self.after, answer.revision))
                self.after = answer.revision
            elif isinstance(answer, Done):
                self.events += answer.value["events"]
                self.after = answer.value["revision"]


class _Appender:
    """A client that appends numbers to its own list, and sometimes lets its session expire."""

    def __init__(self, world: World, key: str, random: Random) -> None:
        self.key, self.random = key, random
        self.acknowledged: list[int] = []
        self.rejected: list[int] = []  # definitely rejected
        self.driver = _Driver(world, key, self._steps())

    def _steps(self) -> Steps:
        number = 0
        while True:
            opened = yield OpenSession(_TTL_MS)
            for _ in range(self.random.randrange(1, 30)):
                number += 1
                answer = yield opened.value["session"], Txn((("append", self.key, number),))  # type: ignore[union-attr]
                if isinstance(answer, Done):
                    self.acknowledged.append(number)
                elif not self.driver.may_have_applied:
                    self.rejected.append(number)
                for _ in range(self.random.choice((0, 1, 1, 3, 40))):  # 40 take longer than a session lives
                    yield Get(self.key)
                if isinstance(answer, Expired):
                    break

    def check(self, final_value: Any) -> list[str]:
        """Return a message for each violation in the final list."""
        elements: list[int] = final_value or []
        violations = []
        if sorted(set(elements)) != elements:
            violations.append(f"{self.key} holds {elements}: an element twice, or out of order")
        if lost := sorted(set(self.acknowledged) - set(elements)):
            violations.append(f"{self.key} lacks {lost}, which were acknowledged")
        if unexpected := sorted(set(self.rejected) & set(elements)):
            violations.append(f"{self.key} holds {unexpected}, which were refused for certain")
        return violations


def _writer(name: str, random: Random) -> Steps:
    for number in range(1 << 30):
        yield Put(f"{name}/{random.randrange(3)}", number)
        yield Get(name)


def _check_watcher(result: Coordination, number: int, watcher: _Watcher, all_events: list[Json]) -> None:
    expected = [
        event
        for event in all_events
        if event["mod_revision"] <= watcher.after
        and not any(first < event["mod_revision"] <= last for first, last in watcher.missed)
    ]
    result.changes += len(watcher.events)
    if watcher.events != expected:
        pairs = zip(watcher.events, expected, strict=False)
        where = next((actual["mod_revision"] for actual, wanted in pairs if actual != wanted), "the end")
        result.violations.append(
            f"watcher {number} saw {len(watcher.events)} changes up to revision {watcher.after}, not the "
            f"{len(expected)} that there were; they differ from {where} on"
        )


def coordinate(
    node: type[Node], seed: int, *, seconds: int = 20, size: int = 5, options: Options = DEFAULTS
) -> Coordination:
    """Run a cluster under random faults, with clients that lock, watch, write and append."""
    world = World(size, seed=seed, node=node, options=options)
    result = Coordination(world)
    all_events: list[Json] = []
    recorded_revision = 0

    def record_changes() -> None:
        """Record new changes from the first node that applies them."""
        nonlocal recorded_revision
        for node_ in world.nodes.values():
            keys = node_.machine.keys
            if keys.revision > recorded_revision:
                all_events.extend(keys.events("", "", recorded_revision, 1 << 30)[0])
                recorded_revision = keys.revision

    world.after_event = record_changes
    locks = [_Lock(result, f"lock{number}") for number in range(2)]
    watchers = [_Watcher() for _ in range(3)]
    scripts: list[tuple[str, Any]] = [
        (name, _locker(world, name, locks[number % 2], Random(f"{seed}/{name}")))
        for number, name in enumerate(f"locker{n}" for n in range(6))
    ]
    scripts += [(f"watcher{number}", watcher.steps()) for number, watcher in enumerate(watchers)]
    scripts += [("writer", _writer("w", Random(seed)))]
    appenders = [_Appender(world, f"list{number}", Random(f"{seed}/{number}")) for number in range(3)]
    drivers = [_Driver(world, name, steps) for name, steps in scripts]
    drivers += [appender.driver for appender in appenders]
    disturber = Disturber(world)
    world.run(ms=seconds * 1000)
    # End the faults, let the cluster recover and the watchers catch up, and then let the last commands finish.
    disturber.stop()
    world.run(ms=3000)
    for driver in drivers:
        driver.stopped = True
    world.run(ms=1500)
    for number, watcher in enumerate(watchers):
        _check_watcher(result, number, watcher, all_events)
    machine = world.nodes[world.leader()].machine
    for appender in appenders:
        result.appended += len(appender.acknowledged)
        result.violations += appender.check(machine.value_of(appender.key))
    return result
