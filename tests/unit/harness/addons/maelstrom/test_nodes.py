"""Maelstrom's nodes on the simulated network: the core, with small nodes that are written for each test."""

import contextlib
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import msgspec
import pytest

import splitbrain
from splitbrain.harness.addons.maelstrom.idle import IdleMonitor, State
from splitbrain.harness.addons.maelstrom.network import MessageNetwork
from splitbrain.harness.addons.maelstrom.services import LinKv, LinTso, LwwKv, SeqKv, serve
from splitbrain.harness.addons.maelstrom.workloads.messages import Message, MistakeError, RpcError, decode
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.report.timeline.cluster import ClusterTimeline
from splitbrain.harness.report.timeline.observer import recorded_events
from splitbrain.harness.seeds import Streams
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import NetworkParams
from splitbrain.harness.store.failure import Failure
from tests.unit.harness.addons.maelstrom.programs import (
    ECHO,
    GOSSIP,
    HEAD,
    READY,
    config_of,
    lines_of,
    results,
    run,
)

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="looks into processes")


# -- the command line -------------------------------------------------------------------------------------------


def test_a_line_of_a_tutorial_works(node):
    program = node(HEAD)
    line = f"test -w broadcast --bin {program} --node-count 25 --time-limit 20 --rate 100 --latency 100"
    config = config_of(*line.split(), "--concurrency", "2n", "--topology", "tree4", "--", "--fast", "a b")
    assert (config.nodes, config.concurrency, config.rate_hz, config.time_limit_s) == (25, 50, 100, 20)
    assert config.workload_options == {"latency": 100.0, "topology": "tree4"}
    assert config.system == f"maelstrom:{program} --fast 'a b'"


@pytest.mark.parametrize(
    ("flags", "said"),
    [
        (("-w", "ecko"), "did you mean echo?"),
        (("--concurrency", "n4"), "concurrency is 'n4'; give a number of clients, or 4n"),
        (("--availability", "most"), "availability is 'most'; give total, or a fraction"),
        (("--nemesis", "partion"), "did you mean 'partition'?"),
    ],
)
def test_a_wrong_flag_is_told(flags, said):
    with pytest.raises(ConfigError, match=said.replace("?", r"\?")):
        config_of("--bin", "x", *flags)


# -- runs -------------------------------------------------------------------------------------------------------


@pytest.mark.integration
def test_a_seed_repeats_itself_and_nothing_is_left(node, tmp_path):
    """Every node writes its process to a file, and none of them is there afterwards."""
    note = f'        open("{tmp_path}/pids", "a").write(f"{{os.readlink(\'/proc/self\')}} ")\n'
    program = node(HEAD, note, READY, GOSSIP)
    flags = ("--loss", 0.1, "--duplicate", 0.1, "--latency", 10, "--latency-dist", "uniform")
    first, again = (run(program, tmp_path, *flags, workload="broadcast", nodes=5) for _ in range(2))
    facts = results(first)["facts"]
    assert first.history_sha256 == again.history_sha256
    assert facts["messages_lost"] > 0 < facts["messages_duplicated"]
    assert facts["messages_per_op"] > 0
    pids = [int(pid) for pid in (tmp_path / "pids").read_text().split()]
    assert len(pids) == 10
    assert not [pid for pid in pids if Path(f"/proc/{pid}").exists()]


@pytest.mark.integration
@pytest.mark.parametrize("clock", ["auto", "real"])
def test_who_was_just_asked_is_not_idle(node, tmp_path, clock):
    """Another processor takes a moment until it runs a node that was woken: time must not go on meanwhile."""
    found = run(node(HEAD, READY, ECHO), tmp_path, "--clock", clock, rate=500)
    result = results(found)
    assert result["ok"] == result["ops"] > 500


def test_messages_between_nodes_are_in_the_story_of_a_stored_run(node, tmp_path):
    program = node(HEAD, READY, GOSSIP)
    found = run(program, tmp_path, "--loss", 0.5, workload="broadcast", nodes=2)
    plan, lines = plans.read(found.directory / "plan.json"), lines_of(found)
    wrong = Failure(None, lines[-1].index, lines[-1].time_ns, "eventual-set")
    told = ClusterTimeline(plan, lines, [wrong], recorded_events(found.directory), ["invalid"]).text()
    assert re.search(r"n\d +to n\d: .*, which is lost", told)
    assert re.search(r"n\d +to n\d: .*, which arrives at \d", told)


def test_a_nemesis_that_never_came_is_no_pass(node, tmp_path):
    """Ten seconds between faults, in a test of one."""
    found = run(node(HEAD, READY, ECHO), tmp_path, "--nemesis", "partition", seconds=1)
    assert found.valid == "unknown"
    assert "fault partition had no effect" in (found.directory / "results.json").read_text()


