"""Which exits of simulated nodes are excused, and which faults count as having had an effect."""

import asyncio
import contextlib
import gzip
import os
import pickle

import pytest

import splitbrain
from splitbrain.nemesis.target import HEALTHY_DISK, DiskRule


class SeatUnavailable(Exception):
    pass


class LockTimeout(Exception):
    pass


class PeerDisconnected(Exception):
    pass


def throw(error):
    raise error


async def idle(host):
    await asyncio.Event().wait()


async def server(host):
    writers = []
    await asyncio.start_server(lambda _, writer: writers.append(writer), port=1)
    await idle(host)


def after_the_peer_was_killed(fail, *, connects=True, delay_s=0):
    async def client(host):
        await asyncio.sleep(0.1)
        if connects:
            reader, _writer = await asyncio.open_connection("server", 1)
            with contextlib.suppress(ConnectionError):
                await reader.read()
        await asyncio.sleep(delay_s)
        fail()

    async def scenario(sim):
        peer = sim.node("server", server)
        sim.node("client", client)
        await asyncio.sleep(1)
        peer.kill()
        await asyncio.sleep(5)

    return splitbrain.run_scenario(scenario, 1)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("fail", "options", "valid"),
    [
        (lambda: pickle.loads(b""), {}, "invalid"),
        (lambda: gzip.decompress(gzip.compress(b"state")[:-9]), {}, "invalid"),
        (lambda: throw(EOFError()), {"delay_s": 1}, "invalid"),
        (lambda: throw(SeatUnavailable()), {"delay_s": 1}, "invalid"),
        (lambda: throw(LockTimeout()), {}, "invalid"),
        (lambda: throw(ConnectionError()), {"connects": False, "delay_s": 2}, "invalid"),
        (lambda: throw(ConnectionError()), {"delay_s": 1}, "valid"),
        (lambda: throw(EOFError()), {}, "valid"),
        (lambda: throw(PeerDisconnected()), {}, "valid"),
        (lambda: throw(TimeoutError()), {}, "valid"),
    ],
)
def test_a_network_error_must_trace_back_to_a_connection(fail, options, valid):
    result = after_the_peer_was_killed(fail, **options)
    assert result.valid == valid
    assert [one.excuse for one in result.record.exits] == ["network" if valid == "valid" else None]


def test_a_kill_does_not_excuse_a_timeout_of_the_next_incarnation():
    async def program(host):
        await asyncio.wait_for(idle(host), 1 if host.exits else None)

    async def scenario(sim):
        node = sim.node("n1", program)
        await asyncio.sleep(1)
        node.kill()
        node.start()
        await asyncio.sleep(2)

    assert splitbrain.run_scenario(scenario, 1).valid == "invalid"


@pytest.mark.parametrize(("writes", "excuses"), [(True, ["disk-error", None]), (False, [None, None])])
def test_a_disk_error_excuses_only_the_incarnation_that_met_it(writes, excuses):
    async def program(host):
        await asyncio.sleep(1)
        if writes:
            with contextlib.suppress(OSError):
                os.write(os.open("state", os.O_WRONLY | os.O_CREAT), b"x")
        raise ValueError("giving up")

    async def scenario(sim):
        node = sim.node("n1", program)
        await sim.world.set_disk("n1", DiskRule(write_error=1.0))
        await asyncio.sleep(2)
        await sim.world.set_disk("n1", HEALTHY_DISK)
        node.start()
        await asyncio.sleep(2)

    result = splitbrain.run_scenario(scenario, 1)
    assert [one.excuse for one in result.record.exits] == excuses
    assert result.valid == "invalid"


async def idle_nodes(sim):
    for name in ("n1", "n2", "n3"):
        sim.node(name, idle)
    await asyncio.sleep(30)


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["disk", "crash", "loss", "partition", "latency", "slow", "kill", "pause"])
def test_a_fault_must_meet_something(kind):
    result = splitbrain.run_scenario(idle_nodes, 1, kinds=[kind])
    assert result.faults
    assert result.valid == ("valid" if kind in ("kill", "pause") else "unknown")


def test_every_kind_of_operation_must_succeed_once():
    async def scenario(sim):
        sim.model = "etcd-register"
        with sim.operation("write", "k", 1) as operation:
            operation.done()
        with sim.operation("read", "k") as operation:
            operation.done(ok=False)

    assert splitbrain.run_scenario(scenario, 1).valid == "unknown"
