"""Classification of linearizability violations: stale read, lost write, value never written.

A violation is classified by the operation whose completion made the history of its key impossible:

    write 1 ok;  read -> 7                     value never written
    write 7 fail;  read -> 7                   read of a failed write
    write 1 ok;  write 2 ok;  cas 1 -> 3 ok    lost write: the cas overwrote 2 as if it had never been written
    write 1 ok;  write 2 ok;  final read -> 1  lost write: 2 is still missing after all faults were healed
    write 1 ok;  write 2 ok;  read -> 1        stale read
    write 1 ok;  delete ok;  final read -> 1   a deleted key came back: the lost write is a delete

A client cannot distinguish a stale read from the first sign of a lost write, so "lost write" needs proof, and "stale
read" is the default. Models other than registers get the name of the operation: "impossible dequeue".

A search stops at a key's first violation. So the key is searched again without the observations that such an anomaly
could explain, until the rest is linearizable. In other models than registers, that works only for reads: after any
other impossible operation, the state of the object is unknown.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile
from typing import Any

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import READS, SCAN, History, Op, Operation
from splitbrain.checkers.history.scans import OUTSIDE_BOUNDS, REPEATED
from splitbrain.checkers.history.values import KEY_CHARS, freeze, show
from splitbrain.checkers.linear import check_linearizable, scans
from splitbrain.checkers.linear.first_violation import first_violations
from splitbrain.checkers.linear.subtraction import without_observations
from splitbrain.checkers.models import Model, Register, effect_of, reaches_of
from splitbrain.checkers.models.effects import Effect
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.excerpts import excerpt_of
from splitbrain.checkers.verdict.words import DURING_LOAD, IN_FINAL_STATE

NEVER_WRITTEN = "value never written"
FAILED_WRITE = "read of a failed write"
LOST_WRITE = "lost write"
STALE_READ = "stale read"
OUT_OF_BOUNDS = "key outside the bounds of a scan"
RESURRECTED = "a deleted key came back"
UNDONE_WRITE = "an unacknowledged write was seen and then undone"
#: With other models it is only a label, and does not enter the signatures of saved failures.
_MODEL_NAMING_RESURRECTIONS = "etcd-register"
#: The most severe first. A history with several anomalies is named after its most severe one.
_BY_SEVERITY = (NEVER_WRITTEN, FAILED_WRITE, LOST_WRITE, RESURRECTED, STALE_READ)
#: The limit on the nodes (configurations) of the linearizability search that locates the first violation of one key.
CONFIGURATIONS_MAX = 50_000
#: If the invalid keys have more events than this on average, the verdict's counterexample is classified: a search is
#: too slow just to name the anomaly. The exception is a register that the verdict itself needed a search for.
_SEARCHED_EVENTS = 500
#: A key is searched at least so often, and then until so many events have been searched in all.
_SEARCHES_MIN, _RESEARCHED_EVENTS_MAX = 10, 1_000_000


@dataclass(frozen=True, slots=True)
class Anomaly:
    """A violation of one key.

    Attributes:
        name: the kind of anomaly.
        key: None if the model has a single object.
        index: `Op.index` of the completion that made the key's history impossible.
        label: a more precise phrase for the headline, such as "impossible cas" for a "lost write"; "" to use `name`.
            `name` itself must stay as it is, because stored results use it to recognize the same failure again.
        ignored: the observations without which this is the key's first violation; see `without_observations`.
        undone_delete: if a deleted key came back, the invocation index of its delete.
    """

    name: str
    key: Any
    index: int
    label: str = ""
    ignored: frozenset[int] = frozenset()
    undone_delete: int | None = None


def find_anomalies(
    ops: History | Sequence[Op],
    model: Model,
    *,
    configurations: int,
    load_end_ns: int | None = None,
    keys: Collection[str] | None = None,
) -> list[Anomaly]:
    """Classify the violations of each key; the most severe kind comes first, then the earliest violation.

    Args:
        ops: the history.
        model: the model that it must fit.
        configurations: the bound of the search for each key; a key that needs more is left out.
        load_end_ns: when the workload ended and the faults were healed; reads invoked later are final reads. If None,
            a read counts as final if it is the last operation on its key and returns the initial value.
        keys: search only these keys, written as in `Verdict.failing_keys`.
    """
    history = ops if isinstance(ops, History) else History.of(ops)
    return AnomalySearch(model, configurations, load_end_ns).run(history, keys)


@dataclass(slots=True)
class AnomalySearch:
    """Finds every kind of anomaly on each key. The first attributes are the arguments of `find_anomalies`.

    Attributes:
        is_thorough: ask the faster algorithms where the search reaches its bound, and spare as much of each atomic scan
            as possible, so that the rest can still show a torn one.
        explained: for each key of registers, the invocation indexes of the observations that its anomalies explain.
        undecided: the keys that may have further anomalies.
    """

    model: Model
    configurations: int
    load_end_ns: int | None = None
    is_thorough: bool = False
    explained: dict[Hashable, set[int]] = field(default_factory=dict)
    undecided: set[Hashable] = field(default_factory=set)

    def run(self, history: History, keys: Collection[str] | None) -> list[Anomaly]:
        """Return the anomalies of these keys, or of all, in the order of `find_anomalies`."""
        model = self.model
        has_scans = scans.has_scans(history, model)
        anomalies: list[Anomaly] = []
        if not isinstance(model, Register):
            parts = [history]
            if has_scans:
                parts = list(scans.projections(history, keys).values())
                model = scans.key_model(model)
            for part in parts:
                anomalies += self._of_objects(part, model, keys)
            return sorted(anomalies, key=_rank)

        # Atomic scans are spared where possible, so that the rest can still show a torn one.
        spared: set[int] = set()
        if self.is_thorough and has_scans and scans.declared_atomicity(history, model):
            spared = {op.index for op in history.lines if op.f == SCAN}
        by_key = scans.projections(history, keys)
        for key, projection in by_key.items():
            anomalies += self._of_register(key, projection, model, spared)

        # A stale read of one of two concurrent writes is possible by itself, and makes the other write look lost. So
        # losses are dropped if stale reads could explain them all.
        losses, others = [], []
        for anomaly in anomalies:
            if anomaly.name in (LOST_WRITE, RESURRECTED):
                losses.append(anomaly)
            else:
                others.append(anomaly)
        has_stale_read = any(anomaly.name == STALE_READ for anomaly in others)
        if has_stale_read and all(self._needs_a_read(loss, by_key[loss.key], model) for loss in losses):
            return sorted(others, key=_rank)
        return sorted(anomalies, key=_rank)

    def _needs_a_read(self, loss: Anomaly, history: History, model: Register) -> bool:
        """Whether a loss shows only through reads that may be stale. Any read proves that its value was written."""
        uncertain = {
            value for o in history.operations if o.ret is None for value in _values_written(o, model)
        }
        reads = _explained_by(STALE_READ, history, model, self.load_end_ns)
        ignored = loss.ignored | {o.invoke_index for o in reads if o.result not in uncertain}
        return not first_violations(
            without_observations(history, ignored), model, configurations=self.configurations
        )

    def _of_objects(self, history: History, model: Model, keys: Collection[str] | None) -> Iterator[Anomaly]:
        completions = self._first_violations(history, model, keys)
        yield from _classify(completions, history, model, self.load_end_ns)
        if not self.is_thorough:
            return
        # Leave out the reads that are like the wrong ones, and look again. A wrong read during the load says nothing
        # about the final reads, so those stay.
        indexes = set(completions.values())
        wrong_reads = {
            (o.key, o.f): o for o in history.operations if o.complete_index in indexes and o.f in READS
        }
        alike: set[int] = set()
        for operation in history.operations:
            wrong = wrong_reads.get((operation.key, operation.f))
            if wrong is None:
                continue
            if _follows_load(wrong, self.load_end_ns) or not _follows_load(operation, self.load_end_ns):
                alike.add(operation.invoke_index)
        if not alike:
            return
        ignored = frozenset(alike)
        rest = without_observations(history, ignored)
        for anomaly in _classify(self._first_violations(rest, model, keys), rest, model, self.load_end_ns):
            if anomaly.index not in indexes:
                yield replace(anomaly, ignored=ignored)

    def _of_register(
        self, key: Hashable, history: History, model: Register, spared: set[int]
    ) -> Iterator[Anomaly]:
        """`spared` has the scans. They lose only the values with which one of them is impossible."""
        ignored, names, rest = self.explained.setdefault(key, set()), set(), history
        for _ in range(max(_SEARCHES_MIN, _RESEARCHED_EVENTS_MAX // len(history))):
            found = _classify(self._first_violations(rest, model), history, model, self.load_end_ns)
            if not found:
                return
            anomaly = found[0]
            if anomaly.name not in names:
                names.add(anomaly.name)
                yield replace(anomaly, ignored=frozenset(ignored))
            failing = next(o for o in history.operations if o.complete_index == anomaly.index)
            alike = [failing, *_explained_by(anomaly.name, history, model, self.load_end_ns)]
            others = {o.invoke_index for o in alike} - spared - ignored
            ignored |= others or {o.invoke_index for o in alike if o.result == failing.result}
            rest = without_observations(history, ignored)
        self.undecided.add(key)

    def _first_violations(
        self, history: History, model: Model, keys: Collection[str] | None = None
    ) -> dict[Hashable, int]:
        found = first_violations(history, model, configurations=self.configurations, keys=keys)
        if self.is_thorough and isinstance(model, Register) and None in found.values():
            verdict = check_linearizable(history, model, budget=Budget(configurations=self.configurations))
            if verdict.valid == "valid":
                return {}
            found |= {one.key: one.index for one in classify_counterexample(verdict, history, model, None)}
        self.undecided.update(key for key, index in found.items() if index is None)
        return {key: index for key, index in found.items() if index is not None}


def _explained_by(
    name: str, history: History, model: Register, load_end_ns: int | None
) -> Iterator[Operation]:
    """Yield the operations of one key that could be impossible only because of this kind of anomaly."""
    operations = history.operations
    first_writes = {}  # for each value, the earliest call of an operation that writes it
    for operation in reversed(operations):
        for value in _values_written(operation, model):
            first_writes[value] = operation.call
    first_writes[model.start] = -1
    failed_values = {_failed_value(op) for op in history.lines if op.type == "fail"}

    loss = LOST_WRITE  # the name for a loss of the latest update so far
    for operation in operations:
        # The first operand is the value that a read returned, or that a cas expected.
        kind, *operands = model.register_code(operation) or ("",)
        is_written = False  # whether a write of that value was called before this operation returned
        if operands:
            is_written = first_writes.get(operands[0], math.inf) < (operation.ret or math.inf)

        names: tuple[str, ...] = ()
        if kind == "differs":  # a failed cas does not say which value it found
            names = (STALE_READ, NEVER_WRITTEN, FAILED_WRITE)
        elif kind == "cas":
            if is_written:
                names = (loss,)
            else:
                names = (LOST_WRITE, NEVER_WRITTEN, FAILED_WRITE)
        elif kind == "read" and is_written:  # only a final read proves a loss
            if _is_final(operation, operations[-1], model, load_end_ns):
                names = (loss,)
            else:
                names = (STALE_READ,)
        elif kind == "read":
            if operation.result in failed_values:
                names = (FAILED_WRITE,)
            else:
                names = (NEVER_WRITTEN,)
        if name in names:
            yield operation
        if kind in ("write", "cas") and model.name == _MODEL_NAMING_RESURRECTIONS:
            loss = RESURRECTED if operation.f == "delete" else LOST_WRITE


def anomalies_of(
    verdict: Verdict, history: History, model: Model, keys: Collection[str] | None
) -> list[Anomaly]:
    """Classify the violations of these keys of an invalid history.

    If the keys have too many events to search, classify only the violation in the verdict's counterexample. `keys` are
    written as in `Verdict.failing_keys`; None means all.
    """
    if scans.TORN_SCAN in verdict.anomaly_names:
        return classify_counterexample(verdict, history, model, None)
    if scans.has_scans(history, model):
        return find_anomalies(history, model, configurations=CONFIGURATIONS_MAX, keys=keys)
    excerpt = excerpt_of(history, keys or (), verdict)
    if excerpt is None:
        return []

    # Search the keys if that is cheap enough (see `_SEARCHED_EVENTS`), or if there is no counterexample to classify.
    key_count = len(keys) if keys else 1
    is_unsearched = verdict.algorithm == "zones" or not isinstance(model, Register)
    is_long = is_unsearched and len(excerpt.history) > _SEARCHED_EVENTS * key_count
    has_whole_keys = excerpt.readers is None  # the excerpt has every operation of these keys
    if has_whole_keys:
        if not is_long or verdict.failing_index is None:
            return find_anomalies(excerpt.history, model, configurations=CONFIGURATIONS_MAX, keys=keys)

    # `failing_index` is the invocation of the operation that the counterexample shows to be impossible.
    failing_completions = {}
    for operation in excerpt.history.operations:
        if operation.invoke_index == verdict.failing_index and operation.complete_index is not None:
            failing_completions[operation.key] = operation.complete_index
    anomalies = _classify(failing_completions, excerpt.history, model, None)
    if not has_whole_keys or not isinstance(model, Register):
        return anomalies
    if [anomaly.name for anomaly in anomalies] != [STALE_READ]:
        return anomalies

    # A stale read is the mildest anomaly, and may hide a worse one on its key. So drop the reads that may be stale.
    # A read that remains is nearly always a violation, and so worth a long search; a cas is not.
    part = excerpt.history
    if key_count > 1:
        (part, *_) = scans.projections(part, [show(anomalies[0].key, KEY_CHARS)]).values()
    ignored = {operation.invoke_index for operation in _explained_by(STALE_READ, part, model, None)}
    for operation in part.operations:
        if operation.f in READS and operation.invoke_index not in ignored:
            rest = without_observations(part, ignored)
            anomalies += find_anomalies(rest, model, configurations=CONFIGURATIONS_MAX)
            break
    return sorted(anomalies, key=_rank)


def classify_counterexample(
    verdict: Verdict, history: History, model: Model, load_end_ns: int | None
) -> list[Anomaly]:
    """Classify the violation in the verdict's counterexample; see `find_anomalies` for `load_end_ns`.

    The impossible operation is the one at `Verdict.failing_index`, or else the last one in the proof to complete.
    """
    if scans.TORN_SCAN in verdict.anomaly_names:
        ends = (op.complete_index for op in history.operations if op.invoke_index == verdict.failing_index)
        return [Anomaly(scans.TORN_SCAN, None, index) for index in ends if index is not None]
    if scans.has_scans(history, model):
        if not (projections := scans.projections(history, verdict.failing_keys[:1])):
            return []  # the violation spans the keys of a store
        (*_, history), model = projections.values(), scans.key_model(model)
    invoke_indexes = set(verdict.proof)
    if verdict.failing_index is not None:
        invoke_indexes = {verdict.failing_index}
    completed = [
        operation
        for operation in history.operations
        if operation.invoke_index in invoke_indexes and operation.ret is not None
    ]
    last = max(completed, key=lambda operation: operation.complete_index or 0, default=None)
    if last is None or last.complete_index is None:
        return []
    return _classify({last.key: last.complete_index}, history, model, load_end_ns)


def _classify(
    failing_completions: Mapping[Any, int], history: History, model: Model, load_end_ns: int | None
) -> list[Anomaly]:
    """Classify one violation for each key, given the index of the completion that made the key's history impossible."""
    by_completion = (
        {operation.complete_index: operation for operation in history.operations if operation.ret is not None}
        if failing_completions
        else {}
    )
    anomalies = []
    for key, index in failing_completions.items():
        failing = by_completion[index]
        label, delete = "", None
        if isinstance(model, Register):
            name = _register_anomaly(failing, history, model, load_end_ns)
            if name == LOST_WRITE and _expects_unwritten_value(failing, history, model):
                label = "impossible cas"
            elif name == LOST_WRITE and _undoes_unacknowledged_write(failing, history, model):
                label = UNDONE_WRITE
            elif name == LOST_WRITE or (name == STALE_READ and load_end_ns is None):
                delete = _undone_delete(failing, history, model)
            if delete is not None:
                label = RESURRECTED
                name = RESURRECTED if model.name == _MODEL_NAMING_RESURRECTIONS else name
        else:
            name = f"impossible {failing.f}"
            if read := _doomed_read(failing, history, model):
                label = f"impossible {read.f}"
            elif failing.f in READS and load_end_ns is not None:
                label = name
                name += IN_FINAL_STATE if _follows_load(failing, load_end_ns) else DURING_LOAD
        if failing.result == OUTSIDE_BOUNDS:
            label = OUT_OF_BOUNDS
        elif failing.result == REPEATED:
            label = "duplicated"
        anomalies.append(Anomaly(name, key, index, label, undone_delete=delete))
    return sorted(anomalies, key=_rank)


