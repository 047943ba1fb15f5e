"""Names the sites that a host's tracer reports, and holds threads at them for the nemesis."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

from splitbrain.harness.clusters.virtual.net.bindings import EPHEMERAL_PORTS
from splitbrain.harness.clusters.virtual.net.internet import CLIENTS_ADDRESS
from splitbrain.harness.clusters.virtual.net.sockets import SocketTable
from splitbrain.harness.config.credentials.masking import mask
from splitbrain.nemesis.linux.tracer import backtrace
from splitbrain.nemesis.linux.tracer.control import SiteCall, Stack
from splitbrain.nemesis.sites import Effect, SiteListener, Visit

_NUMBER = re.compile(r"(?<![a-z])[0-9a-f]*\d[0-9a-f]*(?![a-z])|\d+", re.IGNORECASE)
_EFFECTS: dict[str, Effect] = {"sync": "sync", "log": "log"}


class HostSites:
    """The sites of one incarnation; a `nemesis.linux.tracer.control.Sites`.

    Args:
        root: the root of the host's file system, for the symbols of its programs.
        release: lets a held thread continue.

    Attributes:
        holds: the threads that are held, each with its call and stack; cleared when the incarnation ends.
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
        self._previous: dict[int, str] = {}  # the last site of each thread
        self._held: tuple[int, Visit] | None = None

    def visit(self, call: SiteCall) -> bool:
        """Return whether to hold the thread before this call."""
        effect, text, general = self._describe_send(call.socket) if call.socket else _describe(call.text)
        previous, self._previous[call.tid] = self._previous.get(call.tid), general
        site = f"{general} after {previous}" if previous and not call.callers else general
        # A server logs in hundreds of places, which would take most of the faults.
        visit = Visit(self._node, effect, text, site, 0 if effect == "log" else call.callers)
        if (hold := self._listener(visit)) is None:
            return False
        self._held = call.tid, visit
        hold.add_done_callback(lambda _: self._release(call.tid))
        return True

    def on_held(self, stack: Stack) -> None:
        """Name the functions in which the thread is held."""
        assert self._held is not None, "the stack follows its site"
        tid, visit = self._held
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
        local, remote = self._sockets.ends_of(inode)
        if remote is not None and remote[0] == CLIENTS_ADDRESS:
            text = "send(client)"
        else:
            port = remote[1] if remote is not None and local[1] in EPHEMERAL_PORTS else local[1]
            text = "send(peer)" if port in EPHEMERAL_PORTS else f"send(port {port})"
        return "send", text, text


def _describe(text: bytes) -> tuple[Effect, str, str]:
    """Return the effect of a call on files, its description, and that without numbers.

    >>> _describe(b"rename/0a12.tmp/state7")
    ('file', 'rename(0a12.tmp, state7)', 'rename(#.tmp, state#)')
    """
    name, *files = mask(text.decode(errors="replace")).split("/")
    call = f"{name}({', '.join(files)})"
    return _EFFECTS.get(name, "file"), call, _NUMBER.sub("#", call)
