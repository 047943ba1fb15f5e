"""Chooses what clients send to real servers: the workload of a sweep's seed, and the deletes and scans of any run.

Rules
    1. The first of an adapter's `sweep_workloads` gets the basic checks and three turns in four. The others share the
       rest, as far as they suit the kind of run.
    2. A sweep keeps its workload if the user named it, or gave a setting that belongs to it.
    3. A run deletes and scans if the system has these requests, and all its checks understand them. It prefers
       atomic scans to pages.
    4. Registers get early keys (`harness.definition.workloads.early_keys`) in the basic checks that need them, and in
       every run under eventual consistency. Such a check does without cas if that would keep it from deleting.
"""

from __future__ import annotations

import math
from functools import partial

from msgspec.structs import replace

from splitbrain.checkers.history import SCAN
from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.choices import Choices
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.obstacles import Cause, Obstacle, give, omit
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.key_prefixes import costs_foreign_keys
from splitbrain.harness.definition.plan.replication import has_rare_operations
from splitbrain.harness.definition.plan.search import WORKLOAD_OPS_MIN
from splitbrain.harness.seeds import Streams, below

#: One turn of each block has another workload. It is never the first, in which storage runs have their compactions.
TURNS_PER_BLOCK = 4
WORKLOAD_SETTINGS = frozenset(
    {"workload", "workload_options", "checkers", "fields", "online", "with_log", "payload_bytes"}
)
#: By workload, the operations that its option of the same name adds.
OPTIONAL_OPERATIONS = {"register": ("delete", SCAN), "watch": ("delete",)}


def propose_workload(choices: Choices, turn: int, *, has_calm_periods: bool) -> None:
    """Propose the workload of a group's turn."""
    config, system = choices.config, choices.system
    if WORKLOAD_SETTINGS.intersection(choices.explicit):
        return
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
        return
    drawn = others[block % len(others)]
    choices.adopt("its turn among the adapter's `sweep_workloads`", drawn)
    is_load_given = not {"rate_hz", "concurrency"}.isdisjoint(choices.explicit)
    if drawn.workload in WORKLOAD_OPS_MIN and config.cluster_kind.is_traced and not is_load_given:
        # Save CPU time. Each client keeps its rate, at which it renews its lease in time.
        client_hz = config.rate_hz / config.concurrency
        needed = math.ceil(WORKLOAD_OPS_MIN[drawn.workload] / (client_hz * config.time_limit_s))
        clients = min(config.concurrency, max(config.nodes, needed))
        choices.propose("the least that the workload needs", concurrency=clients, rate_hz=clients * client_hz)


def propose_operations(choices: Choices, reason: str = "", *, needs_early_keys: bool = False) -> None:
    """Propose deletes, scans and early keys (rules 3 and 4). The default `reason` is the kind of run."""
    workload, system = choices.config.workload, choices.system

    def propose(**options: bool) -> None:
        choices.propose(reason or choices.by_kind, workload_options=options)

    if workload == "register" and system.is_eventually_consistent:
        propose(early_keys=True, read_before_delete=True)
    elif workload == "register" and needs_early_keys:
        propose(early_keys=True)
        without_cas = replace(
            choices.config, workload_options={"cas": False} | choices.config.workload_options
        )
        if why_not_sent(system, choices.config, "delete") and not why_not_sent(system, without_cas, "delete"):
            propose(cas=False)
    optional = OPTIONAL_OPERATIONS.get(workload, ())
    propose(**{f: True for f in optional if not why_not_sent(system, choices.config, f)})
    if system.pages_scans and choices.config.workload_options.get(SCAN) and not choices.config.payload_bytes:
        propose(paged_scans=False)


def why_not_sent(system: Driver, config: Config, f: str) -> Obstacle | None:
    """Return why one of `OPTIONAL_OPERATIONS` is left out of a run by default."""
    switch = ("--option", f"{f}=true")
    optional = partial(Obstacle, Cause.SETTING, remedy=f"give {' '.join(switch)}", gives=switch)
    obstacles = (
        (config.workload_options.get(f) is False, give(f"the workload's option `{f}` is false", *switch)),
        (
            config.cluster_kind.is_external and costs_foreign_keys(system.adapter, f),
            optional(condition="if the server can bear that each walks all its keys"),
        ),
        (config.checkers, optional(condition="if your checkers understand them")),
        (config.online or config.with_log, omit("", "--online", "--with-log")),
        (
            f == "delete" and system.reuses_versions and workloads.settings_of(config).get("cas"),
            give("the adapter sets `reuses_versions`", "--option", "cas=false"),
        ),
    )
    by_settings = next((obstacle for applies, obstacle in obstacles if applies), None)
    return system.obstacle_to_operation(config.workload, f) or by_settings
