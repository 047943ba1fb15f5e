"""The state of a nightly run: its findings, the results of each suite, and the overall verdict.

A finding is one distinct failure, identified by its suite and its signature (a short text that says how a run failed).
It is new, or saved in the regression corpus. A recheck reruns a saved failure. A trial is a rerun with varied timing,
and is clean if the check that once failed now passes.

The overall verdict is the worst verdict of any finding or suite. It is at best unknown while a saved failure is not
yet shown to be fixed. It is also at best unknown until the nightly run has ended: reports are written along the way,
and those that a killed process leaves behind must not say "valid".
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, NamedTuple

from splitbrain.checkers.verdict.text import shell_command
from splitbrain.checkers.verdict.unknown import STARVED, UNCONFIRMED
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.config.obstacles import Cause, label_of
from splitbrain.harness.definition.config.paths import from_here
from splitbrain.harness.definition.config.requirements import Requirements
from splitbrain.harness.errors import RefusedCall, Valid
from splitbrain.harness.run.checks.progress.liveness import Interruptions
from splitbrain.harness.run.checks.progress.load import Load
from splitbrain.harness.search.nightly import quotas
from splitbrain.harness.search.nightly.settings import Suite
from splitbrain.harness.search.reproduce.corpus import Saved
from splitbrain.harness.search.reproduce.evidence import CONFIDENCE, Evidence
from splitbrain.harness.search.reproduce.forms import FormName
from splitbrain.harness.search.reproduce.trials import BEST, Kind
from splitbrain.harness.search.subjects.base import Result
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.subjects.starved_runs import RUNS_NAMED, StarvedRuns
from splitbrain.harness.search.sweep.tally import Required, Tally
from splitbrain.harness.store.left_behind import Entry
from splitbrain.harness.store.results import find_results

PROBLEMS_MAX = 100
#: Until a kind of trial has been timed: the seconds for a run's start and end, and for each second of its plan. The
#: keys are `Config.repeatability`.
GUESSED_SECONDS = {"exact": (0.1, 0.03), "checked": (1.5, 0.3), "statistical": (5.0, 1.0)}

State = Literal["new", "known", "back", "not-reproduced", "unclear", "fixed", "passes"]
FAILING: tuple[State, ...] = ("new", "known", "back")


def rough_duration(seconds: float) -> str:
    """Describe an estimated time.

    >>> rough_duration(0.2), rough_duration(200)
    ('1 s', '3 min')
    """
    return f"{max(seconds, 1):.0f} s" if seconds < 100 else f"{seconds / 60:.0f} min"


class Uncovered(NamedTuple):
    """Why a kind of trial was given up, and whether the failure can count as fixed without it."""

    why: str
    is_excused: bool = False


@dataclass(slots=True, eq=False)
class Finding:
    """A failure, saved or new, and its state in this nightly run.

    Attributes:
        state: `new`; `known`: it still fails; `back`: it was fixed and fails again; `not-reproduced`: its runs passed,
            but too few to call it fixed; `unclear`: none of its runs had a verdict; `fixed`: by this nightly run's
            evidence; `passes`: it was fixed earlier and stays fixed.
        since: the day on which it was first found.
        count: how many runs of this nightly run showed it.
        why: the first lines of the output of the checks that did not pass.
        run_dir: the directory of a stored run that shows it.
        saved: its entry in the corpus; None if the corpus could not be written.
        seconds: the wall time spent on its runs.
        story: the timeline of the failure, if this nightly run made one.
        story_dir: the stored run that `story` tells of, if that may be another than `run_dir`.
        command: the command line that repeats the seed that found it, without any stored file.
        accepted: the user's reason to tolerate it (`[accept]` in the settings); None if it counts as a failure.
        is_crash: the failure is a node's crash, so its verdict is unknown rather than invalid.
        server_version: as the last recheck reported it.
        moves: describes this nightly run's tries on another kind of cluster.
        all_kinds: the kinds of trial of its saved plans and of its suite.
        uncovered: the kinds of trial that were given up, by name.
        notes: what has changed since it was measured, and what the user should edit.
        details: how its plan was made smaller. A screen leaves them out.
        entry: the key of `[accept]` that applies to it, also in `confirm`, where it is not `accepted`.
        is_unfinished: it fails, and the nightly run has ended before its best plan was shrunk and measured.
        seconds_left: the wall time that its missing trials will take, once the nightly run has ended; if it
            `is_unfinished`, all that a fix will need.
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
    moves: dict[FormName, str] = field(default_factory=dict)
    all_kinds: Sequence[Kind] = ()
    uncovered: dict[str, Uncovered] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    entry: str | None = None
    is_unfinished: bool = False
    story_dir: str | None = None
    details: list[str] = field(default_factory=list)
    seconds_left: float = 0.0

    @property
    def report_dir(self) -> str | None:
        """The stored run whose timeline the reports print, and whose page they link."""
        return self.story_dir or self.run_dir

    @property
    def is_accepted_by_folder(self) -> bool:
        return self.entry == self.name

    @property
    def other_signatures(self) -> list[str]:
        """The further signatures that its plans showed when it was saved."""
        return list(self.saved.failure.other_signatures or ()) if self.saved is not None else []

    @property
    def valid(self) -> Valid:
        """The verdict that this finding contributes to the nightly run."""
        if self.accepted is not None or self.state in ("fixed", "passes"):
            return "valid"
        return "invalid" if self.state in FAILING and not self.is_crash else "unknown"

    @property
    def real_cluster(self) -> str:
        """For a failure of the virtual cluster, whether a real one agrees, or why that is not known."""
        stored = self.saved.failure.real_cluster if self.saved and self.state in FAILING else ""
        return self.moves.get(FormName.REAL, stored)

    @property
    def exact_form(self) -> str:
        """For a failure of a real cluster, whether it recurs on virtual time, or why that is not known."""
        stored = self.saved.failure.exact_form if self.saved and self.state in FAILING else ""
        return self.moves.get(FormName.EXACT, stored)

    @property
    def shrink_command(self) -> str:
        """The command that shrinks and measures it, if the nightly run has not finished that; otherwise ""."""
        if self.saved is None or not self.is_unfinished:
            return ""
        return shell_command("splitbrain", "shrink", str(from_here(self.saved.directory)))

    @property
    def cost_without_shrinking(self) -> str:
        """Why it must be shrunk before the fix."""
        return (
            f"otherwise `confirm` will take about {rough_duration(self.seconds_left)}, and after the fix it can no "
            "longer be shrunk"
        )

    @property
    def evidence(self) -> Evidence:
        """The counts of its trials, over all nightly runs."""
        return self.saved.failure.evidence if self.saved is not None else Evidence()

    @property
    def kinds(self) -> list[Kind]:
        """The kinds of trial that must pass. A saved plan without a weight has no trials."""
        excused = {name for name, gap in self.uncovered.items() if gap.is_excused}
        return [
            kind for kind in self.all_kinds if (kind.weight or kind.plan is None) and kind.name not in excused
        ]

    @property
    def quotas(self) -> dict[str, int]:
        """How many trials of each of `kinds` must pass."""
        return quotas.needed(self.saved.failure, self.kinds) if self.saved is not None else {}

    def passed(self, kind: Kind) -> int:
        """Return how many trials of a kind have passed on the current code."""
        return self.saved.failure.of_kind(kind.name).clean if self.saved is not None else 0

    def missing(self, kind: Kind) -> int:
        """Return how many more trials of a kind must pass."""
        is_fixed = self.saved is not None and self.saved.failure.state == "fixed"
        return 0 if is_fixed else max(0, self.quotas[kind.name] - self.passed(kind))

    def worker_seconds_left(self, kind: Kind) -> float:
        """Estimate the time that one worker needs for the missing trials of a kind."""
        if self.saved is None:
            return 0.0
        timed = self.saved.failure.trial_seconds
        fixed_s, factor = GUESSED_SECONDS[kind.config.repeatability]
        if BEST in timed and kind.is_short:  # the best plan shows how long the start and the end take
            fixed_s = max(fixed_s, timed[BEST] - factor * self.saved.needed_load_s)
        guess_s = fixed_s + factor * kind.config.time_limit_s
        if not kind.is_short:  # a night has timed the whole seeds of the suite
            guess_s = timed.get(kind.group, guess_s)
        return self.missing(kind) * timed.get(kind.name, guess_s)

    @property
    def needed(self) -> int:
        """How many clean trials in a row are needed to call it fixed."""
        return self.evidence.clean + sum(map(self.missing, self.kinds))

    @property
    def remarks(self) -> list[str]:
        """The notes, with its other signatures, or else with what its passing trials have not covered."""
        if self.state not in ("not-reproduced", "fixed"):
            listed = ", ".join(f'"{signature}"' for signature in self.other_signatures)
            also = f"its run also fails with {listed}; listing this failure in [accept] would cover that too"
            return [*self.notes, also] if listed else self.notes
        gaps = (f"not covered: {self._title_of(name)} ({gap.why})" for name, gap in self.uncovered.items())
        return [*self.notes, *dict.fromkeys(gaps)]

    def _title_of(self, name: str) -> str:
        """Describe a kind of trial. One that is no longer planned is that of the plan on virtual time."""
        kind = next((kind for kind in self.all_kinds if kind.name == name), None)
        if kind is None:
            return "its plan on virtual time"
        if kind.group == "suite":
            return label_of(kind.cut_from or kind.name)
        return f"{kind.title} on {kind.config.cluster}"

    @property
    def coverage(self) -> list[str]:
        """The `details`, the `remarks`, and the trials that have passed."""
        if self.state not in ("not-reproduced", "fixed"):
            return [*self.details, *self.remarks]
        passed, missing = Counter[str](), Counter[str]()
        for kind in self.kinds:
            if self.quotas[kind.name]:  # else all seeds of this short kind are needed whole
                title = f"{kind.title} on {kind.config.cluster}"
                passed[title] += self.passed(kind)
                missing[title] += self.missing(kind)
        lines = [*self.details, *self.remarks]
        for title, count in passed.items():
            rest = f", and {missing[title]} more must pass" if missing[title] else ""
            lines.append(f"{counted(count, 'rerun')} passed with {title}{rest}")
        return lines

    @property
    def versions(self) -> str:
        """The commit and server version with which it was found, and the server version of its recheck."""
        rechecked = self.server_version if self.state != "new" else None
        return self.saved.failure.versions(rechecked) if self.saved is not None else ""

    @property
    def status_with_versions(self) -> str:
        return f"{self.status} ({self.versions})" if self.versions else self.status

    @property
    def _replays_exactly(self) -> bool:
        """Whether its cluster is deterministic, or a second run of its plan had the same history."""
        if self.saved is not None and self.saved.plan.config.repeats_itself:
            return True
        results = find_results(Path(self.run_dir)) if self.run_dir else None
        return results is not None and bool(results.facts.is_exact)

    @property
    def _trials_left(self) -> str:
        """How far its trials have come, and what the others take."""
        passed, left = self.evidence.clean, self.needed - self.evidence.clean
        if not left:  # something else keeps it open, such as a new failure of its suite
            return f"{counted(passed, 'rerun')} passed"
        progress = f"no rerun has failed; {passed} of the {self.needed} that are needed have run"
        if not self.seconds_left:
            return progress
        return f"{progress}, and the other {left} will take about {rough_duration(self.seconds_left)}"

    @property
    def _how_fixed(self) -> str:
        """The trials of a fixed failure. The confidence holds only for its saved plans, and not for other seeds."""
        reruns = seeds = checks = 0
        for kind in self.kinds:
            if kind.group != "suite":
                reruns += self.passed(kind)
            elif kind.is_option:  # its seeds count for their kinds of run too
                continue
            elif kind.is_whole_seed or kind.is_short:
                seeds += self.passed(kind)
            else:
                checks += self.passed(kind)
        text = "fixed"
        if reruns:
            text += f" (0 of {counted(reruns, 'rerun')} failed, {CONFIDENCE:.0%} confidence)"
        counts = {"new seed": seeds, "basic check": checks}
        others = [counted(count, noun) for noun, count in counts.items() if count]
        return f"{text}; the suite passed {', '.join(others)}" if others else text

    @property
    def _why_unclear(self) -> str:
        if not self.why:
            return "no rerun has ended yet"
        return f"its runs had no verdict: {self.why[0] or 'no check gave a reason'}"

    @property
    def _state_text(self) -> str:
        return {
            "new": "new",
            "known": "still fails",
            "back": "was fixed, and fails again",
            "not-reproduced": f"not yet shown to be fixed: {self._trials_left}",
            "unclear": self._why_unclear,
            "fixed": self._how_fixed,
            "passes": "stays fixed",
        }[self.state]

    @property
    def _acceptance(self) -> str:
        if self.accepted is not None:
            return f"accepted: {self.accepted}"
        return "accepted in nightly runs" if self.entry is not None and self.state in FAILING else ""

    @property
    def brief_status(self) -> str:
        """Its state in words, for a screen."""
        return "; ".join(filter(None, (self._state_text, self._acceptance)))

    @property
    def status(self) -> str:
        """Its state in words, with the evidence."""
        parts = [self._state_text]
        if self.state in ("new", "known"):
            if self._replays_exactly:
                parts.append("replays exactly")
            if self.evidence.trials:
                reruns = f"{self.evidence.reproduced} of {counted(self.evidence.trials, 'rerun')}"
                parts.append(f"with varied timing it recurred in {reruns}")
        return "; ".join(filter(None, (*parts, self.real_cluster, self.exact_form, self._acceptance)))


