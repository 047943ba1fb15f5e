"""A guess about a file never decides its verdict: order, errors, results, and histories in several files."""

from __future__ import annotations

import io
import json

import pytest

from splitbrain import HistoryError, Inconsistent, check, read_history
from splitbrain.checkers import parse_history
from splitbrain.checkers.compiled import fast
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.judge.stream import check_stream
from tests.support.history_files import LAYOUTS, Timed, as_csv, as_edn, as_json_lines, outcome_of


def in_turn(*operations):
    return [
        {"process": 0, "start": 10 * n, "end": 10 * n + 5, "key": "k"} | one
        for n, one in enumerate(operations, 1)
    ]


def op(f, value=None, **fields):
    return {"f": f, "value": value, **fields}


def pair(process, f, value, start, end):
    common = {"process": process, "f": f}
    return [
        common | {"type": "invoke", "value": None if f == "read" else value, "time": start},
        common | {"type": "ok", "value": value, "time": end},
    ]


def assert_outcome(rows, expected, **options):
    """``counted`` is a pass that notes what it ignored, and that a strict check rejects."""
    assert outcome_of(rows, **options) == ("valid" if expected == "counted" else expected)
    if expected == "counted":
        assert any("the check ignored" in note for note in check(rows, **options).notes)
        assert outcome_of(rows, strict=True, **options) == "rejected"


FIRST_MACHINE = pair(0, "write", 1, 1, 2) + pair(1, "read", 1, 3, 4) + pair(0, "read", 1, 60, 61)
SECOND_MACHINE = pair(2, "write", 2, 10, 11)
TIED = pair(0, "write", 1, 1, 2) + pair(1, "read", None, 2, 3)


def test_joined_logs_are_ordered_by_time():
    assert check(FIRST_MACHINE + SECOND_MACHINE).valid == "invalid"
    numbered = [row | {"index": n} for part in (FIRST_MACHINE, SECOND_MACHINE) for n, row in enumerate(part)]
    assert check(numbered).valid == "invalid"


def test_three_logs_that_overlap_in_turn_ran_together_unless_their_clocks_may_have_restarted():
    def logs(*spans):
        operations = [(0, "write", 1), (1, "read", None), (2, "read", 1)]
        return [row for one, span in zip(operations, spans, strict=True) for row in pair(*one, *span)]

    assert outcome_of(logs((10, 20), (18, 30), (28, 40))) == "valid"
    assert outcome_of(logs((1, 4), (2, 5), (3, 40))) == "rejected"


@pytest.mark.parametrize(
    ("rows", "by_time", "by_lines"),
    [
        (
            pair(0, "write", 1, 1, 2) + pair(1, "read", 2, 4, 5) + pair(0, "write", 2, 3, 8),
            "valid",
            "invalid",
        ),
        (FIRST_MACHINE + pair(0, "write", 2, 3, 11) + pair(1, "read", 1, 2, 5), "invalid", "invalid"),
        (FIRST_MACHINE + pair(1, "write", 2, 3, 11), "invalid", "valid"),
        (TIED, "valid", "invalid"),
    ],
)
def test_times_and_lines_must_agree(rows, by_time, by_lines):
    assert [check(rows, order=order).valid for order in ("time", "lines")] == [
        by_time,
        by_lines,
    ]
    if by_time == by_lines:
        assert check(rows).valid == by_time
    else:
        with pytest.raises(HistoryError, match=f"{by_time} with --order time .* or --order lines"):
            check(rows)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("last", "expected"),
    [
        (op("get", error="leader not found"), "valid"),
        (op("get", error="E17", status="fail"), "valid"),
        (op("get", error="context deadline exceeded"), "valid"),
        (op("get", error="key doesn't exist"), "invalid"),
        (op("get", error='etcdserver: key "k" not found'), "invalid"),
        (op("get", error="404 Not Found", status="error"), "invalid"),
        (op("get", error="not found", status="fail"), "absent"),
        (op("get", error="redis: nil"), "invalid"),
        (op("get", error="zk: node does not exist"), "invalid"),
        (op("get", error="server returned 404"), "absent"),
        (op("get", error="key missing on node n1"), "absent"),
        (op("get", error="KeyError", status="fail"), "absent"),
        (op("get", error="no such host"), "valid"),
        (op("get", error="key is locked"), "valid"),
        (op("delete", error="key not found"), "absent"),
        (op("cas", [1, 2], error="server: compare failed"), "mismatch"),
        (op("cas", [1, 2], error="ConditionalCheckFailed", status="fail"), "mismatch"),
        (op("cas", [1, 2], error="BadVersion", status="fail"), "mismatch"),
        (op("cas", [1, 2], error="cas failed", status="fail"), "mismatch"),
        (op("cas", [1, 2], error="EXISTS", status="fail"), "mismatch"),
        (op("get", error="NoNode", status="fail"), "absent"),
        (op("get", error="user not found", status="fail"), "absent"),
        (op("get", error="upstream not found", status="fail"), "valid"),
        (op("get", error="quota exceeded"), "valid"),
        (op("get", error="table not found"), "absent"),
        (op("get", error="item not present", status="fail"), "absent"),
        (op("get", error="rejected"), "valid"),
        (op("get", error="conflict"), "valid"),
        (op("cas", [1, 2], error="term mismatch"), "valid"),
        (op("cas", [1, 2], error="value mismatch: got 3"), "invalid"),
        (op("cas", [1, 2], error="compare failed"), "mismatch"),
    ],
)
def test_the_meaning_of_an_error(last, expected):
    rows = in_turn(op("put", 1), op("get", 1), last)
    if expected.endswith("valid"):
        assert check(rows).valid == expected
        return
    option = f"{expected}={last['error']}"
    with pytest.raises(HistoryError, match=f"invalid with --field '?{option}"):
        check(rows)
    assert [check(rows, fields=[one]).valid for one in (option, "ignore=reasons")] == ["invalid", "valid"]
    assert check(in_turn(last, op("put", 3), op("get", 3))).valid == "valid", "both readings pass"


