"""Open files, locks and links of simulated hosts: programs see what they see on a real disk."""

import asyncio
import contextlib
import fcntl
import io
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

import pytest

from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.sim.kernel.unsupported import NotSimulated


def on_host(program, *args):
    """What the function returns in the event loop of a simulated host."""
    results = []

    async def main():
        results.append(program(*args))
        await asyncio.sleep(1000)

    async def test():
        await asyncio.sleep(500)
        assert world.hosts["n1"].exits == []

    world = World(1, inline_executor=False)
    with world.isolated():
        world.host("n1", main)
        world.run(test)
    return results[0]


def given(place):
    """A directory with files that the program has not written itself."""
    place.mkdir()
    for name in ("a", "b", "c"):
        (place / name).write_text(name)
    (place / "real").mkdir()
    (place / "link").symlink_to("real")
    (place / "other").symlink_to("real")
    return place


def told(call, *args, **options):
    """The error, as the program can show it."""
    try:
        return call(*args, **options)
    except (OSError, ValueError) as error:
        return type(error).__name__, str(error)


def replaced_while_open(here):
    with open(here / "a") as first, open(here / "c") as second:
        os.replace(here / "b", here / "a")
        os.unlink(here / "c")
        (here / "c").write_text("new")
        return first.read(), second.read(), (here / "a").read_text(), (here / "c").read_text()


def linked(here):
    (here / "link/x").write_text("one")
    found = [(here / "real/x").read_text(), (here / "other/x").read_text(), os.readlink(here / "link")]
    os.unlink(here / "other")
    return [*found, sorted(os.listdir(here)), (here / "link").resolve().name, told(os.readlink, "a")]


def links(here):
    """Made by the program itself."""
    os.symlink("a", here / "file")
    os.symlink(here / "real", here / "directory")
    os.symlink("nothing", here / "dangling")
    os.symlink("round", here / "round")
    (here / "file").write_text("through")
    (here / "directory/x").write_text("inside")
    (here / "dangling").write_text("made")
    found = [(here / name).read_text() for name in ("a", "real/x", "nothing")]
    with os.scandir(here) as entries:
        found += sorted(
            (one.name, one.is_symlink(), one.is_dir(), one.is_file())
            for one in entries
            if one.name != "round"
        )
    found += [told(os.stat, here / "round")[0], os.path.islink(here / "file"), os.path.exists(here / "round")]
    found += [
        (here / "directory").resolve().name,
        os.lstat(here / "file").st_size,
        told(os.symlink, "b", here / "file"),
    ]
    os.replace(here / "file", here / "moved")
    shutil.copytree(here / "directory", here / "copied")
    os.unlink(here / "directory")
    return [
        *found,
        os.readlink(here / "moved"),
        (here / "moved").read_text(),
        sorted(os.listdir(here / "real")),
    ]


def locked(here):
    found = []
    with open(here / "lock", "w") as first, open(here / "lock", "w") as second:
        for kind in (fcntl.LOCK_SH, fcntl.LOCK_EX):
            fcntl.flock(first, kind)
            found += [
                told(fcntl.flock, second, fcntl.LOCK_SH | fcntl.LOCK_NB),
                told(fcntl.flock, second, fcntl.LOCK_EX | fcntl.LOCK_NB),
            ]
            fcntl.flock(second, fcntl.LOCK_UN)
        first.close()
        found.append(told(fcntl.flock, second, fcntl.LOCK_EX | fcntl.LOCK_NB))
        fcntl.lockf(second, fcntl.LOCK_EX | fcntl.LOCK_NB)
        found.append(fcntl.fcntl(second, fcntl.F_GETFD))
    return found


def numbered(here):
    with io.FileIO(here / "raw", "w+") as raw, open(here / "copy", "w+b") as copy:
        assert isinstance(raw, io.FileIO)
        raw.write(b"0123456789")
        one, two = bytearray(3), bytearray(4)
        found = [os.preadv(raw.fileno(), [one, two], 5), one, two]
        os.pwritev(copy.fileno(), [b"ab", b"c"], 1)
        os.sendfile(copy.fileno(), raw.fileno(), 2, 3)
        found.append((here / "copy").read_bytes())
        os.dup2(raw.fileno(), copy.fileno())
        copy.write(b"!")
        copy.flush()
        os.fchown(raw.fileno(), -1, -1)
    return [*found, (here / "raw").read_bytes(), shutil.disk_usage(here / "raw").total > 0]


