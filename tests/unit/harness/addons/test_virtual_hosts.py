"""Programs on the hosts of a virtual cluster see sockets, signals and files behave as on Linux."""

import asyncio
import os
import select
import socket
import sys
import textwrap

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.raft.service import RaftService
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.errors import CutShort, Interrupted
from splitbrain.nemesis.target import ClockRule, LinkRule, Meter, Ruleset
from tests.support.hosts import run_on_hosts

HEAD = """
import errno, os, select, signal, struct, threading, time
from socket import *
began = time.monotonic()
def now(): return round(time.monotonic() - began)
def outcome(call, *args):
    try: return call(*args)
    except OSError as error: return errno.errorcode.get(error.errno, type(error).__name__)
def dial(host="n1"): time.sleep(0.1); return create_connection((host.encode(), 80))
def accept(): return create_server(("", 80)).accept()[0]
"""
KEEPALIVE = (
    "s.setsockopt(SOL_SOCKET, SO_KEEPALIVE, 1); "
    "[s.setsockopt(IPPROTO_TCP, name, 2) for name in (TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_KEEPCNT)]"
)
BOTH_WAYS = {("n1", "n2"), ("n2", "n1")}


@pytest.fixture
def run(host_tracer, tmp_path_factory):
    """Run a script on n1 and on n2, with a partition between two times; return their output."""

    def run_scripts(*scripts, partition=(), links=BOTH_WAYS, seed=1, on_open=lambda _: None, **fields):
        def schedule(machines):
            on_open(machines)
            for at_s in partition:
                machines.loop.call_at(at_s, machines.links.control.cut.symmetric_difference_update, links)

        commands = [[sys.executable, "-uSc", HEAD + textwrap.dedent(script)] for script in scripts]
        machines = run_on_hosts(
            host_tracer, tmp_path_factory.mktemp("run"), commands, seed=seed, on_open=schedule, **fields
        )
        assert machines.facts()["preempted_hosts"] == []
        return [machines.log_file(node).read_text().strip() for node in machines.plan.nodes]

    return run_scripts


