"""The one process on each machine that starts the helpers of network faults, and passes their lines on.

A fork costs a fiftieth of a start of Python. `nemesis.linux.helpers` is the harness's end of this protocol:

    request                                  response
    start 1 prober n1 /proc/42/ns/net        none; without the last word, the helper stays in this network
    line 1 {"address": "10.0.0.2", ...}      line 1 [0.3]
    close 1, or kill 1                       exit 1 0, and the end of its error output
    an empty line, the heartbeat             an empty line

A broken connection to the harness may never close the input. So the server also ends after `SILENCE_S` without a
line. The helpers then see the end of their input, as they do if the server is killed, and clean up.
"""

from __future__ import annotations

import contextlib
import ctypes
import gc
import os
import select
import signal
import socket
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass

from splitbrain._open_files import raise_limit
from splitbrain.nemesis.linux import nfqueue, prober

SILENCE_S = 30.0
EXIT_S_MAX = 10.0  # how long the helpers may take to clean up at the end
ERROR_BYTES_MAX = 500
NICENESS = -15
CLONE_NEWNET, MFD_CLOEXEC = 0x40000000, 1
_LIBC = ctypes.CDLL(None, use_errno=True)  # some builds of Python lack `os.setns` and `os.memfd_create`
_STDIN, _STDOUT, _STDERR = range(3)


def _become_tc(_node: str) -> None:
    os.execvp("tc", ["tc", "-s", "-j", "-batch", "-"])  # noqa: S606, S607


#: Each takes the name of its node, and responds to its input until that ends.
_PROGRAMS: dict[str, Callable[[str], None]] = {
    "queue": nfqueue.serve,
    "prober": lambda _node: prober.serve(),
    "tc": _become_tc,
}


@dataclass(slots=True)
class _Child:
    number: bytes
    pid: int
    channel: socket.socket  # its input and output
    errors: int  # a file in memory
    pending: bytes = b""  # the incomplete last line of its output


class _Server:
    def __init__(self) -> None:
        self._children: dict[bytes, _Child] = {}
        self._by_descriptor: dict[int, _Child] = {}
        self._poll = select.poll()
        self._pending = b""  # the incomplete last line of the input

    def serve(self) -> None:
        """Run until the input ends or falls silent."""
        self._poll.register(_STDIN, select.POLLIN)
        deadline_s = time.monotonic() + SILENCE_S
        while (left_s := deadline_s - time.monotonic()) > 0:
            for descriptor, _ in self._poll.poll(1000 * left_s):
                if descriptor != _STDIN:
                    self._pass_output_on(self._by_descriptor[descriptor])
                elif self._read_requests():
                    deadline_s = time.monotonic() + SILENCE_S
                else:
                    return

    def end_children(self) -> None:
        """Give all helpers some time to clean up, and then kill them."""
        deadline_s = time.monotonic() + EXIT_S_MAX
        for child in self._children.values():
            child.channel.shutdown(socket.SHUT_WR)
        for child in self._children.values():
            with contextlib.suppress(OSError):
                child.channel.settimeout(max(0, deadline_s - time.monotonic()))
                while child.channel.recv(1 << 16):
                    pass
            os.kill(child.pid, signal.SIGKILL)
            os.waitpid(child.pid, 0)

    def _read_requests(self) -> bool:
        """Carry out each complete request. Return False at the end of the input."""
        data = os.read(_STDIN, 1 << 16)
        *lines, self._pending = (self._pending + data).split(b"\n")
        for line in lines:
            verb, _, rest = line.partition(b" ")
            number, _, text = rest.partition(b" ")
            if not verb:
                _respond()
            elif verb == b"start":
                self._start(number, *text.decode().split(" ", 2))
            elif number in self._children:  # otherwise it has just exited
                _tell(self._children[number], verb, text)
        return bool(data)

    def _start(self, number: bytes, program: str, node: str, namespace: str = "") -> None:
        ours, theirs = socket.socketpair()
        errors = _checked(_LIBC.memfd_create(b"errors", MFD_CLOEXEC), "memfd_create")
        with theirs:
            pid = os.fork()
            if pid == 0:
                _run_child(program, node, namespace, theirs.fileno(), errors)
        self._children[number] = self._by_descriptor[ours.fileno()] = _Child(number, pid, ours, errors)
        self._poll.register(ours, select.POLLIN)

    def _pass_output_on(self, child: _Child) -> None:
        try:
            data = child.channel.recv(1 << 16)
        except ConnectionError:  # it has exited with unread input
            data = b""
        *lines, child.pending = (child.pending + data).split(b"\n")
        for line in lines:
            _respond(b"line", child.number, line)
        if not data:
            self._reap(child)

    def _reap(self, child: _Child) -> None:
        code = os.waitstatus_to_exitcode(os.waitpid(child.pid, 0)[1])
        start = max(0, os.fstat(child.errors).st_size - ERROR_BYTES_MAX)
        errors = os.pread(child.errors, ERROR_BYTES_MAX, start)
        self._poll.unregister(child.channel)
        del self._children[child.number], self._by_descriptor[child.channel.fileno()]
        child.channel.close()
        os.close(child.errors)
        _respond(b"exit", child.number, b"%d" % code, *errors.split())


def _tell(child: _Child, verb: bytes, text: bytes) -> None:
    if verb == b"kill":
        os.kill(child.pid, signal.SIGKILL)
    elif verb == b"close":
        child.channel.shutdown(socket.SHUT_WR)
    else:
        with contextlib.suppress(ConnectionError):  # its exit is reported next
            child.channel.sendall(text + b"\n")


def _respond(*words: bytes) -> None:
    with open(_STDOUT, "wb", closefd=False) as output:
        output.write(b" ".join(words) + b"\n")


def _run_child(program: str, node: str, namespace: str, channel: int, errors: int) -> None:
    """Become a helper. This does not return."""
    code = 1
    try:
        for source, target in ((channel, _STDIN), (channel, _STDOUT), (errors, _STDERR)):
            os.dup2(source, target)
        # A copy of another helper's channel would keep that helper from seeing the server's death.
        os.closerange(_STDERR + 1, max(map(int, os.listdir("/proc/self/fd"))) + 1)  # noqa: PTH208
        if namespace:
            _enter(namespace)
        _PROGRAMS[program](node)
        code = 0
    except (OSError, nfqueue.QueueError) as error:
        os.write(_STDERR, str(error).encode())
    except Exception:  # noqa: BLE001 - a bug of ours
        traceback.print_exc()
    finally:
        os._exit(code)


def _enter(namespace: str) -> None:
    with open(namespace, "rb") as file:  # noqa: PTH123
        _checked(_LIBC.setns(file.fileno(), CLONE_NEWNET), namespace)


def _checked(result: int, subject: str) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), subject)
    return result


def main() -> None:
    """Serve standard input."""
    raise_limit()  # each helper has two descriptors, and each probe a socket
    os.environ["PATH"] = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
    with contextlib.suppress(PermissionError):  # on a busy machine, a late verdict is a longer delay
        os.setpriority(os.PRIO_PROCESS, 0, NICENESS)
    # The helpers create no reference cycles, and a collection would add jitter.
    gc.disable()
    server = _Server()
    try:
        server.serve()
    finally:
        server.end_children()


if __name__ == "__main__":
    main()
