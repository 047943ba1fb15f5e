"""The check `members`: the changes of members that the harness requested must have had their effect.

The fault `membership` removes a node from the cluster, and later adds it back (`harness.clusters.real.roster`). After
the last heal, the harness waits for both, and notes in `RunRecord.recovery` what is still missing:

    at the end of the wait                                    result
    n2 is still a voter, although its removal was accepted    invalid
    n2 could not be added back                                unknown: the adapter may be at fault
    the same, but some member is not ready                    no check: `recovery` judges that member
    nothing is missing                                        no check

A *voter* is a member that counts for the majority.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.checkers import Op
from splitbrain.harness.definition.plan.operations import is_read
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.store.facts import Recovery, RunRecord
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.member_requests import RESPONSE

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "members"


def evaluate(run: FinishedRun) -> Iterator[Check]:
    """Yield a check if a removal had no effect, or else if a node was not added back."""
    recovery = run.record.recovery
    if recovery is None:  # the run was simulated, or ended early
        return
    if not recovery.is_healed:  # a fault may still be active; the check `harness` reports that
        return
    if recovery.not_removed:
        yield _removal_without_effect(recovery)
    elif recovery.not_added and not recovery.unready_members:
        # A member that is not ready may be why the cluster refuses to add another.
        yield _not_added_back(recovery)


def _removal_without_effect(recovery: Recovery) -> Check:
    nodes = list(recovery.not_removed)
    lines = [
        f"{_when(recovery)}: {node} is still a voter, although its removal was accepted" for node in nodes
    ]
    advice = (
        "if the system only queues the request, let `remove_member` wait for the change, or raise an error"
    )
    return Check(CHECK, "invalid", (*lines, advice), {"anomaly": "removal without effect", "nodes": nodes})


def _not_added_back(recovery: Recovery) -> Check:
    lines = []
    for node, error in recovery.not_added.items():
        line = f"{_when(recovery)}: {node} could not be added back"
        if error:  # it begins with the node that was asked: "n1: refused"
            line += f" (last error of {error})"
        lines.append(line)
    advice = '`splitbrain verify` tests the methods for members; "membership" in `inapplicable_faults` turns them off'
    details = {"nodes": list(recovery.not_added)}
    return Check(CHECK, "unknown", (*lines, advice), details, code="member-not-added")


def _when(recovery: Recovery) -> str:
    return f"{recovery.timeout_s:g} s after all faults were healed"


def locate(_check: Check, default: Failure, ops: Sequence[Op], record: RunRecord) -> Iterator[Failure]:
    """Move the failure from the end of the run to just before the final reads, which have nothing to do with it.

    A timeline ends at its failure. So it then shows the requests to remove the node, and none of those reads.
    `default` is the failure at the end of the run. Only reads after the last response about members are skipped.
    """
    last_response_s = max((event.at_s for event in record.events if event.event == RESPONSE), default=0.0)
    time_ns = default.time_ns
    for op in reversed(ops):  # go back over the reads at the end of the history
        is_client_read = isinstance(op.process, int) and is_read(op)
        if not is_client_read or op.time_ns <= last_response_s * 1e9:
            break
        if op.type == "invoke":
            time_ns = op.time_ns - 1
    yield replace(default, time_ns=time_ns)
