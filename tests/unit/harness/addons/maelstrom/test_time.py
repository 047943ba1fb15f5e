"""The clocks, timers and random numbers of Maelstrom nodes, on virtual time and on real time."""

import json
import os
import socket
import subprocess
import threading
import time

import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.workloads.availability import check_answered
from splitbrain.harness.addons.maelstrom import cluster, real_time
from splitbrain.harness.addons.maelstrom import node as node_process
from splitbrain.harness.addons.tracing import find_tracer
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.run.checks.report import node_clock_lines
from splitbrain.harness.store.cluster_facts import Facts
from tests.unit.harness.addons.maelstrom.programs import ECHO, HEAD, READY, lines_of, results, run

#: On real time, the speed of the machine decides whether a request times out.
BOTH_CLOCKS = pytest.mark.parametrize("clock", ["auto", pytest.param("real", marks=pytest.mark.system)])
TICKER = """
        import threading
        def tick():
            while True:
                {wait}
                send(nodes[nodes.index(me) - 1], type="tick")
        threading.Thread(target=tick, daemon=True).start()
"""
#: Each way to wait for 100 ms.
WAITS = {
    "sleep": "time.sleep(0.1)",
    "lock": "threading.Event().wait(0.1)",
    "select": "import select; assert select.select([os.pipe()[0]], [], [], 0.1) == ([], [], [])",
    "poll": "import select; assert select.poll().poll(100) == []",
    "epoll": "import select; assert select.epoll().poll(0.1) == []",
    "signal": "import signal; assert signal.sigtimedwait([signal.SIGUSR1], 0.1) is None",
    "busy": "end = time.monotonic() + 0.1; all(time.monotonic() < end for _ in iter(int, 1))",
    "child": "os.system('sleep 0.1')",
}
#: Timers that do not block; the first argument chooses one, and each expiration sends a message.
TIMERS_C = r"""
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>
static void tick() { dprintf(1, "{\"src\":\"n0\",\"dest\":\"lin-tso\",\"body\":{\"type\":\"ts\",\"msg_id\":1}}\n"); }
int main(int argc, char **argv) {
  struct itimerspec every = {{0, 100000000}, {0, 100000000}};
  long long count;
  timer_t timer;
  dprintf(1, "{\"src\":\"n0\",\"dest\":\"c0\",\"body\":{\"type\":\"init_ok\",\"in_reply_to\":1}}\n");
  signal(SIGALRM, tick);
  if (!strcmp(argv[1], "setitimer")) setitimer(ITIMER_REAL, &(struct itimerval){{0, 100000}, {0, 100000}}, NULL);
  if (!strcmp(argv[1], "posix") && !timer_create(CLOCK_MONOTONIC, &(struct sigevent){
      .sigev_notify = SIGEV_THREAD, .sigev_notify_function = tick}, &timer)) timer_settime(timer, 0, &every, NULL);
  if (!strcmp(argv[1], "timerfd")) {
    int fd = timerfd_create(CLOCK_REALTIME, 0);
    timerfd_settime(fd, 0, &every, NULL);
    while (read(fd, &count, 8) == 8) tick();
  }
  for (;;) pause();
}
"""


@pytest.fixture
def virtual_time():
    if isinstance(reason := find_tracer(), str):
        pytest.skip(reason)


def messages(found):
    return (found.directory / "messages.jsonl").read_bytes()


@pytest.mark.integration
@pytest.mark.usefixtures("virtual_time")
@pytest.mark.parametrize("wait", WAITS)
def test_every_way_to_wait_follows_the_simulator(node, tmp_path, wait):
    program = node(HEAD, READY, TICKER.format(wait=WAITS[wait]))
    facts = results(run(program, tmp_path, nodes=1, seconds=2, rate=0))["facts"]
    assert facts["clock"] == "virtual"
    assert 18 <= facts["messages_sent"] <= 20


@pytest.mark.integration
@pytest.mark.usefixtures("virtual_time")
@pytest.mark.parametrize("timer", ["setitimer", "posix", "timerfd"])
def test_kernel_timers_of_a_static_program_follow_the_simulator(tmp_path, timer):
    program = tmp_path / "timers"
    subprocess.run(
        ["cc", "-static", "-pthread", "-xc", "-o", program, "-"], input=TIMERS_C, text=True, check=True
    )
    found = run(program, tmp_path, "--", timer, nodes=1, seconds=2.05, rate=0)
    assert messages(found).count(b',"ts_ok",') == 20


