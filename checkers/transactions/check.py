"""The transaction checker's entry points, shared by lists and registers.

Anomalies of individual reads are found first. Then a search decides whether any order of each key's writes (its
*versions*) satisfies the requested models. If no order does, the offending transactions are rechecked to find the
weakest models that they violate. If some order does, the history is also checked against the strongest model, and any
anomalies of that check are reported in a note, as permitted. Such work cannot change the verdict, so it gets few steps.

Each model maps to a `Level`, which has a `kind` (the dependency cycles that it forbids) and a `time_order` (whether
process order, or real time too, adds edges). The ``causal`` model is checked as `causal.BASE`, a weaker model that has
a level, followed by a separate check in `checkers.transactions.causal`.

An anomaly is *ruled out* if a requested model prohibits it and the option ``allow`` does not name it. Of the anomalies
that are found, those that are ruled out are *forbidden*, and the rest are *permitted*.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Protocol

from splitbrain.checkers.budget import OverBudget
from splitbrain.checkers.compiled.arrays import indexes_of
from splitbrain.checkers.compiled.passes import NO_TIME_ORDER, OK, PROCESS_ORDER, REAL_TIME_ORDER
from splitbrain.checkers.history import CheckerCallError, History, collector_paused
from splitbrain.checkers.history.calls import unknown_form
from splitbrain.checkers.history.events import prefers_columns
from splitbrain.checkers.transactions import (
    EVIDENCE_LINES,
    Anomalies,
    Anomaly,
    Transaction,
    TransactionHistory,
    causal,
    transactions_of,
    without_retried,
)
from splitbrain.checkers.transactions.columns import Columns, columns_of
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.events import from_events
from splitbrain.checkers.transactions.graph import PROCESS, REALTIME, RW, WW
from splitbrain.checkers.transactions.isolation import (
    CYCLES,
    SUFFIXES,
    anomalies_named,
    canonical,
    forbids,
    models_in,
    violated,
)
from splitbrain.checkers.transactions.parts import TWO_CYCLE_KINDS, CycleKind, LimitReached, Meter
from splitbrain.checkers.transactions.versions import Versions, versions_of
from splitbrain.checkers.transactions.violations import (
    FURTHER_STEPS,
    PART_MAX,
    STEPS_MAX,
    Level,
    UndecidedTransactions,
    Violation,
    is_short,
    is_weak,
    is_whole_sample,
    sampled_violations,
    violation_among,
    violations,
)
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.note import Note
from splitbrain.checkers.verdict.words import definitions

if TYPE_CHECKING:
    from splitbrain.checkers.verdict.figures import Figure

#: The kind of cycle that each model forbids.
_KINDS = {
    "read-uncommitted": CycleKind.UNCOMMITTED,
    "read-committed": CycleKind.COMMITTED,
    "monotonic-atomic-view": CycleKind.MONOTONIC,
    "read-atomic": CycleKind.ATOMIC,
    "cursor-stability": CycleKind.CURSOR,
    "consistent-view": CycleKind.VIEW,
    "parallel-snapshot-isolation": CycleKind.VIEW,
    "snapshot-isolation": CycleKind.SNAPSHOT,
    "repeatable-read": CycleKind.SERIAL,
    "serializable": CycleKind.SERIAL,
}
#: The name of the anomaly for each kind of cycle.
_ANOMALY_NAMES = {
    CycleKind.UNCOMMITTED: "G0",
    CycleKind.COMMITTED: "G1c",
    CycleKind.MONOTONIC: "OTV",
    CycleKind.ATOMIC: "fractured-read",
    CycleKind.CURSOR: "lost-update",
    CycleKind.VIEW: "G-single",
    CycleKind.SNAPSHOT: "G-nonadjacent",
    CycleKind.SERIAL: "G2-item",
}
_STRONGEST = Level(CycleKind.SERIAL, REAL_TIME_ORDER)
_EXPLAINED_MAX = 20  # further violations are only counted
_EXPLANATION_STEPS = 3_000_000  # for all explanations together; none is begun after `FURTHER_STEPS` of them
_CUT_SHORT = "the list of anomalies may be incomplete, because the search for further ones was cut short"


def level_of(model: str) -> Level:
    """Return the level that describes which cycles a model forbids.

    >>> level_of("strong-session-snapshot-isolation")
    Level(kind=<CycleKind.SNAPSHOT: 6>, time_order=1)
    """
    name = canonical(model)
    for prefix, time_order in (("strong-session-", PROCESS_ORDER), ("strong-", REAL_TIME_ORDER)):
        if name.startswith(prefix):
            return Level(_KINDS[name.removeprefix(prefix)], time_order)
    return Level(_KINDS[name], NO_TIME_ORDER)


class DataType(Protocol):
    """The part of the check that depends on the data type; see `checkers.transactions.list_append.Lists`."""

    write: str  # the name of the micro-operation that writes: "append" or "w"

    def __init__(
        self, transactions: Sequence[Transaction], versions: Versions, findings: Anomalies
    ) -> None: ...

    def check_reads(self, txn_number: int) -> None:
        """Record the anomalies in the reads of the transaction with this number."""

    def check_keys(self) -> None:
        """Record the anomalies that concern a whole key."""

    def reason(self, edge: Edge, earlier: str, later: str) -> str:
        """Explain a dependency, given the names of its two transactions."""


def check_transactions(
    history: History,
    model: str,
    checker: str,
    data: type[DataType],
    allow: str = "",
    seconds: float = math.inf,
) -> Verdict:
    """Check a history of transactions against one or more consistency models.

    Args:
        history: the history to check.
        model: one of `checkers.transactions.isolation`; several are joined by ``+``.
        checker: the name of the checker, for the verdict.
        data: the data type, lists or registers.
        allow: anomalies to permit, joined by ``+``.
        seconds: CPU time after which the search for an order of versions gives up.

    Raises:
        HistoryError: an operation is not a transaction of that type.
        ValueError: there is no such model.
    """
    model_names = models_in(model)
    searched_models = [causal.BASE if name == causal.MODEL else name for name in model_names]
    allowed = anomalies_named(filter(None, allow.split("+")))
    if allowed and causal.MODEL in model_names:
        raise CheckerCallError(
            "the option allow cannot be combined with the model causal: remove one of them"
        )
    for name in searched_models:
        forbids(name)  # raises for an unknown model
    has_real_time = _has_real_time(history)
    levels = list(map(level_of, searched_models))
    if not has_real_time and any(level.time_order == REAL_TIME_ORDER for level in levels):
        joined = " and ".join(model_names)
        cause = f"{joined} needs real-time order, which Plume's format does not record: choose a strong-session model"
        return Verdict(valid="unknown", code="no-real-time", checker=checker, model=joined, cause=cause)
    with collector_paused():
        loaded = _load(history, data.write)
        if isinstance(loaded, Verdict):
            return replace(
                loaded,
                checker=checker,
                model=" and ".join(model_names) if causal.MODEL in model_names else model,
            )
        transactions, versions = loaded
        # Without real time, a serial order is slow to find, and the weak levels do not need one.
        if has_real_time or not all(map(is_weak, levels)):
            versions.guess_order()
        # For registers, the causal check finds all cycles that the search under its base model would find.
        needs_cycle_search = model_names != [causal.MODEL] or versions.lists
        # The notes on permitted anomalies come from a check of the strongest model, which needs real time.
        verdict = _Check(transactions, versions, searched_models, checker, data, cache={}).verdict(
            notes=has_real_time, allowed=allowed, seconds=seconds, searches=needs_cycle_search
        )
        if causal.MODEL not in model_names:
            return verdict
        # Name the model that the user asked for, and run its own check if the base model is satisfied.
        notes = tuple(note.replace(causal.BASE, causal.MODEL) for note in verdict.notes)
        verdict = replace(verdict, model=" and ".join(model_names), notes=notes)
        if verdict.valid != "valid" or causal.is_consistent(versions):
            return verdict
        return causal.with_causality(verdict, history)


def check_models(
    history: History,
    models: Sequence[str],
    checker: str,
    data: type[DataType],
    *,
    notes: bool = True,
    allowed: frozenset[str] = frozenset(),
    seconds: float = math.inf,
    searches: bool = True,
) -> list[Verdict]:
    """Return the verdict of `check_transactions` for each model, reading the history only once.

    Without `notes`, permitted anomalies are not reported. Without `searches`, cycles are not searched for, and only
    individual reads are checked. `allowed` holds the names of anomalies to permit.
    """
    for model in models:
        for name in models_in(model):
            forbids(name)  # raises for an unknown model
    with collector_paused():
        loaded = _load(history, data.write)
        if isinstance(loaded, Verdict):
            return [replace(loaded, checker=checker, model=model) for model in models]
        transactions, versions = loaded
        versions.guess_order()
        cache: _ViolationCache = {}
        return [
            _Check(
                transactions,
                # A check corrects the guessed order in place, so all but the last need a copy.
                versions.copy() if number < len(models) else versions,
                models_in(model),
                checker,
                data,
                cache,
            ).verdict(notes=notes, allowed=allowed, seconds=seconds, searches=searches)
            for number, model in enumerate(models, 1)
        ]


def _has_real_time(history: History) -> bool:
    """Whether the history orders operations across processes. The file format of the checker Plume does not."""
    return history.format != "plume"


def _load(history: History, write: str) -> tuple[Sequence[Transaction], Versions] | Verdict:
    """Return the transactions and their versions, or the verdict if they cannot be checked."""
    # The fast path encodes the events directly. It gives None for an unusual history.
    loaded_fast = (
        from_events(history, write)
        if prefers_columns(history) and not isinstance(history, TransactionHistory)
        else None
    )
    loaded = loaded_fast or _load_from_objects(history, write)
    if isinstance(loaded, Verdict):
        return loaded
    transactions, columns = loaded
    versions = versions_of(columns, lists=write == "append")
    versions.initial, versions.has_real_time = history.initial, _has_real_time(history)
    return transactions, versions


def _load_from_objects(history: History, write: str) -> tuple[Sequence[Transaction], Columns] | Verdict:
    """Encode the history as columns by way of `Transaction` objects, or return an unknown verdict."""
    transactions = transactions_of(history)
    # Reject list reads that are not lists. A history with register writes is left for `columns_of` to reject.
    if write == "append" and not any(f == "w" for transaction in transactions for f, _, _ in transaction.ops):
        for transaction in transactions:
            if transaction.committed and any(
                f == "r" and not isinstance(v, list | tuple | None) for f, _, v in transaction.ops
            ):
                raise unknown_form(transaction.call, "reads that return a list or null")
    columns = columns_of(transactions, write, history.initial)
    if isinstance(columns, str):  # an error message; the cause may be a retry that repeated a value
        transactions = without_retried(transactions)
        columns = columns_of(transactions, write, history.initial)
    if isinstance(columns, str):
        return Verdict(valid="unknown", code="unsuitable-check", operations=len(transactions), cause=columns)
    return transactions, columns


#: A cache of `violation_among`, by transactions and level.
_ViolationCache = dict[tuple[tuple[int, ...], Level], Violation | None]


class _Check:
    """One check of a history against some models: it collects anomalies in `findings`, and forms the verdict."""

    def __init__(
        self,
        transactions: Sequence[Transaction],
        versions: Versions,
        models: Sequence[str],
        checker: str,
        data: type[DataType],
        cache: _ViolationCache,
    ) -> None:
        self.cache = cache
        self.transactions = transactions
        self.versions = versions
        self.models = models
        self.checker = checker
        self.findings = Anomalies()
        self.data = data(transactions, versions, self.findings)
        self.meter = Meter(STEPS_MAX)

    def verdict(
        self,
        *,
        notes: bool = True,
        allowed: frozenset[str] = frozenset(),
        seconds: float = math.inf,
        searches: bool = True,
    ) -> Verdict:
        """Check single reads, and then cycles. The options are those of `check_models`."""
        self.meter.deadline_s = time.process_time() + seconds
        # Loading flagged the transactions with an anomalous read. The data type now names and describes each anomaly.
        anomalous = indexes_of(self.versions.anomalous, 1)
        for index in anomalous:
            self.data.check_reads(index)
        if anomalous:
            self.data.check_keys()
        ruled_out = frozenset[str]().union(*map(forbids, self.models)) - allowed
        try:
            return self._verdict_by_cycles(ruled_out, allowed, notes=notes, searches=searches)
        except OverBudget as error:  # an anomaly that was already found still proves the history invalid
            if not (forbidden := self._forbidden(ruled_out)):
                raise
            verdict = self._build_verdict(forbidden, None, ruled_out, allowed)
            note = f"the list of anomalies may be incomplete, because the check {error}"
            return replace(verdict, notes=(*verdict.notes, note))

    def _forbidden(self, ruled_out: frozenset[str]) -> dict[str, list[Anomaly]]:
        """Return the anomalies found so far that the models rule out."""
        return {name: examples for name, examples in self.findings.examples.items() if name in ruled_out}

    def _verdict_by_cycles(
        self, ruled_out: frozenset[str], allowed: frozenset[str], *, notes: bool, searches: bool
    ) -> Verdict:
        """Search for the cycles that each model forbids, and build the verdict."""
        levels = dict.fromkeys(map(level_of, self.models if searches else ()))
        undecided: UndecidedTransactions | None = None
        if any(name.startswith(CYCLES) for name in allowed):
            return self._verdict_allowing_cycles(ruled_out, allowed)
        for level in levels:
            try:
                self._record_violations(violations(self.versions, level, self.meter), ruled_out)
            except UndecidedTransactions as limit_reached:
                undecided = limit_reached
        forbidden = self._forbidden(ruled_out)
        if notes and searches and not forbidden and _STRONGEST not in levels:
            self._record_permitted()
        return self._build_verdict(forbidden, undecided, ruled_out, allowed)

    def _verdict_allowing_cycles(self, ruled_out: frozenset[str], allowed: frozenset[str]) -> Verdict:
        """Check every level that is still ruled out, the weakest first.

        The cycles of a level include those of weaker levels, and the search stops at the first that it finds. So if a
        level is violated only by cycles that the user allowed, those may hide a forbidden one: the verdict is unknown.
        """
        levels = [Level(kind, time_order) for kind in CycleKind for time_order in range(len(SUFFIXES))]
        undecided: UndecidedTransactions | None = None
        maybe_hidden_anomaly = ""  # the anomaly of the first level that is violated, if any
        for level in levels:
            name = _ANOMALY_NAMES[level.kind] + SUFFIXES[level.time_order]
            if name not in ruled_out or not ruled_out.isdisjoint(self.findings.examples):
                continue  # the level is not required, or the history is already known to be invalid
            try:
                found = violations(self.versions, level, self.meter)
            except UndecidedTransactions as limit_reached:
                undecided = limit_reached
                continue
            self._record_violations(found, ruled_out=frozenset())  # at the weakest levels only
            if found and not maybe_hidden_anomaly:
                maybe_hidden_anomaly = name
        forbidden = self._forbidden(ruled_out)
        if not forbidden and not maybe_hidden_anomaly:
            self._record_permitted()
        verdict = self._build_verdict(forbidden, undecided, ruled_out, allowed)
        if verdict.valid != "valid" or not maybe_hidden_anomaly:
            return verdict
        cause = (
            f"the cycles that you allowed are special cases of {maybe_hidden_anomaly} and may hide other cases; allow "
            f"{maybe_hidden_anomaly} too, or choose a weaker model"
        )
        return replace(verdict, valid="unknown", code="unsuitable-check", cause=cause)

    def _record_permitted(self) -> None:
        """Record some of the anomalies that only stronger models forbid."""
        versions = self.versions
        meter = Meter(FURTHER_STEPS, self.meter.deadline_s)
        found: list[Violation] = []
        if is_short(versions):
            try:
                found = violations(versions, _STRONGEST, meter)
            except UndecidedTransactions:
                meter.is_cut_short = True
        elif versions.misplaced_count or versions.late_count:  # no strictly serial order was found
            found = sampled_violations(versions, _STRONGEST, meter)
            meter.is_cut_short = not is_whole_sample(versions, found)
        self.meter.is_cut_short |= meter.is_cut_short
        self._record_violations(found, frozenset())

    def _record_violations(self, found: Sequence[Violation], ruled_out: frozenset[str]) -> None:
        """Record each violation as anomalies of the weakest levels that its transactions violate.

        If `ruled_out` is not empty but has none of those anomalies, the violation is also recorded at its original
        level, so that the verdict shows something that the requested model forbids.
        """
        meter = Meter(_EXPLANATION_STEPS, self.meter.deadline_s)
        for number, violation in enumerate(found):
            is_spent = _EXPLANATION_STEPS - meter.steps_left > FURTHER_STEPS
            if is_spent:
                self.meter.is_cut_short = True
            if is_spent or number >= _EXPLAINED_MAX:
                name = self._name(violation)
                self.findings.counts[name] = self.findings.counts.get(name, 0) + 1
                continue
            from splitbrain.checkers.transactions.cycle_report import cycle_anomaly  # noqa: PLC0415 - imports the drawing code

            weakest = list(self._weakest(violation, meter))
            if ruled_out and not any(self._name(weak_violation) in ruled_out for weak_violation in weakest):
                weakest.append(violation)
            keys = self.versions.columns.keys
            for weak_violation in weakest:
                name = self._name(weak_violation)
                anomaly = cycle_anomaly(name, weak_violation.proof, self.transactions, self.data.reason, keys)
                self.findings.note(
                    replace(anomaly, proof=(*anomaly.proof, *self._order_readers(weak_violation)))
                )

    def _order_readers(self, violation: Violation) -> list[int]:
        """Return the invocation indexes of the reads that show the order of the appends in a violation's cycles."""
        longest = self.versions.longest
        keys = {edge.key for step in violation.proof for edge in step.cycle if edge.kind == WW}
        readers = {longest[key] for key in keys} - {-1} if len(longest) else set()
        return [self.transactions[reader].call.invoke.index for reader in sorted(readers)]

    def _weakest(self, violation: Violation, meter: Meter) -> Iterable[Violation]:
        """Recheck the transactions of a violation, and return their violations of the weakest levels."""
        if len(violation.members) > PART_MAX // 2:  # too many to search again at every level
            return [replace(violation, level=_level_of_cycle(violation))]
        weakest: list[Violation] = []
        for time_order in range(violation.level.time_order + 1):
            for kind in CycleKind:
                level = Level(kind, time_order)
                if kind > violation.level.kind or any(_implies(weaker.level, level) for weaker in weakest):
                    continue
                cache_key = (tuple(violation.members), level)
                if cache_key not in self.cache:
                    try:
                        self.cache[cache_key] = violation_among(
                            self.versions, level, violation.members, meter
                        )
                    except LimitReached:
                        continue
                weak_violation = self.cache[cache_key]
                if weak_violation is not None:
                    weakest.append(weak_violation)
        return weakest or [violation]

    def _name(self, violation: Violation) -> str:
        level = violation.level
        if level.kind == CycleKind.UNCOMMITTED and not self.versions.lists:
            return "cyclic-versions"
        return _ANOMALY_NAMES[level.kind] + SUFFIXES[level.time_order]

    def _build_verdict(
        self,
        forbidden: dict[str, list[Anomaly]],
        undecided: UndecidedTransactions | None,
        ruled_out: frozenset[str],
        allowed: frozenset[str],
    ) -> Verdict:
        """Build the verdict from the findings.

        Args:
            forbidden: the examples of each anomaly that was found and is ruled out.
            undecided: the transactions on which the search gave up, if it did.
            ruled_out: the names of all anomalies that make the history invalid.
            allowed: the names of the anomalies that the option ``allow`` permits.
        """
        permitted = [name for name in self.findings.examples if name not in ruled_out]
        model_names = " and ".join(self.models)
        # For each source of permission: one note that lists its anomalies, then the definitions of the first three.
        notes = [
            note
            for permitted_by, found in (
                (model_names, [name for name in permitted if name not in allowed]),
                ("the allow option", [name for name in permitted if name in allowed]),
            )
            if found
            for note in (
                Note(
                    f"anomalies that were found, but are permitted by {permitted_by}: {_quoted(found)}",
                    code="permitted",
                ),
                *(f"definition of {entry}" for entry in definitions(self.checker, found[:3], quote='"')),
            )
        ]
        if self.meter.is_cut_short:
            notes.append(_CUT_SHORT)
        key_count = len(self.versions.columns.keys)
        common_fields: dict[str, Any] = {
            "checker": self.checker,
            "model": model_names,
            "algorithm": "dependency graph",
            "operations": len(self.transactions),
            "keys": key_count,
            "notes": tuple(notes),
            "anomalies": dict(sorted(self.findings.counts.items())),
        }
        if forbidden:
            weakest_models, stronger_models = violated(self.findings.examples)
            at = sorted({anomaly.at for found in forbidden.values() for anomaly in found})
            lines, figure = _evidence(forbidden, self.findings.counts, weakest_models)
            main_example = _simplest(min(forbidden.values(), key=lambda found: len(found[0].lines)))
            return Verdict(
                valid="invalid",
                proof=(*main_example.proof, main_example.at),
                reason=main_example.summary or main_example.lines[0].rstrip(":"),
                at=tuple(at),
                evidence=lines,
                violated=weakest_models,
                also_violated=stronger_models,
                figure=figure,
                **common_fields,
            )
        if undecided is not None:
            return Verdict(valid="unknown", code="over-budget", cause=self._cause(undecided), **common_fields)
        committed = OK in self.versions.columns.status
        if not committed or not key_count:
            cause = "no transaction touched a key" if committed else "no transaction was committed"
            return Verdict(
                valid="unknown",
                code="nothing-to-check",
                cause=f"{cause}: there is nothing to check",
                **common_fields,
            )
        return Verdict(valid="valid", **common_fields)

    def _cause(self, undecided: UndecidedTransactions) -> str:
        """Explain why the search gave up, for an unknown verdict."""
        if time.process_time() > self.meter.deadline_s:
            return (
                "the search for a valid order of the writes ran out of time; raise the limit with --seconds"
            )
        spans = [self.transactions[index].call.span for index in undecided.members[:3]]
        more = ", ..." if len(undecided.members) > 3 else ""
        subject = (
            f"{len(undecided.members)} transactions ({', '.join(spans)}{more})" if spans else "the history"
        )
        return (
            "the search reached its limit before it could decide whether any order of the writes "
            f"explains {subject}; check fewer transactions, or use a weaker model"
        )


