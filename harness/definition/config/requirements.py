"""Decide which faults must take effect for a test to pass.

A fault that the user names is part of the test: if it has no effect, the verdict is unknown. A single run must show an
effect of every named kind. A campaign (many seeds) must show it in at least one seed, since any one seed may miss it.
Faults that hit the leader must also cause a failover, even if they are the defaults.

`Config.require_effect` overrides both rules: True requires the effect in every run, False in none.
`Config.require_failover` overrides only the failover rule, in the same way.

A plan stores these decisions, because its list of faults no longer shows whether the user named them.

Throughout, `explicit` holds the names of the settings that the user gave.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

import msgspec

from splitbrain.harness.definition.config import DEFAULT_FAULTS, Config
from splitbrain.harness.definition.config.model import APPLICATION_FAULTS
from splitbrain.nemesis.plan.composition import names_in

#: A shorter run has shorter default faults, which may all end before a failover. So if the system's failover time is
#: unknown, only a run of at least this length must show one.
FAILOVER_RUN_S_MIN = 10.0
#: The reason why a fault had no effect, if a user's test returned early.
TEST_WAS_OVER = "the test ended before the fault was due; make the test longer"


def fault_kinds(config: Config) -> tuple[str, ...]:
    """Return the kinds of fault in a configuration, including those inside compositions.

    >>> fault_kinds(Config(faults=("any(kill,partition)", "pause")))
    ('kill', 'partition', 'pause')
    """
    return names_in(config.faults)


def with_added_faults(config: Config, added: Iterable[str] | None = None) -> Config:
    """Make `Config.added_faults`, or some of them, part of the faults that are drawn."""
    added = config.added_faults if added is None else added
    new = (name for name in dict.fromkeys(added) if name not in config.faults)
    return msgspec.structs.replace(config, faults=(*config.faults, *new))


@dataclass(frozen=True, slots=True)
class Requirements:
    """What a run or a campaign must show; otherwise its verdict is unknown.

    Attributes:
        each_fault: every kind of fault took effect.
        any_fault: at least one kind took effect. Nightly suites ask this of their default faults.
        failover: if faults hit the leader, another node took over.
    """

    each_fault: bool
    any_fault: bool
    failover: bool

    @classmethod
    def of_run(cls, config: Config) -> Requirements:
        """Return the requirements of one run, from the configuration in its plan."""
        failover = _failover_choice(config)
        if failover is None:
            failover = config.failover_s is not None or config.time_limit_s >= FAILOVER_RUN_S_MIN
        requires_effect = bool(config.require_effect)
        return cls(each_fault=requires_effect, any_fault=requires_effect, failover=failover)

    @classmethod
    def of_campaign(cls, config: Config, explicit: Collection[str]) -> Requirements:
        """Return the requirements that some seed of a campaign must meet."""
        any_fault = bool(config.faults) and config.require_effect is not False
        is_named = _names_faults(config, explicit) and not _has_fitted_defaults(config, explicit)
        return cls(
            each_fault=any_fault and is_named, any_fault=any_fault, failover=not waives_failover(config)
        )


def draws_failpoints(config: Config, explicit: Collection[str]) -> bool:
    """Return whether each seed of a campaign replaces the default faults with failpoints and its own mix of faults.

    A *failpoint* suspends a thread, or kills or pauses a node, just before a system call. Only the cluster `virtual`
    (`is_traced`) supports that. A system whose default faults exclude kills or pauses gets no failpoints.
    """
    can_crash = config.cluster_kind.is_traced and {"kill", "pause"} <= set(config.faults)
    return can_crash and _has_fitted_defaults(config, explicit)


def _has_fitted_defaults(config: Config, explicit: Collection[str]) -> bool:
    """Whether real servers get those of the default faults that apply to them, which a seed may replace."""
    is_default = "faults" not in explicit and set(config.faults) <= set(APPLICATION_FAULTS)
    return is_default and config.loads_real_servers and not config.require_effect


def for_single_run(config: Config, explicit: Collection[str] = (), *, has_fault_plan: bool = False) -> Config:
    """Decide `require_effect` for a run that is not part of a campaign.

    A composition such as `mix(kill,pause)` may skip some of its kinds, so it requires no effect. If no effect is
    required the setting stays None, since False would also turn off the failover rule.
    """
    if config.require_effect is not None:
        return config
    named = with_added_faults(config)
    is_composed = any("(" in fault for fault in named.faults)
    # Without random faults, the user may still have listed faults in a file, the fault plan.
    is_required = (_names_faults(named, explicit) and not is_composed) if named.faults else has_fault_plan
    return msgspec.structs.replace(config, require_effect=is_required or None)


def with_failover_decided(config: Config) -> Config:
    """Set `require_failover` if a single run needs a failover.

    Call this before `for_campaign`, which turns an undecided `require_effect` into False, disabling the rule.
    """
    if (
        config.require_effect is None
        and config.subject_kind.has_system
        and Requirements.of_run(config).failover
    ):
        return msgspec.structs.replace(config, require_failover=True)
    return config


def waived(config: Config) -> Config:
    """Return the configuration without any requirement on its faults."""
    return msgspec.structs.replace(config, require_effect=False, require_failover=None)


def for_campaign(config: Config) -> Config:
    """Decide `require_effect` for one seed of a campaign, which is judged as a whole."""
    return msgspec.structs.replace(config, require_effect=bool(config.require_effect))


def waives_failover(config: Config) -> bool:
    """Return whether the check for a failover is turned off."""
    return _failover_choice(config) is False


def _failover_choice(config: Config) -> bool | None:
    return config.require_effect if config.require_failover is None else config.require_failover


def _names_faults(config: Config, explicit: Collection[str]) -> bool:
    """Whether the user chose the faults, rather than accepting the defaults."""
    return (
        config.faults not in (DEFAULT_FAULTS, APPLICATION_FAULTS)
        or "faults" in explicit
        or not config.subject_kind.has_workload
    )
