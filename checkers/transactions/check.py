"""The transaction checker's entry points, shared by lists and registers.

Anomalies of individual reads are found first. Then a search decides whether any version order satisfies the requested
models. If none does, the offending transactions are rechecked to find the weakest models that they violate. If one
does, the strongest model is checked too, and its anomalies are reported in a note as permitted.

Each model maps to a `Level`: the kind of dependency cycle that it forbids, and whether process order (`extra` 1) or
also real time (`extra` 2) adds edges.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Protocol

from splitbrain.checkers.budget import OverBudget
from splitbrain.checkers.compiled.arrays import indexes_of
from splitbrain.checkers.compiled.passes import OK
from splitbrain.checkers.history import CheckerCallError, History, collector_paused
from splitbrain.checkers.history.calls import unknown_form
from splitbrain.checkers.history.events import prefers_columns
from splitbrain.checkers.transactions import (
    EVIDENCE_LINES,
    Anomalies,
    Anomaly,
    Transaction,
    causal,
    transactions_of,
    without_retried,
)
from splitbrain.checkers.transactions.columns import Columns, columns_of
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.events import from_events
from splitbrain.checkers.transactions.graph import PROCESS, REALTIME, RW
from splitbrain.checkers.transactions.isolation import (
    CYCLES,
    SUFFIXES,
    anomalies_named,
    canonical,
    forbids,
    models_in,
    violated,
)
from splitbrain.checkers.transactions.parts import PAIRS, Kind, Meter, Undecided
from splitbrain.checkers.transactions.versions import Versions, versions_of
from splitbrain.checkers.transactions.violations import (
    PART_MAX,
    STEPS_MAX,
    Level,
    NotDecided,
    Violation,
    broken_at,
    is_weak,
    violations,
)
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.words import definitions

if TYPE_CHECKING:
    from splitbrain.checkers.verdict.drawing import Figure

#: The kind of cycle that each model forbids.
_KINDS = {
    "read-uncommitted": Kind.UNCOMMITTED,
    "read-committed": Kind.COMMITTED,
    "monotonic-atomic-view": Kind.MONOTONIC,
    "read-atomic": Kind.ATOMIC,
    "cursor-stability": Kind.CURSOR,
    "consistent-view": Kind.VIEW,
    "parallel-snapshot-isolation": Kind.VIEW,
    "snapshot-isolation": Kind.SNAPSHOT,
    "repeatable-read": Kind.SERIAL,
    "serializable": Kind.SERIAL,
}
#: The name of the anomaly for each kind of cycle.
_ANOMALY_NAMES = {
    Kind.UNCOMMITTED: "G0",
    Kind.COMMITTED: "G1c",
    Kind.MONOTONIC: "OTV",
    Kind.ATOMIC: "fractured-read",
    Kind.CURSOR: "lost-update",
    Kind.VIEW: "G-single",
    Kind.SNAPSHOT: "G-nonadjacent",
    Kind.SERIAL: "G2-item",
}
_STRONGEST = Level(Kind.SERIAL, 2)
_EXPLAINED_MAX = 20  # further violations are only counted


def level_of(model: str) -> Level:
    """Return the level that describes which cycles a model forbids.

    >>> level_of("strong-session-snapshot-isolation")
    Level(kind=<Kind.SNAPSHOT: 6>, extra=1)
    """
    name = canonical(model)
    for prefix, extra in (("strong-session-", 1), ("strong-", 2)):
        if name.startswith(prefix):
            return Level(_KINDS[name.removeprefix(prefix)], extra)
    return Level(_KINDS[name], 0)


class Data(Protocol):
    """The part of the check that depends on the data type; see `checkers.transactions.list_append.Lists`."""

    write: str

    def __init__(
        self, transactions: Sequence[Transaction], versions: Versions, findings: Anomalies
    ) -> None: ...

    def check_reads(self, place: int) -> None:
        """Record the anomalies in the reads of the transaction with this number."""

    def check_keys(self) -> None:
        """Record the anomalies that concern a whole key."""

    def reason(self, edge: Edge, earlier: str, later: str) -> str:
        """Explain a dependency, given the names of its two transactions."""


def check_transactions(
    history: History, model: str, checker: str, data: type[Data], allow: str = "", seconds: float = math.inf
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
    names = models_in(model)
    bases = [causal.BASE if name == causal.MODEL else name for name in names]
    allowed = anomalies_named(filter(None, allow.split("+")))
    if allowed and causal.MODEL in names:
        raise CheckerCallError(
            "the option allow cannot be combined with the model causal: remove one of them"
        )
    for name in bases:
        forbids(name)
    has_real_time = _has_real_time(history)
    levels = list(map(level_of, bases))
    if not has_real_time and any(level.extra == 2 for level in levels):
        joined = " and ".join(names)
        cause = f"{joined} needs real-time order, which Plume's format does not record: choose a strong-session model"
        return Verdict(valid="unknown", checker=checker, model=joined, cause=cause)
    with collector_paused():
        loaded = _load(history, data.write)
        if isinstance(loaded, Verdict):
            return replace(
                loaded, checker=checker, model=" and ".join(names) if causal.MODEL in names else model
            )
        transactions, versions = loaded
        # Without real time, a serial order is slow to find.
        if has_real_time or not all(map(is_weak, levels)):
            versions.guess_order()
        searches = names != [causal.MODEL] or versions.lists
        verdict = _Check(transactions, versions, bases, checker, data, {}).verdict(
            notes=has_real_time, allowed=allowed, seconds=seconds, searches=searches
        )
        if causal.MODEL not in names:
            return verdict
        notes = tuple(note.replace(causal.BASE, causal.MODEL) for note in verdict.notes)
        verdict = replace(verdict, model=" and ".join(names), notes=notes)
        if verdict.valid != "valid" or causal.is_consistent(versions):
            return verdict
        return causal.with_causality(verdict, history)


def check_models(
    history: History,
    models: Sequence[str],
    checker: str,
    data: type[Data],
    *,
    notes: bool = True,
    allowed: frozenset[str] = frozenset(),
    seconds: float = math.inf,
    searches: bool = True,
) -> list[Verdict]:
    """Return the verdict of `check_transactions` for each model, reading the history only once.

    Without `notes`, permitted anomalies are not reported. Without `searches`, only single reads are checked.
    """
    for model in models:
        for name in models_in(model):
            forbids(name)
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
                versions.copy() if number < len(models) else versions,
                models_in(model),
                checker,
                data,
                cache,
            ).verdict(notes=notes, allowed=allowed, seconds=seconds, searches=searches)
            for number, model in enumerate(models, 1)
        ]


def _has_real_time(history: History) -> bool:
    return history.format != "plume"


def _load(history: History, write: str) -> tuple[Sequence[Transaction], Versions] | Verdict:
    """Return the transactions and their versions, or the verdict if they cannot be checked."""
    from_columns = from_events(history, write) if prefers_columns(history) else None
    loaded = from_columns or _load_from_objects(history, write)
    if isinstance(loaded, Verdict):
        return loaded
    versions = versions_of(loaded[1], lists=write == "append")
    versions.initial, versions.has_real_time = history.initial, _has_real_time(history)
    return loaded[0], versions


def _load_from_objects(history: History, write: str) -> tuple[Sequence[Transaction], Columns] | Verdict:
    """Encode the history as columns by way of `Transaction` objects, or return an unknown verdict."""
    transactions = transactions_of(history)
    if write == "append" and not any(f == "w" for transaction in transactions for f, _, _ in transaction.ops):
        for transaction in transactions:
            if transaction.committed and any(
                f == "r" and not isinstance(v, list | tuple | None) for f, _, v in transaction.ops
            ):
                raise unknown_form(transaction.call, "reads that return a list or null")
    columns = columns_of(transactions, write, history.initial)
    if isinstance(columns, str):  # a retry may have repeated a value
        transactions = without_retried(transactions)
        columns = columns_of(transactions, write, history.initial)
    if isinstance(columns, str):
        return Verdict(valid="unknown", operations=len(transactions), cause=columns)
    return transactions, columns


#: A cache of `broken_at`, by transactions and level.
_ViolationCache = dict[tuple[tuple[int, ...], Level], Violation | None]


class _Check:
    """One check of a history against some models: it collects anomalies in `findings`, and forms the verdict."""

    def __init__(
        self,
        transactions: Sequence[Transaction],
        versions: Versions,
        models: Sequence[str],
        checker: str,
        data: type[Data],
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
        """Check single reads, and then cycles."""
        self.meter.deadline_s = time.process_time() + seconds
        anomalous = indexes_of(self.versions.anomalous, 1)
        for index in anomalous:
            self.data.check_reads(index)
        if anomalous:
            self.data.check_keys()
        ruled_out = frozenset[str]().union(*map(forbids, self.models)) - allowed
        try:
            return self._verdict_by_cycles(ruled_out, allowed, notes=notes, searches=searches)
        except OverBudget as error:
            if not (bad := self._forbidden(ruled_out)):
                raise
            verdict = self._build_verdict(bad, None, ruled_out, allowed)
            note = f"the list of anomalies may be incomplete, because the check {error}"
            return replace(verdict, notes=(*verdict.notes, note))

    def _forbidden(self, ruled_out: frozenset[str]) -> dict[str, list[Anomaly]]:
        """Return the anomalies found so far that the models rule out."""
        return {name: examples for name, examples in self.findings.examples.items() if name in ruled_out}

    def _verdict_by_cycles(
        self, ruled_out: frozenset[str], allowed: frozenset[str], *, notes: bool, searches: bool
    ) -> Verdict:
        levels = dict.fromkeys(map(level_of, self.models if searches else ()))
        undecided: NotDecided | None = None
        if any(name.startswith(CYCLES) for name in allowed):
            return self._verdict_allowing_cycles(ruled_out, allowed)
        for level in levels:
            try:
                self._explain(violations(self.versions, level, self.meter), ruled_out)
            except NotDecided as bound:
                undecided = bound
        bad = self._forbidden(ruled_out)
        if notes and searches and not bad and _STRONGEST not in levels:
            self._record_permitted()
        return self._build_verdict(bad, undecided, ruled_out, allowed)

    def _verdict_allowing_cycles(self, ruled_out: frozenset[str], allowed: frozenset[str]) -> Verdict:
        """Check every level that is still ruled out, the weakest first.

        A level includes the cycles of weaker ones. If it is broken only by cycles that are allowed, those may hide one
        that is not, and the verdict is unknown.
        """
        levels = [Level(kind, extra) for kind in Kind for extra in range(len(SUFFIXES))]
        undecided: NotDecided | None = None
        hidden = ""
        for level in levels:
            name = _ANOMALY_NAMES[level.kind] + SUFFIXES[level.extra]
            if name not in ruled_out or not ruled_out.isdisjoint(self.findings.examples):
                continue
            try:
                found = violations(self.versions, level, self.meter)
            except NotDecided as bound:
                undecided = bound
                continue
            self._explain(found, frozenset())
            hidden = hidden or (name if found else "")
        bad = self._forbidden(ruled_out)
        if not bad and not hidden:
            self._record_permitted()
        verdict = self._build_verdict(bad, undecided, ruled_out, allowed)
        if verdict.valid != "valid" or not hidden:
            return verdict
        cause = (
            f"the cycles that you allowed are special cases of {hidden} and may hide other cases; allow "
            f"{hidden} too, or choose a weaker model"
        )
        return replace(verdict, valid="unknown", cause=cause)

    def _record_permitted(self) -> None:
        """Record the anomalies that only stronger models forbid, within a tenth of the step limit."""
        try:
            self._explain(
                violations(self.versions, _STRONGEST, Meter(STEPS_MAX // 10, self.meter.deadline_s)),
                frozenset(),
            )
        except NotDecided:
            return

    def _explain(self, found: Sequence[Violation], ruled_out: frozenset[str]) -> None:
        """Record the weakest levels that each violation breaks. If all of those are permitted, also record its own."""
        for number, violation in enumerate(found):
            if number >= _EXPLAINED_MAX:
                name = self._name(violation)
                self.findings.counts[name] = self.findings.counts.get(name, 0) + 1
                continue
            from splitbrain.checkers.transactions.cycle_report import cycle_anomaly  # noqa: PLC0415 - imports the drawing code

            weakest = list(self._weakest(violation))
            if ruled_out and not any(self._name(broken) in ruled_out for broken in weakest):
                weakest.append(violation)
            keys = self.versions.columns.keys
            for broken in weakest:
                name = self._name(broken)
                self.findings.note(
                    cycle_anomaly(name, broken.proof, self.transactions, self.data.reason, keys)
                )

    def _weakest(self, violation: Violation) -> Iterable[Violation]:
        """Recheck the transactions of a violation, and return their violations of the weakest levels."""
        if len(violation.members) > PART_MAX // 2:
            return [replace(violation, level=_level_of_cycle(violation))]
        weakest: list[Violation] = []
        for extra in range(violation.level.extra + 1):
            for kind in Kind:
                level = Level(kind, extra)
                if kind > violation.level.kind or any(_implies(weaker.level, level) for weaker in weakest):
                    continue
                cache_key = (tuple(violation.members), level)
                if cache_key not in self.cache:
                    try:
                        self.cache[cache_key] = broken_at(self.versions, level, violation.members, self.meter)
                    except Undecided:
                        continue
                broken = self.cache[cache_key]
                if broken is not None:
                    weakest.append(broken)
        return weakest or [violation]

    def _name(self, violation: Violation) -> str:
        level = violation.level
        if level.kind == Kind.UNCOMMITTED and not self.versions.lists:
            return "cyclic-versions"
        return _ANOMALY_NAMES[level.kind] + SUFFIXES[level.extra]

    def _build_verdict(
        self,
        bad: dict[str, list[Anomaly]],
        undecided: NotDecided | None,
        ruled_out: frozenset[str],
        excused: frozenset[str],
    ) -> Verdict:
        """Build the verdict. `bad` holds the forbidden anomalies; `excused` those that the option `allow` permits."""
        allowed = [name for name in self.findings.examples if name not in ruled_out]
        names = " and ".join(self.models)
        notes = [
            note
            for by, found in (
                (names, [name for name in allowed if name not in excused]),
                ("the allow option", [name for name in allowed if name in excused]),
            )
            if found
            for note in (
                f"anomalies that were found, but are permitted by {by}: {_quoted(found)}",
                *(f"definition of {entry}" for entry in definitions(self.checker, found[:3], quote='"')),
            )
        ]
        keys = len(self.versions.columns.keys)
        common: dict[str, Any] = {
            "checker": self.checker,
            "model": names,
            "algorithm": "dependency graph",
            "operations": len(self.transactions),
            "keys": keys,
            "notes": tuple(notes),
            "anomalies": dict(sorted(self.findings.counts.items())),
        }
        if bad:
            weakest, others = violated(self.findings.examples)
            at = sorted({anomaly.at for found in bad.values() for anomaly in found})
            lines, figure = _evidence(bad, self.findings.counts, weakest)
            first = _simplest(min(bad.values(), key=lambda found: len(found[0].lines)))
            return Verdict(
                valid="invalid",
                proof=(*first.proof, first.at),
                reason=first.summary or first.lines[0].rstrip(":"),
                at=tuple(at),
                evidence=lines,
                violated=weakest,
                also_violated=others,
                figure=figure,
                **common,
            )
        if undecided is not None:
            return Verdict(valid="unknown", cause=self._cause(undecided), **common)
        committed = OK in self.versions.columns.status
        if not committed or not keys:
            cause = "no transaction touched a key" if committed else "no transaction was committed"
            return Verdict(valid="unknown", cause=f"{cause}: there is nothing to check", **common)
        return Verdict(valid="valid", **common)

    def _cause(self, undecided: NotDecided) -> str:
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

    The result is never stronger than the violation's own level, which a proof of several cycles keeps.
    """
    if len(violation.proof) > 1:
        return violation.level
    weakest = _level_from_edges(violation)
    return weakest if weakest.kind <= violation.level.kind else violation.level


