"""A probe of writes does not give up after one request that an election has swallowed, and blames no duplicate."""

import asyncio
from unittest import mock

import pytest

from splitbrain.checkers import Op
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.run import write_probe


@pytest.mark.parametrize(
    ("timeout_s", "outcomes", "error"),
    [(1e-9, ["info", "ok"], None), (1e-9, ["info", "info"], "timeout"), (0.0, ["info"], "timeout")],
)
def test_a_write_that_outlasts_the_probe_is_repeated_once(timeout_s, outcomes, error):
    client = mock.AsyncMock()
    client.invoke.side_effect = [mock.Mock(type=outcome, error="timeout") for outcome in outcomes]
    writes = [PlannedOp(0, 0, "write", "k", 1)]
    assert asyncio.run(write_probe.probe(writes, lambda _: client, timeout_s)) == error


@pytest.mark.parametrize(
    ("elements", "response", "error"),
    [([1, 2], "duplicate key", None), ([1], "read-only", "read-only"), ([1, 2], "timed out", "timed out")],
)
def test_a_store_may_reject_only_an_element_that_it_has(elements, response, error):
    events = [("add", 1, "ok"), ("add", 2, "info"), ("read", elements, "ok")]
    ops = []
    for process, (f, value, outcome) in enumerate(events):
        for kind in ("invoke", outcome):
            ops.append(Op(len(ops), len(ops), process, kind, f, "k", value))
    client = mock.AsyncMock()
    client.invoke.return_value = mock.Mock(type="info", error=response)
    assert asyncio.run(write_probe.probe_recovery(ops, 100, lambda _: client, 1e-9)) == error
    assert client.invoke.called
