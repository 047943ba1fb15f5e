"""Checks objects that no single write can set, such as queues and counters, with an initial value for each key."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable
from dataclasses import replace

from splitbrain.checkers.history import History, paired_places
from splitbrain.checkers.history.initial_rows import InitialRows
from splitbrain.checkers.history.values import thaw
from splitbrain.checkers.judge.judgement import Judgement


def by_initial_value(history: History, rows: InitialRows, check: Callable[[History], Judgement]) -> Judgement:
    """Check the keys with each initial value as a history of their own. Linearizability is local, so that is exact."""
    lines = list(history.lines)
    places: dict[Hashable, list[int]] = defaultdict(list)
    for start, end in paired_places(history):
        places[rows.of(lines[start].key)] += [start] if end is None else [start, end]
    parts = []
    for initial, own in places.items():
        part = history.with_lines([lines[at] for at in sorted(own)])
        part.initial = thaw(initial)
        parts.append(check(part))
    verdicts = [part.verdicts[0] for part in parts]
    worst = min(parts, key=lambda part: ("invalid", "unknown", "valid").index(part.verdicts[0].valid))
    total = replace(
        worst.verdicts[0],
        operations=sum(verdict.operations for verdict in verdicts),
        keys=sum(verdict.keys for verdict in verdicts),
    )
    unchecked = dict(item for part in parts for item in part.unchecked.items())
    if total.valid == "valid":  # no one model has an order for all keys
        return Judgement([total], unchecked=unchecked)
    return replace(worst, verdicts=[total], unchecked=unchecked)
