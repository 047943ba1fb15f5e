"""Linux is the oracle for disks: each backend gives a store the verdict that it earns on the real kernel."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.clusters.real.faults import disks, fuse_disks

PROGRAMS, SUPPORT = Path(__file__).parent / "programs", Path(__file__).parents[1] / "support"
FAULTS = {
    "full": {"fault": "disk", "write_error": 1.0},
    "failed-sync": {"fault": "disk", "sync_error": 1.0},
    "power-loss": {"fault": "power-loss"},
}
SHIFTING = ("InsertsRange", "LeavesInsertionUnsynced", "CollapsesRange", "LeavesCollapseUnsynced")
CASES = [
    (fault, store, verdict)
    for fault, *pair in (
        ("full", "CutsFragment", "KeepsFragment"),
        ("failed-sync", "RewritesLater", "RetriesLater"),
        ("power-loss", "SyncsHole", "LeavesHoleUnsynced"),
        ("power-loss", "SyncsZeros", "LeavesZerosUnsynced"),
        ("power-loss", *SHIFTING[:2]),
        ("power-loss", *SHIFTING[2:]),
        ("power-loss", "SyncsMapping", "MapsReadOnlyDescriptor"),
    )
    for store, verdict in zip(pair, ("valid", "invalid"), strict=True)
]
QUICK = ("KeepsFragment", "RetriesLater", "SyncsHole", "SyncsMapping")
ADAPTER = f"""
class Stores(DurableSet):
    programs = ("{PROGRAMS}/stores.py", "{SUPPORT}/durability.py")

    def start(self, node):
        return ["stores.py", node.address, self.store]
"""


@pytest.fixture
def run(cli, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    (tmp_path / "store_adapter.py").write_text((SUPPORT / "durable_set.py").read_text() + ADAPTER)

    def run_store(fault, store, verdict, *options, **timing):
        event = {
            "id": "f",
            "start_ms": 1000,
            "stop_ms": 1400,
            "fault": FAULTS[fault] | {"aim": "all", "nodes": ["n1"]},
        }
        (tmp_path / "faults.json").write_text(json.dumps([event | timing]))
        done = cli(
            "run", "--system", "store_adapter.py:Stores", "--system-option", f"store={store}", "--workload", "set",
            "--fault-plan", "faults.json", "--time-limit", 3, "--rate", 25, "--concurrency", 2, "--recovery", 0,
            "--op-timeout", 2000, "--seed", 1, *options, cwd=tmp_path,
        )  # fmt: skip
        assert done.returncode == ("valid", "invalid", "unknown").index(verdict), done.stdout + done.stderr
        assert ("lost" in done.stdout) or verdict != "invalid", done.stdout
        return done.stdout

    return run_store


@pytest.mark.system
@pytest.mark.long
@pytest.mark.parametrize(("fault", "store", "verdict"), CASES)
def test_on_the_kernel(tmp_path, fault, store, verdict):
    if not os.access("/dev/loop-control", os.W_OK):
        pytest.skip("needs loop devices")
    argv = ["unshare", "--mount", sys.executable, PROGRAMS / "real_disk.py", fault, store]
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=120)
    assert done.stdout.strip() == verdict, done.stderr


@pytest.mark.integration
@pytest.mark.parametrize(
    ("fault", "store", "verdict"),
    [pytest.param(*case, marks=() if case[1] in QUICK else pytest.mark.long) for case in CASES],
)
def test_on_virtual(host_tracer, run, fault, store, verdict):
    run(fault, store, verdict, "--cluster", "virtual")


@pytest.mark.system
@pytest.mark.long
@pytest.mark.parametrize(
    ("backend", "fault", "store", "verdict"),
    # On FUSE, Linux rejects the calls that shift a range.
    [("fuse", *case) for case in CASES if case[1] not in SHIFTING] + [("shim", *case) for case in CASES],
)
def test_on_local(run, backend, fault, store, verdict):
    if backend == "fuse" and (why := fuse_disks.why_unavailable("local")):
        pytest.skip(why)
    is_missed = (backend, fault) == ("shim", "failed-sync")
    run(fault, store, "valid" if is_missed else verdict, "--cluster", "local", "--disk-backend", backend)


@pytest.mark.integration
@pytest.mark.long
def test_ext4_drops_writes_and_ordered_says_that_it_does_not(host_tracer, run):
    options = ("--cluster", "virtual", "--crash-model")
    run("failed-sync", "RetriesLater", "invalid", *options, "ext4")
    assert "retried fsyncs" in run("failed-sync", "RetriesLater", "valid", *options, "ordered")


@pytest.mark.integration
@pytest.mark.long
@pytest.mark.parametrize(("fault", "store"), [("full", "KeepsFragment"), ("failed-sync", "RetriesLater")])
def test_an_older_plan_keeps_its_disk_errors(host_tracer, run, cli, tmp_path, fault, store):
    run(fault, store, "invalid", "--cluster", "virtual")
    file = tmp_path / "store" / "latest" / "plan.json"
    plan = json.loads(file.read_text())
    del plan["has_gradual_disk_errors"]
    file.write_text(json.dumps(plan))
    done = cli("replay", file, cwd=tmp_path)
    assert "\nVALID" in done.stdout, done.stdout + done.stderr


@pytest.mark.integration
@pytest.mark.long
def test_dropped_writes_are_lost_before_the_final_reads(host_tracer, run, monkeypatch):
    monkeypatch.setattr(disks, "EVICTION_DELAYS_S", (100.0, 200.0))
    run("failed-sync", "RetriesLater", "invalid", "--cluster", "virtual")


@pytest.mark.system
@pytest.mark.parametrize("store", ["InsertsRange", "ShiftsAtStart"])
def test_a_store_is_not_blamed_for_a_call_that_fuse_lacks(run, tmp_path, store):
    if why := fuse_disks.why_unavailable("local"):
        pytest.skip(why)
    assert "fallocate" in run("power-loss", store, "unknown", "--cluster", "local", "--disk-backend", "fuse")
    assert json.loads((tmp_path / "store/latest/results.json").read_text())["code"] == "refused-call"


@pytest.mark.integration
@pytest.mark.parametrize("fault", ["failed-sync", pytest.param("power-loss", marks=pytest.mark.long)])
def test_a_failpoint_reaches_a_store_that_syncs_only_by_mapping(host_tracer, run, fault):
    when = {"on": "site", "site": "sync(log)", "hold_ms": 100}
    output = run(fault, "SyncsMapping", "valid", "--cluster", "virtual", when=when)
    assert "the crash model strict does not find" in output


@pytest.mark.integration
@pytest.mark.parametrize(
    ("store", "note"),
    [
        ("RenamesUnsynced", "ext4 passed"),
        pytest.param("AlsoForgets", "ext4 failed in the same way", marks=pytest.mark.long),
    ],
)
def test_a_failure_after_a_strict_loss_is_rerun_on_ext4(host_tracer, run, store, note):
    assert note in run("power-loss", store, "invalid", "--cluster", "virtual")
