"""A plan run in memory, and where its history goes wrong.

Rules of this module
    1. An attempt writes nothing to disk and prints nothing: the shrinker makes hundreds of them.
    2. A run that ends with an exception shows no violation: it fails in another way than the one looked for.
    3. A violation of a history is the completion with which that of its object first became impossible, one of an
       invariant is the moment at which it was broken: whatever happens after it can be cut off.
    4. Who looks for a broken invariant needs nothing of the run that breaks it after that moment. The same is true of a
       node that dies by itself.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.checkers import History, Model, Op
from splitbrain.checkers.catalogue import run_checker
from splitbrain.harness.clusters import make_cluster
from splitbrain.harness.clusters.base import Cluster, Insight
from splitbrain.harness.clusters.sim import SimCluster
from splitbrain.harness.components import resolve
from splitbrain.harness.config import Config
from splitbrain.harness.plan import Plan
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.record.recorder import MemoryRecorder
from splitbrain.harness.run import runner
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.sim.messages.host import Observer, SimHost
from splitbrain.harness.systems.tuning import system_of
from splitbrain.harness.verdict.anomalies import find_anomalies
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.signature import CRASH, anomaly_of

__all__ = ["Attempt", "MemoryRecorder", "Violation", "attempt", "find_violations", "violations_of"]

CONFIGURATIONS_MAX = 3_000  # per key; a history that needs more is not worth a shrinker's time
LIVENESS = "liveness"
DIED = CRASH
INVARIANT = "invariant "  # in front of its name


@dataclass(frozen=True, slots=True)
class Violation:
    """Where a history goes wrong.

    Attributes:
        key: the object, None where the model has only one.
        index: `Op.index` of the completion with which it is impossible; of an invariant, of the first line after.
        time_ns: when that was.
        what: the name of what it violates: of the model, of a checker, of an invariant, or `LIVENESS` or `DIED`.
        anomaly: its name in the failure signature, if the model or the checker names anomalies.
    """

    key: Any
    index: int
    time_ns: int
    what: str = ""
    anomaly: str = field(default="", compare=False)

    @property
    def inside(self) -> bool:
        """Whether it happened in the nodes, be it seen by clients or not: a broken invariant, or a death."""
        return self.what.startswith(INVARIANT) or self.what == DIED


@dataclass(frozen=True, slots=True)
class Attempt:
    """What became of a plan.

    Attributes:
        ops: the lines of its history.
        violations: those of the model and the checkers, then what only the harness sees: broken invariants, a
            lack of progress; empty where nothing is invalid.
        record: what the runner has to say; None where the run ended with an exception.
        error: that exception, in words.
        deaths: nodes that died by themselves, and of what.
    """

    ops: Sequence[Op] = ()
    violations: tuple[Violation, ...] = ()
    record: RunRecord | None = field(default=None, repr=False)
    error: str | None = None
    deaths: tuple[str, ...] = ()


def attempt(plan: Plan, *, wanted: str = "", prepare: Callable[[Cluster], None] | None = None) -> Attempt:
    """Run the plan and look for violations.

    Args:
        plan: what to run.
        wanted: what is looked for, if only that is: a broken invariant then ends the run (rule 4).
        prepare: sees the cluster before the run.
    """
    try:
        system = system_of(plan.config)
        cluster = make_cluster(plan, system)
        if prepare is not None:
            prepare(cluster)
        if wanted.startswith(INVARIANT) and isinstance(cluster, Insight):
            cluster.end_when_violated()
        deaths = _Deaths(cluster, ends=wanted == DIED)
        recorder = MemoryRecorder(cluster.now_ns)
        record = runner.run(plan, cluster, system, recorder, QuietProgress())
    except Exception as error:  # noqa: BLE001 - rule 2
        return Attempt(error=f"{type(error).__name__}: {error}")
    ops = recorder.ops
    violations = () if record.interrupted else violations_of(ops, plan.config)
    found = (*violations, *_seen_inside(ops, record, cluster), *deaths.violations(ops))
    return Attempt(ops, found, record, deaths=tuple(cluster.deaths()))


class _Deaths:
    """Notes when the first node of a simulated cluster dies by itself.

    Args:
        cluster: before its run.
        ends: whether that ends the run.
    """

    def __init__(self, cluster: Cluster, *, ends: bool) -> None:
        self._cluster = cluster
        self._ends = ends
        self._at_ns: int | None = None
        if type(cluster) is SimCluster:
            for host in cluster.hosts.values():
                host.observer = functools.partial(self._see, cluster, host, host.observer)

    def _see(
        self, cluster: SimCluster, host: SimHost, before: Observer | None, event: str, **fields: Any
    ) -> None:
        if before is not None:
            before(event, **fields)
        if event == "killed" and host.panics and self._at_ns is None:
            self._at_ns = cluster.now_ns()
            if self._ends:
                cluster.loop.interrupt()

    def violations(self, ops: Sequence[Op]) -> Iterator[Violation]:
        """At most one."""
        if self._cluster.deaths():
            at_ns = self._at_ns if self._at_ns is not None else ops[-1].time_ns if ops else 0
            yield Violation(None, _index_at(ops, at_ns), at_ns, DIED)


def _index_at(ops: Sequence[Op], at_ns: int) -> int:
    return next((op.index for op in ops if op.time_ns > at_ns), len(ops))


def _seen_inside(ops: Sequence[Op], record: RunRecord, cluster: Cluster) -> Iterator[Violation]:
    """What no client could see: a broken invariant, by its name, and a lack of progress, which shows at the end."""
    end_ns = ops[-1].time_ns if ops else 0
    for said in record.violations or ():
        at_ns = cluster.violated_ns() if isinstance(cluster, Insight) else None
        at_ns = end_ns if at_ns is None else at_ns
        yield Violation(None, _index_at(ops, at_ns), at_ns, INVARIANT + _name_of(said))
    if ops and record.liveness is not None and record.liveness.stuck:
        yield Violation(None, ops[-1].index, end_ns, LIVENESS)


def _name_of(said: str) -> str:
    """The invariant's name, in front of the colon; else the sentence without names of nodes and numbers."""
    name, colon, _ = said.partition(":")
    return name if colon else re.sub(r"\b\w*\d\w*\b", "#", said.partition(",")[0])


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
        verdict = run_checker(call, History.of(ops))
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
    anomalies = find_anomalies(ops, model, configurations=configurations, load_end_ns=load_end_ns)
    return tuple(
        Violation(one.key, one.index, ops[one.index].time_ns, model.name, one.name)
        for one in anomalies
        if one.name == anomalies[0].name
    )
