"""A small discrete-event simulator of one cluster: virtual time, a faulty network, and disks that lose unsynced data.

The tests of the Raft store run on it. All events are in one heap, and all randomness comes
from one seed.

>>> from splitbrain.raft.api import Get, Put
>>> world = World(3, seed=1)
>>> world.run(ms=1000)
>>> leader = world.leader()
>>> world.call(leader, Put("x", 1))
Done(mod_revision=1, revision=1)
>>> world.call(leader, Get("x"))
Done(value=1, mod_revision=1, revision=1)
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Any, NamedTuple

from splitbrain.raft.api import (
    Command,
    Request,
    Response,
)
from splitbrain.raft.core import Message, Options, Record, Saved, replay
from splitbrain.raft.founding import MemberStatus, first_config_of, pending_founding
from splitbrain.raft.node import DEFAULTS, Node


class Flags(NamedTuple):
    """The settings on a server's command line."""

    members: Sequence[str]
    options: Options
    joining: bool = False


class _Call:
    """A scheduled callback; a `raft.host.Timer`."""

    __slots__ = ("args", "callback", "owner")

    def __init__(self, callback: Callable[..., None], args: tuple[Any, ...], owner: str | None) -> None:
        self.callback: Callable[..., None] | None = callback
        self.args = args
        self.owner = owner  # the node whose pause delays this call

    def cancel(self) -> None:
        self.callback = None


class Disk:
    """One node's `raft.host.Storage`. A sync takes time, and a crash loses the records that no finished sync covers."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self.durable: list[Record] = []
        self.pending: list[Record] = []
        self.crashes = 0

    def load(self) -> Saved:
        """Replay the durable records."""
        return replay(self.durable)

    def write(self, records: Sequence[Record]) -> None:
        """Queue records for the next sync."""
        self.pending.extend(records)

    def sync(self, done: Callable[[], None]) -> None:
        """Make the queued records durable after a delay from the world's `sync_us`, then call `done`."""
        low, high = self.world.sync_us
        delay_us = self.world.random.randint(low, high)
        self.world.later(delay_us, self._synced, len(self.pending), self.crashes, done, owner=self.name)

    def crash(self) -> None:
        """Discard the unsynced records, and cancel the sync in flight."""
        self.pending.clear()
        self.crashes += 1

    def _synced(self, count: int, crashes: int, done: Callable[[], None]) -> None:
        if crashes == self.crashes:  # the node has not crashed since the sync began
            self.durable.extend(self.pending[:count])
            del self.pending[:count]
            done()


class _Host:
    """The `raft.host.Host` of one incarnation of a node."""

    def __init__(self, world: World, name: str, storage: Disk) -> None:
        self.world = world
        self.name = name
        self.storage = storage
        self.random = Random(world.random.random()).random
        self.alive = True

    def now_us(self) -> int:
        return self.world.now_us

    def call_later(self, delay_us: int, callback: Callable[..., None], *args: Any) -> _Call:
        return self.world.later(delay_us, callback, *args, owner=self.name)

    def send(self, dst: str, message: Message) -> None:
        if self.alive:
            self.world.send(self.name, dst, message)


