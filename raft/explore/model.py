"""One Raft node as a finite automaton, for the model checker (`raft.explore.search`).

Theory of operation
    The *core* (`raft.core`) is the real protocol code, without I/O. It is deterministic, so its behaviour is a table:
    (state, event) -> (state, messages, ...). `Automaton` fills the table on demand: it rebuilds a core from a
    `NodeState`, applies the event, lets the disk finish, and stores the `Outcome`.

    States and messages are *interned*: a `Table` gives each distinct value a small integer. So the state of a cluster
    is a tuple of integers, and most transitions cost one lookup. A variable `node` holds such an interned `NodeState`,
    and `position` is the node's index in the cluster. A *link* is an ordered pair of sender and recipient.

    Clocks are left out: time stands still, and a timeout is an ordinary event. So the features that depend on clocks
    are off: CheckQuorum, stickiness (refusing votes soon after hearing from a leader) and read leases.
    `raft.explore.clocks` adds them. A *round* is a set of heartbeats by which a leader confirms that it still leads.

    A node may crash before its disk has finished. Then only the messages that do not wait for the disk were sent.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import permutations
from typing import Any, NamedTuple

from splitbrain.raft.core import (
    AppendEntries,
    Candidate,
    Config,
    Core,
    Entry,
    EntryKind,
    HardState,
    Leader,
    Message,
    Options,
    PreCandidate,
    RequestVote,
    Saved,
    replay,
)
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.records import Record, SaveEntries, SaveHardState
from splitbrain.raft.core.roles import ReadRound

_ROLES: dict[str, type[Any]] = {"candidate": Candidate, "pre-candidate": PreCandidate}
NO_MESSAGE = -1  # an empty slot for a message
Durable = tuple[HardState, tuple[Entry, ...]]  # what is on a node's disk: its term and vote, and its log


class Ages(NamedTuple):
    """The clock-dependent state of a node, relative to the current time."""

    heard: int  # time since the last message from a leader, capped at the election timeout
    lease: int  # the remaining time of a leader's lease
    sent: tuple[tuple[int, int], ...]  # the number and age of each unconfirmed round of a leader


class NodeState(NamedTuple):
    """The part of a node's state that determines its behaviour."""

    role: str
    term: int
    voted_for: str | None
    entries: tuple[Entry, ...]
    commit_index: int
    granted: tuple[str, ...]  # the nodes that have voted for this candidate
    configs: tuple[tuple[int, Config], ...]  # the memberships in the log, each with its index
    durable: Durable
    # For a leader, (name, match_index, next_index, probing, read_seq) of each member.
    progress: tuple[tuple[Any, ...], ...] = ()
    # For a leader, its pending reads; see `raft.core.roles.Leader`.
    read_seq: int = 0
    read_rounds: tuple[ReadRound, ...] = ()
    waiting_reads: tuple[int, ...] = ()
    clock: Ages | None = None  # only in the model with clocks


class Crashed(NamedTuple):
    """The outcome of an event if the node crashes and restarts before its disk has finished."""

    node: int
    sent: tuple[int, ...]
    committed: tuple[Entry, ...]


class Outcome(NamedTuple):
    """The result of an event at a node. `node` and `sent` are interned."""

    node: int
    sent: tuple[int, ...]
    committed: tuple[Entry, ...] = ()
    reads: tuple[tuple[int, int], ...] = ()  # for each read, the index that it had to see and the one it saw
    crashed: Crashed | None = None  # the alternative outcome, if the event wrote to the disk
    violation: str | None = None  # the message of a violated single-node property
    is_no_op: bool = False  # the event had no effect


class Table:
    """An interning table: it numbers values, and `values` maps the numbers back."""

    def __init__(self) -> None:
        self.values: list[Any] = []
        self._numbers: dict[Any, int] = {}

    def number(self, value: Any) -> int:
        """Return the number of a value, assigning the next one if the value is new."""
        number = self._numbers.get(value)
        if number is None:
            number = self._numbers[value] = len(self.values)
            self.values.append(value)
        return number


