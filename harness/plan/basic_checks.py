"""The basic checks that open the sweep of a replicated system.

Each is a short, ordinary run that forces one textbook situation. It passes only if the run is valid and the situation
arose (`harness.verdict.situations`).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from dataclasses import dataclass
from dataclasses import replace as replace_fields

from msgspec.structs import replace

from splitbrain.harness.config import Config
from splitbrain.harness.config.requirements import waived
from splitbrain.harness.config.situations import NO_FAULTS_CHECK, Situation
from splitbrain.harness.config.table import SETTINGS
from splitbrain.harness.plan import replication
from splitbrain.harness.plan.focus import LOGS, Focus
from splitbrain.harness.plan.model import turn_s

NO_FAULTS_S = 4.0


@dataclass(frozen=True, slots=True)
class BasicCheck:
    """A basic check.

    Attributes:
        name: with the prefix `basic-`, also the name of its kind of fault.
        rule: the rule of replication that it tests.
        focus: its nodes and its load.
        situations: what must arise in its run.
        failovers, restarts: its length, in multiples of the system's recovery times.
        needs: the default fault without which it does not apply.
    """

    name: str
    title: str
    rule: str
    focus: Focus
    situations: tuple[Situation, ...] = ()
    failovers: float = 7.0
    restarts: float = 0.0
    needs: str = "partition"


def _focus(reads: int, via: str, rate_hz: float, ops_per_key: int, **fields: object) -> Focus:
    fields = {"nodes": (3,), "options": {}, "bare_majorities": False} | fields
    return replace_fields(
        LOGS,
        register_options=({"reads": reads},),
        vias=(via,),
        rates_hz=(rate_hz,),
        ops_per_key=ops_per_key,
        **fields,  # type: ignore[arg-type]
    )


NO_FAULTS = BasicCheck(
    NO_FAULTS_CHECK,
    "no faults",
    "A read through any node must see every write that was acknowledged before it began.",
    _focus(50, "nodes", 60.0, 20, nodes=()),
    needs="",
)
_ALL = (
    NO_FAULTS,
    BasicCheck(
        "isolated-leader",
        "a cut-off leader, with clients on both sides",
        "A leader must hear from a majority before it acknowledges a write or answers a read.",
        _focus(65, "own", 150.0, 60, nodes=(), concurrencies=(25,)),
        (Situation.BOTH_SIDES,),
        failovers=6.0,
    ),
    BasicCheck(
        "pending-writes",
        "that leader's pending writes, after it returns",
        "A deposed leader must discard its uncommitted entries, and must not acknowledge a write whose entry was "
        "replaced.",
        _focus(15, "own", 100.0, 4, timeout_failovers=4.0),
        (Situation.PENDING_WRITES,),
    ),
    BasicCheck(
        "restart",
        "a restart of all nodes",
        "A node must save its entries, its term and its vote before it responds, and load them when it starts.",
        _focus(40, "nodes", 40.0, 6),
        (Situation.FULL_RESTART,),
        failovers=4.0,
        restarts=2.0,
        needs="kill",
    ),
    BasicCheck(
        "lagging-follower",
        "a follower that lags past a snapshot, and is then needed",
        "A leader must bring every follower up to date, with a snapshot if it has discarded the missing entries.",
        _focus(15, "leader", 90.0, 12, bare_majorities=True, has_low_thresholds=True),
        (Situation.LAGGING_FOLLOWER, Situation.FOLLOWER_NEEDED, Situation.SNAPSHOT_TRANSFER),
        failovers=10.0,
    ),
    BasicCheck(
        "lost-response",
        "a response that is lost across a change of leader",
        "A request whose response was lost must take effect at most once, also if it is retried with the next leader.",
        _focus(30, "leader", 70.0, 12, timeout_failovers=4.0, concurrencies=(18,)),
        (Situation.LOST_RESPONSE,),
        failovers=8.0,
    ),
)
BASIC_CHECKS = {check.name: check for check in _ALL}


def applicable(
    config: Config, explicit: Collection[str], why_not_injectable: Callable[[Config], str]
) -> dict[str, str]:
    """Return the checks of a sweep, each with "" or the reason why it cannot run; none if the sweep has no checks."""
    if not config.basic_checks or "faults" in explicit or not replication.is_replicated(config):
        return {}
    return {
        name: _why_skipped(check, config) or why_not_injectable(configure(check, config, 0, explicit))
        for name, check in BASIC_CHECKS.items()
    }


def _why_skipped(check: BasicCheck, config: Config) -> str:
    if not check.needs:
        return ""
    if check.needs == "partition" and (why := replication.why_no_failover(config)):
        return why
    if config.spared:
        return "some nodes are spared"
    return "" if check.needs in config.faults else f"the fault {check.needs} does not apply to the system"


def configure(check: BasicCheck, config: Config, seed: int, explicit: Collection[str]) -> Config:
    """Return the settings of a check. It keeps those that the user gave, except for its length and its faults."""
    config = replace(waived(config), faults=(), upgrade_to=None, fault_length_s=None, liveness=False)
    if check is NO_FAULTS:
        config = replace(
            config, time_limit_s=NO_FAULTS_S, failover_s=None if config.failover_s else config.failover_s
        )
    else:
        length_s = check.failovers * turn_s(config) + check.restarts * (config.restart_s or 1.0)
        config = replace(
            config,
            time_limit_s=SETTINGS["time_limit_s"].capped(math.ceil(length_s)),
            faults=(f"basic-{check.name}",),
        )
    return replication.with_focus(config, check.focus, seed, explicit)
