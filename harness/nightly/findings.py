"""What a night has come to, as values.

Rules of this module
    1. The verdict of a whole is the worst of its parts, and unknown where a part has tested nothing.
    2. A night that has not come to its end is never valid: its reports are written while it goes on, and one that was
       killed leaves them.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

from splitbrain.harness.campaign.tally import Tally
from splitbrain.harness.errors import Valid
from splitbrain.harness.nightly.corpus import Saved
from splitbrain.harness.nightly.settings import Suite
from splitbrain.harness.requirements import campaign_faults
from splitbrain.harness.subjects.base import Result, reason_in

PROBLEMS_MAX = 100
GIVEN_UP_AFTER = 5  # runs in a row that ended with the same words before any operation

State = Literal["new", "known", "back", "fixed", "passes", "unclear"]


@dataclass(slots=True)
class Finding:
    """A failure, saved or new, and what tonight says of it.

    Attributes:
        state: `new`; `known`: it fails still; `back`: it was fixed and fails again; `fixed` tonight; `passes` since it
            was fixed; `unclear`: its run had no verdict.
        count: how many runs of tonight showed it.
        why: the first lines of what the checks said.
    """

    suite: str
    name: str
    signature: str
    state: State
    since: str
    count: int = 0
    why: tuple[str, ...] = ()
    run_dir: str | None = None
    saved: Saved | None = None
    seconds: float = 0.0

    @property
    def valid(self) -> Valid:
        """What it makes of the night."""
        return {"fixed": "valid", "passes": "valid", "unclear": "unknown"}.get(self.state, "invalid")  # type: ignore[return-value]

    @property
    def reason(self) -> str:
        """Why there is no verdict, in one line."""
        return reason_in(self.why) or "no check gave a reason"


class SuiteCampaign:
    """The fresh seeds of one suite.

    Attributes:
        tally: their results. A suite that keeps the default faults must show an effect of at least one.
        first_failure_s: how long after the start of the night the first of them failed.
    """

    def __init__(self, suite: Suite) -> None:
        config = suite.config
        self.suite = suite
        required = campaign_faults(config, suite.stated)
        has_default_faults = bool(config.faults) and not required and config.require_effect is not False
        self.tally = Tally(required_faults=required, requires_any_fault=has_default_faults)
        self.first_failure_s: float | None = None
        self._failed_starts = 0
        self._last_signature = ""

    def add(self, result: Result) -> None:
        """Count a run."""
        if result.valid != "unknown" or result.ops:
            self._failed_starts = 0
        else:
            self._failed_starts = (self._failed_starts if result.signature == self._last_signature else 0) + 1
        self._last_signature = result.signature
        self.tally.add(result)

    @property
    def is_given_up(self) -> bool:
        """Whether so many runs in a row ended with the same error, before any operation, that more are useless."""
        return self._failed_starts >= GIVEN_UP_AFTER

    @property
    def unclear(self) -> dict[str, int]:
        """The reasons of the unknown runs, each with its count."""
        return {
            group.first.reason: group.count
            for group in self.tally.failures()
            if group.first.valid == "unknown"
        }

    @property
    def without_evidence(self) -> str:
        """What the suite did not test; "" if it tested everything."""
        return "; ".join(self.tally.gaps())


@dataclass(slots=True)
class Night:
    """What came of it all.

    Attributes:
        started: as ISO 8601, in UTC.
        problems: sentences about what could not be done.
        notes: sentences that change no verdict.
        ended: whether it came to its end, interrupted or not.
        has_disagreement: the checkers disagreed on some run, which is an internal error.
    """

    seed: int
    started: str
    campaigns: list[SuiteCampaign]
    findings: list[Finding] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    seconds: float = 0.0
    interrupted: bool = False
    ended: bool = False

    @property
    def day(self) -> str:
        """On which it began."""
        return self.started.partition("T")[0]

    has_disagreement: bool = False

    def trouble(self, sentence: str) -> None:
        """Note what could not be done, once."""
        if sentence not in self.problems and len(self.problems) < PROBLEMS_MAX:
            self.problems.append(sentence)

    @property
    def valid(self) -> Valid:
        """Invalid where anything fails; else unknown where anything is not known."""
        found = {finding.valid for finding in self.findings} | {one.tally.valid for one in self.campaigns}
        if "invalid" in found:
            return "invalid"
        is_whole = self.ended and not self.interrupted and not self.problems
        return "valid" if is_whole and "unknown" not in found else "unknown"
