"""Cuts a short period out of a history with scans, so that a search can refute it quickly.

An *excerpt* only permits more orders than the history does. So if it has no legal order, the history has none. With all
operations on one key:

                                   begin                  end
                                     v                     v
    |- write 1 -|  |- cas 1 to 2 -|     |- read -|  |-- write 3 --|  |- read -|
       dropped     anchor: write 2         kept        optional        dropped

- A read is kept only if it lies within the period. An update is dropped if it is called after the period, or if no
  operation within the period involves its key.
- Of a key's updates that returned before the period, the one that was called last is its *anchor*. Updates that
  returned before the anchor was called are dropped.
- An update that returns after the period becomes *optional*: it loses its return (`ret` is None), so it may take effect
  at any time after its call, or never. A compare-and-set (cas) that becomes optional stays a cas.
- Any other cas that was called before the period becomes a write.

`begin`, `end`, and an operation's `call` and `ret` are positions in real-time order.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from msgspec import structs

from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.atomic_scan_accesses import NO_TESTS
from splitbrain.checkers.linear.atomic_scan_search import Access
from splitbrain.checkers.linear.explain.text import call_text
from splitbrain.checkers.linear.problem import NEVER

#: The first excerpt spans this many returns on each side of the place where the search is stuck.
_RADIUS = 8
_RADIUS_GROWTH = 4


class Excerpt(NamedTuple):
    """The operations of a period, in the order of their calls, and the invocation indexes of its anchors."""

    accesses: Sequence[Access]
    anchors: Collection[int]


def excerpts_around(
    accesses: Sequence[Access], returns: Sequence[int], middle: int, radius_max: int
) -> Iterator[Excerpt]:
    """Yield ever longer excerpts around ``returns[middle]``. `returns` has the positions of all returns, in order.

    The *radius* of an excerpt is the number of returns that it spans on each side.
    """
    radius = _RADIUS
    while radius <= min(radius_max, len(returns)):
        begin = returns[middle - radius] if middle >= radius else -1  # -1 is before the first call
        end = returns[min(middle + radius, len(returns) - 1)]
        yield excerpt_between(accesses, begin, end)
        radius *= _RADIUS_GROWTH


def excerpt_between(accesses: Sequence[Access], begin: int, end: int) -> Excerpt:
    """Return the excerpt for the period from `begin` to `end`. `accesses` are in the order of their calls."""
    anchors: dict[str, Operation] = {}
    involved_keys: set[str] = set()  # of the operations that lie within the period
    for access in accesses:
        ret = _return_of(access)
        if access.update is not None and ret < begin:
            key, _ = access.update
            anchors[key] = access.operation
        if access.operation.call > begin and ret <= end:
            involved_keys.update(access.keys)

    kept = []
    for access in accesses:
        operation, ret = access.operation, _return_of(access)
        if access.update is None:
            if operation.call > begin and ret <= end:
                kept.append(access)
            continue
        key, value = access.update
        if operation.call > end or key not in involved_keys:  # nothing in the period can observe it
            continue
        if key in anchors and ret < anchors[key].call:  # the anchor has overwritten it
            continue
        if ret > end:  # it may have taken effect after the period
            kept.append(made_optional(access))
        elif operation.call < begin and access.equal:
            # Turn an early cas into a write, since the update that wrote its expected value may have been dropped.
            write = structs.replace(operation, f="write", argument=value, description=call_text(operation))
            kept.append(Access(write, NO_TESTS, NO_TESTS, access.update))
        else:
            kept.append(access)
    return Excerpt(kept, {operation.invoke_index for operation in anchors.values()})


def made_optional(access: Access) -> Access:
    """Return the update without its return."""
    return structs.replace(access, operation=structs.replace(access.operation, ret=None))


def _return_of(access: Access) -> int:
    return NEVER if access.operation.ret is None else access.operation.ret
