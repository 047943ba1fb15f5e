"""The results of a campaign (one configuration under many seeds), and its verdict.

A campaign is invalid if any seed or basic check is. Otherwise it is valid only if it tested what it was asked to. It is
unknown if

    - a seed is unknown. *Thin* seeds (`Result.is_thin`), in which too few operations succeeded, count only if they are
      the majority;
    - a basic check is unknown, and not thin;
    - more than a tenth of the runs were starved. Those count neither as seeds nor as basic checks;
    - no seed ran, or it was interrupted or given up (`Tally.give_up_if_futile`);
    - a kind of client request never succeeded, although others did at the same times;
    - a required kind of fault took effect in no seed (`harness.definition.config.requirements`);
    - faults hit the leader, and no seed had a failover (`harness.run.checks.exercise`);
    - a `splitbrain.sometimes` assertion (a condition that must hold in at least one seed) never held.

A *signature* is the text by which failures of the same kind are grouped. The signature `DISAGREEMENT` means that two
checkers contradicted each other, which is a bug in splitbrain.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from msgspec.structs import replace

from splitbrain.checkers.verdict.unknown import INCONCLUSIVE, STARVED
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.requirements import Requirements, fault_kinds
from splitbrain.harness.errors import EXIT_CODES, EXIT_INTERNAL, Valid
from splitbrain.harness.run.checks.exercise import Exercise, describe_silent
from splitbrain.harness.search.subjects.base import DISAGREEMENT, Result
from splitbrain.harness.search.subjects.starved_runs import StarvedRuns
from splitbrain.harness.search.sweep.checklist import Checklist
from splitbrain.harness.search.sweep.site_coverage import SiteCoverage
from splitbrain.harness.search.sweep.summary import CutRun, Summary
from splitbrain.nemesis.plan.composition import names_in

GIVEN_UP_AFTER = 5  # seeds
GIVEN_UP_ATTEMPTS = 20  # of one kind of operation in all seeds; fewer may fail by chance
GROUPS_MAX = 500  # distinct failure signatures
SEEDS_KEPT = 1_000  # of each group
THIN_SHARE_MAX = 0.5
VERSIONS_MAX = 5  # server versions that are listed


@dataclass(slots=True)
class Group:
    """The seeds that have the same failure signature (`harness.run.checks.signature`).

    Attributes:
        first: the result of the lowest seed, preferring one that is not thin.
        run_dir: the directory of any of these seeds that was stored.
        basic_checks: the checks that have this signature too; `count` includes them.
        other_signatures: the further signatures of these runs, each with the seeds that have it.
    """

    first: Result
    count: int = 0
    seeds: list[int] = field(default_factory=list)
    run_dir: str | None = None
    basic_checks: list[str] = field(default_factory=list)
    other_signatures: dict[str, list[int]] = field(default_factory=dict)


@dataclass(slots=True)
class Tally:
    """Counts of results.

    Attributes:
        required_faults: kinds that must take effect in some seed.
        requires_any_fault: at least one fault, of any kind, must take effect.
        requires_properties: every `splitbrain.sometimes` must hold in some seed.
        requires_failover: faults that hit the leader must cause a failover in some seed.
        exercise: the sum of the seeds' counts of events that show that faults had an impact, such as failovers.
        sites: the faults at each site, also those of earlier nightly runs.
        server_versions: the versions that the seeds ran against.
        thin: how many of the unknown seeds are thin.
        unreached: how many runs the budget has ended too early to count.
        cut_runs: all runs that the budget has ended early, whether they count or not.
        starved: the runs that the machine has starved.
        stored: how many results have a run directory.
        without_faults: the number of seeds in which no fault was injected.
        effects: for each kind of fault, "" if it took effect in some seed, else the reason why it did not.
        properties: for each `splitbrain.sometimes`, whether it held in some seed.
        groups: the seeds that were not valid, by signature.
        checklist: the basic checks, which count towards the verdict and the reach, but not as seeds.
        warnings: the warnings of a weak pass that all valid seeds have.
        why_given_up: why no further seeds are started, if that is so.
        checker_error: the first `Result.checker_error`, which ends the campaign.
    """

    required_faults: tuple[str, ...] = ()
    requires_any_fault: bool = False
    requires_properties: bool = True
    requires_failover: bool = False
    exercise: Exercise = field(default_factory=Exercise)
    sites: SiteCoverage = field(default_factory=SiteCoverage)
    server_versions: list[str] = field(default_factory=list)
    is_interrupted: bool = False
    seeds: int = 0
    by_verdict: Counter[Valid] = field(default_factory=Counter)
    thin: int = 0
    unreached: int = 0
    cut_runs: list[CutRun] = field(default_factory=list)
    starved: StarvedRuns = field(default_factory=StarvedRuns)
    stored: int = 0
    ops: int = 0
    faults: int = 0
    without_faults: int = 0
    sim_seconds: float = 0.0
    wall_seconds: float = 0.0
    recovered_ms_max: float | None = None
    effects: dict[str, str] = field(default_factory=dict)
    properties: dict[str, bool] = field(default_factory=dict)
    groups: dict[str, Group] = field(default_factory=dict)
    checklist: Checklist = field(default_factory=Checklist)
    warnings: tuple[str, ...] = ()
    why_given_up: str = ""
    checker_error: tuple[str, ...] = ()
    _failed_starts: int = 0  # seeds in a row that ended in the same way before any operation
    _last_signature: str = ""
    _never_succeeded: dict[str, int] = field(default_factory=dict)  # attempts, by kind of operation

    @classmethod
    def of(cls, config: Config, stated: Collection[str]) -> Tally:
        """Create the tally for a campaign of a configuration in which the user set the settings `stated`."""
        required = Requirements.of_campaign(config, stated)
        named = fault_kinds(config) if required.each_fault else ()
        added = names_in(config.added_faults) if config.require_effect is not False else ()
        return cls(
            required_faults=tuple(dict.fromkeys((*named, *added))),
            requires_failover=required.failover,
        )

    def add(self, result: Result) -> None:
        """Count a result."""
        self.wall_seconds += result.wall_seconds
        self.checker_error = self.checker_error or result.checker_error
        if result.is_starved:
            self.starved.add(result)
            self.stored += result.run_dir is not None
            if result.basic_check:
                self.checklist.starved.add(result.basic_check)
            return
        if result.cut:
            self.cut_runs.append(CutRun(result.seed, result.basic_check, result.cut, result.is_counted))
        if not result.is_counted:
            self.checklist.unreached.add(result.basic_check)
            self.unreached += 1
            return
        if result.basic_check:
            self.checklist.results[result.basic_check] = result
        else:
            self._count_seed(result)
        self.stored += result.run_dir is not None
        for name, held in result.properties.items():
            self.properties[name] = held or self.properties.get(name, False)
        if result.exercise is not None:
            stall, outage = result.exercise.longest_stall, result.exercise.longest_outage
            stall = stall and replace(stall, basic_check=result.basic_check)
            outage = outage and replace(outage, basic_check=result.basic_check)
            self.exercise += replace(result.exercise, longest_stall=stall, longest_outage=outage)
            self.sites.add(result.exercise.site_faults)
            self.sites.add_words(result.exercise.name_words)
        if (
            result.server_version not in (None, *self.server_versions)
            and len(self.server_versions) < VERSIONS_MAX
        ):
            self.server_versions.append(str(result.server_version))
        if not (result.basic_check and result.is_thin):
            self._group(result)

    def give_up_if_futile(self) -> bool:
        """Give up, and return true, if the latest seeds failed to start or a kind of operation failed in all seeds."""
        kinds = [f for f, attempts in self._never_succeeded.items() if attempts >= GIVEN_UP_ATTEMPTS]
        if self._failed_starts >= GIVEN_UP_AFTER:
            self.why_given_up = f"{self._failed_starts} seeds in a row ended before any operation"
        elif kinds and self.by_verdict["unknown"] == self.seeds >= GIVEN_UP_AFTER:
            self.why_given_up = f"no {' or '.join(kinds)} succeeded in any of the first {self.seeds} seeds"
        return bool(self.why_given_up)

    def _count_futility(self, result: Result) -> None:
        is_failed_start = result.valid == "unknown" and not result.ops and not result.is_thin
        earlier = self._failed_starts if result.signature == self._last_signature else 0
        self._failed_starts = earlier + 1 if is_failed_start else 0
        self._last_signature = result.signature
        self._never_succeeded = {
            f: attempts + self._never_succeeded.get(f, 0)
            for f, attempts in result.never_succeeded.items()
            if f in self._never_succeeded or not self.seeds
        }

    def _count_seed(self, result: Result) -> None:
        self._count_futility(result)
        if result.valid == "valid":
            shared = self.warnings if self.by_verdict["valid"] else result.warnings
            self.warnings = tuple(warning for warning in shared if warning in result.warnings)
        self.seeds += 1
        self.by_verdict[result.valid] += 1
        self.thin += result.is_thin
        self.ops += result.ops
        self.faults += result.faults
        self.without_faults += not result.faults
        self.sim_seconds += result.sim_seconds
        if result.recovered_ms is not None:
            self.recovered_ms_max = max(result.recovered_ms, self.recovered_ms_max or 0.0)
        for kind, why_no_effect in result.effects.items():
            if why_no_effect:  # keep an earlier success or reason, if there is one
                self.effects.setdefault(kind, why_no_effect)
            else:  # it took effect, which replaces any earlier reason
                self.effects[kind] = why_no_effect

    def _group(self, result: Result) -> None:
        # Failures have a higher limit, so that they still get a group when unknown seeds have filled the table.
        groups_max = GROUPS_MAX * (2 if result.valid == "invalid" or result.signature == DISAGREEMENT else 1)
        if not result.signature or (result.signature not in self.groups and len(self.groups) >= groups_max):
            return
        group = self.groups.setdefault(result.signature, Group(result))
        if (result.is_thin, result.seed) < (group.first.is_thin, group.first.seed):
            group.first = result
        group.count += 1
        if result.basic_check:
            group.basic_checks.append(result.basic_check)
        elif len(group.seeds) < SEEDS_KEPT:
            group.seeds.append(result.seed)
        group.run_dir = group.run_dir or result.run_dir
        for other in result.other_signatures:
            if other in group.other_signatures or len(group.other_signatures) < GROUPS_MAX:
                seeds = group.other_signatures.setdefault(other, [])
                if not result.basic_check and len(seeds) < SEEDS_KEPT:
                    seeds.append(result.seed)

    def count(self, verdict: Valid) -> int:
        """Return the number of seeds and basic checks with this verdict."""
        return self.by_verdict[verdict] + self.checklist.count(verdict)

    @property
    def has_failure(self) -> bool:
        """Whether some seed rules out a pass, whatever the other seeds do: it is invalid, or unknown and not thin."""
        return self.count("invalid") + self.count("unknown") > self.thin

    def failures(self) -> list[Group]:
        """Return the groups that rule out a pass: invalid ones first, then by their lowest seed."""
        groups = [group for group in self.groups.values() if not group.first.is_thin or self._is_too_thin]
        return sorted(
            groups, key=lambda group: (group.first.valid != "invalid", group.first.is_thin, group.first.seed)
        )

    @property
    def _is_too_thin(self) -> bool:
        return self.thin > THIN_SHARE_MAX * self.seeds

    def gaps(self) -> list[str]:
        """Return what the campaign as a whole did not test, as messages."""
        return [message for _, message in self._gaps()]

    def _gaps(self) -> Iterator[tuple[str, str]]:
        """Yield the code and the message of each gap."""
        if self.checker_error:  # the other gaps follow from this one
            yield "checker-error", "stopped at once, because of the error in your checker or model"
            return
        if gap := self.starved.gap(self.seeds + len(self.checklist.results)):
            yield STARVED, gap
        if not self.seeds:
            yield "no-seeds", "no seed counts" if self.starved.seeds else "no seed ran"
            return
        for message in self.exercise.broken_requests().values():
            yield "no-success", message
        if self.why_given_up:  # the other gaps follow from this one
            yield (
                "no-success",
                f"stopped early, because {self.why_given_up}; fix the cause that those seeds report",
            )
            return
        seeds = counted(self.seeds, "seed")
        for kind in self.required_faults:
            if why := self.effects.get(kind, "no run included this fault"):
                yield "fault-without-effect", f"fault {kind} had no effect in any of {seeds}: {why}"
        if self.requires_any_fault and "" not in self.effects.values():
            yield "fault-without-effect", f"no fault had an effect in any of {seeds}"
        if self.requires_failover and (gap := self.exercise.failover_gap()):
            yield "no-failover", f"in {seeds}, {gap}"
        if self.requires_properties and (
            never := [name for name, held in self.properties.items() if not held]
        ):
            yield (
                "never-held",
                f"these `sometimes` assertions never held in any of {seeds}: {', '.join(never)}",
            )
        if self._is_too_thin:
            yield (
                "no-success",
                (
                    f"in {self.thin} of {seeds} some kind of operation never succeeded or was never seen, or the "
                    "system was mostly unavailable; fix the cause that those seeds report"
                ),
            )

    def summary(self) -> Summary:
        """Return the part of the results that every command reports."""
        silent = self.exercise.silent_nodes
        return Summary(
            valid=self.valid,
            code=self.code,
            ops=self.ops,
            faults=self.faults,
            untested=self.gaps(),
            warnings=(*self.warnings, describe_silent(silent)) if silent else self.warnings,
            checker_error=self.checker_error,
            cut_runs=self.cut_runs,
            starved=self.starved,
            checklist=self.checklist,
            exercise=self.exercise,
            server_versions=self.server_versions,
        )

    @property
    def valid(self) -> Valid:
        """The verdict of the campaign; see the module."""
        if self.count("invalid"):
            return "invalid"
        return "unknown" if self.has_failure or self.is_interrupted or self.gaps() else "valid"

    @property
    def code(self) -> str:
        """Why the campaign is unknown (`checkers.verdict.unknown`); "" if it has another verdict."""
        if self.valid != "unknown":
            return ""
        if self.is_interrupted:
            return "interrupted"
        codes = [group.first.code for group in self.failures()] + [code for code, _ in self._gaps()]
        return next(filter(None, codes), INCONCLUSIVE)

    @property
    def exit_code(self) -> int:
        """The exit code of a command that ran this campaign."""
        return EXIT_INTERNAL if DISAGREEMENT in self.groups else EXIT_CODES[self.valid]
