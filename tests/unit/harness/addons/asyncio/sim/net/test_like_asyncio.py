"""Details of asyncio that the tests of public projects rely on, compared with a real loop."""

import asyncio
import socket
from unittest import mock

import pytest

from splitbrain.harness.addons.asyncio import scenario as scenarios
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.sim.kernel.unsupported import NotSimulated


async def socket_pair_after_two_iterations():
    received, (left, right) = [], socket.socketpair()

    class Receiver(asyncio.Protocol):
        def data_received(self, data):
            received.append(data)

    loop = asyncio.get_running_loop()
    transports = [(await loop.create_connection(Receiver, sock=sock))[0] for sock in (left, right)]
    transports[0].write(b"x")
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    for transport in transports:
        transport.close()
    return [*received]


async def errors_of_wrong_arguments():
    loop = asyncio.get_running_loop()
    with socket.socket() as sock:
        calls = (
            loop.create_server(asyncio.Protocol, "localhost", sock=sock),
            loop.create_connection(asyncio.Protocol, "localhost", sock=sock),
            loop.create_unix_server(asyncio.Protocol),
            loop.create_unix_connection(asyncio.Protocol, "path", sock=sock),
        )
        return [*map(repr, await asyncio.gather(*calls, return_exceptions=True))]


@pytest.mark.parametrize("test", [socket_pair_after_two_iterations, errors_of_wrong_arguments])
def test_the_result_is_that_of_a_real_loop(test):
    assert World(seed=1).run(test) == asyncio.run(test())


def test_a_socket_from_before_the_run_is_rejected():
    with socket.socket() as sock, pytest.raises(NotSimulated, match="made before the run"):
        World(seed=1).run(lambda: asyncio.start_server(print, sock=sock))


def test_a_missing_private_attribute_is_named_as_a_difference():
    async def test(_sim):
        asyncio.get_running_loop()._selector.close()

    with pytest.raises(ConfigError, match="private attribute _selector, which the simulator's"):
        scenarios.run(test, 1)


def test_a_failed_assertion_about_time_gets_a_note():
    async def test(_sim):
        await asyncio.sleep(1)
        assert asyncio.get_running_loop().time() > 1

    (note,) = scenarios.run(test, 1).notes
    assert "timers are never late" in note


def test_the_simulator_does_not_use_a_sleep_that_the_test_has_patched():
    async def test(sim):
        with mock.patch("asyncio.sleep") as sleep, pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("localhost", 80)
        assert (sleep.call_count, asyncio.get_running_loop().time() > 0) == (0, True)

    assert scenarios.run(test, 1).valid == "valid"
