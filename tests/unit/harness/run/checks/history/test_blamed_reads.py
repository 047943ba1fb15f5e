"""Which final reads count, and which read a timeline marks."""

import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.models import Register
from splitbrain.checkers.workloads.convergence import check_eventual_register
from splitbrain.harness.report.timeline import excerpt
from splitbrain.harness.run.checks.history.linearizable import check_model, checker_failure
from splitbrain.harness.run.checks.history.stale_reads import with_stale_read

FINAL = "final-read"


def history(*steps):
    """Each step is an operation, its value, its node and optionally its outcome; each has its own process."""
    ops = []
    for process, (f, value, node, *outcome) in enumerate(steps):
        at = len(ops)
        ops.append(Op(at, at, process, "invoke", f, key="k", value=value if f == "write" else None))
        ops.append(Op(at + 1, at + 1, process, *outcome or ["ok"], f, key="k", value=value, node=node))
    return ops


def rows(failure, ops):
    return [event.text for event in excerpt.select(failure, ops, ()).events]


@pytest.mark.parametrize("outcome", ["fail", "info"])
@pytest.mark.parametrize(("node", "valid"), [("n1", "valid"), ("n2", "unknown"), (None, "unknown")])
def test_a_final_read_counts_if_its_retry_on_that_node_succeeds(outcome, node, valid):
    ops = history(("write", 1, "n1"), (FINAL, None, node, outcome), (FINAL, 1, "n1"))
    assert check_eventual_register(History.of(ops)).valid == valid


@pytest.mark.parametrize("order", [1, -1])
def test_a_divergence_shows_its_updates_and_marks_the_older_value(order):
    finals = [(FINAL, 1, "n2"), (FINAL, 2, "n1")][::order]
    ops = history(("write", 9, "n1"), ("write", 1, "n1"), ("write", 2, "n2"), ("delete", None, "n2"), *finals)
    shown = rows(checker_failure(ops, "eventual-register", check_eventual_register(History.of(ops))), ops)
    assert [row.partition("ok:   ")[2] for row in shown[:3]] == [
        "write k = 1 (via n1)",
        "write k = 2 (via n2)",
        "delete k (via n2)",
    ]
    assert ["-> 1 (via n2)" in row for row in shown if "<==" in row] == [True]


@pytest.mark.parametrize(("pending", "node"), [(1, "n3"), (3, "n1")])
def test_the_read_of_an_overwritten_value_is_marked(pending, node):
    """A value that only the indeterminate write explains is new, so then the later read is the stale one."""
    writes = ("write", 1, "n1"), ("write", 2, "n1"), ("write", pending, "n2", "info")
    ops = history(*writes, ("read", pending, "n3"), ("read", 2, "n1"))
    failure = with_stale_read(check_model(ops, Register("register")).failure, ops)
    assert [node in row for row in rows(failure, ops) if "<==" in row] == [True]


def test_a_read_that_missed_a_delete_says_so():
    updates = ("write", 1, "n1"), ("delete", None, "n1"), ("write", 1, "n2", "info")
    ops = history(*updates, ("read", 1, "n3"), ("read", None, "n1"))
    model = Register("register", strict_nil=True, delete=True)
    assert (
        "had deleted the key" in with_stale_read(check_model(ops, model, load_end_ns=99).failure, ops).reason
    )
