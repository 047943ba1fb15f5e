"""Prints what calls return in situations that involve waiting, one line for each probe, in any order."""

import ctypes
import errno
import fcntl
import multiprocessing
import os
import select
import signal
import struct
import subprocess
import sys
import termios
import threading
import time
from socket import (
    AF_INET,
    AI_PASSIVE,
    IP_TTL,
    IPPROTO_IP,
    IPPROTO_TCP,
    IPPROTO_UDP,
    MSG_ERRQUEUE,
    MSG_PEEK,
    MSG_WAITALL,
    SHUT_RD,
    SHUT_RDWR,
    SHUT_WR,
    SO_ERROR,
    SO_LINGER,
    SO_RCVLOWAT,
    SO_RCVTIMEO,
    SO_REUSEADDR,
    SO_REUSEPORT,
    SO_SNDTIMEO,
    SOCK_DGRAM,
    SOCK_NONBLOCK,
    SOCK_STREAM,
    SOL_SOCKET,
    TCP_CORK,
    TCP_DEFER_ACCEPT,
    TCP_INFO,
    TCP_KEEPIDLE,
    TCP_MAXSEG,
    TCP_USER_TIMEOUT,
    create_connection,
    getaddrinfo,
    inet_ntoa,
    recv_fds,
    send_fds,
    socket,
    socketpair,
)

libc = ctypes.CDLL(None, use_errno=True)
PROBES = []


def probe(f):
    PROBES.append(f)
    return f


def outcome(f, *a):
    try:
        return f(*a)
    except OSError as error:
        return errno.errorcode[error.errno]


def settle(s=0.1):
    time.sleep(s)


def listener(*opts, port=0):
    s = socket()
    for o in opts:
        s.setsockopt(SOL_SOCKET, o, 1)
    s.bind(("127.0.0.1", port))
    s.listen(64)
    return s


def pair():
    server = listener()
    a = create_connection(server.getsockname())
    return a, server.accept()[0]


def unlistened():
    s = socket()
    s.bind(("127.0.0.1", 0))
    return s


def abort(s):
    s.setsockopt(SOL_SOCKET, SO_LINGER, struct.pack("ii", 1, 0))
    s.close()


def events(s):
    p = select.poll()
    p.register(s, select.POLLIN | select.POLLOUT | select.POLLRDHUP)
    got = sum(mask for _, mask in p.poll(0))
    return [n for n in ("IN", "OUT", "ERR", "HUP", "RDHUP") if got & getattr(select, "POLL" + n)]


def timed(f, *a):
    start = time.monotonic()
    result = outcome(f, *a)
    return result, round(time.monotonic() - start)


def timeval(s):
    return struct.pack("ll", s, 0)


def itimerspec(every, first):
    return struct.pack("4l", *divmod(int(every * 1e9), 10**9), *divmod(int(first * 1e9), 10**9))


def drain(s):
    n = 0
    while isinstance(d := outcome(s.recv, 1 << 20), bytes) and d:
        n += len(d)
    return n, d


@probe
def half_close():
    a, b = pair()
    a.send(b"x")
    a.shutdown(SHUT_WR)
    settle()
    result = events(b), b.recv(9), b.recv(9)
    b.send(b"y")
    b.close()
    settle()
    return result, a.recv(9), a.recv(9), events(a)


@probe
def shutdown_read():
    a, b = pair()
    a.shutdown(SHUT_RD)
    b.send(b"x")
    settle()
    return outcome(a.recv, 9), outcome(a.send, b"y"), b.recv(9)


@probe
def write_after_close():
    a, b = pair()
    b.close()
    settle()
    result = outcome(a.send, b"x")
    settle()
    return result, outcome(a.send, b"x"), outcome(a.recv, 1)


@probe
def recv_after_reset():
    a, b = pair()
    abort(b)
    settle()
    return outcome(a.recv, 1), outcome(a.recv, 1)


@probe
def poll_after_reset():
    a, b = pair()
    abort(b)
    settle()
    return events(a)


@probe
def send_after_reset():
    a, b = pair()
    got = []
    signal.signal(signal.SIGPIPE, lambda *_: got.append("SIGPIPE"))
    abort(b)
    settle()
    return outcome(a.send, b"x"), got


