r"""Raft scenarios as text scripts: commands, each followed by what the nodes do in response.

Lines that begin with `#` are comments, and lines that begin with `>` are commands. All other lines are output, which
`play` regenerates. Nothing happens without a command: time advances only by `campaign` and `heartbeat`, messages move
only by `deliver` and `drop`, and disks finish only by `sync`. Each node is a bare *core* (`raft.core`), the protocol
without I/O. Its votes and acknowledgements are *held* until its disk has synced.

    > options pre_vote=no               before `nodes`; any of `raft.core.Options`, and `bug=name`
    > nodes a b c                       new nodes; `a=1,1,2` gives the terms of a node's initial entries
    > campaign a                        its election timeout fires
    > heartbeat a                       its heartbeat timeout fires
    > propose a x                       a command for the log
    > read a r1                         a linearizable read
    > sync a                            its disk finishes, and held messages are sent
    > deliver a->b                      the messages in flight from a to b arrive; `*` stands for any node
    > drop a->*                         these messages are lost
    > settle a b                        sync and deliver among these until nothing happens (default: all)
    > crash a / restart a               unsynced records are lost
    > transfer a b / config a voters=b,c learners=d / compact a 3
    > log / status                      the terms of all entries, with `|` after the last committed; all nodes

>>> print(play("> nodes a\n> campaign a\n> sync a\n"))
> nodes a
> campaign a
a: pre-candidate of term 0
a: candidate of term 1
> sync a
a: leader of term 1
<BLANKLINE>
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from splitbrain.raft.bugs.catalogue import assemble
from splitbrain.raft.core import (
    AppendEntries,
    AppendReply,
    Core,
    Entry,
    EntryKind,
    HardState,
    InstallSnapshot,
    Message,
    Options,
    Record,
    RequestVote,
    Saved,
    SnapshotReply,
    VoteReply,
    replay,
)
from splitbrain.raft.core.records import SaveEntries, SaveHardState


class ScriptError(ValueError):
    """An invalid command."""


class _ScriptedNode:
    """One node with its disk. `core` is None while it is down."""

    def __init__(self, name: str, records: list[Record]) -> None:
        self.name = name
        self.durable = records
        self.unsynced: list[Record] = []
        self.held: list[Message] = []
        self.core: Core | None = None


class Script:
    """The state of a running script; `actors` are its nodes. A command such as `sync` is the method `do_sync`."""

    def __init__(self) -> None:
        self.actors: dict[str, _ScriptedNode] = {}
        self.in_flight: list[Message] = []
        self.lines: list[str] = []
        self._options: dict[str, Any] = {}
        self._core_class: type[Core] = Core
        self._last_printed: dict[str, tuple[Any, ...]] = {}  # the role and term last printed for each node

    def run(self, command: str) -> list[str]:
        """Run one command, and return its output lines."""
        self.lines = []
        verb, *arguments = command.split()
        action: Callable[..., None] | None = getattr(self, f"do_{verb}", None)
        if action is None:
            raise ScriptError(f"there is no command {command!r}")
        action(*arguments)
        return self.lines

    # -- commands ----------------------------------------------------------------------------------

    def do_options(self, *settings: str) -> None:
        """Set options, or a seeded bug, for all nodes."""
        for setting in settings:
            name, _, value = setting.partition("=")
            if name == "bug":
                self._core_class = assemble([value]).core_class
            else:
                # "yes" and "no" are booleans; every other value is an integer.
                self._options[name] = value == "yes" if value in ("yes", "no") else int(value)

    def do_nodes(self, *names: str) -> None:
        """Create and start the members, with their initial logs."""
        for text in names:
            name, _, terms = text.partition("=")
            entry_terms = [int(term) for term in terms.split(",") if term]
            entries = tuple(
                Entry(index, term, EntryKind.COMMAND) for index, term in enumerate(entry_terms, 1)
            )
            records: list[Record] = (
                [SaveHardState(entry_terms[-1], None), SaveEntries(entries)] if entry_terms else []
            )
            self.actors[name] = _ScriptedNode(name, records)
        for name in self.actors:
            self._start(name)

    def do_campaign(self, name: str) -> None:
        """Fire a node's election timeout. Its own vote counts only after a sync."""
        core = self._core(name)
        core.tick(max(core.deadline_us, core.election_us))
        self._handle_output(name)

    def do_heartbeat(self, name: str) -> None:
        """Fire a node's heartbeat timeout."""
        core = self._core(name)
        core.tick(core.heartbeat_us)
        self._handle_output(name)

    def do_propose(self, name: str, data: str) -> None:
        """Propose a command for the log."""
        index = self._core(name).propose(data.encode(), self._core(name).now_us)
        self._print(f"{name}: {'is not the leader' if index is None else f'appended as {index}'}")
        self._handle_output(name)

    def do_read(self, name: str, context: str) -> None:
        """Request a linearizable read."""
        if not self._core(name).read(context, self._core(name).now_us):
            self._print(f"{name}: is not the leader")
        self._handle_output(name)

    def do_transfer(self, name: str, target: str) -> None:
        """Start a leadership transfer."""
        if not self._core(name).transfer(target, self._core(name).now_us):
            self._print(f"{name}: cannot")
        self._handle_output(name)

    def do_config(self, name: str, *settings: str) -> None:
        """Start a membership change."""
        wanted = dict(setting.split("=") for setting in settings)
        voters, learners = (
            [n for n in wanted.get(key, "").split(",") if n] for key in ("voters", "learners")
        )
        outcome = self._core(name).change_config(voters, learners, now_us=self._core(name).now_us)
        self._print(f"{name}: {outcome if isinstance(outcome, str) else f'appended as {outcome}'}")
        self._handle_output(name)

    def do_compact(self, name: str, index: str) -> None:
        """Take a snapshot at an index."""
        self._core(name).compact(int(index), b"snapshot")
        self._handle_output(name)

    def do_sync(self, *names: str) -> None:
        """Make the nodes' records durable, and send their held messages."""
        for name in names or tuple(self.actors):
            actor = self.actors[name]
            actor.durable += actor.unsynced
            actor.unsynced = []
            held, actor.held = actor.held, []
            for message in held:
                self._send(name, message)
            self._handle_output(name)

    def do_deliver(self, *links: str) -> None:
        """Deliver the messages on these links, in the order in which they were sent."""
        for message in self._take_messages(links or ("*->*",)):
            actor = self.actors.get(message.dst)
            if actor is not None and actor.core is not None:
                self._print(f"{message.src}->{message.dst}: {describe(message)}")
                actor.core.step(message, actor.core.now_us)
                self._handle_output(message.dst)

    def do_drop(self, *links: str) -> None:
        """Discard the messages on these links."""
        for message in self._take_messages(links):
            self._print(f"{message.src}->{message.dst}: lost: {describe(message)}")

    def do_settle(self, *names: str) -> None:
        """Sync and deliver among these nodes until nothing is left to do. Their messages to others are lost."""
        group = names or tuple(self.actors)
        links = tuple(f"{a}->{b}" for a in group for b in group if a != b)
        # The rounds are bounded, in case the nodes never become quiet.
        for _ in range(100):
            busy = any(self.actors[name].held or self.actors[name].unsynced for name in group)
            if not busy and not any(f"{m.src}->{m.dst}" in links for m in self.in_flight):
                break
            self.do_sync(*(name for name in group if self.actors[name].core is not None))
            self.do_deliver(*links)
        self.in_flight = [message for message in self.in_flight if message.src not in group]

    def do_crash(self, *names: str) -> None:
        """Discard the nodes' volatile state and unsynced records."""
        for name in names:
            actor = self.actors[name]
            actor.core, actor.unsynced, actor.held = None, [], []
            self._last_printed.pop(name, None)

    def do_restart(self, *names: str) -> None:
        """Crash the nodes, and start them from their disks."""
        for name in names:
            self.do_crash(name)
            self._start(name)

    def do_log(self, *names: str) -> None:
        """Print the term of each entry in the nodes' logs."""
        for name in names or tuple(self.actors):
            core = self._core(name)
            shown = [f"..{core.log.offset}"] if core.log.offset else []
            for entry in core.log.entries:
                # For example, "..3 1 2n | 2c": compacted up to index 3, a command, a committed no-op, a configuration.
                mark = "" if entry.kind is EntryKind.COMMAND else entry.kind.name[0].lower()
                shown.append(f"{entry.term}{mark}" + (" |" if entry.index == core.commit_index else ""))
            self._print(f"{name}: {' '.join(shown) or 'empty'}")

    def do_status(self, *names: str) -> None:
        """Print each node's role, term, vote, leader, commit index and membership."""
        for name in names or tuple(self.actors):
            core = self.actors[name].core
            if core is None:
                self._print(f"{name}: down")
                continue
            config = f"voters {','.join(core.voters)}"
            config += f" outgoing {','.join(core.config.outgoing)}" if core.config.outgoing else ""
            config += f" learners {','.join(core.config.learners)}" if core.config.learners else ""
            self._print(
                f"{name}: {core.role.name} of term {core.term}, voted {core.voted_for}, "
                f"leader {core.leader}, commit {core.commit_index}, {config}"
            )

    # -- helpers -----------------------------------------------------------------------------------

    def _print(self, line: str) -> None:
        self.lines.append(line)

    def _core(self, name: str) -> Core:
        core = self.actors[name].core if name in self.actors else None
        if core is None:
            raise ScriptError(f"{name} does not run")
        return core

    def _start(self, name: str) -> None:
        actor = self.actors[name]
        saved = replay(actor.durable) if actor.durable else Saved(HardState())
        options = Options(**self._options)
        members = tuple(self.actors)
        actor.core = self._core_class(name, members, saved, random=lambda: 0.5, now_us=0, options=options)
        self._last_printed[name] = (actor.core.role.name, actor.core.term)

    def _take_messages(self, links: tuple[str, ...]) -> list[Message]:
        """Remove and return the messages in flight on these links."""
        # "a->b" becomes ("a", "b").
        pairs = [link.partition("->")[::2] for link in links]
        taken = [m for m in self.in_flight if any(a in ("*", m.src) and b in ("*", m.dst) for a, b in pairs)]
        self.in_flight = [message for message in self.in_flight if not any(message is m for m in taken)]
        return taken

    def _send(self, name: str, message: Message) -> None:
        """Put a message in flight, or deliver it at once if the node sends it to itself."""
        core = self._core(name)
        if message.dst == name:
            core.step(message, core.now_us)
            self._print_role_change(name)
        else:
            self.in_flight.append(message)

    def _handle_output(self, name: str) -> None:
        """Carry out the core's output, and print what changed."""
        actor, core = self.actors[name], self._core(name)
        self._print_role_change(name)
        while (ready := core.ready()) is not None:
            actor.unsynced += ready.records
            if actor.unsynced:
                actor.held += ready.held
            else:
                for message in ready.held:
                    self._send(name, message)
            for message in ready.messages:
                self._send(name, message)
            self._print_role_change(name)
            if ready.committed:
                self._print(f"{name}: committed {ready.committed[0].index}..{ready.committed[-1].index}")
            for context, index in ready.reads:
                self._print(f"{name}: read {context} may be answered at {index}")
            if ready.snapshot is not None:
                self._print(f"{name}: restored the snapshot at {ready.snapshot.index}")

    def _print_role_change(self, name: str) -> None:
        core = self._core(name)
        role_and_term = (core.role.name, core.term)
        if role_and_term != self._last_printed[name]:
            self._last_printed[name] = role_and_term
            self._print(f"{name}: {core.role.name} of term {core.term}")


