"""A monitor of Raft's safety invariants: Figure 3 of the paper, and their consequences.

Theory of operation
    A node's *core* (`raft.core`) holds its protocol state; `core.log.offset` is its last compacted index.
    `Invariants.check(core)` is called after each event of a node, and examines only what has changed since the last
    call: new entries, a new term, a new role, a higher commit index. So it is cheap enough to run after every event.

    The monitor keeps the history of the whole cluster: the leader of each term, the content of every (index, term), the
    sequence of committed entries, and the most recent events, which a violation reports.

    Election Safety, Leader Append-Only, Log Matching, Leader Completeness and State Machine Safety are from Figure 3.
    Monotonic Term, Monotonic Vote and Monotonic Commit are from Figure 2: a server's term never falls, its vote never
    changes within a term, and its commit index never falls. Membership is from section 6: a server uses the latest
    configuration in its log. Durable Log underlies Leader Completeness: no server removes an entry that was committed
    in its term or before.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

from splitbrain.raft.core import Core, Entry, EntryKind, Leader

_EVENTS_KEPT = 12
CONFIG = EntryKind.CONFIG


class InvariantViolated(AssertionError):
    """An invariant of the protocol does not hold.

    Attributes:
        property_name: the name of the invariant.
        nodes: the nodes whose states contradict it.
        index: the entry that shows it, or 0 if no entry is involved.
        before: descriptions of the preceding events, oldest first.
    """

    def __init__(
        self, property_name: str, sentence: str, nodes: Sequence[str], index: int, before: Sequence[str]
    ) -> None:
        super().__init__(f"{property_name}: {sentence}")
        self.property_name = property_name
        self.nodes = tuple(nodes)
        self.index = index
        self.before = tuple(before)


class _PreviousState:
    """The state of one node at its previous check."""

    __slots__ = ("commit_index", "entries", "led_term", "offset", "role", "term", "voted_for")

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self.commit_index = 0
        self.offset = 0
        self.role = "follower"
        self.term = 0
        self.voted_for: str | None = None
        self.led_term = 0  # the last term in which the node was leader


class Invariants:
    """The invariant monitor of one cluster.

    Attributes:
        from_us: the origin of the times in a violation's report.
        last_committed: the highest index that any node has committed.
    """

    def __init__(self, now_us: Callable[[], int] | None = None) -> None:
        """`now_us`, if given, provides timestamps for the reported events."""
        self.from_us = 0
        self.leader_of_term: dict[int, str] = {}
        self.committed: dict[int, Entry] = {}
        self.last_committed = 0
        # index -> the lowest term in which a node committed it, and that node
        self._committed_by: dict[int, tuple[int, str]] = {}
        # (index, term) -> the entry, the term of its predecessor, and the first node that had it
        self._content: dict[tuple[int, int], tuple[Entry, int, str]] = {}
        self._previous: dict[str, _PreviousState] = {}
        self._now_us = now_us
        # The recent events, each as (time, node, description, the term or index that ends the description).
        self._events: deque[tuple[int, str, str, int | None]] = deque(maxlen=_EVENTS_KEPT)

    def restarted(self, name: str) -> None:
        """Forget a node's previous state, because a restart may reduce it to what was durable."""
        self._previous.pop(name, None)
        self._record_event(name, "started")

    def check(self, core: Core) -> None:
        """Raise InvariantViolated if the node's new state contradicts its own past or another node's."""
        previous = self._previous.get(core.name)
        if previous is None:
            previous = self._previous[core.name] = _PreviousState()
        if (
            core.term != previous.term
            or core.voted_for != previous.voted_for
            or core.role.name != previous.role
        ):
            self._check_term_and_vote(core, previous)
        entries = core.log.entries
        if (
            len(entries) != len(previous.entries)
            or core.log.offset != previous.offset
            or (entries and entries[-1] is not previous.entries[-1])
        ):
            self._check_log(core, previous)
        if core.commit_index != previous.commit_index:
            self._check_commit(core, previous)
        if type(core.role) is Leader and previous.led_term != core.term:
            self._check_leader(core)
            previous.led_term = core.term

    def _record_event(self, name: str, description: str, number: int | None = None) -> None:
        self._events.append((self._now_us() if self._now_us else 0, name, description, number))

    def _violation(self, property_name: str, message: str, *nodes: str, index: int = 0) -> InvariantViolated:
        before = [
            (f"{(at_us - self.from_us) / 1e6:.3f} s: " if self._now_us else "")
            + f"{name} {description}"
            + ("" if number is None else f" {number}")
            for at_us, name, description, number in self._events
        ]
        return InvariantViolated(property_name, message, nodes, index, before)

    def _check_term_and_vote(self, core: Core, previous: _PreviousState) -> None:
        """Check Monotonic Term and Monotonic Vote."""
        name = core.name
        if core.term < previous.term:
            raise self._violation(
                "Monotonic Term", f"the term of {name} fell from {previous.term} to {core.term}", name
            )
        if core.term == previous.term and previous.voted_for not in (None, core.voted_for):
            raise self._violation(
                "Monotonic Vote",
                f"{name} changed its vote in term {core.term} from {previous.voted_for} to {core.voted_for}",
                name,
            )
        if core.term != previous.term or core.role.name != previous.role:
            self._record_event(name, f"is {core.role.name} in term", core.term)
        if core.voted_for != previous.voted_for and core.voted_for not in (None, name):
            self._record_event(name, f"votes for {core.voted_for} in term", core.term)
        previous.term, previous.voted_for, previous.role = core.term, core.voted_for, core.role.name

    def _check_log(self, core: Core, previous: _PreviousState) -> None:
        """Check Leader Append-Only, and Log Matching: an (index, term) has one content and one predecessor."""
        name, entries, offset = core.name, core.log.entries, core.log.offset
        if offset != previous.offset:
            del previous.entries[: offset - previous.offset]  # compacted; the rest is still compared
            previous.offset = offset
            self._record_event(name, "compacts its log up to entry", offset)
        # Find the length of the common prefix, searching backwards. Entries are immutable and a log changes only at its
        # end, so the last identical object marks it.
        unchanged = min(len(entries), len(previous.entries))
        while unchanged and entries[unchanged - 1] is not previous.entries[unchanged - 1]:
            unchanged -= 1
        removed = unchanged < len(previous.entries)
        if removed:
            index = offset + unchanged + 1
            if previous.led_term == core.term:
                message = f"{name} changed entry {index} of its own log, as leader of term {core.term}"
                raise self._violation("Leader Append-Only", message, name, index=index)
            self._check_removed(name, core.term, previous.entries[unchanged:])
            self._record_event(name, "truncates its log from entry", index)
        # Compare each new entry with the first one that any node had at its index and term.
        new = entries[unchanged:]
        prev_term = entries[unchanged - 1].term if unchanged else core.log.offset_term
        content = self._content
        config_may_change = removed
        for entry in new:
            known_entry, known_prev_term, first_holder = content.setdefault(
                (entry.index, entry.term), (entry, prev_term, name)
            )
            if (known_entry is not entry and known_entry != entry) or known_prev_term != prev_term:
                raise self._log_mismatch(entry, prev_term, name, known_prev_term, first_holder)
            prev_term = entry.term
            config_may_change = config_may_change or entry.kind is CONFIG
        if config_may_change:
            self._check_membership(core)
        previous.entries[unchanged:] = new

    def _check_removed(self, name: str, term: int, entries: Sequence[Entry]) -> None:
        """Check Durable Log: a node in `term` must not remove an entry that was committed in that term or before.

        A node removes only entries that conflict with its leader's log, and that log has all such committed entries.
        """
        for entry in entries:
            if self.committed.get(entry.index) == entry and self._committed_by[entry.index][0] <= term:
                _, committer = self._committed_by[entry.index]
                raise self._violation(
                    "Durable Log",
                    (
                        f"{name} removed entry {entry.index} of term {entry.term} from its log, although {committer} "
                        "had committed that entry"
                    ),
                    committer,
                    name,
                    index=entry.index,
                )

    def _log_mismatch(
        self, entry: Entry, prev_term: int, name: str, known_prev_term: int, first_holder: str
    ) -> InvariantViolated:
        return self._violation(
            "Log Matching",
            f"entry {entry.index} of term {entry.term} differs between the logs of {name} and {first_holder}"
            + (
                f": the entry before it has term {prev_term} on {name}, but term {known_prev_term} on {first_holder}"
                if known_prev_term != prev_term
                else ""
            ),
            first_holder,
            name,
            index=entry.index,
        )

    def _check_membership(self, core: Core) -> None:
        changes = [entry.index for entry in core.log.entries if entry.kind is EntryKind.CONFIG]
        latest = core.config_index
        if (changes and latest != changes[-1]) or latest > core.log.last_index:
            raise self._violation(
                "Membership",
                (
                    f"{core.name} uses the configuration of entry {latest}, but the latest configuration in "
                    f"its log is at {f'entry {changes[-1]}' if changes else 'an earlier entry'}"
                ),
                core.name,
                index=latest,
            )

    def _check_commit(self, core: Core, previous: _PreviousState) -> None:
        """Check Monotonic Commit, and State Machine Safety: all nodes commit the same entry at an index."""
        name = core.name
        if core.commit_index < previous.commit_index:
            raise self._violation(
                "Monotonic Commit",
                f"the commit index of {name} fell from {previous.commit_index} to {core.commit_index}",
                name,
                index=core.commit_index + 1,
            )
        if core.commit_index > core.log.last_index:
            raise self._violation(
                "Monotonic Commit",
                f"{name} committed entry {core.commit_index}, but its log ends at entry {core.log.last_index}",
                name,
                index=core.commit_index,
            )
        self._record_event(name, "commits up to entry", core.commit_index)
        # Compacted entries came from another node's snapshot, or were checked when this node committed them.
        for entry in core.log.slice(max(previous.commit_index, core.log.offset) + 1, core.commit_index):
            index = entry.index
            # Skip an entry that is already recorded as committed in this term or an earlier one.
            if self.committed.get(index) is not entry or core.term < self._committed_by[index][0]:
                self._check_committed(core, entry)
        previous.commit_index = core.commit_index
        self.last_committed = max(self.last_committed, core.commit_index)

    def _check_committed(self, core: Core, entry: Entry) -> None:
        index, name = entry.index, core.name
        known = self.committed.setdefault(index, entry)
        term, committer = self._committed_by.setdefault(index, (core.term, name))
        if core.term < term:
            self._committed_by[index] = (core.term, name)
        if known is not entry and known != entry:
            raise self._violation(
                "State Machine Safety",
                (
                    f"{name} committed entry {index} of term {entry.term}, but {committer} had committed a different "
                    f"entry, of term {known.term}, at that index"
                ),
                committer,
                name,
                index=index,
            )

    def _check_leader(self, core: Core) -> None:
        """Check Election Safety (one leader per term) and Leader Completeness (it has all committed entries)."""
        name, term = core.name, core.term
        other = self.leader_of_term.setdefault(term, name)
        if other != name:
            raise self._violation("Election Safety", f"{other} and {name} both lead term {term}", other, name)
        for index in range(core.log.offset + 1, self.last_committed + 1):
            entry = self.committed.get(index)
            if entry is None:
                continue  # it was compacted before the monitor could record it
            committed_in, committer = self._committed_by[index]
            # A leader may lack what a leader of a later term has committed by now.
            if committed_in < term and core.log.term(index) != entry.term:
                raise self._violation(
                    "Leader Completeness",
                    (
                        f"{name} became leader of term {term}, but its log lacks entry {index}, which {committer} "
                        f"committed in term {committed_in}"
                    ),
                    committer,
                    name,
                    index=index,
                )