@probe
def state_after_close():
    a, b = pair()
    b.close()
    settle()
    return a.getsockopt(IPPROTO_TCP, TCP_INFO, 1)[0]


@probe
def close_with_unread():
    a, b = pair()
    a.send(b"x")
    settle()
    b.close()
    settle()
    return outcome(a.recv, 1)


@probe
def abort_discards_unsent():
    a, b = pair()
    a.setblocking(False)
    n = 0
    for _ in range(30):
        if isinstance(k := outcome(a.send, bytes(1 << 20)), int):
            n += k
        settle(0.01)
    abort(a)
    settle()
    got, end = drain(b)
    return got < n, end


@probe
def linger_blocks():
    a, _b = pair()
    a.setblocking(False)
    for _ in range(30):
        outcome(a.send, bytes(1 << 20))
        settle(0.01)
    a.setblocking(True)
    a.setsockopt(SOL_SOCKET, SO_LINGER, struct.pack("ii", 1, 2))
    return timed(a.close)


@probe
def rcvtimeo():
    a, _b = pair()
    a.setsockopt(SOL_SOCKET, SO_RCVTIMEO, timeval(1))
    return timed(a.recv, 1)


@probe
def rcvtimeo_accept():
    server = listener()
    server.setsockopt(SOL_SOCKET, SO_RCVTIMEO, timeval(1))
    return timed(server.accept)


@probe
def rcvtimeo_inherited():
    server = listener()
    server.setsockopt(SOL_SOCKET, SO_RCVTIMEO, timeval(1))
    a = create_connection(server.getsockname())
    b = server.accept()[0]
    return timed(b.recv, 1)


@probe
def rcvtimeo_waitall():
    a, b = pair()
    a.setsockopt(SOL_SOCKET, SO_RCVTIMEO, timeval(1))
    b.send(b"x")
    settle()
    return timed(a.recv, 4, MSG_WAITALL)


@probe
def sndtimeo_send():
    a, _b = pair()
    a.setsockopt(SOL_SOCKET, SO_SNDTIMEO, timeval(1))
    while isinstance((result := timed(a.send, bytes(1000)))[0], int):
        pass
    return result


@probe
def sndtimeo_write():
    a, _b = pair()
    a.setsockopt(SOL_SOCKET, SO_SNDTIMEO, timeval(1))
    while (result := timed(libc.write, a.fileno(), bytes(1000), 1000))[0] > 0:
        pass
    return errno.errorcode[ctypes.get_errno()], result[1]


@probe
def user_timeout_zero_window():
    a, _b = pair()
    a.setsockopt(IPPROTO_TCP, TCP_USER_TIMEOUT, 1000)
    return outcome(a.sendall, bytes(30 << 20))


@probe
def small_nonblocking_sends():
    a, _b = pair()
    a.setblocking(False)
    return sum(outcome(a.send, bytes(20)) == 20 for _ in range(1000))


@probe
def reuseport_spreads():
    a = listener(SO_REUSEPORT)
    b = listener(SO_REUSEPORT, port=a.getsockname()[1])
    c = [create_connection(a.getsockname()) for _ in range(20)]
    settle()
    return "IN" in events(a), "IN" in events(b)


@probe
def reuseport_reserved():
    result = socket()
    result.setsockopt(SOL_SOCKET, SO_REUSEPORT, 1)
    result.bind(("127.0.0.1", 0))
    server = listener(SO_REUSEPORT, port=result.getsockname()[1])
    return sum(socket().connect_ex(result.getsockname()) == 0 for _ in range(20))


@probe
def reuseaddr_reserved():
    result = socket()
    result.setsockopt(SOL_SOCKET, SO_REUSEADDR, 1)
    result.bind(("127.0.0.1", 0))
    return outcome(lambda: bool(listener(SO_REUSEADDR, port=result.getsockname()[1])))


@probe
def time_wait():
    server = listener()
    at = server.getsockname()
    a = create_connection(at)
    server.accept()[0].close()
    settle()
    a.close()
    server.close()
    settle()
    return outcome(socket().bind, at)


@probe
def edge_triggered():
    a, b = pair()
    epoll = select.epoll()
    epoll.register(b, select.EPOLLIN | select.EPOLLET)
    a.send(b"xy")
    result = [len(epoll.poll(0.3))]
    b.recv(1)
    result.append(len(epoll.poll(0.3)))
    a.send(b"z")
    return [*result, len(epoll.poll(0.3))]