def describe(message: Message) -> str:
    """Describe a message in a few words."""
    match message:
        case RequestVote():
            kind = "PreVote" if message.pre else "RequestVote"
            return f"{kind} term {message.term}, last {message.last_index} of term {message.last_term}"
        case VoteReply():
            kind = "pre-vote" if message.pre else "vote"
            return f"{kind} {'granted' if message.granted else 'refused'} in term {message.term}"
        case AppendEntries():
            terms = ",".join(str(entry.term) for entry in message.entries)
            body = f"entries {terms} after" if terms else "heartbeat at"
            read = f", read {message.read_seq}" if message.read_seq else ""
            at = f"{message.prev_index} of term {message.prev_term}"
            return f"Append term {message.term}, {body} {at}, commit {message.commit_index}{read}"
        case AppendReply():
            read = f", read {message.read_seq}" if message.read_seq else ""
            if message.ok:
                return f"has {message.index} in term {message.term}{read}"
            hint = f"try {message.hint_index} of term {message.hint_term}"
            return f"lacks {message.index} in term {message.term}, {hint}{read}"
        case InstallSnapshot():
            return (
                f"Snapshot term {message.term}, at {message.index}, bytes {message.offset}..of {message.size}"
            )
        case SnapshotReply():
            return f"has {message.received} bytes of the snapshot at {message.index}"
        case _:
            return f"{type(message).__name__} term {message.term}"


def play(text: str) -> str:
    """Run a script, and return its text with the actual output of each command."""
    script = Script()
    out: list[str] = []
    for line in text.splitlines():
        if line.startswith("> "):
            out += [line, *script.run(line[2:])]
        elif line.startswith("#") or not line.strip():
            out.append(line)
    return "\n".join(out) + "\n"
