"""Times in every usual spelling put the lines in order, and none that is there is passed over."""

import json

import pytest

from splitbrain.checkers import HistoryError, parse_history
from splitbrain.checkers.check import check
from splitbrain.checkers.interpret.times import NoTimeError, moments, time_role

#: The last read is stale; the lines are sorted by process.
ROWS = (
    (10, 0, "invoke", "write", 1),
    (20, 0, "ok", "write", 1),
    (70, 0, "invoke", "write", 2),
    (80, 0, "ok", "write", 2),
    (30, 1, "invoke", "read", None),
    (40, 1, "ok", "read", 1),
    (90, 1, "invoke", "read", None),
    (95, 1, "ok", "read", 1),
)
FIELDS = ("process", "type", "f", "value")


def as_csv(rows, name="time"):
    """With a bar between the cells, so that a comma may stand in them."""
    cells = [["" if cell is None else str(cell) for cell in row] for row in rows]
    return "".join("|".join(row) + "\n" for row in [[name, *FIELDS], *cells]).encode()


def as_lines(rows, name="time"):
    return "".join(json.dumps(dict(zip((name, *FIELDS), row, strict=True))) + "\n" for row in rows).encode()


def as_edn(rows, name="time"):
    text = "{:%s %s, :process %d, :type :%s, :f :%s, :value %s}\n"
    return "".join(
        text
        % (name, "nil" if time is None else json.dumps(time), *row[:3], "nil" if row[3] is None else row[3])
        for time, *row in rows
    ).encode()


def written(spell):
    return [(spell(time), *row) for time, *row in ROWS]


SPELLINGS = {
    "numbers": lambda time: time,
    "seconds": lambda time: time / 1000,
    "a decimal comma": lambda time: f"0,{time:03}",
    "time of day": lambda time: f"10:00:00.{time:03}",
    "time of day with a comma": lambda time: f"9:59:59,{time:03}",
    "over midnight": lambda time: f"23:59:{time}" if time < 60 else f"00:00:{time - 60:02}",
    "of a German spreadsheet": lambda time: f"20.12.2026 10:{time // 60:02}:{time % 60:02}",
    "of an American spreadsheet": lambda time: f"12/20/2026 10:{time // 60:02}:{time % 60:02} PM",
    "day and month alike": lambda time: f"01/02/2026 10:{time // 60:02}:{time % 60:02}",
    "a log of Python": lambda time: f"2026-12-20 10:00:00,{time:03}",
    "nanoseconds of Go": lambda time: f"2026-12-20T10:00:00.0000000{time}Z",
    "a log of Apache": lambda time: f"20/Dec/2026:10:{time // 60:02}:{time % 60:02} +0100",
    "durations": lambda time: f"{time}ms" if time < 80 else f"0.0{time}s",
    "durations of pandas": lambda time: f"0 days 00:00:00.0{time}",
}


@pytest.mark.parametrize("write", [as_csv, as_lines, as_edn])
@pytest.mark.parametrize("spell", SPELLINGS.values(), ids=SPELLINGS)
def test_spellings(spell, write):
    """The wrong history is found, however its times are written."""
    history = parse_history(write(written(spell)), order="time")
    assert [op.process for op in history.lines] == [0, 0, 1, 1, 0, 0, 1, 1]
    assert check(history).valid == "invalid"


@pytest.mark.parametrize("write", [as_csv, as_lines, as_edn])
@pytest.mark.parametrize("name", ["timestamp", "ts", "time_ms", "Timestamp", "timeMs", "ts_us"])
def test_names(name, write):
    """The column may have another name, and a unit in it."""
    history = parse_history(write(ROWS, name), order="time")
    assert check(history).valid == "invalid"
    unit = {"time_ms": 10**6, "timeMs": 10**6, "ts_us": 1000}.get(name, 1)
    assert history.lines[-1].time_ns - history.lines[0].time_ns == 85 * unit


def test_a_name_with_a_unit_in_brackets():
    assert check(parse_history(as_csv(ROWS, "time (ms)"), order="time")).valid == "invalid"
    assert time_role("timeout") is None


@pytest.mark.parametrize("write", [as_csv, as_lines, as_edn])
def test_a_time_that_is_missing(write):
    """What the other times do not contradict is taken."""
    rows = [(None, *row) if time == 80 else (time, *row) for time, *row in ROWS]
    place = {as_csv: "row 5", as_lines: "line 4", as_edn: "line 4"}[write]
    with pytest.raises(HistoryError, match=f"missing on 1 of 8 lines .first on {place}"):
        parse_history(write(rows), order="time")
    assert parse_history(write(rows), order="lines").lines[3].process == 0
    in_order = sorted(rows, key=lambda row: row[0] or 80)
    history = parse_history(write(in_order))
    assert [op.process for op in history.lines] == [0, 0, 1, 1, 0, 0, 1, 1]
    assert check(history).valid == "invalid"