@probe
def edge_triggered_after_own_send():
    a, b = pair()
    epoll = select.epoll()
    epoll.register(b, select.EPOLLIN | select.EPOLLOUT | select.EPOLLET)
    a.send(b"xy")
    settle()
    epoll.poll(0.3)
    b.recv(1)
    b.send(b"r")
    return [m for _, m in epoll.poll(0.3)]


@probe
def nonblocking_refused():
    u = unlistened()
    s = socket()
    s.setblocking(False)
    result = outcome(s.connect, u.getsockname())
    settle()
    return result, events(s), s.getsockopt(SOL_SOCKET, SO_ERROR), outcome(s.getpeername)


@probe
def send_after_refused():
    u = unlistened()
    s = socket()
    s.setblocking(False)
    outcome(s.connect, u.getsockname())
    settle()
    return outcome(s.send, b"x")


@probe
def recv_after_refused():
    u = unlistened()
    s = socket()
    s.setblocking(False)
    outcome(s.connect, u.getsockname())
    settle()
    return outcome(s.recv, 1)


@probe
def connect_again():
    u = unlistened()
    s = socket()
    result = outcome(s.connect, u.getsockname())
    u.listen()
    return result, outcome(s.connect, u.getsockname())


@probe
def shutdown_wakes_accept():
    server = listener()
    threading.Timer(1, server.shutdown, [SHUT_RDWR]).start()
    return timed(server.accept)


@probe
def shutdown_wakes_recv():
    a, _b = pair()
    threading.Timer(1, a.shutdown, [SHUT_RDWR]).start()
    return timed(a.recv, 1)


@probe
def peek():
    a, b = pair()
    a.send(b"ab")
    settle()
    a.send(b"cd")
    settle()
    return b.recv(9, MSG_PEEK), fcntl.ioctl(b, termios.FIONREAD, bytes(4))[0], b.recv(9)


@probe
def rcvlowat():
    a, b = pair()
    b.setsockopt(SOL_SOCKET, SO_RCVLOWAT, 4)
    a.send(b"ab")
    settle()
    return events(b)


@probe
def sendfile_blocking():
    a, b = pair()
    open("big", "wb").write(bytes(3 << 20))
    threading.Thread(target=drain, args=[b], daemon=True).start()
    f = open("big")
    os.unlink("big")
    return os.sendfile(a.fileno(), f.fileno(), 0, 3 << 20)


@probe
def default_options():
    a, _b = pair()
    return (
        a.getsockopt(IPPROTO_TCP, TCP_MAXSEG) > 0,
        a.getsockopt(IPPROTO_TCP, TCP_KEEPIDLE),
        a.getsockopt(IPPROTO_IP, IP_TTL),
    )


@probe
def unknown_option():
    return outcome(socket().setsockopt, IPPROTO_TCP, 999, 1)


def udp():
    s = socket(AF_INET, SOCK_DGRAM)
    s.bind(("127.0.0.1", 0))
    return s


@probe
def udp_segment():
    a, b = udp(), udp()
    a.setsockopt(IPPROTO_UDP, 103, 1000)
    a.sendto(bytes(3000), b.getsockname())
    return len(b.recv(9999))


@probe
def udp_pktinfo():
    a, b = udp(), udp()
    b.setsockopt(IPPROTO_IP, 8, 1)
    a.sendto(b"x", b.getsockname())
    return len(b.recvmsg(9, 99)[1])


@probe
def udp_burst():
    a, b = udp(), udp()
    for _ in range(100):
        a.sendto(b"x", b.getsockname())
    settle()
    b.setblocking(False)
    return drain(b)


@probe
def interface_address():
    return outcome(
        lambda: inet_ntoa(fcntl.ioctl(socket(AF_INET, SOCK_DGRAM), 0x8915, struct.pack("256s", b"lo"))[20:24])
    )


@probe
def timerfd_count():
    fd = libc.timerfd_create(1, 0)
    libc.timerfd_settime(fd, 0, itimerspec(0.8, 0.8), None)
    settle(2.6)
    return struct.unpack("Q", os.read(fd, 8))[0]