def _follows_load(operation: Operation, load_end_ns: int | None) -> bool:
    return load_end_ns is not None and (operation.call_ns or 0) > load_end_ns


def with_names(verdict: Verdict, anomalies: Sequence[Anomaly]) -> Verdict:
    """Return the verdict with these anomalies in its headline; without any, it keeps its own names."""
    names = tuple(dict.fromkeys(anomaly.label or anomaly.name for anomaly in anomalies))
    return replace(verdict, anomaly_names=names or verdict.anomaly_names)


def _doomed_read(failing: Operation, history: History, model: Model) -> Operation | None:
    """If the search blamed a write, return the next read of that key, which is the operation that is really impossible.

    A model never rejects an unconditional write (`Effect.BLIND`, `Effect.OVERWRITE`). But for append-only models, those
    with `reaches_of`, the search looks ahead (reduction R7 in `checkers.linear.search`), and stops at a write as soon
    as a later read can no longer be satisfied.
    """
    if reaches_of(model) is None or effect_of(model, failing) not in (Effect.BLIND, Effect.OVERWRITE):
        return None
    reads = (
        operation
        for operation in history.operations
        if operation.key == failing.key and effect_of(model, operation) is Effect.PURE
    )
    return next((read for read in reads if (read.ret or 0) > (failing.ret or 0)), None)


