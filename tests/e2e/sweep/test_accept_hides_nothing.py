"""An accepted bug excuses only itself, also after a release has renamed it."""

import itertools
import json

import pytest

from splitbrain.harness.definition.config import Config, Resolved
from splitbrain.harness.search.nightly.accepted_bugs import AcceptedBugs
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import prepare
from tests.support import six_bugs
from tests.tiers import cases

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]
SIGNATURES = {bug: f"linearizable: {name} (SixBugs)" for bug, name in six_bugs.ANOMALIES.items()}
BUGS = [*SIGNATURES, *map("+".join, itertools.combinations(SIGNATURES, 2))]
SYSTEM = f"{six_bugs.__file__}:SixBugs"


@pytest.mark.parametrize(
    ("bugs", "keys"),
    cases(
        [*itertools.product(BUGS, (60, 1000))],
        default=[("stale+torn", 60), ("lost+garbage", 60), ("lost", 60)],
    ),
)
def test_accepting_one_bug_reports_the_other(tmp_path, bugs, keys):
    settings = {
        "system": SYSTEM,
        "cluster": "virtual",
        "nodes": 1,
        "faults": (),
        "system_options": {"bugs": bugs},
        "workload_options": {"scan": True, "delete": True},
        "unique_values": True,
        "ops_per_key": 8,
        "rate_hz": 80.0,
        "time_limit_s": keys / 9,
        "store": str(tmp_path),
    }
    prepared = prepare(Resolved(Config(**settings), tuple(settings)), "campaign", variation="none")
    assert len({op.key for op in prepared.plan(0).ops}) >= keys
    result = run_task(Task(prepared, 0, keep=False))
    present = {SIGNATURES[bug] for bug in bugs.split("+")}
    assert present <= set(result.signatures)
    for signature in present:
        accepted = AcceptedBugs([signature])
        reported = {bug.signature for bug in result.by_bug() if not accepted.entry_for(bug)}
        assert present - {signature} <= reported
        assert accepted.counted(result).valid == ("invalid" if "+" in bugs else "valid"), reported


@pytest.mark.usefixtures("inline_workers")
def test_a_saved_failure_has_its_operations_and_survives_a_new_signature(cli, tmp_path, limit_shrinking):
    limit_shrinking(attempts=1)
    settings = tmp_path / "splitbrain.toml"
    settings.write_text(
        f'runs = 1\nbudget = "1ms"\n[suites.db]\nsystem = "{SYSTEM}"\ncluster = "virtual"\nfaults = []\n'
        "time_limit_s = 2\nrate_hz = 30\nbasic_checks = false\n"
        'system_options = { bugs = "garbage" }\nworkload_options = { follow = true }\n'
    )
    assert cli("nightly", "--seed", 1, "--jobs", 1, cwd=tmp_path).returncode == 1
    (folder,) = (file.parent for file in tmp_path.glob("failures/*/failure.json"))
    assert not any("follows_acknowledgements" in file.read_text() for file in folder.glob("*.json"))

    record = json.loads((folder / "failure.json").read_text())
    record |= {"signature": "linearizable: an old name (SixBugs)", "environment": {"splitbrain": "0.8.0"}}
    (folder / "failure.json").write_text(json.dumps(record))
    settings.write_text(f'{settings.read_text()}[accept]\n"{folder.name}" = "known"\n')
    night = cli("nightly", "--seed", 1, "--jobs", 1, cwd=tmp_path)
    assert night.returncode == 0, night.stdout
    assert json.loads((folder / "failure.json").read_text())["signature"] == SIGNATURES["garbage"]
