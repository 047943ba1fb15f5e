"""Real programs on a mounted FUSE disk, on the clusters `local` and `docker`."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from splitbrain.harness import clusters
from splitbrain.harness.clusters.local import machines as local
from splitbrain.harness.clusters.real.faults import fuse_disks
from splitbrain.harness.definition import config, drivers, plan
from splitbrain.nemesis.linux.netns import Netns
from splitbrain.nemesis.linux.programs import PREPARED
from splitbrain.nemesis.target import BYTES_LOST, HEALTHY_DISK, SYNC_MISSED, Damage, DiskRule
from tests.system.verdicts import demand_valid, wait_for_answers

pytestmark = pytest.mark.system

STORE = Path(__file__).parents[1] / "support" / "file_store.py"
POWER_LOSS = DiskRule(lose_unsynced=True)
IDLE = """
import splitbrain

class Idle(splitbrain.System):
    port = 7000

    def start(self, node):  # runs the script that a test has left, once
        return ["sh", "-c", "test -e script && mv script taken && exec python3 -S taken; exec sleep 600"]

    def leads(self, node):
        return True
"""
PRELUDE = """
import ctypes, errno, mmap, os, sys, time
def put(name, data, flags=0):
    end = os.open(name, os.O_CREAT | os.O_RDWR | flags)
    os.write(end, data)
    return end
def say(*words):
    print(*words, flush=True)
"""


@pytest.fixture(autouse=True)
def _fuse():
    if why := fuse_disks.why_unavailable("local"):
        pytest.skip(why)


class Machine:
    """One node that runs Python scripts in its data directory. In the ordered model, losses are predictable."""

    def __init__(self, folder, kind="local", model="ordered"):
        (folder / "idle.py").write_text(IDLE)
        asked = {"system": f"{folder}/idle.py:Idle", "cluster": kind, "nodes": 1, "disk_backend": "fuse"}
        drawn = plan.draw(
            config.load(None, asked | {"faults": [], "time_limit_s": 1.0, "crash_model": model}), 1
        )
        self.cluster = clusters.make_cluster(drawn, drivers.by_name(drawn.config.system), folder)
        self.kind, self.data = kind, folder / "nodes" / "n1"

    def run(self, main):
        async def opened():
            await self.cluster.open()
            if self.kind == "local":  # or else the next start prepares the node, under the test's disk fault
                await self.until(self.is_prepared)
            await main(self.cluster)

        self.cluster.run(opened)
        observed = self.cluster.observations()
        assert [*observed.interference, *observed.problems] == []

    async def is_prepared(self):
        return (self.data / PREPARED).exists()

    async def start(self, script, rule=HEALTHY_DISK):
        await self.cluster.set_disk("n1", HEALTHY_DISK)
        await self.cluster.kill("n1")
        async with self.cluster.machines.fuse.changing_files("n1"):
            (self.data / "script").write_text(f"{PRELUDE}{script}\nsay('done'); time.sleep(600)\n")
        self.cluster.machines.log_file("n1").write_text("")
        await self.cluster.set_disk("n1", rule)
        await self.cluster.start("n1")

    async def until(self, condition):
        async with asyncio.timeout(60):
            while not await condition():
                assert "Traceback" not in self.output, self.output
                await asyncio.sleep(0.01)

    async def said(self, word="done"):
        async def has_said():
            return word in self.output

        await self.until(has_said)
        return self.output.split()

    @property
    def output(self):
        return self.cluster.machines.log_file("n1").read_text()

    async def lose_power(self, rule=POWER_LOSS):
        await self.cluster.set_disk("n1", rule)
        await self.cluster.kill("n1")


WRITES = """
for name in ("write", "mapped", "msync", "stream", "cut"):
    os.fsync(put(name, b"old"))
