"""Counts and distinct values of a history's events. Events in columns are not decoded for these."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Iterator
from itertools import compress
from typing import NamedTuple

from splitbrain.checkers.compiled.arrays import count_of, first_of_each
from splitbrain.checkers.compiled.events import ENCODED, LIST
from splitbrain.checkers.history import History, Op
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.events import Events, pairs_of
from splitbrain.checkers.history.values import freeze, same

#: Up to this many labels, a compiled pass for each is faster than counting all in Python.
_FEW_LABELS = 100


class Answer(NamedTuple):
    """A successful operation."""

    invocation: Op
    completion: Op

    @property
    def is_silent(self) -> bool:
        """Whether the result is null or repeats the argument."""
        return self.completion.value is None or same(self.completion.value, self.invocation.value)


def answers_of(history: History, *fs: str) -> Iterator[Answer]:
    """Yield the clients' successful operations that have one of these names."""
    invocations: dict[int | str, Op] = {}
    for op in history.lines:
        if op.f not in fs or type(op.process) is not int:
            continue
        if op.type == "invoke":
            invocations[op.process] = op
        elif op.type == "ok" and op.process in invocations:
            yield Answer(invocations[op.process], op)


def own_results(history: History, f: str) -> Iterator[Op]:
    """Yield at least one completion for each result of `f` that is neither null nor the argument, lazily."""
    pairs = pairs_of(history, needs_indexes=False) if isinstance(history.lines, Events) else None
    if pairs is None:
        yield from (answer.completion for answer in answers_of(history, f) if not answer.is_silent)
        return
    # The columns cannot compare all values of the events that the scanner left to the general reader.
    is_exact = isinstance(history.lines, Events) and not history.lines.encoded
    yielded, wanted = 0, 8
    while True:
        positions = pairs.distinct_results(pairs.table.words.number_of(f), wanted)
        for position in sorted(positions[yielded:]):  # in the order of completions, as above
            if is_exact or not Answer(_invocation_of(history, position), history.lines[position]).is_silent:
                yield history.lines[position]
        if len(positions) < wanted:
            return
        yielded, wanted = wanted, 8 * wanted


def _invocation_of(history: History, position: int) -> Op:
    process = history.lines[position].process
    earlier = map(history.lines.__getitem__, reversed(range(position)))
    return next(op for op in earlier if op.process == process)


def event_counts(
    history: History, *, with_value: bool = False, with_error: bool = False
) -> Iterator[tuple[Op, int]]:
    """Yield client events, each with the number of events of its type, name and error that it stands for.

    With `with_value`, only events whose value is not null are counted; with `with_error`, only those with an error.
    """
    examples, others = _labelled(history)
    if with_error:
        examples = {label: op for label, op in examples.items() if op.error is not None}
        others = (op for op in others if op.error is not None)
    if isinstance(history.lines, Events):
        table = history.lines.table
        labels = table.label.column()
        if with_value:
            counts = Counter(compress(labels, table.value.column()))  # null is 0
        elif len(examples) > _FEW_LABELS:
            counts = Counter(labels)
        else:
            counts = Counter({label: count_of(labels, label) for label in examples})
        yield from ((op, counts[label]) for label, op in examples.items())
    yield from ((op, 1) for op in others if op.value is not None or not with_value)


def distinct_values(
    history: History, type_: str, fs: Collection[str], *, needs_lists: bool = True
) -> set[Hashable]:
    """Return the values of the clients' events that have this type and one of these names, in canonical form.

    Without `needs_lists`, lists may be left out.
    """
    examples, others = _labelled(history)
    values = {hashable(op.value) for op in others if op.type == type_ and op.f in fs}
    labels = {label for label, op in examples.items() if op.type == type_ and op.f in fs}
    if labels and isinstance(history.lines, Events):
        table = history.lines.table
        codes = set(compress(table.value.column(), map(labels.__contains__, table.label.column())))
        values.update(table.frozen_value(code, freeze) for code in codes if needs_lists or code & 3 != LIST)
    return values


def _labelled(history: History) -> tuple[dict[int, Op], Iterator[Op]]:
    """Return the first event of each label in the columns, and the client events that exist as objects."""
    lines = history.lines
    if not isinstance(lines, Events):
        return {}, (op for op in lines if type(op.process) is int)
    labels = lines.table.label.column()
    examples = {labels[at]: lines[at] for at in first_of_each(labels) if not labels[at] & ENCODED}
    return examples, (op for op in lines.encoded.values() if type(op.process) is int)
