"""Operations of one client that touch: one ends and the next begins at the same time, as the clock shows it.

Theory of operation
    Lines of one time are concurrent (`checkers.history`), for nobody knows which came first. Of one client it is known:
    it asks again when it has been answered. Were these two concurrent as well, a client could miss its own write, and a
    history that is wrong would fit.

    `apart` gives the history with times that say both. At one time the invocations of others and the answer come first,
    and a moment later the next invocation of the same client and the answers to others. Where two clients touch at one
    time, one of them was faster, and nobody knows which: there all stay concurrent.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise

import msgspec

from splitbrain.checkers.events import Events
from splitbrain.checkers.history import History, Op


def apart(history: History) -> History:
    """The same history where no operation begins at the very time at which the last one of its process has ended."""
    if not history.timed or not _may_touch(history.lines):
        return history
    groups = [list(group) for _, group in groupby(history.lines, key=lambda op: op.time_ns)]
    clients = [_touching(group) for group in groups]
    if not any(len(some) == 1 for some in clients):
        return history
    moments = max(len(group) for group in groups)
    least_ns = min((b[0].time_ns - a[0].time_ns for a, b in pairwise(groups)), default=moments + 1)
    if least_ns < 0:  # they run backwards, which the checkers refuse
        return history
    factor = 1 if least_ns > moments else moments + 1  # times without a unit
    lines: list[Op] = []
    for group, some in zip(groups, clients, strict=True):
        later = _moments(group, next(iter(some))) if len(some) == 1 else [0] * len(group)
        for at, op in sorted(zip(later, group, strict=True), key=lambda one: one[0]):
            time_ns = op.time_ns * factor + at
            lines.append(op if time_ns == op.time_ns else msgspec.structs.replace(op, time_ns=time_ns))
    return history.with_lines(lines)


def _may_touch(lines: Sequence[Op]) -> bool:
    """A quick test that most histories fail."""
    if isinstance(lines, Events):
        return lines.table.has_touching_operations()
    before = None
    for op in lines:
        if op.time_ns == before:
            return True
        before = op.time_ns
    return False


def _touching(group: Sequence[Op]) -> set[int]:
    """The processes that are answered and ask again, of lines of one time."""
    found: set[int] = set()
    answered: set[int] = set()
    for op in group if len(group) > 1 else ():
        if type(op.process) is not int:
            continue
        if op.type != "invoke":
            answered.add(op.process)
        elif op.process in answered:
            found.add(op.process)
    return found


def _moments(group: Sequence[Op], client: int) -> Iterator[int]:
    """How much later each line of one time came: of this client in its order, of others so that they are concurrent."""
    steps = [0]
    before = "invoke"
    for op in group:
        if op.process == client:
            steps.append(steps[-1] + (op.type == "invoke" and before != "invoke"))
            before = op.type
    mine = iter(steps[1:])
    for op in group:
        yield next(mine) if op.process == client else 0 if op.type == "invoke" else steps[-1]
