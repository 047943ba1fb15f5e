"""The simulator's end of a tracer's control socket. The message layouts are those of `control.c`.

The *tracer* (`virtual_time.h`) is a C program that runs a real program under ptrace, in *steps*. A step sets the
program's clock, and lets it run until all its threads are blocked. During a step the tracer forwards three kinds of
system call to Python, and waits for each result:

    socket calls   which Python performs on a simulated network
    disk calls     which Python records or fails
    sites          calls before which Python may *hold* (suspend) the thread, to inject a fault (`nemesis.sites`)

A socket call whose result the tracer already knows is *deferred*: it is sent along with the next message, and gets no
response. To know such results, the tracer keeps the state of each socket; every message to it carries the *changes*.
A *host* is a tracer that stands for a whole machine, on which further commands can be started.
"""

from __future__ import annotations

import enum
import os
import socket
import struct
from collections.abc import Callable, Mapping, Sequence
from typing import Literal, NamedTuple, Protocol

import msgspec

WAIT_US = 50_000  # the interval at which `Control.step` calls `on_wait`
CHUNK_BYTES = 65_536  # the most data in one socket call
DEFERRED_BYTES_MAX = 16_384  # the most bytes of deferred calls in one message
PREVIEW_BYTES_MAX = 60_000  # the most of a socket's input that the tracer gets before the program asks for it
CHANGES_BYTES_MAX = 65_536  # the most bytes of changes in one message
MESSAGE_BYTES_MAX = DEFERRED_BYTES_MAX + 2 * CHUNK_BYTES
NEVER_NS = 1 << 62  # as `Reply.deadline_ns`: no timeout is pending
RUNNING = -1  # as `Reply.exit_status`: the program has not exited
# Flags in the state of a socket, beside its poll events; see `sockets.h`.
IS_EMPTY, LINGERS, IS_REMOTE, IS_STEADY, IS_AT_END, LISTENS = (1 << bit for bit in range(16, 22))
#: One change: the inode of a socket, its state, its new poll events, and the size of the input that follows.
CHANGE = struct.Struct("=IIHH")
#: A message to the tracer: the size of its changes, whether more changes follow, and seven fields of request or result.
_HEADER = struct.Struct("=9q")
# The items in a message from the tracer. Each begins with its type, in 8 bytes that these layouts skip.
_REPLY = struct.Struct("=8x8q64s256s")
_SOCKET_CALL = struct.Struct("=8x9q")
_SITE = struct.Struct("=8x3q")
_DISK_CALL = struct.Struct("=8x4q16s")
_STACK = struct.Struct("=8xq4Q")
_IS_REPLY, _IS_SOCKET_CALL, _IS_DEFERRED_CALL, _IS_SITE, _IS_STACK, _IS_DISK_CALL = range(6)
_HELD_THREAD = 0  # as the reason for a stack; see `stacks.c`


class Action(enum.IntEnum):
    """The kinds of request to the tracer."""

    STEP = 0
    DETACH = 1  # leave all processes stopped for a debugger
    REPORT_STACKS = 2  # of all threads


class Reply(msgspec.Struct, gc=False):
    """The state of a program after a step; this is `struct reply`.

    Attributes:
        deadline_ns: the time of its next timeout, on the monotonic clock; or `NEVER_NS`.
        exec_errno: why the program could not be started, or 0.
        exit_status: as from waitpid, or `RUNNING`.
        connections: how often it has connected a real socket, whose other end does not run on virtual time.
        preemptions: how often a thread was switched at a point that the seed did not determine.
        ended_command, command_status: the number of a `Command` that has ended (or 0), and its exit status.
        log_bytes: on a host, the size of its output so far.
        unsupported: the name of a call that cannot be simulated.
        unavailable: a line for each call that failed in this step as on a kernel without it.
    """

    deadline_ns: int
    exec_errno: int
    exit_status: int
    connections: int
    preemptions: int
    ended_command: int
    command_status: int
    log_bytes: int
    unsupported: bytes
    unavailable: bytes


class Operation(enum.IntEnum):
    """An operation on a simulated socket. The comments give its arguments, `SocketCall.first` and `.second`."""

    OPEN = 0  # the family and the type
    CLOSE = 1
    BIND = 2
    LISTEN = 3  # the backlog
    CONNECT = 4  # whether the call blocks, and whether it has already waited
    ACCEPT = 5  # the inode for the new socket, or 0 to ask whether there is a connection
    SHUTDOWN = 6  # the direction
    LOCAL_NAME = 7
    PEER_NAME = 8
    GET_OPTION = 9  # the level and the name
    SET_OPTION = 10  # likewise
    SEND = 11  # the flags, and the size of the whole message
    RECEIVE = 12  # the flags, and the size of the whole buffer
    QUEUE_SIZE = 13  # the request of the ioctl