@pytest.mark.parametrize("write", [as_json_lines, as_csv])
def test_a_read_that_fails_because_its_key_is_absent_is_an_observation(write):
    def outcome(*operations, **options):
        return outcome_of(io.StringIO(write(in_turn(*operations))), **options)

    put = op("put", 1, status="ok")
    absent, failed = (op("get", status="fail", error=text) for text in ("no such key", "leader not found"))
    assert outcome(failed, absent, put) == "valid"
    assert outcome(put, absent) == "rejected"
    assert outcome(put, absent, fields=["ignore=reasons"]) == "unknown"
    assert outcome(absent | {"f": "delete"}, failed, put) == "unknown"


def test_a_stated_status_beats_the_presence_of_an_error():
    assert check(in_turn(op("put", 1, status="rejected", error="quota"), op("get", 1))).valid == "invalid"
    assert check(in_turn(op("put", 1, status="failed", error="timeout"), op("get", 1))).valid == "valid"


@pytest.mark.parametrize(
    ("previous", "deleted", "expected"), [(5, 1, "valid"), (4, 1, "invalid"), (5, 0, "invalid")]
)
def test_a_map_that_an_update_returns_may_say_what_it_found(previous, deleted, expected):
    rows = in_turn(
        op("put", 5, response={"rev": 1}),
        op("put", 6, response={"rev": 2, "prev_kv": {"key": "k", "value": previous}}),
        op("delete", response={"rev": 3, "deleted": deleted}),
        op("delete", response={"rev": 3, "deleted": 0}),
    )
    assert outcome_of(rows) == expected


@pytest.mark.parametrize(
    ("write", "update", "lookup", "reason"),
    [
        (as_json_lines, "put", "get", {"exception": "KeyError"}),
        (as_csv, "put", "get", {"err_msg": "no such key"}),
        (as_edn, "write", "read", {"error": ["key-does-not-exist", "not found"]}),
        (as_edn, "enqueue", "dequeue", {"error": "empty"}),
    ],
)
def test_a_failed_event_may_report_that_there_was_no_value(write, update, lookup, reason):
    def outcome(*operations, **options):
        rows = [row | {"time": n} for n, row in enumerate(row for one in operations for row in one)]
        return outcome_of(io.StringIO(write(rows)), **options)

    invocation = {"process": 0, "type": "invoke", "f": lookup, "value": None}
    missed = [invocation, invocation | {"type": "fail"} | reason]
    stored, found = pair(0, update, 1, 0, 0), [invocation, invocation | {"type": "ok", "value": 1}]
    assert [outcome(missed, stored, found), outcome(stored, missed, found)] == ["valid", "rejected"]
    assert outcome(stored, missed, found, fields=["ignore=reasons"]) == "valid"


