"""A Raft node: it connects the protocol core, the state machine and the clients, and runs on a `Host`.

The *core* (`raft.core`) is the Raft protocol without I/O: it takes events, and returns the work to do as `Ready`
values. The *host* (`raft.host`) supplies the clock, the timers, the network and the disk, real or simulated.

Theory of operation
    Every event (a message, a request, a timer, a finished sync) ends in a *turn*. `_run_turn` takes the core's
    `Ready` values until none is left, and carries each out in the only safe order: send, write, sync, send the messages
    held for the sync, apply, reply. One sync is in flight at a time. The next one covers all that was written
    meanwhile, so a slow disk leads to larger batches rather than longer queues.

    The core has one timer. It is armed for the core's deadline, and left alone when the deadline moves later, as it
    does with every heartbeat that a follower receives. If it fires early, it is armed again for the remaining time.

    A write gets its response when an entry is applied at its index. If that entry has the term of the proposal, the
    response is the state machine's. Otherwise it is NotLeader, because a committed entry has replaced the proposal.
    A deposed leader responds NotLeader to its pending reads, and Unknown to its pending writes, which the next leader
    may commit or overwrite.

    Leases and sessions expire through log entries. When the next one is due, the leader proposes an entry that carries
    the cluster's time, and every node expires it on applying that entry. Any node serves watches, unless it has long
    been out of contact. Snapshots are taken and installed in steps (`raft.snapshotter`).

Traces
    `observer(event, **fields)`, if given, receives these events:
    started(term, last_index), follower(term, leader), candidate(term), leader(term, last_index),
    pre-candidate(term), truncated(index), committed(first, last), snapshot(index), receiving(index, size_bytes),
    restored(index), configured(voters, outgoing, learners), stopped(reason).
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, ClassVar, NamedTuple

from splitbrain.raft import limits, logs
from splitbrain.raft.api import READS, NotLeader, Query, Refused, Reply, Request, Unknown, Watch
from splitbrain.raft.clock import ClusterClock
from splitbrain.raft.core import (
    Config,
    Core,
    Entry,
    EntryKind,
    FirstConfig,
    HardState,
    InstallSnapshot,
    Leader,
    Message,
    Options,
    Ready,
    Record,
    Saved,
    SaveHardState,
    SaveSnapshot,
    Snapshot,
    SnapshotPart,
    TruncateFrom,
)
from splitbrain.raft.core.admission import draw_blank_id
from splitbrain.raft.host import Host, Timer
from splitbrain.raft.kv import KeyValue, encode_clock, encode_command, needs_clock
from splitbrain.raft.limits import TableLimits
from splitbrain.raft.snapshotter import Snapshotter
from splitbrain.raft.watches import Watches

DEFAULTS = Options()
_COMMAND = EntryKind.COMMAND  # a member of an enum is slow to look up
_FOREIGN_WARNINGS_MAX = 3
_SNAPSHOT_PAUSE_US = 100  # between two steps of a snapshot, so that other events come first
_ISOLATED_TIMEOUTS_MAX = 10  # election timeouts out of contact, after which a node serves no watches
_OUT_OF_CONTACT = Refused("this server is out of contact with its cluster, or was removed; watch on another")

_ADMISSION = "admission by the leader of its cluster"
_FOUNDING = f"`python -m splitbrain.raft found`, or {_ADMISSION}"
_REPEATED_FOUNDING = "the other voters to be founded; repeat `python -m splitbrain.raft found`"
_RESTORE = (
    "`python -m splitbrain.raft restore`: a majority has lost its data, and perhaps acknowledged writes"
)


class Status(NamedTuple):
    """A node's own view of its state."""

    name: str
    role: str
    term: int
    leader: str | None
    voted_for: str | None
    commit_index: int
    applied_index: int
    last_index: int
    revision: int


class _Leadership(NamedTuple):
    """A node's role and term, and the leader that it knows."""

    role: str
    term: int
    leader: str | None


class _Proposal(NamedTuple):
    """A write that is in the log and awaits its response."""

    term: int
    reply: Reply


class _Read(NamedTuple):
    """A read that waits until the core releases it."""

    command: Query
    reply: Reply
    received_us: int


