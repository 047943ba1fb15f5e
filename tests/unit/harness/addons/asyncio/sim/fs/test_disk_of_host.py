"""Programs that keep files as ever: on the disk of their host, which a kill can harm."""

import asyncio
import collections
import contextlib
import glob
import gzip
import mmap
import os
import pathlib
import shutil
import sqlite3
import tarfile
import tempfile

import pytest

from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.sim.kernel.unsupported import NotSimulated


def ran(program, *, seed=1, kills=0, then=None):
    """What the program returned, on a host of its own; and the host."""
    results = []

    async def main():
        results.append(await program())
        await asyncio.sleep(1000)

    async def test():
        host = world.hosts["n1"]
        await asyncio.sleep(1)
        for _ in range(kills):
            host.kill()
            host.start()
            await asyncio.sleep(1)
        if then is not None:
            await then()
        assert host.exits == ["killed"] * kills

    world = World(seed, inline_executor=False)
    host = world.host("n1", main)
    world.run(test)
    return results, host


def outcome(call, *args, **options):
    try:
        return call(*args, **options)
    except OSError as error:
        return type(error).__name__, error.errno


async def uses_files():
    """The same on a real disk and on a simulated one."""
    found = []
    with tempfile.TemporaryDirectory() as name:
        here = pathlib.Path(name)
        (here / "a").write_text("one\ntwo\n")
        with open(here / "a", "a+", encoding="utf-8") as file:
            file.write("three")
            file.seek(0)
            found.append((file.readlines(), file.tell(), file.writable()))
        with open(here / "b", "w+b") as file:
            file.write(b"0123456789")
            file.seek(3)
            file.truncate(5)
            found.append((file.read(), os.fstat(file.fileno()).st_size))
            os.pwrite(file.fileno(), b"xy", 8)
            found.append(os.pread(file.fileno(), 100, 0))
        os.makedirs(here / "d/e/f")
        shutil.copytree(here / "d", here / "g")
        shutil.copy(here / "a", here / "d/e/copy")
        os.rename(here / "d", here / "moved")
        os.link(here / "b", here / "c")
        found.append(sorted(glob.glob("**", root_dir=here, recursive=True)))
        found.append(
            [(top[len(name) :], sorted(names), sorted(files)) for top, names, files in sorted(os.walk(here))]
        )
        with tarfile.open(here / "all.tar", "w") as tar:
            tar.add(here / "moved", "moved")
        with tarfile.open(here / "all.tar") as tar:
            found.append(sorted(tar.getnames()))
        with gzip.open(here / "z", "wt") as file:
            file.write("packed")
        found.append(gzip.open(here / "z", "rt").read())
        with open(here / "b", "rb") as file:
            os.unlink(here / "b")
            found.append((file.read(2), os.path.exists(here / "b"), (here / "c").stat().st_nlink))
        found += [
            outcome(open, here / "none"), outcome(open, here), outcome(open, here / "x/y", "w"),
            outcome(open, here / "a", "x"), outcome(os.unlink, here / "moved"),
            outcome(os.rmdir, here / "moved"), outcome(os.mkdir, here / "moved"), outcome(os.remove, here / "none"),
            outcome(os.listdir, here / "a"), outcome(os.rename, here / "none", here / "x"),
            outcome(os.write, os.open(here / "a", os.O_RDONLY), b"x"), outcome(os.replace, here / "a", here / "moved"),
        ]  # fmt: skip
        with pytest.raises(ValueError, match="mode"):
            open(here / "a", "rw")  # noqa: PLW1501 - see above
        os.chmod(here / "a", 0o600)
        os.utime(here / "a", (5, 7))
        found.append(
            (oct(os.stat(here / "a").st_mode), os.stat(here / "a").st_mtime, os.access(here / "a", os.X_OK))
        )
        with contextlib.chdir(here), tempfile.NamedTemporaryFile("w+", dir=".") as file:
            file.write("x")
            found.append(sorted(os.listdir())[:3])
            found.append(os.path.exists(file.name))
        found.append(os.path.exists(file.name))
        with tempfile.TemporaryFile() as file:
            file.write(b"x")
            file.seek(0)
            found.append(file.read())
    found.append(here.exists())
    return found


