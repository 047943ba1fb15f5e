"""Prints the results of seeded sequences of calls: `sequences.py KIND FIRST_SEED END_SEED`.

No call blocks, and no result depends on the speed of the machine, so Linux prints the same each time.
"""

import contextlib
import ctypes
import errno
import fcntl
import os
import random
import select
import signal
import socket
import struct
import sys
import termios
import time
from socket import IPPROTO_IP, IPPROTO_IPV6, IPPROTO_TCP, SOL_SOCKET

libc = ctypes.CDLL(None, use_errno=True)
EVENTS = select.POLLIN | select.POLLOUT | select.POLLRDHUP
FIRST_EPHEMERAL_PORT = 32768
HOUR_S = 3600
RWF_DSYNC = 2


def outcome(call, *arguments):
    try:
        return call(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]


def checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), "")
    return result


class IoVector(ctypes.Structure):
    _fields_ = (("base", ctypes.c_char_p), ("length", ctypes.c_size_t))


def write_synchronously(file):
    """Call `pwritev2`, which a Python that was built for an old C library does not offer."""
    return checked(libc.pwritev2(file, ctypes.byref(IoVector(b"x", 1)), 1, ctypes.c_long(0), RWF_DSYNC))


class Sequence:
    """`actions` has the weight of each method. `observe` returns the state after each step."""

    steps = 60

    def __init__(self, seed):
        self.seed, self.rng, self.chosen = seed, random.Random(seed), []

    def pick(self, *choices):
        self.chosen.append(self.rng.choice(choices))
        return self.chosen[-1]

    def run(self):
        for name in self.rng.choices(list(self.actions), self.actions.values(), k=self.steps):
            result = outcome(getattr(self, name))
            print(self.seed, name, *self.chosen, "=", result, "|", self.observe())
            self.chosen.clear()
        self.finish()

    def finish(self):
        pass


class Sockets(Sequence):
    slots = range(4)
    options = (
        (SOL_SOCKET, socket.SO_REUSEADDR), (SOL_SOCKET, socket.SO_KEEPALIVE), (SOL_SOCKET, socket.SO_RCVLOWAT),
        (IPPROTO_IP, socket.IP_TTL), (IPPROTO_IPV6, socket.IPV6_V6ONLY), (IPPROTO_TCP, socket.TCP_KEEPCNT),
        (IPPROTO_IP, 999),
    )  # fmt: skip

    def __init__(self, seed):
        super().__init__(seed)
        self.ports = 2000 + seed % 10_000 * 2, 2001 + seed % 10_000 * 2
        self.families = self.rng.choice([[socket.AF_INET], [socket.AF_INET, socket.AF_INET6]])
        self.sockets = [self.create() for _ in self.slots]
        self.epoll, self.broken_pipes, self.roles = select.epoll(), [], {}
        signal.signal(signal.SIGPIPE, lambda *_: self.broken_pipes.append(1))

    def create(self):
        return socket.socket(self.rng.choice(self.families), self.type | socket.SOCK_NONBLOCK)

    def one(self):
        return self.sockets[self.pick(*self.slots)]

    def has_role(self, sock, role):
        """A TCP socket keeps its first role, and has none after a shutdown: kernels disagree about other uses."""
        return self.type == socket.SOCK_DGRAM or self.roles.setdefault(sock, role) == role

    def put(self, slot, sock):
        self.sockets[slot].close()
        self.sockets[slot] = sock

    def address(self, sock, *, is_own=False):
        if sock.family == socket.AF_INET:
            hosts = ("127.0.0.1", "127.0.0.1", "127.0.0.2", "0.0.0.0")
        else:
            hosts = ("::1", "::ffff:127.0.0.1", *["::"] * is_own)
        return self.pick(*hosts), self.pick(self.ports[0], *self.ports, *[0] * is_own)

    def shown(self, address):
        return address and (address[0], address[1] if address[1] < FIRST_EPHEMERAL_PORT else "ephemeral")

    def observe(self):
        poll = select.poll()
        for sock in self.sockets:
            poll.register(sock, EVENTS)
        events = dict(poll.poll(0))
        return [hex(events.get(sock.fileno(), 0)) for sock in self.sockets], len(self.broken_pipes)

    def finish(self):
        for sock in self.sockets:
            sock.close()
        self.epoll.close()

    def close(self):
        self.put(self.pick(*self.slots), self.create())

    def bind(self):
        sock = self.one()
        sock.bind(self.address(sock, is_own=True))

    def connect(self):
        sock = self.one()
        if self.has_role(sock, "client"):
            sock.connect(self.address(sock))

    def disconnect(self):
        if self.has_role(sock := self.one(), "client"):
            checked(libc.connect(sock.fileno(), bytes(16), 16))

    def shutdown(self):
        sock = self.one()
        self.roles[sock] = "shut down"
        sock.shutdown(self.pick(0, 1, 1, 2, 3))

    def send(self):
        return self.one().send(self.rng.randbytes(self.pick(0, 1, 5)), self.pick(0, socket.MSG_NOSIGNAL))

    def writev(self):
        return os.writev(self.one().fileno(), [b"ab", b"", b"c"][: self.pick(0, 1, 3)])

    def read(self):
        return os.read(self.one().fileno(), self.pick(0, 2, 99))

    def recvmsg(self):
        *result, address = self.one().recvmsg(
            self.pick(1, 3, 99), self.pick(0, 18, 99), self.pick(0, socket.MSG_PEEK, socket.MSG_WAITALL)
        )
        return result, self.shown(address)

    def names(self):
        sock = self.one()
        return self.shown(sock.getsockname()), outcome(lambda: self.shown(sock.getpeername()))

    def error(self):
        return self.one().getsockopt(SOL_SOCKET, socket.SO_ERROR)

    def unread(self):
        return fcntl.ioctl(self.one(), termios.FIONREAD, bytes(4))[0]

    def option(self):
        sock, option = self.one(), self.pick(*self.options)
        return outcome(sock.setsockopt, *option, self.pick(0, 1, 1, 3)), outcome(sock.getsockopt, *option)

    def select(self):
        return [list(map(self.sockets.index, ready)) for ready in select.select(*[self.sockets] * 3, 0)]

    def register(self):
        events = self.pick(select.EPOLLIN, select.EPOLLOUT, EVENTS) | self.pick(0, select.EPOLLONESHOT)
        getattr(self.epoll, self.pick("register", "register", "modify"))(self.one(), events)

    def unregister(self):
        self.epoll.unregister(self.one())

    def epoll_wait(self):
        return sorted(self.epoll.poll(0))

    actions = {
        "close": 3, "bind": 3, "connect": 5, "disconnect": 0.5, "shutdown": 2, "send": 6, "writev": 2, "read": 3,
        "recvmsg": 5, "names": 2, "error": 1, "unread": 1, "option": 3, "select": 1, "register": 3, "unregister": 1,
        "epoll_wait": 3,
    }  # fmt: skip