#: The server, the client, the times at which a partition starts and ends, and what they print.
CASES = {
    "addresses": (
        "s = accept(); print(s.getsockname(), s.getpeername(), s.recvfrom(9), gethostname())",
        "s = dial(); s.send(b'a'); print(s.getsockname(), socket(fileno=os.dup(s.fileno())).family.name)",
        (),
        "('10.0.0.1', 80) ('10.0.0.2', 32768) (b'a', None) n1|('10.0.0.2', 32768) AF_INET",
    ),
    "IPv6 listeners": (
        """
        s = create_server(("::", 80), family=AF_INET6, dualstack_ipv6=True); print(s.accept()[1][0], end=" "); s.close()
        s = create_server(("::", 80), family=AF_INET6); c = dial("::1"); print(s.accept()[1][0]); time.sleep(1)
        """,
        "dial(); print(outcome(dial))",
        (),
        "::ffff:10.0.0.2 ::1|ECONNREFUSED",
    ),
    "a loopback listener is private": (
        """
        s = create_server(("127.0.0.1", 80)); dial("localhost"); time.sleep(1)
        print(outcome(create_server, ("", 80)), outcome(create_server, ("10.0.0.2", 81)))
        """,
        "setdefaulttimeout(5); print(outcome(dial), outcome(dial, 'n9'), outcome(dial, '10.0.0.9'), now())",
        (),
        "EADDRINUSE EADDRNOTAVAIL|ECONNREFUSED gaierror ENETUNREACH 0",
    ),
    "a connect waits in a partition": (
        "accept(); print(now())",
        "setdefaulttimeout(1); print(outcome(dial), end=' '); setdefaulttimeout(None); dial(); print(now())",
        (0, 5),
        "8|TimeoutError 8",
    ),
    "a connect times out": ("accept()", "print(outcome(dial), now())", (0,), "|ETIMEDOUT 127"),
    "data waits in a partition": (
        "print(accept().recv(9), now())", "s = dial(); time.sleep(2); s.send(b'a')", (1, 5), "b'a' 5|",
    ),
    "a user timeout": (
        "accept().recv(9)",
        """
        s = dial(); s.setsockopt(IPPROTO_TCP, TCP_USER_TIMEOUT, 3000); time.sleep(2); s.send(b"a")
        print(outcome(s.recv, 9), now())
        """,
        (1,),
        "|ETIMEDOUT 5",
    ),
    "keepalive ends a connection in a partition": (
        "accept().recv(9)", f"s = dial(); {KEEPALIVE}; print(outcome(s.recv, 9), now())", (5,), "|ETIMEDOUT 10",
    ),
    "keepalive finds a peer that closed in a partition": (
        "s = accept(); time.sleep(2); s.setsockopt(SOL_SOCKET, SO_LINGER, struct.pack('ii', 1, 0))",
        f"s = dial(); {KEEPALIVE}; print(outcome(s.recv, 9), now())",
        (1, 3),
        "|ECONNRESET 4",
    ),
    "retransmissions back off": (
        "print(accept().recv(9), now())", "s = dial(); time.sleep(2.5); s.send(b'a')", (1, 20), "b'a' 28|",
    ),
    "a long message arrives in segments": (
        "s = accept(); sizes = list(iter(lambda: len(s.recv(99999)), 0)); print(sum(sizes), len(sizes) > 9)",
        "s = dial()\nfor _ in range(9): s.send(bytes(5000)); time.sleep(1)",
        (),
        "45000 True|",
    ),
    "TIME_WAIT holds a port for a minute": (
        """
        accept().close()
        while outcome(socket().bind, ("", 80)): time.sleep(0.1)
        print(now())
        """,
        "dial().recv(9)",
        (),
        "60|",
    ),
    "a datagram to a closed port": (
        "", "s = socket(type=SOCK_DGRAM); s.connect(('n1', 53)); s.send(b'a'); print(outcome(s.recv, 9))", (),
        "|ECONNREFUSED",
    ),
    "a receive timeout": (
        "accept().recv(9)",
        "s = dial(); s.setsockopt(SOL_SOCKET, SO_RCVTIMEO, struct.pack('ll', 4, 0)); print(outcome(s.recv, 9), now())",
        (),
        "|EAGAIN 4",
    ),
    "a close with unread data resets": (
        "s = accept(); time.sleep(1); s.send(b'bye'); s.close()",
        "s = dial(); s.send(b'a'); print(s.recv(9), outcome(s.recv, 9))",
        (),
        "|b'bye' ECONNRESET",
    ),
    "a write after the peer's close": (
        "accept()", "s = dial(); print(s.recv(9), s.send(b'a'), time.sleep(1), outcome(s.send, b'a'))", (),
        "|b'' 1 None EPIPE",
    ),
    "a half-close": (
        "s = accept(); s.send(s.makefile('rb').read())",
        "s = dial(); s.send(b'a'); s.shutdown(SHUT_WR); print(s.recv(9), s.recv(9))",
        (),
        "|b'a' b''",
    ),
    "back-pressure": (
        "s = accept(); time.sleep(3); print(s.makefile('rb').read() == bytes(range(251)) * 20_000)",
        "data = bytes(range(251)) * 10_000; print(dial().sendmsg([data, data]), now())",
        (),
        "True|5020000 3",
    ),
    "many tiny writes": (
        "print(len(accept().makefile('rb').read()))",
        "s = dial(); print(sum(os.write(s.fileno(), b'a') for _ in range(1000)))",
        (),
        "1000|1000",
    ),
    "UDP": (
        """
        s = socket(AF_INET, SOCK_DGRAM); s.bind(("", 53))
        while s.recv(9, MSG_PEEK): data, sender = s.recvfrom(9); s.sendto(data.upper(), sender)
        """,
        """
        s = socket(AF_INET, SOCK_DGRAM); s.sendto(b"lost", ("n1", 53)); time.sleep(2)
        s.sendto(b"a", ("n1", 53)); print(s.recvmsg(9)[::3], end=" ")
        s.connect(("n1", 53)); os.write(s.fileno(), b"b"); print(s.recv(9), s.getsockname()[0])
        """,
        (0, 1),
        "|(b'A', ('10.0.0.1', 53)) b'B' 10.0.0.2",
    ),
}  # fmt: skip


@pytest.mark.integration
@pytest.mark.parametrize("case", CASES)
def test_sockets(run, case):
    server, client, partition, expected = CASES[case]
    assert "|".join(run(server, client, partition=partition)) == expected


def test_data_that_passes_a_one_way_partition_is_not_acknowledged(run):
    client = """
    s = dial(); s.setsockopt(IPPROTO_TCP, TCP_USER_TIMEOUT, 3000); time.sleep(2); s.send(b"a")
    print(outcome(s.recv, 9), now())
    """
    assert run("print(accept().recv(9))", client, partition=(1,), links={("n1", "n2")}) == [
        "b'a'",
        "ETIMEDOUT 5",
    ]


