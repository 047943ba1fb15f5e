"""The part of an invalid history that is examined for the name of its anomaly and for hints.

Both need an object for each operation, which would take longer than the check of a long history. So they get the
invalid keys, and where those are long too, only the counterexample with the first writers of the values that it saw.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Collection, Hashable, Iterator
from typing import NamedTuple

from splitbrain.checkers.compiled.events import FAIL
from splitbrain.checkers.compiled.pairing import Pairs, is_scalar
from splitbrain.checkers.compiled.writers import WriterSearch
from splitbrain.checkers.history import READS, History, is_transaction
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.history.events import pairs_of, part_of, places_with_keys
from splitbrain.checkers.verdict import Verdict

#: Invalid keys with up to so many events are examined whole.
WHOLE_EVENTS = 50_000
#: So are those with up to so many, if their counterexample cannot be cut out.
EVENTS_MAX = 200_000
_FINDINGS_MAX = 20


class Excerpt(NamedTuple):
    """Operations of a history.

    Attributes:
        history: those operations.
        readers: `Op.index` of the invocations whose values have their first writers there; None if all have.
    """

    history: History
    readers: frozenset[int] | None = None


def excerpt_of(history: History, keys: Collection[str], verdict: Verdict | None) -> Excerpt | None:
    """Return the operations on these keys (all, if none is named), or those around the verdict's counterexample.

    None if the former are too many, and the latter cannot be cut out.
    """
    places = places_with_keys(history, keys)
    count = len(history if places is None else places)
    excerpt = _around_counterexample(history, verdict) if verdict and count > WHOLE_EVENTS else None
    if excerpt is not None or count > EVENTS_MAX:
        return excerpt
    return Excerpt(history if places is None else part_of(history, places))


def _around_counterexample(history: History, verdict: Verdict) -> Excerpt | None:
    pairs = pairs_of(history)
    operations = array("q") if pairs is None else _counterexample(pairs, verdict)
    if pairs is None or not operations:
        return None
    calls = calls_of(part_of(history, pairs.places(operations)))
    search = WriterSearch(pairs)
    for call in calls:
        is_of_steps = call.key is None and is_transaction(call.result)
        for key, value in values_seen(call):
            name = key[1] if is_of_steps and isinstance(key, tuple) else key
            codes = pairs.table.code(name, 0), pairs.table.code(value, 0)
            if not all(map(is_scalar, codes)):
                return None
            search.want(*codes)
    if not search.run():
        return None
    places = set(pairs.places(operations + search.operations.column()))
    return Excerpt(part_of(history, places), frozenset(call.invoke.index for call in calls))


def _counterexample(pairs: Pairs, verdict: Verdict) -> array[int]:
    """Return the operations that the verdict points at, and the last one of their key, which may be a final read."""
    invocations, completions = pairs.invocation.column(), pairs.completion.column()
    indexes = pairs.table.index.column()
    boxes = verdict.figure.boxes if verdict.figure else ()
    operations = set()
    for index in (*verdict.at[:_FINDINGS_MAX], *(box.index for box in boxes)):
        place = bisect_left(indexes, index)
        # A completion belongs to one of the latest invocations before it.
        earlier = range(min(bisect_left(invocations, place), len(invocations) - 1), -1, -1)
        operations.add(next((n for n in earlier if place in {invocations[n], completions[n]}), -1))
    if not operations or -1 in operations:
        return array("q")
    of_key = pairs.with_keys(array("q", [pairs.table.key.column()[invocations[min(operations)]]]))
    operations.add(next((n for n in reversed(of_key) if pairs.outcome(n) != FAIL), of_key[-1]))
    return array("q", operations)


def values_written(call: Call) -> Iterator[tuple[Hashable, Hashable]]:
    """Yield the keys and values that the operation would have written."""
    key = hashable(call.key)
    if isinstance(call.argument, list | tuple) and call.f not in {"write", "put", "cas", "add", "enqueue"}:
        for step in call.argument:
            if _is_step(step, {"w", "append"}):
                yield hashable([key, step[1]]), hashable(step[2])
    elif call.f == "cas" and isinstance(call.argument, list | tuple) and len(call.argument) == 2:
        yield key, hashable(call.argument[1])
    elif call.f not in READS and call.argument is not None:
        yield key, hashable(call.argument)


def values_seen(call: Call) -> Iterator[tuple[Hashable, Hashable]]:
    """Yield the keys and values that the operation saw; of a list, each element too."""
    key = hashable(call.key)
    if call.status != "ok":
        return
    if call.f in READS:
        yield key, hashable(call.result)
        if isinstance(call.result, list | tuple):
            yield from ((key, hashable(element)) for element in call.result)
    elif call.f == "cas" and isinstance(call.argument, list | tuple) and len(call.argument) == 2:
        yield key, hashable(call.argument[0])
    elif isinstance(call.result, list | tuple):
        for step in call.result:
            if _is_step(step, {"r"}):
                values = step[2] if isinstance(step[2], list | tuple) else [step[2]]
                yield from ((hashable([key, step[1]]), hashable(value)) for value in values)


def _is_step(step: object, names: Collection[str]) -> bool:
    return isinstance(step, list | tuple) and len(step) == 3 and str(step[0]).removeprefix(":") in names
