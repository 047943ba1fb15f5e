"""The one way from settings to a plan.

    prepare(resolved, purpose) -> Prepared    validates, fits to the system, and decides the requirements
    prepared.plan(seed)        -> Plan        varies the settings, and draws

Only `prepare` may start a cluster, to measure it. A `Prepared` is plain data, so a worker draws the same plans from it.

Clusters and plans are imported on demand, because they would double the start-up time of a passing scenario.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, Literal

import msgspec
from msgspec.structs import asdict, replace

from splitbrain.harness.config import Config, Resolved, changed_settings
from splitbrain.harness.config.credentials.settings import concealed
from splitbrain.harness.config.own_code import MAELSTROM
from splitbrain.harness.config.requirements import (
    fault_kinds,
    for_campaign,
    for_single_run,
    with_added_faults,
    with_failover_decided,
)
from splitbrain.harness.config.seeds import fresh_seed
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.subjects.settings import validate_config
from splitbrain.nemesis.plan.fault_base import name_of
from splitbrain.nemesis.plan.kinds import KINDS

if TYPE_CHECKING:
    from splitbrain.harness.plan import Plan
    from splitbrain.harness.plan.run_kinds import RunKind
    from splitbrain.harness.plan.sweep import Sweep

#: A run must meet the requirements on faults alone, and a campaign with all its seeds together. A draft leaves them
#: undecided, because its caller may still edit the plan.
Purpose = Literal["run", "campaign", "draft"]
#: The settings that a seed draws: none, only faults and load, or all that the user did not give.
Variation = Literal["none", "swarm", "search"]
#: The failover and restart times to which faults are scaled. `declared` ones come from the user or the adapter, and
#: `measured` starts a cluster for any that are still missing. With `ignored`, only the system's defaults apply.
Times = Literal["measured", "declared", "ignored"]
Source = Literal["given", "implied", "system", "measured", "scaled", "requirements", "fault plan"]

CONCURRENCY_ONLY = (
    "note: without a fault, this tests concurrency only; see docs/external.md for faults of your own"
)
SOURCE_TEXTS: dict[Source, str] = {
    "given": "given",
    "implied": "implied by the command or by another setting",
    "system": "the system's default",
    "measured": "measured",
    "scaled": "scaled to the failover and restart times",
    "requirements": "the default for a single run with these faults",
    "fault plan": "implied by the fault plan",
}


class Prepared(msgspec.Struct, frozen=True):
    """Settings that need only a seed to become a plan. Construct it directly only from settings that need no fitting.

    Attributes:
        config: the settings that all seeds start from.
        explicit: the names of the settings that the user gave, which a search does not vary.
        fault_plan: a file with the faults to inject instead of random ones.
        sources: the origin of each setting that was given or changed.
    """

    config: Config
    explicit: tuple[str, ...] = ()
    variation: Variation = "none"
    purpose: Purpose = "campaign"
    fault_plan: Path | None = None
    sources: dict[str, Source] = {}

    @property
    def draws_faults(self) -> bool:
        """Whether each seed replaces the faults: in a search of the simulated Raft, unless the user named some."""
        is_reference = self.config.cluster_kind.is_simulated and self.config.system == "raft"
        return is_reference and self.variation == "search" and "faults" not in self.explicit

    def with_settings(self, **settings: Any) -> Prepared:
        """Return a copy in which the harness has changed these settings. Nothing is fitted again."""
        return replace(self, config=replace(self.config, **settings))

    def kinds(self) -> list[RunKind]:
        """Return the kinds of run in a search, the basic checks first, including those that it leaves out."""
        if self.variation != "search":
            return []
        from splitbrain.harness.plan.run_kinds import kinds_of  # noqa: PLC0415 - see the module

        return kinds_of(self.sweep())

    def basic_checks(self) -> dict[str, str]:
        """Return the checks that open a campaign, each with "" or the reason why it cannot run."""
        if (
            self.variation != "search"
            or self.config.cluster_kind.is_simulated
            or not self.config.basic_checks
        ):
            return {}
        from splitbrain.harness.plan.run_kinds import basic_checks_of  # noqa: PLC0415 - see the module

        return {kind.name: kind.why_skipped for kind in basic_checks_of(self.sweep())}

    def for_basic_check(self, name: str, seed: int) -> Prepared:
        """Return the settings of one of those checks."""
        from splitbrain.harness.plan.run_kinds import configure_check  # noqa: PLC0415 - see the module
        from splitbrain.harness.subjects.fitting import within_fitted_rate  # noqa: PLC0415

        config = configure_check(self.sweep(), name, seed)
        return Prepared(within_fitted_rate(config, self.config, self.explicit), self.explicit)

    def config_of(self, seed: int) -> Config:
        """Return the settings of a seed."""
        config = self._with_requirements()
        if self.variation == "none" or config.scenario is not None:
            return config
        from splitbrain.harness.plan.run_kinds import configure_seed  # noqa: PLC0415 - see the module
        from splitbrain.harness.plan.swarm import swarmed  # noqa: PLC0415

        if config.cluster_kind.is_external:  # it gets only the faults and the load that the user chose
            return with_added_faults(configure_seed(self.sweep(), seed))
        if self.variation == "swarm":
            return with_added_faults(swarmed(config, seed, self.explicit))
        drawn = self._searched_config(seed)
        return drawn if config.cluster_kind.is_simulated else self._fitted_to_seed(drawn, seed)

    def _searched_config(self, seed: int) -> Config:
        from splitbrain.harness.plan.run_kinds import configure_seed  # noqa: PLC0415 - see the module
        from splitbrain.harness.subjects.variation import with_faults_for_seed  # noqa: PLC0415

        config = configure_seed(self.sweep(), seed)
        return with_faults_for_seed(config, self.sweep(), seed) if config.added_faults else config

    def _fitted_to_seed(self, drawn: Config, seed: int) -> Config:
        """Keep to a lowered rate, and let the restart time stretch only a seed that restarts a node."""
        from splitbrain.harness.subjects import fitting  # noqa: PLC0415 - see the module

        base = fitting.without_restart_time(self.config, self.explicit)
        if base is not None and not fitting.draws_restart(drawn, seed):
            shorter = Prepared._searched_config(replace(self, config=base), seed)
            drawn = drawn if fitting.draws_restart(shorter, seed) else shorter
        return fitting.within_fitted_rate(drawn, self.config, self.explicit)

    def sweep(self) -> Sweep:
        """Return these settings as the input of a search."""
        from splitbrain.harness.subjects.variation import sweep_of  # noqa: PLC0415 - see the module

        return sweep_of(self._with_requirements(), self.explicit)

    def _with_requirements(self) -> Config:
        return self.config if self.purpose == "draft" else for_campaign(self.config)

    def plan(self, seed: int | None = None, covered_sites: Mapping[str, Sequence[str]] | None = None) -> Plan:
        """Draw the plan of a seed; by default of the configured one, or else of a random one.

        `covered_sites` lists, for each kind of fault, the sites that earlier seeds of a search have covered.
        """
        from splitbrain.harness import plan as plans  # noqa: PLC0415 - see the module

        if seed is None:
            seed = self.config.seed if self.config.seed is not None else fresh_seed()
        config = self.config_of(seed)
        if config.is_scenario:
            from splitbrain.harness.subjects.scenario_store import plan_of  # noqa: PLC0415

            return plan_of(config, seed)
        plan = plans.draw(config, seed)
        if config.scenario is not None and self.purpose != "draft":
            plan = replace(plan, ops=(), final=())  # the test performs its own operations
        elif covered_sites and self.variation == "search":
            from splitbrain.harness.subjects.variation import with_covered_sites  # noqa: PLC0415

            plan = with_covered_sites(plan, covered_sites)
        return plan if self.fault_plan is None else plans.with_faults(plan, self.fault_plan)

    def source_lines(self) -> list[str]:
        """Describe each given or changed setting with its value and its source, without secrets."""
        return [
            f"setting {name} = {msgspec.json.encode(value).decode()} ({SOURCE_TEXTS[self.sources[name]]})"
            for name, value in asdict(concealed(self.config)).items()
            if name in self.sources
        ]


def _to_stderr(line: str) -> None:
    sys.stderr.write(f"{line}\n")


def prepare(
    resolved: Resolved,
    purpose: Purpose,
    *,
    variation: Variation = "none",
    times: Times | None = None,
    fault_plan: Path | None = None,
    log: Callable[[str], object] = _to_stderr,
) -> Prepared:
    """Validate the settings, fit those that the user did not give, and decide which faults must take effect.

    By default, `times` are `declared` for a draft, and otherwise `measured`. `log` receives notes for the user.

    Raises:
        SplitbrainError: a setting is invalid, or a measurement was necessary and the system cannot run here.
    """
    config, explicit = resolved
    if variation == "search" and config.scenario is None and not config.cluster_kind.is_simulated:
        from splitbrain.harness.plan.requests import with_first_workload  # noqa: PLC0415 - see the module

        config = with_first_workload(config, explicit)
    # A draft is validated only to learn its nodes: its caller may yet add what it lacks, such as a fault's trigger.
    if purpose != "draft" or config.cluster_kind.names_nodes:
        config = replace(validate_config(with_added_faults(config)), faults=config.faults)
    prepared = Prepared(config, explicit, variation, purpose, fault_plan)
    sources: dict[str, Source] = {
        name: "given" if name in explicit else "implied" for name in (*changed_settings(config), *explicit)
    }
    for source, changed in _steps(prepared, times or ("declared" if purpose == "draft" else "measured"), log):
        sources |= {name: source for name, value in asdict(changed).items() if value != getattr(config, name)}
        config = changed
    for note in _substitute_notes(config):
        log(note)
    if (
        purpose == "campaign"
        and config.cluster_kind.is_external
        and not (config.faults or config.added_faults)
    ):
        log(CONCURRENCY_ONLY)
    return replace(prepared, config=config, sources=sources)


def _substitute_notes(config: Config) -> Iterator[str]:
    """Name the faults that replace a script, which a scenario and Maelstrom's schedule cannot follow."""
    if config.is_scenario or config.system.startswith(MAELSTROM):
        for name in fault_kinds(config) if config.is_scenario else config.faults:
            if name in KINDS and KINDS[name].draw_steps:
                substitute = name_of(next(KINDS[name].draw(("n1", "n2", "n3"), Random(0))))
                yield f"note: these nodes report no elections, so random `{substitute}` faults replace {name}"


