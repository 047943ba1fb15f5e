"""Where a run goes wrong: the point up to which a timeline is shown, and after which a plan can be cut off."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.checkers import Budget, Model, Op
from splitbrain.checkers.linear.anomalies import find_anomalies
from splitbrain.harness.config import Config
from splitbrain.harness.plan.components import resolve
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.linearizable import judge_run
from splitbrain.harness.verdict.signature import CRASH, anomaly_of

# Bounds of the search for each key: for each of thousands of attempts, and for a history that is checked once.
CONFIGURATIONS_MAX, STORED_CONFIGURATIONS_MAX = 3_000, 2_000_000
LIVENESS = "liveness"
INVARIANT = "invariant "  # followed by its name
#: The checks of real nodes that fail without any wrong operation, each with its rule.
NODE_CHECKS = {
    "invariants": "A term must have at most one leader.",
    "logs": "A node must not panic, unless its disk fails.",
    "property": "The assertions of a server must hold.",
    "replicas": "Nodes at the same position of the system's history must hold the same data.",
    "recovery": "After all faults are healed, every node must become ready, and reads and writes must succeed.",
}


@dataclass(frozen=True, slots=True)
class Violation:
    """The point at which a run becomes wrong.

    Attributes:
        key: None if the model has a single object.
        index: `Op.index` of the completion that made the history impossible, or of the first event after a broken
            invariant or a crash.
        what: the name of the model, checker or invariant, or `LIVENESS` or `CRASH`.
        anomaly: its name in the failure signature, if the check names anomalies.
    """

    key: Any
    index: int
    time_ns: int
    what: str = ""
    anomaly: str = field(default="", compare=False)

    @property
    def inside(self) -> bool:
        """Whether it is a failure inside the nodes, which clients need not have seen."""
        return self.what.startswith(INVARIANT) or self.what in (CRASH, *NODE_CHECKS)

    def is_like(self, other: Violation) -> bool:
        """Whether both are the same anomaly of the same check."""
        return (self.what, self.anomaly) == (other.what, other.anomaly)


def violations_of(
    ops: Sequence[Op], config: Config, *, configurations: int = CONFIGURATIONS_MAX
) -> tuple[Violation, ...]:
    """Return the violations of the model, then those of each checker: the first is that of the run's signature."""
    components = resolve(config)
    found: list[Violation] = []
    if components.model is not None:
        load_end_ns = int(config.time_limit_s * 1e9)
        found += find_violations(
            ops, components.model, configurations=configurations, load_end_ns=load_end_ns
        )
    for call in components.checkers:
        verdict, _ = judge_run(ops, call, detail="verdict")
        is_named = verdict.valid == "invalid" and bool(verdict.anomalies)
        anomaly = anomaly_of(Check(call.name, verdict.valid, details=verdict.to_json())) if is_named else ""
        found += [
            Violation(ops[index].key, index, ops[index].time_ns, call.name, anomaly) for index in verdict.at
        ]
        if verdict.valid == "invalid" and not verdict.at and ops:  # a checker need not say where it is
            found.append(Violation(None, ops[-1].index, ops[-1].time_ns, call.name))
    return tuple(found)


def find_violations(
    ops: Sequence[Op],
    model: Model,
    *,
    configurations: int = CONFIGURATIONS_MAX,
    load_end_ns: int | None = None,
) -> tuple[Violation, ...]:
    """Return the first violation of each key that shows the anomaly of the run's signature, in order of time."""
    verdict, history = judge_run(ops, model, budget=Budget(configurations=configurations), detail="verdict")
    suspects = {*verdict.failing_keys, *verdict.unknown_keys}
    if not suspects or history is None:
        return ()
    # The judge's fast algorithms do not find the first violation of a key, so those keys are searched.
    anomalies = find_anomalies(
        history, model, configurations=configurations, load_end_ns=load_end_ns, keys=suspects
    )
    return tuple(
        Violation(one.key, one.index, ops[one.index].time_ns, model.name, one.name)
        for one in anomalies
        if one.name == anomalies[0].name
    )
