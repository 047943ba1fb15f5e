"""The settings of a sweep, and what they allow it to do. Each `why_` method returns an obstacle, or None."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from msgspec.structs import replace

from splitbrain.harness.definition.choices import Choices
from splitbrain.harness.definition.config import Config, obstacles
from splitbrain.harness.definition.config.obstacles import Cause, Obstacle, lack, omit, other_cluster
from splitbrain.harness.definition.config.requirements import draws_failpoints, fault_kinds, with_added_faults
from splitbrain.harness.definition.config.situations import SEED_ORDER
from splitbrain.harness.definition.config.system_profiles import APPLICATION, CLOCK, POWER_LOSS
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.capabilities import KILLS, TOTAL_OUTAGES, for_user
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.definition.plan import replication
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.definition.plan.model import (
    has_leader,
    has_several_roles,
    profile_of,
)
from splitbrain.nemesis.plan.families import family_of
from splitbrain.nemesis.target import MemberTraits

#: Any value of these settings is the user's choice, since they are off by default.
_SWITCHES = ("require_effect", "upgrade_to", "fault_length_s", "spared")


@dataclass(frozen=True)
class Sweep:
    """A search over many seeds, by `sweep` or by a nightly suite.

    Attributes:
        config: the settings that all its runs start from.
        explicit: the names of those that the user gave.
        can_inject_disk_faults: whether this machine can inject those of a configuration.
        why_not_runnable: why this machine cannot inject the faults of a configuration.
        reasons: those of the settings that were fitted to the system.
        own_nodes: the nodes of an application that run the user's own code, if others do not.
        edition: that of the order of its seeds; see `SEED_ORDER`.
    """

    config: Config
    explicit: Collection[str] = ()
    can_inject_disk_faults: Callable[[Config], bool] = lambda _config: True
    why_not_runnable: Callable[[Config], Obstacle | None] = lambda _config: None
    reasons: Mapping[str, str] = field(default_factory=dict)
    own_nodes: Callable[[Config], Sequence[str]] = lambda _config: ()
    edition: int = SEED_ORDER

    def choices(self, kind: str) -> Choices:
        """Return the settings from which a run of this kind starts."""
        return Choices(self.config, self.explicit, self.reasons, kind)

    @cached_property
    def system(self) -> Driver:
        return system_of(self.config)

    @cached_property
    def _is_replicated(self) -> bool:
        return replication.is_replicated(self.system, self.config)

    def is_replicated(self) -> bool:
        """Whether several servers hold the same data."""
        return self._is_replicated

    def is_leaderless(self) -> bool:
        """Whether several servers hold the same data, and none of them leads."""
        return self.is_replicated() and not has_leader(self.config)

    def tests_leader_clock(self) -> bool:
        """A system that assumes bounded clocks must not be blamed, so this needs a declaration or a named fault."""
        is_wanted = CLOCK in self.system.survives or not self.why_not_allowed(CLOCK)
        return is_wanted and self.is_replicated() and has_leader(self.config)

    def tests_progress(self) -> bool:
        """Whether any majority must elect a leader, and there is time to wait until a stall exceeds its bound."""
        config = self.config
        has_time = config.cluster_kind.is_traced and not replication.has_rare_operations(config)
        return (
            has_time
            and self.is_replicated()
            and has_leader(config)
            and replication.serves_with_majority(self.system, config)
        )

    def may_pack_faults(self) -> bool:
        """Whether the system must serve without a minority, its times are known, and the user has set no pace."""
        return (
            self.edition >= 2
            and self.config.failover_s is not None
            and not self.why_chosen("fault_interval_s", "fault_intensity", *_SWITCHES)
            and self.is_replicated()
            and replication.serves_with_majority(self.system, self.config)
        )

    def follows_syncs(self) -> bool:
        """Whether a majority must sync each write, and the sweep can see that and cut the power if it does not."""
        is_durable = POWER_LOSS in self.system.survives and resolve(self.config).keeps_writes
        if not is_durable or self.why_not_virtual():
            return False
        if self.config.nodes == 1:
            return not (self.why_chosen("faults", *_SWITCHES) or replication.has_rare_operations(self.config))
        return not (self.why_no_scripts() or self.why_no_outage_of_voters())

    def changes_members(self) -> bool:
        """Whether the adapter has the methods for that. If not, the reach names them."""
        traits = self._member_traits()
        return traits is not None and not traits.why_no_changes

    def transfers_leadership(self) -> bool:
        """Like `changes_members`."""
        traits = self._member_traits()
        return traits is not None and not traits.why_no_transfers

    def _member_traits(self) -> MemberTraits | None:
        service = self.system.service
        return service.member_traits if service is not None and self.is_replicated() else None

    def has_dependent_roles(self) -> bool:
        """Whether the system is an application, or has a fixed primary."""
        return profile_of(self.config).has_dependent_roles

    def is_application(self) -> bool:
        """Whether several services depend on each other, and no adapter says that they are a database."""
        return self.config.nodes > 1 and profile_of(self.config).name == APPLICATION.name

    def why_no_default_faults(self) -> Obstacle | None:
        """A user who names faults gets no others."""
        return self.why_chosen("faults")

    def why_no_broken_requests(self) -> Obstacle | None:
        if not self.config.cluster_kind.is_traced:
            return other_cluster("the fault request needs --cluster virtual")
        return self.why_no_default_faults()

    def why_chosen(self, *names: str) -> Obstacle | None:
        """Name the first of these settings that the user has chosen."""
        for name in names:
            if getattr(self.config, name) if name in _SWITCHES else name in self.explicit:
                return omit(f"`{name}` is set", SETTINGS[name].flag)
        return None

    def why_not_allowed(self, family: str) -> Obstacle | None:
        """A family of faults is allowed if the sweep has a built-in kind of it that may hit any node."""
        if self.config.spared:
            return self.why_chosen("spared")
        adapter_faults = self.system.service.faults if self.system.service is not None else {}
        families = {
            family_of(name)
            for name in fault_kinds(with_added_faults(self.config))
            if name not in adapter_faults
        }
        if "succession" in families:
            families.add("partition")
        if CLOCK in self.system.survives and "faults" not in self.explicit:
            families.add(CLOCK)
        if "faults" not in self.explicit:
            families.add("membership")
        if family == "kill" and not self.system.persists_data:
            return self.system.obstacle_to(KILLS)
        if family in families:
            return None
        if "faults" in self.explicit:
            return omit(f"`faults` is set, and has no {family} of any node", "--fault")
        return lack(f"the fault {family} does not apply to the system")

    def why_no_failover(self) -> Obstacle | None:
        return replication.why_no_failover(self.system, self.config)

    def why_no_total_outage(self) -> Obstacle | None:
        return None if self.system.survives_total_outage else self.system.obstacle_to(TOTAL_OUTAGES)

    def why_no_majority(self) -> Obstacle | None:
        return replication.why_no_majority(self.system, self.config)

    def why_not_long(self) -> Obstacle | None:
        """A run of minutes needs virtual time and a low rate."""
        return self.why_no_scripts() or self.why_not_virtual() or self.why_chosen("time_limit_s", "rate_hz")

    def why_no_scripts(self) -> Obstacle | None:
        """Scripts replace the faults and the load of a seed, and leave the system few calm periods."""
        if why := self.why_chosen("faults", *_SWITCHES):
            return why
        if not self.is_replicated() or self.has_dependent_roles():
            return lack("the nodes are not equal replicas")
        if replication.has_rare_operations(self.config):
            return Obstacle(Cause.SETTING, f"the workload {self.config.workload} needs calm periods")
        return self.why_not_allowed("partition") or self.why_not_allowed("latency")

    def why_no_leader_changes(self) -> Obstacle | None:
        return self.why_no_failover() or self.why_no_scripts()

    def why_no_requests(self) -> Obstacle | None:
        if self.config.compose_file:
            return lack("the nodes come from a Compose file")
        return lack("the nodes have different roles") if has_several_roles(self.config) else None

    def why_no_outage_of_voters(self) -> Obstacle | None:
        """While a node is removed, all voters may be killed. An operator's step would wait for that node too."""
        service = self.system.service
        has_step = service is not None and service.has_operator_step
        return lack("a total outage needs the adapter's step") if has_step else self.why_no_total_outage()

    def why_no_new_members(self) -> Obstacle | None:
        """A user's image may lack the programs of `start_empty`."""
        if self.config.image and not self.why_no_requests():
            return self.why_not_runnable(replace(self.config, faults=("basic-replaced-node",)))
        return self.why_no_requests()

    def why_no_snapshots(self) -> Obstacle | None:
        service = self.system.service
        is_visible = service is not None and (service.logs_events or service.snapshot_patterns)
        obstacle = lack("the adapter has no `snapshot_patterns`", 'snapshot_patterns = ["LOG LINE"]')
        return None if is_visible else for_user(self.system.adapter, obstacle)

    def why_no_failpoints(self) -> Obstacle | None:
        if draws_failpoints(self.config, self.explicit):
            return None
        if not self.config.cluster_kind.is_traced:
            return obstacles.no_failpoints()
        return self.why_chosen("faults", "require_effect", "upgrade_to") or lack(
            "failpoints need kills and pauses"
        )

    def why_not_virtual(self) -> Obstacle | None:
        return (
            None if self.config.cluster_kind.is_traced else other_cluster("they take too long on real time")
        )