def _level_of_cycle(violation: Violation) -> Level:
    """Return the weakest level that forbids the violation's cycle, judging by the kinds of its edges.

    The result is never stronger than the violation's own level. A proof of several cycles keeps that level.
    """
    if len(violation.proof) > 1:
        return violation.level
    weakest = _level_from_edges(violation)
    return weakest if weakest.kind <= violation.level.kind else violation.level


def _level_from_edges(violation: Violation) -> Level:
    kinds = [edge.kind for edge in violation.proof[0].cycle]
    time_order = (
        REAL_TIME_ORDER if REALTIME in kinds else PROCESS_ORDER if PROCESS in kinds else NO_TIME_ORDER
    )
    rw_count = kinds.count(RW)
    if rw_count < 2:
        return Level(CycleKind.VIEW if rw_count else CycleKind.COMMITTED, time_order)
    is_nonadjacent = all(
        {kind, following} != {RW} for kind, following in zip(kinds, kinds[1:] + kinds[:1], strict=True)
    )
    return Level(CycleKind.SNAPSHOT if is_nonadjacent else CycleKind.SERIAL, time_order)


def _implies(weaker: Level, level: Level) -> bool:
    """Whether a violation of `weaker` implies one of `level`, which then need not be reported."""
    if weaker.time_order > level.time_order or weaker.kind > level.kind:
        return False
    # The kinds that forbid two-cycles are not a chain: each implies only itself, except that MONOTONIC implies ATOMIC.
    if weaker.kind == CycleKind.MONOTONIC:
        return level.kind <= CycleKind.ATOMIC
    return weaker.kind not in TWO_CYCLE_KINDS or weaker.kind == level.kind


