"""Programs start as they do in production, with event loops, command lines and standard streams of their own."""

import asyncio
import contextlib
import signal
import sys

import pytest

from splitbrain.harness.addons.asyncio import scenario as scenarios
from splitbrain.harness.addons.asyncio.scenario.observer import ScenarioObserver
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

MAINS = ["run", "runner", "run_forever", "background_loop", "with_anyio", "with_aiohttp", "with_uvicorn"]


async def response_of(node):
    reader, writer = await asyncio.open_connection(node, 7000)
    with contextlib.closing(writer):
        writer.write(b"GET / HTTP/1.0\r\n\r\n")
        return await reader.read(1000) + await reader.read(1000)


def passes(test):
    observer = ScenarioObserver()
    result = scenarios.run(test, 1, watcher=observer)
    assert result.valid == "valid", result.lines
    return [f"{event.source} {event.text}" for event in observer.events]


@pytest.mark.integration
@pytest.mark.parametrize("main", MAINS)
def test_a_program_serves_restarts_and_ends_on_sigterm(main):
    async def test(sim):
        hosts = [sim.node(name, f"tests.support.mains:{main}", args=["I am", name]) for name in ("n1", "n2")]
        for _ in range(2):
            await asyncio.sleep(1)
            for host in hosts:
                assert f"I am {host.name}".encode() in await response_of(host.name)
            hosts[0].kill()
            hosts[0].start()
        hosts[1].signal(signal.SIGTERM)
        await asyncio.sleep(5)
        is_graceful = main in ("run_forever", "with_aiohttp")
        assert hosts[1].exits == ["exited" if is_graceful else "ended by SIGTERM"]

    passes(test)


@pytest.mark.parametrize("spec", ["tests.support.mains", "tests/support/mains.py"])
@pytest.mark.filterwarnings("ignore:.*found in sys.modules:RuntimeWarning")
def test_a_module_runs_as_main_with_its_own_arguments_environment_and_streams(spec, monkeypatch, request):
    monkeypatch.chdir(request.config.rootpath)
    before = sys.argv, sys.stdin, sys.modules["__main__"]

    async def test(sim):
        sim.node("n1", spec, args=["--name", "one"], env={"ROLE": "primary"})
        await asyncio.sleep(1)
        assert await response_of("n1") == b"--name one"

    assert "n1 prints: one primary ''" in passes(test)
    assert (sys.argv, sys.stdin, sys.modules["__main__"]) == before


@pytest.mark.parametrize("options", [{"args": "--name"}, {"args": [7]}, {"env": {"PORT": 80}}])
def test_arguments_that_are_not_strings_are_rejected(options):
    async def test(sim):
        sim.node("n1", "tests.support.mains", **options)

    with pytest.raises(ConfigError, match="give a list and a dict of strings"):
        scenarios.run(test, 1)


def life_cycle():
    steps, loop = [], asyncio.new_event_loop()

    async def step(name):
        await asyncio.sleep(0)
        steps.append((name, asyncio.get_running_loop() is loop, len(asyncio.all_tasks())))

    early = loop.create_task(step("early"))
    asyncio.run(step("other loop"))
    loop.run_until_complete(early)
    loop.call_soon(sys.exit, 3)
    with pytest.raises(SystemExit):
        loop.run_forever()
    loop.call_soon(loop.stop)
    with pytest.raises(RuntimeError, match="stopped before Future completed"):
        loop.run_until_complete(loop.create_future())
    loop.close()
    with pytest.raises(RuntimeError, match="closed"):
        loop.call_soon(print)
    return steps, loop.is_running(), loop.is_closed()


def test_a_loop_has_the_life_cycle_of_a_real_one():
    world = World(seed=1, inline_executor=False)
    assert world.run(lambda: asyncio.to_thread(life_cycle)) == life_cycle()


def test_a_process_sees_only_its_own_tasks():
    async def program(host):
        host.storage["tasks"] = asyncio.all_tasks() - {asyncio.current_task()}
        await asyncio.Future()

    async def test(sim):
        host = sim.node("n1", program)
        await asyncio.sleep(1)
        assert (host.storage["tasks"], asyncio.all_tasks()) == (set(), {asyncio.current_task()})

    passes(test)


def test_a_real_loop_from_before_the_run_is_rejected():
    with contextlib.closing(asyncio.new_event_loop()) as real:
        real.call_soon(real.stop)
        with pytest.raises(NotSimulated, match="real clock"):
            World(seed=1, inline_executor=False).run(lambda: asyncio.to_thread(real.run_forever))
        real._thread_id = None  # since Python 3.13 it still counts as running


def test_uvloop_gets_a_simulated_loop(tmp_path, monkeypatch):
    """With a stand-in: where uvloop is installed, the Raft store of the other tests would use it."""
    (tmp_path / "uvloop.py").write_text("class Loop: pass\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "uvloop", None)
    del sys.modules["uvloop"]

    def main():
        import uvloop  # noqa: PLC0415 - during the run

        with asyncio.Runner(loop_factory=uvloop.Loop) as runner:
            runner.run(asyncio.sleep(600))
            return isinstance(runner.get_loop(), uvloop.Loop), round(runner.get_loop().time())

    assert World(seed=1, inline_executor=False).run(lambda: asyncio.to_thread(main)) == (True, 600)
