"""`Design`: what kind of system a run has tested. A declaration holds in every check; an observation only fills a gap.

For example, n1 and n2 both claim to lead before any load or fault:

    the adapter sets               the system is taken to have     so
    nothing                        shards                          no majority must serve, and the pass says so
    serves_with_majority = False   shards                          no majority must serve
    serves_with_majority = True    one leader, and a wrong claim   any majority must serve

Whether a term has only one leader is a separate declaration, `has_unique_terms`: shards may promise a majority too.

No other module of `harness.verdict` or `harness.run` reads such signs. So a second bug cannot excuse the first in one
check, and be overruled in another.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from splitbrain.harness.config import Config
from splitbrain.harness.plan import replication
from splitbrain.harness.plan.model import has_leader, has_several_roles
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.record.node_events import NodeEvent, has_election
from splitbrain.harness.systems.capabilities import QUORUMS, capability
from splitbrain.harness.systems.tuning import system_of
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

    def takes_for_shards(self, leaders: Collection[str]) -> bool:
        """Whether these nodes, which claim to lead a healthy cluster at once, count as the leaders of shards."""
        return len(leaders) > 1 and not self.promises_majority

    def holds_elections(self, events: Iterable[NodeEvent]) -> bool:
        return has_election(self.first_claims, events)


def design_of(config: Config, record: RunRecord) -> Design:
    """Return the design of a system, from the moment at which its cluster is ready."""
    system, facts = system_of(config), record.facts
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
    why_no_majority = _why_no_majority(config)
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
        has_terms_by_shard=facts.assumes_shards,
        has_unique_terms=service is not None and service.has_unique_terms and not facts.assumes_shards,
    )


def _why_no_majority(config: Config) -> str:
    if not replication.is_replicated(config):
        return "the system is not replicated"
    if replication.serves_with_majority(config):
        return ""
    if has_leader(config) and config.failover_s == 0:
        return "the primary is fixed"
    if not system_of(config).serves_with_majority:
        return "the adapter has serves_with_majority = False"
    if has_several_roles(config):
        return "the nodes have different roles"
    return f"a majority of {config.nodes} nodes is not known to be enough"


def guess_of(design: Design, last_claims: Collection[str]) -> str:
    """Say in one line which checks a guess has switched off, and what settles it; "" if none has.

    `last_claims` are the nodes that claimed to lead when bare majorities were due.
    """
    unchecked = []
    if design.has_terms_by_shard:
        unchecked.append("election safety")
    if design.takes_for_shards(design.first_claims) and not (
        design.is_majority_enough or design.why_no_majority
    ):
        unchecked.append("the progress of a majority")
    elif not design.denies_majority and design.takes_for_shards(last_claims):
        unchecked.append("each bare majority")
    if not unchecked:
        return ""

    claims = design.first_claims if len(design.first_claims) > 1 else last_claims
    guess = "have no leader" if design.is_leaderless else "have shards"
    remedy = "if any majority must serve, add `serves_with_majority = True` to the adapter"
    if design.denies_majority or design.promises_majority:
        remedy = "if a term may have only one leader, add `has_unique_terms = True` to the adapter"
    checks = ", nor ".join([f"{unchecked[0]} was not checked", *unchecked[1:]])
    cause = f"{', '.join(claims)} claimed to lead at once, so the system is assumed to {guess}"
    return f"{checks}: {cause}; {remedy} (if not, set it to False)"