class Automaton:
    """The transition table of a core class, computed on demand."""

    now_us = 0  # time stands still

    def __init__(self, core_class: type[Core], names: Sequence[str], options: Options) -> None:
        self.core_class = core_class
        self.names = tuple(names)
        self.options = options
        self.nodes = Table()
        self.messages = Table()
        self.dst: list[int] = []  # by message: the position of its recipient
        self.link: list[int] = []  # by message: the position of its link
        self._links = list(permutations(names, 2))
        self._outcomes: dict[tuple[int, int, Any], Outcome] = {}

    def initial(self, position: int, terms: Sequence[int]) -> int:
        """Return the initial state of the node at a position, whose log has entries of these terms."""
        entries = tuple(Entry(index, term, EntryKind.COMMAND) for index, term in enumerate(terms, 1))
        durable = (HardState(terms[-1] if terms else 0), entries)
        return self._intern_state(self._core(self.names[position], durable), durable)

    def react(self, position: int, node: int, event: Any) -> Outcome:
        """Return the cached outcome of an event: an interned message, a name, or a pair of a name and an argument."""
        key = (position, node, event)
        outcome = self._outcomes.get(key)
        if outcome is None:
            outcome = self._compute(position, node, event)
            is_no_op = outcome.node == node and not (
                outcome.sent or outcome.committed or outcome.reads or outcome.violation
            )
            outcome = self._outcomes[key] = outcome._replace(is_no_op=is_no_op)
        return outcome

    # -- one transition ----------------------------------------------------------------------------

    def _compute(self, position: int, node: int, event: Any) -> Outcome:
        name, before = self.names[position], self.nodes.values[node]
        if event == "crash":
            return Outcome(self._intern_state(self._core(name, before.durable), before.durable), ())
        core = self._rebuild(before, name)
        try:
            self._apply_event(core, event)
            return self._outcome_of(core, before)
        except AssertionError as error:
            return Outcome(node, (), violation=f"the core stopped: {error}")

    def _apply_event(self, core: Core, event: Any) -> None:
        match event:
            case int():
                core.step(self.messages.values[event], self.now_us)
            case "campaign":
                core.now_us = core.election_us
                core._on_election_timeout()  # noqa: SLF001 - the model drives the core's internals
                core.now_us = self.now_us
            case "heartbeat":
                core._send_heartbeats()  # noqa: SLF001
            case "repeat":
                core._request_votes()  # noqa: SLF001
            case ("write", data):
                core.propose(data, self.now_us)
            case ("read", required):
                core.read(required, self.now_us)
            case ("change", voters):
                core.change_config(voters, now_us=self.now_us)

    def _outcome_of(self, core: Core, before: NodeState) -> Outcome:
        """Carry out the core's output with an instant disk, and also derive the outcome of a crash before the sync."""
        sent: list[Message] = []
        records: list[Record] = []
        committed: list[Entry] = []
        reads: list[tuple[int, int]] = []
        # What had been sent and committed when a message first had to wait for the disk.
        before_sync: tuple[list[Message], list[Entry]] | None = None
        while (ready := core.ready()) is not None:
            records += ready.records
            committed += ready.committed
            reads += ready.reads
            for message in ready.messages:
                _route(core, message, sent)
            if records and ready.held and before_sync is None:
                before_sync = (list(sent), list(committed))
            for message in ready.held:
                _route(core, message, sent)
        durable = _apply_records(before.durable, records)
        after = self._intern_state(core, durable)
        crashed = None
        if records:
            restarted = self._intern_state(self._core(core.name, before.durable), before.durable)
            # If no message waited for the disk, everything had happened before the crash.
            messages, entries = before_sync or (sent, committed)
            crashed = Crashed(restarted, self._intern_messages(messages), tuple(entries))
        return Outcome(
            after,
            self._intern_messages(sent),
            tuple(committed),
            tuple(reads),
            crashed,
            _step_violation(before, self.nodes.values[after]),
        )

    def _intern_messages(self, messages: Sequence[Message]) -> tuple[int, ...]:
        return tuple(dict.fromkeys(map(self.number, messages)))

    def number(self, message: Message) -> int:
        """Intern a message, and record its recipient and link."""
        number = self.messages.number(message)
        # Numbers are consecutive, so this is a message that has not been seen before.
        if number == len(self.dst):
            self.dst.append(self.names.index(message.dst))
            self.link.append(self._links.index((message.src, message.dst)))
        return number

    @property
    def reactions(self) -> int:
        """The number of transitions that the core has computed."""
        return len(self._outcomes)

    # -- cores and their states --------------------------------------------------------------------

    def _core(self, name: str, durable: Durable) -> Core:
        saved = Saved(*durable)
        return self.core_class(
            name, self.names, saved, random=lambda: 0.0, now_us=self.now_us, options=self.options
        )

    def _rebuild(self, state: NodeState, name: str) -> Core:
        """Rebuild a core in this state. The omitted state (timers, the known leader) does not affect safety."""
        core = self._core(name, (HardState(state.term, state.voted_for), state.entries))
        core.term, core.voted_for = state.term, state.voted_for
        # Mark the committed entries as already reported, so that the core does not return them again.
        core.commit_index = core._committed_out = state.commit_index  # noqa: SLF001
        core._configs = list(state.configs)  # noqa: SLF001
        core._adopt_config()  # noqa: SLF001
        if state.role == "leader":
            leader = Leader({name: _progress(*values) for name, *values in state.progress})
            leader.read_seq = state.read_seq
            leader.read_rounds.extend(state.read_rounds)
            leader.waiting_reads = list(state.waiting_reads)
            core.role, core.leader = leader, name
        elif state.role != "follower":
            core.role = _ROLES[state.role](granted=list(state.granted))
        return core

    def _intern_state(self, core: Core, durable: Durable) -> int:
        """Extract a core's `NodeState`, and intern it."""
        role = core.role
        state = NodeState(
            role.name,
            core.term,
            core.voted_for,
            tuple(core.log.entries),
            core.commit_index,
            tuple(sorted(role.granted)) if isinstance(role, Candidate) else (),
            configs=tuple(core._configs),  # noqa: SLF001
            durable=durable,
        )
        if isinstance(role, Leader):
            state = state._replace(
                progress=tuple(
                    (name, progress.match_index, progress.next_index, progress.probing, progress.read_seq)
                    for name, progress in sorted(role.progress.items())
                ),
                read_seq=role.read_seq,
                read_rounds=tuple(role.read_rounds),
                waiting_reads=tuple(role.waiting_reads),
            )
        return self.nodes.number(state._replace(clock=self._ages(core)))

    def _ages(self, core: Core) -> Ages | None:
        """Return None, since this model has no clocks."""
        del core
        return None

    def may_campaign(self, state: NodeState) -> bool:
        """Whether a node's election timeout may have passed."""
        return state.role != "leader"


