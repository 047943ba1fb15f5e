"""The helpers and their fork server, as real processes. A script stands in for `tc`."""

import asyncio
import os
import signal
import sys

import pytest

from splitbrain.nemesis.linux import helpers, reach, tree
from splitbrain.nemesis.linux.helpers import Helpers
from splitbrain.nemesis.linux.reach import CommandReach, NetworkError

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


@pytest.fixture(autouse=True)
def tc(tmp_path, monkeypatch):
    """This `tc` runs each line as a command of the shell."""
    (tmp_path / "tc").write_text('#!/bin/sh\nwhile read -r line; do eval "$line"; done\n')
    (tmp_path / "tc").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")


def run(script, python=sys.executable):
    async def main():
        running = Helpers(CommandReach(lambda _node, argv: argv), python)
        try:
            await script(running)
        finally:
            await running.leave_all()

    asyncio.run(main())


def test_one_helper_serves_all_requests_and_ends_with_its_server():
    pids = []

    async def script(running):
        pids.extend(map(int, (await running.ask("n1", "tc", "x=$$\necho $x $PPID")).split()))
        assert await running.ask("n1", "tc", "echo $x") == str(pids[0])
        assert await running.ask("n1", "prober", '{"address": "127.0.0.1", "port": 4, "count": 0}') == "[]"
        pids.extend(tree.members(pids[1]))

    run(script)
    assert len(set(pids)) == 3
    assert not any(map(tree.exists, pids))


def test_an_abandoned_response_is_not_taken_for_the_next(tmp_path):
    async def script(running):
        await running.ask("n1", "tc", "echo")
        for number in range(3):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.01):
                    await running.ask(
                        "n1", "tc", f"n={number}; until [ -e {tmp_path}/go ]; do :; done; echo old"
                    )
        (tmp_path / "go").touch()
        assert await running.ask("n1", "tc", "echo new $n") == "new 0"

    run(script)


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("echo no such qdisc >&2; exit 1", "tc of n1 has failed: no such qdisc"),
        ("kill -9 $$", "tc of n1 has failed: it was killed by signal 9"),
        ("exit 0", "tc of n1 has failed: it has ended"),
        ("kill -9 $PPID", "fork_server: it has ended"),
    ],
)
def test_an_end_is_reported_once_and_then_a_new_helper_starts(command, message):
    async def script(running):
        with pytest.raises(NetworkError, match=message):
            await running.ask("n1", "tc", command)
        assert await running.ask("n1", "tc", "echo again") == "again"

    run(script)


def test_an_end_between_two_requests_is_not_missed():
    async def script(running):
        os.kill(int(await running.ask("n1", "tc", "echo $$")), signal.SIGKILL)
        await asyncio.sleep(0.1)
        with pytest.raises(NetworkError, match="killed"):
            await running.ask("n1", "tc", "echo")

    run(script)


@pytest.mark.parametrize(("command", "has_cleaned_up"), [("echo", True), ("trap 'exit 1' EXIT; echo", False)])
def test_only_a_good_exit_counts_as_a_cleanup(command, has_cleaned_up):
    async def script(running):
        await running.ask("n1", "tc", command)
        assert await running.end("n1", "tc") == has_cleaned_up
        assert not await running.end("n1", "tc")

    run(script)


def test_a_silent_helper_is_killed(monkeypatch):
    async def script(running):
        pid = await running.ask("n1", "tc", "echo $$")
        with monkeypatch.context() as patch:
            patch.setattr(reach, "ANSWER_S_MAX", 0.1)
            with pytest.raises(NetworkError, match=r"silent for 0\.1 s"):
                await running.ask("n1", "tc", "while :; do :; done")
        assert await running.ask("n1", "tc", "echo $$") != pid
        while tree.exists(int(pid)):  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    run(script)


def test_a_server_that_cannot_start_is_named(monkeypatch):
    async def script(running):
        with pytest.raises(NetworkError, match="No module named absent"):
            await running.ask("n1", "tc", "echo")

    monkeypatch.setattr(helpers, "SERVER", "absent")
    run(script)


def test_a_server_without_heartbeats_ends_and_one_with_them_stays(tmp_path, monkeypatch):
    async def script(running):
        await running.ask("n1", "tc", "echo")
        await asyncio.sleep(1.5)
        monkeypatch.setattr(helpers, "BEAT_S", 600)
        await running.ask("n1", "tc", "echo")
        await asyncio.sleep(1.5)
        with pytest.raises(NetworkError, match="fork_server"):
            await running.ask("n1", "tc", "echo")

    python = tmp_path / "python"
    python.write_text(
        f"#!{sys.executable}\nimport {helpers.SERVER} as server\nserver.SILENCE_S = 1\nserver.main()\n"
    )
    python.chmod(0o755)
    monkeypatch.setattr(helpers, "BEAT_S", 0.05)
    run(script, str(python))
