"""The undo journal of the FUSE disk, on a real directory and without a mount."""

import contextlib
import os
from pathlib import Path
from random import Random

import pytest

from splitbrain.nemesis.crash_model import SECTOR_BYTES
from splitbrain.nemesis.linux.fuse import journal as journals
from splitbrain.nemesis.linux.fuse.journal import COLLAPSE_RANGE, Journal
from splitbrain.nemesis.target import DiskRule

POWER_LOSS = DiskRule(lose_unsynced=True)
PATHS = ("./a", "./b", "./d", "./d/a", "./e", "./e/a")


class Always:
    def __init__(self, number):
        self.random = lambda: number


@pytest.fixture
def journal(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    journal = Journal(model="ordered")
    yield journal
    journal.sync_all()


@pytest.fixture
def strict(journal):
    journal.model = "strict"
    yield journal
    journal.evict()


def on_file(path, call, *arguments):
    descriptor = os.open(path, os.O_RDONLY if call.__name__ == "sync_directory" else os.O_RDWR)
    try:
        call(descriptor, *arguments)
    finally:
        os.close(descriptor)


def create(journal, path, data=b"", *, syncs=False):
    Path(path).touch(exist_ok=False)
    journal.created(path)
    on_file(path, journal.write, 0, data)
    if syncs:
        on_file(path, journal.sync_file)


def files():
    return {str(path): path.is_dir() or path.read_bytes() for path in Path().rglob("*")}


class Oracle:
    """Copies every state, instead of undoing: the names since the last durable one, and each file as it was synced."""

    def __init__(self):
        self.pins = {}  # descriptors by inode, so that no number is used twice
        self.synced = {}
        self.states = [(self.names(), None)]

    def names(self):
        for path in Path().rglob("*"):
            if path.stat().st_ino not in self.pins:
                self.pins[path.stat().st_ino] = os.open(path, os.O_RDONLY)
        return {str(path): path.is_dir() or path.stat().st_ino for path in Path().rglob("*")}

    def step(self, journal, rng):
        path, other, verb = rng.choice(PATHS), rng.choice(PATHS), rng.randrange(10)
        if verb < 2:
            on_file(path, journal.write, rng.randrange(9), rng.randbytes(rng.randrange(1, 9)))
        elif verb == 2:
            on_file(path, journal.truncate, rng.randrange(9))
        elif verb == 3:
            on_file(path, journal.sync_file)
            inode = Path(path).stat().st_ino
            self.synced[inode] = Path(path).read_bytes()
            del self.states[
                : max((at for at, state in enumerate(self.states) if state[1] == inode), default=0)
            ]
        elif verb == 4 and rng.random() < 0.3:
            journal.sync_names()
            del self.states[:-1]
        elif verb == 5:
            journal.remove(path, is_directory=Path(path).is_dir())
            self.states.append((self.names(), None))
        else:
            if verb == 6:
                if Path(path).exists() and Path(other).samefile(path):
                    return
                journal.rename(other, path)
            else:
                if verb == 7:
                    os.link(other, path)
                elif path in ("./d", "./e"):
                    Path(path).mkdir()
                else:
                    Path(path).touch(exist_ok=False)
                journal.created(path)
            self.states.append((self.names(), Path(path).stat().st_ino))


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(40))
def test_a_power_loss_leaves_synced_contents_under_a_prefix_of_the_names(journal, seed):
    rng, oracle = Random(seed), Oracle()
    for _ in range(150):
        try:
            oracle.step(journal, rng)
        except OSError:  # no such file, or one of another type: nothing may have changed
            continue
    lost = journal.lose_power(POWER_LOSS, rng)
    names, _ = oracle.states[-1 - lost.name_count]
    assert files() == {name: inode is True or oracle.synced.get(inode, b"") for name, inode in names.items()}
    for descriptor in oracle.pins.values():
        os.close(descriptor)


@pytest.mark.parametrize(
    ("syncs_directory", "left"), [(False, {"state": b"old", "new": b"new"}), (True, {"state": b"new"})]
)
def test_a_rename_is_durable_once_a_directory_is_synced(journal, syncs_directory, left):
    create(journal, "./state", b"old", syncs=True)
    create(journal, "./new", b"new", syncs=True)
    journal.rename("./new", "./state")
    if syncs_directory:
        journal.sync_names()
    journal.lose_power(POWER_LOSS, Always(0.0))
    assert files() == left


@pytest.mark.parametrize("number", [0.0, 0.5, 0.99])
@pytest.mark.parametrize("is_synced_between", [False, True])
def test_replacing_an_open_file_is_atomic(journal, number, is_synced_between):
    create(journal, "./state", b"old", syncs=True)
    create(journal, "./new", b"new", syncs=True)
    hiding = journal.remove("./state")
    if is_synced_between:
        journal.sync_names()
    journal.rename("./new", "./state", after=hiding)
    journal.lose_power(POWER_LOSS, Always(number))
    assert files().get("state") in (b"old", b"new")


