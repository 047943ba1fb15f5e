"""A user's function reads any layout, and nothing is guessed about what it returns."""

import gzip
import io
import json
import re

import pytest

from splitbrain import HistoryError, Inconsistent, Op, check, read_history
from tests import manual


def unchanged(record):
    return record


def in_turn(*operations):
    return [{"process": 0, "start": 10 * n, "end": 10 * n + 5} | one for n, one in enumerate(operations)]


def write(value, **fields):
    return {"f": "write", "value": value} | fields


def read(result, **fields):
    return {"f": "read", "result": result} | fields


def from_access_log(line):
    time, request, arrow, word, body = line.split()
    event = {"process": request, "time": time, "value": None if body == "-" else body}
    return event | ({"type": "invoke", "f": word.lower()} if arrow == ">" else {"type": "ok"})


def from_trace(document):
    for span in document["spans"]:
        yield {"f": span["name"], "value": span["tags"][0]["int"], "start": span["t"][0], "end": span["t"][1]}


def from_table(row):
    f, value = re.fullmatch(r"(\w+)\((.*)\)", row["Befehl"]).groups()
    start, end = (row[name].replace(",", ".") for name in ("von", "bis"))
    return {"f": f, "value": value, "start": start, "end": end}


def from_vector(vector):
    event = {"process": 0, "f": vector[0].lstrip(":"), "value": vector[1]}
    return [event | {"type": "invoke"}, event | {"type": "ok"}]


#: By file name: writes of 1 and 2 and then a read of SEEN, and the converter.
LAYOUTS = {
    "proxy.log": (
        "".join(
            f"2026-01-01T10:00:00.00000000{n}Z {rest}\n"
            for n, rest in enumerate(
                ["a > PUT 1", "a < 200 1", "b > PUT 2", "b < 200 2", "c > GET -", "c < 200 SEEN"]
            )
        ),
        from_access_log,
    ),
    "trace.json": (
        """{"spans": [{"name": "get", "tags": [{"int": SEEN}], "t": ["5", "6"]},
                      {"name": "put", "tags": [{"int": 1}], "t": ["1", "2"]},
                      {"name": "put", "tags": [{"int": 2}], "t": ["3", "4"]}]}""",
        from_trace,
    ),
    "export.csv": ("Befehl;von;bis\r\nput(1);0,5;1\r\nput(2);1,5;2\r\nget(SEEN);3;3,5\r\n", from_table),
    "forms.edn": ("[:write 1]\n[:write 2]\n[:read SEEN]", from_vector),
    "vector.edn": ("[[:write 1]\n[:write 2]\n[:read SEEN]]", from_vector),
    "arrays.jsonl": ('["write", 1]\n\n["write", 2]\n["read", SEEN]', from_vector),
}


@pytest.mark.parametrize("name", LAYOUTS)
@pytest.mark.parametrize(("seen", "expected"), [("2", "valid"), ("1", "invalid")])
def test_layouts(tmp_path, name, seen, expected):
    text, convert = LAYOUTS[name]
    data = text.replace("SEEN", seen).encode()
    (tmp_path / name).write_bytes(data)
    (tmp_path / f"{name}.gz").write_bytes(gzip.compress(data))
    assert check(tmp_path / name, "kv", convert=convert).valid == expected
    assert check(read_history(tmp_path / f"{name}.gz", convert=convert), "kv").valid == expected
    with (tmp_path / name).open() as file:
        assert check(file, "kv", convert=convert).valid == expected


@pytest.mark.parametrize("name", LAYOUTS)
def test_an_unreadable_layout_points_to_the_option(tmp_path, name):
    (tmp_path / name).write_text(LAYOUTS[name][0].replace("SEEN", "2"))
    with pytest.raises(HistoryError, match="--convert"):
        check(tmp_path / name)