def _level_from_edges(violation: Violation) -> Level:
    kinds = [edge.kind for edge in violation.proof[0].cycle]
    extra = 2 if REALTIME in kinds else int(PROCESS in kinds)
    rw_count = kinds.count(RW)
    if rw_count < 2:
        return Level(Kind.VIEW if rw_count else Kind.COMMITTED, extra)
    is_nonadjacent = all(
        {kind, following} != {RW} for kind, following in zip(kinds, kinds[1:] + kinds[:1], strict=True)
    )
    return Level(Kind.SNAPSHOT if is_nonadjacent else Kind.SERIAL, extra)


def _implies(weaker: Level, level: Level) -> bool:
    """Whether a violation of `weaker` implies one of `level`, which then need not be reported."""
    if weaker.extra > level.extra or weaker.kind > level.kind:
        return False
    if weaker.kind == Kind.MONOTONIC:
        return level.kind <= Kind.ATOMIC
    return weaker.kind not in PAIRS or weaker.kind == level.kind


def _evidence(
    bad: dict[str, list[Anomaly]], counts: dict[str, int], weakest: Sequence[str]
) -> tuple[tuple[str, ...], Figure | None]:
    """Return the violated models and the simplest example of each anomaly that fits, and the first cycle's figure."""
    figure = None
    totals = ", ".join(f"{name} ({counts[name]})" for name in sorted(bad))
    models = "model" if len(weakest) == 1 else "models"
    lines = [f"anomalies found: {totals}; weakest consistency {models} violated: {', '.join(weakest)}"]
    shown_as: dict[tuple[str, ...], str] = {}
    for name, examples in sorted(bad.items(), key=lambda item: len(item[1][0].lines)):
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
    return min(examples, key=lambda one: (len(one.lines), one.at))


def _quoted(names: Sequence[str]) -> str:
    return ", ".join(f'"{name}"' for name in names)