def wrong(here):
    (here / "plain").write_text("")
    with contextlib.chdir(here):
        return [
            os.path.exists(""), told(open, ""), os.path.exists("plain/"), told(os.stat, "plain/x"), told(open, "none"),
            told(os.rename, "none", "x"), told(os.mkdir, "none/x"), told(os.listdir, "none"),
            told(open, "x" * 256, "w"), told(open, "plain", "wb", newline=""), told(open, "plain", closefd=False),
            told(os.chdir, "plain"), told(os.chdir, "plain/x"), told(os.chdir, "none"),
        ]  # fmt: skip


@pytest.mark.parametrize("program", [replaced_while_open, linked, links, locked, numbered, wrong])
def test_as_on_a_real_disk(program, tmp_path):
    before = sorted(given(tmp_path / "simulated").rglob("*"))
    simulated = on_host(program, tmp_path / "simulated")
    assert sorted((tmp_path / "simulated").rglob("*")) == before, "nothing is written to the real disk"
    (tmp_path / "simulated").rename(tmp_path / "kept")
    assert simulated == program(given(tmp_path / "simulated"))


def test_what_a_child_has_not_closed_is_written_at_its_end():
    code = "import sys; file = open(sys.argv[1], 'w'); file.write('kept')"

    async def both():
        with tempfile.TemporaryDirectory() as name:
            file = pathlib.Path(name, "x")
            await asyncio.to_thread(subprocess.run, [sys.executable, "-c", code, file], check=True)
            return file.read_text()

    found = []

    async def main():
        found.append(await both())

    world = World(1, inline_executor=False)
    with world.isolated():
        world.host("n1", main)
        world.run(lambda: asyncio.sleep(10))
    assert found == ["kept"]


def test_a_lock_is_waited_for_in_a_thread_and_ends_with_its_process():
    found = []

    def take(name):
        with open("lock", "w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            found.append(name)

    async def main():
        with open("lock", "w") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            waiting = asyncio.create_task(asyncio.to_thread(take, "thread"))
            await asyncio.sleep(1)
            found.append("loop")
            with (
                open("lock", "w") as other,
                pytest.raises(NotSimulated, match=r"flock in the event loop.*LOCK_NB"),
            ):
                fcntl.flock(other, fcntl.LOCK_EX)
            fcntl.flock(file, fcntl.LOCK_UN)
            await waiting
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            await asyncio.sleep(1000)

    async def test():
        for _ in range(2):
            await asyncio.sleep(10)
            world.hosts["n1"].kill()
            world.hosts["n1"].start()
        await asyncio.sleep(10)

    world = World(1, inline_executor=False)
    world.host("n1", main)
    world.run(test)
    assert found == ["loop", "thread"] * 3


@pytest.mark.integration
def test_arrays_are_saved_and_loaded():
    numpy = pytest.importorskip("numpy")

    def program():
        numpy.save("kept.npy", numpy.arange(3))
        return numpy.load("kept.npy").tolist()

    assert on_host(program) == [0, 1, 2]
    assert not os.path.exists("kept.npy")


def test_shared_memory_files_are_those_of_the_host():
    place = "/dev/shm/splitbrain-test"

    def program():
        pathlib.Path(place).write_text("x")
        return pathlib.Path(place).read_text()

    if not os.path.isdir("/dev/shm"):
        pytest.skip("this system has no /dev/shm")
    assert on_host(program) == "x"
    assert not os.path.exists(place)


def test_what_python_frees_after_a_run_was_closed_with_it():
    """A module that was imported in a run may keep `os.close`."""
    close, number = on_host(lambda: (os.close, os.open("x", os.O_CREAT | os.O_WRONLY)))
    close(number)
    reader, writer = os.pipe()
    for one in (reader, writer):
        close(one)
        with pytest.raises(OSError, match="Bad file"):
            close(one)