@pytest.mark.parametrize(
    "client",
    [
        "time.sleep(2); setdefaulttimeout(1); outcome(dial)",
        "s = dial(); time.sleep(2); s.send(b'a')",
        f"s = dial(); {KEEPALIVE}",
    ],
    ids=["handshake", "acknowledgement", "keepalive"],
)
def test_a_dropped_reply_counts_as_traffic(run, client):
    counts = {}

    def mute_server(machines):
        machines.loop.call_at(1, machines.links.set_rules, Ruleset({("n1", "n2"): LinkRule(blocked=True)}))
        machines.loop.call_at(3, lambda: counts.update(machines.links.met))

    run("s = create_server(('', 80)); time.sleep(4)", f"{client}; time.sleep(4)", on_open=mute_server)
    assert list(counts) == [Meter("n1", "n2")]


@pytest.mark.integration
def test_every_kind_of_sync_takes_time(run):
    script = """
    import ctypes, mmap
    libc, plain = ctypes.CDLL(None), os.open("f", os.O_RDWR | os.O_CREAT)
    vector, RWF_SYNC = (ctypes.c_char_p * 2)(b"x", 1), 4  # some builds of Python lack the flags of os.pwritev
    for call in (
        lambda: os.write(plain, b"x"), lambda: libc.sync_file_range(plain, 0, 0, 2),
        lambda: os.write(os.open("f", os.O_RDWR | os.O_SYNC), b"x"), lambda: os.fdatasync(plain),
        lambda: os.pwrite(os.open("f", os.O_RDWR | os.O_DSYNC), b"x", 0), lambda: mmap.mmap(plain, 1).flush(),
        lambda: libc.pwritev2(plain, vector, 1, 0, RWF_SYNC), lambda: libc.sync_file_range(plain, 0, 0, 7),
    ):
        before = time.monotonic_ns(); call(); print(int(time.monotonic_ns() - before > 40_000), end="")
    """
    assert run(script) == ["00111111"]


def test_each_host_is_a_machine_of_its_own(run, tmp_path):
    script = f"""
    import fcntl
    open("/tmp/{tmp_path.name}.lock", "x"); open("/var/tmp/{tmp_path.name}.lock", "x")
    address, hardware = (fcntl.ioctl(socket(), request, struct.pack("40s", b"eth0")) for request in (0x8915, 0x8927))
    assert hardware[18:24].hex(":") == open("/sys/class/net/eth0/address").read().strip()
    print(inet_ntoa(address[20:24]), os.getpid(), round(began, 3), open("/proc/sys/kernel/random/boot_id").read())
    """
    first, second = (output.split() for output in run(script, script))
    assert (first[0], second[0]) == ("10.0.0.1", "10.0.0.2")
    assert [a != b for a, b in zip(first, second, strict=True)] == [True] * 4


def test_a_directory_that_a_command_names_keeps_the_nodes_changes_apart(run, tmp_path):
    def restart_later(machines):
        machines.loop.call_at(5, machines.hosts["n1"].kill)
        machines.loop.call_at(7, asyncio.ensure_future, machines.start("n1"))

    script = f"""
    os.chdir("{tmp_path}")
    if not os.path.exists("new"): time.sleep(1); open("new", "w").write(str(os.stat(".").st_dev)); time.sleep(99)
    print(round(time.time() - os.stat("new").st_mtime), open("new").read() == str(os.stat(".").st_dev))
    """
    assert run(script, on_open=restart_later) == ["6 True"]
    assert not (tmp_path / "new").exists()


def test_a_restart_keeps_file_times_and_changes_the_process_id(run):
    def restart_later(machines):
        machines.loop.call_at(5, machines.hosts["n1"].kill)
        machines.loop.call_at(7, asyncio.ensure_future, machines.start("n1"))

    script = """
    if not os.path.exists("pid"): open("pid", "w").write(str(os.getpid())); time.sleep(99)
    print(round(time.time() - os.stat("pid").st_mtime), os.path.exists("/proc/" + open("pid").read()))
    """
    assert run(script, on_open=restart_later) == ["7 False"]


