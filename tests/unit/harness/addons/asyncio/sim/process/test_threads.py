"""Threads of simulated programs: as on a real machine, one at a time, fixed by the seed."""

import asyncio
import concurrent.futures
import contextvars
import queue
import select
import socket
import threading
import time

import pytest

from splitbrain.harness.addons.asyncio import scenario as scenarios
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.sim.kernel.unsupported import NotSimulated


def run(test, seed=1, program=None):
    world = World(seed, inline_executor=False)
    if program is not None:
        world.host("n1", program)
    return world.run(test)


def test_other_tasks_run_while_a_thread_is_awaited():
    """The race of a check and an act around `to_thread`, which an executor that runs at once hides."""
    balance = 1

    async def withdraw():
        nonlocal balance
        if balance >= 1:
            await asyncio.to_thread(int)
            balance -= 1

    async def test():
        await asyncio.gather(withdraw(), withdraw())
        return balance

    assert run(test) == -1


def test_a_thread_sleeps_on_virtual_time_beside_the_loop():
    async def test():
        loop = asyncio.get_running_loop()
        sleeping = loop.run_in_executor(None, time.sleep, 100)
        await asyncio.sleep(50)
        was_done = sleeping.done()
        await sleeping
        return was_done, loop.time()

    was_done, end_s = run(test)
    assert not was_done
    assert 100 < end_s < 100.01


def test_threads_speak_through_queues_events_and_futures():
    async def test():
        asked, answers, told = queue.SimpleQueue(), queue.Queue(1), threading.Event()

        def serve():
            while (item := asked.get()) is not None:
                answers.put(item * 2)
            told.set()

        server = threading.Thread(target=serve)
        server.start()
        for number in (1, 2, None):
            asked.put(number)
        found = await asyncio.to_thread(lambda: [answers.get(), answers.get(), told.wait(5)])
        server.join()
        return found, server.is_alive()

    assert run(test) == ([2, 4, True], False)


def test_a_thread_can_ask_the_loop_and_wait_for_the_answer():
    async def later():
        await asyncio.sleep(3)
        return 5

    async def test():
        loop = asyncio.get_running_loop()
        return await asyncio.to_thread(lambda: asyncio.run_coroutine_threadsafe(later(), loop).result(10))

    assert run(test) == 5


def test_a_wait_with_a_timeout_ends_when_it_is_over():
    async def test():
        def wait():
            begun_s = time.monotonic()
            return threading.Event().wait(2), round(time.monotonic() - begun_s, 2)

        return await asyncio.to_thread(wait)

    assert run(test) == (False, 2.0)


def test_a_pool_has_as_many_threads_as_it_was_given_and_ends_with_its_block():
    async def test():
        running, most = 0, 0

        def work():
            nonlocal running, most
            running += 1
            most = max(most, running)
            time.sleep(0.1)
            running -= 1

        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            loop = asyncio.get_running_loop()
            await asyncio.gather(*(loop.run_in_executor(pool, work) for _ in range(6)))
        return most, pool.submit

    most, submit = run(test)
    assert most == 2
    with pytest.raises(RuntimeError, match="after shutdown"):
        submit(int)


def test_a_function_for_an_executor_has_no_loop_and_only_to_thread_hands_on_variables():
    variable = contextvars.ContextVar("variable", default=0)

    async def test():
        variable.set(1)
        loop = asyncio.get_running_loop()
        return (
            await asyncio.to_thread(variable.get),
            await loop.run_in_executor(None, variable.get),
            await asyncio.to_thread(asyncio._get_running_loop),
        )

    assert run(test) == (1, 0, None)


