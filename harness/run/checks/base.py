"""`Check`, the result of one check. It imports no checker, so that a list of stored runs loads quickly."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

import msgspec

from splitbrain.checkers.validity import Judged, Valid, Validity
from splitbrain.checkers.verdict.unknown import INCONCLUSIVE
from splitbrain.harness.store.failure import Failure
from splitbrain.nemesis.excuses import Grant


class Finding(Protocol):
    """One thing that a check found, as a struct. Its tag `code` and its fields are stored, and must stay stable."""

    def lines(self) -> tuple[str, ...]:
        """Describe the finding. The wording may change."""

    def anomaly(self) -> str:
        """Return the finding's part of the failure signature. Saved failures are matched by it, so it never changes."""


@dataclass(frozen=True, slots=True)
class Check(Judged):
    """One check's verdict, with its reasons as lines for people."""

    name: str
    valid: Valid
    lines: tuple[str, ...] = ()
    #: What `results.json` has about it; for a checker of histories, its whole verdict.
    details: dict[str, Any] = field(default_factory=dict)
    #: The reasons as values; the first gives the failure signature.
    findings: tuple[Finding, ...] = ()

    # -- what qualifies the verdict

    #: Why it is unknown (`checkers.verdict.unknown`); by default the code of the first finding, or of `details`.
    code: str = ""
    #: A node has crashed. That is a bug, even if the check is only unknown.
    is_crash: bool = False
    #: For a check that shows a bug, the unknown check that remains if the bug is accepted.
    unexamined: Check | None = None
    #: Signs that the test, and not the system, may be at fault.
    hints: tuple[str, ...] = ()
    #: For a pass, the notes that weaken it, by their code.
    caveats: dict[str, str] = field(default_factory=dict)
    #: Those that it has used.
    excuses: tuple[Grant, ...] = ()

    # -- only for a check of the history

    #: Its lines are those of a `Verdict`, whose first gives the outcome and says what was checked.
    has_headline: bool = False
    #: Its lines on the screen: `Verdict.brief` of a pass, or `Verdict.summary`.
    brief: tuple[str, ...] = ()
    #: For a pass, a note on each part of the history that the model left out.
    unchecked: tuple[str, ...] = ()
    #: The failure that its evidence shows, and one for each name in ``details["other_anomalies"]``.
    failure: Failure | None = None
    other_failures: tuple[Failure, ...] = ()

    def __post_init__(self) -> None:
        object.__setattr__(self, "valid", Validity(self.valid))
        code = ""
        if self.valid == "unknown":
            source = msgspec.to_builtins(self.findings[0]) if self.findings else self.details
            code = self.code or source.get("code", INCONCLUSIVE)
        object.__setattr__(self, "code", code)

    def _reasons(self) -> list[str]:
        return [f"the check {self.name} is {self.valid}", *self.lines]

    @classmethod
    def of(cls, name: str, valid: Valid, findings: Sequence[Finding], **details: Any) -> Check:
        """Create a check whose lines are those of its findings."""
        lines = tuple(line for finding in findings for line in finding.lines())
        return cls(name, valid, lines, details, tuple(findings))

    @property
    def shows_bug(self) -> bool:
        return self.valid == "invalid" or self.is_crash

    @property
    def is_disagreement(self) -> bool:
        """Whether a second, confirming checker contradicted the first, which is an internal error."""
        return bool(self.details.get("confirmation", {}).get("is_disagreement"))


def unexamined(name: str, cause: str, code: str = "over-budget") -> Check:
    """Return a value for `Check.unexamined`."""
    return Check(name, "unknown", (f"the accepted bug may hide another: {cause}",), code=code)


def anomaly_details(anomalies: Iterable[str]) -> dict[str, Any]:
    """Return the entries of `Check.details` that give each distinct anomaly a signature."""
    names = list(dict.fromkeys(anomalies))
    details: dict[str, Any] = {"anomaly": names[0]} if names else {}
    return details | ({"other_anomalies": names[1:]} if names[1:] else {})


def weak_passes(checks: Sequence[Check]) -> tuple[str, ...]:
    """Return the warnings of the checks that a broken system would have passed too."""
    return tuple(dict.fromkeys(warning for check in checks for warning in check.details.get("warnings", ())))


def merged(checks: Sequence[Check]) -> Validity:
    """Return the worst verdict of the checks: invalid, else unknown, else valid."""
    for worst in (Validity.INVALID, Validity.UNKNOWN):
        if any(check.valid == worst for check in checks):
            return worst
    return Validity.VALID
