"""What each check of a run means: one row for each. Code that treats checks differently asks the row.

>>> check_kind("recovery").title
'Recovery after healing'
>>> check_kind("recovery").cuts_run_short
True

The rows are plain data, so that a list of stored runs loads quickly. What a check does is in
`harness.run.checks.judge`.
"""

from __future__ import annotations

from typing import NamedTuple

CALIBRATION = (
    "calibration"  # also the name under which a campaign counts a measurement in which a node exited
)


class CheckKind(NamedTuple):
    """The wording and the traits of one check."""

    #: Its heading on the HTML page of a run.
    title: str = ""
    #: What it requires, as one sentence. The page, the timeline and report.txt all quote it.
    rule: str = ""
    #: How its failure is described, in place of "NAME check failed".
    outcome: str = ""
    #: A pattern for anomalies that a description leaves out, and the words in their place.
    rewording: tuple[str, str] | None = None

    # -- what it looks at

    #: The history, by the workload's model. It tells which node gave a wrong answer.
    has_model: bool = False
    #: Its failure is explained by the definition of linearizability.
    is_linearizability: bool = False
    checks_revisions: bool = False
    compares_final_reads: bool = False
    #: Its anomalies are the names of invariants.
    names_invariants: bool = False
    #: The cluster after the last heal, so the damage may be far older than its failure.
    follows_healing: bool = False
    #: Whether the run went as planned. It reports the crashes.
    watches_completion: bool = False
    #: A run has it only if its deadline has ended it; or only if a poll has stopped its load.
    marks_deadline: bool = False
    marks_early_stop: bool = False
    #: Its rule means nothing for a system without a leader.
    is_about_leader: bool = False
    #: It compares runs, so no single run shows its result.
    needs_several_runs: bool = False

    # -- its failure

    #: The checks that report its bug a second time. For example, a node that logs a panic also exits.
    echoes: tuple[str, ...] = ()
    #: It lies in the state of the nodes. So a timeline marks no operation, and shrinking keeps the final reads.
    is_inside_nodes: bool = False
    #: It proves that replicas have diverged.
    shows_divergence: bool = False
    #: It ends the test or takes a part of the system out of service, so other checks may lack a verdict.
    cuts_run_short: bool = False
    #: It can mean that the system did not recover. So the report quotes the rule of a basic check about recovery.
    is_about_recovery: bool = False
    #: It has nothing to do with the rule of any basic check, as a panic has not. So the report quotes none.
    has_own_rule: bool = False
    #: The history alone does not show it. Seeded bugs that only such a check finds are counted separately.
    needs_more_than_history: bool = False

    # -- its other results

    #: It is at worst unknown, so the simulator's shrinker saves the time for it.
    shows_no_bug: bool = False
    #: It asks whether the run tested enough, and so is waived if the run stopped at a violation.
    is_coverage: bool = False
    #: If it is unknown, too few operations succeeded. A campaign allows that in half of its seeds.
    makes_run_thin: bool = False
    #: It says why a kind of operation never succeeded, where other checks only lack input. No bug excuses that.
    explains_no_success: bool = False
    #: Its pass means something even if no operation succeeded.
    needs_no_clients: bool = False
    #: The notes of its pass may explain the failure of another check, and are shown beside that.
    notes_causes: bool = False


DIFFERENT_REPLICAS = " (holds another state|hold other states) than "
_LINEARIZABILITY = "Each operation must take effect at one point between its invocation and its completion."

