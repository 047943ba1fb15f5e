"""What may be wrong with a history that was found invalid, or that no model fits: sentences for people.

Rules of this module
    1. A hint never changes a verdict. It says what would, where one of the usual mistakes explains the finding.
    2. It looks at up to `LINES_MAX` lines of the invalid keys, and spends little on each.
"""

from __future__ import annotations

import itertools
from collections.abc import Container, Hashable, Iterator, Sequence
from typing import Any

from splitbrain.checkers.calls import Call, calls_of, hashable
from splitbrain.checkers.choice import transaction_checker
from splitbrain.checkers.events import part_with_keys
from splitbrain.checkers.history import History, is_mismatch, is_transaction
from splitbrain.checkers.linear import Budget, check_linearizable
from splitbrain.checkers.models import Model, model_by_name, register_code
from splitbrain.checkers.values import show

LINES_MAX = 50_000
_SECONDS = 5.0
_SHOWN, _KEYS_MAX = 3, 20
_WRITERS_MAX = 2
_CHARS = 40
_READS = frozenset({"read", "get"})


def hints(history: History, model: Model | None, keys: Sequence[str] = ()) -> tuple[str, ...]:
    """What explains that the history is invalid.

    Args:
        history: it has been checked.
        model: what it was checked with; None for another checker.
        keys: the model's invalid keys, if it checks several; of a long history only these are examined.
    """
    part = part_with_keys(history, keys[:_KEYS_MAX]) if model is not None else history
    if len(part) > LINES_MAX:
        return ()
    calls = calls_of(part)
    found = [*_read_though_failed(calls, bare=history.bare_mismatch)]
    if model is not None and history.initial is None:
        initial = other_initial(history, model, part)
        found += [] if initial is None else [_on_initial(initial)]
    elif history.initial is None:
        found += _other_initial_of_transactions(history, calls)
    return tuple(found)


def _written(call: Call) -> Iterator[tuple[Hashable, Hashable]]:
    """Keys and values that the operation would have written."""
    key = hashable(call.key)
    if isinstance(call.argument, list | tuple) and call.f not in {"write", "put", "cas", "add", "enqueue"}:
        for one in call.argument:
            if (
                isinstance(one, list | tuple)
                and len(one) == 3
                and str(one[0]).removeprefix(":") in {"w", "append"}
            ):
                yield hashable([key, one[1]]), hashable(one[2])
    elif call.f == "cas" and isinstance(call.argument, list | tuple) and len(call.argument) == 2:
        yield key, hashable(call.argument[1])
    elif call.f not in _READS and call.argument is not None:
        yield key, hashable(call.argument)


def _seen(call: Call) -> Iterator[tuple[Hashable, Hashable]]:
    """Keys and values that the operation saw; of a list each element."""
    key = hashable(call.key)
    if call.status != "ok":
        return
    if call.f in _READS:
        yield key, hashable(call.result)
        if isinstance(call.result, list | tuple):
            yield from ((key, hashable(one)) for one in call.result)
    elif call.f == "cas" and isinstance(call.argument, list | tuple) and len(call.argument) == 2:
        yield key, hashable(call.argument[0])
    elif isinstance(call.result, list | tuple):
        for one in call.result:
            if isinstance(one, list | tuple) and len(one) == 3 and str(one[0]).removeprefix(":") == "r":
                many = one[2] if isinstance(one[2], list | tuple) else [one[2]]
                yield from ((hashable([key, one[1]]), hashable(value)) for value in many)


def _read_though_failed(calls: Sequence[Call], *, bare: bool) -> Iterator[str]:
    """Values that only a failed operation wrote, and that somebody saw: the commonest mistake of those who record."""
    failed: dict[tuple[Hashable, Hashable], Call] = {}
    for call in calls:
        if call.status == "fail":
            failed.update(dict.fromkeys(_written(call), call))
    writers = _first_writers(calls, failed) if failed else {}
    told: set[int] = set()
    for call in calls if failed else ():
        for one in _seen(call):
            writer, known = failed.get(one), writers.get(one, ())
            if writer is None or writer.invoke.index in told or len(told) == _SHOWN:
                continue
            if any(other is not call and other.invoke.index < call.complete.index for other in known):
                continue
            told.add(writer.invoke.index)
            seen = show(one[1], _CHARS)
            yield f"{call.span} saw {seen}, which only {writer.span} wrote, and {_why_not(writer, bare)}"


def _why_not(writer: Call, bare: bool) -> str:  # noqa: FBT001 - as `is_mismatch` has it
    """What the history says of an operation that failed."""
    if is_mismatch(writer.complete, bare=bare):
        return "that was rejected: did it take effect anyway, or was it retried?"
    error = f" ({writer.complete.error})" if writer.complete.error else ""
    return (
        f"that is recorded as fail{error}: fail means that it had no effect; record timeouts and other unknown "
        "outcomes as info"
    )


def _first_writers(
    calls: Sequence[Call], values: Container[tuple[Hashable, Hashable]]
) -> dict[tuple[Hashable, Hashable], list[Call]]:
    """Of each of these values the first two who may have written it: one of them may be who saw it."""
    writers: dict[tuple[Hashable, Hashable], list[Call]] = {}
    for call in calls:
        for one in _written(call) if call.status != "fail" else ():
            if one in values and len(writers.setdefault(one, [])) < _WRITERS_MAX:
                writers[one].append(call)
    return writers


def _on_initial(value: Any) -> str:
    return f"with --initial {show(value, _CHARS)} the history is valid: no client wrote that value"


def other_initial(history: History, model: Model, part: History | None = None) -> Any:
    """Return the value that the history, or this part of it, reads and never writes, if it is valid starting so."""
    operations = (history if part is None else part).operations
    codes = [register_code(model, operation) for operation in operations[:1]]
    if not codes or codes[0] is None or model.initial() is not None:
        return None
    written = {hashable(operation.argument) for operation in operations if operation.f not in _READS}
    written |= {o.argument[1] for o in operations if o.f == "cas" and isinstance(o.argument, tuple)}
    read = (o.result for o in operations if o.f in _READS and o.status == "ok" and o.result is not None)
    strange = list(itertools.islice(dict.fromkeys(value for value in read if value not in written), 2))
    expected = [o.argument[0] for o in operations if o.f == "cas" and isinstance(o.argument, tuple)]
    candidates: list[Any] = (
        strange or [value for value in dict.fromkeys(expected) if value not in written][:1]
    )
    if len(candidates) != 1 or candidates[0] is None:
        return None
    other = model_by_name(model.name, candidates[0])
    verdict = check_linearizable(history, other, budget=Budget(seconds=_SECONDS), explain=False)
    return candidates[0] if verdict.valid == "valid" else None


def _other_initial_of_transactions(history: History, calls: Sequence[Call]) -> Iterator[str]:
    """Suggest another initial value that would explain the reads of transactions on registers."""
    if not calls or not all(is_transaction(call.argument) for call in calls):
        return
    written = {pair for call in calls for pair in _written(call)}
    strange = {pair[1] for call in calls for pair in _seen(call) if pair not in written}
    if len(strange) != 1 or None in strange or transaction_checker(history) != "rw-register":
        return
    from splitbrain.checkers.transactions.rw_register import check_rw_register  # noqa: PLC0415 - only for these

    other = history.with_lines(history.lines)
    other.initial = strange.pop()
    if check_rw_register(other).valid == "valid":
        yield _on_initial(other.initial)