def test_files_behave_as_real_ones():
    [simulated], _ = ran(uses_files)
    assert simulated == asyncio.run(uses_files())


def test_a_kill_loses_what_was_not_synced_and_nothing_else(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "settings").write_text("given")

    async def program():
        found = pathlib.Path("log").read_text() if pathlib.Path("log").exists() else None
        with open("log", "w") as file:
            file.write("synced")
            file.flush()
            os.fsync(file.fileno())
            file.write(", not synced")
        directory = os.open(".", os.O_RDONLY)
        os.fsync(directory)
        os.close(directory)
        pathlib.Path("settings").write_text("changed")
        return found

    fates = collections.Counter(ran(program, seed=seed, kills=1)[0][1] for seed in range(30))
    assert set(fates) <= {"synced", "synced, not synced"}
    assert len(fates) == 2
    assert os.listdir() == ["settings"], "nothing is written to the real disk"
    assert pathlib.Path("settings").read_text() == "given"


def test_a_renamed_file_without_a_sync_of_its_directory_may_be_the_old_one():
    async def program():
        with contextlib.suppress(FileExistsError):
            os.mkdir("state")
        names = [name for name in ("old", "new") if os.path.exists(f"state/{name}")]
        for name in names or ["old"]:
            with open(f"state/{name}", "w") as file:
                os.fsync(file.fileno())
        os.sync()
        if not names:
            os.rename("state/old", "state/new")
        return names

    fates = {tuple(ran(program, seed=seed, kills=1)[0][1]) for seed in range(20)}
    assert fates == {("old",), ("new",)}


@pytest.mark.integration
def test_what_is_answered_after_a_sync_is_on_the_disk():
    """The answer leaves when the disk is done, also where the program waits for it in the loop."""
    lost = 0
    for seed in range(60):
        answered = []

        async def program():
            async def on_client(reader, writer):
                while line := await reader.readline():
                    with open("log", "ab") as file:
                        file.write(line)
                        file.flush()
                        os.fsync(file.fileno())
                    os.sync()
                    writer.write(line)

            await (await asyncio.start_server(on_client, port=1)).serve_forever()

        async def test():
            await asyncio.sleep(0.001)
            reader, writer = await asyncio.open_connection("n1", 1)
            killed = asyncio.get_running_loop().call_later(0.02, world.hosts["n1"].kill)
            with contextlib.suppress(OSError):
                for number in range(100):
                    writer.write(b"%d\n" % number)
                    answered.append(await reader.readline())
                    if not answered[-1]:
                        break
            killed.cancel()
            return world.hosts["n1"].files.read("log")

        world = World(seed, inline_executor=False)
        world.host("n1", program)
        log = world.run(test)
        assert len(answered) > 2
        lost += not log.startswith(b"".join(answered))
    assert not lost


@pytest.mark.parametrize("journal", ["wal", "delete"])
def test_sqlite_keeps_what_it_committed(journal):
    async def program():
        database = sqlite3.connect("kept.db")
        assert database.execute(f"pragma journal_mode={journal}").fetchone() == (journal,)
        database.execute("pragma synchronous=extra")
        database.execute("create table if not exists t (n)")
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
        (count,) = database.execute("select count(*) from t").fetchone()
        other = sqlite3.connect("kept.db")
        for number in range(10):
            with database:
                database.execute("insert into t values (?)", (number,))
            assert other.execute("select count(*) from t").fetchone() == (count + number + 1,)
        with database:
            database.execute("delete from t where n = 0")
            other.execute("select * from t").fetchall()
            with pytest.raises(sqlite3.OperationalError, match="locked"):
                other.execute("insert into t values (0)")
        return count, database.execute("select datetime('now')").fetchone()[0][:10]

    for seed in range(5):
        counts, host = ran(program, seed=seed, kills=3)
        assert counts == [(n, "2023-11-14") for n in (0, 9, 18, 27)]
        assert ran(program, seed=seed, kills=3)[1].files.names() == host.files.names()
    assert not os.path.exists("kept.db")


def test_a_database_of_a_thread():
    def work():
        with contextlib.closing(sqlite3.connect("kept.db", timeout=1)) as database, database:
            database.execute("create table if not exists t (n)")
            database.execute("insert into t values (1)")
            return database.execute("select count(*) from t").fetchone()

    async def program():
        return sorted(await asyncio.gather(*(asyncio.to_thread(work) for _ in range(5))))

    assert ran(program)[0] == [[(1,), (2,), (3,), (4,), (5,)]]