def _evidence(
    forbidden: dict[str, list[Anomaly]], counts: dict[str, int], weakest: Sequence[str]
) -> tuple[tuple[str, ...], Figure | None]:
    """Return the evidence of an invalid verdict, and the figure of the first cycle in it.

    The evidence names the weakest violated models, and shows the simplest example of as many anomalies as fit.
    """
    figure = None
    totals = ", ".join(f"{name} ({counts[name]})" for name in sorted(forbidden))
    models = "model" if len(weakest) == 1 else "models"
    lines = [f"anomalies found: {totals}; weakest consistency {models} violated: {', '.join(weakest)}"]
    shown_as: dict[tuple[str, ...], str] = {}  # for the lines of an example, the first anomaly that used it
    for name, examples in sorted(forbidden.items(), key=lambda item: len(item[1][0].lines)):
        example = _simplest(examples)
        example_lines = [f"{name}: {example.lines[0]}", *(f"  {line}" for line in example.lines[1:])]
        if example.lines in shown_as:
            example_lines = [
                f"{name}: the {shown_as[example.lines]} example above is also an example of {name}"
            ]
        shown_as.setdefault(example.lines, name)
        if len(lines) + len(example_lines) <= EVIDENCE_LINES or len(lines) == 1:
            lines += example_lines[: EVIDENCE_LINES - len(lines)]
            figure = figure or example.figure
    return tuple(lines), figure


def _simplest(examples: Sequence[Anomaly]) -> Anomaly:
    return min(examples, key=lambda example: (len(example.lines), example.at))


def _quoted(names: Sequence[str]) -> str:
    return ", ".join(f'"{name}"' for name in names)
