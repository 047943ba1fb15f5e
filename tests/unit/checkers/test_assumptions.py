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
from tests.support.history_files import LAYOUTS, Timed, as_csv, as_json_lines, outcome_of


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
    assert outcome_of(rows, fields=["result=response"]) == expected


@pytest.mark.parametrize(
    ("operations", "expected"),
    [
        ([op("put", 1), op("delete", n=1), op("delete", n=1)], "rejected"),
        ([op("put", 1, found=False), op("delete", found=False), op("get", found=False)], "valid"),
        ([op("put", 1), op("put", 2), op("delete", 1), op("delete"), op("get")], "rejected"),
        ([op("put", 1), op("put", 2), op("delete", 1), op("delete", 1), op("get")], "rejected"),
        ([op("put", 1, nx=True), op("put", 2, nx=True), op("get", 2)], "invalid"),
        ([op("put", 1), op("cas", [7, 2], response={"swapped": False}), op("get", 1)], "valid"),
        ([op("put", 1), op("cas", [1, 2], response={"swapped": False})], "invalid"),
        ([op("put", 1), op("put", 2, response={"applied": False}), op("get", 2)], "rejected"),
        ([op("incr", result={"count": 1}), op("incr", result={"count": 2})], "valid"),
        ([op("incr", result={"count": 1}), op("incr", result={"count": 1})], "rejected"),
        ([*[op("incr", 1, result=1)] * 2, op("get", 2)], "rejected"),
        ([*[op("incr", 1, result=1)] * 4, op("get", 4)], "rejected"),
        ([op("get", result="MISS"), op("put", 1), op("get", result=1)], "rejected"),
    ],
)
def test_what_an_update_reports_in_another_place_is_not_overlooked(operations, expected):
    assert_outcome(in_turn(*operations), expected)


def test_a_revision_that_goes_back_is_not_overlooked():
    def rows(revision):
        return in_turn(op("put", 1, revision=5), op("put", 2, revision=revision), op("get", 2, revision=9))

    assert check(rows(6)).valid == "valid"
    with pytest.raises(HistoryError, match="invalid with --model revision-register"):
        check(rows(4))


@pytest.mark.parametrize(("read", "empty", "model"), [("read", 0, "counter"), ("read", [], "set")])
def test_reads_alone_do_not_show_the_kind_of_object(read, empty, model):
    rows = in_turn(op(read, result=empty), op(read, result=empty))
    with pytest.raises(HistoryError, match=f"but valid with --model {model}"):
        check(rows)
    assert [check(rows, one).valid for one in (model, "kv")] == ["valid", "invalid"]
    assert check(in_turn(op(read, result=empty), op(read, result=3))).valid == "invalid"


@pytest.mark.parametrize("sentinel", [-1, 0, "empty"])
def test_a_result_may_stand_for_no_value(sentinel):
    rows = in_turn(op("poll", result=sentinel), op("offer", 5), op("poll", result=5))
    with pytest.raises(HistoryError, match=f"but valid with --field absent={sentinel} "):
        check(rows)
    assert check(rows, fields=["ignore=sentinels"]).valid == "invalid"
    assert check(in_turn(op("offer", 5), op("poll", result=sentinel))).valid == "invalid"


def test_concatenated_tables_repeat_their_header():
    assert check(io.StringIO(as_csv(FIRST_MACHINE) + as_csv(SECOND_MACHINE)), order="time").valid == "invalid"


def shifted(rows, offset):
    return [row | {"time": row["time"] + offset} for row in rows]


def test_explain_states_that_the_times_are_trusted(cli, tmp_path):
    (tmp_path / "h").write_text(as_json_lines(FIRST_MACHINE + SECOND_MACHINE))
    code, out, _ = cli("check", tmp_path / "h", "--explain", "--json", "--order", "time")
    lines = json.loads(out)["explanation"]
    assert (code, any(line.startswith("clocks: all times") for line in lines)) == (1, True)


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
        ("start", (1_790_000_000.25, 1_790_000_000.5), "elapsed_s", 0.125, 0.25),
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
    history = read_history(tmp_path / "h", order="time")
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
    lines = [op(f, [1, value], process=0, type=kind) for kind, f, value in events]
    assert check(lines, Table(), fields=["assume=pairs-are-values"]).valid == expected
