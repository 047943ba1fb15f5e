"""Checks that the replicas of a system with delayed effects answer the final reads alike, once it has settled."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

from splitbrain.checkers import Op
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.plan import replication
from splitbrain.harness.definition.plan.components import EVENTUAL_CHECKERS, Components
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.store.facts import RunRecord

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "agreement"
VALUE_CHARS = 60


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    return check_agreement(run.ops, run.components, run.record)


def unordered(result: Any) -> object:
    """Ignore the order of a list, which many queries leave open."""
    return sorted(json.dumps(item, sort_keys=True) for item in result) if isinstance(result, list) else result


def check_agreement(ops: Sequence[Op], components: Components, record: RunRecord) -> tuple[Check, ...]:
    """Compare the last read of each key on each node. Return no check unless they differ."""
    config = components.config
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
    for op in ops[record.settled_index :]:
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