@pytest.mark.parametrize("clock", ["auto", "real"])
def test_killed_and_paused_nodes_come_back(node, tmp_path, clock):
    program = node(HEAD, READY, ECHO)
    found = run(
        program,
        tmp_path,
        "--nemesis",
        "kill,pause",
        "--nemesis-interval",
        0.3,
        "--clock",
        clock,
        nodes=3,
        rate=60,
    )
    assert found.valid == "valid", found
    errors = {op.error for op in lines_of(found) if op.type == "fail"}
    assert errors <= {"node-is-down", "timeout"}
    assert errors
    assert len(found.faults) > 1


@pytest.mark.system
def test_a_timer_ticks_at_the_pace_of_the_run(node, tmp_path):
    """A gossip each 50 ms of its own clock, for 2 s of the run: about 40 from each of two nodes."""
    beat = """
        import threading
        def beat():
            while True:
                time.sleep(0.05)
                for one in nodes:
                    if one != me: send(one, type="beat")
        threading.Thread(target=beat, daemon=True).start()
"""
    found = run(node(HEAD, READY, beat, ECHO), tmp_path, "--clock", "real", seconds=2)
    assert found.valid == "valid", found
    facts = results(found)["facts"]
    # On a busy machine the clocks of nodes go on while they wait for a processor; that time is counted.
    most = 2 * 20 * (found.sim_seconds + facts["timers_lost_s"] + 1)
    assert 10 < facts["messages_sent"] < most


def test_errors_decide_the_outcome(node, tmp_path):
    """Definite ones are a fail; indefinite ones an info, unless nothing was to be changed."""
    refuse = """
    elif t == "read": reply(type="error", code=13, text="crash")
    elif t == "write": reply(type="error", code=11 if b["value"] % 2 else 13, text="no")
    elif t == "cas": reply(type="error", code=1234, text="own")
"""
    found = run(node(HEAD, READY, refuse), tmp_path, workload="lin-kv", rate=60)
    ends = {(op.f, op.type, op.error) for op in lines_of(found) if op.type in ("ok", "fail", "info")}
    ends = {end for end in ends if end[0] in ("read", "write", "cas")}
    assert ends == {
        ("read", "fail", "crash"),
        ("write", "fail", "temporarily-unavailable"),
        ("write", "info", "crash"),
        ("cas", "info", "error-1234"),
    }


def test_who_asks_a_service_before_it_is_ready_is_answered(node, tmp_path):
    ask = '        send("lin-kv", type="write", key="x", value=1, msg_id=1)\n'
    ready = '    elif t == "write_ok": send("c0", type="init_ok", in_reply_to=1)\n'
    found = run(node(HEAD, ask, ready, ECHO), tmp_path, nodes=1)
    assert found.valid == "valid", found


# -- mistakes of learners ---------------------------------------------------------------------------------------


@pytest.mark.integration
@pytest.mark.parametrize(
    ("parts", "said"),
    [
        (
            (READY, "    else: print(json.dumps(m) * 2)\n"),
            "more than one message on a line; end each with a newline, and hold a lock if several threads print",
        ),
        (
            (READY, '    else: print("hello")\n'),
            "printed 'hello' to standard output, where each line must be",
        ),
        ((READY, '    else: print("[1]")\n'), "a message is an object"),
        ((READY, "    else: sys.exit('I am done')\n"), "exited with exit code 1[^$]*I am done"),
        ((READY, '    else: reply(type="echo")\n'), 'with the type "echo"; the protocol requires "echo_ok"'),
        ((READY, '    else: reply(type="echo_ok")\n'), 'the protocol requires "echo" in "echo_ok"'),
        ((READY, '    else: send(m["src"], type="echo_ok", echo=1)\n'), 'has no "in_reply_to"'),
        (
            (
                READY,
                '    else: send(m["src"], type="echo_ok", echo=b["echo"], in_reply_to=str(b["msg_id"]))\n',
            ),
            "sent no such request, and has no reply to its request with the msg_id [0-9]+; put",
        ),
        (
            (
                READY,
                '    else: send(m["src"], type="echo_ok", echo=b["echo"], in_reply_to=b["msg_id"] + 1)\n',
            ),
            "sent no such request, and has no reply",
        ),
        (
            (READY, '    else: send("n9", type="hi")\n'),
            "no node or service is called 'n9'; there are n0, n1, lin-kv",
        ),
    ],
)
def test_a_broken_protocol_is_one_sentence(node, tmp_path, parts, said):
    found = run(node(HEAD, *parts), tmp_path)
    assert found.valid == "unknown"
    harness = "\n".join(results(found)["checks"]["harness"]["lines"])
    assert re.search(said, harness), harness


