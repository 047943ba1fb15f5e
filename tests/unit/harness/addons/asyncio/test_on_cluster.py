"""`splitbrain.simulate(system=...)` with the simulated Raft store."""

from __future__ import annotations

import asyncio
import contextlib
import signal

import pytest

import splitbrain
from splitbrain.harness.addons.asyncio.simulate import SimulationFailed
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.history import workload


def on_raft(store, **settings):
    return splitbrain.simulate(system="raft", cluster="sim", store=str(store), **settings)


@pytest.mark.integration
def test_a_test_asks_a_cluster_under_faults(tmp_path):
    @on_raft(tmp_path, seeds=3, faults=["kill", "partition"])
    async def test(sim):
        assert len(sim.nodes) == 3
        await sim.ask("write", "x", 1)
        await asyncio.sleep(10)

        async def read():
            return await sim.ask("read", "x")

        assert await sim.eventually(read, within=20) == 1
        assert await sim.ask("cas", "x", [2, 3]) is False
        assert await sim.ask("cas", "x", [1, 3]) == [1, 3]

    test()


def test_the_history_has_to_fit_the_model(tmp_path):
    @on_raft(tmp_path, seeds=60, faults=["partition"], bug="abandoned-reported-done", time_limit_s=10)
    async def test(sim):
        async def client(number):
            for count in range(30):
                writes = count % 2
                with contextlib.suppress(splitbrain.Refused, TimeoutError):
                    await sim.ask(
                        "write" if writes else "read", "x", 100 * number + count if writes else None
                    )
                await asyncio.sleep(0.1)

        await asyncio.gather(*map(client, range(5)))

    with pytest.raises(SimulationFailed, match="invalid: not linearizable") as caught:
        test()
    assert f"stored in {tmp_path}" in "\n".join(caught.value.__notes__)


def test_what_the_test_raises_is_raised(tmp_path):
    @on_raft(tmp_path)
    async def test(sim):
        await sim.ask("write", "x", 1)
        found = await sim.ask("read", "x")
        raise ValueError(found)

    with pytest.raises(ValueError, match="1"):
        test()


@pytest.mark.integration
def test_each_fault_that_did_nothing_fails_the_test(tmp_path):
    @on_raft(tmp_path, faults=["kill"])
    async def over(sim):
        await sim.ask("write", "x", 1)

    with pytest.raises(SimulationFailed, match=r"fault kill had no effect .*: the test ended before"):
        over()

    @on_raft(tmp_path, faults=["pause", "power-loss", "partition"], seeds=2, fault_interval_s=1.0)
    async def quiet(sim):
        await sim.ask("write", "x", 1)
        await asyncio.sleep(5)

    with pytest.raises(
        SimulationFailed, match="2 seeds: the test made no request after it was injected"
    ) as caught:
        quiet()
    assert {line.split()[1] for line in str(caught.value).splitlines()} == {
        "pause",
        "power-loss",
        "partition",
    }

    @on_raft(tmp_path, faults=["pause", "partition"], fault_interval_s=1.0)
    async def asks(sim):
        await asyncio.sleep(15)

        async def read():
            await sim.ask("read", "x")
            return True

        await sim.eventually(read, within=60)

    asks()


def test_faults_that_end_with_an_error_are_no_pass(tmp_path, monkeypatch):
    async def broken(*_args):
        raise RuntimeError("the injector is broken")

    monkeypatch.setattr("splitbrain.harness.run.faults.injector.Injector.start", broken)

    @on_raft(tmp_path, faults=["kill"])
    async def test(sim):
        await asyncio.sleep(15)
        await sim.ask("write", "x", 1)

    with pytest.raises(Exception, match="the injector is broken"):
        test()


def test_ctrl_c_ends_the_tests_and_not_only_this_one(tmp_path):
    seeds = []

    @on_raft(tmp_path, seeds=3)
    async def test(sim):
        seeds.append(1)
        await sim.ask("write", "x", 1)
        signal.raise_signal(signal.SIGINT)
        await asyncio.sleep(5)

    with pytest.raises(KeyboardInterrupt, match=r"stored in .*raft"):
        test()
    assert seeds == [1]


def test_settings_are_of_a_system():
    with pytest.raises(splitbrain.ConfigError, match="nodes: only a test with a `system`"):
        splitbrain.simulate(nodes=3)


def test_a_search_on_a_cluster_is_not_ignored_silently(tmp_path):
    with pytest.warns(UserWarning, match="`search` has no effect"):
        on_raft(tmp_path, search=2)


def test_a_skip_does_not_hide_a_failure_of_its_run(tmp_path, monkeypatch):
    lost = Check("set", "invalid", ("a lost element",), {"anomaly": "lost"})
    monkeypatch.setattr(workload, "evaluate", lambda _run: [lost])

    @on_raft(tmp_path, seeds=1, faults=[])
    async def test(sim):
        await sim.ask("write", "x", 1)
        pytest.skip("not today")

    with pytest.raises((SimulationFailed, pytest.skip.Exception)) as raised:
        test()
    assert "invalid: a lost element" in str(raised.value)
