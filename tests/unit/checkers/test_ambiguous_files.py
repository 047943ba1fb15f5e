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
from tests.support.history_files import as_json_lines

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
    "true acknowledges an add, or says that the element was new": (
        Recording(twice("add", "a", True, False), setting("add", result=True), NO_RESULTS),
        Recording(twice("add", "a", True, True), list, {"model": "set-with-results"}),
    ),
    "1 acknowledges a delete, or counts the deleted keys": (
        Recording([PUT, *twice("delete", None, 1, 0)], setting("delete", result=1), NO_RESULTS),
        Recording([PUT, *twice("delete", None, 1, 1)], list, {"model": "kv-with-results"}),
    ),
    "the only put returns a revision, or a previous value that was never written": (
        Recording(after_put(result=1), setting("put", result=1004), NO_RESULTS),
        Recording([PUT | {"result": 1004}, *after_put(result=1)[1:]], list, {"model": "kv-with-results"}),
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
    "an unfamiliar error is a timeout, or an absent key": (
        Recording(after_put(error="timeout"), lambda _: after_put(error="E42"), NO_REASONS),
        Recording(after_put(), lambda _: after_put(error="E42"), {"fields": ["absent=E42"]}),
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
    with pytest.raises(HistoryError, match="the verdict depends on"):
        check(io.StringIO(text))
    assert [check(io.StringIO(text), **one.options).valid for one in (correct, faulty)] == [
        "valid",
        "invalid",
    ]


def queue_returning(*results):
    """Return the operations of a queue that is empty before its second put, and whose puts return these results."""
    first, second, third = (
        op(0, "offer", 5 + n, 30 * n, 30 * n + 5, result=result) for n, result in enumerate(results)
    )
    return [first, op(0, "poll", None, 10, 20, result=5), second, third]


@pytest.mark.parametrize("receipts", [(1, 1, 1), (1, 2, 3)], ids=["acknowledgments", "offsets"])
def test_wrong_lengths_that_equal_the_receipts_of_a_correct_queue_pass_with_a_note(receipts):
    """The true lengths are 1, 1 and 2. No checker can tell a queue that miscounts from one that returns receipts."""
    verdict = check(io.StringIO(as_json_lines(queue_returning(*receipts))))
    assert verdict.valid == "valid"
    assert any("the check ignored the result of each enqueue" in note for note in verdict.notes)


def test_puts_that_always_return_null_pass_with_a_note():
    """A store that loses previous values records the same as one whose puts return nothing."""
    rows = [PUT, op(0, "put", 2, 22, 25), *twice("delete", None, 2, None)]
    verdict = check(io.StringIO(as_json_lines(rows)))
    assert (verdict.valid, verdict.model) == ("valid", "kv-with-results")
    assert any("the check ignored the result of each put" in note for note in verdict.notes)