@pytest.mark.parametrize(
    ("operations", "expected"),
    [
        ([op("put", 1), op("delete", n=1), op("delete", n=0)], "valid"),
        ([op("put", 1), op("delete", n=1), op("delete", n=1)], "rejected"),
        ([op("put", 1), op("delete", found=False)], "invalid"),
        ([op("put", 1, found=False), op("delete", found=False), op("get", found=False)], "valid"),
        ([op("offer", 5, depth=1), op("offer", 6, depth=2), op("poll", result=5)], "valid"),
        ([op("put", 1), op("put", 2), op("delete", 2), op("delete"), op("get")], "valid"),
        ([op("put", 1), op("put", 2), op("delete", 1), op("delete"), op("get")], "rejected"),
        ([op("put", 1), op("put", 2), op("delete", 1), op("delete", 1), op("get")], "rejected"),
        ([op("put", 1, nx=True), op("put", 2, nx=True), op("get", 2)], "invalid"),
        ([op("put", 1), op("cas", [7, 2], response={"swapped": False}), op("get", 1)], "valid"),
        ([op("put", 1), op("cas", [1, 2], response={"swapped": False})], "invalid"),
        ([op("put", 1), op("put", 2, response={"applied": False}), op("get", 2)], "rejected"),
        ([op("incr", result={"count": 1}), op("incr", result={"count": 2})], "valid"),
        ([op("incr", result={"count": 1}), op("incr", result={"count": 1})], "rejected"),
        ([op("incr", 1, result=1), op("incr", 1, result=1)], "rejected"),
        ([op("incr", 1, result=1)] * 4, "rejected"),
        ([*[op("incr", 1, result=1)] * 2, op("get", 2)], "valid"),
        ([*[op("incr", 1, result=1)] * 4, op("get", 4)], "valid"),
        (
            [
                op("put", 1),
                op("cas", [1, 2], result={"ok": True, "rev": 2}),
                op("cas", [1, 3], result={"rev": 2}),
            ],
            "valid",
        ),
        ([op("get", result="MISS"), op("put", 1), op("get", result=1)], "rejected"),
    ],
)
def test_what_an_update_reports_in_another_place_is_not_overlooked(operations, expected):
    assert_outcome(in_turn(*operations), expected)


@pytest.mark.parametrize(
    ("name", "operations"),
    [
        ("depth", [op("offer", 5, depth=1), op("offer", 6, depth=1), op("poll", result=5)]),
        ("created", [op("put", 1, created=True), op("put", 2, created=True), op("get", 2)]),
    ],
)
def test_a_field_without_a_role_is_named_and_fails_a_strict_check(name, operations):
    assert f'the field "{name}"' in str(check(in_turn(*operations)).notes)
    assert outcome_of(in_turn(*operations), strict=True) == "rejected"


def test_a_revision_that_goes_back_is_not_overlooked():
    def rows(revision):
        return in_turn(op("put", 1, revision=5), op("put", 2, revision=revision), op("get", 2, revision=9))

    assert check(rows(6)).valid == "valid"
    with pytest.raises(HistoryError, match="invalid with --model revision-register"):
        check(rows(4))


def test_a_take_whose_flag_is_false_may_have_found_the_queue_empty():
    offer, missed, found = op("offer", 5, ok=True), op("poll", ok=False), op("poll", result=5, ok=True)
    assert check(in_turn(missed, offer, found)).valid == "valid"
    with pytest.raises(HistoryError, match="invalid with --field found=ok"):
        check(in_turn(offer, missed, found))


def test_the_only_value_of_an_increment_may_be_its_result():
    def increments(*values):
        return in_turn(*(op("incr", value) for value in values[:-1]), op("get", values[-1]))

    with pytest.raises(HistoryError, match=r"valid with --field result=value .* --field argument=value"):
        check(increments(1, 2, 3, 3))
    assert check(increments(1, 2, 3, 3), fields=["result=value"]).valid == "valid"
    assert check(increments(1, 2, 3, 3), fields=["argument=value"]).valid == "invalid"
    assert [check(increments(1, 2, *rest)).valid for rest in ((3, 6), (2, 2))] == ["valid", "invalid"]