@probe
def timerfd_gettime():
    fd = libc.timerfd_create(1, 0)
    libc.timerfd_settime(fd, 0, itimerspec(0, 5.5), None)
    b = ctypes.create_string_buffer(32)
    libc.timerfd_gettime(fd, b)
    return struct.unpack("4l", b)[2]


@probe
def getitimer():
    signal.setitimer(0, 5)
    return round(signal.getitimer(0)[0])


@probe
def timer_overrun():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
    timer = ctypes.c_void_p()
    libc.timer_create(1, None, ctypes.byref(timer))
    libc.timer_settime(timer, 0, itimerspec(0.8, 0.8), None)
    settle(2.6)
    signal.sigwait([signal.SIGALRM])
    return libc.timer_getoverrun(timer)


@probe
def cpu_timer_while_asleep():
    got = []
    signal.signal(signal.SIGALRM, lambda *_: got.append(1))
    timer = ctypes.c_void_p()
    libc.timer_create(2, None, ctypes.byref(timer))
    libc.timer_settime(timer, 0, itimerspec(0, 0.5), None)
    settle(1)
    return got


@probe
def alarm_interrupts():
    signal.signal(signal.SIGALRM, lambda *_: 0)
    signal.alarm(1)
    return timed(libc.sleep, 5)[1]


@probe
def clock_readings_30000():
    return timed(lambda: len([time.time() for _ in range(30000)]))


@probe
def udp_sends_20000():
    a, b = udp(), udp()
    at = b.getsockname()
    return timed(lambda: len([a.sendto(b"x", at) for _ in range(20000)]))


@probe
def age_of_new_file_days():
    open("f", "w").close()
    return round((time.time() - os.stat("f").st_mtime) / 86400)


@probe
def mtime_advances():
    open("f", "w").close()
    a = os.stat("f").st_mtime
    settle(2)
    os.utime("f")
    return round(os.stat("f").st_mtime - a)


@probe
def uptime_advances():
    def up():
        return float(open("/proc/uptime").read().split()[0])

    a = up()
    settle(1)
    return round(up() - a)


@probe
def fsync_bad_descriptor():
    return outcome(os.fsync, 999), outcome(os.fsync, os.pipe()[0])


def locked(lock):
    if not os.fork():
        f = open("l", "w")
        lock(f, fcntl.LOCK_EX)
        settle(1.2)
        os._exit(0)
    settle(0.2)
    f = open("l", "w")
    return outcome(lock, f, fcntl.LOCK_EX | fcntl.LOCK_NB), timed(lock, f, fcntl.LOCK_EX)


@probe
def flock():
    return locked(fcntl.flock)


@probe
def lockf():
    return locked(fcntl.lockf)


@probe
def exit_status():
    return [
        subprocess.run(["sh", "-c", c]).returncode
        for c in ("exit 3", "kill -9 $$", "kill -SEGV $$", "timeout 1 sleep 5")
    ]


@probe
def stop_and_continue():
    p = subprocess.Popen(["sleep", "0.5"])
    settle()
    p.send_signal(signal.SIGSTOP)
    settle(1)
    result = p.poll()
    p.send_signal(signal.SIGCONT)
    return result, p.wait()


@probe
def inherited_listener():
    server = listener()
    subprocess.Popen(
        [
            sys.executable,
            "-Sc",
            f"import socket; socket.socket(fileno={server.fileno()}).accept()[0].send(b'x')",
        ],
        pass_fds=[server.fileno()],
    )
    at = server.getsockname()
    server.close()
    return create_connection(at).recv(1)


@probe
def passed_descriptor():
    a, b = pair()
    x, y = socketpair()
    send_fds(x, [b"."], [b.fileno()])
    b.close()
    c = socket(fileno=recv_fds(y, 1, 1)[1][0])
    c.send(b"x")
    return a.recv(1), c.getpeername() == a.getsockname()


@probe
def shared_semaphore():
    return timed(multiprocessing.Semaphore(0).acquire, True, 1)


@probe
def inotify():
    fd = libc.inotify_init()
    libc.inotify_add_watch(fd, b".", 0x100)
    threading.Timer(1, lambda: open(f"n{os.getpid()}", "w")).start()
    return timed(lambda: len(os.read(fd, 99)) > 0)