put("write", b"NEW"), put("dsync", b"NEW", os.O_DSYNC), os.ftruncate(os.open("cut", os.O_WRONLY), 1)
pages = {name: mmap.mmap(os.open(name, os.O_RDWR), 3) for name in ("mapped", "msync")}
pages["mapped"][:] = pages["msync"][:] = b"NEW"
pages["msync"].flush()
libc = ctypes.CDLL(None)
libc.fopen.restype = ctypes.c_void_p
stream = ctypes.c_void_p(libc.fopen(b"stream", b"r+"))
libc.fputs(b"NEW", stream), libc.fflush(stream)
"""
READS = "say(*(open(name).read() for name in ('write', 'mapped', 'stream', 'cut', 'msync', 'dsync')))"


@pytest.mark.parametrize("is_rootless", [False, True])
def test_a_kill_keeps_unsynced_writes_and_a_later_power_loss_discards_them(
    tmp_path, monkeypatch, is_rootless
):
    machine = Machine(tmp_path)
    if is_rootless:
        monkeypatch.setattr(local, "Netns", lambda nodes: Netns(nodes, rootless=True))

    async def main(cluster):
        await machine.start(WRITES)
        await machine.said()
        await cluster.kill("n1")
        assert [(machine.data / name).read_text() for name in ("write", "mapped", "cut")] == [
            "NEW",
            "NEW",
            "o",
        ]
        await machine.lose_power()
        assert (await cluster.probe_troubles("n1"))[BYTES_LOST] == 9
        await machine.start(READS)
        assert await machine.said() == ["old", "old", "old", "old", "NEW", "NEW", "done"]

    machine.run(main)


NAMES = """
os.makedirs("a/b"); end = put("a/b/open", b"kept"); os.unlink("a/b/open")
say(os.listdir("a/b"), os.fstat(end).st_nlink); os.removedirs("a/b"); say(os.pread(end, 9, 0).decode())
old = put("state", b"old"); put("new", b"new"); os.rename("new", "state")
say(os.pread(old, 9, 0).decode(), open("state").read())
os.symlink("state", "link"); os.link("state", "twin"); say(open("link").read(), os.stat("twin").st_nlink)
os.posix_fallocate(put("room", b""), 0, 5000); os.utime("room", (7, 8)); os.chmod("room", 0o640)
status = os.stat("room"); say(status.st_size, status.st_mtime, oct(status.st_mode))
with open("state", "a") as file: file.write("er")
say(open("state").read()); open("state", "w").close(); say(os.path.getsize("state"))
"""


def test_it_behaves_like_an_ordinary_file_system(tmp_path):
    plain = subprocess.run(
        [sys.executable, "-c", PRELUDE + NAMES], cwd=tmp_path, capture_output=True, text=True, check=True
    )
    machine = Machine(tmp_path)

    async def main(_cluster):
        await machine.start(NAMES)
        assert await machine.said() == [*plain.stdout.split(), "done"]

    machine.run(main)


TRY = """
try: {}
except OSError as error: say(errno.errorcode[error.errno])
"""
SYNCS = """
log, other = put("a.log", b""), put("other", b"")
os.fsync(log), os.fsync(other), say("ready")
while not os.path.exists("go"): time.sleep(0.01)
for digit in b"123456":
    os.write(log, bytes([digit])), os.fsync(other), os.fsync(log)
