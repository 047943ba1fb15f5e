"""What a Raft cluster rests on: a majority has written down what it has promised.

Theory of operation
    Committing and leading are claims about disks. An entry is committed once a majority of the voters has it on disk,
    and a node leads once a majority has written down its vote for it; a crash can then take neither back. Whether the
    claim is true can be seen the moment it is made. The loss that follows from a false one needs a crash, or another
    leader, at the right time, and most runs never come to that.

    So the syncs of each node's storage are listened to, and whenever a leader is new or commits, its claim is compared
    with what the disks have confirmed, and so is what it counts on its followers for. Of every node, the log must go on
    where its snapshot ends. A leader must end what it has begun: a change of membership, and the wait for a successor.

Rules of this module
    1. What a disk has confirmed counts for ever, also where another entry has taken its place since: a deposed leader
       does not know of that. And a disk that lies or rots is not the protocol's fault.
    2. What a node finds on its disk when it starts is durable, confirmed or not.
    3. In a joint configuration both majorities are needed. A commit may end one, so the configuration that was in force
       at the last look counts as well.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any

from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.raft.core import Config, Core, Leader, Record, SaveEntries, SaveHardState, SaveSnapshot
from splitbrain.raft.core.quorum import majority


class Promises:
    """Of all nodes of one cluster.

    >>> from splitbrain.raft.core import Entry, EntryKind
    >>> promises = Promises()
    >>> promises.confirmed("n1", [SaveHardState(1, "n1"), SaveEntries((Entry(1, 1, EntryKind.NOOP),))])
    >>> promises.holders(1, 1, ("n1", "n2")), promises.voters_for("n1", 1, ("n1", "n2"))
    (['n1'], ['n1'])
    """

    def __init__(self) -> None:
        # By node: the term of the entry that it has at an index.
        self._held: defaultdict[str, dict[int, int]] = defaultdict(dict)
        self._former: set[tuple[str, int, int]] = set()  # node, index and term of those that were replaced
        self._votes: dict[tuple[int, str], set[str]] = {}  # by term and candidate
        self._started: set[str] = set()
        # Of leaders: term, commit index, configuration and the index of its entry.
        self._looks: dict[str, tuple[int, int, Config, int]] = {}

    # -- disks -------------------------------------------------------------------------------------

    def listen(self, name: str, storage: Any) -> None:
        """A life of a node begins, with this storage."""
        self._started.add(name)
        write, sync = storage.write, storage.sync
        written: list[Record] = []

        def noted_write(records: Sequence[Record]) -> None:
            write(records)
            written.extend(records)

        def noted_sync(done: Callable[[], None]) -> None:
            nonlocal written
            records, written = written, []

            def synced() -> None:
                self.confirmed(name, records)
                done()

            sync(synced)

        storage.write, storage.sync = noted_write, noted_sync

    def confirmed(self, name: str, records: Sequence[Record]) -> None:
        """These are on the node's disk."""
        held = self._held[name]
        for record in records:
            if isinstance(record, SaveEntries):
                for entry in record.entries:
                    self._keep(name, held, entry.index, entry.term)
            elif isinstance(record, SaveSnapshot):
                self._keep(name, held, record.snapshot.index, record.snapshot.term)
            elif isinstance(record, SaveHardState) and record.voted_for is not None:
                self._votes.setdefault((record.term, record.voted_for), set()).add(name)

    def _keep(self, name: str, held: dict[int, int], index: int, term: int) -> None:
        known = held.setdefault(index, term)
        if known != term:
            self._former.add((name, index, known))
            held[index] = term

    def _found(self, core: Core) -> None:
        """What a node starts with."""
        records: list[Record] = [SaveHardState(core.term, core.voted_for)]
        if core.snapshot is not None:
            records.append(SaveSnapshot(core.snapshot))
        if core.log.entries:
            records.append(SaveEntries(tuple(core.log.entries)))
        self.confirmed(core.name, records)

    # -- claims ------------------------------------------------------------------------------------

    def holders(self, index: int, term: int, names: Sequence[str]) -> list[str]:
        """Who of these has, or had, that entry."""
        return [name for name in names if self._has(name, index, term)]

    def _has(self, name: str, index: int, term: int | None) -> bool:
        return self._held[name].get(index) == term or (name, index, term) in self._former

    def voters_for(self, candidate: str, term: int, names: Sequence[str]) -> list[str]:
        """Who of these has written down a vote for it."""
        votes = self._votes.get((term, candidate), ())
        return [name for name in names if name in votes]

    def check(self, core: Core) -> InvariantViolation | None:
        """Look at a node after an event; says which claim of it is false, or nothing."""
        name = core.name
        if name in self._started:
            self._started.remove(name)
            self._looks.pop(name, None)
            self._found(core)
        role = core.role
        return _about_log(core) or (self._about_leader(core, role) if type(role) is Leader else None)

    def _about_leader(self, core: Core, role: Leader) -> InvariantViolation | None:
        name, term, commit_index, config = core.name, core.term, core.commit_index, core.config
        last_term, last_commit, last_config, last_at = self._looks.get(name, (0, 0, config, 0))
        self._looks[name] = (term, commit_index, config, core.config_index)
        violation = None
        if last_term != term:
            violation = self._about_votes(name, term, config)
        elif commit_index < last_at < core.config_index:
            kind = "joint configuration" if last_config.outgoing else "configuration"
            violation = InvariantViolation(
                "Membership",
                f"{name}, leader of term {term}, moved to a new configuration before the "
                f"{kind} of entry {last_at} was committed",
            )
        elif commit_index > last_commit:
            violation = self._about_commit(core, (config, last_config))
        return violation or self._about_followers(core, role) or _about_change(core) or about_transfer(core)

    def _about_votes(self, name: str, term: int, config: Config) -> InvariantViolation | None:
        for voters in filter(None, (config.voters, config.outgoing)):
            found = self.voters_for(name, term, voters)
            if len(found) < majority(len(voters)):
                return InvariantViolation(
                    "Durable Votes",
                    f"{name} became leader of term {term}, but {_of(found, voters)} had "
                    "written a vote for it to disk",
                )
        return None

    def _about_followers(self, core: Core, role: Leader) -> InvariantViolation | None:
        """What was acknowledged in this term is on disk; what is compacted here is known no longer."""
        for name, progress in role.progress.items():
            if progress.read_seq > role.read_seq:
                return InvariantViolation(
                    "Fresh Reads",
                    f"{core.name}, leader of term {core.term}, believes that {name} "
                    f"confirmed its leadership for read round {progress.read_seq}, but its latest round "
                    f"is {role.read_seq}",
                )
            index = progress.match_index
            if index > core.log.offset and not self._has(name, index, core.log.term(index)):
                return InvariantViolation(
                    "Acknowledgement",
                    f"{core.name}, leader of term {core.term}, counts entry {index} as "
                    f"replicated on {name}, but the entry is not on the disk of {name}",
                )
        return None

    def _about_commit(self, core: Core, configs: Sequence[Config]) -> InvariantViolation | None:
        name, index, term = core.name, core.commit_index, core.term
        if (committed := core.log.term(index) or 0) != term:
            return InvariantViolation(
                "Commitment",
                f"{name} committed entry {index} of term {committed} as leader of term "
                f"{term}, but a leader may commit only entries of its own term by counting replicas",
            )
        violation = None
        for config in configs:
            for voters in filter(None, (config.voters, config.outgoing)):
                found = self.holders(index, term, voters)
                if len(found) < majority(len(voters)):
                    violation = violation or (
                        InvariantViolation(
                            "Commitment",
                            f"{name} committed entry {index} of term {term}, but "
                            f"{_of(found, voters)} had written it to disk",
                        )
                    )
                    break
            else:
                return None
        return violation