def _rank(anomaly: Anomaly) -> tuple[int, int]:
    severity = _BY_SEVERITY.index(anomaly.name) if anomaly.name in _BY_SEVERITY else len(_BY_SEVERITY)
    return severity, anomaly.index


def _register_anomaly(failing: Operation, history: History, model: Register, load_end_ns: int | None) -> str:
    """Return the name of the anomaly for a register's impossible read or cas, by the table in the module docstring."""
    if failing.f == "cas":
        # A cas that failed although the value matched has compared against a stale value.
        return LOST_WRITE if failing.status == "ok" else STALE_READ
    if failing.result not in _written_before(failing, history, model):
        return FAILED_WRITE if _has_failed_write(history, failing) else NEVER_WRITTEN
    last = next(operation for operation in reversed(history.operations) if operation.key == failing.key)
    return LOST_WRITE if _is_final(failing, last, model, load_end_ns) else STALE_READ


def _undone_delete(failing: Operation, history: History, model: Register) -> int | None:
    """If an operation found a value although the key's last update was a delete, return that delete's index."""
    match model.register_code(failing):
        case ("read" | "cas", value, *_) if value is not None:
            earlier = [
                o
                for o in history.operations
                if o.key == failing.key and o.ret is not None and o.ret < failing.call
            ]
            last_update = next((o for o in reversed(earlier) if _values_written(o, model)), None)
            return last_update.invoke_index if last_update and last_update.f == "delete" else None
    return None


