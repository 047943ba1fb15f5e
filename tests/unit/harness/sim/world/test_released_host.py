"""The methods of `Host` that 0.1.0 and 0.2.0 had."""

import asyncio
import signal
from unittest import mock

import pytest

import splitbrain
from splitbrain.harness.sim.world.host import current_process


def with_running_host(check):
    def scenario(sim):
        host = sim.node("n1", lambda host: asyncio.Event().wait())

        async def test():
            await asyncio.sleep(1)
            await check(sim, host)

        return test

    result = splitbrain.run_scenario(scenario, seed=1)
    assert result.valid == "valid", result


@pytest.mark.parametrize(
    ("args", "keywords", "how"),
    [
        ((None,), {}, "exited"),
        ((3,), {}, "exited with 3"),
        ((), {"code": 3}, "exited with 3"),
        ((), {"error": SystemExit(0)}, "exited"),
    ],
)
def test_exit_takes_a_code_or_an_exception(args, keywords, how):
    async def check(sim, host):
        host.exit(host.process, *args, **keywords)
        assert host.exits == [how]

    with_running_host(check)


def test_a_child_is_adopted_found_and_ended():
    async def check(sim, host):
        child = mock.Mock()
        process = host.adopt(child)
        assert host.process_of(process.pid) is process
        assert host.context(process)[current_process] is process
        host.end_child(process, 4)
        child.ended.assert_called_once_with(4)
        assert host.process_of(process.pid) is None

    with_running_host(check)


def test_signals_and_callbacks_reach_the_process():
    async def check(sim, host):
        calls = []
        host.after_disk(host.process, calls.append, 1)
        assert calls == [1]
        assert host.is_fatal(host.process, signal.SIGTERM)
        assert not host.is_fatal(host.process, signal.SIGCHLD)
        host.take_signal(host.process, signal.SIGTERM)
        assert host.exits == ["ended by SIGTERM"]

    with_running_host(check)
