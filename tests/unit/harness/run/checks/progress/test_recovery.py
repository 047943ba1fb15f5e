"""A valid run has recovered from its faults."""

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.run.checks.progress.availability import check_availability
from splitbrain.harness.run.checks.progress.recovery import check_recovery
from splitbrain.harness.run.checks.spans import spans_of
from splitbrain.harness.run.probes.write_probe import writes_to_repeat
from splitbrain.harness.store.facts import Recovery, RunRecord
from splitbrain.harness.store.recorder import MemoryRecorder
from splitbrain.harness.store.replicas import Replicas


@pytest.mark.parametrize(
    ("recovery", "valid"),
    [
        (Recovery(1, {}), "valid"),
        (Recovery(1, {"n2": "no answer"}), "invalid"),
        (Recovery(1, {"n2": "no answer"}, damaged=("n1",)), "invalid"),
        (Recovery(1, {"n2": "no answer"}, damaged=("n2",)), "valid"),
        (Recovery(1, {"n2": "no answer"}, damaged=("n1", "n3")), "valid"),
        (Recovery(1, {}, read_error="final read failed"), "invalid"),
        (Recovery(1, {}, write_error="read-only"), "invalid"),
    ],
)
def test_only_destroyed_data_excuses_a_node(recovery, valid):
    (check,) = check_recovery(RunRecord(nodes=("n1", "n2", "n3"), recovery=recovery))
    assert check.valid == valid


@pytest.mark.parametrize("code", ["harness-error", "not-settled", "generator-error", "fault-failed"])
def test_another_problem_of_the_run_hides_no_failed_recovery(code):
    record = RunRecord(nodes=("n1", "n2", "n3"), recovery=Recovery(1, {"n2": "no answer"}))
    record.add_problems("something else went wrong", code=code)
    assert [check.valid for check in check_recovery(record)] == ["invalid"]


MISTAKE = "n2 is not ready (KeyError: 'term' (from the adapter's `leads`, at db.py:7))"


@pytest.mark.parametrize(
    ("recovery", "code"),
    [
        (Recovery(1, {"n2": MISTAKE}), "adapter-error"),
        (Recovery(1, {}, write_error=MISTAKE), "adapter-error"),
        (Recovery(1, {}, write_error=MISTAKE, stuck_majority=("n1", "n2")), "adapter-error"),
        (Recovery(1, {}, read_error="timeout", operator_error=MISTAKE), "adapter-error"),
        (Recovery(1, {}, read_error="timeout", operator_error="timeout"), ""),
        (Recovery(1, {"n2": MISTAKE, "n3": "no answer"}), ""),
        (Recovery(1, {"n2": MISTAKE}, read_error="final read failed"), ""),
    ],
)
def test_an_error_in_the_adapter_neither_blames_nor_excuses_the_server(recovery, code):
    (check,) = check_recovery(RunRecord(nodes=("n1", "n2", "n3"), recovery=recovery))
    assert (check.valid, check.code) == ("unknown" if code else "invalid", code)
    assert "n2" not in check.details.get("nodes", ())


@pytest.mark.parametrize(("healed_ns", "values"), [(0, []), (1, [[["append", 1, 2]]])])
def test_writes_are_repeated_unless_one_succeeded_after_the_heal(healed_ns, values):
    recorder = MemoryRecorder(lambda: len(recorder.ops))
    for step, outcome in ((["append", 1, 1], "ok"), (["append", 1, 2], "fail"), (["r", 1, None], "ok")):
        recorder.record(0, "invoke", "txn", value=[step])
        recorder.record(0, outcome, "txn", value=[step])
    assert [op.value for op in writes_to_repeat(recorder.ops, healed_ns)] == values


def test_a_replica_must_agree_with_its_earlier_report():
    replicas = Replicas()
    for node in ("n1", "n2", "n2"):
        replicas.take(node, {"entry 7": "a"}, 0)
    assert not replicas.is_broken
    replicas.take("n2", {"entry 7": "b"}, 0)
    assert replicas.is_broken


def history_without(broken):
    """Return 30 s of reads and writes, of which one kind fails after the first second."""
    recorder = MemoryRecorder(lambda: len(recorder.ops) * 250_000_000)
    for second in range(30):
        for f in ("read", "write"):
            recorder.record(0, "invoke", f)
            recorder.record(0, "fail" if second and f == broken else "ok", f)
    return recorder.ops


def test_writes_that_stop_succeeding_after_the_heal_are_repeated():
    assert writes_to_repeat(history_without("write"), 0)


@pytest.mark.parametrize(
    ("broken", "skipped", "valid", "line"),
    [
        ("write", 0, "unknown", "no write was answered"),
        ("read", 0, "unknown", "no read was answered"),
        (None, 61, "valid", "only 60 of 121 planned operations started"),
    ],
)
def test_availability_reports_each_kind_and_the_load_that_never_started(broken, skipped, valid, line):
    ops, record = history_without(broken), RunRecord(end_ns=30 * 10**9, skipped=skipped)
    check = check_availability(spans_of(ops), Config(cluster="local"), record, ops)
    assert (check.valid, check.lines[0][: len(line)]) == (valid, line)
