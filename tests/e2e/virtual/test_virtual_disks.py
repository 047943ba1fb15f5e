"""The conformance tables of tests/support/durability.md, on a virtual cluster."""

import os
import sys
from pathlib import Path

import pytest

from tests.support.durability_table import CORRECT, WRONG

pytestmark = pytest.mark.usefixtures("host_tracer")

ADAPTER = Path(__file__).parents[2] / "support" / "durable_set.py"
MAPPED = ("Msync", "MmapOnly", "SqliteWal", "SqliteWalNormal")


def tiers(stores, *quick):
    return [pytest.param(store, marks=() if store in quick else pytest.mark.long) for store in stores]


@pytest.fixture
def run(cli, tmp_path, monkeypatch):
    # The server restarts often, and the first `python3` on the PATH may be a slow wrapper such as pyenv's.
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)

    def run_store(store, fault="failpoint-disk", seed=1):
        return cli(
            "run", "--cluster", "virtual", "--system", f"{ADAPTER}:DurableSet", "--system-option", f"store={store}",
            "--workload", "set", "--fault", fault, "--fault-intensity", 2, "--time-limit", 6, "--rate", 20,
            "--concurrency", 2, "--restart", 0.5, "--recovery", 0, "--seed", seed, cwd=tmp_path,
        )  # fmt: skip

    return run_store


@pytest.mark.integration
@pytest.mark.parametrize("store", tiers([one for one in CORRECT if one not in MAPPED], "Rename"))
def test_a_correct_store_is_valid(run, store):
    done = run(store)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.integration
@pytest.mark.parametrize("store", tiers([one for one in WRONG if one not in MAPPED], "NoDirectorySync"))
def test_a_wrong_store_is_invalid_and_exact(run, store):
    done = next(done for seed in range(6) if (done := run(store, seed=seed)).returncode == 1 or seed == 5)
    assert (done.returncode, "exact    two runs" in done.stdout) == (1, True), done.stdout + done.stderr


@pytest.mark.integration
@pytest.mark.parametrize("store", tiers(MAPPED, "MmapOnly"))
def test_a_write_that_cannot_be_followed_is_unknown(run, store):
    done = run(store, "power-loss")
    assert (done.returncode, "n1 uses mmap" in done.stdout) == (2, True), done.stdout + done.stderr
