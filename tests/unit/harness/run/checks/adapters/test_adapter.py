"""Which programming errors of an adapter keep a run from passing."""

import pytest

from splitbrain.checkers import Op
from splitbrain.harness.definition.config.system_profiles import DATABASE
from splitbrain.harness.run.checks.adapters.adapter import check_adapter
from splitbrain.harness.store.facts import FaultRecord, RunRecord
from splitbrain.harness.store.replicas import Replicas
from splitbrain.nemesis.live.proof import Evidence
from splitbrain.nemesis.plan.faults import Custom
from splitbrain.nemesis.plan.schedule import FaultEvent

CERTAIN, POSSIBLE = (f"{name}: x (from the adapter's `m`, at db.py:7)" for name in ("NameError", "KeyError"))
FAULT_NS = 10**9


def verdicts(ops=(), evidence=(), replicas=None):
    event = FaultEvent(
        id="f", start_ms=1000, stop_ms=2000, fault=Custom(name="compact", aim="named", nodes=("n1",))
    )
    faults = [FaultRecord(event), *(FaultRecord(event, evidence=seen) for seen in evidence)]
    record = RunRecord(faults, profile=DATABASE, replicas=replicas)
    return [check.code or check.valid for check in check_adapter([Op(0, 0, 0, "ok", "read"), *ops], record)]


@pytest.mark.parametrize(
    ("f", "time_ns", "error", "expected"),
    [
        ("read", 1, CERTAIN, ["adapter-error"]),
        ("delete", FAULT_NS, CERTAIN, ["adapter-error"]),
        ("read", FAULT_NS, CERTAIN, ["valid"]),
        ("delete", 1, POSSIBLE, ["valid"]),
        ("delete", 1, "timeout", []),
    ],
)
def test_errors_of_operations(f, time_ns, error, expected):
    assert verdicts([Op(1, time_ns, 1, "info", f, error=error)]) == expected


def test_a_fault_that_only_raised_was_not_tested():
    raised = Evidence("unproved", (f"n1: compact raised {CERTAIN}",))
    assert verdicts(evidence=[raised]) == ["adapter-error"]
    assert verdicts(evidence=[raised, Evidence("proved")]) == ["valid"]


def test_a_replica_whose_digests_raise_was_not_compared():
    replicas = Replicas()
    replicas.last_error = f"n3: {CERTAIN}"
    assert verdicts(replicas=replicas) == ["adapter-error"]
