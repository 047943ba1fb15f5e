"""What becomes of a user's scenario: the verdict on whatever its test and its programs do."""

import asyncio
import os
import signal
import sys

import pytest

from splitbrain.harness.addons.asyncio import scenario as scenarios
from splitbrain.harness.addons.asyncio.scenario import faults as scenario_faults
from splitbrain.harness.addons.asyncio.scenario.execute import length
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.errors import ConfigError


def ran(program, test, **options):
    def scenario(sim):
        sim.node("n1", program)
        return test

    return scenarios.run(scenario, 1, **options)


async def idle(_host):
    await asyncio.sleep(1000)


async def a_second():
    await asyncio.sleep(1)


class Own(BaseException):
    """Not caught by `except Exception`."""


@pytest.mark.parametrize(
    "error", [SystemExit(0), SystemExit(3), asyncio.CancelledError(), Own("x"), KeyError("x")]
)
def test_whatever_the_test_raises_is_a_failure(error):
    async def test():
        raise error

    found = ran(idle, test)
    assert found.valid == "invalid"
    assert found.lines[0].startswith(f"the test failed: {type(error).__name__}")


def test_a_program_that_exits_without_an_error_is_a_note_and_no_verdict():
    async def program(_host):
        sys.exit(0)

    found = ran(program, a_second)
    assert (found.valid, found.notes) == ("valid", ("n1 exited",))


def test_a_factory_that_exits_is_a_mistake():
    with pytest.raises(ConfigError, match="the scenario raised SystemExit: 2"):
        scenarios.run(lambda _sim: sys.exit(2), 1)


def test_nothing_is_started_again_where_there_are_no_faults():
    lives = []

    async def program(_host):
        lives.append("begun")

    def scenario(sim):
        lives.clear()  # the seed may run again, see `sim.memory`
        sim.node("n1", program)
        return a_second

    found = scenarios.run(scenario, 1)
    assert (lives, found.notes) == (["begun"], ("n1 exited",))


