"""A valid run has recovered from its faults."""

import pytest

from splitbrain.harness.record.facts import Recovery, RunRecord
from splitbrain.harness.record.recorder import MemoryRecorder
from splitbrain.harness.record.replicas import Replicas
from splitbrain.harness.run.write_probe import writes_to_repeat
from splitbrain.harness.verdict.recovery import check_recovery


@pytest.mark.parametrize(
    ("recovery", "valid"),
    [
        (Recovery(1, {}), "valid"),
        (Recovery(1, {"n2": "no answer"}), "invalid"),
        (Recovery(1, {"n2": "no answer"}, damaged=("n1",)), "invalid"),
        (Recovery(1, {"n2": "no answer"}, damaged=("n2",)), "valid"),
        (Recovery(1, {"n2": "no answer"}, damaged=("n1", "n3")), "valid"),
        (Recovery(1, {}, write_error="read-only"), "invalid"),
    ],
)
def test_only_destroyed_data_excuses_a_node(recovery, valid):
    (check,) = check_recovery(RunRecord(nodes=("n1", "n2", "n3"), recovery=recovery))
    assert check.valid == valid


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