@pytest.mark.parametrize(("read", "empty", "model"), [("read", 0, "counter"), ("read", [], "set")])
def test_reads_alone_do_not_show_the_kind_of_object(read, empty, model):
    rows = in_turn(op(read, result=empty), op(read, result=empty))
    with pytest.raises(HistoryError, match=f"but valid with --model {model}"):
        check(rows)
    assert [check(rows, one).valid for one in (model, "kv")] == ["valid", "invalid"]
    assert check(in_turn(op(read, result=empty), op(read, result=3))).valid == "invalid"


def test_logs_that_hardly_overlap_may_be_one_log_with_several_clocks():
    rows = pair(0, "write", 1, 10, 20) + pair(1, "read", 1, 30, 40) + pair(0, "read", 1, 90, 100)
    rows += pair(2, "write", 2, 70, 80)
    with pytest.raises(HistoryError, match=r"but valid with --order lines .* or --order time"):
        check(rows)
    assert [check(rows, order=order).valid for order in ("time", "lines")] == ["invalid", "valid"]
    assert check([*rows[:4], *pair(0, "read", 2, 90, 100), *rows[6:]]).valid == "valid", "2 is read first"
    assert check([*rows[:4], *pair(0, "read", 3, 90, 100), *rows[6:]]).valid == "invalid"


@pytest.mark.parametrize(("swapped", "kept"), [(1, 0), (5, 6)])
def test_the_result_of_a_cas_may_say_that_it_failed(swapped, kept):
    rows = [op("put", 5), op("cas", [5, 6], result=swapped), op("cas", [5, 7], result=kept)]
    with pytest.raises(HistoryError, match="but valid with --model kv-with-results"):
        check(in_turn(*rows))
    assert [check(in_turn(*rows, op("get", n)), "kv-with-results").valid for n in (6, 7)] == [
        "valid",
        "invalid",
    ]


@pytest.mark.parametrize("sentinel", [-1, 0, "empty"])
def test_a_result_may_stand_for_no_value(sentinel):
    rows = in_turn(op("poll", result=sentinel), op("offer", 5), op("poll", result=5))
    with pytest.raises(HistoryError, match=f"but valid with --field absent={sentinel} "):
        check(rows)
    assert check(rows, fields=["ignore=sentinels"]).valid == "invalid"
    assert check(in_turn(op("offer", 5), op("poll", result=sentinel))).valid == "invalid"


@pytest.mark.parametrize("name", ["t", "created_at", "unixnano"])
def test_an_unused_field_may_hold_the_times(name):
    rows = [
        {name if field == "time" else field: row[field] for field in row}
        for row in FIRST_MACHINE + SECOND_MACHINE
    ]
    with pytest.raises(HistoryError, match=f"invalid with --field time={name} "):
        check(rows)
    assert check(rows, order="lines").valid == "valid"
    assert check(sorted(rows, key=lambda row: row[name])).valid == "invalid"


@pytest.mark.parametrize("write", [as_json_lines, as_csv, as_edn])
def test_logs_may_have_been_numbered_after_joining(write):
    text = write([row | {"index": n} for n, row in enumerate(FIRST_MACHINE + SECOND_MACHINE)])
    with pytest.raises(HistoryError, match="invalid with --order time"):
        check(io.StringIO(text))
    assert check(io.StringIO(text), order="index").valid == "valid"


def test_concatenated_tables_repeat_their_header():
    assert check(io.StringIO(as_csv(FIRST_MACHINE) + as_csv(SECOND_MACHINE))).valid == "invalid"


def test_joined_logs_must_have_one_unit():
    logs = ((FIRST_MACHINE, 1), (SECOND_MACHINE, 1000))
    with pytest.raises(HistoryError, match="write all times in one unit"):
        check([row | {"time": (1_790_000_000 + row["time"]) * unit} for log, unit in logs for row in log])


def shifted(rows, offset):
    return [row | {"time": row["time"] + offset} for row in rows]


