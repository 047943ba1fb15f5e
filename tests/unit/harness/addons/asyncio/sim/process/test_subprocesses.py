"""Programs that start other Python programs: the same on a real machine and on a simulated host."""

import asyncio
import os
import signal
import subprocess
import sys

import pytest

from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

PIPE = asyncio.subprocess.PIPE
SERVER = """
import asyncio, os, signal, sys

async def main():
    loop, stop = asyncio.get_running_loop(), asyncio.Event()
    loop.add_signal_handler(signal.SIGTERM, stop.set)
    async def answer(reader, writer):
        writer.write((await reader.readline()).upper())
        writer.close()
    server = await asyncio.start_server(answer, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await stop.wait()
    print("stops", sys.argv, __name__, os.environ["WHO"])
    sys.exit(7)

asyncio.run(main())
"""


def on_host(program, seed=1, after=None):
    """What the program gives on a simulated host."""
    results = []

    async def main():
        results.append(await program())
        await asyncio.sleep(100)

    async def test():
        await asyncio.sleep(5)
        if after is not None:
            await after(world.hosts["n1"])
        assert world.hosts["n1"].exits == (["killed"] if after else [])

    world = World(seed, inline_executor=False)
    with world.isolated():
        world.host("n1", main)
        world.run(test)
    return results[0]


def python(code, *args, **options):
    return asyncio.create_subprocess_exec(sys.executable, "-c", code, *args, **options)


async def a_server_takes_sigterm():
    child = await python(SERVER, "an argument", stdout=PIPE, env={**os.environ, "WHO": "child"})
    port = int(await child.stdout.readline())
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"hello\n")
    answer = await reader.read()
    writer.close()
    child.terminate()
    written, _ = await child.communicate()
    return answer, written, child.returncode


async def input_output_and_an_exception():
    code = "import sys; sys.stdout.write(sys.stdin.read()[::-1]); 1 / 0"
    child = await python(code, stdin=PIPE, stdout=PIPE, stderr=PIPE)
    written, told = await child.communicate(b"abc")
    return written, told.splitlines()[-1], child.returncode


async def exit_codes():
    found = []
    deaf = "import os, signal, time; "
    deaf += "signal.signal(15, lambda *_: os.write(1, b'in vain')); os.write(1, b'ready'); time.sleep(900)"
    codes = [
        "pass",
        "raise SystemExit(3)",
        "import sys; sys.exit('no')",
        "import os; os.kill(os.getpid(), 15)",
        deaf,
    ]
    for code in codes:
        child = await python(code, stderr=PIPE, stdout=PIPE)
        if "sleep" in code:
            await child.stdout.read(5)
            child.send_signal(signal.SIGTERM)
            found.append(await child.stdout.read(7))
            child.kill()
        told = await child.stderr.read()
        found.append((await child.wait(), told))
    return found


async def subprocess_in_a_thread():
    def work():
        options = {"capture_output": True, "text": True}
        told = [sys.executable, "-c", "import sys; print(input() * 2, file=sys.stderr)"]
        ran = subprocess.run(told, input="ab", check=False, **options)
        silent = subprocess.call([sys.executable, "-c", "print(1)"], stdout=subprocess.DEVNULL)
        both = subprocess.check_output([sys.executable, "-m", "json.tool", "--compact"], input=b'{"a": 1}')
        child = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(50)"])
        with pytest.raises(subprocess.TimeoutExpired):
            child.wait(0.1)
        child.kill()
        return ran.returncode, ran.stdout, ran.stderr, silent, both, child.wait()

    return await asyncio.to_thread(work)


async def pipes():
    loop, reader = asyncio.get_running_loop(), asyncio.StreamReader()
    here, there = os.pipe()
    os.write(there, b"at once")
    found = [os.read(here, 100)]
    source, _ = await loop.connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), os.fdopen(here, "rb")
    )
    writing, _ = await loop.connect_write_pipe(asyncio.Protocol, os.fdopen(there, "wb"))
    writing.write(b"through the loop")
    writing.close()
    found.append(await reader.read())
    source.close()
    await asyncio.sleep(0)  # the transport closes its file in a callback
    return found


# The programs leave their pipes to the garbage collector.
pytestmark = [
    pytest.mark.usefixtures("unclosed_resources"),
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
]


PROGRAMS = [a_server_takes_sigterm, input_output_and_an_exception, exit_codes, subprocess_in_a_thread, pipes]


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program.__name__)
def test_as_on_a_real_machine(program):
    assert on_host(program) == asyncio.run(program())


def test_a_child_shares_the_disk_and_dies_with_its_host():
    async def program():
        child = await python(
            "import os, time; open('made', 'w').close(); os.sync(); time.sleep(50); open('late', 'w')"
        )
        await asyncio.sleep(1)
        return os.path.exists("made"), child.returncode

    async def kill(host):
        (child,) = host.children
        host.kill()
        await asyncio.sleep(60)
        assert not child.alive
        assert host.files.names() == ["made"]

    assert on_host(program, after=kill) == (True, None)


def test_variables_of_the_environment_belong_to_one_life():
    seen = []

    async def program():
        seen.append(os.environ.get("SPLITBRAIN_TEST"))
        os.environ["SPLITBRAIN_TEST"] = "set by a node"
        await asyncio.sleep(10)

    async def test():
        await asyncio.sleep(1)
        world.hosts["n1"].kill()
        world.hosts["n1"].start()
        await asyncio.sleep(1)
        assert "SPLITBRAIN_TEST" not in os.environ

    world = World(1, inline_executor=False)
    with world.isolated():
        world.host("n1", program)
        world.host("n2", program)
        world.run(test)
    assert seen == [None, None, None]
    assert "SPLITBRAIN_TEST" not in os.environ


@pytest.mark.integration
@pytest.mark.parametrize(
    ("command", "says"),
    [
        (["ls"], "'ls' is not a Python program.*test replaces"),
        ([sys.executable], "without a program"),
    ],
)
def test_what_is_not_python_is_refused_by_file_and_line(command, says):
    async def program():
        with pytest.raises(NotSimulated, match=f"{says}.*{__name__.rpartition('.')[2]}.py:"):
            await asyncio.create_subprocess_exec(*command)

    on_host(program)