RACING = """
    elif t == "generate":
        import random, threading, uuid
        def answer(client=m["src"], number=b["msg_id"]):
            time.sleep(random.random() / 50)
            drawn = [random.random(), str(uuid.uuid4()), open("/dev/urandom", "rb").read(4).hex(), hash("x")]
            send(client, type="generate_ok", in_reply_to=number, id=str([*drawn, time.time_ns(), os.getpid()]))
        threading.Thread(target=answer).start()
"""


@pytest.mark.integration
@pytest.mark.usefixtures("virtual_time")
def test_clocks_random_numbers_and_threads_replay_under_faults(node, tmp_path, monkeypatch):
    program = node(HEAD, READY, RACING)

    def history(seed):
        flags = ("--nemesis", "kill,pause,clock", "--nemesis-interval", 0.3, "--seed", seed)
        found = run(program, tmp_path, *flags, workload="unique-ids", rate=60)
        assert found.valid == "valid", found
        return [op.value for op in lines_of(found) if op.type == "ok"], found.history_sha256

    first = history(1)
    monkeypatch.setenv("PADDING", "x" * 999)
    assert history(1) == first
    assert not set(history(2)[0]) & set(first[0])


@pytest.mark.integration
@pytest.mark.usefixtures("virtual_time")
def test_the_time_stamp_counter_replays(node, tmp_path):
    by_counter = """
    elif t == "generate":
        import ctypes, mmap
        code = mmap.mmap(-1, 4096, prot=7); code.write(bytes.fromhex("0f31c3 0f01f9c3"))  # rdtsc, rdtscp
        start = ctypes.addressof(ctypes.c_char.from_buffer(code))
        reply(type="generate_ok", id=[ctypes.CFUNCTYPE(ctypes.c_uint32)(start + at)() for at in (0, 3)])
"""
    first, second = (run(node(HEAD, READY, by_counter), tmp_path, workload="unique-ids") for _ in range(2))
    assert (first.valid, first.history_sha256) == ("valid", second.history_sha256)


@pytest.mark.integration
@pytest.mark.usefixtures("virtual_time")
def test_a_spinning_thread_does_not_freeze_time(node, tmp_path):
    spinning = """
        import threading
        def spin():
            count = 0
            while t != "echo": count += 1
        threading.Timer(0.001, spin).start()
"""
    found = run(node(HEAD, READY, spinning, ECHO), tmp_path, "--availability", "total", nodes=1, rate=5)
    assert found.valid == "valid"
    assert "busy threads were preempted" in node_clock_lines(Facts.of(results(found)["facts"]))[-1]


@pytest.mark.integration
@pytest.mark.usefixtures("virtual_time")
def test_identifiers_from_the_wall_clock_collide_only_under_clock_faults(node, tmp_path):
    by_clock = """
    elif t == "generate":
        time.sleep(0.11)
        reply(type="generate_ok", id=f"{me}-{time.time_ns() // 10**8}")
"""
    program = node(HEAD, READY, by_clock)
    options = {"workload": "unique-ids", "seconds": 40, "rate": 10}
    assert run(program, tmp_path, **options).valid == "valid"
    assert run(program, tmp_path, "--nemesis", "clock", "--nemesis-interval", 2, **options).valid == "invalid"


@pytest.mark.usefixtures("virtual_time")
def test_timer_latency_depends_on_the_seed(node, tmp_path):
    measured = """
    elif t == "generate":
        before = time.monotonic_ns(); time.sleep(0.1)
        reply(type="generate_ok", id=[me, before, time.monotonic_ns() - before])
"""
    found = run(node(HEAD, READY, measured), tmp_path, workload="unique-ids", nodes=5, rate=10)
    slept_ns = [op.value[2] for op in lines_of(found) if op.type == "ok"]
    assert len(set(slept_ns)) > len(slept_ns) / 2
    assert 100e6 < min(slept_ns) < max(slept_ns) < 111e6


