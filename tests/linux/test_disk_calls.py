"""The results of single calls on a faulty disk, under the tracer and under the shim."""

import os
import subprocess
import sys
from random import Random

import pytest

from splitbrain.harness.clusters.real.faults import fuse_disks
from splitbrain.harness.clusters.real.host.measurement_cache import cache_directory
from splitbrain.nemesis.crash_model import fitting_bytes
from splitbrain.nemesis.linux import disk, shim
from splitbrain.nemesis.linux.tracer import build_virtual_time
from splitbrain.nemesis.target import HEALTHY_DISK, DiskRule
from tests.support.hosts import output_as_node

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("host_tracer")]

FULL = DiskRule(write_error=1.0, short_writes=True)
PRELUDE = """
import ctypes, errno, os, time
libc = ctypes.CDLL(None)
file, other, source = (os.open(name, os.O_RDWR | os.O_CREAT) for name in ("log", "log", "source"))
def attempt(call, *arguments):
    try:
        print(call(*arguments))
    except OSError as error:
        print(errno.errorcode[error.errno])
"""
WRITES = """
data = ctypes.create_string_buffer(3000)
vector = (ctypes.c_size_t * 6)(*[ctypes.addressof(data), 1500] * 3)
print(libc.writev(file, vector, 3), *vector[1::2])
attempt(os.write, file, bytes(404))
attempt(os.pwritev, file, [bytes(10), bytes(200), bytes(10)], 4000)
attempt(os.pwrite, file, bytes(30), 4126)
attempt(os.pwrite, file, bytes(30), 0)
attempt(os.posix_fallocate, file, 0, 9000)
print(libc.fallocate(file, 3, None, 4096), os.fstat(file).st_size)
"""
RESULTS = ["4096 1500 1500 1500", "ENOSPC", "96", "2", "EIO", "ENOSPC", "0 4128"]


@pytest.fixture
def on_virtual(tmp_path, monkeypatch):
    monkeypatch.setattr(fuse_disks, "is_used", lambda _plan: True)
    tracer = build_virtual_time(
        cache_directory(), "-Werror", "-fsanitize=address,undefined", "-fno-sanitize-recover=all"
    )

    def run(script, *rules):
        """Run a script, in which each `time.sleep(10)` lets the next rule begin. A last one evicts dropped writes."""
        disks = []

        def schedule(machines):
            disks.append(machines._disks["n1"])
            for number, rule in enumerate(rules):
                machines.loop.call_later(5 + 10 * number, setattr, disks[0], "rule", rule)
            machines.loop.call_later(5 + 10 * len(rules), disks[0].evict)

        command = [sys.executable, "-Sc", PRELUDE + script]
        return output_as_node(tracer, tmp_path, command, on_open=schedule).splitlines()

    return run


def test_short_writes_on_virtual(on_virtual):
    script = (
        f"os.write(source, bytes(5000)); time.sleep(10){WRITES}attempt(os.sendfile, file, source, 0, 1 << 30)"
    )
    assert on_virtual(script, FULL) == [*RESULTS, "4096"]


def test_short_writes_on_the_shim(tmp_path):
    disk.write_rule(tmp_path / "rule", FULL)
    variables = shim.preload([shim.build("disk", tmp_path)]) | disk.environment(tmp_path / "rule", tmp_path)
    command = [sys.executable, "-Sc", PRELUDE + WRITES]
    assert (
        subprocess.check_output(command, cwd=tmp_path, env=os.environ | variables, text=True).splitlines()
        == RESULTS
    )


def test_a_sync_that_reports_an_earlier_failure_still_writes(on_virtual):
    script = """
for at, descriptor in ((0, file), (4096, other), (8192, file)):
    time.sleep(10)
    os.pwrite(file, b"x", at)
    attempt(os.fsync, descriptor)
time.sleep(10)
print(os.read(file, 9000).find(b"x"))
"""
    failing = DiskRule(sync_error=1.0)
    assert on_virtual(script, failing, HEALTHY_DISK, failing) == ["EIO", "EIO", "EIO", "4096"]


def test_one_msync_syncs_two_files(on_virtual):
    script = """
libc.mmap.restype = ctypes.c_void_p
start = libc.mmap(None, 8192, 1, 1, file, None)
libc.mmap(ctypes.c_void_p(start + 4096), 4096, 1, 0x11, source, None)  # MAP_SHARED | MAP_FIXED
os.write(file, b"a"), os.write(source, b"b")
print(libc.msync(ctypes.c_void_p(start), 8192, 4))
time.sleep(10)
print(libc.msync(ctypes.c_void_p(start), 8192, 4))
attempt(os.fsync, source)
time.sleep(10)
print(os.pread(file, 1, 0) + os.pread(source, 1, 0))
"""
    assert on_virtual(script, DiskRule(sync_error=1.0)) == ["0", "-1", "EIO", "b'ab'"]


def test_each_call_that_syncs_is_a_site(host_tracer, tmp_path):
    script = """
libc.mmap.restype = ctypes.c_void_p
SHARED, PRIVATE, ANONYMOUS, ASYNC, SYNC = 1, 2, 32, 1, 4
for descriptor, sharing, flags in (
    (file, SHARED, SYNC), (source, SHARED, ASYNC), (source, PRIVATE, SYNC), (-1, SHARED | ANONYMOUS, SYNC),
    (os.open("source", os.O_RDONLY), SHARED, SYNC),
):
    libc.msync(ctypes.c_void_p(libc.mmap(None, 4096, 1, sharing, descriptor, None)), 4096, flags)
os.sync()
"""
    visits = []
    command = [sys.executable, "-Sc", PRELUDE + script]
    assert not output_as_node(host_tracer, tmp_path, command, on_site=visits.append)
    assert [visit.call for visit in visits if visit.effect == "sync"] == ["sync(log)", "sync()"]


def test_a_cut_keeps_the_alignment_and_leaves_no_room():
    rng = Random(1)
    for unit in (1, 64, 512, 4096) * 100:
        at, length = unit * rng.randrange(100), unit * rng.randrange(1, 20)
        count = fitting_bytes(at, length, at)
        assert count in range(0, length, unit)
        assert fitting_bytes(at + count, length - count, at + count) == 0
