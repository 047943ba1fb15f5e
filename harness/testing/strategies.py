"""Hypothesis strategies for faults, plans and histories. Needs `pip install hypothesis`.

    faults(nodes)            one fault, of any kind that a cluster of these nodes allows
    fault_plans(nodes)       fault events in order of time
    plans()                  whole plans, small enough to run in some milliseconds
    valid_histories()        register histories that are linearizable by construction, with unknown outcomes in them
    broken_histories()       the same with one response that no order of operations can explain

>>> from splitbrain.checkers import check_linearizable
>>> from hypothesis import Phase, find, settings
>>> lines = find(broken_histories(), lambda lines: True, settings=settings(phases=[Phase.generate]))
>>> check_linearizable(lines, "etcd-register").valid
'invalid'

A plan is the complete input of one run: its configuration, its operations with their times, and its faults. A variant
is one concrete fault of a kind, such as one particular partition.

A user's own test, in a few lines (`harness.search.shrink.attempt` runs a plan in memory):

    @given(plans(bug="stale-read"))
    def test_reads_are_never_stale(plan):
        assert attempt(plan).violations == ()

Hypothesis runs it, shrinks a failing plan, and stores it in its database, from where it is tried first the next time.

Theory of operation
    Values are drawn piece by piece instead of from one seed, because Hypothesis can only shrink the choices that it has
    made. The simplest choices give no fault, no operation, the first variant of a fault, and time 0. A bare `draw` is
    Hypothesis's; `plan_module.draw` and the `draw` of a kind of fault are splitbrain's own seeded generators.

    A valid history is drawn as an execution of an atomic register. Each step picks one process, whose operation is
    invoked, takes effect or returns. So every operation takes effect once between its invocation and its response,
    which is the definition of linearizability. An operation with an unknown outcome may or may not have taken effect.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from typing import Any

import msgspec
from hypothesis import strategies as st

from splitbrain.checkers import Op
from splitbrain.harness.definition.config import Config, Resolved, located
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.harness.seeds import Streams
from splitbrain.nemesis.plan.faults import Fault
from splitbrain.nemesis.plan.kinds import FAULTS, kind
from splitbrain.nemesis.plan.schedule import FaultEvent, with_shared_victims
from splitbrain.nemesis.plan.trigger import Trigger

STEPS_MAX = 60  # of the execution that produces a history
FAULTS_MAX = 6  # in a plan
OPS_MAX = 40  # in a plan
VARIANTS_MAX = 30  # of each kind of fault
SEEDS_MAX = 2**16
PROCESSES_MAX = 4  # concurrent processes in a history
KEYS = ("a", "b")
VALUES = 3  # the values that are written are 0 to `VALUES - 1`
NEVER_WRITTEN = 99
READER = 10_000  # a process number that no other operation has
STEP_NS = 1_000  # between two events of a history


def faults(nodes: Sequence[str], *, kinds: Sequence[str] | None = None) -> st.SearchStrategy[Fault]:
    """Return a strategy for one fault on some of `nodes`. It shrinks toward the first variant of each kind."""
    return st.builds(
        _variant,
        st.sampled_from(_possible_kinds(nodes, kinds)),
        st.just(tuple(nodes)),
        st.integers(0, VARIANTS_MAX),
    )


def _possible_kinds(nodes: Sequence[str], kinds: Sequence[str] | None) -> list[str]:
    """Return the names of the kinds of fault for which there are enough nodes."""
    return [name for name in (kinds if kinds is not None else FAULTS) if kind(name).nodes_min <= len(nodes)]


def _variant(name: str, nodes: tuple[str, ...], number: int) -> Fault:
    """Return variant `number` of a kind of fault; the result is deterministic."""
    return next(itertools.islice(kind(name).draw(nodes, Streams(0).stream(name)), number, None))


@st.composite
def fault_plans(
    draw: st.DrawFn,
    nodes: Sequence[str],
    *,
    kinds: Sequence[str] | None = None,
    duration_ms: int = 5_000,
    max_size: int = FAULTS_MAX,
) -> tuple[FaultEvent, ...]:
    """Generate fault events in order of time. They shrink to fewer, earlier, shorter and simpler faults."""
    possible = _possible_kinds(nodes, kinds)
    if not possible or duration_ms < 2:
        return ()
    # As in `_operations`, a single choice removes a fault, and the other faults keep their start times.
    longest_ms = max(1, duration_ms // 3)
    choices = st.tuples(
        st.sampled_from((False, True, True, True)),  # whether the fault is kept; this shrinks toward False
        st.integers(0, longest_ms),
        st.integers(1, longest_ms),
        faults(nodes, kinds=possible),
    )
    events = []
    now_ms = 0
    for number in range(draw(st.integers(0, max_size))):
        is_kept, gap_ms, length_ms, fault = draw(choices)
        now_ms += gap_ms
        if now_ms + length_ms > duration_ms:
            break
        if not is_kept:
            continue
        trigger = _trigger(fault, possible, number)
        events.append(
            FaultEvent(
                id=f"f{number + 1}", start_ms=now_ms, stop_ms=now_ms + length_ms, fault=fault, when=trigger
            )
        )
    # Moves all faults that destroy synced data to the same few nodes.
    return with_shared_victims(events, nodes)


def _trigger(fault: Fault, possible: Sequence[str], number: int) -> Trigger | None:
    """Return a trigger if the fault is reactive, that is, aimed at the node that triggers it; else None."""
    # A reactive fault has the word "trigger" in whichever of these two fields selects its nodes.
    if "trigger" not in (getattr(fault, "aim", None), getattr(fault, "topology", None)):
        return None
    reactive = [name for name in possible if kind(name).draw_trigger is not None]
    chosen = kind(reactive[number % len(reactive)])
    assert chosen.draw_trigger is not None, "it was chosen for having one"
    return chosen.draw_trigger(Streams(number).stream("trigger"))


@st.composite
def plans(draw: st.DrawFn, /, **settings: Any) -> Plan:
    """Generate plans of short runs; `settings` are `Config` fields to hold fixed.

    A plan is built piece by piece, so that Hypothesis shrinks it to fewer faults, operations, nodes and clients, with
    smaller gaps. The operations are a subsequence of the workload's. Run a plan with `splitbrain.strategies.attempt`.
    """
    config = msgspec.structs.replace(
        Config(time_limit_s=1.0, rate_hz=40.0, recovery_s=0.5, keys=2),
        **{"nodes": draw(st.integers(3, 5)), **settings},
    )
    if "concurrency" not in settings:
        config = msgspec.structs.replace(config, concurrency=draw(st.integers(1, 6)))
    # Resolve the paths of the user's files, and fit the settings that were not given to the system; discard the notes.
    resolved = Resolved(located(config), tuple(sorted(settings)))
    draft = prepare(resolved, "draft", times="ignored", log=lambda _note: None)
    # Start from an ordinary seeded plan, and replace its faults and operations by shrinkable ones.
    base = draft.plan(settings.get("seed", draw(st.integers(0, SEEDS_MAX))))
    kinds = [*base.config.faults]
    events = draw(fault_plans(base.nodes, kinds=kinds, duration_ms=round(config.time_limit_s * 1000)))
    # Operations need the most choices, so they come last: removing some then shifts no other choice.
    ops = draw(_operations(base))
    keys = {op.key for op in ops}
    # The final reads of the remaining keys.
    final = tuple(op for op in base.final if op.key is None or op.key in keys)
    return msgspec.structs.replace(base, ops=ops, faults=events, final=final)


@st.composite
def _operations(draw: st.DrawFn, base: Plan) -> tuple[PlannedOp, ...]:
    """Draw a subsequence of the plan's operations, with new times and workers."""
    limit_ms = round(base.config.time_limit_s * 1000)
    # Hypothesis's shrinker gives up after a few hundred failed attempts, so each attempt must achieve much. The first
    # choice truncates the list. A skipped operation uses as many choices as a kept one, so a single choice removes it
    # and all later choices keep their meaning.
    choices = st.tuples(
        st.booleans(),
        st.integers(0, max(1, 4 * limit_ms // OPS_MAX)),  # the gap; if half are kept, `OPS_MAX` fill the run
        st.integers(0, base.config.concurrency - 1),
    )
    chosen = []
    at_ms = 0
    for op in base.ops[: draw(st.integers(0, OPS_MAX))]:
        is_kept, gap_ms, worker = draw(choices)
        if not is_kept:
            continue
        at_ms += gap_ms
        if at_ms >= limit_ms:
            break
        chosen.append(msgspec.structs.replace(op, at_us=at_ms * 1000, worker=worker))
    return tuple(chosen)


@st.composite
def valid_histories(draw: st.DrawFn) -> list[Op]:
    """Generate the events of a nonempty, linearizable history of registers with read, write and cas."""
    run = _AtomicRun()
    for _ in range(draw(st.integers(1, STEPS_MAX))):
        run.step(draw(st.integers(0, PROCESSES_MAX - 1)), draw)
    return run.events


@st.composite
def broken_histories(draw: st.DrawFn) -> list[Op]:
    """Generate a history that is valid except for one successful read of a value that was never written."""
    events = draw(valid_histories())
    reads = [op.index for op in events if _is_read(op)]
    if not reads:
        end = len(events)
        events.append(Op(end, (end + 1) * STEP_NS, READER, "invoke", "read", key=KEYS[0]))
        events.append(Op(end + 1, (end + 2) * STEP_NS, READER, "ok", "read", key=KEYS[0]))
        reads = [end + 1]
    index = draw(st.sampled_from(reads))
    return [msgspec.structs.replace(op, value=NEVER_WRITTEN) if op.index == index else op for op in events]


def _is_read(op: Op) -> bool:
    return op.f == "read" and op.type == "ok"


class _AtomicRun:
    """An execution of atomic registers by concurrent processes, which records its history in `events`.

    A slot is like a worker thread in Jepsen: it runs one process, and gets a new one after an unknown outcome.
    """

    def __init__(self) -> None:
        self.events: list[Op] = []
        self._values: dict[str, int | None] = dict.fromkeys(KEYS)
        self._pending: dict[int, Op] = {}  # the invocation of each process that has an operation in flight
        self._results: dict[int, tuple[Any, Any]] = {}  # type and value, once it has taken effect
        self._process_by_slot = list(range(PROCESSES_MAX))  # the current process number of each slot

    def step(self, slot: int, draw: st.DrawFn) -> None:
        """Advance one process: invoke, take effect or return. One step in ten abandons a pending operation instead."""
        process = self._process_by_slot[slot]
        if process not in self._pending:
            self._invoke(process, draw)
        elif draw(st.integers(0, 9)) == 0:
            self._give_up(slot)
        elif process not in self._results:
            self._take_effect(process)
        else:
            self._return(process)

    def _invoke(self, process: int, draw: st.DrawFn) -> None:
        f = draw(st.sampled_from(("read", "write", "cas")))
        value = draw(st.integers(0, VALUES - 1))
        argument = {"read": None, "write": value, "cas": [draw(st.integers(0, VALUES - 1)), value]}[f]
        self._pending[process] = self._record(process, "invoke", f, draw(st.sampled_from(KEYS)), argument)

    def _take_effect(self, process: int) -> None:
        op = self._pending[process]
        current = self._values[op.key]
        if op.f == "read":
            self._results[process] = ("ok", current)
        elif op.f == "write":
            self._values[op.key] = op.value
            self._results[process] = ("ok", op.value)
        elif current == op.value[0]:
            self._values[op.key] = op.value[1]
            self._results[process] = ("ok", op.value)
        else:
            self._results[process] = ("fail", op.value)

    def _return(self, process: int) -> None:
        op, (type_, value) = self._pending.pop(process), self._results.pop(process)
        self._record(process, type_, op.f, op.key, value, error="mismatch" if type_ == "fail" else None)

    def _give_up(self, slot: int) -> None:
        """Record an unknown outcome. The slot gets a new process number, since the old one stays pending forever."""
        process = self._process_by_slot[slot]
        op = self._pending.pop(process)
        self._results.pop(process, None)
        self._record(process, "info", op.f, op.key, op.value, error="timeout")
        self._process_by_slot[slot] = process + PROCESSES_MAX

    def _record(
        self, process: int, type_: Any, f: str, key: str, value: Any, *, error: str | None = None
    ) -> Op:
        index = len(self.events)
        op = Op(index, (index + 1) * STEP_NS, process, type_, f, key=key, value=value, error=error)
        self.events.append(op)
        return op