@pytest.mark.usefixtures("virtual_time")
def test_a_node_may_sleep_before_it_is_ready_but_not_for_ever(node, tmp_path):
    assert run(node(HEAD, "        time.sleep(5)\n", READY, ECHO), tmp_path).valid == "valid"
    with pytest.raises(SetupError, match='did not answer "init" within 10 s'):
        run(node(HEAD, "        while True: time.sleep(1)\n"), tmp_path)


RELAY = """
    elif t == "echo": send(nodes[nodes.index(me) - 1], type="relay", request=m, padding="x" * {size})
    elif t == "relay": send(m["src"], type="relayed", request=b["request"], size=len(b["padding"]))
    elif b["size"] == {size}:
        request = b["request"]
        send(request["src"], type="echo_ok", in_reply_to=request["body"]["msg_id"], echo=request["body"]["echo"])
"""


@BOTH_CLOCKS
def test_messages_larger_than_a_pipe_arrive_whole(node, tmp_path, clock):
    program = node(HEAD, READY, RELAY.format(size=300_000))
    found = run(program, tmp_path, "--availability", "total", "--clock", clock, rate=4)
    assert found.valid == "valid", found


@pytest.mark.system
@pytest.mark.parametrize("size", [100_000, 160_000, 230_000, 300_000])
def test_a_node_that_empties_its_pipe_between_two_writes_is_not_idle(node, tmp_path, monkeypatch, size):
    state = node_process.NodeProcess.state

    def late_state(process):
        time.sleep(0.005)
        return state(process)

    monkeypatch.setattr(node_process.NodeProcess, "state", late_state)
    program = node(HEAD, READY, RELAY.format(size=size))
    found = run(program, tmp_path, "--availability", "total", "--clock", "real", rate=1)
    assert found.valid == "valid", found


@pytest.mark.system
def test_a_node_that_sleeps_gets_the_rest_of_a_large_message_when_it_wakes(node, tmp_path):
    timer = """
        import threading
        threading.Thread(target=time.sleep, args=[25], daemon=True).start()
"""
    sleepy = """
    elif t == "echo":
        send(me, type="relayed", request=m, size=300_000, padding="x" * 300_000); time.sleep(0.1)
"""
    program = node(HEAD, READY, timer, sleepy, RELAY.format(size=300_000))
    found = run(program, tmp_path, "--availability", "total", "--clock", "real", nodes=1, rate=1)
    assert found.valid == "valid", found


@pytest.mark.integration
@pytest.mark.usefixtures("virtual_time")
def test_a_node_that_calls_a_real_server_waits_for_it_and_the_report_says_so(node, tmp_path):
    def serve_slowly():
        with server.accept()[0] as peer:
            while peer.recv(1):
                time.sleep(0.02)
                peer.sendall(b".")

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=serve_slowly, daemon=True).start()
        connect = f"        import socket; db = socket.create_connection({server.getsockname()}, timeout=4)\n"
        ask = '    elif t == "echo": db.send(b"."); db.recv(1); reply(type="echo_ok", echo=b["echo"])\n'
        found = run(
            node(HEAD, connect, READY, ask), tmp_path, "--availability", 1, nodes=1, seconds=0.5, rate=10
        )
    assert found.valid == "valid", found
    assert "n0 connected to a socket" in "\n".join(node_clock_lines(Facts.of(results(found)["facts"])))


def test_without_a_tracer_a_run_uses_real_time_and_says_so(node, tmp_path, monkeypatch):
    monkeypatch.setattr(cluster, "find_tracer", lambda: "ptrace is forbidden")
    program = node(HEAD, READY, ECHO)
    assert node_clock_lines(Facts.of(results(run(program, tmp_path))["facts"]))[0].startswith(
        "the nodes ran on real time, because ptrace is forbidden"
    )
    with pytest.raises(SetupError, match="clock is 'virtual', but ptrace is forbidden; give auto or real"):
        run(program, tmp_path, "--clock", "virtual")
    with pytest.raises(ConfigError, match="needs nodes on virtual time, but ptrace is forbidden"):
        run(program, tmp_path, "--nemesis", "clock", "--nemesis-interval", 0.3)
    with pytest.raises(ConfigError, match="clock is 'fake'; give auto, virtual, real"):
        run(program, tmp_path, "--clock", "fake")


