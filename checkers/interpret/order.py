"""Orders a file of events: by their indexes, or else by their lines. Times that contradict that are a question.

    line  process  event                    time
    1     1        invoke read              30
    2     1        ok read, returns 7       40
    3     0        invoke write 7           10
    4     0        ok write                 20

These may be two logs that were joined, or one whose clock went back, so the reader asks for ``--order``. It need not
ask if the events *pair* only by their times: if only then each process alternates between invoking and completing.

A *place* is the position of an event in the file, from 0. ``is_rising(column, 0)`` allows equal neighbors, and
``is_rising(column, 1)`` does not.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import pairwise

from splitbrain.checkers.compiled.arrays import Column, count_of, counting, full, is_rising, sort_order, take
from splitbrain.checkers.compiled.event_order import alternates, first_fall, first_tie, split_processes
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.history.assumptions import EITHER, INVALID, Alternative, Assumption, Doubt
from splitbrain.checkers.interpret.questions import Questions

ORDERS = ("auto", "index", "time", "lines")
#: A time since 1970 is at least this, in any unit.
_EPOCH_SECONDS_MIN = 1_200_000_000
#: About this many evenly spaced times are examined for a change of unit.
_TIMES_SAMPLE = 256


@dataclass(slots=True, kw_only=True)
class EventOrder:
    """The columns of a file's events, by place. `settle` decides their order.

    Attributes:
        index, time: None if not every event has one.
        label: as in `checkers.compiled.events`; only the type and the flag ``NOTE`` count.
        has_own_clock: whether the times are in splitbrain's field ``time_ns``, for which equal ones are concurrent.
        is_jepsen: whether the file is in one of Jepsen's formats, whose times may go back a little.
        places: the place of each event in their order; None if that is the order of the file.
        has_new_indexes: whether the indexes of the file were replaced by the places, since they repeat.
        is_timed: whether events with equal times are concurrent.
    """

    index: Column | None
    time: Column | None
    process: Column
    label: Column
    has_own_clock: bool
    is_jepsen: bool
    questions: Questions
    places: Column | None = None
    has_new_indexes: bool = False
    is_timed: bool = False
    notes: list[str] = field(default_factory=list)
    assumptions: list[Assumption] = field(default_factory=list)

    def settle(self, order: str) -> None:
        """Decide the order, given the value of ``--order``. Afterwards `index` and `time` are columns.

        Raises:
            HistoryError: the file lacks the times or the indexes that this value needs.
        """
        count = len(self.label)
        if self.time is not None and count_of(self.time, 0) == count:  # it stands for none
            self.time = None
        self._drop_repeated_indexes()
        if order in ("index", "time") and getattr(self, order) is None and count > 1:
            raise HistoryError(
                f"{self.questions.source}: not every line has a unique {order}: choose another --order"
            )
        if order == "time" and self.time is not None:
            self._sort_by_time(self.time)
        elif order != "lines" and self.index is not None and not is_rising(self.index, 1):
            self.places = sort_order(self.index)
            self._note_sorting("index", self.index)

        if order != "time" and self.time is not None:
            times = self.time if self.places is None else take(self.time, self.places)
            self.is_timed = self.has_own_clock and is_rising(times, 0)
            if order == "auto" and not (self.is_jepsen and self.index is not None):
                self._compare_with(times)
        self.index = counting(0, count) if self.index is None else self.index
        self.time = full(count, 0) if self.time is None else self.time

    def _drop_repeated_indexes(self) -> None:
        """Forget the indexes unless they are unique, and ask what else they are."""
        index = self.index
        if index is None or is_rising(index, 1) or is_rising(take(index, sort_order(index)), 1):
            return
        self.index, self.has_new_indexes = None, True
        if count_of(index, index[0]) < len(index):  # some programs write 0 on every line
            ask_about_index(self.questions)

    def _by_time(self, times: Column) -> Column:
        is_reversed = not is_rising(times, 0) and is_rising(times[::-1], 0)
        return counting(0, len(times))[::-1] if is_reversed else sort_order(times)

    def _sort_by_time(self, times: Column) -> None:
        self.is_timed = True
        if is_rising(times, 0):
            return
        self.places = self._by_time(times)
        if not alternates(self.places, self.process, self.label):  # as in joined logs with the same numbers
            self.process = split_processes(times, self.process, self.label, max(self.process) + 1)
            self.notes.append("a process whose times start again got a new number from there on")

    def _note_sorting(self, name: str, keys: Column) -> None:
        fall = first_fall(keys)
        self.notes.append(
            f"{self.questions.source}: events were sorted by {name}, because the file has them out of order (it lists "
            f"{name} {keys[fall - 1]} above {name} {keys[fall]}); use --order lines to keep the file's order"
        )

    def _pairs_up(self, places: Column) -> bool:
        """Whether each process alternates between invocations and completions, in this order."""
        return alternates(places, self.process, self.label)

    def _compare_with(self, times: Column) -> None:
        """Ask if the times, which are in the order so far, contradict it."""
        stated = "lines" if self.index is None else "index"
        fall = first_fall(times)
        is_disordered = fall >= 0 and stated == "lines" and not self._pairs_up(counting(0, len(times)))
        if is_disordered and self._pairs_up(self._by_time(times)):
            self._sort_by_time(times)
            self._note_sorting("time", times)
            ask_about_units(times, self.questions)
            return
        is_one_log = fall < 0 or stated == "index" or is_disordered or self._pairs_up(self._by_time(times))
        if self.is_jepsen and is_one_log:
            # Its threads take the time a moment before they log an event, so the judge tries both orders.
            if fall >= 0:
                by_time = Alternative(order="time", meaning="if all times are from one clock")
                subject = f"the order of events (time {times[fall]} stands below time {times[fall - 1]})"
                self.assumptions.append(
                    Doubt(
                        subject,
                        EITHER,
                        (by_time,),
                        "--order lines",
                        "was taken from the lines",
                        topic="order",
                    )
                )
        elif fall >= 0:
            self.questions.ask(
                "order",
                f"the times contradict the order of the {stated} (time {times[fall]} stands below time "
                f"{times[fall - 1]}): give --order time if all times are from one clock, or --order {stated} if each "
                "line was written when its event happened",
            )
        elif stated == "lines" and len(times) > 2 and times[0] == times[-1]:
            ask_about_equal_times(self.questions, "--order lines if the lines are in the order of events")
        elif (
            stated == "lines"
            and not self.is_timed
            and (tie := first_tie(times, self.process, self.label)) >= 0
        ):
            # The order of the lines is the stricter meaning, so only a violation can depend on it.
            concurrent = Alternative(order="time", meaning="if such events are concurrent")
            subject = f"the order of events with equal times (such as {times[tie]})"
            self.assumptions.append(
                Doubt(
                    subject, INVALID, (concurrent,), "--order lines", "was taken from the lines", topic="ties"
                )
            )
        ask_about_units(times, self.questions)


def ask_about_index(questions: Questions) -> None:
    """Ask about a field ``index`` whose values repeat, and so cannot order the events."""
    questions.ask(
        "index",
        "an index appears on two lines: give --field key=index if it selects the object, or --field ignore=index if "
        "the file holds one run and that field has no bearing on it",
    )


def ask_about_equal_times(questions: Questions, option: str) -> None:
    """Ask about times that order nothing."""
    questions.ask(
        "order",
        "all times are equal, so they order nothing: if a spreadsheet has rounded them, export them again with all "
        f"their digits; or give {option}",
    )


def ask_about_units(times: Column, questions: Questions) -> None:
    """Ask if a sample of the times has the same date in two units, as the logs of two programs may."""
    for low, high in pairwise(sorted(times[:: 1 + len(times) // _TIMES_SAMPLE])):
        # Whether `high` is within 0.01% of `low` after a conversion to another unit.
        if low >= _EPOCH_SECONDS_MIN and any(abs(high // 10**n - low) < low // 10_000 for n in (3, 6, 9)):
            questions.ask(
                "unit",
                f"the jump from time {low} to {high} looks like a change of unit: write all times in one unit, or give "
                "--order time if it is a pause",
            )
