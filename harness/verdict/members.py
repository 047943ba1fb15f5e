"""Whether the changes of members had their effects by the end of a run; see `harness.clusters.real.roster`."""

from __future__ import annotations

from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.verdict.checks import Check

CHECK = "members"


def check_members(record: RunRecord) -> tuple[Check, ...]:
    """Return a check if a removal had no effect, or a node was not added back."""
    recovery = record.recovery
    if recovery is None or not recovery.is_healed:
        return ()
    deadline = f"{recovery.timeout_s:g} s after all faults were healed"
    if nodes := [*recovery.not_removed]:
        lines = (
            *(f"{deadline}: {node} is still a voter, although its removal was accepted" for node in nodes),
            "if the system only queues the request, let `remove_member` wait for the change, or raise an error",
        )
        return (Check(CHECK, "invalid", lines, {"anomaly": "removal without effect", "nodes": nodes}),)
    # A node that is not ready is a failure of the recovery, and may be why the system refuses.
    if (nodes := [*recovery.not_added]) and not recovery.unready_members:
        lines = (
            *(
                f"{deadline}: {node} could not be added back{error and f' (last error of {error})'}"
                for node, error in recovery.not_added.items()
            ),
            '`splitbrain verify` tests the methods for members; "membership" in `inapplicable_faults` turns them off',
        )
        return (Check(CHECK, "unknown", lines, {"nodes": nodes}, code="member-not-added"),)
    return ()
