"""The check `participation`: each node must answer a client, or exchange data with its peers.

A node is *silent* if it never answered a client. A *replica* is a node that should hold the same data as another
one, so it needs traffic with its peers. A *shard* has keys of its own, and needs none.

    every node answered                                          no check
    a silent replica had no traffic with its peers either        unknown: the run did not test that node
    any other silent node                                        valid, with a note
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import TYPE_CHECKING

from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.exercise import describe_silent
from splitbrain.harness.store.facts import SilentNode

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "participation"
REMEDY = (
    "if a standby copies only now and then, test for longer; for a node without data, such as a witness, add "
    "`holds_no_data = {}` to the adapter"
)


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    return check_participation(run.record.silent_nodes)


def check_participation(silent: Mapping[str, SilentNode]) -> tuple[Check, ...]:
    """Return a check if a node never answered. It is unknown if a replica had no traffic with its peers either."""
    if not silent:
        return ()
    lines = [describe_silent({name: node.error for name, node in silent.items()})]
    inactive = [name for name, node in silent.items() if node.is_dead_replica]  # no traffic with its peers
    if inactive:
        lines.append(
            f"no other node exchanged data with {' or '.join(inactive)} either; fix that error, and the replication"
        )
        lines.append(REMEDY.format(json.dumps(inactive)))
    return (Check(CHECK, "unknown" if inactive else "valid", tuple(lines), code="inactive-node"),)