class SocketCall(msgspec.Struct, gc=False):
    """A call on a simulated socket. A long transfer is a series of them, with up to `CHUNK_BYTES` each.

    Attributes:
        inode: identifies the socket.
        done_bytes: what the earlier parts of the transfer have moved.
        control_space: the size of the buffer for the control messages of a receive.
        address: a `sockaddr`.
        control: the control messages of a send.
        payload: the data of a send, or the value of an option.
        is_deferred: the tracer has already completed it.
    """

    operation: int
    inode: int
    first: int
    second: int
    done_bytes: int
    control_space: int
    address: bytes
    control: bytes
    payload: bytes
    is_deferred: bool = False


class SocketResult(msgspec.Struct, gc=False):
    """The result of a `SocketCall`.

    Attributes:
        value: a size, or a negative error number.
        timeout_ns: the longest that a blocking call waits, or 0 for no limit. For a close, how long it lingers.
        flags: the `msg_flags` of a receive; MSG_NOSIGNAL if the error of a send raises no SIGPIPE.
        is_partial: the receive continues.
    """

    value: int = 0
    payload: bytes = b""
    address: bytes = b""
    control: bytes = b""
    timeout_ns: int = 0
    flags: int = 0
    is_partial: bool = False


class Sockets(Protocol):
    """The simulated sockets of a program."""

    def perform(self, call: SocketCall) -> SocketResult:
        """Perform a call."""

    def take_changes(self) -> list[bytes]:
        """Return a `CHANGE` for each socket that has changed since the last time."""


def call_name(field: bytes) -> str:
    """Decode `Reply.unsupported` or `Reply.unavailable`."""
    return field.partition(b"\0")[0].decode()


class SiteCall(msgspec.Struct, gc=False):
    """A call with an effect outside its process, which a thread is about to make; this is `struct site`.

    Attributes:
        tid: the id of the thread.
        callers: a hash of the return addresses on its stack, or 0.
        socket: for a send, the inode of the socket.
        text: the kind of call and the names of its files, separated by slashes.
    """

    tid: int
    callers: int
    socket: int
    text: bytes


class Stack(NamedTuple):
    """The registers of a thread, the top of its stack, and the lines for code in its `/proc/PID/maps`."""

    instruction: int
    pointer: int
    frame_pointer: int
    memory: bytes
    mappings: bytes


class DiskCall(NamedTuple):
    """A call that concerns the data directory.

    Attributes:
        offset: the position of a write.
        size: depending on the call, the size of a write, the new size of a file, the duration of a sync in
            nanoseconds, or for `end` the call's result.
        flags: the flags of `renameat2` or `fallocate`.
        name: `sync`, `sync all`, `mmap`, or a change such as `write`. A change is reported before it is made, and
            again as `end` afterwards, unless the handler has failed it.
        path: the file. Its first character says which `--disk` directory of the tracer it is in, counting from `0`.
        source: the old path of a rename, or the path of a descriptor in /proc.
    """

    tid: int
    offset: int
    size: int
    flags: int
    name: str
    path: str
    source: str


#: Returns 0 or the negative error of the call, and whether its thread is held.
DiskHandler = Callable[[DiskCall], tuple[int, bool]]


class Sites(Protocol):
    """Decides where threads are held, for a tracer with the option `--sites`."""

    def visit(self, call: SiteCall) -> bool:
        """Return whether to hold the thread before this call. That also ends the step."""

    def on_held(self, stack: Stack) -> None:
        """Take the stack of the thread that is held."""


CommandKind = Literal["server", "first", "visitor"]


class Command(NamedTuple):
    """A program to start on a running host; see `commands.c`.

    Attributes:
        words: the command line.
        variables: the environment.
        identity: in a container, the ids of its user, its group and any further groups.
        kind: `server` is a program of the system under test; `first` is the first process of a container that has no
            init; `visitor` is any other command, whose calls are not reported as sites.
    """

    words: Sequence[str]
    variables: Mapping[str, str]
    directory: str
    identity: Sequence[int] = (0, 0)
    kind: CommandKind = "visitor"

    def encode(self, output: str = "", errors: str = "") -> bytes:
        """Return the content of the file from which the tracer reads this command.

        `output` and `errors` are the paths for its standard output and error; by default both go to the host's log.
        """
        pairs = [f"{name}={value}" for name, value in self.variables.items()]
        texts = [self.kind, self.directory, output, errors, " ".join(map(str, self.identity))]
        texts += [str(len(self.words)), *self.words, str(len(pairs)), *pairs]
        return b"".join(os.fsencode(text).partition(b"\0")[0] + b"\0" for text in texts)


