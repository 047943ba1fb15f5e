"""A long timeline keeps the events that led to the failure."""

import asyncio
import contextlib

import pytest

import splitbrain


@pytest.mark.integration
@pytest.mark.parametrize("noise", ["messages", "output"])
def test_an_early_event_that_the_failure_names_outlives_a_long_run(noise):
    async def serve(_host):
        async def on_client(reader, writer):
            while line := await reader.readline():
                if noise == "output":
                    print("handled", len(line), line[-5:])

        await (await asyncio.start_server(on_client, port=7000)).serve_forever()

    @splitbrain.simulate(seeds=1)
    async def test(sim):
        sim.node("n1", serve)
        _, writer = await asyncio.open_connection("n1", 7000)
        with contextlib.closing(writer):
            for number in range(150):
                request = f"UPDATE {'x' * 100} job-7f3a cancelled now" if number == 50 else f"PING {number}"
                writer.write(f"{request}\n".encode())
                await asyncio.sleep(1)
        raise RuntimeError("job-7f3a has no result")

    with pytest.raises(RuntimeError) as raised:
        test()
    (timeline,) = raised.value.__notes__
    assert "lines" in timeline
    assert len(timeline.splitlines()) < 80
    assert "job-7f3a cancelled" in timeline


def test_a_failure_without_faults_says_if_another_seed_passes():
    @splitbrain.simulate(seeds=20)
    async def test(sim):
        order = []
        for name in "ab":
            asyncio.get_running_loop().call_later(1, order.append, name)
        await asyncio.sleep(2)
        if order != ["a", "b"]:
            raise RuntimeError("b was first")

    with pytest.raises(RuntimeError) as raised:
        test()
    assert "passes, so the failure depends on what the seed controls" in raised.value.__notes__[0]
