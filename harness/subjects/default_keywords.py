"""Keywords of a program's `Config` that only repeat a default.

Up to 0.3.0 they were fitted to the system like any default; since 0.4.0 they count as set. So that programs for both
work, such a keyword holds unless the system cannot be tested with it. Then it is fitted, with a warning.
"""

from __future__ import annotations

import warnings
from collections.abc import Collection

from msgspec.structs import replace

from splitbrain.harness.config import Config, Resolved, changed_settings
from splitbrain.harness.plan import timing_of
from splitbrain.harness.subjects.fitting import fitted


def with_workable_keywords(config: Config, explicit: Collection[str], *, is_draft: bool = False) -> Resolved:
    """Fit the explicit settings that repeat a default with which this system cannot be tested."""
    changed = changed_settings(config)
    repeated = {"nodes", "faults", "time_limit_s", "liveness_bound_s"}.intersection(explicit) - changed.keys()
    if not repeated:
        return Resolved(config, tuple(explicit))
    fit = fitted(config, changed, is_draft=is_draft)
    timing = timing_of(fit)
    is_unworkable = {
        "nodes": fit.nodes != config.nodes,
        "faults": fit.faults != config.faults,
        "time_limit_s": timing is not None and timing.slot_ms > 1000 * config.time_limit_s,
        "liveness_bound_s": timing is not None and timing.recovery_ms > 1000 * config.liveness_bound_s,
    }
    dropped = {
        name for name in repeated if is_unworkable[name] and getattr(fit, name) != getattr(config, name)
    }
    for name in sorted(dropped):
        warnings.warn(
            f"Config({name}={getattr(config, name)!r}) repeats a default that does not suit this system, so "
            f"{getattr(fit, name)!r} is used; leave the keyword out",
            DeprecationWarning,
            stacklevel=3,
        )
    # A short run may miss one of the default faults, which is only a note unless `require_effect` is set.
    dropped |= repeated & {"faults"}
    config = replace(
        config,
        failover_s=fit.failover_s,
        restart_s=fit.restart_s,
        assume_fixed_primary=fit.assume_fixed_primary,
    )
    return Resolved(config, tuple(name for name in explicit if name not in dropped))
