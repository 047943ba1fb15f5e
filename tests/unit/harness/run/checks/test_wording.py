"""Findings keep their codes, fields and signatures; golden files hold their wording."""

import json
from typing import get_args

import msgspec
import pytest

import splitbrain
from splitbrain.checkers import Op
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.definition.plan.liveness import LivenessRecord
from splitbrain.harness.definition.plan.operations import LivenessPlan
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks import report
from splitbrain.harness.run.checks.coverage.effect import check_faults
from splitbrain.harness.run.checks.findings import FaultWithoutEffect, Reason
from splitbrain.harness.run.checks.migrations import signature_of
from splitbrain.harness.run.checks.nodes.completion import check_harness
from splitbrain.harness.run.checks.nodes.invariants import check_invariants
from splitbrain.harness.run.checks.nodes.replicas import check_replicas
from splitbrain.harness.run.checks.progress import liveness as progress
from splitbrain.harness.run.checks.progress.stats import check_operations
from splitbrain.harness.run.checks.signature import describe, signature
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.replica_progress import Lag
from splitbrain.harness.store.replicas import Replicas
from splitbrain.harness.store.results import read_results
from splitbrain.nemesis.node_exits import NodeExit
from splitbrain.nemesis.plan import descriptions
from splitbrain.nemesis.plan.impacts import Now, resolve
from splitbrain.nemesis.plan.kinds import FAULTS
from splitbrain.nemesis.target import EventKind

VIOLATION = InvariantViolation("Log Matching", "n1 differs", 1.5, preceding=("n1 votes", "n2 leads"))


def crash(message, **fields):
    return check_harness(
        RunRecord(exits=[NodeExit("n1", 1, "exception", message, **fields)], problems=[message])
    )


def replicas(*digests):
    compared = Replicas()
    for number, digest in enumerate(digests, 1):
        compared.take(f"n{number}", {"entry 9": {"key x": digest}}, 0)
    return check_replicas(RunRecord(replicas=compared))[0]


def replica_behind():
    compared = Replicas()
    compared.lags = (Lag("n3", "entry 23", "n1", "entry 557"),)
    compared.lag_timeout_s = 60.0
    return check_replicas(RunRecord(replicas=compared))[0]


#: A check, its code, and its signature. Saved failures are matched by these signatures: never update them.
CASES = [
    (
        progress.check_liveness(
            LivenessRecord(LivenessPlan(("n1", "n2"), (), (), 3, 10_000), {0: 1, 1: 3}, {0: "write"})
        ),
        "no-progress",
        "liveness: no progress: # of # clients of a healthy majority did not get # operations answered within # s",
    ),
    (
        check_operations([Op(0, 0, 0, "invoke", "read"), Op(1, 1, 0, "fail", "read")]),
        "no-success",
        "stats: no-success",
    ),
    (
        replicas("a", "b"),
        "replicas-differ",
        "replicas: n# holds another state than n# at entry #, seen at # s",
    ),
    (
        replicas("a", "a", "b", "c"),
        "replicas-differ",
        "replicas: n#, n# hold other states than n#, n# at entry #, seen at # s",
    ),
    (replica_behind(), "replica-behind", "replicas: replica stays behind"),
    (
        check_invariants(RunRecord(violations=[VIOLATION]))[0],
        "invariant-violated",
        "invariants: Log Matching",
    ),
    (
        crash("n1 died", error="Bad('entry 7 (not a list)')", function="load2"),
        "node-crashed",
        "harness: crash: Bad('entry #') in load2",
    ),
    (
        crash("n1 ended", error="12:00 started / panic: /srv/db/wal is corrupt"),
        "node-crashed",
        "harness: crash: panic: wal is corrupt",
    ),
    (crash("n1 exited:\n    Traceback\n    KeyError: 7"), "node-crashed", "harness: crash: KeyError: #"),
    (
        check_faults(
            {reason: FaultWithoutEffect("kill", reason) for reason in get_args(Reason)}, is_required=True
        ),
        "fault-without-effect",
        "faults: fault kill had no effect: not-planned",
    ),
]


@pytest.mark.parametrize(("check", "code", "expected"), CASES)
def test_a_finding_keeps_its_code_and_its_signature(check, code, expected):
    assert report.stored_check(check)["findings"][0]["code"] == code
    assert signature([check], "raft") == f"{expected} (raft)"


def test_the_wording_of_findings(golden):
    lines = []
    for check, _, _ in CASES:
        lines += [
            msgspec.json.encode(check.findings[0]).decode(),
            describe(signature([check], "raft")),
            *report.check_lines(check),
            "",
        ]
    golden("tests/golden/findings.txt", "\n".join(lines))


def test_the_wording_of_faults_and_cluster_events(golden):
    lines = [descriptions.describe_events({kind: 2}) for kind in get_args(EventKind)]
    variants = {}
    for kind in FAULTS:
        plan = draw(Config(seed=1, faults=(kind,), rate_hz=0.1))
        for fault in (event.fault for event in plan.faults):
            impact = resolve(fault, plan.nodes, Now(leader="n1"))
            text = descriptions.describe(fault, impact.details)
            fields = msgspec.to_builtins(fault).items()
            variant = tuple(
                value if isinstance(value, str) else name for name, value in fields if name != "aim"
            )
            variants.setdefault(variant, f"{impact.description}\n  {text.injection}\n  {text.heal}")
    golden("tests/golden/faults.txt", "\n".join([*lines, *sorted(variants.values()), ""]))


@pytest.fixture
def run_dir(tmp_path):
    return splitbrain.run(Config(seed=1, time_limit_s=3, rate_hz=10, nodes=3), store_in=tmp_path).directory


def test_results_of_an_earlier_release_get_findings_and_sentences(run_dir):
    today = read_results(run_dir)
    old = json.loads((run_dir / "results.json").read_text()) | {"valid": False}
    old["checks"] = {
        "invariants": {"valid": False, "lines": ["Log Matching: n1; before it: n1 votes; n2 leads"]}
    }
    del old["signature"], old["design"]
    assert any([fault.pop("text") for fault in old["fault_events"]])  # noqa: C419 - removes all
    (run_dir / "results.json").write_text(json.dumps(old))
    results = read_results(run_dir)
    assert results.fault_events == today.fault_events
    assert results.checks["invariants"].violations()[0].preceding == VIOLATION.preceding
    assert signature_of(run_dir) == "invariants: Log Matching (raft)"


@pytest.mark.integration
@pytest.mark.parametrize(
    "damage",
    [
        {"valid": 1},
        {"fault_events": [3]},
        {"checks": {"a": {"valid": False, "findings": [{"code": "invariant-violated"}]}}},
    ],
)
def test_every_reader_rejects_damaged_results(cli, run_dir, damage):
    file = run_dir / "results.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | damage))
    with pytest.raises(ConfigError):
        splitbrain.read_run(run_dir)
    assert [cli(command, run_dir).returncode for command in ("plot", "report")] == [254, 254]
