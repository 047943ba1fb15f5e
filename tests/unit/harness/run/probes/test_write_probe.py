"""A probe of writes does not give up after one request that an election has swallowed, and blames no duplicate."""

import asyncio
from unittest import mock

import pytest

from splitbrain.checkers import Op
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.probes import write_probe


@pytest.mark.parametrize(
    ("timeout_s", "outcomes", "error"),
    [(1e-9, ["info", "ok"], None), (1e-9, ["info", "info"], "timeout"), (0.0, ["info"], "timeout")],
)
def test_a_write_that_outlasts_the_probe_is_repeated_once(timeout_s, outcomes, error):
    client = mock.AsyncMock()
    client.invoke.side_effect = [mock.Mock(type=outcome, error="timeout") for outcome in outcomes]
    writes = [PlannedOp(0, 0, "write", "k", 1)]
    assert asyncio.run(write_probe.probe(writes, lambda _: client, timeout_s)) == error


@pytest.mark.parametrize("stored", [[1], [1, 2]])
@pytest.mark.parametrize("error", [None, "read-only", "timed out"])
def test_a_store_may_reject_an_element_that_it_has_but_not_a_new_one(stored, error):
    events = [("add", 1, "ok"), ("add", 2, "info"), ("read", stored, "ok")]
    ops = []
    for process, (f, value, outcome) in enumerate(events):
        for kind in ("invoke", outcome):
            ops.append(Op(len(ops), len(ops), process, kind, f, "k", value))

    def add(_f, _key, element):
        refusal = "duplicate key" if element in stored else error
        return mock.Mock(type="info" if refusal else "ok", error=refusal)

    client = mock.AsyncMock()
    client.invoke.side_effect = add
    assert asyncio.run(write_probe.probe_recovery(ops, 100, lambda _: client, 1e-9)) == error
    assert client.invoke.called