def _route(core: Core, message: Message, sent: list[Message]) -> None:
    if message.dst == core.name:
        core.step(message, core.now_us)
    else:
        sent.append(message)


def _progress(match_index: int, next_index: int, probing: bool, read_seq: int) -> Progress:  # noqa: FBT001 - fields of a tuple
    progress = Progress(next_index)
    progress.match_index, progress.probing, progress.read_seq = match_index, probing, read_seq
    return progress


def _apply_records(durable: Durable, records: Sequence[Record]) -> Durable:
    if not records:
        return durable
    hard_state, entries = durable
    head: list[Record] = [SaveHardState(hard_state.term, hard_state.voted_for), SaveEntries(entries)]
    saved = replay([*head, *records])
    return (saved.hard_state, saved.entries)


def _step_violation(before: NodeState, after: NodeState) -> str | None:
    """Return the message of the first single-node property that a step violates, or None."""
    same_term = after.term == before.term
    still_leads = before.role == after.role == "leader" and same_term
    config_entries = sum(entry.kind is EntryKind.CONFIG for entry in after.entries)
    rules = (
        (after.term >= before.term, "Monotonic term: a node's term decreased"),
        (
            not same_term or before.voted_for in (None, after.voted_for),
            "Monotonic vote: a node changed its vote within a term",
        ),
        (after.commit_index >= before.commit_index, "Monotonic commit: a node's commit index decreased"),
        (
            after.commit_index <= len(after.entries),
            "Monotonic commit: a node's commit index lies beyond the end of its log",
        ),
        (
            not still_leads or after.entries[: len(before.entries)] == before.entries,
            "Leader Append-Only: a leader changed its own log",
        ),
        (
            # `configs` also holds the initial configuration, which has no entry.
            len(after.configs) == config_entries + 1,
            "Membership: a node's active configuration is not the latest in its log",
        ),
    )
    return next((rule for holds, rule in rules if not holds), None)


def describe(message: Message) -> str:
    """Describe a message in a few words."""
    text = type(message).__name__
    if isinstance(message, AppendEntries):
        text += f" of {len(message.entries)} after {message.prev_index}, commit {message.commit_index},"
    elif isinstance(message, RequestVote):
        text += f" with {message.last_index} entries"
    return f"{text} {message.src}->{message.dst} (term {message.term})"