@pytest.mark.parametrize(
    ("name", "position"),
    [("proxy.log", "line 6"), ("export.csv", "row 4"), ("vector.edn", "line 3"), ("arrays.jsonl", "line 4")],
)
def test_an_exception_names_the_line(tmp_path, name, position):
    (tmp_path / name).write_text(LAYOUTS[name][0].replace("SEEN", "777"))
    with pytest.raises(
        HistoryError, match=rf"{name}: {position}: .* KeyError: 'x' \(at test_convert.py:\d+\)"
    ):
        check(tmp_path / name, convert=lambda record: {}["x"] if "777" in str(record) else None)


@pytest.mark.parametrize(
    ("operations", "expected"),
    [
        ([write(1), read("timeout")], "invalid"),
        ([write(1), read(None)], "invalid"),
        ([write(1), read("nil")], "invalid"),
        ([write(["a", 1]), write(["b", 2]), read(["a", 1], value=["a", None])], "invalid"),
        ([write(1, end=None), read(None), read(1)], "valid"),
        ([write(1, type="info", error="late"), read(None), read(1)], "valid"),
        ([write(1), write(2, type="fail"), read(2)], "invalid"),
        ([write(1), {"f": "cas", "value": (1, 2), "type": "fail", "error": "mismatch"}], "invalid"),
        ([write(1), {"f": "cas", "value": (3, 2), "result": False}, read(1)], "valid"),
        ([write(1, end=10), read(None, process="b")], "valid"),
        ([write(1, end=10), read(None)], "invalid"),
    ],
)
def test_operations_are_taken_literally(operations, expected):
    assert check(in_turn(*operations), "kv", convert=unchanged).valid == expected


def test_a_users_model_gets_what_was_returned():
    class Lock:
        name = "lock"

        def initial(self):
            return 0

        def step(self, state, operation):
            seen.add((operation.f, operation.result))
            return state if operation.result is None else Inconsistent("it was free")

    seen = set()
    assert check(in_turn({"f": "Set", "result": "failed"}), Lock(), convert=unchanged).valid == "invalid"
    assert ("Set", "failed") in seen


def test_events_without_times_keep_their_order():
    def convert(record):
        process, f, value = record
        return [Op(0, 0, process, kind, f, value=value) for kind in ("invoke", "ok")]

    assert check([(0, "write", 1), (1, "write", 2), (2, "read", 1)], convert=convert).valid == "invalid"


INVOKE = {"process": 0, "type": "invoke", "f": "read"}


@pytest.mark.parametrize(
    ("returned", "message"),
    [
        (False, "return a dict"),
        ({}, "needs `start` and `end`"),
        (in_turn(write(1, ok=False)), "unknown field `ok`"),
        (in_turn(write(1, type="timeout")), "'timeout' for `type`"),
        (in_turn(write(1, type="invoke")), "must be ok, fail or info"),
        (in_turn(write(1, error="late")), "an `error` needs the `type`"),
        (in_turn(write(1, type="ok", end=None)), "must have the `type` info"),
        (in_turn(write(b"1")), "b'1' is not a string"),
        (in_turn(write(1, start=3, end=0)), "ends before it starts"),
        (in_turn(write(1, end="01/02/2026")), "`end` must be a number"),
        (in_turn(write(1, end="2026-01-01T10:00:00")), "all times in one form"),
        (in_turn({"f": "read"}), "needs a `result`"),
        (write(1, start=1), "required field `end`"),
        ([INVOKE, INVOKE], "is pending"),
        (INVOKE | {"type": "ok"}, "no pending invocation"),
        (INVOKE | {"f": None}, "needs `f`"),
        ([INVOKE, INVOKE | {"type": "ok", "f": "write"}], "differs from that of the invocation"),
        ([INVOKE, INVOKE | {"type": "ok", "time": 3}], "no `time`"),
    ],
)
def test_a_wrong_result_names_its_line(returned, message):
    with pytest.raises(HistoryError, match=f"line 2.*{message}"):
        check(io.StringIO("first\nsecond\n"), convert={"second": returned}.get)


