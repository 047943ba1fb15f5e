"""Assertions that an SDK may have lost are a problem of the run."""

import asyncio
from unittest import mock

import pytest

from splitbrain.harness.clusters.real.assertions import ServerAssertions
from splitbrain.harness.clusters.real.node import Incarnation, RealNode

HEADER = b'{"antithesis_sdk":{}}\n'
PASSED = b'{"antithesis_assert":{"assert_type":"always","condition":true,"message":"m"}}\n'
FAILED = PASSED.replace(b"true", b"false")


@pytest.mark.parametrize(
    ("incarnations", "verdict"),
    [
        ([[None]], "valid"),
        ([[b""], [HEADER]], "valid"),
        ([[PASSED[:30], PASSED], [PASSED, b"", HEADER]], "valid"),
        ([[PASSED[:-5]], [PASSED[:-1]]], "valid"),
        ([[b""]], "unknown"),
        ([[PASSED + PASSED[:5]]], "unknown"),
        ([[FAILED[:-5]], [HEADER]], "unknown"),
        ([[HEADER + PASSED, HEADER]], "unknown"),
        ([[HEADER + bytes(9) + PASSED]], "unknown"),
        ([[FAILED, HEADER]], "invalid"),
        ([[bytes(9) + PASSED[:30] + FAILED]], "invalid"),
    ],
)
def test_successive_contents_of_a_file(tmp_path, incarnations, verdict):
    node = RealNode("n1", tmp_path / "log", is_up=True, incarnations=[Incarnation()])
    machines = mock.AsyncMock(nodes={"n1": node}, service=mock.Mock(is_bundled=False))
    assertions = ServerAssertions(machines)
    for contents in incarnations:
        machines.read_assertions.side_effect = contents
        for _ in contents[1:]:
            asyncio.run(assertions._poll("n1"))
        asyncio.run(assertions.collect("n1", is_last=contents is incarnations[-1]))
    assert verdict == (
        "invalid" if assertions.outcomes.broken else "unknown" if assertions.problems else "valid"
    )