class Control:
    """A control socket. The tracer inherits `tracer_end`, which the caller then closes."""

    def __init__(self, sockets: Sockets | None = None) -> None:
        self._socket, self.tracer_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        for end in (self._socket, self.tracer_end):
            end.settimeout(None)  # whatever default an adapter has set
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("=2q", 0, WAIT_US))
        self.sites: Sites | None = None
        self.on_disk_call: DiskHandler | None = None
        #: Gets the stack of a crashing thread with its signal, and with -1 those of `Action.REPORT_STACKS`.
        self.on_stack: Callable[[Stack, int], None] = lambda _stack, _signal: None
        self.messages = 0  # from the tracer, so far
        self._sockets = sockets
        self._buffer = memoryview(bytearray(MESSAGE_BYTES_MAX))

    def step(
        self,
        monotonic_ns: int,
        wall_offset_ns: int,
        on_wait: Callable[[], object],
        signal: int = 0,
        released_tid: int = 0,
        command: int = 0,
        *,
        action: Action = Action.STEP,
        seed: int = 0,
    ) -> Reply | None:
        """Run the program until it is idle; return None if the tracer has ended.

        The arguments other than `on_wait` are the fields of `struct request`. For the optional ones, 0 means none.

        Args:
            monotonic_ns: the time on the monotonic clock.
            wall_offset_ns: how far the wall clock is ahead of that.
            on_wait: called every `WAIT_US` of a long step; it can end the wait by raising an exception.
            signal: a signal to send first.
            released_tid: a held thread that may continue.
            command: the number of a `Command`. With a `signal`, it gets the signal; without one, it is started.
            action: what to do instead of running the program.
            seed: a new seed for the tracer.
        """
        try:
            self._send((monotonic_ns, wall_offset_ns, signal, released_tid, command, action, seed))
            while True:
                try:
                    size = self._socket.recv_into(self._buffer)
                except BlockingIOError:
                    on_wait()
                    continue
                if not size:
                    return None
                if (reply := self._handle(self._buffer[:size].tobytes())) is not None:
                    return reply
        except ConnectionError:
            return None

    def _handle(self, message: bytes) -> Reply | None:
        """Handle a message, which is any number of deferred calls followed by one other item.

        If that item ends the step, return it. Otherwise send its result to the tracer, and return None.
        """
        at, self.messages = 0, self.messages + 1
        while (kind := message[at]) == _IS_DEFERRED_CALL:
            _, at = self._perform(message, at)
        if kind == _IS_REPLY:
            return Reply(*_REPLY.unpack_from(message, at))
        if kind == _IS_SITE:  # half of all messages
            assert self.sites is not None, "the tracer was asked for sites"
            tid, callers, inode = _SITE.unpack_from(message, at)
            is_held = self.sites.visit(SiteCall(tid, callers, inode, message[at + _SITE.size :]))
            self._send((is_held, 0, 0, 0, 0, 0, 0))
            return None
        if kind == _IS_SOCKET_CALL:
            result, _ = self._perform(message, at)
        elif kind == _IS_DISK_CALL:
            result = self._report_disk_call(message[at:])
        else:
            self._report_stack(message[at:])
            result = SocketResult()
        address, control = result.address, result.control
        self._send(
            (result.value, result.timeout_ns, result.flags, result.is_partial, len(address), len(control), 0),
            address + control + result.payload,
        )
        return None

    def _perform(self, message: bytes, at: int) -> tuple[SocketResult, int]:
        """Perform the socket call at the offset `at` of a message; return its result and the next item's offset."""
        assert self._sockets is not None, "only a host has simulated sockets"
        kind = message[at]
        (
            operation,
            inode,
            first,
            second,
            done_bytes,
            control_space,
            address_size,
            control_size,
            payload_size,
        ) = _SOCKET_CALL.unpack_from(message, at)
        at += _SOCKET_CALL.size
        control_at = at + address_size
        payload_at = control_at + control_size
        end = payload_at + payload_size
        call = SocketCall(
            operation, inode, first, second, done_bytes, control_space,
            message[at:control_at], message[control_at:payload_at], message[payload_at:end], kind == _IS_DEFERRED_CALL,
        )  # fmt: skip
        return self._sockets.perform(call), end

    def _report_disk_call(self, item: bytes) -> SocketResult:
        assert self.on_disk_call is not None, "the tracer was asked for them"
        *numbers, name = _DISK_CALL.unpack_from(item)
        paths = os.fsdecode(item[_DISK_CALL.size :]).split("\0")
        error, is_held = self.on_disk_call(DiskCall._make((*numbers, call_name(name), *paths)))
        # All results share one layout. For a disk call, the field `is_partial` means that the thread is held.
        return SocketResult(error, is_partial=is_held)

    def _report_stack(self, item: bytes) -> None:
        reason, *registers, size = _STACK.unpack_from(item)
        end = _STACK.size + size
        stack = Stack._make((*registers, item[_STACK.size : end], item[end:]))
        if reason == _HELD_THREAD and self.sites is not None:
            self.sites.on_held(stack)
        else:
            self.on_stack(stack, reason)

    def _send(self, fields: tuple[int, ...], data: bytes = b"") -> None:
        """Send a request or a result, preceded by the changes of sockets. Many changes take extra messages."""
        changes = b""
        for change in self._sockets.take_changes() if self._sockets is not None else ():
            if len(changes) + len(change) > CHANGES_BYTES_MAX:
                self._socket.send(_HEADER.pack(len(changes), 1, *fields) + changes, socket.MSG_NOSIGNAL)
                changes = b""
            changes += change
        self._socket.send(_HEADER.pack(len(changes), 0, *fields) + changes + data, socket.MSG_NOSIGNAL)

    def close(self) -> None:
        """Make the tracer kill the program and exit."""
        self._socket.close()
        self.tracer_end.close()