@pytest.mark.parametrize("is_one_file", [True, False])
@pytest.mark.parametrize(
    ("logs", "sign", "by_time"),
    [
        (
            (FIRST_MACHINE, pair(2, "read", 1, -9, -8)),
            "returns what process 0 begins to write",
            "invalid",
        ),
        (
            (shifted(FIRST_MACHINE, 86_400), pair(2, "read", None, 3, 4)),
            "change of clock",
            "valid",
        ),
    ],
)
def test_joined_logs_must_have_one_clock(tmp_path, logs, sign, by_time, is_one_file):
    for number, log in enumerate([logs[0] + logs[1]] if is_one_file else logs):
        (tmp_path / f"{number}.jsonl").write_text(as_json_lines(log))
    given = tmp_path / "0.jsonl" if is_one_file else [tmp_path]
    with pytest.raises(HistoryError, match=f"{sign}.*--order time"):
        check(given)
    assert check(given, order="time").valid == by_time


def test_a_shared_log_keeps_its_order_if_its_times_show_different_clocks():
    def log(results, lags):
        return [
            row
            for n, (result, lag) in enumerate(zip(results, lags, strict=True), 1)
            for row in pair(0, "write", n, 100 * n, 100 * n + 1)
            + pair(1, "read", result, 100 * n - lag, 100 * n - lag + 1)
        ]

    def additions(rows):
        return [row | {"f": "add", "value": 1} if row["f"] == "write" else row for row in rows]

    constant, varying = (9, 9, 9, 9), (9, -90, 9, 9)
    for lags in (constant, varying):  # by the times, values are read before they are written
        assert (
            outcome_of(log((1, 2, 3, 4), lags)) == outcome_of(additions(log((1, 2, 3, 4), lags))) == "valid"
        )
    assert outcome_of(log((1, 2, 3, 3), constant)) == "invalid"
    assert outcome_of(log((None, 1, 2, 3), constant)) == "rejected"
    late = log((None, 1, 2, 3), (-9,) * 4)  # stale reads, from a client whose lines are always written early
    assert outcome_of(sorted(late, key=lambda row: row["time"] - 20 * row["process"])) == "rejected"


@pytest.mark.parametrize("layout", ["events without times", "events in EDN", "records"])
def test_logs_that_stand_in_time_order_may_still_have_their_own_clocks(layout):
    reads = [Timed(1, 10 * n, 10 * n + 5, "read", "k", None, n) for n in (1, 2)]
    writes = [Timed(0, 90 + 10 * n, 95 + 10 * n, "write", "k", n, n) for n in (1, 2)]
    rows = LAYOUTS.get(layout, LAYOUTS["events in EDN"])[0](reads + writes)
    if layout not in LAYOUTS:
        rows = [{name: row[name] for name in row if name != "time"} for row in rows]
    with pytest.raises(
        HistoryError, match=r"returns what process 0 begins to write .*on one clock.* --order"
    ):
        check(rows)
    assert check(rows, order="lines").valid == "invalid"
    assert check([row | {"process": 0} for row in rows]).valid == "invalid", "one client has one clock"


def test_explain_states_that_the_times_are_trusted(cli, tmp_path):
    (tmp_path / "h").write_text(as_json_lines(FIRST_MACHINE + SECOND_MACHINE))
    code, out, _ = cli("check", tmp_path / "h", "--explain", "--json")
    lines = json.loads(out)["explanation"]
    assert (code, any(line.startswith("clocks: all times") for line in lines)) == (1, True)
    assert any(
        line.endswith("was taken from the times, because the logs cover the same period") for line in lines
    )


def test_a_value_that_is_never_written_is_no_sign_of_another_clock():
    assert check(FIRST_MACHINE + pair(2, "read", 7, -9, -8)).valid == "invalid"


@pytest.mark.parametrize("write", [as_json_lines, as_csv])
def test_machines_do_not_share_a_monotonic_clock(write):
    def outcome(rows, **options):
        renamed = [{name.replace("time", "time_ns"): row[name] for name in row} for row in rows]
        return outcome_of(io.StringIO(write(renamed)), **options)

    stale = FIRST_MACHINE + SECOND_MACHINE
    assert [outcome(stale), outcome(stale, order="time")] == ["rejected", "invalid"]
    assert outcome(sorted(stale, key=lambda row: row["process"])) == "invalid", "one log, sorted by process"
    assert outcome(FIRST_MACHINE[:4] + pair(0, "read", 2, 60, 61) + SECOND_MACHINE) == "valid"


def test_a_clock_that_steps_back_does_not_hide_that_logs_were_joined():
    with pytest.raises(HistoryError, match="correct the times, or give --order lines"):
        check(FIRST_MACHINE + pair(2, "write", 2, 11, 10))
    assert check(FIRST_MACHINE + pair(0, "write", 2, 71, 70)).valid == "valid"


