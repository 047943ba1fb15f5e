"""The description of a seeded bug."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from splitbrain.raft.core import Core
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.node import Node


@dataclass(frozen=True, slots=True, kw_only=True)
class Bug:
    """One seeded bug, and the subclasses that implement it.

    Attributes:
        name: the value for `--bug`.
        summary: what the buggy code does.
        breaks: the guarantees that it violates, in the codes of `raft.bugs`. It is empty for an equivalent mutant,
            which tests that the checkers raise no false alarm.
        needs: the faults that trigger it, in the codes of `raft.bugs`.
        reference: a real system that had the bug, or the rule that it breaks.
        core: the subclass of the protocol core, if the bug is there.
        machine: likewise, of the state machine.
        node: likewise, of the node.
        options: options of the node without which the bug is unreachable.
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