@pytest.mark.parametrize("value", [7, "7", [7, None], 0.5, {"a": 7}, 2**70])
def test_a_long_history_keeps_its_values(value):
    earlier = [write(number) for number in range(1_100)]
    assert check(in_turn(*earlier, write(value), read(value)), "register", convert=unchanged).valid == "valid"
    assert check(in_turn(*earlier, write(value), read(5)), "register", convert=unchanged).valid == "invalid"


def test_a_late_malformed_row_is_an_error(tmp_path):
    path = tmp_path / "history.csv"
    path.write_text("value,start\n" + "".join(f"1,{n}\n" for n in range(50)) + "1\n1,50\n")
    with pytest.raises(HistoryError, match="row 52 does not have the 2 cells of the header"):
        check(path, "register", convert=lambda row: write(1, start=int(row["start"]), end=99))


def test_a_log_needs_no_final_newline():
    text = LAYOUTS["proxy.log"][0].replace("SEEN", "2")
    clean = check(io.StringIO(text), "kv", convert=from_access_log)
    assert check(io.StringIO(text.rstrip()), "kv", convert=from_access_log).lines() == clean.lines()


def test_neither_a_truncated_nor_a_skipped_log_passes():
    text = LAYOUTS["proxy.log"][0].replace("SEEN", "2")
    with pytest.raises(HistoryError, match="line"):
        check(io.StringIO(f"{text}2026-"), convert=from_access_log)
    with pytest.raises(HistoryError, match="no operation for any record"):
        check(io.StringIO(text), convert=lambda _: None)


def test_a_header_cannot_name_a_converter(tmp_path):
    (tmp_path / "code.py").write_text("raise SystemExit")
    header = {"splitbrain": "history", "convert": f"{tmp_path}/code.py:convert"}
    assert '"convert" of the header' in str(check([header, *in_turn(write(1), read(1))]).notes)


def test_joined_events_need_times(tmp_path):
    for name in ("a.jsonl", "b.jsonl"):
        (tmp_path / name).write_text(json.dumps(["write", 1]))
    with pytest.raises(HistoryError, match="no times"):
        check([tmp_path], convert=from_vector)
    assert check([tmp_path], convert=from_vector, order="lines").valid == "valid"


@pytest.mark.parametrize(
    ("arguments", "code", "shown"),
    [
        ("logs/client.log", 0, "skipped 1"),
        ("logs", 0, "2 valid"),
        ("logs --join --explain", 1, "2 files"),
        ("logs/client.log --online", 254, "cannot be combined with --convert"),
        ("logs/client.log --field key=k", 254, "cannot be combined with --convert"),
        ("logs/client.log --format jsonl", 254, "line 1 is not JSON"),
        ("logs/client.log --convert layout.py:other", 254, "has no other"),
    ],
)
def test_the_example_of_the_manual(cli, tmp_path, arguments, code, shown):
    files = manual.files("docs/convert.md")
    (tmp_path / "layout.py").write_text(files["layout.py"])
    (tmp_path / "logs").mkdir()
    (tmp_path / "logs/client.log").write_text(files["client.log"])
    (tmp_path / "logs/other.log").write_text("11.0 +0.1 carol SET size 3 -> OK\n")
    done = cli("check", "--convert", "layout.py:convert", "--model", "kv", *arguments.split(), cwd=tmp_path)
    assert done.returncode == code
    assert shown in done.stdout + done.stderr


@pytest.mark.parametrize("start_of", [int, lambda cell: int(cell) if cell.isdigit() else []])
def test_a_header_that_was_taken_for_data_is_told_how_to_be_one(tmp_path, start_of):
    def convert(row):
        return write(1, start=start_of(row["start"]), end=99)

    (path := tmp_path / "history.csv").write_text("start,1,2\n5,a,b\n")
    with pytest.raises(HistoryError, match=r"row 1: .* rename each column whose name is a number"):
        check(path, "register", convert=convert)

    path.write_text("start,r1,r2\nsoon,a,b\n")
    with pytest.raises(HistoryError, match=r"row 2: (?!.*rename)"):
        check(path, "register", convert=convert)
