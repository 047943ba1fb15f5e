"""The conformance table of tests/support/durability.md, on the FUSE disk and on the shim."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.clusters.real.faults import fuse_disks
from tests.support.durability_table import CORRECT, SHIM, WRONG
from tests.system.verdicts import demand_valid

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(900)]

ADAPTER = Path(__file__).parents[1] / "support" / "durable_set.py"
FAULTS = (
    {"fault": "power-loss"},
    {"fault": "disk", "sync_error": 0.5},
    {"fault": "power-loss", "torn_write": 1.0},
)
DISCARD = (
    r"of n1 at [\d.]+ s discarded (bytes \d+ to \d+ of .+, written|the \w+ of .+, made) (at|from) -?[\d.]+ s"
)


@pytest.fixture
def _fuse():
    if why := fuse_disks.why_unavailable("local"):
        pytest.skip(why)


def splitbrain(command, folder, store, *options):
    argv = [
        sys.executable, "-m", "splitbrain", command, "--system", f"{ADAPTER}:DurableSet", "--system-option",
        f"store={store}", "--cluster", "local", "--workload", "set", "--store", folder, "--json", *options,
    ]  # fmt: skip
    done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=800)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout.splitlines()[-1])


def run(folder, store, backend):
    """Run the store through `FAULTS`. No sync can fail in a store that makes none, so no effect is required."""
    events = [
        {
            "id": f"f{number}", "start_ms": 1000 + 2000 * number, "stop_ms": 1400 + 2000 * number,
            "fault": fault | {"aim": "all", "nodes": ["n1"]},
        }
        for number, fault in enumerate(FAULTS)
    ]  # fmt: skip
    (folder / "faults.json").write_text(json.dumps(events))
    code, summary = splitbrain(
        "run", folder, store, "--fault", "none", "--fault-plan", folder / "faults.json", "--disk-backend", backend,
        "--time-limit", "8", "--recovery", "0", "--rate", "40", "--seed", "1", "--no-require-effect",
    )  # fmt: skip
    assert "power fails on n1" in report(summary)
    return code, summary


def report(summary):
    return (Path(summary["run_dir"]) / "report.txt").read_text()


@pytest.fixture
def demand_pass(tmp_path, until_all_was_seen):
    return lambda store, backend: until_all_was_seen(
        lambda: demand_valid(*run(tmp_path, store, backend)), lambda _: {}, random="the machine's load"
    )


@pytest.mark.usefixtures("_fuse")
@pytest.mark.parametrize("store", WRONG)
def test_a_default_sweep_on_fuse_finds_a_wrong_store(tmp_path, store):
    fault = "disk" if store == "RetryFsync" else "power-loss"
    for seed in range(4):
        code, summary = splitbrain(
            "sweep", tmp_path, store, "--fault", fault, "--seeds", f"{seed}:{seed + 1}"
        )
        if code == 1:
            break
    assert code == 1
    assert re.search(DISCARD, report(summary["groups"][0]))


@pytest.mark.usefixtures("_fuse")
@pytest.mark.parametrize("store", CORRECT)
def test_a_correct_store_is_valid_on_fuse(demand_pass, store):
    demand_pass(store, "fuse")


@pytest.mark.parametrize("store", SHIM)
def test_the_verdict_on_the_shim(tmp_path, demand_pass, store):
    if SHIM[store] in ("valid", "missed"):
        demand_pass(store, "shim")
        assert "the disk shim does not find" in (tmp_path / "latest" / "report.txt").read_text()
        return
    code, summary = run(tmp_path, store, "shim")
    expected, pattern = {"invalid": (1, DISCARD), "unknown": (2, "uses mmap .* --disk-backend fuse")}[
        SHIM[store]
    ]
    assert code == expected
    assert re.search(pattern, report(summary))