@pytest.mark.parametrize("write", [as_csv, as_lines, as_edn])
def test_a_time_that_cannot_be_read(write):
    """The message has its line, the value and the remedy; an index or an option makes it needless."""
    rows = [("8o", *row) if time == 80 else (time, *row) for time, *row in ROWS]
    place = {as_csv: "row 5", as_lines: "line 4", as_edn: "line 4"}[write]
    with pytest.raises(
        HistoryError, match=f"{place} has the time '8o', which cannot be read: write .*--order lines"
    ):
        parse_history(write(rows))
    assert parse_history(write(rows), order="lines").lines[3].process == 0
    numbered = b"".join(
        b'{"index":%d,%b\n' % (place, line[1:]) for place, line in enumerate(as_lines(rows).splitlines())
    )
    assert len(parse_history(numbered).lines) == 8


def test_files_without_times():
    """Empty cells and words are none: the order of the lines counts, and nothing is said."""
    for nothing in (None, "n/a", "-"):
        history = parse_history(as_csv([(nothing, *row) for _, *row in ROWS]))
        assert [op.process for op in history.lines] == [0, 0, 0, 0, 1, 1, 1, 1]
        assert history.notes == ()


def test_notes_need_no_time():
    """What a nemesis did counts for nothing."""
    note = (None, "nemesis", "info", "kill", None)
    for rows in ([note, *ROWS], [*ROWS, note]):
        assert check(parse_history(as_csv(rows), order="time")).valid == "invalid"


@pytest.mark.parametrize(
    ("times", "place", "says"),
    [
        (["999", "1,005"], 1, "more than one way"),
        (["01/02/2026 10:00", "02/01/2026 10:00"], 0, "more than one way"),
        (["13/02/2026 10:00", "02/13/2026 10:00"], 1, "a different format"),
        ([1, 2, "2026-12-20 10:00:00"], 2, "a different format from 1"),
        (["2026-12-20 10:00:00 CET", "2026-12-20 10:00:00 CEST"], 1, "a different time zone"),
        (["2026-12-20T10:00:00Z", "2026-12-20T10:00:00"], 1, "a different time zone"),
        (["08:00", "14:00", "20:00", "07:00"], 3, "without a date"),
        ([1, float("inf")], 1, "cannot be read"),
        ([1, {"at": 3}], 1, "cannot be read"),
        (["25:00:00"], 0, "cannot be read"),
        (["30.02.2026 10:00:00"], 0, "cannot be read"),
    ],
)
def test_what_is_not_certain(times, place, says):
    """No reading is guessed."""
    with pytest.raises(NoTimeError, match=says) as caught:
        moments(times)
    assert caught.value.place == place


def test_another_time_decides_how_all_are_read():
    assert moments(["12,5", "1,005"]) == [12_500_000_000, 1_005_000_000]
    assert moments(["1,234,567", "1,005", 999]) == [1_234_567, 1005, 999]
    one, other = moments(["13/02/2026 10:00", "02/01/2026 10:00"])
    assert one - other == 42 * 24 * 3600 * 10**9


def test_operations_with_times_of_day():
    """Both times of an operation may be written so; one that cannot be read is named."""
    table = "client,op,key,value,start,end\n0,write,x,1,10:00:00,10:00:05\n1,read,x,,10:00:08,%s\n"
    assert check(parse_history((table % "10:00:09").encode())).valid == "invalid"
    with pytest.raises(HistoryError, match="row 3 has the time '10:00:9x', which cannot be read"):
        parse_history((table % "10:00:9x").encode())


#: Names for the times of whole operations, and how long the history below took.
ENDS = {
    ("call", "return"): 70,
    ("start_ms", "end_ms"): 70 * 10**6,
    ("startedAt", "completedAt"): 70,
    ("Begin (us)", "Finish (us)"): 70 * 10**3,
    ("invoked_at_s", "responded_at_s"): 70 * 10**9,
    ("invoke_ms", "complete_us"): 70 * 10**6,
}


@pytest.mark.parametrize("names", ENDS, ids="-".join)
def test_names_of_the_times_of_whole_operations(names):
    scale = 1_000 if names == ("invoke_ms", "complete_us") else 1
    asked = [("write", 1, "ok"), ("read", "", 1), ("write", 2, "ok"), ("read", "", 1)]
    rows = [
        f"{n % 2},{f},{value},{answer},{20 * n},{(20 * n + 10) * scale}"
        for n, (f, value, answer) in enumerate(asked)
    ]
    history = parse_history("\n".join([f"client,op,value,response,{','.join(names)}", *rows, ""]).encode())
    assert check(history).valid == "invalid"
    assert history.lines[-1].time_ns - history.lines[0].time_ns == ENDS[names]