def _undoes_unacknowledged_write(failing: Operation, history: History, model: Register) -> bool:
    """Whether an operation found a value that only writes of unknown outcome can have replaced."""
    code = model.register_code(failing)
    if code is None or failing.ret is None:
        return False
    writes = [
        o
        for o in history.operations
        if o.key == failing.key and o is not failing and o.call < failing.ret and _values_written(o, model)
    ]
    calls = [o.call for o in writes if code[1] in _values_written(o, model)]
    written_at = min(calls, default=-1)  # or else it is the initial value
    others = [o for o in writes if code[1] not in _values_written(o, model)]
    is_replaced = any(o.ret is not None and o.ret > written_at for o in others)
    return not is_replaced and any(o.ret is None for o in others)


def _is_final(read: Operation, last: Operation, model: Register, load_end_ns: int | None) -> bool:
    """Whether this is a final read, as `find_anomalies` defines it. `last` is the last operation on its key."""
    if load_end_ns is None:
        return read is last and read.result == model.start
    return read.call_ns is not None and read.call_ns > load_end_ns


def _values_written(operation: Operation, model: Register) -> tuple[Any, ...]:
    code = model.register_code(operation)  # such as ("write", value) or ("cas", expected, value)
    return code[-1:] if code is not None and code[0] in ("write", "cas") else ()


