"""`Design`: what kind of system a run has tested. Only a declaration of the adapter excuses a system.

For example, n1 and n2 both claim to lead before any load or fault. Shards would explain that, and so would a bug:

    the adapter sets               the run
    nothing                        is unknown, and names the lines that declare shards
    serves_with_majority = False   requires service only while all nodes are healthy
    serves_with_majority = True    requires service of any majority

If the claims name terms, `has_unique_terms` must be set too: shards count their own terms, whatever majority they need.
With `failover_s = 0` it must be False in any case, since a fixed primary has no second leader beside it.

No other module of `harness.run.checks` or `harness.run` reads such signs. So a second bug cannot excuse the first in
one check, and be overruled in another.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.base import Driver, Service
from splitbrain.harness.definition.drivers.capabilities import QUORUMS, capability
from splitbrain.harness.definition.drivers.contract import System
from splitbrain.harness.definition.plan import replication
from splitbrain.harness.definition.plan.model import has_leader, has_several_roles
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.plan.scope import scope_of


class Design(NamedTuple):
    """The traits of a system on which the checks depend.

    Attributes:
        failover_s, restart_s: given, measured or declared, whether or not the faults were timed by them. None if a time
            is unknown, or the run had no use for it.
        is_leaderless: the adapter names no leader, or all nodes claimed to lead.
        promises_majority, denies_majority: the adapter itself sets `serves_with_majority` to True; or to False.
        why_no_majority: why a majority of unmodified servers need not serve, whoever leads; "" if it may have to.
        is_majority_enough: any healthy majority must serve. Otherwise the system must only while all nodes are healthy.
        has_shards: several nodes lead, and the adapter does not promise that any majority serves.
        first_claims: the nodes that claimed to lead before any load or fault, each with its term or None.
        has_terms_by_shard: several of them named terms, and the adapter leaves open what that means.
        has_unique_terms: two leaders of one term are a violation.
    """

    failover_s: float | None
    restart_s: float | None
    is_leaderless: bool
    has_shards: bool
    promises_majority: bool
    denies_majority: bool
    why_no_majority: str
    is_majority_enough: bool
    first_claims: dict[str, int | None]
    has_terms_by_shard: bool
    has_unique_terms: bool

    @property
    def has_one_leader(self) -> bool:
        return not (self.is_leaderless or self.has_shards)

    @property
    def names_terms(self) -> bool:
        return any(term is not None for term in self.first_claims.values())

    @property
    def may_fail_by_key(self) -> bool:
        """Whether some keys may be out of service while others are served. No verdict depends on that."""
        return self.is_leaderless or self.denies_majority or len(self.first_claims) > 1


def design_of(system: Driver, config: Config, record: RunRecord) -> Design:
    """Return the design of a system, from the moment at which its cluster is ready."""
    facts = record.facts
    failover_s, restart_s = config.failover_s, config.restart_s
    # A fault plan has times of its own, so the adapter's are not in its settings.
    if system.adapter is not None and record.faults:
        if failover_s is None:
            failover_s = system.adapter.failover_s
        if restart_s is None and scope_of([fault.event for fault in record.faults], record.nodes).restarted:
            restart_s = system.adapter.restart_s

    service = system.service
    promises_majority = service is not None and service.promises_majority
    is_leaderless = facts.is_leaderless or not has_leader(config)
    first_claims = facts.first_leaders if service is not None and service.has_leader else {}
    has_shards = len(first_claims) > 1 and not (is_leaderless or promises_majority)
    why_no_majority = _why_no_majority(system, config)
    if why_no_majority or system.adapter is None:
        is_majority_enough = False
    elif is_leaderless:  # no failover shows that a majority is enough, so only the adapter can say so
        is_majority_enough = capability(system.adapter, QUORUMS).is_on
    else:
        is_majority_enough = not has_shards
    return Design(
        failover_s=failover_s,
        restart_s=restart_s,
        is_leaderless=is_leaderless,
        has_shards=has_shards,
        promises_majority=promises_majority,
        denies_majority=not system.serves_with_majority,
        why_no_majority=why_no_majority,
        is_majority_enough=is_majority_enough,
        first_claims=first_claims,
        has_terms_by_shard=facts.has_several_terms,
        has_unique_terms=service is not None and service.has_unique_terms and not facts.has_several_terms,
    )


def _why_no_majority(system: Driver, config: Config) -> str:
    if not config.loads_real_servers:
        return "no unmodified servers are under load"
    if not replication.is_replicated(system, config):
        return "the system is not replicated"
    if replication.serves_with_majority(system, config):
        return ""
    if has_leader(config) and config.failover_s == 0:
        return "the primary is fixed"
    if not system.serves_with_majority:
        return "the adapter has serves_with_majority = False"
    if has_several_roles(config):
        return "the nodes have different roles"
    return f"a majority of {config.nodes} nodes is not known to be enough"


def has_fixed_primary(adapter: System | None, config: Config) -> bool:
    """Return whether `failover_s = 0` is declared, and the user has not said that the system has no leader."""
    failover_s = config.failover_s
    if failover_s is None and adapter is not None:
        failover_s = adapter.failover_s
    return failover_s == 0 and not config.leaderless


def undeclared_shards(
    service: Service, claims: Mapping[str, int | None], *, is_leaderless: bool, is_fixed: bool = False
) -> str:
    """Name the lines that the adapter lacks, if these nodes claim to lead a healthy cluster at once; else return "".

    Each claim has its term, or None. `is_fixed` is the result of `has_fixed_primary`.
    """
    if len(claims) < 2:
        return ""
    lacks_majority = not (service.declares_majority or is_leaderless)
    if is_fixed and service.has_unique_terms:
        shards = "`has_unique_terms = False`"
        if lacks_majority:
            shards += " and `serves_with_majority = False`"
        return (
            f"{', '.join(claims)} claimed to lead at once, although `failover_s = 0` declares one fixed primary; fix "
            f"the replication, or `leads`. If the system has shards, add {shards} to the adapter. If it has no "
            "leader, remove `leads` or give --leaderless"
        )
    lines = []
    if not service.declares_terms and sum(term is not None for term in claims.values()) > 1:
        lines.append("`has_unique_terms = False` if each shard counts its own terms (True if not)")
    if lacks_majority:
        lines.append("`serves_with_majority = False` (True if any majority must serve)")
    if not lines:
        return ""
    return (
        f"{', '.join(claims)} claimed to lead at once, which is a bug unless the system has shards. If it has, add to "
        f"the adapter {', and '.join(lines)}"
    )