class Node:
    """One member of a cluster. Call `start`, then pass it messages and requests. A crashed node is simply dropped.

    `is_founder` is for a simulator that knows what a server cannot: an empty disk was never lost, and `peers` never
    change. Such a node is not blank (`raft.core.admission`), needs no `found`, and does not log the first membership.

    Seeded bugs override `core_class`, `machine_class` and `forced_options` (see `raft.bugs`).
    """

    core_class: ClassVar[type[Core]] = Core
    machine_class: ClassVar[type[KeyValue]] = KeyValue
    forced_options: ClassVar[Mapping[str, Any]] = {}

    def __init__(
        self,
        name: str,
        peers: Sequence[str],
        host: Host,
        options: Options = DEFAULTS,
        observer: Callable[..., None] | None = None,
        *,
        joining: bool = False,
        is_founder: bool = False,
    ) -> None:
        self.name = name
        # A joining node starts outside the cluster, and learns the members from the leader that adds it.
        self.members = () if joining else tuple(sorted({*peers, name}))
        self.is_joining = joining
        self._is_founder = is_founder
        self.host = host
        self.options = options = replace(options, **self.forced_options) if self.forced_options else options
        self.observer = observer
        self.machine = self.machine_class(TableLimits.of(options))
        self._snapshotter = Snapshotter(self.machine, options, self._schedule_snapshot_step)
        # The cluster's time: it advances by timestamps in the log, so that all nodes agree on it (`raft.clock`).
        self.clock = ClusterClock(host.now_us())
        self.watches = Watches(host, self.machine, options.watches_max)
        self.applied_index = 0
        self._log_bytes = 0  # size of the entries applied since the last snapshot
        self.stopped = False
        self.core: Core

        self._proposals: dict[int, _Proposal] = {}  # by log index
        self._reads: dict[int, _Read] = {}  # by serial number, which is the read's context in the core
        self._last_read_id = 0
        # Messages that wait for a sync, each group with the number of batches that must be durable first.
        self._held: deque[tuple[int, Sequence[Message]]] = deque()
        self._batches_written = 0  # batches passed to the storage
        self._batches_durable = 0  # batches that are synced
        self._snapshot_batch = 0  # the batch with a part of a snapshot, until it is durable
        self._limits_term = 0  # the last term in which this node has logged its `TableLimits`
        self._current_us = host.now_us()  # when it was last seen to be up to date
        self._syncing = False
        self._in_turn = False
        self._foreign_warnings_left = _FOREIGN_WARNINGS_MAX
        self._has_logged_loss = False
        self._timer: Timer | None = None
        self._timer_us = 0
        self._expiry_timer: Timer | None = None  # for leases and sessions
        self._expiry_timer_us = 0  # by the cluster's clock
        self._expiry_changed = False  # the next expiry, or the node responsible for it, may have changed
        # The core's state after the previous turn, to detect changes.
        self._last_leadership = _Leadership("follower", 0, None)
        self._last_role: object = None  # the core's role object, which is replaced whenever the role changes
        self._last_config = Config()

    # -- events ------------------------------------------------------------------------------------

    def start(self) -> None:
        """Load the saved state, and start as a follower."""
        host = self.host
        saved = host.storage.load() or Saved()
        members = self.members
        if not (saved.entries or saved.snapshot or self._is_founder):  # the disk is new, or was lost
            saved, members = self._blank(saved.hard_state), ()
        self.core = self.core_class(
            self.name, members, saved, random=host.random, now_us=host.now_us(), options=self.options
        )
        self.core.prepare_install = self._snapshotter.prepare
        if self.core.snapshot is not None:
            self._restore(self.core.snapshot)
        self._last_leadership = _Leadership(self.core.role.name, self.core.term, None)
        self._last_config = self.core.config
        if self.observer:
            self.observer("started", term=self.core.term, last_index=self.core.log.last_index)
        self._run_turn()

    def _blank(self, state: HardState) -> Saved:
        """Return the state of a node without a log, which is blank (`raft.core.admission`)."""
        if not state.blank_id:
            state = HardState(state.term, state.voted_for, draw_blank_id(self.host.random))
            if not self.is_joining:  # a founding names the id, and may be repeated after a restart
                self._write((SaveHardState(state.term, state.voted_for, state.blank_id),))
        return Saved(state)

    def refuses_founding(self, first: FirstConfig) -> str | None:
        """Return why this node cannot be a voter of this new cluster; None if it can, or already is."""
        if self.is_joining:
            return "it was started with --join"
        if self.members != first.voters:
            return f"its --member flags name {', '.join(self.members)}"
        return self.core.refuses_founding(first)

    def found(self, first: FirstConfig, data: bytes = b"") -> None:
        """Become a voter of a new cluster that this node does not refuse (`raft.core.founding`)."""
        self.core.found(first, data)
        self._last_config = self.core.config  # this is no change of the members
        self._run_turn()

    def waits_for(self) -> str | None:
        """Say what must happen before this node serves, if an election is not enough."""
        core = self.core
        if core.sees_blank_majority(self.host.now_us()):
            return _RESTORE if core.first_config is None else _REPEATED_FOUNDING
        if not core.blank_id:
            return None
        if self.is_joining or core.log.last_index or core.heard_cluster_id:
            return _ADMISSION
        return _FOUNDING

    def stop(self, reason: str = "asked to") -> None:
        """Ignore all further events. As in a crash, nothing is flushed."""
        self.stopped = True
        for timer in (self._timer, self._expiry_timer):
            if timer is not None:
                timer.cancel()
        if self.observer:
            self.observer("stopped", reason=reason)

    def on_message(self, message: Message) -> None:
        """Handle a message from another node."""
        if self.stopped:
            return
        if self.core.is_foreign(message):
            self._warn_of_foreign_peer(message.src)
            return
        if type(message) is InstallSnapshot and self.observer:
            self._trace_chunk(message)
        self.core.step(message, self.host.now_us())
        self._run_turn()

    def _warn_of_foreign_peer(self, peer: str) -> None:
        if self._foreign_warnings_left:
            self._foreign_warnings_left -= 1
            logs.event(
                f"ignores {peer}, whose data belong to a cluster that was founded separately; "
                "empty the directories of the servers whose data you do not want",
                level=logging.ERROR,
            )

    def on_request(self, request: Request, reply: Reply) -> None:
        """Handle a client's request. `reply` is called once, now or later, unless the node stops first."""
        if self.stopped:
            return
        if isinstance(request.command, READS):
            self._read(request.command, reply)
        elif isinstance(request.command, Watch):
            if self._is_isolated(self.host.now_us()):
                reply(_OUT_OF_CONTACT)
            else:
                self.watches.add(request.command, reply)
        elif isinstance(self.core.role, Leader):
            self._propose(request, reply)
        else:
            reply(NotLeader(self.core.leader))

    def transfer(self, target: str | None = None) -> bool:
        """Start a leadership transfer, by default to the responsive voter with the longest log; False if impossible."""
        role = self.core.role
        if not isinstance(role, Leader):
            return False
        if target is None:
            others = {name: role.progress[name] for name in self.core.voters if name != self.name}
            since_us = self.host.now_us() - self.options.election_timeout_us_max
            # Rank first by whether the voter counts and has replied within an election timeout, then by its log.
            rank = {
                name: (name not in role.admissions and progress.heard_us >= since_us, progress.match_index)
                for name, progress in others.items()
            }
            target = max(rank, key=rank.__getitem__, default=self.name)
        started = self.core.transfer(target, self.host.now_us())
        self._run_turn()
        return started

    def change_config(
        self,
        voters: Sequence[str],
        learners: Sequence[str] = (),
        addresses: Sequence[tuple[str, str]] = (),
    ) -> int | str:
        """Start a membership change; return the index of its first entry, or an error message."""
        outcome = self.core.change_config(voters, learners, addresses, now_us=self.host.now_us())
        self._run_turn()
        return outcome

    def status(self) -> Status:
        core = self.core
        return Status(
            self.name,
            core.role.name,
            core.term,
            core.leader,
            core.voted_for,
            core.commit_index,
            self.applied_index,
            core.log.last_index,
            self.machine.keys.revision,
        )

    # -- requests ----------------------------------------------------------------------------------

    def _read(self, command: Query, reply: Reply) -> None:
        if len(self._reads) >= self.options.pending_reads_max:
            reply(Refused("too many reads are waiting"))
            return
        now_us = self.host.now_us()
        self._last_read_id += 1
        if not self.core.read(self._last_read_id, now_us):
            reply(NotLeader(self.core.leader))
            return
        self._reads[self._last_read_id] = _Read(command, reply, now_us)
        self._run_turn()

    def _propose(self, request: Request, reply: Reply) -> None:
        core = self.core
        if core.is_full:
            reply(Refused("too many writes are waiting"))
            return
        index = core.propose(self._encode_entry(request), self.host.now_us())
        if index is None:
            reply(Refused("leadership is being handed over"))
            return
        self._limits_term = core.term
        self._proposals[index] = _Proposal(core.term, reply)
        self._run_turn()

    def _encode_entry(self, request: Request) -> bytes:
        """Encode a request as the data of a log entry.

        The entry carries the quota on the size of the state only if it may reach a limit when applied, and
        the limits on the tables only if it is the first request of the term (see `raft.limits`).
        """
        clock_us = self._cluster_us() if needs_clock(request) else 0
        table_limits = None if self._limits_term == self.core.term else self.machine.own_limits
        data = encode_command(request, clock_us, 0, table_limits)
        keys, quota_bytes = self.machine.keys, self.options.state_bytes_max
        pending_bytes = self._unapplied_bytes() + len(data)
        if limits.may_exceed(request.command, len(keys.records), keys.size_bytes, pending_bytes, quota_bytes):
            return encode_command(request, clock_us, quota_bytes, table_limits)
        return data

    def _unapplied_bytes(self) -> int:
        """Return an upper bound on the size of the leader's unapplied entries."""
        core = self.core
        assert isinstance(core.role, Leader)
        # `uncommitted_bytes` covers only the uncommitted entries of this term, so add the committed, unapplied ones.
        # Until the leader has committed in its term, it may have older uncommitted entries, so add the whole tail.
        last = core.commit_index if core.log.term(core.commit_index) == core.term else core.log.last_index
        first = max(self.applied_index, core.log.offset) + 1
        uncounted = sum(len(entry.data) for entry in core.log.slice(first, last)) if first <= last else 0
        return core.role.uncommitted_bytes + uncounted

    # -- the turn ----------------------------------------------------------------------------------

    def _run_turn(self) -> None:
        """Carry out the core's output until it produces no more."""
        if self._in_turn:
            return  # a sync finished at once, and the turn that started it continues
        self._in_turn = True
        core = self.core
        # Whether `_finish_turn` may have work. Many events produce no output, and skip it.
        may_have_changed = self._timer is None or self._expiry_changed
        try:
            while True:
                ready = core.ready()
                if ready is not None:
                    self._handle_ready(ready)
                    may_have_changed = True
                elif self._batches_durable == self._batches_written or not self._sync():
                    break
        finally:
            self._in_turn = False
        if may_have_changed or core.role is not self._last_role or core.term != self._last_leadership.term:
            self._finish_turn()

    def _handle_ready(self, ready: Ready) -> None:
        if ready.messages:
            self._deliver(ready.messages)
        if ready.records:
            self._write(ready.records)
        if ready.held:
            self._hold(ready.held)
        if ready.snapshot is not None:
            self._restore(ready.snapshot)
        if ready.committed:
            self._apply(ready.committed)
        for context, _ in ready.reads:
            self._answer_read(context)

    def _finish_turn(self) -> None:
        """Handle changes of configuration and role, and arm the timers."""
        core = self.core
        if core.config is not self._last_config:
            self._on_config_change(core.config)
        if (
            core.role is not self._last_role
            or core.term != self._last_leadership.term
            or core.leader != self._last_leadership.leader
        ):
            self._on_role_change()
        if self._timer is None or core.deadline_us < self._timer_us:
            self._arm_timer()
        if self._expiry_changed:
            self._expiry_changed = False
            self._arm_expiry_timer()

    def _deliver(self, messages: Sequence[Message]) -> None:
        send, name = self.host.send, self.name
        for message in messages:
            if message.dst == name:
                self.core.step(message, self.host.now_us())
            else:
                send(message.dst, message)

    def _write(self, records: Sequence[Record]) -> None:
        if self.observer:
            for record in records:
                if type(record) is TruncateFrom:
                    self.observer("truncated", index=record.index)
                elif type(record) is SaveSnapshot and record.snapshot.index <= self.applied_index:
                    self.observer("snapshot", index=record.snapshot.index)
        self.host.storage.write(records)
        self._batches_written += 1

    def _hold(self, messages: Sequence[Message]) -> None:
        """Delay messages until all earlier writes are durable."""
        if self._batches_durable == self._batches_written:
            self._deliver(messages)
        else:
            self._held.append((self._batches_written, messages))

    def _sync(self) -> bool:
        """Start a sync unless one is in flight; return whether it finished at once, which may have produced work."""
        if self._syncing:
            return False
        self._syncing = True
        self.host.storage.sync(partial(self._on_synced, self._batches_written))
        return not self._syncing

    def _on_synced(self, written: int) -> None:
        """Mark the first `written` batches as durable, and send the messages that were held for them."""
        if self.stopped:
            return
        self._syncing = False
        self._batches_durable = written
        if 0 < self._snapshot_batch <= written:
            self._snapshot_batch = 0
            self._schedule_snapshot_step(None)
        while self._held and self._held[0][0] <= written:
            self._deliver(self._held.popleft()[1])
        self._run_turn()

    def _apply(self, entries: Sequence[Entry]) -> None:
        if self.observer:
            self.observer("committed", first=entries[0].index, last=entries[-1].index)
        for entry in entries:
            self._log_bytes += len(entry.data)
            response = self.machine.apply(entry.data) if entry.kind is _COMMAND else None
            self.applied_index = entry.index
            proposal = self._proposals.pop(entry.index, None) if self._proposals else None
            if proposal is None:
                continue
            if proposal.term == entry.term and response is not None:
                proposal.reply(response)
            else:
                proposal.reply(NotLeader(self.core.leader))
        self._on_state_changed()
        if not self.core.config_index and not self._is_founder:
            # Servers up to 0.12 did not log the first membership. Only a leader accepts this request.
            self.core.change_config(self.core.voters, now_us=self.host.now_us())
        self._snapshotter.note_applied(self.applied_index)
        if self._snapshotter.is_idle and self._snapshot_is_due():
            self._log_bytes = 0
            self._snapshotter.take(partial(self.core.compact, self.applied_index))

    def _schedule_snapshot_step(self, part: SnapshotPart | None) -> None:
        if part is None:
            self.host.call_later(_SNAPSHOT_PAUSE_US, self._on_snapshot_timer)
        else:
            self._write((part,))
            self._snapshot_batch = self._batches_written

    def _on_snapshot_timer(self) -> None:
        if not self.stopped:
            self._snapshotter.step()
            self._run_turn()

    def _on_state_changed(self) -> None:
        """Update the cluster's clock, the expiry timer and the watches after the state machine has changed."""
        self._expiry_changed = True
        if self.machine.clock_us:
            self.clock.applied(self.machine.clock_us, self.host.now_us())
        if self.watches:
            self.watches.notify()

    def _snapshot_is_due(self) -> bool:
        if self.machine.has_used_own_limits and self._is_log_upgraded():
            return True  # a replay of the older entries would depend on the settings
        last_snapshot = self.core.snapshot
        snapshot_index, snapshot_bytes = (
            (last_snapshot.index, len(last_snapshot.data)) if last_snapshot is not None else (0, 0)
        )
        if self.applied_index - snapshot_index >= self.options.snapshot_entries:
            return True
        # Wait until the log is also as large as the last snapshot, so that a large state is not rewritten too often.
        return self._log_bytes >= self.options.snapshot_log_bytes and self._log_bytes >= snapshot_bytes

    def _is_log_upgraded(self) -> bool:
        """Whether no more entries without limits will come, so that one snapshot covers them all."""
        return self.machine.table_limits is not None or isinstance(self.core.role, Leader)

    def _restore(self, snapshot: Snapshot) -> None:
        """Load a snapshot into the state machine. The snapshot is never older than the applied state."""
        self._snapshotter.restore(snapshot)
        self.applied_index, self._log_bytes = snapshot.index, 0
        self._on_state_changed()
        if self.observer:
            self.observer("restored", index=snapshot.index)

    def _answer_read(self, context: int) -> None:
        """Serve a read. The core releases it only after the entries that it must see."""
        read = self._reads.pop(context, None)
        if read is not None:
            clock_us = self.clock.read(self.host.now_us()) if self.machine.clock_us else 0
            read.reply(self.machine.query(read.command, clock_us))

    # -- expiry of leases and sessions -------------------------------------------------------------

    def _cluster_us(self) -> int:
        """Return the cluster's time; for the leader only."""
        now_us = self.host.now_us()
        # The first call in a term restarts the clock from the last applied timestamp.
        self.clock.lead(self.core.term, self.machine.clock_us, now_us)
        return self.clock.read(now_us)

    def _drives_expiry(self) -> bool:
        """Whether this node is responsible for expiring leases and sessions."""
        return isinstance(self.core.role, Leader)

    def _next_clock_entry_us(self) -> int | None:
        """Return the cluster's time at which this node must log the time next, or None if nothing can expire."""
        end_us = self.machine.next_end_us if self._drives_expiry() else None
        if end_us is None:
            return None
        self.clock.lead(self.core.term, self.machine.clock_us, self.host.now_us())
        return min(end_us, self.clock.next_stamp_us(self.machine.clock_us, self.options.heartbeat_us))

    def _arm_expiry_timer(self) -> None:
        due_us = self._next_clock_entry_us()
        if due_us is None:
            return
        if self._expiry_timer is not None:
            if self._expiry_timer_us <= due_us:
                return
            self._expiry_timer.cancel()
        self._expiry_timer_us = due_us
        delay_us = max(0, due_us - self._cluster_us())
        self._expiry_timer = self.host.call_later(delay_us, self._on_expiry_timer)

    def _on_expiry_timer(self) -> None:
        """Propose an expiry if one is still due: a keep-alive may have moved the deadline since the timer was armed."""
        self._expiry_timer = None
        self._expiry_changed = True
        due_us = self._next_clock_entry_us()
        if self.stopped or due_us is None:
            return
        clock_us = self._cluster_us()
        if clock_us >= due_us:
            self._expire_due(clock_us)
            # Check again after one heartbeat interval, and propose again if the entry has not been applied by then.
            # The due time 0 keeps `_arm_expiry_timer` from replacing this timer.
            self._expiry_timer_us = 0
            self._expiry_timer = self.host.call_later(self.options.heartbeat_us, self._on_expiry_timer)
        self._run_turn()

    def _expire_due(self, clock_us: int) -> None:
        if not self.core.is_full:
            self.core.propose(encode_clock(clock_us), self.host.now_us())

    # -- role and timer ----------------------------------------------------------------------------

    def _on_role_change(self) -> None:
        """Handle a change of role, term or leader."""
        core = self.core
        previous, current = self._last_leadership, _Leadership(core.role.name, core.term, core.leader)
        self._last_role = core.role
        self._expiry_changed = True
        if current == previous:
            return
        deposed = previous.role == "leader" and (current.role != "leader" or current.term != previous.term)
        self._last_leadership = current
        if deposed or self._reads:
            self._fail_pending_requests()
        if self.observer:
            self._trace_role()

    def _fail_pending_requests(self) -> None:
        """Fail all pending requests after a change of leader; the module docstring explains the responses."""
        leader = self.core.leader
        proposals, self._proposals = self._proposals, {}
        reads, self._reads = self._reads, {}
        for proposal in proposals.values():
            proposal.reply(self._answer_abandoned())
        for read in reads.values():
            read.reply(NotLeader(leader))

    def _answer_abandoned(self) -> Any:
        """Return the response to a write whose entry was still uncommitted when this node lost leadership."""
        return Unknown("the leader stepped down before it knew whether the entry is committed")

    def _on_config_change(self, config: Config) -> None:
        if self.observer and config != self._last_config:
            self.observer(
                "configured", voters=config.voters, outgoing=config.outgoing, learners=config.learners
            )
        self._last_config = config

    def _trace_chunk(self, chunk: InstallSnapshot) -> None:
        """Report the first chunk of a snapshot that is ahead of the commit index."""
        assert self.observer is not None
        if chunk.offset == 0 and chunk.index > self.core.commit_index:
            self.observer("receiving", index=chunk.index, size_bytes=chunk.size)

    def _trace_role(self) -> None:
        core = self.core
        assert self.observer is not None
        if isinstance(core.role, Leader):
            self.observer("leader", term=core.term, last_index=core.log.last_index)
        else:
            self.observer(core.role.name, term=core.term, leader=core.leader)

    def _arm_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_us = deadline_us = self.core.deadline_us
        self._timer = self.host.call_later(max(0, deadline_us - self.host.now_us()), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        if self.stopped:
            return
        now_us = self.host.now_us()
        if self._reads and not isinstance(self.core.role, Leader):
            self._expire_reads(now_us)
        if self._is_isolated(now_us):
            self.watches.refuse_all(_OUT_OF_CONTACT)
        if self.core.leader is None:
            self._log_lost_majority()
        self.core.tick(now_us)
        self._run_turn()

    def _log_lost_majority(self) -> None:
        if not self._has_logged_loss and self.waits_for() is _RESTORE:
            self._has_logged_loss = True
            logs.event(f"waits for {_RESTORE}", level=logging.ERROR)

    def _is_isolated(self, now_us: int) -> bool:
        """Whether this node has long been out of date. The timer asks at least once in each election timeout."""
        if self.core.is_current(now_us):
            self._current_us = now_us
        return now_us - self._current_us > _ISOLATED_TIMEOUTS_MAX * self.options.election_timeout_us_max

    def _expire_reads(self, now_us: int) -> None:
        """Reject follower reads that the leader has not confirmed in time."""
        limit_us = now_us - self.options.election_timeout_us_max
        late = [number for number, read in self._reads.items() if read.received_us < limit_us]
        for number in late:
            self._reads.pop(number).reply(Refused("the leader did not answer this follower"))
