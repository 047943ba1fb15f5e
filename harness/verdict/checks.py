"""What a check comes to. Alone here, since a list of stored runs needs it, and none of what checks need."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from splitbrain.harness.errors import Valid


@dataclass(frozen=True, slots=True)
class Check:
    """One check's verdict, with its reasons as lines for people."""

    name: str
    valid: Valid
    lines: tuple[str, ...] = ()
    details: dict[str, Any] = field(default_factory=dict)

    @property
    def is_disagreement(self) -> bool:
        """Whether the graph checker contradicted a fast checker, which is an internal error."""
        return bool(self.details.get("confirmation", {}).get("is_disagreement"))