def _written_before(failing: Operation, history: History, model: Register) -> set[Any]:
    """Return the initial value, and the values of the key's other writes that began before `failing` completed."""
    assert failing.ret is not None, "a history becomes impossible at a completion"
    written = {model.start}
    for operation in history.operations:
        if operation.key == failing.key and operation is not failing and operation.call < failing.ret:
            written.update(_values_written(operation, model))
    return written


def _expects_unwritten_value(failing: Operation, history: History, model: Register) -> bool:
    """Whether a cas succeeded on a value that the key never held, so that no write was lost."""
    code = model.register_code(failing)
    return code is not None and code[0] == "cas" and code[1] not in _written_before(failing, history, model)


def _has_failed_write(history: History, read: Operation) -> bool:
    """Whether a write or cas of the value that was read had begun, and is reported as failed, perhaps only later."""
    events = iter(history.lines)
    earlier = list(takewhile(lambda op: op.index != read.complete_index or op.type == "invoke", events))
    running = {op.process for op in {op.process: op for op in earlier}.values() if op.type == "invoke"}
    running.discard(read.process)
    for op in takewhile(lambda _: running, events):
        if op.process in running:
            running.remove(op.process)
            earlier.append(op)
    return any(
        op.type == "fail" and (freeze(op.key), _failed_value(op)) == (read.key, read.result) for op in earlier
    )


def _failed_value(op: Op) -> Hashable:
    value = freeze(op.value)
    return value[-1] if op.f == "cas" and isinstance(value, tuple) else value
