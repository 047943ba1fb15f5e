"""Handles calls such as `Config(nodes=5)`, in which a keyword only repeats the default value.

Settings that the user did not set are fitted to the system under test (`harness.subjects.fitting`). Up to release
0.3.0, a keyword with the default value was fitted too; since 0.4.0 it counts as set explicitly. To keep programs for
both working, such a keyword is respected unless the system cannot be tested with it. Then it is fitted, with a warning.
"""

from __future__ import annotations

import warnings

from msgspec.structs import replace

from splitbrain.harness import clusters
from splitbrain.harness.config import Resolved, changed_settings
from splitbrain.harness.plan import timing_of
from splitbrain.harness.subjects.prepare import Purpose, prepare


def with_workable_keywords(resolved: Resolved, purpose: Purpose) -> Resolved:
    """Return the settings, in which a keyword that repeats a default unfit for the system is no longer explicit."""
    config, explicit = clusters.with_nodes(resolved.config), resolved.explicit
    changed = changed_settings(config)
    repeated = {"nodes", "faults", "time_limit_s", "liveness_bound_s"}.intersection(explicit) - changed.keys()
    if not repeated:
        return resolved
    fitted_config = prepare(Resolved(config, tuple(changed)), purpose).config
    timing = timing_of(fitted_config)
    is_unworkable = {
        "nodes": fitted_config.nodes != config.nodes,
        "faults": fitted_config.faults != config.faults,
        # The run must hold one fault with its recovery (a slot), and the liveness bound one recovery.
        "time_limit_s": timing is not None and timing.slot_ms > 1000 * config.time_limit_s,
        "liveness_bound_s": timing is not None and timing.recovery_ms > 1000 * config.liveness_bound_s,
    }
    dropped = {
        name
        for name in repeated
        if is_unworkable[name] and getattr(fitted_config, name) != getattr(config, name)
    }
    for name in sorted(dropped):
        warnings.warn(
            f"Config({name}={getattr(config, name)!r}) repeats a default that does not suit this system, so "
            f"{getattr(fitted_config, name)!r} is used; leave the keyword out",
            DeprecationWarning,
            stacklevel=3,
        )
    # Explicit faults must each take effect, but a short run may miss one of the default faults. So default faults never
    # count as explicit, and a missed one is only a note unless `require_effect` is set.
    dropped |= repeated & {"faults"}
    config = replace(
        config,
        failover_s=fitted_config.failover_s,
        restart_s=fitted_config.restart_s,
        leaderless=fitted_config.leaderless,
        assume_fixed_primary=fitted_config.assume_fixed_primary,
    )
    return Resolved(config, tuple(name for name in explicit if name not in dropped))