@probe
def pipe_large():
    return len(subprocess.run(["cat"], input=bytes(1 << 20), capture_output=True).stdout)


@probe
def ignored_signal_does_not_shorten_send():
    a, b = pair()
    subprocess.Popen(["sleep", "0.2"])
    reader = threading.Timer(0.6, drain, [b])
    reader.start()
    return a.send(bytes(12 << 20))


@probe
def close_does_not_wake_recv():
    a, b = pair()
    threading.Timer(0.3, os.close, [a.fileno()]).start()
    threading.Timer(1, b.send, [b"x"]).start()
    return timed(a.recv, 1)


@probe
def cork():
    a, b = pair()
    a.setsockopt(IPPROTO_TCP, TCP_CORK, 1)
    a.send(b"x")
    held = events(b)
    a.setsockopt(IPPROTO_TCP, TCP_CORK, 0)
    return held, events(b)


@probe
def defer_accept():
    server = listener()
    server.setsockopt(IPPROTO_TCP, TCP_DEFER_ACCEPT, 9)
    a = create_connection(server.getsockname())
    before = events(server)
    a.send(b"x")
    settle()
    return before, events(server)


@probe
def full_backlog():
    server = listener()
    server.listen(1)
    clients = [socket(type=SOCK_STREAM | SOCK_NONBLOCK) for _ in range(3)]
    return [(one.connect_ex(server.getsockname()), events(one)) for one in clients]


@probe
def splice():
    a, b = pair()
    reader, writer = os.pipe()
    a.send(b"abc")
    return os.splice(b.fileno(), writer, 2), os.splice(reader, b.fileno(), 9), a.recv(9), b.recv(9)


@probe
def nested_epoll():
    a, b = pair()
    inner = select.epoll()
    inner.register(b, select.EPOLLIN)
    before = events(inner)
    a.send(b"x")
    after = events(inner)
    b.close()
    return before, after, events(inner)


@probe
def closed_timerfd_leaves_epoll():
    fd = libc.timerfd_create(1, 0)
    libc.timerfd_settime(fd, 0, itimerspec(0.1, 0.1), None)
    epoll = select.epoll()
    epoll.register(fd)
    os.close(fd)
    return epoll.poll(0.4)


@probe
def signalfd_beside_socket():
    a, b = pair()
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
    fd = libc.signalfd(-1, struct.pack("Q120x", 1 << 13), 0)
    signal.alarm(1)
    selected = select.select([a, fd], [], [])[0] == [fd]
    epoll = select.epoll()
    epoll.register(fd)
    epoll.register(b)
    return selected, sorted(mask for _, mask in epoll.poll()), os.read(fd, 128)[0]


@probe
def signalfd_without_signal():
    """The tracer polls in the program's place, and has a SIGALRM of its own."""
    copies = [libc.signalfd(-1, struct.pack("Q120x", 1 << 13), 0) for _ in range(100)]
    return sum(len(select.select(copies, [], [], 0)[0]) for _ in range(1000))


@probe
def udp_error_queue():
    a = udp()
    a.setsockopt(IPPROTO_IP, 11, 1)
    a.sendto(b"x", ("127.0.0.1", 9))
    return events(a), a.recvmsg(9, 99, MSG_ERRQUEUE), events(a)


@probe
def wildcard_lookup():
    return sorted(one[4] for one in getaddrinfo(None, 80, type=SOCK_STREAM, flags=AI_PASSIVE))


@probe
def affinity():
    os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
    return len(os.sched_getaffinity(0)), outcome(os.sched_setaffinity, 0, [])


@probe
def empty_polls_30000():
    return timed(lambda: len([select.select([], [], [], 0) for _ in range(30000)]))


@probe
def kernel_uuids():
    return len({open("/proc/sys/kernel/random/uuid").read() for _ in range(3)})


@probe
def unknown_clock():
    return outcome(time.clock_gettime, 99)


def run_apart(function):
    if (child := os.fork()) == 0:
        os.mkdir(function.__name__)
        os.chdir(function.__name__)
        os.write(1, f"{function.__name__} {outcome(function)}\n".encode())
        os._exit(0)
    return child


if __name__ == "__main__":
    children = []
    for one in PROBES:
        children.append(run_apart(one))
        settle(0.05)
    for pid in children:
        os.waitpid(pid, 0)
