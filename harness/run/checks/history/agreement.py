"""Checks that the replicas of a system with delayed effects answer the final reads alike, once it has settled."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.plan import replication
from splitbrain.harness.definition.plan.components import EVENTUAL_CHECKERS
from splitbrain.harness.run.checks.base import Check

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "agreement"
VALUE_CHARS = 60


def unordered(result: Any) -> object:
    """Ignore the order of a list, which many queries leave open."""
    return sorted(json.dumps(item, sort_keys=True) for item in result) if isinstance(result, list) else result


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    """Compare the last read of each key on each node. Return no check unless they differ."""
    components, config, record = run.components, run.config, run.record
    if (
        record.settled_index is None
        or config.workload not in EVENTUAL_CHECKERS
        or not replication.is_replicated(components.system, config)
    ):
        return ()
    # A model judges these reads itself, and lets an indeterminate write fall between them.
    if components.model is not None:
        return ()
    values: dict[Any, dict[str, Any]] = {}
    for op in run.ops[record.settled_index :]:
        if (op.f, op.type) == ("read", "ok") and op.node is not None:
            values.setdefault(op.key, {})[op.node] = op.value
    differing = {key: groups for key, by_node in values.items() if len(groups := _groups(by_node)) > 1}
    if not differing:
        return ()
    key, groups = next(iter(differing.items()))
    lines = (
        f"the nodes were idle, and still differed in {counted(len(differing), 'key')}; for {key}: "
        + "; ".join(
            f"{', '.join(nodes)} returned {_shortened(values[key][nodes[0]], values[key].values())}"
            for nodes in groups
        ),
    )
    return (Check(CHECK, "invalid", lines, {"anomaly": "idle nodes differ", "groups": groups}),)


def _groups(by_node: dict[str, Any]) -> list[list[str]]:
    """Group the nodes that returned the same value."""
    groups: dict[str, list[str]] = {}
    for node in sorted(by_node):
        groups.setdefault(json.dumps(unordered(by_node[node]), sort_keys=True), []).append(node)
    return list(groups.values())


def _shortened(value: Any, all_values: Iterable[Any]) -> str:
    """Format what a node returned. Of a long list, name an element that only other nodes have."""
    text = json.dumps(value)
    if len(text) <= VALUE_CHARS:
        return text
    if not isinstance(value, list):
        return f"{text[:VALUE_CHARS]}..."
    own = set(map(json.dumps, value))
    items = (json.dumps(item) for other in all_values if isinstance(other, list) for item in other)
    lack = next((f", without {item[:VALUE_CHARS]}" for item in items if item not in own), "")
    return counted(len(value), "element") + lack
