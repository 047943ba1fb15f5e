"""Chooses what the clients of a sweep send to real servers: the workload of a seed, and its deletes and scans.

Rules
    1. The first of an adapter's `sweep_workloads` gets the basic checks and three turns in four. The others share the
       rest, as far as they suit the kind of run.
    2. A sweep keeps its workload if the user named it, or gave a setting that belongs to it.
    3. A run deletes and scans if the system has these requests, and all its checks understand them. It prefers
       atomic scans to pages.
    4. Registers get early keys (`harness.workloads.early_keys`) in the basic checks that need them, and in every run
       under eventual consistency. Such a check does without cas if that would keep it from deleting.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from msgspec.structs import replace

from splitbrain.checkers.history import SCAN
from splitbrain.harness import workloads
from splitbrain.harness.config import Config
from splitbrain.harness.config.seeds import Streams, below
from splitbrain.harness.plan.replication import has_rare_operations
from splitbrain.harness.plan.search import WORKLOAD_OPS_MIN
from splitbrain.harness.plan.sweep import Sweep
from splitbrain.harness.systems.tuning import system_of

#: One turn of each block has another workload. It is never the first, in which storage runs have their compactions.
TURNS_PER_BLOCK = 4
WORKLOAD_SETTINGS = frozenset(
    {"workload", "workload_options", "checkers", "fields", "online", "with_log", "payload_bytes"}
)
#: By workload, the operations that its option of the same name adds.
OPTIONAL_OPERATIONS = {"register": ("delete", SCAN), "watch": ("delete",)}


def with_first_workload(config: Config, explicit: Collection[str]) -> Config:
    """Return the settings that a sweep starts from."""
    listed = () if "workload" in explicit else system_of(config).sweep_workloads
    return replace(config, workload=listed[0]) if listed else config


def with_drawn_workload(sweep: Sweep, turn: int, *, has_calm_periods: bool) -> Config:
    """Return the sweep's settings, with the workload of a group's turn."""
    config, system = sweep.config, sweep.system
    if WORKLOAD_SETTINGS.intersection(sweep.explicit):
        return config
    others = [
        replace(config, workload=name, workload_options=dict(system.workload_defaults.get(name, {})))
        for name in system.sweep_workloads
        if name != config.workload and config.rate_hz * config.time_limit_s >= WORKLOAD_OPS_MIN.get(name, 0)
    ]
    # The groups start at opposite ends, so that few seeds cover the whole list.
    others = (
        others[::-1] if has_calm_periods else [other for other in others if not has_rare_operations(other)]
    )
    block, position = divmod(turn, TURNS_PER_BLOCK)
    if not others or position != 1 + below(Streams(block).stream("search/workload"), TURNS_PER_BLOCK - 1):
        return config
    drawn = others[block % len(others)]
    is_load_given = not {"rate_hz", "concurrency"}.isdisjoint(sweep.explicit)
    if drawn.workload in WORKLOAD_OPS_MIN and config.cluster_kind.is_traced and not is_load_given:
        return _with_fewer_clients(drawn)
    return drawn


def _with_fewer_clients(config: Config) -> Config:
    """Save CPU time. Each client keeps its rate, at which it renews its lease in time."""
    client_hz = config.rate_hz / config.concurrency
    needed = math.ceil(WORKLOAD_OPS_MIN[config.workload] / (client_hz * config.time_limit_s))
    clients = min(config.concurrency, max(config.nodes, needed))
    return replace(config, concurrency=clients, rate_hz=clients * client_hz)


def with_optional_operations(config: Config, *, needs_early_keys: bool = False) -> Config:
    """Apply rules 3 and 4, except for the options that the user or the adapter has set."""
    system = system_of(config)
    if config.workload == "register" and system.is_eventually_consistent:
        config = _with_defaults(config, early_keys=True, read_before_delete=True)
    elif config.workload == "register" and needs_early_keys:
        config = _with_defaults(config, early_keys=True)
        without_cas = _with_defaults(config, cas=False)
        if why_not_sent(config, "delete") and not why_not_sent(without_cas, "delete"):
            config = without_cas
    sent = (f for f in OPTIONAL_OPERATIONS.get(config.workload, ()) if not why_not_sent(config, f))
    config = _with_defaults(config, **dict.fromkeys(sent, True))
    can_be_atomic = system.pages_scans and config.workload_options.get(SCAN) and not config.payload_bytes
    return _with_defaults(config, paged_scans=False) if can_be_atomic else config


def _with_defaults(config: Config, **options: bool) -> Config:
    return replace(config, workload_options=options | config.workload_options)


def why_not_sent(config: Config, f: str) -> str:
    """Return why a sweep leaves one of `OPTIONAL_OPERATIONS` out of a run, or the remedy; "" if it does not."""
    system = system_of(config)
    why_not_offered = system.why_not_offered(config.workload, f)
    obstacles = (
        (config.workload_options.get(f) is False, f"the workload's option `{f}` is false"),
        (why_not_offered, why_not_offered),
        (config.checkers, f"if your checkers understand them, give --option {f}=true"),
        (config.online or config.with_log, "remove --online and --with-log"),
        (
            f == "delete" and system.reuses_versions and workloads.settings_of(config).get("cas"),
            "the adapter sets `reuses_versions`, so give --option cas=false",
        ),
    )
    return next((reason for applies, reason in obstacles if applies), "")
