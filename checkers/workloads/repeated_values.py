"""Check transactions that write a value to a key more than once, so that a read does not identify its writer.

A linearization satisfies every model, and a sequentially consistent order satisfies every model without real time, so
those searches come first. If they do not decide, each repeated write gets a unique label, such as ``5#2``, and each
read of such a value is a *choice* among those labels. With every choice made, values are unique and the dependency
graph decides. The history is valid if and only if some set of choices is.

The search over choices learns from conflicts, like a SAT solver. Omitting a read only removes constraints, so an
invalid set of choices is shrunk to a *conflict*: a subset that is invalid by itself, and that later sets avoid. If
conflicts exclude every label of one choice, their other members form a new conflict. The empty conflict refutes the
history.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any

import msgspec

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.values import show
from splitbrain.checkers.linear import check_linearizable
from splitbrain.checkers.transactions import LABEL_MARK, OtherKey, Transaction, causal, transactions_of
from splitbrain.checkers.transactions.isolation import forbids, models_in
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.sequential import check_sequential

#: The search for a serial order may explore this many nodes (`Budget.configurations`), plus so many for each event.
_SEARCH_STEPS, _STEPS_PER_EVENT = 200_000, 20
_CACHED_VERDICTS = 32  # while a conflict is shrunk, many subsets omit the same reads
_LABELS_NOTE = (
    "some values are written more than once, and 5#2 means the second write of 5 to its key. The example shows one "
    "way to match reads with those writes; every other way also violates the model"
)

#: The label for each choice that is made, by the number of the choice.
_Choices = Mapping[int, Any]


def check_repeated(
    history: History, check: Callable[[History], Verdict], budget: Budget, *, model: str, allow: str
) -> Verdict:
    """Check a history with repeated values by means of `check`, a transaction checker that needs unique values.

    `model` and `allow` repeat the options that `check` was configured with.
    """
    labelled = _LabelledHistory(history)
    verdict = check(labelled.history({}))  # no choice is made, so all ambiguous reads are omitted
    if verdict.valid == "valid" and labelled.candidates:
        serial_verdict = None
        # The searches for a serial order take only registers, with their original values.
        if not labelled.has_lists:
            serial_verdict = _by_serial_order(labelled.history(None), budget, model, allow)
        if serial_verdict is not None:
            return replace(
                serial_verdict,
                checker=verdict.checker,
                model=verdict.model,
                keys=verdict.keys,
                failing_keys=(),
                notes=(),
                violated=(verdict.model,) if serial_verdict.valid == "invalid" else (),
            )
        verdict = _by_choices(labelled, check, budget, verdict)
    if verdict.valid == "invalid":
        # Drop the line that names the weakest violated models: other choices may satisfy those. The causal check has
        # no such line.
        evidence = verdict.evidence if verdict.violated == (causal.MODEL,) else verdict.evidence[1:]
        return replace(
            verdict,
            notes=(_LABELS_NOTE,),
            evidence=evidence,
            violated=(verdict.model,),
            also_violated=(),
            at=(),
        )
    return replace(verdict, notes=(), anomalies={})


def _by_serial_order(history: History, budget: Budget, model: str, allow: str) -> Verdict | None:
    """Search for a serial order. Return the verdict if it decides the model, or else None."""
    forbidden = {anomaly for name in models_in(model) if name != "causal" for anomaly in forbids(name)}
    has_real_time = "G0-realtime" in forbidden  # every model that respects real time forbids this anomaly
    serial = forbids("strong-serializable" if has_real_time else "strong-session-serializable")
    # Finding no serial order proves a violation only if the model is exactly serializability. It proves nothing if the
    # history has an initial value: a read of null then stands for that value, which the search does not know.
    is_exact = forbidden == serial and not allow and history.initial is None
    if not (is_exact and has_real_time):  # the search is only a shortcut, so limit it
        steps = _SEARCH_STEPS + _STEPS_PER_EVENT * len(history)
        budget = replace(budget, configurations=min(budget.configurations, steps))
    search = check_linearizable if has_real_time else check_sequential
    verdict = search(history, model="strict-multi-register", budget=budget, explain=is_exact)
    return verdict if verdict.valid == "valid" or (is_exact and verdict.valid == "invalid") else None


class _LabelledHistory:
    """A history's transactions with a label for each repeated write.

    A micro-operation is identified by (t, step): the number of its transaction, and its position in that transaction.

    Attributes:
        candidates: for each choice, the labels of the writes that the read may have observed, the most likely first.
    """

    def __init__(self, history: History) -> None:
        self._history = history
        self._transactions = transactions_of(history)
        self.has_lists = any(
            f == "append" for transaction in self._transactions for f, _, _ in transaction.ops
        )
        # The values that a read may return although nothing wrote them.
        self._initial = () if self.has_lists else (None, hashable(history.initial))
        self._writes: dict[Hashable, list[tuple[int, int]]] = {}  # the writes of each (key, value)
        self._labels: dict[tuple[int, int], str] = {}  # the label of each write
        for t, transaction in enumerate(self._transactions):
            for step, (f, key, value) in enumerate(transaction.ops):
                if f != "r":
                    writes = self._writes.setdefault((key, hashable(value)), [])
                    writes.append((t, step))
                    self._labels[t, step] = f"{LABEL_MARK}{show(hashable(value))}#{len(writes)}"
        self.candidates: list[list[Any]] = []
        self._choice_numbers: dict[Hashable, int] = {}
        #: For each read, each of its values with the number of its choice, or with None if it is unambiguous.
        self._reads = {
            (t, step): self._choices_of(t, step, key, value)
            for t, transaction in enumerate(self._transactions)
            for step, (f, key, value) in enumerate(transaction.ops)
            if f == "r" and transaction.committed
        }
        self._choices_of_reads = {
            frozenset(choice for _, choice in values if choice is not None) for values in self._reads.values()
        }

    def _is_repeated(self, key: Any, value: Hashable) -> bool:
        return len(self._writes.get((key, value), ())) + (value in self._initial) > 1

    def _choices_of(self, t: int, step: int, key: Any, result: Any) -> list[tuple[Any, int | None]]:
        """Return each value that a read returned with the number of its choice, creating choices as needed.

        In a list, the nth occurrence of a value is the same choice for every read.
        """
        occurrences: Counter[Hashable] = Counter()
        values: list[tuple[Any, int | None]] = []
        for value in map(hashable, result or () if self.has_lists else [result]):
            choice_id = (key, value, occurrences[value]) if self.has_lists else (t, step)
            if self._is_repeated(key, value) and choice_id not in self._choice_numbers:
                self._choice_numbers[choice_id] = len(self.candidates)
                self.candidates.append(self._likely_labels(t, step, key, value, occurrences[value]))
            values.append((value, self._choice_numbers.get(choice_id)))
            occurrences[value] += 1
        return values

    def _likely_labels(self, t: int, step: int, key: Any, value: Hashable, occurrence: int) -> list[Any]:
        """Return the labels of the writes that a read may have observed, most likely first."""
        writes = sorted(
            self._writes[key, value], key=lambda write: not self._transactions[write[0]].committed
        )
        if self.has_lists:  # the nth occurrence in a list most likely comes from the nth append
            return [self._labels[write] for write in (*writes[occurrence:], *reversed(writes[:occurrence]))]
        # First the earlier committed writes, the latest first; then the initial value; then all other writes.
        earlier = [write for write in writes if write < (t, step) and self._transactions[write[0]].committed]
        initial = [value] if value in self._initial else []
        labels = [*map(self._labels.get, reversed(earlier)), *initial]
        return [*labels, *(self._labels[write] for write in writes[len(earlier) :])]

    def choices_in(self, verdict: Verdict) -> list[int]:
        """Return the choices of the transactions in a counterexample."""
        shown = {box.index for box in verdict.figure.boxes} if verdict.figure else set()
        return sorted(
            {
                choice
                for (t, _), values in self._reads.items()
                for _, choice in values
                if choice is not None and self._transactions[t].call.invoke.index in shown
            }
        )

    def effective(self, choices: _Choices) -> _Choices:
        """Return the choices that `history` uses. A read of a list needs one for each of its repeated values."""
        return {
            number: choices[number]
            for numbers in self._choices_of_reads
            if numbers <= choices.keys()
            for number in numbers
        }

    def history(self, choices: _Choices | None) -> History:
        """Return the history with labels for repeated values, omitting each read whose choice is not in `choices`.

        If `choices` is None, return the transactions with their original values.
        """
        steps_by_event_id = {}
        for t, transaction in enumerate(self._transactions):
            ops = transaction.ops if choices is None else self._steps(t, transaction, choices)
            steps = [[f, key.value if isinstance(key, OtherKey) else key, value] for f, key, value in ops]
            steps_by_event_id[id(transaction.call.invoke)] = steps_by_event_id[
                id(transaction.call.complete)
            ] = steps
        return self._history.with_lines(
            [
                msgspec.structs.replace(op, f="txn", key=None, value=steps_by_event_id[id(op)])
                for op in self._history.lines
                if id(op) in steps_by_event_id
            ]
        )

    def _steps(self, t: int, transaction: Transaction, choices: _Choices) -> list[tuple[str, Any, Any]]:
        steps = []
        for step, (f, key, value) in enumerate(transaction.ops):
            if f != "r":
                steps.append(
                    (f, key, self._labels[t, step] if self._is_repeated(key, hashable(value)) else value)
                )
            elif transaction.committed and all(
                choice is None or choice in choices for _, choice in self._reads[t, step]
            ):
                read = [
                    original_value if choice is None else choices[choice]
                    for original_value, choice in self._reads[t, step]
                ]
                steps.append((f, key, read if self.has_lists else read[0]))
        return steps


def _by_choices(
    labelled: _LabelledHistory, check: Callable[[History], Verdict], budget: Budget, base: Verdict
) -> Verdict:
    """Search for valid choices by backtracking, learning a conflict from each invalid set.

    `base` is the verdict without any ambiguous read. Choices are made in the order of their numbers.
    """
    # For each conflict's last choice and label, the conflict's other members.
    conflicts: dict[tuple[int, Any], list[_Choices]] = {}
    choices: dict[int, Any] = {}
    example: _Choices = {}  # the latest conflict that `check` found; it becomes the counterexample
    steps_left = budget.configurations

    @lru_cache(_CACHED_VERDICTS)
    def verdict_with(items: frozenset[tuple[int, Any]]) -> Verdict:
        nonlocal steps_left
        steps_left -= base.operations
        return check(labelled.history(dict(items)))

    def is_invalid(numbers: Sequence[int]) -> bool:
        effective = labelled.effective({number: choices[number] for number in numbers})
        return verdict_with(frozenset(effective.items())).valid == "invalid"

    while steps_left > 0 and budget.seconds_left() > 0:
        steps_left -= 1
        # Make the next choice, or check the history once all are made. Either step may end in a conflict.
        if len(choices) < len(labelled.candidates):
            conflict = _choose_next(choices, labelled.candidates[len(choices)], conflicts)
            if conflict is None:
                continue
        else:
            verdict = verdict_with(frozenset(choices.items()))
            if verdict.valid != "invalid":
                return verdict
            # Shrink the choices to a conflict, starting from those in the counterexample if they suffice.
            shown = labelled.choices_in(verdict)
            numbers = _minimal(shown if is_invalid(shown) else list(choices), is_invalid)
            example = conflict = {number: choices[number] for number in numbers}
        if not conflict:  # the empty conflict: no set of choices is valid
            return check(labelled.history(example))
        last = max(conflict)  # record the conflict under its last choice, and backtrack to that choice
        conflicts.setdefault((last, conflict[last]), []).append(
            {n: conflict[n] for n in conflict if n != last}
        )
        while len(choices) > last:
            choices.popitem()
    cause = (
        "values are written more than once, and the search for the write that each read saw reached its limit; raise "
        "--seconds and --configurations, or write unique values"
    )
    return replace(base, valid="unknown", code="over-budget", cause=cause)


def _choose_next(
    choices: dict[int, Any], labels: Sequence[Any], conflicts: Mapping[tuple[int, Any], list[_Choices]]
) -> _Choices | None:
    """Make one more choice, or return the earlier choices that exclude all of its labels."""
    blamed: dict[int, Any] = {}
    for label in labels:
        known = conflicts.get((len(choices), label), ())
        conflict = next((candidate for candidate in known if candidate.items() <= choices.items()), None)
        if conflict is None:
            choices[len(choices)] = label
            return None
        blamed |= conflict
    return blamed


def _minimal(numbers: list[int], is_invalid: Callable[[Sequence[int]], bool]) -> list[int]:
    """Shrink an invalid set of choices to a minimal one.

    Find the shortest prefix that is invalid together with the choices already kept. Its last choice is needed, and no
    later one is. Keep that choice, and repeat with the prefix before it.
    """
    needed: list[int] = []
    size = len(numbers)
    while size := bisect_left(range(size), True, key=lambda n: is_invalid([*numbers[:n], *needed])):
        size -= 1
        needed.append(numbers[size])
    return needed
