"""Which faults must take effect for a test to pass.

A fault that the user names is part of the test: without it the verdict is unknown. One run must show an effect of every
named kind. A campaign must show one in at least one of its seeds, since any single seed may miss it.
Faults that hit the leader must also cause a failover (`harness.verdict.exercise`), also if they are defaults.
`Config.require_effect` overrides both: True requires the effect in every run, False in none.
`Config.require_failover` overrides the second alone, in the same way.

A drawn plan stores these decisions, because its list of faults no longer shows whether the user named them.
"""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from splitbrain.harness.config import DEFAULT_FAULTS, Config
from splitbrain.nemesis.plan.composition import names_in

#: A shorter run compresses its default faults; if the failover time is unknown, all of them may be too brief for one.
FAILOVER_RUN_S_MIN = 10.0
TEST_WAS_OVER = "the test ended before the fault was due; make the test longer"


def fault_kinds(config: Config) -> tuple[str, ...]:
    """Return the kinds of fault in a configuration, including those inside compositions.

    >>> fault_kinds(Config(faults=("any(kill,partition)", "pause")))
    ('kill', 'partition', 'pause')
    """
    return names_in(config.faults)


def campaign_faults(config: Config, stated: Collection[str] = ()) -> tuple[str, ...]:
    """Return the kinds that must take effect in some seed of a campaign; the user set the settings `stated`."""
    return fault_kinds(config) if config.require_effect is not False and _names_faults(config, stated) else ()


def for_single_run(config: Config, stated: Collection[str] = (), *, has_fault_plan: bool = False) -> Config:
    """Decide `require_effect` for a run that stands alone. A composition may leave out kinds, so it requires none.

    Where no kind is required it stays None, since False would also waive the failover.
    """
    if config.require_effect is not None:
        return config
    is_composed = any("(" in fault for fault in config.faults)
    is_required = (_names_faults(config, stated) and not is_composed) if config.faults else has_fault_plan
    return msgspec.structs.replace(config, require_effect=is_required or None)


def requires_failover(config: Config) -> bool:
    """Return whether one run is unknown if its faults hit the leader without causing a failover."""
    if (choice := _failover_choice(config)) is not None:
        return choice
    return config.failover_s is not None or config.time_limit_s >= FAILOVER_RUN_S_MIN


def campaign_requires_failover(config: Config) -> bool:
    """Return whether a campaign is unknown if its faults hit the leader without causing a failover in any seed."""
    return _failover_choice(config) is not False


def waived(config: Config) -> Config:
    """Return the configuration without any requirement on its faults."""
    return msgspec.structs.replace(config, require_effect=False, require_failover=None)


def for_campaign(config: Config) -> Config:
    """Decide `require_effect` for one seed of a campaign, which is judged as a whole."""
    return msgspec.structs.replace(config, require_effect=bool(config.require_effect))


def _failover_choice(config: Config) -> bool | None:
    return config.require_effect if config.require_failover is None else config.require_failover


def _names_faults(config: Config, stated: Collection[str]) -> bool:
    return config.faults != DEFAULT_FAULTS or "faults" in stated or config.scenario is not None