class SuiteCampaign:
    """The runs of one suite with fresh (newly drawn) seeds.

    Attributes:
        tally: their results. If the suite keeps the default faults, at least one fault must be shown to take effect.
        first_failure_s: the time from the start of the nightly run to the suite's first failing run.
        cut_short: how many runs an accepted failure kept from testing all of their plan.
        is_unfitted: its settings were rejected, or its system could not be measured. It then gets no runs.
        waits_for_failure: a failure of the suite is not yet shrunk and measured, which comes before further seeds.
        new_checks: the basic checks that no earlier night has completed.
        earlier_stalls_s: the longest stall of each of the latest nights.
        next_place: where the next night goes on in the cycle of seeds (`harness.definition.plan.run_kinds`); None if
            simulated.
        dealt_seeds: the seeds that were taken from that cycle in order, and have no result yet.
    """

    def __init__(self, suite: Suite) -> None:
        config = suite.config
        self.suite = suite
        effects = Requirements.of_campaign(config, suite.explicit)
        # Requiring an effect of each kind of fault already implies an effect of some fault.
        needs_any_fault = effects.any_fault and not effects.each_fault
        required = Required.of(config, suite.explicit)._replace(any_fault=needs_any_fault)
        self.tally = Tally(required, self._settings)
        self.first_failure_s: float | None = None
        self.cut_short = 0
        self.is_unfitted = False
        self.waits_for_failure = False
        self.new_checks: list[str] = []
        self.earlier_stalls_s: list[float] = []
        self.next_place: int | None = None
        self.dealt_seeds: set[int] = set()

    def _settings(self) -> Prepared:
        return Prepared(self.suite.config, self.suite.explicit, "search", fit=self.suite.fit)

    @property
    def missing_checks(self) -> list[str]:
        """The basic checks that have never run. Until they have, a night runs only one seed of the suite."""
        return [name for name in self.new_checks if name not in self.tally.checklist.results]

    def add(self, result: Result, *, is_accepted: bool = False) -> None:
        """Count a run. If all its bugs are accepted, its other checks decide."""
        self.cut_short += is_accepted and result.is_cut_short
        self.tally.add(result.excused() if is_accepted else result)
        self.tally.give_up_if_futile()
        if result.is_counted and self.next_place is not None and result.seed in self.dealt_seeds:
            self.dealt_seeds.remove(result.seed)
            self.next_place += 1

    def left_out(self) -> Iterator[str]:
        """Describe what a pass of the suite does not cover."""
        if self.is_unfitted:
            return
        checklist = self.tally.checklist
        checks = checklist.applicable()
        if unrun := [check.name for check in checks if check.status == "not run"]:
            ended = (
                "the suite stopped" if self.tally.is_interrupted or self.is_given_up else "the budget ended"
            )
            ran, total = len(checklist.results), sum(check.status != "skipped" for check in checks)
            minutes = math.ceil(checklist.estimated_s() / 60)
            need = f"; all need about {counted(minutes, 'minute')}" if minutes else ""
            yield f"{ended} after {ran} of {total} basic checks{need} (not run: {', '.join(unrun)})"
        for status, outcome in (("not reached", "did not reach the situation"), ("skipped", "could not run")):
            if names := [check.name for check in checks if check.status == status]:
                yield f"{len(names)} of {len(checks)} basic checks {outcome} ({', '.join(names)})"
        if kinds := sum(why.cause is Cause.SEEDS for why in self.tally.coverage().skipped.values()):
            yield f"{counted(kinds, 'kind of run', 'kinds of run')} got no seed"
        yield from map(str, self.tally.cut_runs)
        if starved := self.tally.starved.runs:
            yield f"{counted(len(starved), 'starved run')} ({', '.join(run.name for run in starved[:RUNS_NAMED])})"
        yield from self.caveats()

    def stall_trend(self) -> Iterator[str]:
        """Compare the longest stall with those of earlier nights, if any of them had one."""
        stall = self.tally.figures[Interruptions].longest_stall
        if (
            self.earlier_stalls_s
            and self.tally.figures[Load].load_s
            and (stall or any(self.earlier_stalls_s))
        ):
            now = f"{stall.seconds:.1f} s" if stall else "none"
            earlier = counted(len(self.earlier_stalls_s), "earlier nightly run")
            yield f"longest stall: {now}; in {earlier}, up to {max(self.earlier_stalls_s):.1f} s"

    def caveats(self) -> Iterator[str]:
        """Describe what has made its runs weaker than planned."""
        if rate_hz := self.suite.fit.limits.get("rate_hz"):
            yield f"the rate was lowered to {rate_hz:g}, because {self.suite.fit.reasons['rate_hz']}"
        if self.cut_short:
            yield f"an accepted failure cut {counted(self.cut_short, 'run')} short"

    @property
    def is_given_up(self) -> bool:
        """Whether further runs are useless."""
        return self.is_unfitted or bool(self.tally.futility.why_given_up)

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
        """What the suite should have tested but did not, such as a fault that never took effect; "" if nothing."""
        return "; ".join(self.tally.gaps())


