"""Creates mount namespaces for the nodes of `--cluster local`. The tracer applies the same `Mount`s on `virtual`.

Without root, only a process inside the network's user namespace may mount, and a process with threads cannot enter
one. So a helper process, this file run as a script, waits in there. For each request it forks a child, which mounts
everything in a new namespace and sends back descriptors that keep the namespace alive. That saves each start of a node
the start of a program.

For *confined* nodes, that helper is also process 1 of a PID namespace, and all other mounts are read-only.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import NamedTuple

#: Those of tracer/container.c. `userxattr` is what a user namespace allows, since Linux 5.11.
OVERLAY_OPTIONS = b"lowerdir=image,upperdir=changes,workdir=work,userxattr,xino=on,index=off,volatile"
CLONE_NEWNS, MS_BIND, MS_REC = 0x20000, 0x1000, 0x4000
SYS_MOUNT_SETATTR, AT_RECURSIVE, MOUNT_ATTR_RDONLY = 442, 0x8000, 1  # the same on all architectures
TIMEOUT_S = 60.0
RESPONSE_BYTES_MAX = 1 << 16
#: For each option of nsenter, the file of /proc/PID whose descriptor it takes.
_ENTRANCES = {"mount": "ns/mnt", "root": "root", "wd": "cwd", "pid": "ns/pid"}


class Mount(NamedTuple):
    """A recursive bind mount, or an overlay.

    The source of an overlay is a directory with its layers: the read-only `image`, `changes`, and an empty `work`.
    """

    source: str
    target: str
    is_overlay: bool = False


class MountError(RuntimeError):
    """A namespace could not be created. The message has the system's error."""


class MountNamespaces:
    """The current mount namespace of each node.

    `wrap` makes a command line run in the namespace of which the new ones are copies, with the right to mount.
    """

    def __init__(self, wrap: Callable[[Sequence[str]], Sequence[str]], *, is_confined: bool = False) -> None:
        self._is_confined = is_confined
        argv = [sys.executable, "-IS", __file__]
        if is_confined:
            argv = ["unshare", "--pid", "--kill-child", *argv]
        self._channel, theirs = socket.socketpair()
        with theirs:
            self._helper = subprocess.Popen(  # noqa: S603 - our own command line
                wrap(argv), stdin=theirs.fileno(), start_new_session=True
            )
        self._channel.settimeout(TIMEOUT_S)
        # A node keeps its numbers, so that a command line that is about to run never enters another node's namespace.
        self._descriptors: dict[str, list[int]] = {}

    def renew(self, node: str, mounts: Sequence[Mount], directory: str, writable: Sequence[str] = ()) -> None:
        """Replace a node's namespace with one that has these mounts and this working directory, or raise `MountError`.

        Processes in the old namespace stay there. A confined node can write only below the `writable` directories.
        """
        if node not in self._descriptors:
            self._descriptors[node] = [os.open(os.devnull, os.O_RDONLY) for _ in _ENTRANCES]
        for descriptor in self._descriptors[node]:  # release the old overlays, whose layers the new ones use
            _move(os.open(os.devnull, os.O_RDONLY), descriptor)
        request = [mounts, directory, writable if self._is_confined else None]
        try:
            self._channel.sendall(json.dumps(request).encode() + b"\n")
            message, received, _, _ = socket.recv_fds(self._channel, RESPONSE_BYTES_MAX, len(_ENTRANCES))
        except OSError as error:
            raise MountError(f"the process that mounts does not respond: {error}") from None
        if not received:
            raise MountError(os.fsdecode(message) or "the process that mounts has ended")
        for new, descriptor in zip(received, self._descriptors[node], strict=True):
            _move(new, descriptor)

    def nsenter_options(self, node: str) -> list[str]:
        """Return the options with which nsenter enters a node's namespace.

        Only the children of the command that it runs are in the PID namespace.
        """
        descriptors = dict(zip(_ENTRANCES, self._descriptors[node], strict=True))
        if not self._is_confined:
            del descriptors["pid"]
        options = [f"--{option}=/proc/{os.getpid()}/fd/{number}" for option, number in descriptors.items()]
        return [*options, "--no-fork"]

    def close(self) -> None:
        """End the helper, and let each namespace end with its last process."""
        self._channel.close()
        self._helper.kill()
        self._helper.wait()
        while self._descriptors:
            for descriptor in self._descriptors.popitem()[1]:
                os.close(descriptor)


def _move(descriptor: int, number: int) -> None:
    os.dup2(descriptor, number, inheritable=False)
    os.close(descriptor)


def _require(result: int, action: str) -> None:
    if result:
        raise MountError(f"cannot {action}: {os.strerror(ctypes.get_errno())}")


def _mount(libc: ctypes.CDLL, mount: Mount) -> None:
    source, target = os.fsencode(mount.source), os.fsencode(mount.target)
    if mount.is_overlay:
        os.chdir(source)
        action = f"mount {os.path.realpath('image')} with overlayfs, which needs Linux 5.11"
        result = libc.mount(b"overlay", target, b"overlay", ctypes.c_ulong(0), OVERLAY_OPTIONS)
    else:
        action = f"mount {mount.source} on {mount.target}"
        result = libc.mount(source, target, None, ctypes.c_ulong(MS_BIND | MS_REC), None)
    _require(result, action)


def _set_read_only(libc: ctypes.CDLL, path: str, *, is_read_only: bool) -> None:
    """Change the mount at this path, and all below it."""
    attributes = (
        ctypes.c_uint64 * 4
    )()  # a `struct mount_attr`, which begins with the flags to set and to clear
    attributes[0 if is_read_only else 1] = MOUNT_ATTR_RDONLY
    size = ctypes.c_size_t(ctypes.sizeof(attributes))
    result = libc.syscall(SYS_MOUNT_SETATTR, -1, os.fsencode(path), AT_RECURSIVE, attributes, size)
    _require(result, f"change the mount of {path}, which needs Linux 5.12")


def _confine(libc: ctypes.CDLL, writable: Sequence[str]) -> None:
    _set_read_only(libc, "/", is_read_only=True)
    for path in writable:
        _mount(libc, Mount(path, path))
        _set_read_only(libc, path, is_read_only=False)
    _require(libc.mount(b"proc", b"/proc", b"proc", ctypes.c_ulong(0), None), "mount /proc")
    _mount(libc, Mount("/proc/sys", "/proc/sys"))
    _set_read_only(libc, "/proc/sys", is_read_only=True)


def _respond(libc: ctypes.CDLL, channel: socket.socket, request: bytes) -> None:
    mounts, directory, writable = json.loads(request)
    try:
        _require(libc.unshare(CLONE_NEWNS), "create a mount namespace")
        for fields in mounts:
            _mount(libc, Mount(*fields))
        if writable is not None:
            _confine(libc, writable)
        os.chdir("/")
        with contextlib.suppress(PermissionError):  # as after `su`, which keeps the other user's directory
            os.chdir(directory)
        descriptors = [os.open(f"/proc/self/{name}", os.O_RDONLY) for name in _ENTRANCES.values()]
    except (MountError, OSError) as error:
        channel.sendall(os.fsencode(str(error)))
    else:
        socket.send_fds(channel, [b"ready"], descriptors)


def _serve() -> None:
    libc, channel = ctypes.CDLL(None, use_errno=True), socket.socket(fileno=0)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # reaps its children, and as process 1 all orphans
    for request in channel.makefile("rb"):
        if os.fork() == 0:
            _respond(libc, channel, request)
            os._exit(0)


if __name__ == "__main__":
    _serve()
