"""The invariant monitor for durability: a leader's election and commits must be backed by a majority of disks.

Theory of operation
    An entry is committed once a majority of the voters has it on disk, and a node leads once a majority has its vote on
    disk. No crash can then undo either. A leader that claims one of them too early loses data only if a crash or an
    election follows at the right moment, which is rare. The monitor checks the claim when it is made.

    A node's `core` is its Raft state. In a joint configuration, `config.outgoing` holds the old voters.

    The monitor intercepts the syncs of each node's storage. Whenever a leader is elected or commits, it compares that
    claim, and the leader's `match_index` of each follower, with the synced records. It also checks that each node's log
    agrees with its snapshot, and that a leader finishes its membership changes and leadership transfers.

Rules of this module
    1. A synced entry counts forever, even after it is overwritten, because a deposed leader cannot know of that. Nor is
       the protocol to blame for a disk that loses or corrupts synced data.
    2. The state that a node recovers at startup counts as durable, whether or not its sync was confirmed.
    3. A joint configuration needs both majorities. A commit may itself make the leader move to the next configuration,
       so a majority of the configuration at the previous check is accepted too.
    4. A node that votes and reaches a later term before its next write saves only that term. This counts as the vote,
       because the node can never vote in the earlier term again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any

from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.raft.core import Config, Core, Leader, Record, SaveEntries, SaveHardState, SaveSnapshot
from splitbrain.raft.core.quorum import majority


class Promises:
    """The synced entries and votes of all nodes of one cluster, and the checks of leaders against them.

    >>> from splitbrain.raft.core import Entry, EntryKind
    >>> promises = Promises()
    >>> promises.confirmed("n1", [SaveHardState(1, "n1"), SaveEntries((Entry(1, 1, EntryKind.NOOP),))])
    >>> promises.holders(1, 1, ("n1", "n2")), promises.voters_for("n1", 1, ("n1", "n2"))
    (['n1'], ['n1'])
    """

    def __init__(self) -> None:
        # node -> index -> the term of the entry on its disk
        self._on_disk: defaultdict[str, dict[int, int]] = defaultdict(dict)
        self._overwritten: set[tuple[str, int, int]] = set()  # node, index and term of overwritten entries
        self._votes: dict[tuple[str, int], set[str]] = {}  # (voter, term) -> candidates
        self._terms: defaultdict[str, int] = defaultdict(int)  # node -> the highest term that it has synced
        self._started: set[str] = set()  # nodes that have not been checked since they started
        # leader -> its term, commit index, configuration and that configuration's index, at its previous check
        self._previous: dict[str, tuple[int, int, Config, int]] = {}

    # -- disks -------------------------------------------------------------------------------------

    def listen(self, name: str, storage: Any) -> None:
        """Intercept the writes and syncs of a new incarnation's storage."""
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
        """Note that these records are durable on the node's disk."""
        on_disk = self._on_disk[name]
        for record in records:
            if isinstance(record, SaveEntries):
                for entry in record.entries:
                    self._note_entry(name, on_disk, entry.index, entry.term)
            elif isinstance(record, SaveSnapshot):
                self._note_entry(name, on_disk, record.snapshot.index, record.snapshot.term)
            elif isinstance(record, SaveHardState):
                self._terms[name] = max(self._terms[name], record.term)
                if record.voted_for is not None:
                    self._votes.setdefault((name, record.term), set()).add(record.voted_for)

    def _note_entry(self, name: str, on_disk: dict[int, int], index: int, term: int) -> None:
        known_term = on_disk.setdefault(index, term)
        if known_term != term:
            self._overwritten.add((name, index, known_term))
            on_disk[index] = term

    def _note_recovered(self, core: Core) -> None:
        """Note the state that a node recovered at startup as durable."""
        records: list[Record] = [SaveHardState(core.term, core.voted_for)]
        if core.snapshot is not None:
            records.append(SaveSnapshot(core.snapshot))
        if core.log.entries:
            records.append(SaveEntries(tuple(core.log.entries)))
        self.confirmed(core.name, records)

    # -- claims ------------------------------------------------------------------------------------

    def holders(self, index: int, term: int, names: Sequence[str]) -> list[str]:
        """Return those of `names` that have, or once had, this entry on disk."""
        return [name for name in names if self._has(name, index, term)]

    def _has(self, name: str, index: int, term: int | None) -> bool:
        return self._on_disk[name].get(index) == term or (name, index, term) in self._overwritten

    def voters_for(self, candidate: str, term: int, names: Sequence[str]) -> list[str]:
        """Return those of `names` whose disks back a vote for the candidate in this term."""
        return [name for name in names if self._backs(name, candidate, term)]

    def _backs(self, name: str, candidate: str, term: int) -> bool:
        votes = self._votes.get((name, term))
        return candidate in votes if votes else self._terms[name] > term

    def check(self, core: Core) -> InvariantViolation | None:
        """Check a node after an event, and return a violation or None."""
        name = core.name
        if name in self._started:
            self._started.remove(name)
            self._previous.pop(name, None)
            self._note_recovered(core)
        role = core.role
        return _check_log_meets_snapshot(core) or (
            self._check_leader(core, role) if type(role) is Leader else None
        )

    def _check_leader(self, core: Core, role: Leader) -> InvariantViolation | None:
        name, term, commit_index, config = core.name, core.term, core.commit_index, core.config
        last_term, last_commit, last_config, last_config_index = self._previous.get(name, (0, 0, config, 0))
        self._previous[name] = (term, commit_index, config, core.config_index)
        violation = None
        if last_term != term:  # it has just been elected
            violation = self._check_votes(name, term, config)
        elif commit_index < last_config_index < core.config_index:
            # It has a newer configuration than at the previous check, whose configuration is still uncommitted.
            kind = "joint configuration" if last_config.outgoing else "configuration"
            violation = InvariantViolation(
                "Membership",
                f"{name}, leader of term {term}, moved to a new configuration before the "
                f"{kind} of entry {last_config_index} was committed",
            )
        elif commit_index > last_commit:
            violation = self._check_commit(core, (config, last_config))
        return (
            violation
            or self._check_followers(core, role)
            or _check_membership_change(core)
            or check_transfer(core)
        )

    def _check_votes(self, name: str, term: int, config: Config) -> InvariantViolation | None:
        for voters in filter(None, (config.voters, config.outgoing)):
            supporters = self.voters_for(name, term, voters)
            if len(supporters) < majority(len(voters)):
                return InvariantViolation(
                    "Durable Votes",
                    f"{name} became leader of term {term}, but {_describe_voters(supporters, voters)} had "
                    "written a vote for it to disk",
                )
        return None

    def _check_followers(self, core: Core, role: Leader) -> InvariantViolation | None:
        """Check that the leader's record of each follower claims no more than the follower has done.

        A read round is a numbered exchange by which the leader confirms its leadership before it answers reads.
        """
        for name, progress in role.progress.items():
            if progress.read_seq > role.read_seq:
                return InvariantViolation(
                    "Fresh Reads",
                    f"{core.name}, leader of term {core.term}, believes that {name} "
                    f"confirmed its leadership for read round {progress.read_seq}, but its latest round "
                    f"is {role.read_seq}",
                )
            index = progress.match_index
            # Entries up to `log.offset` are compacted, and are not checked.
            if index > core.log.offset and not self._has(name, index, core.log.term(index)):
                return InvariantViolation(
                    "Acknowledgement",
                    f"{core.name}, leader of term {core.term}, counts entry {index} as "
                    f"replicated on {name}, but the entry is not on the disk of {name}",
                )
        return None

    def _check_commit(self, core: Core, configs: Sequence[Config]) -> InvariantViolation | None:
        """Check that the committed entry has the leader's term, and is on a quorum of disks in one of `configs`."""
        name, index, term = core.name, core.commit_index, core.term
        if (entry_term := core.log.term(index) or 0) != term:
            return InvariantViolation(
                "Commitment",
                f"{name} committed entry {index} of term {entry_term} as leader of term "
                f"{term}, but a leader may commit only entries of its own term by counting replicas",
            )
        violation = None
        for config in configs:
            for voters in filter(None, (config.voters, config.outgoing)):
                holders = self.holders(index, term, voters)
                if len(holders) < majority(len(voters)):
                    violation = violation or (
                        InvariantViolation(
                            "Commitment",
                            f"{name} committed entry {index} of term {term}, but "
                            f"{_describe_voters(holders, voters)} had written it to disk",
                        )
                    )
                    break
            else:  # this configuration has all its majorities
                return None
        return violation


