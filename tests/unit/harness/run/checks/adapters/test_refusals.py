"""A refused call excuses only the failures that quote its error."""

import pytest

from splitbrain.checkers import Op
from splitbrain.harness.run.checks.nodes.completion import check_harness
from splitbrain.harness.run.checks.nodes.logs import check_node_logs
from splitbrain.harness.run.checks.progress.recovery import check_recovery
from splitbrain.harness.run.checks.progress.stats import check_operations
from splitbrain.harness.store.facts import LogMatch, Recovery, RunRecord
from splitbrain.harness.store.refused_calls import FUSE_CALLS, last_message, quoted_in
from splitbrain.nemesis.node_exits import NodeExit

ERROR = "trim: Operation not supported"


@pytest.mark.parametrize(
    ("output", "is_refusal"),
    [
        (ERROR, True),
        ("OSError: [Errno 95] Operation not supported", True),
        ("panic: operation not supported\n\ngoroutine 1 [running]:\nmain.(*Log).trim(0x1)\n\t/a.go:3", True),
        ('Os { code: 95, message: "Operation not supported" }\nnote: run with `RUST_BACKTRACE=1`', True),
        ("java.io.IOException: Operation not supported\n\tat Log.trim(Log.java:3)", True),
        (f"{ERROR}\nthe log is corrupt", False),
        (f"WARN {ERROR}", False),
        (f"{ERROR}, falling back to a copy", False),
        ("panic: operation not supported on a follower", False),
        ("", False),
    ],
)
def test_the_last_message_of_a_node(output, is_refusal):
    assert bool(quoted_in(last_message(output.splitlines()), [FUSE_CALLS])) is is_refusal


@pytest.mark.parametrize(
    ("backend", "errors", "verdict"),
    [("fuse", [ERROR], "unknown"), ("fuse", [ERROR, "bad index"], "invalid"), ("tracer", [ERROR], "invalid")],
)
def test_panics_and_recoveries(backend, errors, verdict):
    by_node = dict(zip(("n1", "n2"), errors, strict=False))
    record = RunRecord(
        nodes=tuple(by_node),
        stored_facts={"disk_backend": backend},
        recovery=Recovery(1, by_node),
        log_matches=[LogMatch(node, 1, error, (error,), excuse=None) for node, error in by_node.items()],
    )
    assert [check.valid for check in (*check_node_logs(record), *check_recovery(record))] == [verdict] * 2


def test_an_operation_that_never_succeeds():
    ops = [Op(0, 0, 0, "invoke", "add"), Op(1, 1, 0, "info", "add", error=ERROR)]
    assert check_operations(ops, refused_calls=[FUSE_CALLS]).code == "refused-call"


def test_the_exit_of_one_node_does_not_excuse_that_of_another():
    refused = NodeExit("n1", 1, "status", ERROR, signal="SIGABRT", refused_calls=(FUSE_CALLS,))
    record = RunRecord(exits=[refused], problems=[ERROR])
    assert check_harness(record).code == "refused-call"
    record.exits.append(NodeExit("n2", 1, "status", "bad index", signal="SIGABRT"))
    assert check_harness(record).lines[0] == "n2 crashed"