def test_threads_of_a_killed_process_do_nothing_more():
    ticks = []

    async def program():
        def tick():
            while True:
                ticks.append(time.monotonic())
                time.sleep(1)

        threading.Thread(target=tick).start()
        await asyncio.sleep(1000)

    world = World(1, inline_executor=False)
    world.host("n1", program)

    async def test():
        await asyncio.sleep(3.5)
        await world.kill("n1")
        await asyncio.sleep(10)

    before = threading.active_count()
    world.run(test)
    assert len(ticks) == 4
    assert threading.active_count() == before


def test_a_paused_process_has_paused_threads():
    ticks = []

    async def program():
        await asyncio.to_thread(lambda: [(ticks.append(1), time.sleep(1)) for _ in range(100)])

    world = World(1, inline_executor=False)
    world.host("n1", program)

    async def test():
        await asyncio.sleep(2.5)
        await world.pause("n1")
        await asyncio.sleep(50)
        assert len(ticks) == 3
        await world.resume("n1")
        await asyncio.sleep(1.5)
        assert 4 <= len(ticks) <= 5

    world.run(test)


def test_the_same_seed_gives_the_same_order_of_threads_and_others_give_others():
    async def test():
        order = []
        await asyncio.gather(*(asyncio.to_thread(order.append, number) for number in range(6)))
        return tuple(order)

    assert run(test, 3) == run(test, 3)
    assert len({run(test, seed) for seed in range(12)}) > 3


def test_a_loop_that_waits_for_a_thread_that_waits_is_refused_with_the_line():
    async def test():
        threading.Event().wait()

    with pytest.raises(NotSimulated, match=r"the event loop waits for a thread.*test_threads.py:\d+"):
        run(test)


def test_what_a_thread_raises_is_told():
    async def test():
        threading.Thread(target=lambda: 1 / 0).start()
        await asyncio.sleep(1)

    found = scenarios.run(lambda _sim: test, 1)
    assert found.valid == "valid"
    assert "ZeroDivisionError" in found.notes[0]


def test_locks_made_in_a_run_work_after_it():
    async def make():
        return threading.Lock(), threading.RLock(), threading.Event()

    lock, again, event = run(make)
    with lock, again, again:
        assert not lock.acquire(timeout=0.01)
    threading.Thread(target=event.set).start()
    assert event.wait(10)


def test_a_server_that_blocks_and_selects_runs_in_a_thread():
    """As servers do that know nothing of asyncio: they wait for long, and it takes no time."""

    def serve():
        with socket.socket() as listening:
            listening.bind(("0.0.0.0", 80))
            listening.listen()
            client, _ = listening.accept()
            with client:
                ready, _, _ = select.select([client], [], [])
                asked = client.recv(1, socket.MSG_PEEK) + client.recv(100)
                client.sendall(asked if ready == [client] else b"?")

    async def test():
        await asyncio.sleep(1)
        reader, writer = await asyncio.open_connection("n1", 80)
        await asyncio.sleep(3000)
        before = asyncio.get_running_loop().events_run
        writer.write(b"abc")
        answer = await reader.read()
        writer.close()
        return answer, before

    async def program():
        await asyncio.to_thread(serve)

    answer, callbacks = run(test, program=program)
    assert answer == b"aabc"
    assert callbacks < 100_000


def test_datagram_sockets_by_hand_tell_where_something_arrived():
    def serve():
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as sock:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
            sock.bind(("::", 80))
            data, [(_, _, place)], _, source = sock.recvmsg(100, 100)
            # Not inet_ntop: PySyncObj replaces it in a process that imports it.
            mapped, ipv4 = place[:12], place[12:16]
            assert mapped == bytes(10) + b"\xff\xff"
            sock.sendmsg([data, b" at ", socket.inet_ntoa(ipv4).encode()], [], 0, source)

    def ask():
        with socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.connect(("n1", 80))
            sock.send(b"hello")
            return sock.recv(100)

    async def test():
        await asyncio.sleep(1)
        return await asyncio.to_thread(ask)

    async def program():
        await asyncio.to_thread(serve)

    assert run(test, program=program) == b"hello at 10.0.0.2"