def _about_change(core: Core) -> InvariantViolation | None:
    """Whoever leads ends a change of membership as soon as it can, also one that another leader began."""
    index, at, config = core.commit_index, core.config_index, core.config
    if at > index or core.log.term(index) != core.term:
        return None
    if not config.outgoing:
        return None if core.name in config.voters else _stays(core)
    return InvariantViolation(
        "Membership",
        f"{core.name}, leader of term {core.term}, has committed the joint configuration of "
        f"entry {at}, but does not append the new configuration",
    )


def _stays(core: Core) -> InvariantViolation | None:
    return InvariantViolation(
        "Membership",
        f"{core.name} is still leader of term {core.term}, although it has committed a "
        f"configuration (entry {core.config_index}) in which it is not a voter",
    )


def about_transfer(core: Core) -> InvariantViolation | None:
    """A leader whose successor does not take over within an election timeout takes writes again (thesis 3.10).

    One that has planned to wait longer, or still waits after a later heartbeat, blocks every write until it is deposed.
    """
    role = core.role
    if not isinstance(role, Leader) or role.transfer_to is None:
        return None
    if role.transfer_to == core.name:
        return InvariantViolation(
            "Transfer", f"{core.name}, leader of term {core.term}, rejects writes during a transfer to itself"
        )
    sent_us = core.heartbeat_us - core.options.heartbeat_us
    if sent_us <= role.transfer_until_us <= core.now_us + core.options.election_timeout_us_max:
        return None
    return InvariantViolation(
        "Transfer",
        f"{core.name}, leader of term {core.term}, rejects writes for longer than an election "
        f"timeout while it waits for {role.transfer_to} to take over",
    )


def _about_log(core: Core) -> InvariantViolation | None:
    """It goes on where the snapshot ends."""
    snapshot = core.snapshot
    if snapshot is None or (kept := core.log.term(snapshot.index)) in (None, snapshot.term):
        return None
    return InvariantViolation(
        "Log Matching",
        f"on {core.name}, entry {snapshot.index} has term {kept} in the log, but term "
        f"{snapshot.term} in the snapshot",
    )


def _of(found: Sequence[str], voters: Sequence[str]) -> str:
    """Who has done it, of all that could.

    >>> _of(["n1"], ["n1", "n2", "n3"]), _of([], ["n1", "n2"])
    ('only 1 of the 3 voters (n1)', 'none of the 2 voters')
    """
    if not found:
        return f"none of the {len(voters)} voters"
    return f"only {len(found)} of the {len(voters)} voters ({', '.join(found)})"
