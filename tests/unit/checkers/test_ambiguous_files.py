"""Files that need an option, because a correct system and a faulty one can both produce them.

Each case is a pair of executions whose operations are unambiguous, and a recorder for each. The two files are equal, so
a reader that gives a verdict on one of them gives a wrong verdict on the other.
"""

from __future__ import annotations

import io
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest

from splitbrain import HistoryError, check
from tests.support.history_files import as_json_lines, outcome_of

Rows = list[dict[str, Any]]


class Recording(NamedTuple):
    """What happened, how it was recorded, and the options that describe that recorder."""

    operations: Rows
    record: Callable[[Rows], Rows]
    options: dict[str, Any]


def op(process, f, value, start, end, **fields):
    return {"process": process, "f": f, "key": "k", "value": value, "start": start, "end": end} | fields


def setting(f, **fields):
    """Return a recorder that writes these fields on each operation of one name."""
    return lambda operations: [one | fields if one["f"] == f else one for one in operations]


def event_log(*, clock=lambda _process, time: time, written=lambda _process, time: time):
    """Return a recorder of events. `clock` gives the recorded time of each, and `written` when its line is appended."""

    def record(operations):
        events = [
            {"process": one["process"], "type": kind, "f": one["f"], "value": value, "time": one[end]}
            for one in operations
            for kind, end, value in (("invoke", "start", one["value"]), ("ok", "end", one.get("result")))
        ]
        events.sort(key=lambda event: written(event["process"], event["time"]))
        return [event | {"time": clock(event["process"], event["time"])} for event in events]

    return record


def twice(f, value, first, second):
    return [op(0, f, value, 30, 40, result=first), op(0, f, value, 50, 60, result=second)]


def after_put(**fields):
    return [PUT, op(1, "get", None, 30, 40, **fields), op(1, "get", None, 50, 60, result=1)]


PUT = op(0, "put", 1, 10, 20)
NO_RESULTS, NO_REASONS = {"fields": ["ignore=results"]}, {"fields": ["ignore=reasons"]}
#: The recording of a correct system, and that of a faulty one.
PAIRS = {
    "1 acknowledges a delete, or counts the deleted keys": (
        Recording([PUT, *twice("delete", None, 1, 0)], setting("delete", result=1), NO_RESULTS),
        Recording([PUT, *twice("delete", None, 1, 1)], list, {"model": "kv-with-results"}),
    ),
    "a failed read did not find the service, or the key": (
        Recording(
            after_put(status="fail", error="upstream not found"),
            lambda _: after_put(status="fail", error="not found"),
            NO_REASONS,
        ),
        Recording(
            after_put(),
            lambda _: after_put(status="fail", error="not found"),
            {"fields": ["absent=not found"]},
        ),
    ),
    "a client's clock is ahead, or its lines are written late": (
        Recording(
            [op(0, "put", 1, 10, 40), op(1, "get", None, 20, 45), op(1, "get", None, 50, 60, result=1)],
            event_log(clock=lambda process, time: time + 25 * process),
            {"order": "lines"},
        ),
        Recording(
            [op(0, "put", 1, 10, 40), op(1, "get", None, 45, 70), op(1, "get", None, 75, 85, result=1)],
            event_log(written=lambda process, time: time + 25 * (1 - process)),
            {"order": "time"},
        ),
    ),
    "a later client's clock is behind, or its log was appended": (
        Recording(
            [PUT, op(1, "get", None, 0, 5), op(1, "get", None, 6, 8)],
            event_log(clock=lambda _, time: time + 100, written=lambda process, time: (process, time)),
            {"order": "time"},
        ),
        Recording(
            [PUT, op(1, "get", None, 30, 35), op(1, "get", None, 36, 38)],
            event_log(clock=lambda process, time: time + 100 - 30 * process),
            {"order": "lines"},
        ),
    ),
    "an earlier client's clock is ahead, or its log was put first": (
        Recording(
            [op(0, "get", None, 0, 5), op(1, "put", 1, 10, 20)],
            event_log(clock=lambda process, time: time + 900 * (1 - process)),
            {"order": "lines"},
        ),
        Recording(
            [op(0, "get", None, 900, 905), op(1, "put", 1, 10, 20)],
            event_log(written=lambda process, time: (process, time)),
            {"order": "time"},
        ),
    ),
    "events with equal times were sorted, or were logged as they happened": (
        Recording(
            [op(0, "put", 1, 10, 27), op(1, "get", None, 23, 30)],
            event_log(clock=lambda _, time: time // 10, written=lambda process, time: (time // 10, process)),
            {"order": "time"},
        ),
        Recording(
            [op(0, "put", 1, 10, 23), op(1, "get", None, 27, 30)],
            event_log(clock=lambda _, time: time // 10),
            {"order": "lines"},
        ),
    ),
}


@pytest.mark.parametrize("name", PAIRS)
def test_a_file_that_fits_a_correct_and_a_faulty_system_needs_an_option(name):
    correct, faulty = PAIRS[name]
    text = as_json_lines(correct.record(correct.operations))
    assert as_json_lines(faulty.record(faulty.operations)) == text
    assert check(correct.operations).valid == "valid"
    assert check(faulty.operations, faulty.options.get("model")).valid == "invalid"
    with pytest.raises(HistoryError, match=r"--(field|order|assume|model) "):
        check(io.StringIO(text))
    assert [check(io.StringIO(text), **one.options).valid for one in (correct, faulty)] == [
        "valid",
        "invalid",
    ]


def queue_returning(results):
    """Return the operations of a queue whose puts return these results. Its lengths are 1, 1, 2, 2, 3, 3 and so on."""
    operations = []
    for n, result in enumerate(results):
        operations.append(op(0, "offer", 100 + n, 30 * n, 30 * n + 5, result=result))
        operations += [op(0, "poll", None, 30 * n + 10, 30 * n + 20, result=100 + n // 2)] * (n % 2 == 0)
    return operations


def test_a_null_from_a_put_may_hide_a_lost_value_if_deletes_return_previous_values():
    def overwriting(times, deleted=9):
        puts = [op(0, "put", 9, 2 * n, 2 * n + 1) for n in range(1 + times)]
        return [*puts, *twice("delete", None, deleted, None)]

    for times in range(4):
        assert outcome_of(overwriting(times)) == "valid"
        with pytest.raises(HistoryError, match="--assume harmless-nulls"):
            check(overwriting(times), strict=True)
    assert check(overwriting(1), fields=["ignore=nulls"], strict=True).valid == "valid"
    assert outcome_of(overwriting(1, deleted=8), fields=["ignore=nulls"]) != "valid", (
        "deletes are still checked"
    )
    assert any("the check ignored the result of each put" in note for note in check(overwriting(3)).notes)


def puts_returning(results, values=(10, 20, 30, 40)):
    return [
        op(0, "put", value, 2 * n, 2 * n + 1, result=result)
        for n, (value, result) in enumerate(zip(values, results, strict=True))
    ]