@pytest.mark.parametrize(
    ("text", "mode", "said"),
    [
        (HEAD, 0o644, "the file is not executable; run: chmod"),
        (HEAD.replace("\n", "\r\n"), 0o755, r"its first line ends with \\r\\n"),
        ("#!/usr/bin/pythonista\n", 0o755, "its #! line names /usr/bin/pythonista, which does not exist"),
        ("import sys\n", 0o755, "a script needs a first line such as"),
    ],
)
def test_a_program_that_cannot_be_started(node, tmp_path, text, mode, said):
    if mode == 0o644 and os.geteuid() == 0:
        assert os.access(node(text, mode=mode), os.X_OK) is False
    with pytest.raises(ConfigError, match=said):
        run(node(text, mode=mode), tmp_path)


@pytest.mark.parametrize("cluster", ["local", "docker"])
def test_a_real_cluster_is_rejected(node, tmp_path, cluster):
    config = config_of("-w", "echo", "--bin", node(HEAD, READY, ECHO))
    with pytest.raises(ConfigError, match=f"not on cluster '{cluster}'; give --cluster sim"):
        splitbrain.run(msgspec.structs.replace(config, cluster=cluster), store_in=tmp_path / "store")


def test_a_node_that_ends_before_it_is_ready(node, tmp_path):
    with pytest.raises(SetupError, match=r"exited with exit code 1[^$]*no home"):
        run(node(HEAD, "        sys.exit('no home')\n"), tmp_path)


def test_the_first_answer_needs_its_number_as_well(node, tmp_path):
    with pytest.raises(SetupError, match=r'answered "init" with .*; the protocol requires the msg_id'):
        run(node(HEAD, '        send(m["src"], type="init_ok")\n', ECHO), tmp_path)


def test_an_answer_too_many_is_no_harm(node, tmp_path):
    stray = '    if t == "echo": send(m["src"], type="echo_ok", echo=1, in_reply_to=10**6)\n'
    assert run(node(HEAD, READY, stray, ECHO.replace("elif", "if")), tmp_path).valid == "valid"


def test_a_node_that_does_not_answer_what_a_workload_begins_with(node, tmp_path):
    with pytest.raises(SetupError, match=r'did not answer the request "topology" within 5 s'):
        run(node(HEAD, READY), tmp_path, workload="maelstrom:broadcast")


def test_a_line_that_is_no_message():
    assert decode(b'{"dest": "c1", "body": {"type": "x"}}', "n1").src == "n1"
    for line, said in ((b'{"body": {"type": "x"}}', '"dest"'), (b'{"dest": "c1"}', '"body"'), (b"{", "JSON")):
        with pytest.raises(MistakeError, match=said):
            decode(line, "n1")


# -- parts ------------------------------------------------------------------------------------------------------


def test_services_keep_their_word():
    """What each may answer: the newest state, one that is not older than what was seen, or any replica's."""
    lin = LinKv()
    assert serve(lin, "n1", {"type": "read", "key": 1, "msg_id": 3})["code"] == 20
    lin.answer("n1", {"type": "cas", "key": 1, "from": 0, "to": 5, "create_if_not_exists": True})
    assert lin.answer("n2", {"type": "read", "key": 1})["value"] == 5
    for wrong, code in (({"from": 4, "to": 6}, 22), ({"to": 6}, 12)):
        with pytest.raises(RpcError) as refused:
            lin.answer("n1", {"type": "cas", "key": 1, **wrong})
        assert refused.value.code == code
    seq = SeqKv(Streams(1).stream("x"))
    seen = []
    for value in range(200):
        seq.answer("n1", {"type": "write", "key": "x", "value": value})
        assert seq.answer("n1", {"type": "read", "key": "x"})["value"] == value  # one's own writes are seen
        seen.append(serve(seq, "n2", {"type": "read", "key": "x"}).get("value", -1))
    assert seen == sorted(seen)
    assert seen != list(range(200))
    lww = LwwKv(Streams(1).stream("x"))
    lww.answer("n1", {"type": "write", "key": "x", "value": 1})
    reads = [serve(lww, "n1", {"type": "read", "key": "x"}).get("value") for _ in range(200)]
    assert None in reads
    assert set(reads[100:]) == {1}
    tso = LinTso()
    assert [tso.answer("n1", {"type": "ts"})["ts"] for _ in range(3)] == [0, 1, 2]