"""


def test_syncs_fail_and_lie_and_the_disk_fills_up(tmp_path):
    machine = Machine(tmp_path)

    async def main(_cluster):
        await machine.start(TRY.format("os.fsync(put('file', b'1'))"), DiskRule(sync_error=1.0))
        assert await machine.said() == ["EIO", "done"]
        await machine.start(
            TRY.format("say(os.write(end := put('file', b''), b'12')), os.write(end, b'2')")
            + "say(os.statvfs('.').f_bavail)",
            DiskRule(write_error=1.0),
        )
        assert await machine.said() == ["1", "ENOSPC", "0", "done"]
        await machine.start(TRY.format("put('file', b'2')"), DiskRule(write_error=1.0))  # needs no space
        assert await machine.said() == ["EIO", "done"]
        await machine.start("os.fsync(put('file', b'3'))", DiskRule(lying_sync=1.0))
        assert await machine.said() == ["done"]
        await machine.lose_power()
        assert (machine.data / "file").read_text() == "1"

    machine.run(main)


SYNCFS = """
libc = ctypes.CDLL(None)
put("a", b"1"), put("b", b"2"), libc.renameat2(-100, b"a", -100, b"b", 2)
for count in range(20): libc.syncfs(put("count", b"%d" % count))
"""


def test_syncfs_makes_writes_and_an_exchange_durable(tmp_path):
    machine = Machine(tmp_path)

    async def main(_cluster):
        await machine.start(SYNCFS)
        await machine.said()
        await machine.lose_power()
        assert [(machine.data / name).read_text() for name in ("a", "b", "count")] == ["2", "1", "19"]

    machine.run(main)


def test_a_failed_sync_is_reported_to_each_open_file_and_its_writes_are_gone_after_the_fault(tmp_path):
    machine = Machine(tmp_path, model="strict")
    script = (
        f"one, other = put('file', b'NEW'), put('file', b''){TRY.format('os.fsync(one)')}"
        f"while not os.path.exists('go'): time.sleep(0.01){TRY.format('os.fsync(other)')}"
        "os.fsync(one), os.fsync(other), say(open('file').read())"
    )

    async def main(cluster):
        (machine.data / "file").write_text("old")
        await machine.start(script, DiskRule(sync_error=1.0))
        await machine.said("EIO")
        await cluster.set_disk("n1", DiskRule(sync_error=1e-9))
        (machine.data / "go").touch()
        assert await machine.said() == ["EIO", "EIO", "NEW", "done"]
        await cluster.set_disk("n1", HEALTHY_DISK)
        await cluster.start("n1")
        assert (machine.data / "file").read_text() == "old"
        ((lost,),) = (loss.discards for loss in cluster.observations().disk_losses)
        assert (lost.file, lost.start, lost.end, lost.kind) == ("file", 0, 3, "dropped write")
        assert 0 < lost.at_ns < cluster.now_ns()

    machine.run(main)


def test_a_node_that_waits_for_a_stalled_disk_can_be_paused_and_killed(tmp_path):
    machine = Machine(tmp_path)

    async def main(cluster):
        async def is_stalled():
            return (await cluster.probe_troubles("n1")).get("stalled")

        async def is_paused():
            return await cluster.probe_process("n1") == "paused"

        await machine.start("while True: os.fsync(put('file', b'1'))", DiskRule(stalled=True))
        await machine.until(is_stalled)
        await cluster.pause("n1")
        await machine.until(is_paused)
        await cluster.resume("n1")
        await cluster.kill("n1")
        assert cluster.machines._processes["n1"].returncode == -signal.SIGKILL

    machine.run(main)


def test_the_power_fails_just_before_the_chosen_sync(tmp_path, monkeypatch):
    machine = Machine(tmp_path)

    async def main(cluster):
        await machine.start(SYNCS)
        await machine.said("ready")
        monkeypatch.setattr(fuse_disks, "CHOSEN_SYNC_TIMEOUT_S", 50)
        loss = asyncio.create_task(
            machine.lose_power(DiskRule(lose_unsynced=True, before_sync=4, sync_path="*.log"))
        )
        await asyncio.sleep(0.5)
        (machine.data / "go").touch()
        await loss
        assert (machine.data / "a.log").read_text() == "123"
        assert not (await cluster.probe_troubles("n1"))[SYNC_MISSED]
        await machine.start("")
        monkeypatch.setattr(fuse_disks, "CHOSEN_SYNC_TIMEOUT_S", 0.01)
        await machine.lose_power(DiskRule(lose_unsynced=True, before_sync=1))
        assert (await cluster.probe_troubles("n1"))[SYNC_MISSED]

    machine.run(main)


@pytest.mark.parametrize(("point", "left"), [("before-sync", "old"), ("after-sync", "NEW")])
def test_a_node_dies_at_its_crash_point(tmp_path, point, left):
    machine = Machine(tmp_path)

    async def main(cluster):
        async def is_down():
            return await cluster.probe_process("n1") == "down"

        (machine.data / "file").write_text("old")
        await machine.start(
            "say('ready')\nwhile not os.path.exists('go'): time.sleep(0.01)\nos.fsync(put('file', b'NEW'))"
        )
        await machine.said("ready")
        await cluster.set_crash_point("n1", point)
        (machine.data / "go").touch()
        await machine.until(is_down)
        await machine.lose_power()
        assert ((machine.data / "file").read_text(), machine.output) == (left, "ready\n")

    machine.run(main)


def test_no_power_loss_undoes_damage_and_the_node_reads_it(tmp_path):
    machine = Machine(tmp_path)

    async def main(cluster):
        await machine.start("put('a.log', b'abc'); open('a.log').read()")
        await machine.said()
        await cluster.kill("n1")
        await cluster.damage_disk("n1", Damage("bit-flip", 1, (0.0,), "*.log"))
        await machine.lose_power()
        await machine.start("say(open('a.log').read())")
        assert await machine.said() == ["`bc", "done"]

    machine.run(main)


def test_a_server_that_dies_is_reported(tmp_path):
    cluster = Machine(tmp_path).cluster

    async def main():
        await cluster.open()
        server = cluster.machines.fuse._servers["n1"]._process
        server.kill(), server.wait()

    cluster.run(main)
    assert [line.partition(":")[0] for line in cluster.observations().interference] == [
        "the FUSE disk of n1 failed"
    ]


def command(folder, cluster, *options, seconds=3):
    fault = {"fault": "power-loss", "aim": "all", "nodes": ["n1"]}
    (folder / "faults.json").write_text(
        json.dumps([{"id": "f", "start_ms": 1000, "stop_ms": 1100, "fault": fault}])
    )
    return [
        sys.executable, "-m", "splitbrain", "run", "--system", f"{STORE}:FileStore", "--cluster", cluster, "--seed",
        "1", "--time-limit", str(seconds), "--fault-plan", str(folder / "faults.json"), "--store", str(folder),
        "--fault", "none", "--recovery", "0", "--json", *options,
    ]  # fmt: skip


def verdict(*arguments):
    done = subprocess.run(command(*arguments), capture_output=True, text=True, check=False, timeout=280)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout.splitlines()[-1])


@pytest.mark.parametrize("cluster", ["local", pytest.param("docker", marks=pytest.mark.long)])
def test_a_mapped_store_that_never_syncs_is_invalid(request, tmp_path, cluster):
    if cluster == "docker":
        request.getfixturevalue("engine")
    assert verdict(tmp_path, cluster, "--system-option", "syncs=false", "--keys", "20")[0] == 1


@pytest.mark.parametrize("cluster", ["local", pytest.param("docker", marks=pytest.mark.long)])
def test_a_mapped_store_that_syncs_is_valid(request, tmp_path, cluster, until_all_was_seen):
    if cluster == "docker":
        request.getfixturevalue("engine")
    until_all_was_seen(
        lambda: demand_valid(*verdict(tmp_path, cluster)), lambda _: {}, random="the machine's load"
    )


@pytest.mark.long
def test_with_the_shim_a_mapped_store_is_unknown(tmp_path):
    code, summary = verdict(tmp_path, "local", "--system-option", "syncs=false", "--disk-backend", "shim")
    assert code == 2
    assert any("need --disk-backend fuse" in line for line in summary["explanation"])


def holders(folder):
    """Return the processes that see a FUSE disk of the run in this folder, or serve one."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            mounts, arguments = (
                (process / "mountinfo").read_text(),
                (process / "cmdline").read_text("latin-1"),
            )
            in_container = "fuse.splitbrain" in mounts and str(folder) in (process / "environ").read_text(
                "latin-1"
            )
        except OSError:
            continue
        if str(folder) in mounts or in_container or ("fuse.server" in arguments and str(folder) in arguments):
            found.append(int(process.name))
    return found


@pytest.mark.parametrize("cluster", ["local", pytest.param("docker", marks=pytest.mark.long)])
def test_no_mount_outlives_a_run_that_is_killed(request, tmp_path, cluster):
    if cluster == "docker":
        request.getfixturevalue("engine")
    argv = command(tmp_path, cluster, "--system-option", f"label={tmp_path}", seconds=300)
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env=environment) as run:
        try:
            wait_for_answers(tmp_path)
            assert len(holders(tmp_path)) >= 2, "a node and its server"
            assert "fuse.splitbrain" not in Path("/proc/self/mountinfo").read_text()
        finally:
            run.kill()
    deadline_s = time.monotonic() + 120
    while left := holders(tmp_path):
        assert time.monotonic() < deadline_s, left
        time.sleep(0.1)
