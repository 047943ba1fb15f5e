"""A probe of writes does not give up after one request that an election has swallowed."""

import asyncio
from unittest import mock

import pytest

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
