"""Cuts an invalid history down to the part that is needed to name its anomaly and to give hints about the cause.

Naming and hints need a Python object for each operation. For a long history, creating those objects would take longer
than the check itself. So they work on an *excerpt*: the operations on the invalid keys or, if even those are many, just
the operations of the counterexample and the first writers of the values that the counterexample observed.

The excerpt is selected on the history's integer columns (`checkers.compiled`). There a *place* is an event's position
in the history, `Pairs` matches invocations with completions and numbers the resulting operations, and a *code* is the
integer that encodes a key or a value.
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

#: If the invalid keys have at most this many events, the excerpt contains all of those events.
WHOLE_EVENTS = 50_000
#: The same limit for the case that the counterexample cannot be cut out. Above it, there is no excerpt.
EVENTS_MAX = 200_000
_FINDINGS_MAX = 20  # how many entries of `Verdict.at` go into the excerpt


class Excerpt(NamedTuple):
    """A part of a history.

    Attributes:
        history: the selected operations.
        readers: the `Op.index` of the invocation of each operation for which the excerpt includes the first writers of
            all values that it observed. None if that holds for every operation, because whole keys were selected.
    """

    history: History
    readers: frozenset[int] | None = None


def excerpt_of(history: History, keys: Collection[str], verdict: Verdict | None) -> Excerpt | None:
    """Return the operations on these keys (on all keys, if `keys` is empty), or those around the counterexample.

    Return None if the keys have too many events and the verdict's counterexample cannot be cut out either.
    """
    places = places_with_keys(history, keys)  # None stands for all events
    event_count = len(history if places is None else places)
    excerpt = (
        _around_counterexample(history, verdict)
        if verdict is not None and event_count > WHOLE_EVENTS
        else None
    )
    if excerpt is not None:
        return excerpt
    if event_count > EVENTS_MAX:
        return None
    return Excerpt(history if places is None else part_of(history, places))


def _around_counterexample(history: History, verdict: Verdict) -> Excerpt | None:
    """Return the counterexample and the first writers of what it observed; None if the columns cannot provide them."""
    pairs = pairs_of(history)
    operations = array("q") if pairs is None else _counterexample(pairs, verdict)
    if pairs is None or not operations:
        return None
    calls = calls_of(part_of(history, pairs.places(operations)))
    search = WriterSearch(pairs)
    for call in calls:
        # For a transaction, `values_seen` yields keys of the form (operation's key, micro-operation's key).
        has_micro_operations = call.key is None and is_transaction(call.result)
        for key, value in values_seen(call):
            written_key = key[1] if has_micro_operations and isinstance(key, tuple) else key
            codes = pairs.table.code(written_key, 0), pairs.table.code(value, 0)
            if not all(map(is_scalar, codes)):
                return None
            search.want(*codes)  # look for the first write of this value to this key
    if not search.run():
        return None
    places = set(pairs.places(operations + search.operations.column()))
    return Excerpt(part_of(history, places), frozenset(call.invoke.index for call in calls))


def _counterexample(pairs: Pairs, verdict: Verdict) -> array[int]:
    """Return the numbers of the operations that the verdict refers to; an empty array if one cannot be found.

    The last operation on their key that did not fail is added, because it may be a final read that proves a lost write.
    """
    invocations, completions = pairs.invocation.column(), pairs.completion.column()
    indexes = pairs.table.index.column()
    boxes = verdict.figure.boxes if verdict.figure else ()
    operations = set()
    for index in (*verdict.at[:_FINDINGS_MAX], *(box.index for box in boxes)):
        place = bisect_left(indexes, index)
        # Search backwards from the event, since a completion belongs to one of the latest invocations before it.
        earlier = range(min(bisect_left(invocations, place), len(invocations) - 1), -1, -1)
        operations.add(next((n for n in earlier if place in {invocations[n], completions[n]}), -1))
    if not operations or -1 in operations:  # -1 marks an event that belongs to no operation
        return array("q")
    key_code = pairs.table.key.column()[invocations[min(operations)]]  # the key of the earliest operation
    operations_on_key = pairs.with_keys(array("q", [key_code]))
    operations.add(
        next((n for n in reversed(operations_on_key) if pairs.outcome(n) != FAIL), operations_on_key[-1])
    )
    return array("q", operations)


def values_written(call: Call) -> Iterator[tuple[Hashable, Hashable]]:
    """Yield (key, value) for each write that the operation attempted, whether or not it succeeded."""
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
    """Yield (key, value) for each value that a successful operation observed, including each element of a list."""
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
    """Whether this is a transaction's micro-operation ``[f, key, value]`` whose ``f`` is one of `names`."""
    return isinstance(step, list | tuple) and len(step) == 3 and str(step[0]).removeprefix(":") in names
