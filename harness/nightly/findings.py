"""The state of a nightly run.

Its verdict is the worst of its parts. A failure that is not yet shown to be fixed makes it unknown. So does not having
reached its end: reports are written while it runs, and a night that was killed leaves them behind.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

from splitbrain.harness.campaign.tally import Tally
from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.config.requirements import Requirements
from splitbrain.harness.errors import Valid
from splitbrain.harness.nightly.settings import Suite
from splitbrain.harness.reproduce.corpus import Saved
from splitbrain.harness.reproduce.evidence import CONFIDENCE, Evidence
from splitbrain.harness.subjects.base import Result, reason_in

PROBLEMS_MAX = 100
GIVEN_UP_AFTER = 5  # runs in a row that ended with the same error before any operation

State = Literal["new", "known", "back", "not-reproduced", "unclear", "fixed", "passes"]
FAILING: tuple[State, ...] = ("new", "known", "back")


@dataclass(slots=True, eq=False)
class Finding:
    """A failure, saved or new, and its state tonight.

    Attributes:
        state: `new`; `known`: it still fails; `back`: it was fixed and fails again; `not-reproduced`, with too little
            evidence so far; `unclear`: no run of it had a verdict; `fixed` tonight; `passes`: it stays fixed.
        count: how many of tonight's runs showed it.
        why: the first lines of tonight's checks.
        story: tonight's timeline, if there is one.
        command: repeats the seed that found it, without any stored file.
        accepted: the user's reason why it does not fail the night.
        is_crash: a node crashed, which leaves a run unknown rather than invalid.
        server_version: as tonight's last recheck reported it.
        real_cluster: for a failure of the virtual cluster, whether a real one agrees, or why that is not known.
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
    story: str = ""
    command: str = ""
    accepted: str | None = None
    is_crash: bool = False
    server_version: str | None = None
    real_cluster: str = ""

    @property
    def valid(self) -> Valid:
        """Its part in the verdict of the night."""
        if self.accepted is not None or self.state in ("fixed", "passes"):
            return "valid"
        return "invalid" if self.state in FAILING and not self.is_crash else "unknown"

    @property
    def evidence(self) -> Evidence:
        """Its trials, over all nights."""
        return self.saved.failure.evidence if self.saved is not None else Evidence()

    @property
    def needed(self) -> int:
        """How many clean trials make it fixed."""
        return self.evidence.needed(
            is_deterministic=self.saved is None or self.saved.plan.config.repeatability == "exact"
        )

    @property
    def versions(self) -> str:
        """The commit and the server with which it was found, and tonight's server."""
        rechecked = self.server_version if self.state != "new" else None
        return self.saved.failure.versions(rechecked) if self.saved is not None else ""

    @property
    def status(self) -> str:
        """Its state in words, with the evidence."""
        evidence = self.evidence
        rate = (
            f"; reproduced in {evidence.reproduced} of {evidence.trials} trials (reruns with varied timing)"
            if evidence.trials
            else ""
        )
        words = {
            "new": f"new{rate}",
            "known": f"still fails{rate}",
            "back": "was fixed, and fails again",
            "not-reproduced": (
                f"not reproduced (0 of {evidence.clean} trials failed); it will be marked as fixed once "
                f"{self.needed} trials in a row pass, which may take several nightly runs"
            ),
            "unclear": f"its runs had no verdict: {reason_in(self.why) or 'no check gave a reason'}",
            "fixed": f"fixed (0 of {evidence.clean} trials failed, {CONFIDENCE:.0%} confidence)",
            "passes": "stays fixed",
        }[self.state]
        words += f"; {self.real_cluster}" if self.real_cluster else ""
        return words if self.accepted is None else f"{words}; accepted: {self.accepted}"


class SuiteCampaign:
    """The fresh seeds of one suite.

    Attributes:
        tally: their results. A suite that keeps the default faults must show an effect of at least one.
        first_failure_s: how long after the start of the night the first of them failed.
    """

    def __init__(self, suite: Suite) -> None:
        config = suite.config
        self.suite = suite
        self.tally = Tally.of(config, suite.stated)
        required = Requirements.of_campaign(config, suite.stated)
        self.tally.requires_any_fault = required.any_fault and not required.each_fault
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
        """The gaps in the suite's coverage; "" if it tested everything."""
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
        commit: of the checkout that is tested.
        arguments: those of the command that select the settings and the suites.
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
    has_disagreement: bool = False
    commit: str | None = None
    arguments: tuple[str, ...] = ()

    @property
    def day(self) -> str:
        """On which it began."""
        return self.started.partition("T")[0]

    def trouble(self, sentence: str) -> None:
        """Note what could not be done, once."""
        sentence = mask(sentence)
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