@dataclass(slots=True)
class Night:
    """The results of one nightly run.

    Attributes:
        seed: the root from which all fresh seeds are drawn.
        started: the start time in ISO 8601 and UTC.
        problems: error messages about work that could not be done; with any, the verdict cannot be valid.
        notes: messages for the report that do not affect the verdict.
        ended: whether the nightly run has ended, normally or by Ctrl-C.
        has_disagreement: two checkers disagreed on some run, which is an internal error.
        has_refused_call: a suite could not be calibrated, because its system needs a call that the harness refuses.
        problem_code: the code of an unknown verdict that only `problems` explain.
        starved_reruns, other_reruns: the runs of saved failures that were starved, and the number of the others.
        commit: the commit of the checkout that is tested.
        arguments: the command-line arguments that select the settings and the suites, for the rerun command.
        accepted_runs: for each key of `[accept]`, the number of runs in which it excused a bug.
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
    has_refused_call: bool = False
    problem_code: str = "harness-error"
    starved_reruns: StarvedRuns = field(default_factory=StarvedRuns)
    other_reruns: int = 0
    commit: str | None = None
    arguments: tuple[str, ...] = ()
    accepted_runs: Counter[str] = field(default_factory=Counter)
    left_behind: list[Entry] = field(default_factory=list)

    @property
    def day(self) -> str:
        """The date on which the nightly run began."""
        return self.started.partition("T")[0]

    def add_problem(self, message: str) -> None:
        """Record an error message with its secrets masked, unless it is a duplicate."""
        message = mask(message)
        if message not in self.problems and len(self.problems) < PROBLEMS_MAX:
            self.problems.append(message)

    @property
    def starvation_gap(self) -> str:
        """Why the starved reruns rule out a pass and a fix; "" if they do not. Each suite judges its own new seeds."""
        return self.starved_reruns.gap(self.other_reruns)

    @property
    def may_mark_fixed(self) -> bool:
        """False if a rerun has shown an unconfirmed failure, or too many were starved."""
        return not self.starvation_gap and self.problem_code not in UNCONFIRMED

    def starvation_notes(self) -> list[str]:
        gap = self.starvation_gap
        return [*self.starved_reruns.notes(), f"unknown: {gap}"] if gap else self.starved_reruns.notes()

    @property
    def valid(self) -> Valid:
        """The overall verdict: invalid if anything fails, else unknown if anything is unknown or incomplete."""
        verdicts = {finding.valid for finding in self.findings} | {
            campaign.tally.valid for campaign in self.campaigns
        }
        if "invalid" in verdicts:
            return "invalid"
        is_complete = self.ended and not (self.interrupted or self.problems or self.starvation_gap)
        return "valid" if is_complete and "unknown" not in verdicts else "unknown"

    @property
    def code(self) -> str:
        """Why the nightly run is unknown (`checkers.verdict.unknown`); "" if it has another verdict."""
        if self.valid != "unknown":
            return ""
        if self.interrupted or not self.ended:
            return "interrupted"
        if self.has_refused_call:
            return RefusedCall.code
        if self.problem_code in UNCONFIRMED:
            return self.problem_code
        if self.starvation_gap:
            return STARVED
        codes = [campaign.tally.code for campaign in self.campaigns] + [
            "node-crashed" if finding.state in FAILING else "too-few-tries"
            for finding in self.findings
            if finding.valid == "unknown"
        ]
        return next(filter(None, codes), self.problem_code)