@pytest.mark.parametrize(
    "update",
    [{"type": "write", "value": 1}, {"type": "cas", "from": 1, "to": 1}, {"type": "cas", "from": 7, "to": 8}],
)
def test_an_update_of_seq_kv_that_changes_nothing_does_not_make_reads_fresh(update):
    reads = set()
    for seed in range(50):
        seq = SeqKv(Streams(seed).stream("x"))
        seq.answer("n1", {"type": "write", "key": "x", "value": 1})
        seq.answer("n2", {"type": "write", "key": "y", "value": 2})
        serve(seq, "n1", {"key": "x", **update})
        reads.add(serve(seq, "n1", {"type": "read", "key": "y"}).get("value"))
    assert reads == {None, 2}


def test_an_earlier_write_to_lww_kv_may_win():
    winners = set()
    for seed in range(50):
        lww = LwwKv(Streams(seed).stream("x"))
        for value in (1, 2):
            lww.answer("n1", {"type": "write", "key": "x", "value": value})
        reads = [serve(lww, "n1", {"type": "read", "key": "x"}).get("value") for _ in range(200)]
        (winner,) = set(reads[100:])
        winners.add(winner)
    assert winners == {1, 2}


@pytest.mark.parametrize(("dest", "times"), [("n1", 0), ("lin-kv", 100)])
def test_no_message_to_or_from_a_service_is_lost_or_comes_twice(dest, times):
    loop, found = SimLoop(), []
    network = MessageNetwork(loop, Streams(3), NetworkParams(0, 2000, 1.0, 1.0), 0, "constant")
    network.reliable = frozenset({"lin-kv"})
    for name in ("n0", dest):
        network.attach(name, lambda src, _one: found.append(src))

    for number in range(100):
        network.send("n0", dest, Message("n0", dest, {"type": "read", "key": number}))
        network.send(dest, "n0", Message(dest, "n0", {"type": "read_ok", "value": number}))
    loop.run_forever()
    assert sorted(found) == sorted([dest, "n0"] * times)


def test_the_fate_of_a_message_is_its_own():
    """Neither the time nor what else is on the link changes it."""

    def arrivals(at_us, others):
        loop = SimLoop()
        network = MessageNetwork(loop, Streams(3), NetworkParams(0, 2000, 0.3, 0.3), 50, "exponential")
        found = []
        network.attach(
            "b", lambda _src, one: one.body["n"] >= 0 and found.append((one.body["n"], loop.now_us - at_us))
        )

        def send():
            for n in range(30):
                if others:
                    network.send("a", "b", decode(b'{"dest": "b", "body": {"type": "x", "n": -1}}', "a"))
                network.send("a", "b", decode(b'{"dest":"b","body":{"type":"x","n":%d}}' % n, "a"))

        loop.post(at_us, send)
        loop.run_forever()
        return sorted(found)

    there = arrivals(1000, others=False)
    assert there == arrivals(77_000, others=True)
    assert len({n for n, _ in there}) < 30 < len(there) + 15


def test_who_waits_is_idle_and_who_has_a_timer_is_not_skipped():
    def state(code):
        with subprocess.Popen(
            [sys.executable, "-S", "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as one:
            one.stdout.readline()
            watch = IdleMonitor(one.pid)
            if not watch.is_available:
                pytest.skip("one may not look into processes here")
            found = State.BUSY
            while found is State.BUSY and "pass" not in code:
                found = watch.current_state()
            watch.close()
            one.send_signal(signal.SIGKILL)
        return found

    say = "import sys, time; print(flush=True); "
    assert state(say + "sys.stdin.read()") is State.WAITS
    assert state(say + "time.sleep(20)") is State.TIMED
    assert state(say + "\nwhile True: pass") is State.BUSY


@pytest.mark.integration
@pytest.mark.parametrize("clock", ["auto", "real"])
def test_nodes_die_with_a_harness_that_is_killed(node, tmp_path, clock):
    note = f'        open("{tmp_path}/pids", "a").write(f"{{os.readlink(\'/proc/self\')}} ")\n'
    program = node(HEAD, note, "        while True: pass\n")
    command = [
        sys.executable,
        "-m",
        "splitbrain.harness.cli",
        "maelstrom",
        "-w",
        "echo",
        "--bin",
        str(program),
    ]
    with subprocess.Popen(
        [*command, "--node-count", "1", "--clock", clock], cwd=tmp_path, stdout=subprocess.DEVNULL
    ) as harness:
        pids = tmp_path / "pids"
        while not (pids.exists() and pids.read_text().endswith(" ")):
            assert harness.poll() is None
            time.sleep(0.02)
        harness.kill()
    command_line = Path(f"/proc/{pids.read_text().strip()}/cmdline")
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        while command_line.read_bytes():  # empty once it has exited, even if init has not reaped it
            time.sleep(0.02)  # the limit of the test ends it if nobody does
