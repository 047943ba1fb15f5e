"""The description of a seeded bug, which is a deliberate defect that `--bug NAME` switches on in the Raft store.

The short codes below appear in the output of `splitbrain hunt`, so they must not change.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from splitbrain.raft.core import Core
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.node import Node

# The values of `Bug.breaks`: what goes wrong because of a bug.
LOST_WRITE = "LW"  # an acknowledged write is lost
STALE_READ = "SR"  # a read misses a write that was acknowledged before the read began
TWO_LEADERS = "SB"  # split brain: two nodes lead the same term
DIVERGING_REPLICAS = "DV"  # nodes that have applied the log up to the same index differ in state
UNEXPECTED_WRITE = "DU"  # a write is applied twice, or is applied although it was reported as failed
NO_PROGRESS = "LV"  # liveness: the cluster or a node stalls although it could make progress
EARLY_LEASE_END = "LE"  # a client's lease ends before its time to live has passed
WATCH_GAP = "WG"  # a watch misses changes
NON_ATOMIC_TXN = "TX"  # a transaction is not atomic

# The values of `Bug.needs`: the faults and conditions that expose a bug.
PARTITION = "P"
CRASH = "C"
RESTART_OF_ALL_NODES = "R"
UNRELIABLE_NETWORK = "D"  # messages are delayed, reordered, duplicated or lost
PAUSE = "Z"  # a node is frozen, and later resumes
EVEN_NODE_COUNT = "E"
MEMBERSHIP_CHANGE = "M"
DAMAGED_DISK = "F"  # a node's files lose data that was synced


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """One seeded bug, and the subclasses that implement it.

    Attributes:
        name: the value for `--bug`.
        summary: what the buggy code does.
        breaks: what goes wrong, as codes such as `LOST_WRITE`. It is empty for an equivalent mutant: a harmless
            change, which tests that the checkers raise no false alarm.
        needs: the faults that expose it, as codes such as `PARTITION`. It is empty if client operations suffice.
        reference: a real system that had the bug, or the rule that it breaks.
        core: the subclass of the protocol core, if the bug is there.
        machine: the subclass of the state machine, if the bug is there.
        node: the subclass of the node, if the bug is there.
        options: values of `raft.core.Options` that the bug forces, because it is unreachable without them.
    """

    name: str
    summary: str
    breaks: tuple[str, ...]
    needs: tuple[str, ...]
    reference: str
    core: type[Core] | None = None
    machine: type[KeyValue] | None = None
    node: type[Node] | None = None
    options: Mapping[str, Any] = field(default_factory=dict)
