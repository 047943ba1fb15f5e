"""Names the sites that a host's tracer reports, and holds threads at them for the nemesis.

A *site* is a system call with an effect outside the process: a file change, a sync, a send, or a log write (see
`nemesis.sites`). The tracer, the ptrace program that runs a node, reports each such call before it is made. This module
describes it as a `Visit` to a listener. The listener may *hold* (suspend) the thread, to inject a fault at that point.

The same site must get the same name on each visit, so numbers in file names and ephemeral ports are left out.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from splitbrain.harness.addons.virtual.net.bindings import EPHEMERAL_PORTS
from splitbrain.harness.addons.virtual.net.internet import CLIENTS_ADDRESS
from splitbrain.harness.addons.virtual.net.sockets import SocketTable
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.nemesis.linux.tracer import backtrace
from splitbrain.nemesis.linux.tracer.control import SiteCall, Stack
from splitbrain.nemesis.sites import Effect, SiteListener, Visit, without_numbers

_EFFECTS: dict[str, Effect] = {"sync": "sync", "log": "log"}


class HostSites:
    """The sites of one node, from a start of its program until its end; a `nemesis.linux.tracer.control.Sites`.

    Args:
        listener: returns None to let a thread pass, or a future to hold it until that future is done.
        root: the root of the host's file system, for the symbols of its programs.
        release: lets a held thread continue.

    Attributes:
        holds: the held threads by ID, each with its call and stack; the host clears it when the program ends.
    """

    def __init__(
        self,
        node: str,
        listener: SiteListener,
        sockets: SocketTable,
        root: Path,
        release: Callable[[int], None],
    ) -> None:
        self.holds: dict[int, tuple[str, Stack]] = {}
        self._node, self._listener, self._sockets, self._root = node, listener, sockets, root
        self._release_thread = release
        self._previous_calls: dict[int, tuple[str, str]] = {}  # of each thread, with and without numbers
        self._has_served = False
        # The thread that was held last, and its visit; `on_held` gets its stack.
        self._last_held: tuple[int, Visit] | None = None

    def visit(self, call: SiteCall) -> bool:
        """Return whether to hold the thread before this call."""
        effect, description, pattern = (
            self._describe_send(call.socket) if call.socket else _describe(call.text)
        )
        # `call.callers`, a hash of the stack, tells equal calls apart. If it is missing, the previous call does that.
        previous_call, previous = ("", "") if call.callers else self._previous_calls.get(call.tid, ("", ""))
        self._previous_calls[call.tid] = description, pattern
        site = f"{pattern} after {previous}" if previous else pattern
        # Ignore the stack of a log write: a server logs in hundreds of places, and those would get most of the faults.
        visit = Visit(
            self._node,
            effect,
            description,
            site,
            0 if effect == "log" else call.callers,
            previous_call=previous_call,
            has_served=self._has_served,
        )
        if (hold := self._listener(visit)) is None:
            return False
        self._last_held = call.tid, visit
        hold.add_done_callback(lambda _: self._release(call.tid))
        return True

    def on_held(self, stack: Stack) -> None:
        """Take the stack of the thread that `visit` has just held, and add its function names to the `Visit`."""
        assert self._last_held is not None, "the stack follows its site"
        tid, visit = self._last_held
        visit.functions = backtrace.callers(stack, self._root)
        self.holds[tid] = visit.call, stack

    def describe_holds(self) -> dict[int, str]:
        """Return the call and the functions of each thread that is held."""
        return {
            tid: "\n  in ".join((call, *backtrace.functions(stack, self._root)))
            for tid, (call, stack) in self.holds.items()
        }

    def _release(self, tid: int) -> None:
        if self.holds.pop(tid, None):
            self._release_thread(tid)

    def _describe_send(self, inode: int) -> tuple[Effect, str, str]:
        """Describe a send on a socket, in the same form as `_describe`."""
        local, remote = self._sockets.ends_of(inode)
        # Addresses are (host, port). A connection is named by its server's port, the one that is not ephemeral.
        if remote is not None and remote[0] == CLIENTS_ADDRESS:
            text = "send(client)"
            self._has_served = True
        else:
            server_port = remote[1] if remote is not None and local[1] in EPHEMERAL_PORTS else local[1]
            text = "send(peer)" if server_port in EPHEMERAL_PORTS else f"send(port {server_port})"
        return "send", text, text


def _describe(text: bytes) -> tuple[Effect, str, str]:
    """Return the kind of effect of a file call, its description, and the description with numbers replaced by #.

    >>> _describe(b"rename/0a12.tmp/state7")
    ('file', 'rename(0a12.tmp, state7)', 'rename(#.tmp, state#)')
    """
    name, *files = mask(text.decode(errors="replace")).split("/")
    call = f"{name}({', '.join(files)})"
    return _EFFECTS.get(name, "file"), call, without_numbers(call)
