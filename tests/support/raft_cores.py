"""Bare Raft cores on one exact clock, with a network and disks that a test controls.

Nothing moves by itself. A test either delivers single messages and finishes single syncs, or calls `run`, in which a
message takes a millisecond. A link in `held` keeps its messages until the test delivers or drops them.

Two oracles always apply: Figure 3 of the Raft paper, and that no read misses an entry that was committed before it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from itertools import permutations
from random import Random
from typing import Any

from splitbrain.raft.core import (
    Core,
    FirstConfig,
    Leader,
    Message,
    Options,
    Ready,
    Record,
    SaveEntries,
    SaveHardState,
    replay,
)
from splitbrain.raft.invariants import Invariants

HOP_US = 1_000
MESSAGES_MAX = 200  # in the network; further ones push out the oldest
ROUNDS_MAX = 40  # of half a second, in `commits`


class Cores:
    """A cluster whose nodes are named by single letters. `joiners` wait to be added.

    Attributes:
        cores: the running nodes.
        applied: for each node, the last index that it has output as committed.
        served: the nodes that have served reads, in order.
        installs: how many snapshots each node has installed.
    """

    def __init__(
        self,
        voters: str = "abc",
        joiners: str = "",
        *,
        core_class: type[Core] = Core,
        own_options: Mapping[str, Mapping[str, Any]] | None = None,
        seed: int = 0,
        **options: Any,
    ) -> None:
        self.names = voters + joiners
        self.now_us = 0
        self.cores: dict[str, Core] = {}
        self.disks: dict[str, list[Record]] = {name: [] for name in self.names}
        self.network: list[Message] = []
        self.held: set[tuple[str, str]] = set()
        self.applied: dict[str, int] = {}
        self.served: list[str] = []
        self.installs: Counter[str] = Counter()
        self._voters = voters
        self._core_class = core_class
        self._options = Options(**options)
        self._own_options = own_options or {}
        self._random = Random(seed)
        self._unsynced: dict[str, list[Ready]] = {}
        self._figure_3 = Invariants()
        self._last_committed = 0
        for name in self.names:
            self.start(name)

    def __getitem__(self, name: str) -> Core:
        return self.cores[name]

    @property
    def leaders(self) -> list[str]:
        """The nodes that believe that they lead, the latest first."""
        names = [name for name, core in self.cores.items() if isinstance(core.role, Leader)]
        return sorted(names, key=lambda name: -self[name].term)

    # -- faults ------------------------------------------------------------------------------------

    def start(self, name: str) -> None:
        """Start a node from its disk. If it is running, it first crashes and loses what it has not synced."""
        saved = replay(self.disks[name])
        is_empty = saved.hard_state.blank_id and not (saved.entries or saved.snapshot)
        members = self._voters if name in self._voters and not is_empty else ""
        options = replace(self._options, **self._own_options.get(name, {}))
        core = self._core_class(
            name,
            members,
            saved,
            random=self._random.random,
            now_us=self.now_us,
            options=options,
        )
        self.cores[name] = core
        self.applied[name] = core.commit_index
        self._unsynced[name] = []
        self._figure_3.restarted(name)

    def kill(self, names: Iterable[str]) -> None:
        """Crash nodes, and leave them down."""
        for name in names:
            del self.cores[name], self._unsynced[name]

    def lose_last_record(self, name: str) -> None:
        """Restart a node without its last record, which must consist of entries."""
        assert isinstance(self.disks[name].pop(), SaveEntries)
        self.start(name)

    def lose_disk(self, name: str) -> None:
        """Restart a node with an empty disk, as `Node.start` does."""
        self.disks[name] = [SaveHardState(0, None, self._random.randrange(1, 1 << 48))]
        self.start(name)

    def isolate(self, names: str) -> None:
        """Hold the messages between these nodes and the others."""
        self.held |= {(a, b) for a, b in permutations(self.names, 2) if (a in names) != (b in names)}

    def heal(self) -> None:
        """Open all links. The messages that they have held are lost."""
        self.network = [message for message in self.network if (message.src, message.dst) not in self.held]
        self.held.clear()

    # -- requests ----------------------------------------------------------------------------------

    def found(self, name: str, first: FirstConfig, data: bytes = b"") -> str | None:
        """Give a node the first configuration, and return the reason if it refuses."""
        refusal = self[name].refuses_founding(first)
        if refusal is None:
            self[name].found(first, data)
            self._turn(name)
        return refusal

    def write(self, name: str, data: bytes = b"x") -> int | None:
        """Propose a command, and return its index."""
        index = self[name].propose(data, self.now_us)
        self._turn(name)
        return index

    def read(self, name: str) -> None:
        """Begin a read. Its context is the index that it must see."""
        self[name].read(self._last_committed, self.now_us)
        self._turn(name)

    def change(self, name: str, voters: Iterable[str], learners: Iterable[str] = ()) -> int | str:
        """Request a membership change, and return its index or the reason for its rejection."""
        outcome = self[name].change_config(voters, learners, now_us=self.now_us)
        self._turn(name)
        return outcome

    def transfer(self, name: str, target: str) -> bool:
        """Request a leadership transfer."""
        has_begun = self[name].transfer(target, self.now_us)
        self._turn(name)
        return has_begun

    def compact(self, name: str, data: bytes = b"snapshot") -> None:
        """Take a snapshot of all that a node has applied."""
        self[name].compact(self.applied[name], data)
        self._turn(name)

    # -- single events -----------------------------------------------------------------------------

    def tick(self, name: str) -> None:
        """Advance the time to a node's deadline, and wake only that node."""
        self.now_us = max(self.now_us, self[name].deadline_us)
        self[name].tick(self.now_us)
        self._turn(name)

    def deliver(self, message: Message) -> None:
        """Hand a message to its recipient, if that is running. The network keeps any copy that it has."""
        if message.dst in self.cores and not self[message.dst].is_foreign(message):
            self[message.dst].step(message, self.now_us)
            self._turn(message.dst)

    def sync(self, name: str) -> None:
        """Make a node's records durable, and send the messages that have waited for that."""
        unsynced, self._unsynced[name] = self._unsynced[name], []
        for ready in unsynced:
            self.disks[name] += ready.records
            self._send(name, ready.held)
        self._turn(name)

    def _send(self, name: str, messages: Iterable[Message]) -> None:
        for message in messages:
            if message.dst == name:
                self[name].step(message, self.now_us)
            else:
                self.network.append(message)
        del self.network[:-MESSAGES_MAX]

    def _turn(self, name: str) -> None:
        core = self[name]
        while (ready := core.ready()) is not None:
            self._send(name, ready.messages)
            if ready.records or ready.held:
                self._unsynced[name].append(ready)
            if ready.snapshot is not None:
                self.installs[name] += 1
                self.applied[name] = ready.snapshot.index
            if ready.committed:
                self.applied[name] = ready.committed[-1].index
                self._last_committed = max(self._last_committed, self.applied[name])
            for required, _ in ready.reads:
                assert self.applied[name] >= required, f"{name} served a stale read"
                self.served.append(name)
        self._figure_3.check(core)

    # -- time --------------------------------------------------------------------------------------

    def run(self, ms: int, until: Callable[[], object] = bool) -> bool:
        """Let time pass, with working disks and open links. Return whether the condition has ended it early."""
        end_us = self.now_us + 1_000 * ms
        while not until():
            if self.now_us >= end_us:
                return False
            for name in self.cores:
                while self._unsynced[name]:
                    self.sync(name)
            arriving = [message for message in self.network if (message.src, message.dst) not in self.held]
            self.network = [message for message in self.network if (message.src, message.dst) in self.held]
            if arriving:
                self.now_us += HOP_US
            else:
                next_us = min(end_us, *(core.deadline_us for core in self.cores.values()))
                self.now_us = max(self.now_us, next_us)
            for message in arriving:
                self.deliver(message)
            for name, core in self.cores.items():
                if core.deadline_us <= self.now_us:
                    self.tick(name)
        return True

    def elect(self, name: str) -> Cores:
        """Make a node the first leader, and let the others learn of its first commit."""
        self.now_us += self._options.election_timeout_us_max
        for core in self.cores.values():
            core.election_us += self.now_us
        self[name].election_us = self.now_us
        self.run(60)
        assert self.leaders == [name]
        return self

    def commits(self) -> bool:
        """Whether some leader gets a new entry committed on all running members that it can exchange messages with."""
        for _ in range(ROUNDS_MAX):
            if self.run(500, lambda: self.leaders) and self._spreads_entry(self.leaders[0]):
                return True
        return False

    def _spreads_entry(self, leader: str) -> bool:
        term, index = self[leader].term, self.write(leader)

        def has_spread() -> bool:
            members = {leader, *self[leader].config.members}.intersection(self.cores)
            in_contact = [name for name in members if not self.held & {(name, leader), (leader, name)}]
            return index is not None and all(self.applied[name] >= index for name in in_contact)

        return self.run(500, has_spread) and self[leader].term == term

    def __repr__(self) -> str:
        return "; ".join(
            f"{name}: {core.role.name} of term {core.term}, {core.log.last_index} entries, {core.config}"
            for name, core in self.cores.items()
        )
