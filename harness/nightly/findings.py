"""What a night has come to, as values.

Rules of this module
    1. The verdict of a whole is the worst of its parts, and unknown where a part has tested nothing.
    2. A night that has not come to its end is never valid: its reports are written while it goes on, and one that was
       killed leaves them.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Literal

from splitbrain.harness.config import DEFAULT_FAULTS
from splitbrain.harness.errors import Valid
from splitbrain.harness.nightly.corpus import Saved
from splitbrain.harness.nightly.settings import Suite
from splitbrain.harness.sweep.one import Result
from splitbrain.nemesis.plan.composition import kinds_in, parse

STATS = "stats"  # the check that every kind of operation succeeded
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
        """Why there is no verdict, in a line; a checker says first what it looked at."""
        lines = [*self.why, "no check gave a reason"]
        return lines[1 if lines[0].startswith("unknown: ") else 0].strip()


@dataclass(slots=True)
class Tally:
    """What the fresh seeds of a suite came to.

    Attributes:
        by_verdict: how many runs had which. A short run in which some kind of operation never succeeded is `thin`: it
            says nothing, and does no harm beside others that do.
        unclear: why runs had no verdict, and how many; words that differ in figures only count as the same.
        first_failure_s: how long after the begin of the night the first of its runs failed.
        in_vain: how many runs in a row ended with the same words before any operation.
        effects: of each kind of fault: "" where one had an effect in some run, else why none had.
    """

    suite: Suite
    runs: int = 0
    ops: int = 0
    faults: int = 0
    seconds: float = 0.0
    sim_seconds: float = 0.0
    by_verdict: Counter[str] = field(default_factory=Counter)
    unclear: dict[str, int] = field(default_factory=dict)
    first_failure_s: float | None = None
    in_vain: int = 0
    effects: dict[str, str] = field(default_factory=dict)
    _words: dict[str, str] = field(default_factory=dict)
    _last: str = ""

    def add(self, result: Result) -> None:
        """Count a run."""
        is_vain = result.valid == "unknown" and not result.ops
        self.in_vain = (self.in_vain if result.signature == self._last else 0) + 1 if is_vain else 0
        self._last = result.signature
        self.runs += 1
        self.ops += result.ops
        self.faults += result.faults
        self.seconds += result.wall_seconds
        self.sim_seconds += result.sim_seconds
        for kind, why in result.effects.items():
            self.effects[kind] = why and self.effects.get(kind, why)
        is_thin = result.signature.startswith(f"{STATS}:")
        self.by_verdict["thin" if is_thin else result.valid] += 1
        if result.valid == "unknown" and not is_thin:
            said = result.evidence[0] if result.evidence else result.signature
            why = self._words.setdefault(result.signature, said)
            self.unclear[why] = self.unclear.get(why, 0) + 1

    @property
    def is_given_up(self) -> bool:
        """Whether more runs would only say the same."""
        return self.in_vain >= GIVEN_UP_AFTER

    @property
    def without_evidence(self) -> str:
        """Why the suite has tested nothing; "" where it has."""
        if not self.runs:
            return "no run had time to end; raise the budget"
        if not self.ops and self.unclear:
            return "no run came to its first operation"
        if not self.ops:
            return "no operation was asked for; raise the rate or the time limit"
        if idle := self._without_effect():
            return f"{idle}; raise the budget, or look at the report of a run"
        if self.by_verdict["thin"] == self.runs:
            return "in every run some kind of operation never succeeded; raise the rate or the time limit"
        return ""

    def _without_effect(self) -> str:
        """Kinds of fault that the suite names and that did nothing all night."""
        asked = self.suite.config.faults
        if asked == DEFAULT_FAULTS:  # nobody has named them: any will do
            return "" if "" in self.effects.values() else "no fault had an effect"
        idle = {kind: self.effects.get(kind, "no run had it") for kind in kinds_in(map(parse, asked))}
        return "; ".join(f"fault {kind} had no effect in any run: {why}" for kind, why in idle.items() if why)

    @property
    def valid(self) -> Valid:
        """The worst of the runs; unknown without evidence."""
        if self.by_verdict["invalid"]:
            return "invalid"
        return "unknown" if self.by_verdict["unknown"] or self.without_evidence else "valid"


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
    tallies: list[Tally]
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
        found = {finding.valid for finding in self.findings} | {tally.valid for tally in self.tallies}
        if "invalid" in found:
            return "invalid"
        is_whole = self.ended and not self.interrupted and not self.problems
        return "valid" if is_whole and "unknown" not in found else "unknown"
