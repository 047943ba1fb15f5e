"""The simulator's end of a tracer's control socket. The layouts are those of `virtual_time.h` and `sockets.c`."""

from __future__ import annotations

import enum
import errno
import os
import socket
import struct
import sys
from collections.abc import Callable
from typing import NamedTuple

WAIT_US = 50_000
MESSAGE_BYTES_MAX = 66_000
ANCILLARY_BYTES = 24  # for one descriptor
NEVER_NS = 1 << 62
RUNNING = -1
_REQUEST = struct.Struct("=3q")
_REPLY = struct.Struct("=8x5q32s32s")
_SOCKET_CALL = struct.Struct("=8x6q32s")
_RESULT = struct.Struct("=q")


class Reply(NamedTuple):
    """The state of a program after a step; see `struct reply`."""

    deadline_ns: int
    exec_errno: int
    exit_status: int
    connections: int
    preemptions: int
    unsupported: bytes
    unavailable: bytes


class Operation(enum.IntEnum):
    """An operation on a simulated socket. `ACCEPTED` and `RECEIVED` follow the kernel's part of the call."""

    BIND = 0
    LISTEN = 1
    CONNECT = 2
    ACCEPTED = 3
    LOCAL_NAME = 4
    PEER_NAME = 5
    GET_OPTION = 6
    SET_OPTION = 7
    SEND = 8
    RECEIVED = 9


class SocketKind(enum.IntEnum):
    """The type of socket that a Unix socket replaces."""

    TCP4 = 1
    TCP6 = 2
    UDP4 = 3
    UDP6 = 4


class SocketCall(NamedTuple):
    """A call on a simulated socket.

    Attributes:
        inode: identifies the socket.
        first, second: the level and name of an option; a backlog; flags; or the inode of an accepted socket.
        value: a `sockaddr`, or the value of an option.
        descriptor: a copy of the program's, which is open until the call is answered.
    """

    operation: int
    kind: int
    inode: int
    first: int
    second: int
    value: bytes
    payload: bytes
    descriptor: int


#: Returns the address or the option that a call asks for, if any; or raises the `OSError` that the program gets.
SocketHandler = Callable[[SocketCall], bytes | None]


def call_name(field: bytes) -> str:
    """Decode `Reply.unsupported` or `Reply.unavailable`."""
    return field.rstrip(b"\0").decode()


class Control:
    """A control socket. The tracer inherits `tracer_end`, which the caller then closes."""

    def __init__(self, on_socket_call: SocketHandler | None = None) -> None:
        self._socket, self.tracer_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        for end in (self._socket, self.tracer_end):
            end.settimeout(None)  # whatever default an adapter has set
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("=2q", 0, WAIT_US))
        self._on_socket_call = on_socket_call

    def step(
        self, monotonic_ns: int, wall_offset_ns: int, on_wait: Callable[[], object], signal: int = 0
    ) -> Reply | None:
        """Run the program until it is idle; return None if the tracer has ended.

        `on_wait` is called every `WAIT_US` of a long step, and ends the wait by raising an exception.
        """
        try:
            self._socket.send(_REQUEST.pack(monotonic_ns, wall_offset_ns, signal), socket.MSG_NOSIGNAL)
            while True:
                try:
                    message, ancillary, _, _ = self._socket.recvmsg(MESSAGE_BYTES_MAX, ANCILLARY_BYTES)
                except BlockingIOError:
                    on_wait()
                    continue
                if not message:
                    return None
                if not message[0]:
                    return Reply._make(_REPLY.unpack(message))
                if not ancillary:
                    raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
                answer = self._answer(message, int.from_bytes(ancillary[0][2], sys.byteorder))
                self._socket.send(answer, socket.MSG_NOSIGNAL)
        except ConnectionError:
            return None

    def _answer(self, message: bytes, descriptor: int) -> bytes:
        assert self._on_socket_call is not None, "only a host has simulated sockets"
        operation, kind, inode, first, second, size, value = _SOCKET_CALL.unpack_from(message)
        payload = message[_SOCKET_CALL.size :]
        try:
            output = self._on_socket_call(
                SocketCall(operation, kind, inode, first, second, value[:size], payload, descriptor)
            )
        except OSError as error:
            if error.errno in (None, errno.EMFILE, errno.ENFILE, errno.ENOSPC):  # ours, and not the program's
                raise
            return _RESULT.pack(-(error.errno or 0))
        finally:
            os.close(descriptor)
        return _RESULT.pack(0) + (output or b"")

    def close(self) -> None:
        """Make the tracer kill the program and exit."""
        self._socket.close()
        self.tracer_end.close()