def _steps(request: Prepared, times: Times, log: Callable[[str], object]) -> Iterator[tuple[Source, Config]]:
    """Yield the configuration after each step, with the source of that step's changes."""
    config, explicit = request.config, request.explicit
    if request.fault_plan is not None:
        times = "ignored"  # the file gives the times of its faults
        yield "fault plan", (config := _for_fault_plan(config, request.fault_plan))
    # This precedes fitting, after which the default faults would look like the user's choice.
    if request.purpose == "run":
        yield "requirements", (config := for_single_run(config, explicit))
    is_fitted = False
    if not config.is_scenario and not request.draws_faults:
        from splitbrain.harness.subjects import fitting  # noqa: PLC0415 - see the module

        if is_fitted := fitting.applies_to(config):
            yield "system", (config := fitting.with_system_defaults(config, explicit, log))
    if request.variation == "none" or config.scenario is not None:  # otherwise each seed adds them
        yield "implied", (config := with_added_faults(config))
    for source, timed in _timing_steps(replace(request, config=config), times, log) if is_fitted else ():
        yield source, (config := timed)
    if request.purpose == "run":
        yield "requirements", with_failover_decided(config)


def _timing_steps(
    request: Prepared, times: Times, log: Callable[[str], object]
) -> Iterator[tuple[Source, Config]]:
    from splitbrain.harness.subjects import fitting  # noqa: PLC0415 - see the module

    config, explicit = request.config, request.explicit
    if times == "measured" or (times == "declared" and request.purpose != "draft"):
        fitting.reject_unused_upgrade(with_added_faults(config))
    if times == "ignored":
        return
    yield "system", (config := fitting.with_declared_times(config, will_measure=times == "measured"))
    if times == "measured":
        is_campaign = request.purpose == "campaign"
        config = fitting.with_healthy_cluster_observed(config, explicit, log, is_campaign=is_campaign)
        yield "measured", (config := fitting.with_measured_times(config, explicit, log))
    yield "scaled", fitting.scale_to_times(config, explicit)


def _for_fault_plan(config: Config, file: Path) -> Config:
    if config.added_faults:
        raise ConfigError(f"--add-fault cannot extend the fault plan {file}; add the fault to that file")
    if config.require_effect is None:
        config = replace(config, require_effect=True)
    # A scenario reads the file itself, once its nodes are known.
    if config.scenario is not None and config.is_scenario:
        return replace(config, scenario=replace(config.scenario, fault_plan=str(file.absolute())))
    return replace(config, faults=())