def test_a_wait_for_the_wall_clock_follows_a_jump(run):
    def jump_later(machines):
        machines.loop.call_at(1, machines.hosts["n1"].clock.set_rule, ClockRule(offset_ms=20_000))
        machines.loop.call_at(1, machines.hosts["n1"].wake, 0)

    script = """
    import ctypes
    ctypes.CDLL(None).clock_nanosleep(0, 1, struct.pack("ll", int(time.time()) + 30, 0), None); print(now())
    """
    assert run(script, on_open=jump_later) == ["10"]


@pytest.mark.integration
def test_the_log_of_calls_does_not_change_the_run(run, monkeypatch):
    script = """
    def work(name):
        for _ in range(20): os.write(os.pipe()[1], b"x"); print(name, time.monotonic_ns())
    for name in "abc": threading.Thread(target=work, args=name).start()
    outcome(os.fsync, 999)
    """
    plain, opened = run(script), []
    monkeypatch.setenv("SPLITBRAIN_LOG_CALLS", "1")
    assert run(script, on_open=opened.append) == run(script, on_open=opened.append) == plain
    first, second = (machines.log_file("n1").with_suffix(".calls").read_text() for machines in opened)
    assert first == second
    assert "/0 fsync = -9\n" in first


def test_only_a_signal_with_a_handler_interrupts_a_wait(run):
    script = """
    lock = threading.Lock(); lock.acquire(); idle = os.pipe()[0]
    signal.signal(signal.SIGALRM, lambda *_: os.close(-1))
    for wait in (lambda: time.sleep(3), lambda: select.poll().poll(3000), lambda: select.epoll().poll(3),
                 lambda: select.select([idle], [], [], 3), lambda: lock.acquire(timeout=3)):
        began = time.monotonic(); os.posix_spawnp("sleep", ["sleep", "1"], {}); wait(); print(now(), end="")
        signal.alarm(1); outcome(wait); print(now(), end=" ")
    signal.alarm(1); outcome(os.read, idle, 1); signal.alarm(1); outcome(dial, "n2"); print(now())
    """
    assert run(script, "", partition=(0,))[0] == "34 34 34 34 34 6"


@pytest.mark.integration
def test_the_seed_determines_threads_syncs_and_randomness(run):
    script = """
    order = []
    def work(name):
        for _ in range(30): os.urandom(1); order.append(name)
    threads = [threading.Thread(target=work, args=name) for name in "abc"]
    for thread in threads: thread.start()
    for thread in threads: thread.join()
    file = open("log", "w"); before = time.monotonic_ns(); os.fsync(file)
    print("".join(order), time.monotonic_ns() - before, hash("a"), open("/dev/urandom", "rb").read(8).hex())
    """
    first, again, other = (run(script, seed=seed)[0].split() for seed in (1, 1, 2))
    assert first == again
    assert [a != b for a, b in zip(first, other, strict=True)] == [True] * 4


@pytest.mark.parametrize("caller", ["replace()", "threading.Thread(target=replace).start(); time.sleep(9)"])
def test_any_thread_may_replace_a_program_that_has_others(run, caller):
    script = f"""
    def replace(): os.execvp("echo", ["echo", "replaced"])
    threading.Thread(target=time.sleep, args=[9]).start(); {caller}
    """
    assert run(script) == ["replaced"]


@pytest.mark.integration
def test_a_parent_sees_each_exit_at_once(run):
    script = """
    for number in range(60):
        if os.fork() == 0:
            threading.Thread(target=signal.sigwait, args=[[signal.SIGUSR1]]).start()
            threading.Timer(number % 2 / 1000, os._exit, [0]).start(); time.sleep(0.0005); os._exit(0)
        os.wait()
    print(now())
    """
    assert run(script) == ["0"]


def test_a_futex_wakes_a_process_that_maps_it_at_another_address(run):
    script = """
    import ctypes, mmap
    libc = ctypes.CDLL(None); file = libc.memfd_create(b"", 0); os.truncate(file, 64)
    one, other = ((ctypes.c_char * 64).from_buffer(mmap.mmap(file, 64)) for _ in "ab")
    libc.sem_init(one, 1, 0)
    if os.fork() == 0: time.sleep(1); libc.sem_post(other); time.sleep(9)
    libc.sem_wait(one); print(now())
    """
    assert run(script) == ["1"]


