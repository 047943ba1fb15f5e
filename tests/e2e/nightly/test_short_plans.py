"""A bug acts only in the first seconds of a long run, and the night saves a short plan, whatever the workload."""

import shutil
from pathlib import Path

import pytest

from splitbrain.harness.definition.workloads import WORKLOADS
from splitbrain.harness.search.nightly import examination, recheck
from splitbrain.harness.search.reproduce import corpus
from tests.support import brief_bugs

LENGTH_S = 100
SETTINGS = f"""
cluster = "virtual"
system = "db.py:Store"
faults = []
basic_checks = false
runs = 1
keep_going = true
keys = 2
concurrency = 3
recovery_s = 0
time_limit_s = {LENGTH_S}
"""
#: These hardly show a lost write, and need more operations in that second.
HIDDEN_READS = ("long-fork", "causal", "causal-reverse", "lease")
#: Its operations and its check are those of `register`, and it needs a system that can change its members.
LEFT_OUT = ("membership",)


@pytest.mark.parametrize(
    "workload",
    [
        pytest.param(name, marks=pytest.mark.integration if name == "set" else pytest.mark.long)
        for name in WORKLOADS
        if name not in LEFT_OUT
    ],
)
@pytest.mark.usefixtures("host_tracer", "inline_workers")
def test_a_night_saves_less_than_a_tenth_of_the_plan(cli, tmp_path, monkeypatch, limit_shrinking, workload):
    monkeypatch.setattr(examination.real_cluster, "TRIES_MAX", 0)
    monkeypatch.setitem(recheck.MEASURED_TIMES, False, 0)
    limit_shrinking(attempts=4)
    monkeypatch.chdir(tmp_path)
    shutil.copy(brief_bugs.__file__, "db.py")
    defect, rate_hz = ("hides", 40) if workload in HIDDEN_READS else ("drops", 12)
    options = (
        "workload_options.txn_length = 0\n" if workload == "log" else ""
    )  # the store has no such transactions
    Path("splitbrain.toml").write_text(
        f'{SETTINGS}{options}workload = "{workload}"\nrate_hz = {rate_hz}\nsystem_options.defect = "{defect}"'
    )
    done = cli("nightly", "--seed", 1, "--jobs", 1)
    assert done.returncode == 1, done
    (folder,) = Path("failures").iterdir()
    saved = corpus.read(folder)
    assert saved.first_plan.config.time_limit_s == LENGTH_S
    assert saved.plan.config.time_limit_s < LENGTH_S / 10, done
    assert cli("replay", folder, "--json").json["outcome"] == "identical"
