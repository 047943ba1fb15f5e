"""Collects the assertions that servers make with an Antithesis SDK, which writes them to a file as lines of JSON.

There are two sorts. "Always" and "unreachable" assertions fail on a single bad evaluation. "Sometimes" and "reachable"
assertions state what a good test should reach at least once.

The Go SDK empties its file at each start, so the file is read before every restart, and at the end of the run.
"""

from __future__ import annotations

import contextlib
import io
import json
from typing import Any

import msgspec

from splitbrain.harness.clusters.real.machines import ASSERTION_BYTES_MAX, Machines
from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.sim.properties import Outcomes

TEXT_CHARS_MAX = 200


class _Assertion(msgspec.Struct):
    """One evaluation of an assertion, in the SDK's format.

    Attributes:
        assert_type: "always", "sometimes" or "reachability".
        hit: False if the line only declares that the assertion exists.
        must_hit: for "reachability", True means "reachable" and False means "unreachable".
    """

    message: str
    assert_type: str
    hit: bool = True
    must_hit: bool = False
    condition: Any = False
    details: Any = None


class _Line(msgspec.Struct):
    antithesis_assert: _Assertion


class ServerAssertions:
    """The assertions of one run.

    Attributes:
        problems: the reasons why some assertions may be missing from `outcomes`.
    """

    def __init__(self, machines: Machines) -> None:
        self.outcomes = Outcomes()
        self.problems: list[str] = []
        self._machines = machines

    async def collect(self, node: str) -> None:
        """Add what a node has written so far. Reading a line again changes nothing."""
        # Skip a server that comes with splitbrain, and a node that was never started.
        if self._machines.service.is_bundled or not self._machines.nodes[node].incarnations:
            return
        try:
            output = await self._machines.read_assertions(node)
        except Exception as error:  # noqa: BLE001 - each kind of cluster has its own errors
            self.problems.append(f"the assertions of {node} cannot be read: {error}")
            return
        if len(output) >= ASSERTION_BYTES_MAX:
            self.problems.append(
                f"only the first {ASSERTION_BYTES_MAX >> 20} MiB of the assertions of {node} were read"
            )
        for line in io.BytesIO(output):
            # The line may be another kind of event, or may have been truncated by a kill.
            with contextlib.suppress(ValueError, msgspec.ValidationError):
                self._add(node, msgspec.convert(json.loads(line), _Line).antithesis_assert)

    def _add(self, node: str, assertion: _Assertion) -> None:
        name = mask(assertion.message)[:TEXT_CHARS_MAX]
        is_reachability = assertion.assert_type == "reachability"
        if assertion.assert_type == "sometimes" or (is_reachability and assertion.must_hit):
            # "Sometimes" or "reachable": record that it exists, and whether this line satisfies it.
            self.outcomes.sometimes(assertion.hit and (is_reachability or bool(assertion.condition)), name)
        elif assertion.hit and (is_reachability or not assertion.condition):
            # An "unreachable" was reached, or an "always" was false.
            details = mask(json.dumps(assertion.details))[:TEXT_CHARS_MAX] if assertion.details else ""
            self.outcomes.add_failure(node, name, details)
