"""Values that carry their key, as those of Jepsen's independent tests do: ``[key, 3]`` for a write of 3.

Theory of operation
    A register may hold pairs, so they are split only on clear evidence. Every invocation must have a pair, and at least
    one must have a form that needs a key: ``[key, null]`` in a read, ``[key, [old, new]]`` or ``[key, old, new]`` in a
    cas, or ``[key, transaction]``. A completion may have another value, such as ``:timed-out``.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.checkers.history import READS, Op, is_transaction
from splitbrain.checkers.history.scans import SCAN_NAMES
from splitbrain.checkers.history.synonyms import FINAL_READ, SPELLINGS
from splitbrain.checkers.history.values import same
from splitbrain.checkers.interpret.words import INCREMENTS, LOCKING, OBSERVING

#: The note on a history whose keys were split off its values.
KEYED = (
    "every value is a [key, value] pair, as in Jepsen's independent tests, so each key is checked separately"
)
#: The word of the assumption that leaves pairs unsplit.
PAIRS = "pairs"
#: The operations whose argument cannot be a pair. That of a scan may be its bounds.
_WITHOUT_PAIR = (OBSERVING - SCAN_NAMES) | LOCKING | INCREMENTS | {FINAL_READ}


def by_key(lines: Sequence[Op]) -> list[Op] | None:
    """Return the events with their keys split off; None if the values do not carry keys."""
    has_evidence = False
    for op in lines:
        if type(op.process) is not int:
            continue
        if op.key is not None:
            return None
        if op.type != "invoke":
            continue
        must_be_keyed = _must_be_keyed(op)
        if must_be_keyed is None:
            return None
        has_evidence = has_evidence or must_be_keyed
    return [apart(op) if type(op.process) is int else op for op in lines] if has_evidence else None


def _must_be_keyed(op: Op) -> bool | None:
    """Classify an invocation's value: True if it must carry a key, False if it may, and None if it cannot."""
    value = op.value
    if op.f == "cas" and _is_list(value, 3):
        return True
    if not _is_list(value, 2):
        return None
    if is_transaction(value[1]):
        return True
    if op.f in READS:
        return True if value[1] is None else None
    if op.f == "cas":
        return True if _is_list(value[1], 2) else None
    return has_only_a_key(op)


def has_only_a_key(op: Op) -> bool:
    """Whether an invocation has the value ``[key, null]``, which cannot be its argument."""
    takes_no_pair = op.f in _WITHOUT_PAIR or SPELLINGS.get(op.f) in OBSERVING
    return takes_no_pair and _is_list(op.value, 2) and op.value[1] is None


def _is_list(value: Any, size: int) -> bool:
    return isinstance(value, list | tuple) and len(value) == size


def apart(op: Op) -> Op:
    """Return the event with the key moved out of its value, into `Op.key`; unchanged if the value has none."""
    if op.f == "cas" and _is_list(op.value, 3):
        key, *value = op.value
        return msgspec.structs.replace(op, key=key, value=value)
    if not _is_list(op.value, 2):
        return op
    key, value = op.value
    return msgspec.structs.replace(op, key=key, value=value)


def _may_have_keys(lines: Sequence[Op]) -> bool:
    """Whether `with_keys` may split these events, or those of which they are the samples."""
    return all(
        op.key is None and isinstance(op.value, list) and len(op.value) in (2, 3)
        for op in lines
        if op.type == "invoke" and type(op.process) is int
    )


def with_keys(lines: Sequence[Op]) -> list[Op] | None:
    """Split keys off values like `by_key`, but without using the operations' names."""
    invocations = (op for op in lines if op.type == "invoke" and type(op.process) is int)
    if not _may_have_keys(lines):
        return None
    # As evidence, require one invocation of the form [key, null] or [key, [...]].
    if not any(len(op.value) == 2 and isinstance(op.value[1], list | None) for op in invocations):
        return None
    invoked: dict[int | str, list[Any]] = {}
    split = []
    for op in lines:
        if op.type == "invoke" and type(op.process) is int:
            invoked[op.process] = op.value
        argument, value = invoked.get(op.process), op.value
        # Split an event if its value has the length and the key of its process's last invocation.
        if (
            argument
            and isinstance(value, list)
            and len(value) == len(argument)
            and same(value[0], argument[0])
        ):
            split.append(
                msgspec.structs.replace(op, key=value[0], value=value[1] if len(value) == 2 else value[1:])
            )
        else:
            split.append(op)
    return split