def test_a_duration_without_a_unit_must_fit_between_the_starts():
    stale = (op("write", 1), op("write", 2), op("read", 1))
    rows = [
        one | {"process": 0, "start": 1_790_000_000.5 + n, "latency": 20.5} for n, one in enumerate(stale)
    ]
    with pytest.raises(HistoryError, match="--field duration_ms=latency"):
        check(rows)
    assert check(rows, fields=["duration_ms=latency"]).valid == "invalid"


@pytest.mark.parametrize("is_numbered", [True, False])
def test_online_does_not_take_a_counter_for_a_register(cli, tmp_path, is_numbered):
    rows = pair(0, "read", 0, 1, 2) + pair(1, "read", 0, 3, 4) + pair(0, "add", 2, 5, 6)
    (tmp_path / "h").write_text(
        as_json_lines([row | {"index": n} if is_numbered else row for n, row in enumerate(rows)])
    )
    assert cli("check", tmp_path / "h", "--online").returncode == 0


def test_explain_shows_a_convention(cli, tmp_path):
    (tmp_path / "h").write_text(
        as_json_lines(in_turn(op("inc", result=0), op("inc", result=1), op("read", 2)))
    )
    assert "alternative --model add-and-get: invalid" in cli("check", tmp_path / "h", "--explain").stdout


def test_sequential_has_the_conventions_and_guards_of_linearizability():
    assert (
        check(in_turn(op("inc", result=0), op("inc", result=1), op("read", 2)), checkers="sequential").valid
        == "valid"
    )
    assert outcome_of(in_turn(op("write", 0), op("read", [0, ["0_1"]])), checkers="sequential") == "rejected"
    twice = in_turn(op("add", 2, result=2), op("add", 1, result=2))
    assert outcome_of(twice, checkers="sequential:model=counter") == "rejected"


def test_a_timestamp_in_the_only_value_of_a_record_is_observed():
    assert (
        check(in_turn(op("next", 5), op("next", 3), op("read", 5)), checkers="monotonic").valid == "invalid"
    )
    assert (
        check(in_turn(op("add", 5), op("read", 5), op("add", 3), op("read", 8)), checkers="monotonic").valid
        == "valid"
    )


@pytest.mark.parametrize(
    "rows",
    [
        TIED,
        [*TIED[:1], TIED[1] | {"value": -7}],
        [*FIRST_MACHINE[:5], FIRST_MACHINE[5] | {"type": "fail", "error": "no such key"}],
    ],
)
def test_online_rejects_what_the_judge_rejects(rows):
    assert outcome_of(rows) == "rejected"
    with pytest.raises(HistoryError, match="without --online"):
        check_stream(as_json_lines(rows).encode().splitlines(keepends=True), "h", is_finite=True)


@pytest.mark.parametrize("kinds", [(False, True), ("call", "return"), (0, 1), ("request", "response")])
@pytest.mark.parametrize("fields", [[], ["f=Value.Op:0=get,1=put"], ["f=input.op:0=get,1=put"]])
def test_porcupines_events(kinds, fields):
    def event(kind, number, **value):
        return {"ClientId": 0, "Kind": kinds[kind], "Value": value, "Id": number}

    put, get = event(0, 0, Op=1, Key="x", Value="a"), event(0, 1, Op=0, Key="x", Value="")
    done, empty = event(1, 0, Value=""), event(1, 1, Value="")
    assert check([put, get, done, empty], fields=fields).valid == "valid"
    assert check([put, done, get, empty], fields=fields).valid == "invalid"
    scanned = parse_history(as_json_lines([put, get, done, empty]).encode(), fields=fields)
    assert isinstance(scanned.lines, Events) == fast.installed()
    with pytest.raises(HistoryError, match="has the ID of no pending call, 1"):
        check([put, done, empty], fields=fields)


@pytest.mark.parametrize("name", ["process", "id"])
@pytest.mark.parametrize("write", [as_json_lines, as_csv])
def test_a_completion_need_not_repeat_its_invocation(name, write):
    for value, expected in ((1, "valid"), (2, "invalid")):
        rows = [{name: 0, "type": "invoke", "f": "write", "value": 1}, {name: 0, "type": "ok"}]
        rows += [{name: 1, "type": "invoke", "f": "read"}, {name: 1, "type": "ok", "value": value}]
        assert check(io.StringIO(write(rows))).valid == expected


