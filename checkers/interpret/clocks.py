"""Signs that the processes of a history have no common clock, so that times do not give the order of events.

Clocks that differ by less than any of these signs can show are taken to agree.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from itertools import pairwise

from splitbrain.checkers.history import READS, WRITES, History, Op
from splitbrain.checkers.history.assumptions import EITHER, INVALID, Assumption
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.synonyms import SPELLINGS, TAKES
from splitbrain.checkers.interpret.records import is_client

#: A time since 1970 is at least this, in any unit.
_EPOCH_SECONDS_MIN = 1_200_000_000
_UNIT_RATIOS = (10**3, 10**6, 10**9)
_TIMES_SAMPLE = 256
#: An offset between clocks shows among the first events.
_EVENTS_SAMPLE = 1000
#: A pause that is so many times longer than the rest of a history is rather an offset between clocks.
_PAUSE_RATIO = 100
#: Clocks are few, so their offsets are found in few rounds.
_ROUNDS_MAX = 16
_REMEDY = "record all times on one clock, or give --order time if they are"


def assumptions_on_units(times: Sequence[int]) -> Iterator[Assumption]:
    """Yield a doubt if a sample of the times has the same date in two units, as the logs of two programs may."""
    for low, high in pairwise(sorted(times[:: 1 + len(times) // _TIMES_SAMPLE])):
        if low >= _EPOCH_SECONDS_MIN and any(
            abs(high // ratio - low) < low // 10_000 for ratio in _UNIT_RATIOS
        ):
            subject = f"the jump from time {low} to {high}, which looks like a change of unit,"
            yield Assumption(subject, EITHER, (), "write all times in one unit", "was taken for a pause")


def assumptions_on_clocks(history: History) -> Iterator[Assumption]:
    """Yield a doubt for each sign of different clocks in a history that was joined by time."""
    if pause := _separating_pause(history.lines):
        subject = f"the jump from time {pause[0]} to {pause[1]}, which looks like a change of clock,"
        yield Assumption(subject, EITHER, (), _REMEDY, "was taken for a pause")
    elif early := early_read(history.lines):
        read, write = early
        subject = (
            f"the clock of process {read.process}, whose {read.f} at time {read.time_ns} returns what process "
            f"{write.process} begins to write at time {write.time_ns},"
        )
        yield Assumption(subject, INVALID, (), _REMEDY, "was taken to agree with the others")


def has_constant_offsets(processes: Sequence[int], times: Sequence[int]) -> bool:
    """Whether times go back repeatedly between the same processes, and one offset for each process explains them all.

    The lines of buffered or joined logs admit no such offsets. They are shortest distances, found by Bellman-Ford.
    """
    steps: dict[tuple[int, int], int] = {}
    falls: Counter[tuple[int, int]] = Counter()
    for edge, (before, after) in zip(pairwise(processes), pairwise(times), strict=True):
        steps[edge] = min(after - before, steps.get(edge, after - before))
        if after < before:
            falls[edge] += 1
    if max(falls.values(), default=0) < 2:
        return False
    leads = dict.fromkeys(processes, 0)
    for _ in range(_ROUNDS_MAX):
        earlier = dict(leads)
        for (first, second), step in steps.items():
            leads[second] = min(leads[second], leads[first] + step)
        if leads == earlier:
            return True
    return False


def _separating_pause(lines: Sequence[Op]) -> tuple[int, int] | None:
    """Return the ends of a pause that dwarfs the rest, if no process has events on both sides of it."""
    places = [*range(0, len(lines), 1 + len(lines) // _TIMES_SAMPLE), len(lines) - 1] if lines else []
    sample = [op for op in map(lines.__getitem__, places) if is_client(op)]
    times = [op.time_ns for op in sample]
    last = {op.process: op.time_ns for op in sample}
    pauses, horizon = [], min(times, default=0)
    for op, following in pairwise(sample):
        horizon = max(horizon, last[op.process])
        if horizon < following.time_ns:
            pauses.append((op.time_ns, following.time_ns))
    if not pauses:
        return None
    start, end = max(pauses, key=lambda pause: pause[1] - pause[0])
    active = times[-1] - times[0] - sum(high - low for low, high in pauses)
    return (start, end) if 0 < _PAUSE_RATIO * active < end - start else None


def early_read(lines: Sequence[Op]) -> tuple[Op, Op] | None:
    """Return a read that ends before the first write of its value begins, and that write, if it is another client's.

    A value such as 0 or the empty string may be the initial one.
    """
    written: set[Hashable] = set()
    unexplained: dict[Hashable, Op] = {}
    for place in range(len(lines)):
        if place >= _EVENTS_SAMPLE and not unexplained:
            break
        op = lines[place]
        if not op.value or not is_client(op):
            continue
        f = SPELLINGS.get(op.f, op.f)
        if op.type == "ok" and (f in READS or f in TAKES):
            is_tracked = place < _EVENTS_SAMPLE and not isinstance(op.value, list)  # it may be [key, value]
            if is_tracked and (item := hashable([op.key, op.value])) not in written:
                unexplained.setdefault(item, op)
        elif op.type == "invoke" and (f in WRITES or f in {"set", "cas", "enqueue", "push"}):
            item = hashable([op.key, op.value[-1] if f == "cas" and isinstance(op.value, list) else op.value])
            written.add(item)
            if (read := unexplained.pop(item, op)).process != op.process:
                return read, op
        elif op.type == "invoke" and f in {"add", "subtract", "append"}:  # a result is then not one argument
            return None
    return None