KINDS = {
    # The history. A built-in checker such as "set" has a row only for its traits. Its wording is in
    # `harness.report.timeline.explanation`.
    "linearizable": CheckKind(
        title="Linearizability",
        rule=_LINEARIZABILITY,
        outcome="not linearizable",
        echoes=("online", "linearizable-with-log", "revisions"),
        has_model=True,
        is_linearizability=True,
    ),
    "linearizable-with-log": CheckKind(
        title="Linearizability, given the system's committed log",
        rule=_LINEARIZABILITY,
        is_linearizability=True,
    ),
    "online": CheckKind(title="Online check", rule=_LINEARIZABILITY, cuts_run_short=True),
    "revisions": CheckKind(
        rule="Each change must get a unique revision, higher than those of earlier changes.",
        checks_revisions=True,
    ),
    "workload": CheckKind(
        title="Checks of the workload", rule="The history must pass the workload's checks."
    ),
    "set": CheckKind(echoes=("agreement",)),
    "set-full": CheckKind(echoes=("agreement",)),
    "counter": CheckKind(echoes=("agreement",)),
    "eventual-set": CheckKind(echoes=("agreement",), has_own_rule=True),
    "eventual-counter": CheckKind(echoes=("agreement",), has_own_rule=True),
    "eventual-register": CheckKind(echoes=("agreement",), has_own_rule=True),
    # The nodes.
    "agreement": CheckKind(
        title="Agreement of the final reads",
        rule="Once the system is quiet, all nodes must return the same data.",
        is_inside_nodes=True,
        is_about_recovery=True,
        compares_final_reads=True,
    ),
    "invariants": CheckKind(
        title="Protocol invariants",
        rule="The nodes must keep the invariants of their protocol, such as at most one leader in a term.",
        outcome="violated invariant",
        is_inside_nodes=True,
        has_own_rule=True,
        needs_more_than_history=True,
        needs_no_clients=True,
        names_invariants=True,
        shows_divergence=True,
    ),
    "replicas": CheckKind(
        title="Replica consistency",
        rule="Nodes at the same position of the system's history must hold the same data, and none may stay behind.",
        is_inside_nodes=True,
        is_about_recovery=True,
        shows_divergence=True,
        rewording=(DIFFERENT_REPLICAS, "nodes hold different data at the same position"),
    ),
    "logs": CheckKind(
        title="Panics in the logs",
        rule="A node must not panic, unless its disk fails.",
        outcome="a node logged an error",
        echoes=("harness",),
        is_inside_nodes=True,
        has_own_rule=True,
    ),
    "recovery": CheckKind(
        title="Recovery after healing",
        rule="After all faults are healed, every node must become ready, and reads and writes must succeed.",
        is_inside_nodes=True,
        cuts_run_short=True,
        is_about_recovery=True,
        follows_healing=True,
    ),
    "decoding": CheckKind(
        title="Decodable responses",
        rule="A client must be able to decode each response that no fault has cut.",
        shows_no_bug=True,
    ),
    "declarations": CheckKind(
        title="Declared design",
        rule="A healthy cluster must have one leader, unless the adapter declares shards.",
        is_about_leader=True,
        shows_no_bug=True,
    ),
    "members": CheckKind(
        title="Changes of members",
        rule="A removal that was accepted must take effect.",
        is_inside_nodes=True,
        is_about_recovery=True,
    ),
    "liveness": CheckKind(
        title="Progress of a healthy majority",
        rule="A majority of nodes that is up and connected must serve its clients.",
        cuts_run_short=True,
        is_about_recovery=True,
        needs_more_than_history=True,
        rewording=("^no progress", "a healthy majority made no progress"),
    ),
    "property": CheckKind(
        title="Properties",
        rule="Every assertion must hold.",
        is_inside_nodes=True,
        has_own_rule=True,
        needs_no_clients=True,
    ),
    "harness": CheckKind(
        title="Run completion",
        rule="A node must not crash unless a fault explains that, and the run must go as planned.",
        cuts_run_short=True,
        has_own_rule=True,
        needs_no_clients=True,
        watches_completion=True,
    ),
    # This is `harness.store.failure.CRASH`. A result lists it among its broken checks if `harness` has found a crash.
    "a node died": CheckKind(cuts_run_short=True, needs_more_than_history=True),
    # Whether the run tested enough. These are never invalid.
    "stats": CheckKind(
        title="Successful operations of each kind",
        rule="Every kind of operation must succeed at least once.",
        shows_no_bug=True,
        makes_run_thin=True,
        explains_no_success=True,
    ),
    "availability": CheckKind(
        title="Availability",
        rule="Outages must not take up most of the run.",
        is_coverage=True,
        shows_no_bug=True,
        makes_run_thin=True,
    ),
    "exercised": CheckKind(
        title="Failover after faults on the leader",
        rule="If faults hit the leader, another node must take over at least once.",
        is_coverage=True,
        shows_no_bug=True,
        is_about_leader=True,
    ),
    "faults": CheckKind(
        title="Effect of the faults",
        rule="Every kind of fault must have an effect.",
        is_coverage=True,
        shows_no_bug=True,
    ),
    "participation": CheckKind(
        title="Participation of each node", rule="Each node must answer a client, or receive the updates."
    ),
    "adapter": CheckKind(
        title="Programming errors in the adapter",
        rule="An error in the adapter must not keep anything from being checked.",
    ),
    "disk": CheckKind(
        title="Unsynced data", rule="The disk backend must see how the nodes sync.", notes_causes=True
    ),
    "budget": CheckKind(
        title="End of the budget",
        rule="A run that the budget has ended must have tested enough by then.",
        marks_deadline=True,
    ),
    "stopped": CheckKind(
        title="Early stop",
        rule="A final check must confirm the violation at which the load was stopped.",
        marks_early_stop=True,
    ),
    "settling": CheckKind(
        title="Wait for delayed effects",
        rule="Delayed effects must be over before the final reads.",
        notes_causes=True,
    ),
    "figures": CheckKind(title="Figures of the run", rule="All that the run has tested must be counted."),
    CALIBRATION: CheckKind(
        title="Measurement of failover and restart",
        rule="The cluster must serve again after each fault that measures its recovery.",
    ),
    # A user's asyncio test.
    "test": CheckKind(
        title="Test",
        rule="The test must end in time, and without an exception.",
        cuts_run_short=True,
        needs_no_clients=True,
    ),
    "nodes": CheckKind(
        title="Unhandled exceptions in nodes",
        rule="A node must not raise an exception, unless a fault explains that.",
        cuts_run_short=True,
    ),
    "determinism": CheckKind(
        title="Determinism", rule="Two runs of one seed must be the same.", needs_several_runs=True
    ),
    "isolation": CheckKind(
        title="Isolation of the nodes", rule="Nodes must not share state that separate processes would not."
    ),
    "search": CheckKind(
        title="Search of event orders",
        rule="The search must try all orders of events that were requested.",
        needs_several_runs=True,
    ),
}
_DEFAULT = CheckKind()


def check_kind(name: str) -> CheckKind:
    """Return the row of a check. A checker without one, such as a user's, has no wording and no trait."""
    return KINDS.get(name, _DEFAULT)
