"""Commands that a run no longer waits for are gone with it."""

import asyncio
import gc
import os
import signal
from pathlib import Path

import pytest

from splitbrain.nemesis.linux import children
from splitbrain.nemesis.linux.reach import CommandReach


def running(word):
    """Processes with that word in their command line."""
    found = []
    for entry in Path("/proc").iterdir():
        try:
            if entry.name.isdigit() and word.encode() in (entry / "cmdline").read_bytes().split(b"\0"):
                found.append(entry.name)
        except OSError:
            pass
    return found


# asyncio leaves pipes that it never opened to the interpreter.
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.timeout(60)
@pytest.mark.parametrize("turns", [2, 4, 50])
def test_a_failure_beside_a_command_leaves_no_process(monkeypatch, turns):
    """Also while it is being started: asyncio then waited for ever."""
    monkeypatch.setattr(children, "PIPES_S_MAX", 0.05)
    reach, seconds = CommandReach(lambda _, argv: argv), f"{60 + os.getpid() / 1e7:.7f}"

    async def main():
        task = asyncio.create_task(reach.run("n1", ["sleep", seconds]))
        for _ in range(turns):
            await asyncio.sleep(0)
        assert not task.done()
        raise OSError("another node did not start")

    gc.collect(1)  # so that the objects of this test stay young
    with pytest.raises(OSError, match="another node"):
        asyncio.run(main())
    gc.collect(1)
    assert running(seconds) == []


def test_who_holds_the_pipes_of_a_process_does_not_keep_its_end_waiting():
    pipe = asyncio.subprocess.PIPE

    async def main():
        script = "sleep 30 & echo $!; exec sleep 60"
        process = await children.start("sh", "-c", script, stdin=pipe, stdout=pipe, stderr=pipe)
        holder = int(await process.stdout.readline())
        await children.finish(process)
        os.kill(holder, signal.SIGKILL)  # it still runs
        return process.returncode

    assert asyncio.run(main()) == -signal.SIGKILL


def test_a_process_whose_pipes_are_closed_already_is_ended_too():
    pipe = asyncio.subprocess.PIPE

    async def main():
        process = await children.start(
            "sh", "-c", "exec <&- >&- 2>&-; exec sleep 60", stdin=pipe, stdout=pipe, stderr=pipe
        )
        assert await process.stdout.read() == b""
        await asyncio.sleep(0.05)  # until asyncio has seen the end of all three
        await children.finish(process)
        return process.returncode

    assert asyncio.run(main()) == -signal.SIGKILL
