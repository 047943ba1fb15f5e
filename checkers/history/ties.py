"""Ties: a client's operation completes and its next one is invoked at the same timestamp.

Theory of operation
    Events with equal times are concurrent, except that each process keeps its own order. Most algorithms see only each
    operation's *interval*, from its call to its return. If two clients have a tie at the same time, no choice of
    intervals expresses the true order. Below, a precedes b and c precedes d, and nothing else is ordered. But intervals
    that separate both pairs must also put a before d, or c before b:

        p0  |--- a ---|--- b ---|
        p1  |--- c ---|--- d ---|

    So those algorithms are run on two approximations of the true order:

    - `in_line_order` imposes a stronger order: events with equal times count as happening in the order in which they
      are listed. If the history is valid in that order, it is valid.
    - A *relaxation* (`Ties.relaxations`) imposes a weaker one: at each time it keeps only one client's order. If a
      relaxation is invalid, so is the history.

    If neither approximation settles the verdict, `checkers.linear.tied` runs an exact search.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import groupby, islice
from operator import attrgetter, eq, gt
from typing import TypeVar

from splitbrain.checkers.compiled.arrays import is_rising
from splitbrain.checkers.history import History, Op
from splitbrain.checkers.history.events import Events

_Result = TypeVar("_Result")
_time_of = attrgetter("time_ns")


def has_ties(history: History) -> bool:
    """Whether the history has ties that are not yet ordered. Decreasing times give False; pairing reports them."""
    lines = history.lines
    if not history.timed or history.is_line_order or history.ordered_clients:
        return False
    # The history is stored as arrays, so compiled code can test for ties, and for times that never decrease.
    if isinstance(lines, Events):
        return lines.table.has_touching_operations() and is_rising(lines.table.time.column(), 0)
    # Compare each time with the next. Most histories have no equal times, and need no closer look.
    times = list(map(_time_of, lines))
    has_equal_times = any(map(eq, times, islice(times, 1, None)))
    if not has_equal_times or any(map(gt, times, islice(times, 1, None))):
        return False
    return any(_tied_clients(events) for _, events in groupby(lines, _time_of))


def in_line_order(history: History) -> History:
    """Return the history with events of equal times ordered as they are listed."""
    ordered = history.with_lines(history.lines)
    ordered.is_line_order = True
    return ordered


class Ties:
    """The ties of a history that has some.

    Attributes:
        width: the largest number of clients with a tie at one time. If it is 1, the only relaxation is exact.
    """

    def __init__(self, history: History) -> None:
        self._history = history
        clients_at_each_time = (
            (time_ns, _tied_clients(events)) for time_ns, events in groupby(history.lines, _time_of)
        )
        self._tied_clients_by_time = {
            time_ns: clients for time_ns, clients in clients_at_each_time if clients
        }
        self.width = max(map(len, self._tied_clients_by_time.values()))

    def relaxation(self, turn: int = 0, preferred: int | None = None) -> History:
        """Return a history that keeps the order of one tied client at each time.

        That client is `preferred` if it has a tie at that time. Otherwise it is the one at position `turn` (cyclically)
        among the clients that have one.
        """
        relaxed = self._history.with_lines(self._history.lines)
        relaxed.ordered_clients = {
            time_ns: clients[clients.index(preferred) if preferred in clients else turn % len(clients)]
            for time_ns, clients in self._tied_clients_by_time.items()
        }
        return relaxed

    def relaxations(self, preferred: int | None = None) -> Iterator[History]:
        """Yield relaxations that together keep every tie, starting with all those of the `preferred` client."""
        if preferred is not None:
            yield self.relaxation(0, preferred)
        yield from map(self.relaxation, range(self.width))


def with_client_order(
    history: History, check: Callable[[History], _Result], is_violation: Callable[[_Result], bool]
) -> _Result:
    """Run a check that compares intervals, so that it also finds the violations of a client's own order.

    The history's own result is returned, unless it passes and the stronger `in_line_order` fails. Then the result is
    that of the first relaxation that fails, if one does.
    """
    result = check(history)
    if is_violation(result) or not has_ties(history) or not is_violation(check(in_line_order(history))):
        return result
    return next(filter(is_violation, map(check, Ties(history).relaxations())), result)


def _tied_clients(events: Iterable[Op]) -> list[int]:
    """Return the clients that have a completion and then an invocation among the events of one time."""
    completed: set[int] = set()
    tied: set[int] = set()
    for op in events:
        if type(op.process) is not int:
            continue
        if op.type != "invoke":
            completed.add(op.process)
        elif op.process in completed:
            tied.add(op.process)
    return sorted(tied)