def test_what_the_simulator_cannot_keep_is_no_verdict_on_the_program(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.addons.asyncio.sim.world.host.INBOX_MAX", 10)

    def scenario(sim):
        async def program(_host):
            while True:
                asyncio.get_running_loop().call_later(0.1, print)
                asyncio.get_running_loop().call_soon(sim.world.hosts["n1"].pause)
                for _ in range(20):
                    asyncio.get_running_loop().call_later(0.2, str)
                await asyncio.sleep(1)

        sim.node("n1", program)
        return a_second

    found = scenarios.run(scenario, 1)
    assert found.valid == "unknown"
    assert found.lines[0].startswith("the run was aborted: more than 10 callbacks wait for n1")


def test_a_refusal_that_the_program_swallows_makes_the_run_unknown():
    async def program(_host):
        try:
            os.system("true")  # noqa: ASYNC221 - refused
        except Exception:  # noqa: BLE001 - as a web framework around every request
            await asyncio.sleep(0)

    found = ran(program, a_second)
    assert found.valid == "unknown"
    assert "n1 caught the error of an unsupported call and continued: a process was made" in found.lines[0]
    assert "test_scenario.py:" in found.lines[0]


@pytest.mark.integration
@pytest.mark.parametrize("length_s", [0.2, 2.0, 60.0])
def test_faults_fit_the_length_of_the_test(length_s):
    """They strike every test before it is over, and some last for seconds."""
    lengths = []

    def scenario(sim):
        for name in ("n1", "n2", "n3"):
            sim.node(name, idle)
        return lambda: asyncio.sleep(length_s)

    for seed in range(12):
        found = scenarios.run(scenario, seed, kinds=["partition"])
        assert found.faults
        assert not any("no fault struck" in note for note in found.notes)
        lengths += fitted_lengths(scenario, seed)
    assert max(lengths) > 1.0
    assert min(lengths) < length_s


def fitted_lengths(scenario, seed):
    world = World(seed)
    for name in ("n1", "n2", "n3"):
        world.host(name, idle)
    events = scenario_faults.fit_faults(world, ["partition"], length(scenario))
    return [(event.stop_ms - event.start_ms) / 1000 for event in events]


def test_a_run_that_no_fault_struck_says_so():
    found = ran(idle, a_second, kinds=["kill"], limit_s=1000.0)
    assert found.valid == "unknown"
    assert found.notes[0] == "no fault was injected: the test was over after 1 s"


@pytest.mark.parametrize(("model", "valid"), [("register", "unknown"), ("etcd-register", "invalid")])
def test_no_model_passes_a_lost_write(model, valid):
    def scenario(sim):
        sim.model = model

        async def test():
            for f, value in (("write", 5), ("read", None)):
                with sim.operation(f, "x", value) as operation:
                    operation.done()

        return test

    found = scenarios.run(scenario, 1)
    assert found.valid == valid


def test_a_failure_under_a_model_that_nobody_set_says_how_to_set_one():
    def scenario(sim):
        async def test():
            with sim.operation("read", "x") as operation:
                operation.done(0)
            with sim.operation("write", "x", 2) as operation:
                operation.done()

        return test

    found = scenarios.run(scenario, 1)
    assert (found.valid, any("set sim.model" in line for line in found.lines)) == ("invalid", True)


def test_a_node_runs_a_program_as_it_is_started_in_production(tmp_path, monkeypatch):
    (tmp_path / "service_of_a_user.py").write_text(
        "import asyncio, signal, sys\n"
        "STARTS = []\n"
        "async def serve():\n"
        "    STARTS.append(1)\n"
        "    stop = asyncio.Event()\n"
        "    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)\n"
        "    await asyncio.start_server(lambda r, w: (w.write(b'%d' % len(STARTS)), w.close()), '0.0.0.0', 80)\n"
        "    await stop.wait()\n"
        "def main():\n"
        "    asyncio.run(serve())\n"
        "    sys.exit(3)\n"
    )
    monkeypatch.syspath_prepend(tmp_path)

    def scenario(sim):
        hosts = [
            sim.node(name, f"service_of_a_user:{what}") for name, what in (("n1", "main"), ("n2", "serve"))
        ]

        async def test():
            for _ in range(2):
                await asyncio.sleep(1)
                for host in hosts:
                    reader, writer = await asyncio.open_connection(host.name, 80)
                    assert await reader.read(9) == b"1"
                    writer.close()
                    host.signal(signal.SIGTERM)
                await asyncio.sleep(1)
                for host in hosts:
                    host.start()

        return test

    found = scenarios.run(scenario, 1)
    assert found.valid == "valid", found.lines
    assert found.notes == ("n1 exited with 3 (2 times)", "n2 exited (2 times)")


@pytest.mark.parametrize("place", ["service", "service:", ":main"])
def test_a_place_without_a_function_is_refused(place):
    with pytest.raises(ConfigError, match="give MODULE:FUNCTION"):
        scenarios.run(lambda sim: sim.node("n1", place), 1)


def recorded(model, *operations):
    """The verdict on operations that follow one another without a pause: f, value, and the answer."""

    def scenario(sim):
        sim.model = model

        async def test():
            for f, value, *answer in operations:
                with sim.operation(f, None, value) as operation:
                    if answer:
                        operation.done(*answer)

        return test

    return scenarios.run(scenario, 1)


def test_a_client_sees_its_own_write_also_without_a_pause():
    assert recorded("etcd-register", ("write", 1, None), ("read", None, 1)).valid == "valid"
    assert recorded("etcd-register", ("write", 1, None), ("read", None, None)).valid == "invalid"


@pytest.mark.parametrize(("seen", "valid"), [(1, "valid"), (7, "invalid")])
def test_the_answer_to_a_transaction_is_checked(seen, valid):
    write, read = [["write", "x", 1]], [["read", "x", None]]
    answers = ("txn", write, "done"), ("txn", read, [["read", "x", seen]])
    assert recorded("multi-register", *answers).valid == valid


def test_a_value_is_recorded_as_it_was_then():
    seen = {}

    def scenario(sim):
        sim.model = "etcd-register"

        async def test():
            for f, value in (("write", 1), ("write", 2), ("read", 1), ("read", 2)):
                seen["n"] = value
                with sim.operation(f, None, seen if f == "write" else None) as operation:
                    operation.done(seen)

        return test

    assert scenarios.run(scenario, 1).valid == "invalid"


def test_operations_that_nobody_answered_or_checked_are_no_silent_pass():
    found = recorded("register", ("write", 1), ("read", None))
    assert (found.valid, found.lines[0][:40]) == ("unknown", "none of the 2 operations was answered, s")
    found = recorded(None, ("write", 1, None), ("read", None, 7))
    assert found.valid == "invalid"
    assert recorded(None, ("write", 1, None), ("read", None, 1)).valid == "valid"
