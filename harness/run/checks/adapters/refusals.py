"""The result of a check that fails only because the harness has refused a system call. The system is not to blame."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.harness.errors import RefusedCall
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.store.refused_calls import explanation


def refusal_check(name: str, calls: Sequence[str], lines: Sequence[str], **details: Any) -> Check:
    """Return an unknown check that names the refused calls, and then has these lines."""
    return Check(name, "unknown", (explanation(calls), *lines), details, code=RefusedCall.code)