def test_files_of_the_test_are_real(tmp_path):
    async def writes():
        (tmp_path / "report").write_text("real")

    ran(uses_files, then=writes)
    assert (tmp_path / "report").read_text() == "real"


def test_what_a_disk_cannot_do_is_refused():
    async def program():
        with pytest.raises(NotSimulated, match=r"no named pipes; use os\.pipe"):
            os.mkfifo("a")
        with open("mapped", "wb+") as file, pytest.raises(NotSimulated, match="cannot be mapped"):
            mmap.mmap(file.fileno(), 1)
        with pytest.raises(PermissionError):
            open(pytest.__file__, "w")
        return len(pathlib.Path(pytest.__file__).read_text()) > 100

    assert ran(program)[0] == [True]


def test_a_database_that_is_opened_past_connect_is_refused_and_not_on_the_real_disk(tmp_path):
    """`Connection` of the C library would otherwise write to the real disk, where a kill loses nothing."""
    real = tmp_path / "real"

    class Own(sqlite3.Connection):
        pass

    async def program():
        for made in (sqlite3.Connection, Own):
            with pytest.raises(sqlite3.OperationalError, match="unable to open"):
                made(str(real)).execute("create table t (x)")
        sqlite3.Connection(":memory:").close()
        with contextlib.closing(sqlite3.connect("own", factory=Own)) as database:
            database.execute("create table t (x)")
            return type(database) is Own

    async def main():
        found.append(await program())

    found, world = [], World(1, inline_executor=False)
    world.host("n1", main)
    world.run(lambda: asyncio.sleep(1))
    assert found == [True]
    assert not real.exists()
    assert "use sqlite3.connect, which takes a class of your own as `factory`" in str(world.unsupported)
    with contextlib.closing(sqlite3.Connection(str(real))) as outside:
        outside.execute("create table t (x)")
    assert real.exists()


def test_a_release_is_switched_by_a_link_which_a_kill_can_undo():
    async def program():
        if not os.path.lexists("current"):
            for release in ("one", "two"):
                os.mkdir(release)
                with open(f"{release}/name", "w") as file:
                    file.write(release)
                    file.flush()
                    os.fsync(file.fileno())
                os.fsync(os.open(release, os.O_RDONLY))
            os.symlink("one", "current")
            directory = os.open(".", os.O_RDONLY)
            os.fsync(directory)
            os.symlink("two", "next")
            os.replace("next", "current")
        return pathlib.Path("current/name").read_text(), os.readlink("current")

    found = {tuple(ran(program, seed=seed, kills=1)[0]) for seed in range(20)}
    assert found == {(("two", "two"), ("one", "one")), (("two", "two"), ("two", "two"))}


def test_a_kill_tells_which_files_it_has_harmed():
    async def program():
        if not os.path.exists("kept"):
            for name in ("kept", "cut", "gone"):
                if name == "gone":
                    os.sync()
                pathlib.Path(name).write_bytes(b"x" * 100)
            with open("cut", "ab") as file:
                file.write(b"y" * 100_000)

    said = set()
    for seed in range(10):
        world = World(seed, inline_executor=False)
        host = world.host("n1", program)
        world.observer = lambda who, what: said.add(what) if who == "n1" else None

        async def test(host=host):
            await asyncio.sleep(1)
            host.kill()

        world.run(test)
    assert any(one.startswith("lost what was not synced: ") and "gone is gone" in one for one in said)
    assert any("cut lacks writes" in one for one in said)
    assert not any("kept" in one for one in said)


def test_a_program_that_is_killed_while_it_waits_for_its_disk_has_not_raised_yet():
    async def program():
        with open("log", "wb") as file:
            file.write(b"x")
            file.flush()
            os.fsync(file.fileno())
        raise ValueError("after the sync")

    async def test():
        await asyncio.sleep(0.000_01)
        host.kill()

    world = World(1, inline_executor=False)
    host = world.host("n1", program)
    world.run(test)
    assert host.exits == ["killed"]
    assert world.uncaught == []