class Tcp(Sockets):
    type = socket.SOCK_STREAM
    actions = Sockets.actions | {"listen": 2, "accept": 3, "pair": 3, "linger": 1}

    def create(self):
        sock = super().create()
        sock.setsockopt(
            IPPROTO_TCP, socket.TCP_NODELAY, 1
        )  # or data would wait for a delayed acknowledgement
        return sock

    def observe(self):
        for sock in self.sockets:
            sock.setsockopt(IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        return super().observe()

    def listen(self):
        sock = self.one()
        if self.has_role(sock, "listener"):
            sock.listen(99)

    def accept(self, listener=None):
        slot = self.pick(*self.slots)
        sock, address = (listener or self.one()).accept()
        sock.setblocking(False)
        self.put(slot, sock)
        return self.shown(address)

    def pair(self):
        with self.create() as listener:
            listener.setsockopt(SOL_SOCKET, socket.SO_REUSEADDR, self.pick(0, 1))
            listener.bind(("", self.pick(0, *self.ports)))
            listener.listen()
            self.put(self.pick(*self.slots), client := self.create())
            client.connect_ex(
                (
                    "127.0.0.1" if client.family == socket.AF_INET else "::ffff:127.0.0.1",
                    listener.getsockname()[1],
                )
            )
            return self.accept(listener)

    def linger(self):
        self.one().setsockopt(SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", self.pick(0, 1), 0))


class Udp(Sockets):
    type = socket.SOCK_DGRAM
    actions = Sockets.actions | {"sendto": 10, "bind": 8, "connect": 2, "shutdown": 0.5}
    # The numbers are IP_PKTINFO, IP_RECVTTL and UDP_SEGMENT.
    # There is no SO_REUSEADDR: which socket of a shared port gets a datagram is unspecified.
    options = (
        *Sockets.options[1:],
        (IPPROTO_IP, 8),
        (IPPROTO_IP, 12),
        (socket.IPPROTO_UDP, 103),
        (IPPROTO_IPV6, socket.IPV6_RECVPKTINFO),
    )

    def address(self, sock, *, is_own=False):
        """A socket keeps to one version of IP: after a change, Linux sends from a placeholder address."""
        host, port = super().address(sock, is_own=is_own)
        return ("::1", "::ffff:127.0.0.1")[self.seed % 2] if ":" in host and not is_own else host, port

    def sendto(self):
        sock = self.one()
        return sock.sendto(self.rng.randbytes(self.pick(0, 2, 7)), self.address(sock))


class Timers(Sequence):
    """Each timer has either expired many times already, or is hours away."""

    steps = 40
    actions = {
        "set_fd": 4,
        "read_fd": 3,
        "move_fd": 1,
        "close_fd": 1,
        "set_posix": 2,
        "alarm": 1,
        "set_interval": 2,
    }

    def __init__(self, seed):
        super().__init__(seed)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
        self.descriptors, self.posix = [self.create(), self.create()], ctypes.c_void_p()
        checked(libc.timer_create(time.CLOCK_REALTIME, None, ctypes.byref(self.posix)))

    def create(self):
        return checked(libc.timerfd_create(time.CLOCK_REALTIME, os.O_NONBLOCK))

    def setting(self):
        is_absolute = self.pick(0, 1)
        value_s = self.pick(-7, -1, 0, 3, 8) * HOUR_S + is_absolute * (int(time.time()) - HOUR_S // 4)
        return is_absolute, struct.pack(
            "4l", self.pick(0, 2, 5) * HOUR_S, 0, value_s, self.pick(0, 0, 0, 10**9)
        )

    def hours(self, call, *arguments):
        setting = ctypes.create_string_buffer(32)
        checked(call(*arguments, setting))
        return [round(seconds / HOUR_S) for seconds in struct.unpack("4l", setting)[::2]]

    def observe(self):
        time.sleep(0.002)
        return [self.hours(libc.timerfd_gettime, one) for one in self.descriptors]

    def finish(self):
        libc.timer_delete(self.posix)
        for descriptor in self.descriptors:
            os.close(descriptor)

    def set_fd(self):
        return self.hours(libc.timerfd_settime, self.descriptors[self.pick(0, 1)], *self.setting())

    def read_fd(self):
        return struct.unpack("Q", os.read(self.descriptors[self.pick(0, 1)], self.pick(4, 8, 8)))

    def move_fd(self):
        self.descriptors.append(os.dup(self.descriptors[0]))
        os.close(self.descriptors.pop(0))

    def close_fd(self):
        os.close(self.descriptors.pop(0))
        self.descriptors.append(self.create())

    def set_posix(self):
        old = self.hours(libc.timer_settime, self.posix, *self.setting())
        has_fired = signal.sigtimedwait([signal.SIGALRM], 0.005) is not None
        return old, has_fired, libc.timer_getoverrun(self.posix), self.hours(libc.timer_gettime, self.posix)

    def alarm(self):
        return round(signal.alarm(self.pick(0, 2) * HOUR_S) / HOUR_S)

    def set_interval(self):
        which = self.pick(0, 0, 1, 2, 3)
        old = signal.setitimer(which, self.pick(0, 3) * HOUR_S, self.pick(0, 1) * HOUR_S)
        return [round(seconds / HOUR_S) for seconds in (*old, *signal.getitimer(which))]


class Files(Sequence):
    """Observes which times each call changes, and whether they then show the present."""

    steps = 40
    paths = ("a", "b", "d", "d/a")
    actions = {"use": 10, "on_path": 4, "on_paths": 3, "truncate": 1, "chmod": 1, "utime": 2}
    uses = {
        "write": lambda file: os.write(file, b"x"),
        "write nothing": lambda file: os.write(file, b""),
        "pwrite": lambda file: os.pwrite(file, b"x", 3),
        "pwritev": write_synchronously,
        "read": lambda file: os.read(file, 9),
        "ftruncate": lambda file: os.ftruncate(file, 1),
        "fchmod": lambda file: os.fchmod(file, 0o700),
        "futimens": os.utime,
        "fsync": os.fsync,
        "syncfs": lambda file: checked(libc.syncfs(file)),
    }

    def __init__(self, seed):
        super().__init__(seed)
        os.makedirs(f"{seed}/d")
        os.chdir(str(seed))
        self.times = {}
        self.observe()

    def observe(self):
        old, self.times = self.times, {}
        for path in (".", *self.paths):
            with contextlib.suppress(OSError):
                status = os.lstat(path)
                self.times |= {(path, "modified"): status.st_mtime, (path, "changed"): status.st_ctime}
        time.sleep(0.021)  # more than two ticks of the kernel's coarse clock
        return {
            key: "now" if abs(time.time() - at) < 60 else at
            for key, at in self.times.items()
            if at != old.get(key)
        }

    def finish(self):
        os.chdir("..")

    def use(self):
        use, creating = self.uses[self.pick(*self.uses)], os.O_RDWR | os.O_CREAT
        flags = self.pick(
            os.O_RDONLY,
            os.O_PATH,
            creating,
            creating | os.O_TRUNC,
            creating | os.O_SYNC,
            creating | os.O_EXCL,
        )
        file = os.open(self.pick(*self.paths), flags)
        try:
            return use(file)
        finally:
            os.close(file)

    def on_path(self):
        getattr(os, self.pick("mkdir", "rmdir", "unlink", "unlink"))(self.pick(*self.paths))

    def on_paths(self):
        getattr(os, self.pick("rename", "rename", "link", "symlink"))(
            self.pick(*self.paths), self.pick(*self.paths)
        )

    def truncate(self):
        path = self.pick(*self.paths)
        os.truncate(path, os.stat(path).st_size + 1)

    def chmod(self):
        os.chmod(self.pick(*self.paths), 0o700)

    def utime(self):
        os.utime(
            self.pick(*self.paths),
            self.pick(None, (5, 7), (2e9, 2e9)),
            follow_symlinks=self.pick(True, False),
        )


if __name__ == "__main__":
    kind = {one.__name__.lower(): one for one in (Tcp, Udp, Timers, Files)}[sys.argv[1]]
    for number in range(int(sys.argv[2]), int(sys.argv[3])):
        kind(number).run()
    print("end")