@pytest.mark.usefixtures("stale_link_counts")
def test_a_removed_file_returns_although_it_seems_to_have_a_name(journal):
    create(journal, "./state", b"old", syncs=True)
    journal.remove("./state")
    journal.lose_power(POWER_LOSS, Always(0.0))
    assert files() == {"state": b"old"}


def test_a_write_tears_at_a_sector_boundary(journal):
    create(journal, "./log", b"a" * 100, syncs=True)
    on_file("./log", journal.write, 100, b"b" * 4 * SECTOR_BYTES)
    lost = journal.lose_power(DiskRule(lose_unsynced=True, torn_write=1.0), Always(0.5))
    assert files() == {"log": (b"a" * 100).ljust(2 * SECTOR_BYTES, b"b")}
    assert lost.byte_count == 2 * SECTOR_BYTES + 100


def test_beyond_the_limit_the_oldest_file_is_written_back_and_counted(journal, monkeypatch):
    monkeypatch.setattr(journals, "PENDING_FILES_MAX", 2)
    for name in "abc":
        create(journal, f"./{name}", b"data")
    journal.sync_names()
    journal.lose_power(POWER_LOSS, Always(0.0))
    assert (files(), journal.write_backs) == ({"a": b"data", "b": b"", "c": b""}, 1)


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(40))
def test_a_synced_directory_keeps_its_entries_whatever_the_others_lose(strict, seed):
    rng, oracle = Random(seed), Oracle()
    for _ in range(150):
        with contextlib.suppress(OSError):
            oracle.step(strict, rng)
            if rng.random() < 0.1:
                strict.exchange(*rng.sample(PATHS, 2))
    directory = rng.choice([Path(), *sorted(path for path in Path().rglob("*") if path.is_dir())])
    entries = sorted(directory.iterdir())
    on_file(directory, strict.sync_directory)
    strict.lose_power(POWER_LOSS, rng)
    assert sorted(directory.iterdir()) == entries
    for descriptor in oracle.pins.values():
        os.close(descriptor)


@pytest.mark.parametrize(("delay_ns", "left"), [(0, {"log": b"data"}), (10**12, {})])
def test_the_sync_of_a_file_reaches_its_name_after_a_delay(strict, monkeypatch, delay_ns, left):
    monkeypatch.setattr(journals, "NAME_DELAY_NS", delay_ns)
    create(strict, "./log", b"data", syncs=True)
    strict.lose_power(POWER_LOSS, Always(0.0))
    assert files() == left


def test_an_unsynced_exchange_is_undone_and_reported(strict):
    create(strict, "./a", b"1")
    create(strict, "./b", b"2")
    strict.sync_all()
    strict.exchange("./a", "./b")
    assert files() == {"a": b"2", "b": b"1"}
    (lost,) = strict.lose_power(POWER_LOSS, Always(0.0)).changes
    assert (files(), lost.kind, lost.file) == ({"a": b"1", "b": b"2"}, "rename", "a to b")


@pytest.mark.parametrize(
    ("later", "left"),
    [(None, b"old"), (6, b"oNEWER!"), (SECTOR_BYTES, b"old".ljust(SECTOR_BYTES, b"\0") + b"!")],
    ids=["no write", "same sector", "next sector"],
)
def test_after_a_failed_sync_only_rewritten_sectors_are_stored(strict, later, left):
    create(strict, "./log", b"old", syncs=True)
    on_file("./log", strict.write, 1, b"NEWER")
    on_file("./log", strict.fail_sync)
    if later:
        on_file("./log", strict.write, later, b"!")
    on_file("./log", strict.sync_file)
    assert files()["log"].startswith(b"oNEWER")
    dropped = [(one.file, one.start, one.end) for one in strict.evict()]
    assert (files()["log"], dropped) == (left, [] if b"NEWER" in left else [("log", 1, 6)])


@pytest.mark.parametrize("model", ["strict", "ext4"])
@pytest.mark.parametrize("synced", ["a/log", "b", None])
def test_strict_marks_the_lost_names_that_ext4_keeps(tmp_path, model, synced):
    journal = Journal(model=model, root=str(tmp_path), now_ns=lambda: 0)
    for name in "ab":
        (tmp_path / name).mkdir()
    (tmp_path / "a/log").touch()
    journal.created("./a/log")
    if synced:
        on_file(tmp_path / synced, journal.sync_directory if synced == "b" else journal.sync_file)
    lost = journal.lose_power(DiskRule(lose_unsynced=True), Always(0.0)).changes
    assert [one.is_strict_only for one in lost] == ([] if synced and model == "ext4" else [bool(synced)])


def test_a_power_loss_undoes_nothing_at_offsets_that_a_collapse_has_moved(strict, tmp_path):
    (tmp_path / "log").write_bytes(b"aabb")
    with (tmp_path / "log").open("r+b") as file:
        strict.write(file.fileno(), 0, b"cc")
        with strict.allocating(file.fileno(), COLLAPSE_RANGE, 0, 2):
            (tmp_path / "log").write_bytes(b"bb")
    strict.lose_power(DiskRule(lose_unsynced=True), Always(0.0))
    assert (tmp_path / "log").read_bytes() == b"bb"