@pytest.mark.system
@pytest.mark.parametrize("credit_ns", [0, real_time.CREDIT_NS * 100], ids=["during the run", "at its end"])
def test_drifting_timers_withhold_the_message_rate(node, tmp_path, monkeypatch, credit_ns):
    monkeypatch.setattr(real_time, "CREDIT_NS", credit_ns)
    computing = """
    elif t == "echo":
        end = time.monotonic() + 0.04
        while time.monotonic() < end: pass
        reply(type="echo_ok", echo=b["echo"])
"""
    program = node(HEAD, READY, TICKER.format(wait=WAITS["sleep"]), computing, "\n")
    facts = results(run(program, tmp_path, "--clock", "real", seconds=0.3, rate=100))["facts"]
    assert facts["messages_per_op"] is None
    assert "message counts and latencies are unreliable" in node_clock_lines(Facts.of(facts))[-1]


@pytest.mark.integration
@BOTH_CLOCKS
def test_a_node_that_is_slower_than_the_rate_is_valid(node, tmp_path, clock):
    slow = '    elif t == "echo": time.sleep(0.2); reply(type="echo_ok", echo=b["echo"])\n'
    found = run(
        node(HEAD, READY, slow), tmp_path, "--clock", clock, "--availability", "total", seconds=1, rate=200
    )
    assert found.valid == "valid", found


@pytest.mark.integration
@BOTH_CLOCKS
def test_a_node_may_poll_its_input(node, tmp_path, clock):
    polling = """
import select
def requests():
    while True:
        if select.select([0], [], [], 0)[0]: yield from os.read(0, 1 << 16).splitlines()
for line in requests():"""
    program = node(HEAD.replace("\nfor line in sys.stdin:", polling), READY, ECHO)
    found = run(program, tmp_path, "--clock", clock, "--availability", "total", nodes=1, seconds=0.5)
    assert found.valid == "valid", found


@pytest.mark.parametrize("workload", ["broadcast", "lin-kv"])
def test_without_load_the_nodes_run_to_the_time_limit_and_nothing_passes(node, tmp_path, workload):
    idle = '    else: reply(type=t + "_ok")\n'
    found = run(node(HEAD, READY, idle), tmp_path, workload=workload, seconds=7, rate=0)
    assert (found.valid, found.sim_seconds >= 7) == ("unknown", True)


def test_a_request_that_the_end_of_the_run_cut_off_is_no_failure():
    done = [Op(0, 1, 0, "invoke", "echo"), Op(1, 2, 0, "ok", "echo"), Op(2, 3, 0, "invoke", "echo")]
    assert check_answered(History.of(done)).valid == "unknown"
    assert check_answered(History.of(done), share=0.5).valid == "valid"
    assert check_answered(History.of([*done, Op(3, 4, 0, "info", "echo")])).valid == "invalid"


def test_an_interrupted_run_is_unknown(node, tmp_path):
    stall = f"""
    elif t == "echo" and b["msg_id"] > 3:
        import signal; os.kill({os.getpid()}, signal.SIGINT)
        while True: pass
"""
    run(node(HEAD, READY, stall, ECHO), tmp_path, "--availability", "total", nodes=1)
    stored = json.loads((tmp_path / "store" / "latest" / "results.json").read_text())
    assert (stored["interrupted"], stored["valid"]) == (True, "unknown")


@pytest.mark.parametrize("clock", ["auto", "real"])
def test_a_log_is_bounded_and_keeps_its_start_and_end(node, tmp_path, monkeypatch, clock):
    monkeypatch.setattr(node_process, "LOG_BYTES_MAX", 20_000)
    monkeypatch.setattr(node_process, "LOG_BYTES_KEPT", 1_000)
    noisy = """
    elif t == "echo":
        os.write(2, f"{'x' * 3000} {os.fstat(2).st_size}\\n".encode()); reply(type="echo_ok", echo=b["echo"])
"""
    found = run(node(HEAD, READY, noisy), tmp_path, "--clock", clock, nodes=1)
    start, end = (found.directory / "nodes" / "n0.log").read_bytes().split(node_process.LOG_CUT)
    assert len(start) == 1_000
    assert 0 < max(int(line.split()[-1]) for line in end.splitlines()) <= 20_000