def _check_membership_change(core: Core) -> InvariantViolation | None:
    """Check that a leader finishes a membership change as soon as it can, even one that another leader began."""
    index, config_index, config = core.commit_index, core.config_index, core.config
    if config_index > index or core.log.term(index) != core.term:
        return None  # it must first commit the configuration, and an entry of its own term
    if not config.outgoing:  # the change is complete, and a leader that it removed must step down
        return None if core.name in config.voters else _removed_leader_stays(core)
    return InvariantViolation(
        "Membership",
        f"{core.name}, leader of term {core.term}, has committed the joint configuration of "
        f"entry {config_index}, but does not append the new configuration",
    )


def _removed_leader_stays(core: Core) -> InvariantViolation | None:
    return InvariantViolation(
        "Membership",
        f"{core.name} is still leader of term {core.term}, although it has committed a "
        f"configuration (entry {core.config_index}) in which it is not a voter",
    )


def check_transfer(core: Core) -> InvariantViolation | None:
    """Check that a leader abandons a leadership transfer after an election timeout (Raft thesis, section 3.10).

    A leader rejects writes during a transfer. So the transfer's deadline must be at most an election timeout away, and
    the leader must give up at its first heartbeat after the deadline.
    """
    role = core.role
    if not isinstance(role, Leader) or role.transfer_to is None:
        return None
    if role.transfer_to == core.name:
        return InvariantViolation(
            "Transfer", f"{core.name}, leader of term {core.term}, rejects writes during a transfer to itself"
        )
    # `core.heartbeat_us` is when the next heartbeat is due, and the option is the interval between two.
    last_heartbeat_us = core.heartbeat_us - core.options.heartbeat_us
    if last_heartbeat_us <= role.transfer_until_us <= core.now_us + core.options.election_timeout_us_max:
        return None
    return InvariantViolation(
        "Transfer",
        f"{core.name}, leader of term {core.term}, rejects writes for longer than an election "
        f"timeout while it waits for {role.transfer_to} to take over",
    )


def _check_log_meets_snapshot(core: Core) -> InvariantViolation | None:
    """Check that the log and the snapshot agree on the term of the snapshot's last entry."""
    snapshot = core.snapshot
    if snapshot is None or (log_term := core.log.term(snapshot.index)) in (None, snapshot.term):
        return None
    return InvariantViolation(
        "Log Matching",
        f"on {core.name}, entry {snapshot.index} has term {log_term} in the log, but term "
        f"{snapshot.term} in the snapshot",
    )


def _describe_voters(subset: Sequence[str], voters: Sequence[str]) -> str:
    """Describe a subset of the voters for a message.

    >>> _describe_voters(["n1"], ["n1", "n2", "n3"]), _describe_voters([], ["n1", "n2"])
    ('only 1 of the 3 voters (n1)', 'none of the 2 voters')
    """
    if not subset:
        return f"none of the {len(voters)} voters"
    return f"only {len(subset)} of the {len(voters)} voters ({', '.join(subset)})"