class World:
    """A cluster of nodes `n1`, `n2`, ... with their network, disks and clock."""

    def __init__(
        self,
        size: int,
        seed: int = 0,
        *,
        node: type[Node] = Node,
        options: Options = DEFAULTS,
        names: Iterable[str] | None = None,
    ) -> None:
        self.random = Random(seed)
        self.now_us = 0
        self.delay_us = (500, 2_000)  # the range of a message's one-way delay
        self.sync_us = (100, 1_000)  # the range of the duration of a disk sync
        self.loss = 0.0  # the probability for each message, as is `duplication`
        self.duplication = 0.0
        self.blocked: set[tuple[str, str]] = set()  # directed links that lose everything
        self.after_event: Callable[[], None] | None = None  # called after each scheduled callback
        self.on_start: Callable[[str], None] | None = None  # called with a node's name before it starts
        # A node reports changes such as "leader" (see `raft.node`). `on_event` gets the node's name and the change,
        # and `trace` records (time, node, change, fields).
        self.on_event: Callable[[str, str], None] | None = None
        self.trace: list[tuple[int, str, str, dict[str, Any]]] = []
        self.events = 0  # the number of scheduled callbacks that have run
        self.names = tuple(names) if names else tuple(f"n{number}" for number in range(1, size + 1))
        self.disks = {name: Disk(self, name) for name in self.names}
        self.flags: dict[str, Flags] = {}  # of each node's last start
        self.nodes: dict[str, Node] = {}
        self._node_class, self._options = node, options
        self._hosts: dict[str, _Host] = {}
        self._heap: list[tuple[int, int, _Call]] = []
        self._scheduled = 0  # numbers the callbacks, so that those due at the same time run in order
        self._seq = 0  # the sequence number of the last request that `call` has sent
        self._paused: dict[str | None, list[_Call]] = {}
        for name in self.names:
            self.start(name)
        if self.names:
            self.found(self.names)
            self.run(ms=1)  # for the syncs

    def found(self, names: Sequence[str], data: bytes = b"", *, reached: Iterable[str] | None = None) -> bool:
        """Do what `found` does, or with `data` what `restore` does; return whether all members agreed.

        An interrupted command has `reached` only some of them.
        """
        nodes = [self.nodes[name] for name in names]
        if any(node.stopped for node in nodes) or (data and any(node.core.log.last_index for node in nodes)):
            return False
        statuses = [
            MemberStatus(
                node.name, None, node.core.log.last_index, False, node.core.blank_id, node.core.first_config
            )
            for node in nodes
        ]
        pending = pending_founding(statuses)
        if pending is None or pending.first_config.data_sha256:
            return False
        first = (
            first_config_of({one.name: one.blank_id for one in statuses}, data)
            if data
            else pending.first_config
        )
        if any(self.nodes[name].refuses_founding(first) for name in pending.names):
            return False
        for name in pending.names:
            if reached is None or name in reached:
                self.nodes[name].found(first, data)
        return True

    # -- faults ------------------------------------------------------------------------------------

    def start(self, name: str, flags: Flags | None = None) -> Node:
        """Start a node from its disk, by default with the flags of its last start."""
        if name not in self.disks:
            self.disks[name] = Disk(self, name)
        flags = self.flags[name] = flags or self.flags.get(name) or Flags(self.names, self._options)
        host = _Host(self, name, self.disks[name])

        def observe(event: str, **fields: Any) -> None:
            self.trace.append((self.now_us, name, event, fields))
            if self.on_event:
                self.on_event(name, event)

        node = self._node_class(name, flags.members, host, flags.options, observe, joining=flags.joining)
        self._hosts[name], self.nodes[name] = host, node
        if self.on_start:
            self.on_start(name)
        node.start()
        return node

    def crash(self, name: str) -> None:
        """Kill a node, which loses its unsynced records."""
        self.nodes[name].stop("crashed")
        self._hosts[name].alive = False
        self.disks[name].crash()

    def lose_disk(self, name: str) -> None:
        """Erase the disk of a node that is down."""
        self.disks[name].durable.clear()

    def restart(self, name: str, flags: Flags | None = None) -> None:
        """Kill a node if it is running, and start it again."""
        if not self.nodes[name].stopped:
            self.crash(name)
        self.start(name, flags)

    def pause(self, name: str) -> None:
        """Freeze a node. Its events wait until `resume`."""
        self._paused.setdefault(name, [])

    def resume(self, name: str) -> None:
        """Unfreeze a node, and schedule the events that have waited."""
        for call in self._paused.pop(name, ()):
            self._scheduled += 1
            heapq.heappush(self._heap, (self.now_us, self._scheduled, call))

    def partition(self, *groups: Iterable[str]) -> None:
        """Allow messages only within each group. A node that is in no group is isolated."""
        joined = {(a, b) for group in map(tuple, groups) for a in group for b in group}
        self.blocked = {(a, b) for a in self.names for b in self.names if (a, b) not in joined}

    def heal(self) -> None:
        """End all partitions, loss and duplication."""
        self.blocked = set()
        self.loss = self.duplication = 0.0

    # -- time --------------------------------------------------------------------------------------

    def later(
        self, delay_us: int, callback: Callable[..., None], *args: Any, owner: str | None = None
    ) -> _Call:
        """Schedule a callback. If the node `owner` is paused when it is due, it waits for `resume`."""
        call = _Call(callback, args, owner)
        self._scheduled += 1
        heapq.heappush(self._heap, (self.now_us + delay_us, self._scheduled, call))
        return call

    def send(self, src: str, dst: str, message: Message) -> None:
        """Schedule the delivery of a message, which may be lost or duplicated."""
        random = self.random.random
        if (src, dst) in self.blocked or (self.loss and random() < self.loss):
            return
        for _ in range(2 if self.duplication and random() < self.duplication else 1):
            low, high = self.delay_us
            self.later(low + int(random() * (high - low)), self._deliver, src, dst, message, owner=dst)

    def _deliver(self, src: str, dst: str, message: Message) -> None:
        if (src, dst) not in self.blocked and dst in self.nodes:
            self.nodes[dst].on_message(message)

    def run(self, *, ms: int, until: Callable[[], bool] | None = None) -> None:
        """Simulate for `ms` milliseconds, or until the condition holds."""
        end_us = self.now_us + ms * 1000
        while self._heap and self._heap[0][0] <= end_us:
            self.now_us, _, call = heapq.heappop(self._heap)
            if call.callback is None:
                continue
            if call.owner in self._paused:
                self._paused[call.owner].append(call)
                continue
            call.callback(*call.args)
            self.events += 1
            if self.after_event:
                self.after_event()
            if until and until():
                return
        self.now_us = end_us

    # -- use ---------------------------------------------------------------------------------------

    def leader(self) -> str:
        """Return the name of the running leader with the highest term; raise LookupError if there is none."""
        statuses = [node.status() for node in self.nodes.values() if not node.stopped]
        newest = max((s for s in statuses if s.role == "leader"), key=lambda s: s.term, default=None)
        if newest is None:
            raise LookupError("the cluster has no leader now")
        return newest.name

    def call(
        self, name: str, command: Command, *, client: str = "test", seq: int = 0, ms: int = 5000
    ) -> Response:
        """Send a request to a node, and simulate until it responds; raise TimeoutError after `ms`.

        A `seq` of 0 stands for the next sequence number. Repeat an explicit one to simulate a retry.
        """
        self._seq += 1
        answers: list[Response] = []
        self.nodes[name].on_request(Request(client, seq or self._seq, command), answers.append)
        if not answers:
            self.run(ms=ms, until=lambda: bool(answers))
        if not answers:
            raise TimeoutError(f"{name} did not answer {command} within {ms} ms of virtual time")
        return answers[0]
