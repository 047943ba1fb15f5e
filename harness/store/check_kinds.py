"""What each check of a run means: one row for each. Code that treats checks differently asks the row.

>>> check_kind("recovery").title
'Recovery after healing'
>>> check_kind("recovery").cuts_run_short
True

The *history* is the clients' operations. The *final reads* end it, after all faults are healed. A *basic check* is a
run with fixed faults that tests one rule, such as that a killed node comes back.

The rows are plain data, so that a list of stored runs loads quickly. What a check does is in
`harness.run.checks.judge`.
"""

from __future__ import annotations

from typing import NamedTuple

CALIBRATION = (
    "calibration"  # also the name under which a campaign counts a measurement in which a node exited
)


class CheckKind(NamedTuple):
    """The wording and the traits of one check.

    Attributes:
        title: its heading on the HTML page of a run.
        rule: what it requires, as one sentence. The page, the timeline and report.txt all quote it.
        outcome: how its failure is described, in place of "NAME check failed".
        echoes: the checks that report its bug a second time. For example, a node that logs a panic also exits.
        is_inside_nodes: its failure lies in the state of the nodes, and no operation need be wrong. So a timeline
            marks no operation, and the search for a smaller failing run does not drop the final reads.
        cuts_run_short: its failure ends the test or takes a part of the system out of service, so other checks may
            lack a verdict.
        is_about_recovery: its failure can mean that the system did not recover. So if it fails in a basic check about
            recovery, the report quotes the rule of that basic check.
        has_own_rule: its failure, such as a panic, has nothing to do with the rule of any basic check. So if it fails
            in a basic check, the report does not quote the rule of that basic check.
        needs_more_than_history: the history alone does not show its failure. When bugs are planted on purpose to test
            the harness, those that only such a check finds are counted separately.
        needs_no_clients: its pass means something even if no operation succeeded.
        is_coverage: it asks whether the run tested enough, and so is waived if the run stopped at a violation.
        notes_causes: the notes of its pass may explain the failure of another check, and are shown beside that.
        shows_no_bug: it is at worst unknown, so the simulator's shrinker saves the time for it.
    """

    title: str = ""
    rule: str = ""
    outcome: str = ""
    echoes: tuple[str, ...] = ()
    is_inside_nodes: bool = False
    cuts_run_short: bool = False
    is_about_recovery: bool = False
    has_own_rule: bool = False
    needs_more_than_history: bool = False
    needs_no_clients: bool = False
    is_coverage: bool = False
    notes_causes: bool = False
    shows_no_bug: bool = False


_LINEARIZABILITY = "Each operation must take effect at one point between its invocation and its completion."

KINDS = {
    # The history. A built-in checker such as "set" has a row only for its traits. Its wording is in
    # `harness.report.timeline.explanation`.
    "linearizable": CheckKind(
        title="Linearizability",
        rule=_LINEARIZABILITY,
        outcome="not linearizable",
        echoes=("online", "linearizable-with-log", "revisions"),
    ),
    "linearizable-with-log": CheckKind(
        title="Linearizability, given the system's committed log", rule=_LINEARIZABILITY
    ),
    "online": CheckKind(title="Online check", rule=_LINEARIZABILITY, cuts_run_short=True),
    "revisions": CheckKind(
        rule="Each change must get a unique revision, higher than those of earlier changes.",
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
    ),
    "invariants": CheckKind(
        title="Protocol invariants",
        rule="The nodes must keep the invariants of their protocol, such as at most one leader in a term.",
        outcome="violated invariant",
        is_inside_nodes=True,
        has_own_rule=True,
        needs_more_than_history=True,
        needs_no_clients=True,
    ),
    "replicas": CheckKind(
        title="Replica consistency",
        rule="Nodes at the same position of the system's history must hold the same data, and none may stay behind.",
        is_inside_nodes=True,
        is_about_recovery=True,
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
    ),
    "decoding": CheckKind(
        title="Decodable responses",
        rule="A client must be able to decode each response that no fault has cut.",
        shows_no_bug=True,
    ),
    "declarations": CheckKind(
        title="Declared design",
        rule="A healthy cluster must have one leader, unless the adapter declares shards.",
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
    ),
    # This is `harness.store.failure.CRASH`. A result lists it among its broken checks if `harness` has found a crash.
    "a node died": CheckKind(cuts_run_short=True, needs_more_than_history=True),
    # Whether the run tested enough. These are never invalid.
    "stats": CheckKind(
        title="Successful operations of each kind",
        rule="Every kind of operation must succeed at least once.",
        shows_no_bug=True,
    ),
    "availability": CheckKind(
        title="Availability",
        rule="Outages must not take up most of the run.",
        is_coverage=True,
        shows_no_bug=True,
    ),
    "exercised": CheckKind(
        title="Failover after faults on the leader",
        rule="If faults hit the leader, another node must take over at least once.",
        is_coverage=True,
        shows_no_bug=True,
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
        title="End of the budget", rule="A run that the budget has ended must have tested enough by then."
    ),
    "stopped": CheckKind(
        title="Early stop", rule="A final check must confirm the violation at which the load was stopped."
    ),
    "settling": CheckKind(
        title="Wait for delayed effects",
        rule="Delayed effects must be over before the final reads.",
        notes_causes=True,
    ),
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
    "determinism": CheckKind(title="Determinism", rule="Two runs of one seed must be the same."),
    "isolation": CheckKind(
        title="Isolation of the nodes", rule="Nodes must not share state that separate processes would not."
    ),
    "search": CheckKind(
        title="Search of event orders", rule="The search must try all orders of events that were requested."
    ),
}
_DEFAULT = CheckKind()


def check_kind(name: str) -> CheckKind:
    """Return the row of a check. A checker without one, such as a user's, has no wording and no trait."""
    return KINDS.get(name, _DEFAULT)