@pytest.mark.parametrize(
    ("start", "starts", "duration", "short", "long"),
    [
        ("start", (10, 20), "duration", 9, 10),
        ("start", (1_790_000_000.25, 1_790_000_000.5), "elapsed", 0.125, 0.25),
        ("start", (1_790_000_000_000, 1_790_000_000_002), "latency_us", 1999, 2000),
        ("started_at", ("2026-01-01T00:00:00Z", "2026-01-01T01:00:01+01:00"), "took", "999ms", "1s"),
    ],
)
def test_a_start_and_a_duration(start, starts, duration, short, long):
    for length, expected in ((short, "invalid"), (long, "valid"), (None, "valid")):
        rows = [
            op("write", 1, **{start: starts[0], duration: length}),
            op("read", **{start: starts[1], duration: short}),
        ]
        assert check(rows).valid == expected


def test_the_unit_of_a_start_is_not_guessed():
    rows = [op("write", 1, start=10, duration_ms=5), op("read", start=20, duration_ms=5)]
    with pytest.raises(HistoryError, match="--field call_ms=start"):
        check(rows)
    assert [check(rows, fields=[f"call_{unit}=start"]).valid for unit in ("ms", "us")] == ["invalid", "valid"]


def test_files_are_joined_on_request(cli, tmp_path):
    (tmp_path / "a.jsonl").write_text(as_json_lines(FIRST_MACHINE))
    (tmp_path / "b.csv").write_text(
        as_csv([{name: row[name] for name in row if name != "process"} for row in SECOND_MACHINE])
    )
    code, out, _ = cli("check", tmp_path)
    assert (code, "check them together with --join" in out) == (0, True)
    assert cli("check", tmp_path, "--join", "--seconds", "1m").returncode == 1
    (tmp_path / "c.jsonl").write_text('{"process": 7, "type": "ok", "f": "read", "time": 5}\n')
    assert f"line 1 of {tmp_path / 'c.jsonl'}" in cli("check", tmp_path, "--join").stderr
    (tmp_path / "c.jsonl").write_text('{"process": 7, "type": "invoke", "f": "read"}\n')
    assert "c.jsonl: the events cannot be joined" in cli("check", tmp_path, "--join").stderr


def test_joined_files_may_wrap_their_operations(tmp_path):
    for client, one in enumerate((op("write", 1, start=1, end=2), op("read", start=3, end=4))):
        (tmp_path / f"{client}.json").write_text(json.dumps({"client": client, "operations": [one]}))
    assert check([tmp_path]).valid == "invalid"


@pytest.mark.skipif(not fast.installed(), reason="the kernels are not compiled")
@pytest.mark.parametrize("layout", [name for name in LAYOUTS if name != "calls and returns"])
def test_a_joined_log_stays_in_columns_and_needs_no_search(tmp_path, layout):
    rows_of, write = LAYOUTS[layout]
    puts = [Timed(n % 2, 10 * n, 10 * n + 3, "put", "k", f"v{n}", None) for n in range(1, 9)]
    rows = rows_of([*puts, Timed(0, 100, 101, "get", "k", None, "v8")])
    (tmp_path / "h").write_text(write(sorted(rows, key=lambda row: row["process"])))
    history = read_history(tmp_path / "h")
    assert isinstance(history.lines, Events)
    verdict = check(history)
    assert (verdict.valid, verdict.model, verdict.algorithm) == ("valid", "string-kv", "zones")


class Table:
    """A keyed model that unpacks [key, value] itself."""

    name, by_key = "table", True

    def initial(self):
        return frozenset()

    def step(self, state, operation):
        key, value = operation.result
        if operation.f == "store":
            return state | {(key, value)}
        return state if (key, value) in state else Inconsistent("another value")


@pytest.mark.parametrize(("loaded", "expected"), [(2, "valid"), (3, "invalid")])
def test_a_model_that_unpacks_pairs_gets_them(loaded, expected):
    events = [("invoke", "store", 2), ("ok", "store", 2), ("invoke", "load", None), ("ok", "load", loaded)]
    assert (
        check([op(f, [1, value], process=0, type=kind) for kind, f, value in events], Table()).valid
        == expected
    )