@pytest.mark.integration
def test_a_spin_wait_lets_time_pass_and_a_computation_does_not(run):
    script = """
    import ctypes
    libc, lock = ctypes.CDLL(None), (ctypes.c_int * 1)()
    libc.pthread_spin_init(lock, 0); libc.pthread_spin_lock(lock)
    threading.Timer(0.03, libc.pthread_spin_unlock, [lock]).start()
    libc.pthread_spin_lock(lock)
    for count in range(5_000_000): pass
    print(round(time.monotonic() - began, 2))
    """
    assert run(script) == ["0.04"]


@pytest.mark.parametrize("at_s", [0.5, 9], ids=["during the load", "during the cleanup"])
def test_ctrl_c_is_not_lost(host_tracer, tmp_path, at_s):
    from splitbrain.harness.addons.virtual.cluster import VirtualCluster, VirtualMachines  # noqa: PLC0415

    plan = draw(Config(cluster="virtual", faults=(), time_limit_s=1), 1)
    cluster = VirtualCluster(VirtualMachines(plan, RaftService(), tmp_path, host_tracer))
    cluster._loop.start_clock()
    cluster.machines.loop.call_at(at_s, cluster.interrupt)
    cluster.machines.remove = cluster.interrupt
    with pytest.raises(Interrupted):
        cluster.run(lambda: asyncio.sleep(1))


def test_a_host_cannot_reach_a_server_of_this_machine(run):
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert run(f"print(outcome(create_connection, {server.getsockname()}))") == ["ECONNREFUSED"]
        assert select.select([server], [], [], 0)[0] == []


@pytest.mark.integration
@pytest.mark.parametrize(
    ("script", "name"),
    [
        ("socket(AF_INET, SOCK_STREAM, IPPROTO_SCTP)", "socket other than TCP and UDP"),
        (
            "socket(AF_INET, SOCK_DGRAM).setsockopt(IPPROTO_IP, IP_ADD_MEMBERSHIP, bytes(8))",
            "setsockopt to join",
        ),
        ("socket().send(b'a', MSG_OOB)", "send with MSG_OOB"),
        ("import fcntl; fcntl.fcntl(socket(), fcntl.F_SETFL, os.O_ASYNC)", "fcntl"),
        (
            "socket().setsockopt(IPPROTO_TCP, TCP_CONGESTION, b'reno')",
            "setsockopt with level 6 and option 13",
        ),
        ("socket(AF_NETLINK, SOCK_RAW, 4)", "sock_diag"),
        ("import ctypes; assert ctypes.CDLL(None).syscall(425, 1, bytes(120)) >= 0", "io_uring_setup"),
        ("import ctypes; assert ctypes.CDLL(None).syscall(454, 0, 0, 0, 0) >= 0", "futex_wake"),
    ],
)
def test_a_call_that_cannot_be_simulated_is_named(run, script, name):
    with pytest.raises(CutShort, match=f"n1 .*called {name}.*use --cluster local"):
        run(script)


LIST_INTERFACES = """
s = socket(AF_NETLINK, SOCK_RAW)
for kind in 18, 22:  # links, and IPv4 addresses
    s.send(struct.pack("IHHIIB15x", 32, kind, 0x301, 1, 0, AF_INET if kind == 22 else 0))
    while select.select([s], [], [], 0)[0]:
        size = s.recv_into(bytearray(1), 1, MSG_PEEK | MSG_TRUNC)
        data, _, flags, sender = s.recvmsg(4096)
        assert (len(data), flags, sender) == (size, 0, (0, 0))
        print(size, end=" ")
print(len(if_nameindex()))
"""


def test_hosts_see_the_same_kernel_on_every_machine(run):
    version = "print(os.uname().release, open('/proc/sys/kernel/osrelease').read(6), os.stat('/proc/self').st_blksize)"
    interfaces, kernel = run(LIST_INTERFACES, version)
    assert interfaces in ("320 20 124 20 3", "88 20 120 20 1")  # with and without veth
    assert kernel == "5.15.0 5.15.0 4096"


def test_hosts_see_no_control_groups_of_this_machine(run):
    whole = "print(repr(open('/proc/self/cgroup').read()), os.listdir('/sys/fs/cgroup'))"
    parts = "f = os.open('/proc/thread-self/cgroup', 0); print(os.read(f, 3), os.read(f, 9), os.read(f, 9))"
    assert run(whole, parts) == [r"'0::/\n' ['cgroup.controllers']", r"b'0::' b'/\n' b''"]


def test_hosts_of_an_older_plan_see_the_real_kernel(run):
    assert run("print(os.uname().release)", hides_kernel=False) == [os.uname().release]
