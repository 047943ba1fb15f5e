"""The story of a failing seed: where the test failed and with which values, then what happened, in order of time.

Theory of operation
    The seed is run once more with a `Watcher`. What it took down and the operations of the history are put in order of
    time. Equal lines one after the other are told once, with their number.

    What the failing line names is recorded, too, and where a run that passes is known, the first value that
    it does not have is marked: for a race, that is where it happened.
"""

from __future__ import annotations

import itertools
import traceback
from collections.abc import Iterator
from typing import Any, NamedTuple

from splitbrain.harness.scenario.execute import Ran
from splitbrain.harness.scenario.values import Place, Wanted, place_of
from splitbrain.harness.scenario.watch import ASKED, BREAKS, FAULT, MATTERS, VALUE, Event, Watcher
from splitbrain.harness.shrink.words import HEAD, WENT_WRONG, answer, call, on_a_page, row
from splitbrain.harness.sim.isolation.modules import is_user_file

ROWS_MAX = 40
CONFIGURATIONS_MAX = 3_000  # for one object, to find where it goes wrong


class Violation(NamedTuple):
    """An object of the history, and the completion with which it can no longer be right."""

    key: Any
    line: int
    time_ns: int


def story(ran: Ran, watcher: Watcher, parting: tuple[int, str] | None = None) -> list[str]:
    """Its lines.

    Args:
        ran: the failing run.
        watcher: what it heard.
        parting: which recorded value no passing run has, and what is to be said of it.
    """
    wrong = _first_violation(ran)
    seen = _with_values(watcher, parting)
    broken = next((place for place, one in enumerate(seen) if one.what.startswith(BREAKS)), None)
    if broken is not None and wrong is None and ran.error is None:
        del seen[broken + 1 :]
    if wrong is not None:
        seen = [one for one in seen if one.time_us * 1000 <= wrong.time_ns]
    told = sorted([*seen, *_operations(ran, wrong)], key=lambda one: (one.time_us, one.who != FAULT))
    rows: list[tuple[str, int]] = []
    for (who, what), group in itertools.groupby(told, key=lambda one: one[1:3]):
        same = list(group)
        more = f" ({len(same)} times)" if len(same) > 1 else ""
        rows.append((row(same[0].time_us / 1e6, who, what + more), max(one.rank for one in same)))
    return [HEAD, *on_a_page(_without_the_oldest(rows))] if rows else []


def _with_values(watcher: Watcher, parting: tuple[int, str] | None) -> list[Event]:
    """All events, and between them what the variables held."""
    if watcher.recorder is None:
        return list(watcher.events)
    told: list[Event] = []
    for place, change in enumerate(watcher.recorder.changes):
        told += watcher.events[len(told) - place : change.after]
        task = f"{change.task}: " if str(change.task) else ""
        what, rank = f"{task}{change.what}  ({change.place})", VALUE
        if parting is not None and parting[0] == place:
            what, rank = f"{what}   <== {parting[1]}", MATTERS
        told.append(Event(change.time_us, change.host, what, rank))
    told += watcher.events[len(told) - len(watcher.recorder.changes) :]
    if not watcher.recorder.is_whole:
        last = told[-1]
        told.append(Event(last.time_us, last.who, "there were more values; no more are told"))
    return told


def where(ran: Ran) -> Place:
    """The user's lines that led to what is wrong, and what the last one names."""
    if ran.error is None:
        return ran.broken_at or Place((), Wanted())
    walked = traceback.walk_tb(ran.error.__traceback__)
    return place_of([(frame, line) for frame, line in walked if is_user_file(frame.f_code.co_filename)])


def _first_violation(ran: Ran) -> Violation | None:
    """With which completion the history can no longer be right."""
    if ran.model is None or ran.valid != "invalid" or ran.error is not None:
        return None
    from splitbrain.checkers.history import History  # noqa: PLC0415 - seldom, and slow to load
    from splitbrain.checkers.linear.first import first_violations  # noqa: PLC0415 - as above
    from splitbrain.checkers.models import model_by_name  # noqa: PLC0415 - as above

    found = first_violations(History.of(ran.ops), model_by_name(ran.model), configurations=CONFIGURATIONS_MAX)
    if not found:
        return None
    key, index = min(found.items(), key=lambda one: one[1])
    return Violation(key, index, ran.ops[index].time_ns)


def _without_the_oldest(rows: list[tuple[str, int]]) -> list[str]:
    """Where there are too many rows: without those that matter less, the oldest first."""
    surplus = len(rows) - ROWS_MAX + 1
    if surplus <= 0:
        return [text for text, _ in rows]
    by_rank = sorted(range(len(rows)), key=lambda place: rows[place][1])  # the order of time stays
    dropped = {place for place in by_rank[:surplus] if rows[place][1] < MATTERS}
    kept = [text for place, (text, _) in enumerate(rows) if place not in dropped]
    return [f"{'':12}... {len(dropped)} other lines left out ...", *kept] if dropped else kept


def _operations(ran: Ran, wrong: Violation | None) -> Iterator[Event]:
    """Those of the object that is wrong, up to there; all, where nothing is."""
    asked: dict[Any, Any] = {}
    for op in ran.ops if wrong is None else ran.ops[: wrong.line + 1]:
        if wrong is not None and op.key != wrong.key:
            continue
        if op.type == "invoke":
            asked[op.process] = op.value
            what = f"asks: {call(op, op.value)}"
        else:
            what = answer(op, asked.pop(op.process, None))
        if wrong is not None and op.index == wrong.line:
            what += WENT_WRONG
        yield Event(op.time_ns // 1000, f"client {op.process}", what, ASKED)
