"""Checks objects that no single write can set, such as queues and sets, with an initial value for each key.

A *model* says how one object, such as a queue, must behave. It has one initial value for all keys, so the history is
split. With ``--initial '{"a": [5], "b": [5], "c": [9]}'`` and operations on four queues, there are three checks:

    keys  start with
    a, b  [5]
    c     [9]
    d     the model's own initial value, an empty queue
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable
from dataclasses import replace

from splitbrain.checkers.history import History, paired_places
from splitbrain.checkers.history.assumptions import Doubt
from splitbrain.checkers.history.initial_rows import InitialRows
from splitbrain.checkers.history.values import thaw
from splitbrain.checkers.judge.judgement import Judgement
from splitbrain.checkers.verdict.unchecked import Unchecked

_WORST_FIRST = ("invalid", "unknown", "valid")


def by_initial_value(history: History, rows: InitialRows, check: Callable[[History], Judgement]) -> Judgement:
    """Check each group of keys with the same initial value as a history of its own, and return the worst result.

    Its counts of operations and keys are the sums over all parts. Linearizability is local (a history has it if each
    key does), so the result is exact.

    Args:
        history: its `lines` are the events, that is, the invocations and completions of operations.
        rows: ``rows.of(key)`` is the initial value of a key in a hashable form, or None if the user gave it none.
        check: judges one part. A `Judgement` has a list of verdicts, whose field `valid` is one of `_WORST_FIRST`.
    """
    events = list(history.lines)
    positions_by_initial: dict[Hashable, list[int]] = defaultdict(list)
    for start, end in paired_places(history):  # the positions of an invocation and of its completion
        positions = positions_by_initial[rows.of(events[start].key)]
        positions.append(start)
        if end is not None:
            positions.append(end)

    judgements = []
    for initial, positions in positions_by_initial.items():
        part = history.with_lines([events[at] for at in sorted(positions)])
        part.initial = thaw(initial)  # back to a JSON value; None selects the model's own
        judgements.append(check(part))

    # Each part was checked with one model, and so has one verdict.
    verdicts = [judgement.verdicts[0] for judgement in judgements]
    worst = min(judgements, key=lambda judgement: _WORST_FIRST.index(judgement.verdicts[0].valid))
    total = replace(
        worst.verdicts[0],
        operations=sum(verdict.operations for verdict in verdicts),
        keys=sum(verdict.keys for verdict in verdicts),
    )
    # The arguments and results that any part's check left out, each with its doubt.
    unchecked: dict[Unchecked, Doubt] = {}
    for judgement in judgements:
        unchecked.update(judgement.unchecked)
    if total.valid == "valid":
        # Leave out the other fields, such as the model: they describe only one part, with its own initial value.
        return Judgement([total], unchecked=unchecked)
    return replace(worst, verdicts=[total], unchecked=unchecked)
