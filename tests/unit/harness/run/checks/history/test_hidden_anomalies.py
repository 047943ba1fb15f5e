"""A lost write is reported as one, whatever else the history has and whenever its load ends."""

import pytest

from splitbrain import Config, Op, check
from splitbrain.checkers.models import model_by_name
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.run.checks.failures import failures_of, violations_of
from splitbrain.harness.run.checks.history.linearizable import check_model
from splitbrain.harness.run.checks.history.workload import check_workload
from splitbrain.harness.store.facts import RunRecord

STALE = [(1, "write", "x", 1), (1.1, "write", "y", 1), (2, "read", "x", None), (3, "read", "x", 1)]


def history(*steps):
    """A step is (seconds, f, key, value). One without a key belongs to the nemesis."""
    ops = []
    for at_s, f, key, value in steps:
        for kind in ("invoke", "ok") if key else ("info",):
            shown = None if (kind, f) == ("invoke", "read") else value
            ops.append(
                Op(len(ops), round(at_s * 1e9) + len(ops), 0 if key else "nemesis", kind, f, key, shown)
            )
    return ops


@pytest.mark.parametrize(("key", "write"), [("x", 0), ("y", 2)])
def test_a_stale_read_and_a_lost_write_each_get_a_failure(key, write):
    ops = history(*STALE, (11, "read", key, None))
    result = check_model(ops, model_by_name("etcd-register"), load_end_ns=10**10)
    assert (result.details["anomaly"], result.details["other_anomalies"]) == ("lost write", ["stale read"])
    assert [(failure.anomaly, failure.operations) for failure in failures_of([result], ops, RunRecord())] == [
        ("lost write", (write, 8)),
        ("stale read", (0, 4)),
    ]


@pytest.mark.parametrize(("last", "worse"), [(None, ["lost write"]), (7, ["value never written"]), (1, [])])
@pytest.mark.parametrize("reads", [0, 300])
def test_check_names_what_follows_a_stale_read(last, worse, reads):
    verdict = check(
        history(*STALE, *reads * [(3.5, "read", "x", 1)], (4, "read", "x", last)), model="etcd-register"
    )
    assert verdict.named_anomalies == (*worse, "stale read")


@pytest.mark.parametrize(
    ("fault_s", "anomalies"),
    [
        ((1.5, 2), ["lost write", "stale read"]),
        ((6, 7), ["lost write", "stale read"]),
        ((1.5, 4), ["stale read"]),
        ((1.5, 6), ["stale read"]),
    ],
)
def test_a_read_after_the_recovery_pause_is_final(fault_s, anomalies):
    config = Config(time_limit_s=60, recovery_s=3)
    fault = [
        (at_s, f, None, {"event": "1", "description": f})
        for at_s, f in zip(fault_s, ("start-kill", "stop-kill"), strict=True)
    ]
    ops = history(*sorted([(1, "write", "x", 1), (5, "read", "x", None), *fault]))
    failures = failures_of(check_workload(ops, resolve(config)), ops, RunRecord())
    assert [failure.anomaly for failure in failures] == anomalies
    assert violations_of(ops, config)[0].anomaly == anomalies[0]
