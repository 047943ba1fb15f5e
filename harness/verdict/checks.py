"""What a check comes to. Alone here, since a list of stored runs needs it, and none of what checks need."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.harness.errors import Valid


@dataclass(frozen=True, slots=True)
class Check:
    """One check's verdict, with its reasons as lines for people.

    Attributes:
        signature_text: what the failure signature is made from, if not from the first line. It must never change.
    """

    name: str
    valid: Valid
    lines: tuple[str, ...] = ()
    details: dict[str, Any] = field(default_factory=dict)
    signature_text: str = ""

    @property
    def is_disagreement(self) -> bool:
        """Whether the graph checker contradicted a fast checker, which is an internal error."""
        return bool(self.details.get("confirmation", {}).get("is_disagreement"))


def merged(checks: Sequence[Check]) -> Valid:
    """Return the worst verdict of the checks: invalid, else unknown, else valid."""
    for worst in ("invalid", "unknown"):
        if any(check.valid == worst for check in checks):
            return worst
    return "valid"
