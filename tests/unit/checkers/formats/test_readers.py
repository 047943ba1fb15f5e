"""One history in every notation, order and encoding in which people have it: the operations are always the same."""

import bz2
import gzip
import io
import json
import lzma
import zipfile

import msgspec
import pytest

from splitbrain.checkers import HistoryError, Op, check_linearizable, encode_op, parse_history, read_history
from splitbrain.checkers.check import check
from splitbrain.checkers.formats import unpack
from splitbrain.checkers.judge.choice import default_model

LINES = [
    Op(0, 10, 0, "invoke", "write", "x", 1),
    Op(1, 20, 1, "invoke", "read", "x"),
    Op(2, 30, 0, "ok", "write", "x", 1),
    Op(3, 40, 1, "ok", "read", "x", 1),
    Op(4, 50, 2, "invoke", "cas", "x", [1, 2]),
    Op(5, 60, 0, "invoke", "write", "y", "größe"),
    Op(6, 70, 0, "info", "write", "y", "größe", "timeout"),
    Op(7, 80, 2, "fail", "cas", "x", [1, 2], "mismatch"),
]


def told(history):
    """What a checker makes of the lines."""
    return [
        (o.process, o.f, o.key, o.argument, o.result, o.status, o.invoke_index) for o in history.operations
    ]


def objects(*without, rename=()):
    """The lines as plain objects."""
    names = dict(rename)
    return [
        {
            names.get(name, name): value
            for name, value in msgspec.to_builtins(op).items()
            if name not in without
        }
        for op in LINES
    ]


def as_lines(rows):
    return "".join(json.dumps(row) + "\n" for row in rows)


def edn(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f":{name} {edn(one)}" for name, one in value.items()) + "}"
    if isinstance(value, list):
        return "[" + " ".join(map(edn, value)) + "]"
    return {None: "nil"}.get(value, json.dumps(value, ensure_ascii=False))


def csv_of(rows, separator=","):
    names = ["process", "type", "f", "key", "value", "error", "index"]
    cells = [
        [
            json.dumps(row.get(name)) if isinstance(row.get(name), list) else row.get(name, "")
            for name in names
        ]
        for row in rows
    ]
    quoted = [[f'"{cell}"' if separator in str(cell) else str(cell) for cell in row] for row in cells]
    return "\n".join(separator.join(row) for row in [names, *quoted]) + "\n"


EXPECTED = told(parse_history(b"".join(map(encode_op, LINES))))
TEXTS = {
    "lines": as_lines(objects()),
    "without times": as_lines(objects("time_ns")),
    "without index and times": as_lines(objects("time_ns", "index")),
    "with times of another name": as_lines(objects(rename={"time_ns": "time"}.items())),
    "names in capitals": as_lines(
        objects(rename={name: name.title() for name in ("process", "value", "key")}.items())
    ),
    "types in capitals": as_lines([row | {"type": row["type"].upper()} for row in objects()]),
    "numbers as tables write them": as_lines(
        [row | {"process": float(row["process"]), "index": float(row["index"])} for row in objects()]
    ),
    "keywords of EDN": as_lines(
        [row | {"type": f":{row['type']}", "f": f":{row['f']}"} for row in objects()]
    ),
    "an f of EDN": as_lines([row | {"f": f":{row['f']}"} for row in objects()]),
    "processes in quotes": as_lines([row | {"process": str(row["process"])} for row in objects()]),
    "NaN for nothing": as_lines(
        [{"value": float("nan"), "key": None, "error": float("nan")} | row for row in objects()]
    ),
    "an array": json.dumps(objects()),
    "an array over many lines": json.dumps(objects(), indent=2),
    "objects over many lines": "\n".join(json.dumps(row, indent=2) for row in objects()),
    "one object around all": json.dumps({"run": 3, "history": objects()}),
    "one object around all, over many lines": json.dumps({"history": objects()}, indent=1),
    "commas at the ends": "".join(json.dumps(row) + ",\n" for row in objects()),
    "empty lines between": as_lines(objects()).replace("\n", "\n\n"),
    "EDN": "\n".join(map(edn, objects())),
    "an EDN vector": edn(objects()),
    "CSV": csv_of(objects()),
    "CSV of a spreadsheet": "recorded on Monday;;;\n" + csv_of(objects(), ";"),
    "a table with tabs": csv_of(objects(), "\t"),
}


@pytest.mark.parametrize("text", TEXTS.values(), ids=TEXTS)
def test_notations(text):
    """Whoever wrote it, and however."""
    assert told(parse_history(text.encode())) == EXPECTED


@pytest.mark.parametrize(
    ("name", "write"),
    [
        ("utf-8 with a mark", lambda text: text.encode("utf-8-sig")),
        ("lines of Windows", lambda text: text.replace("\n", "\r\n").encode()),
        ("gzip", lambda text: gzip.compress(text.encode())),
        ("bzip2", lambda text: bz2.compress(text.encode())),
        ("xz", lambda text: lzma.compress(text.encode())),
    ],
)
@pytest.mark.parametrize("notation", ["lines", "EDN", "CSV", "an array over many lines"])
def test_encodings(tmp_path, name, write, notation):
    """As editors, shells and archives leave them; what a file is called says nothing."""
    file = tmp_path / name
    file.write_bytes(write(TEXTS[notation]))
    assert told(read_history(file)) == EXPECTED


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-be"])
@pytest.mark.parametrize("stored", [bytes, gzip.compress])
@pytest.mark.parametrize("notation", ["lines", "EDN", "CSV"])
def test_another_encoding_gets_one_message(tmp_path, encoding, stored, notation):
    (tmp_path / "h").write_bytes(stored(TEXTS[notation].encode(encoding)))
    with pytest.raises(HistoryError, match=r"line 1 is not UTF-8 .*save the file as UTF-8"):
        read_history(tmp_path / "h")


@pytest.mark.parametrize("notation", ["lines", "EDN", "CSV"])
def test_lines_that_end_in_carriage_returns_are_not_read_as_one(tmp_path, notation):
    (tmp_path / "h").write_bytes(TEXTS[notation].replace("\n", "\r").encode())
    assert read_history(tmp_path / "h").operations == parse_history(TEXTS[notation].encode()).operations


def test_zstd(tmp_path):
    """With the library that Python has from 3.14 on, or its older twin."""
    zstd = pytest.importorskip("backports.zstd")
    (tmp_path / "h.zst").write_bytes(zstd.compress(TEXTS["lines"].encode()))
    assert told(read_history(tmp_path / "h.zst")) == EXPECTED


def test_damaged_archives(tmp_path):
    """A cut one is read up to the cut, and is never valid; another is refused."""
    packed = gzip.compress(TEXTS["lines"].encode())
    file = tmp_path / "h.gz"
    file.write_bytes(packed[:-12])
    assert read_history(file).truncated
    file.write_bytes(packed[:20] + bytes(10) + packed[30:])
    with pytest.raises(HistoryError, match=r"h.gz: the gzip data is damaged .*copy the file again"):
        read_history(file)


def test_an_encoding_that_nobody_can_know():
    """The line and the byte are named, and what to do."""
    text = TEXTS["EDN"].encode("latin-1")
    with pytest.raises(HistoryError, match=r"line 6 is not UTF-8 \(.*xf6.*save the file as UTF-8"):
        parse_history(text)
    with pytest.raises(HistoryError, match=r"line 6 .*not UTF-8"):
        parse_history(
            "".join(json.dumps(row, ensure_ascii=False) + "\n" for row in objects()).encode("latin-1")
        )


SORTED = {
    "by process": lambda row: row["process"],
    "by key": lambda row: row["key"],
    "newest first": lambda row: -row["index"],
    "by type": lambda row: ["invoke", "ok", "info", "fail"].index(row["type"]),
}


@pytest.mark.parametrize("given", ["index", "time", "time_ns"])
@pytest.mark.parametrize("key", SORTED.values(), ids=SORTED)
@pytest.mark.parametrize(
    "write", [as_lines, lambda rows: "\n".join(map(edn, rows)), json.dumps], ids=["jsonl", "edn", "json"]
)
def test_lines_that_were_sorted(given, key, write):
    """An index puts the events back in order, with a note. Times do so on request."""
    without = {"index": ("time_ns",), "time_ns": ("index",), "time": ("index",)}[given]
    rows = objects(*without, rename={"time_ns": given}.items())
    numbered = sorted(
        ((row, place) for place, row in enumerate(rows)), key=lambda pair: key(pair[0] | {"index": pair[1]})
    )
    order = "auto" if given == "index" else "time"
    history = parse_history(write([row for row, _ in numbered]).encode(), order=order)
    assert [one[:6] for one in told(history)] == [one[:6] for one in EXPECTED]
    assert any("the file has them out of order" in note for note in history.notes) == (given == "index")


def test_newest_first_with_equal_times():
    """Lines of one time are turned round too: an answer never stands before its question."""
    rows = [row | {"time": row["index"] // 4} for row in objects("time_ns")]
    text = as_lines([{name: one for name, one in row.items() if name != "index"} for row in reversed(rows)])
    assert [one[:6] for one in told(parse_history(text.encode()))] == [one[:6] for one in EXPECTED]


def test_times_of_several_clocks():
    """If a time goes back, an option says what counts."""
    rows = objects("index", "time_ns")
    times = [1, 5, 4, 6, 8, 7, 9, 10]
    text = as_lines([row | {"time": time} for row, time in zip(rows, times, strict=True)]).encode()
    with pytest.raises(HistoryError, match=r"give --order time if .* or --order lines if"):
        parse_history(text)
    assert [one[:6] for one in told(parse_history(text, order="lines"))] == [one[:6] for one in EXPECTED]
    assert [op.time_ns for op in parse_history(text, order="time").lines] == sorted(times)
    with pytest.raises(HistoryError, match="not every line has a unique index"):
        parse_history(text, order="index")


def test_a_cut_log_gives_no_verdict():
    """A line that has its value is whole, also without a newline."""
    begin = "0\t:invoke\t:write\t42\n0\t:ok\t:write\t42\n1\t:invoke\t:read\tnil\n1\t:ok\t:read\t"
    for end, cut in (
        ("4", False),
        ("42", False),
        ("42\n", False),
        ("4\t:timeo", False),
        (",", True),
        ("4\n", False),
        ("nil", False),
        ('"a"', False),
        ('"a', True),
    ):
        history = parse_history((begin + end).encode())
        assert (history.truncated, len(history.lines)) == (cut, 3 if cut else 4), end
    for end in ("1", "1\t:o", "1\t:ok", "1\t:ok\t:re"):
        assert parse_history((begin[: begin.rindex("1\t")] + end).encode()).truncated, end
    whole = "\n".join(map(edn, objects()))
    for at in (whole.rindex(":error"), len(whole) - 1):
        assert parse_history(whole[:at].encode()).truncated
    assert not parse_history(whole.encode()).truncated


def test_digits_are_kept():
    """A decimal of Clojure is exact, and integers may have thousands of digits; `1.10M` is 1.1."""
    pairs = (
        ("1.00000000000000000001M", "1.00000000000000000002M"),
        ("9" * 5000, "9" * 4999 + "8"),
        ("9007199254740993", "9007199254740992"),
    )
    for written, read in pairs:
        for form in (
            "{:process 0 :type %s :f %s :value %s}\n",
            '{"process":0,"type":"%s","f":"%s","value":%s}\n',
        ):
            sign = ":" if form.startswith("{:") else ""
            other = written, read
            if not sign:
                other = written.rstrip("M"), read.rstrip("M")
            rows = (
                ("invoke", "write", other[0]),
                ("ok", "write", other[0]),
                ("invoke", "read", "null"),
                ("ok", "read", other[1]),
            )
            text = "".join(form % (sign + kind, sign + f, value) for kind, f, value in rows).replace(
                "null", "nil" if sign else "null"
            )
            assert check_linearizable(parse_history(text.encode()), "register").valid == "invalid", written[
                :30
            ]
            same = text.replace(other[1], other[0])
            assert check_linearizable(parse_history(same.encode()), "register").valid == "valid", written[:30]
    one, other = (
        parse_history(b"{:process 0 :type :invoke :f :write :value %b}" % v).lines[0].value
        for v in (b"1.10M", b"1.1")
    )
    assert one == other


def test_namespaced_maps():
    """`#:app{:a 1}` is `{:app/a 1}`."""
    text = b"{:process 0 :type :invoke :f :write :value #:app{:a 1 :_/b 2 :c/d 3}}"
    assert parse_history(text).lines[0].value == {":app/a": 1, ":b": 2, ":c/d": 3}


def test_what_elle_leaves_out():
    """Transactions without f, without a process, and told by their completions alone."""
    text = b"[{:type :ok, :value [[:append :x 1]]} {:type :ok, :value [[:r :x [1]]]}]"
    history = parse_history(text)
    assert [(o.f, o.process, o.call, o.ret) for o in history.operations] == [
        ("txn", 0, 0, 2),
        ("txn", 1, 1, 3),
    ]
    assert "no invoke events" in history.notes[0]
    one = parse_history(
        b"[{:type :ok, :process 3, :value [[:append :x 1]]} {:type :ok, :process 3, :value [[:r :x [1]]]}]"
    )
    assert [(o.process, o.call, o.ret) for o in one.operations] == [(3, 0, 1), (3, 2, 3)]


def test_transactions_of_another_name():
    """One that only reads may be called a read; a register may hold such a list where others are asked for none."""
    text = """{:process 0 :type :invoke :f :write :value [[:w 9 2]]} {:process 0 :type :ok :f :write :value [[:w 9 2]]}
    {:process 0 :type :invoke :f :read :value %s} {:process 0 :type :ok :f :read :value [[:r 9 2]]}"""
    assert {op.f for op in parse_history((text % "[[:r 9 nil]]").encode()).lines} == {"txn"}
    assert {op.f for op in parse_history((text % "nil").encode()).lines} == {"read", "write"}


def test_processes_that_were_left_out():
    """An answer goes to the only question that it can be of; where there are two, nobody knows."""
    rows = [
        ("invoke", "read", None), ("invoke", "write", 1), ("invoke", "write", 2), ("ok", "write", 1), ("ok", "read", 2),
    ]  # fmt: skip
    lines = [{"type": kind, "f": f, "value": value} for kind, f, value in rows]
    found = parse_history(as_lines(lines).encode()).operations
    assert [(o.f, o.argument, o.result, o.call, o.ret) for o in found] == [
        ("read", None, 2, 0, 4),
        ("write", 1, 1, 1, 3),
        ("write", 2, None, 2, None),
    ]
    with pytest.raises(
        HistoryError, match=r"index 2: .* more than one pending invocation.*add a process to each line"
    ):
        parse_history(as_lines([lines[0], lines[0], lines[4]]).encode())
    with pytest.raises(HistoryError, match=r"index 1: .* matches no pending invocation"):
        parse_history(as_lines([lines[0], lines[3]]).encode())
    with pytest.raises(HistoryError, match="has no process, but other lines do"):
        parse_history(as_lines([lines[0] | {"process": 1}, *lines[1:]]).encode())


def test_completions_alone():
    """Nobody knows when an operation began: what is wrong is found, and nothing is called linearizable for certain."""
    rows = [
        {"process": who, "type": "ok", "f": f, "value": value}
        for who, f, value in ((0, "write", 1), (0, "write", 2), (1, "read", 1))
    ]
    assert check(parse_history(as_lines(rows).encode()), "register").valid == "unknown"
    rows[1] |= {"f": "read", "value": 3}
    assert check(parse_history(as_lines(rows).encode()), "register").valid == "invalid"
    timed = [row | {"time_ns": place, "index": place} for place, row in enumerate(rows)]
    assert check(parse_history(as_lines(timed).encode()), "register").valid == "invalid"


def test_vectors_of_old_knossos():
    """Each operation is a vector, on a line or in one vector of all."""
    text = "[7  :invoke :write 1]\n[7 :ok :write 1]\n[8 :invoke :read nil]\n[8 :ok :read 2]\n"
    for one in (text, f"[{text}]"):
        history = parse_history(one.encode())
        assert [(o.process, o.f, o.result) for o in history.operations] == [(7, "write", 1), (8, "read", 2)]


@pytest.mark.parametrize("cas", [["x", [1, 2]], ["x", 1, 2]])
def test_keys_in_values(cas):
    """The same in every format, and with a cas in one list or in two."""
    rows = [
        {"process": 0, "type": kind, "f": f, "value": value}
        for f, asked, answered in (
            ("write", ["x", 1], ["x", 1]),
            ("cas", cas, cas),
            ("read", ["x", None], ["x", 2]),
        )
        for kind, value in (("invoke", asked), ("ok", answered))
    ]
    for text in (as_lines(rows), json.dumps(rows), edn(rows)):
        operations = parse_history(text.encode()).operations
        assert [(o.key, o.argument, o.result) for o in operations] == [
            ("x", 1, 1),
            ("x", (1, 2), (1, 2)),
            ("x", None, 2),
        ]
    plain = as_lines(
        [{**row, "value": row["value"] and row["value"][1]} for row in rows if row["f"] != "cas"]
    )
    assert parse_history(plain.encode()).lines[0].key is None


def test_operations_with_both_times():
    """As Porcupine has them: equal times are concurrent, and what has not returned may have happened."""
    spans = [
        {
            "ClientId": 0,
            "Input": {"Op": 1, "Key": "x", "Value": "a"},
            "Call": 0,
            "Output": {"Value": ""},
            "Return": 10,
        },
        {
            "ClientId": 0,
            "Input": {"Op": 0, "Key": "x", "Value": ""},
            "Call": 10,
            "Output": {"Value": "a"},
            "Return": 20,
        },
        {
            "ClientId": 1,
            "Input": {"Op": 2, "Key": "x", "Value": "b"},
            "Call": 10,
            "Output": {},
            "Return": (1 << 63) - 1,
        },
        {
            "ClientId": 1,
            "Input": {"Op": 0, "Key": "x", "Value": ""},
            "Call": 30,
            "Output": {"Value": "ab"},
            "Return": 40,
        },
    ]
    for text in (
        as_lines(spans),
        json.dumps(spans, indent=2),
        "\n".join(json.dumps(one, indent=2) for one in spans),
    ):
        history = parse_history(text.encode())
        assert check_linearizable(history, default_model(history)[0]).valid == "valid"
        write, read, append, last = sorted(history.operations, key=lambda o: o.invoke_index)
        assert (write.f, read.f, append.f, append.status, last.result) == (
            "put",
            "get",
            "append",
            "info",
            "ab",
        )
        assert read.call < write.ret, "they touch"
        assert append.process == last.process, "a client keeps its number after a timeout"
    stale = parse_history(as_lines([*spans[:2], spans[3]]).encode())
    assert check_linearizable(stale, "string-kv").valid == "invalid"
    table = "client,op,key,value,start,end\n0,write,x,1,0,5\n1,read,x,1,6,7\n1,read,x,,8,9\n"
    assert check_linearizable(parse_history(table.encode()), "etcd-register").valid == "invalid"


def request(client, asked, call, answer, ret, revision):
    kind = "range" if "Start" in asked else "txn"
    inside = {"Range": asked} if kind == "range" else {"Txn": asked}
    response = {"Range": answer} if kind == "range" else {"Txn": answer}
    return {
        "ClientId": client,
        "Input": {"Type": kind, **inside},
        "Call": call,
        "Output": {**response, "Revision": revision, "Error": ""},
        "Return": ret,
    }


def put(key, value, revision=None):
    condition = [] if revision is None else [{"Key": key, "ExpectedRevision": revision}]
    command = {"Type": "put-operation", "Put": {"Key": key, "Value": {"Value": value}, "LeaseID": 0}}
    return {"Conditions": condition, "OperationsOnSuccess": [command], "OperationsOnFailure": None}


def test_reports_of_etcd(tmp_path):
    """One file for each client, together one history, with the revisions that etcd told."""
    found = {"KVs": [{"Key": "k", "Value": {"Value": "b"}, "ModRevision": 3, "Version": 2}], "Count": 1}
    done = {"Failure": False, "Results": [{}]}
    clients = {
        1: [
            request(1, put("k", "a"), 0, done, 10, 2),
            request(1, put("k", "c", 2), 40, {"Failure": True, "Results": []}, 50, 3),
        ],
        2: [
            request(2, put("k", "b", 2), 20, done, 30, 3),
            request(2, {"Start": "k", "End": "", "Revision": 0}, 60, found, 70, 3),
        ],
    }
    for client, requests in clients.items():
        folder = tmp_path / f"client-{client}"
        folder.mkdir()
        (folder / "operations.json").write_text("\n".join(json.dumps(one, indent=2) for one in requests))
    history = read_history(tmp_path)
    assert (history.model, len(history.operations)) == ("revision-kv", 4)
    assert check_linearizable(history, "revision-kv").valid == "valid"
    file = tmp_path / "client-2" / "operations.json"
    file.write_text(file.read_text().replace('"ModRevision": 3', '"ModRevision": 2'))
    assert check_linearizable(read_history(tmp_path), "revision-kv").valid == "invalid"


def test_a_cut_table_gives_no_verdict():
    """Wherever a table ends within a row: what it lost may have been wrong. One without a last newline is whole."""
    rows = "process,type,f,value,error\n0,invoke,write,42,\n0,info,write,42,timeout\n1,invoke,read,,\n1,ok,read,42,\n"
    for end in range(rows.index("\n0,i") + 20, len(rows) + 1):
        try:
            found = check(parse_history(rows[:end].encode())).valid
        except HistoryError:
            continue
        last = rows[:end].rpartition("\n")[2]
        is_answered = "1,ok,read,42," in rows[:end]
        assert (found == "valid") is (is_answered and (not last or last.count(",") == 4)), rows[:end]
    short = "process,type,f,value\n0,invoke,write,42\n0,ok,write,42\n1,invoke,read,\n1,ok,read,4"
    with pytest.raises(HistoryError, match="may be cut"):
        check(parse_history(short.encode()))
    assert check(parse_history(f"{short}\n".encode())).valid == "invalid"
    assert check(parse_history(f"{short}2".encode())).valid == "valid"


def test_a_header_as_other_programs_write_it():
    """In an array as the first element, its version as text or with a point; names of fields in words."""
    header = '{"splitbrain":"history","version":%s,"model":"register","initial":3}'
    lines = '{"process":0,"type":"invoke","f":"read"}', '{"process":0,"type":"ok","f":"read","value":3}'
    for version in ("1", "1.0", '"1"'):
        for text in ("\n".join((header % version, *lines)), f"[{','.join((header % version, *lines))}]"):
            assert check(parse_history(text.encode())).valid == "valid"
    table = "Process,Type,F,Value,Time Ns\n0,invoke,read,,5\n0,ok,read,,%s\n"
    assert parse_history((table % "7").encode()).timed
    with pytest.raises(HistoryError, match="more than one way"):
        parse_history((table % '"1,005"').encode())


def test_the_folder_of_a_run(tmp_path):
    """Jepsen stores a history several times: it is one, in a folder or in an archive."""
    run = tmp_path / "store" / "etcd" / "2024"
    (run / "independent" / "0").mkdir(parents=True)
    rows = "0\t:invoke\t:write\t3\n0\t:ok\t:write\t3\n1\t:invoke\t:read\tnil\n1\t:ok\t:read\tnil\n"
    for name in ("history.txt", "jepsen.log", "independent/0/history.txt"):
        (run / name).write_text(rows)
    texts = [row.split("\t") for row in rows.splitlines()]
    (run / "history.edn").write_text(
        "".join("{{:process {}, :type {}, :f {}, :value {}}}\n".format(*row) for row in texts)
    )
    (run / "results.edn").write_text("{:valid? true}")
    with zipfile.ZipFile(tmp_path / "run.zip", "w") as packed:
        for file in run.rglob("*.*"):
            packed.write(file, file.relative_to(tmp_path))
    for path in (run, tmp_path / "store", tmp_path / "run.zip"):
        assert read_history(path).format == "edn"
    (models,) = {
        default_model(read_history(run / name))[0] for name in ("history.edn", "history.txt", "jepsen.log")
    }
    assert models == "register"


def test_limits(monkeypatch):
    """What is past them is refused before it is read; an array may be one long line."""
    monkeypatch.setattr(unpack, "LINE_BYTES_MAX", 1000)
    monkeypatch.setattr(unpack, "TEXT_BYTES_MAX", 5000)
    monkeypatch.setattr(unpack, "_CHUNK_BYTES", 300)

    def size_of(text):
        unpack.check_limits(text, len(text), "h")
        return len(unpack.unpack(io.BytesIO(text), "h").data)

    assert size_of(b"{" + b"x" * 998 + b"}\n" + b"{}\n" * 500) == 2501
    assert size_of(b"[" + b"x" * 3000) == 3001
    for text, says in (
        (b"{" + b"x" * 1001, "a line is longer than"),
        (b"{}\n" * 300 + b"y" * 1001, "a line is longer than"),
        (b"{}\n" * 2000, "is larger than"),
    ):
        with pytest.raises(HistoryError, match=says):
            unpack.unpack(io.BytesIO(text), "h")
        with pytest.raises(HistoryError, match=says):
            unpack.check_limits(text, len(text), "h")


def test_a_long_value_takes_no_more_than_its_room():
    """A pattern that goes back over a string would take a hundred times as much."""
    tracemalloc = pytest.importorskip("tracemalloc")
    text = ('{:process 0 :type :invoke :f :write :value "%s"}' % ("x\\n" * 700_000)).encode()
    tracemalloc.start()
    parse_history(text)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 30 * len(text)


def test_a_table_without_its_header():
    rows = csv_of(objects()).partition("\n")[2]
    with pytest.raises(HistoryError, match="add: --field type=col2 --field f=col3 "):
        parse_history(rows.encode())


@pytest.mark.parametrize(
    "text",
    [
        as_lines(objects("error", rename={"value": "result"}.items())),
        edn(objects(rename={"value": "result"}.items())),
        csv_of(objects()).replace("value", "result", 1),
    ],
    ids=["lines", "EDN", "CSV"],
)
def test_values_under_another_name(text):
    """Nulls that are written and read would agree with any model."""
    with pytest.raises(HistoryError, match=r"has no value|no write is invoked with a value"):
        parse_history(text.encode())
    with pytest.raises(HistoryError, match=r"--field value=content|no write is invoked with a value"):
        parse_history(text.replace("result", "content").encode())
    reads = [row for row in objects() if row["f"] == "read"]
    assert len(parse_history(as_lines(reads[:1]).encode()).operations) == 1


@pytest.mark.parametrize("write", [as_lines, json.dumps, csv_of], ids=["lines", "array", "CSV"])
def test_a_word_where_a_number_should_be(write):
    """``n/a`` is no time and no index; neither becomes 0."""
    rows = objects("time_ns")
    rows[3]["index"] = "n/a"
    history = parse_history(write(rows).encode())
    assert [op.process for op in history.lines] == [op.process for op in LINES]
    if write is not csv_of:
        rows = [row | {"time_ns": 5} for row in objects()]
        rows[3]["time_ns"] = "n/a"
        with pytest.raises(HistoryError, match="time_ns is missing on 1 of 8 lines"):
            parse_history(write(rows).encode())


def test_times_as_text():
    """A text of digits is a number and no date, and of a fraction of seconds no digit is lost."""
    span = {"f": "read", "value": None}
    for one, two in (("20201113", "20201201"), ("1700000000.000000001", "1700000000.000000002")):
        rows = [
            span | {"process": 1, "start": two, "end": two},
            span | {"process": 0, "start": one, "end": one},
        ]
        for text in (as_lines(rows), as_lines(rows).replace(f'"{one}"', one).replace(f'"{two}"', two)):
            lines = parse_history(text.encode()).lines
            assert [op.process for op in lines] == [0, 0, 1, 1]
            assert 0 < lines[-1].time_ns - lines[0].time_ns < 100


@pytest.mark.integration
@pytest.mark.parametrize(
    "text",
    [
        (
            b'{"index":0,"process":0,"type":"invoke","f":"write","value":"a","node":"n1"}\n'
            b'{"index":1,"process":0,"type":"ok","f":"write","value":"a","node":"n1","other":"x"}\n'
        ),
        (
            b'{"index":0,"time_ns":0,"process":0,"type":"invoke","f":"write","value":"a"}\n'
            b'{"index":1,"time_ns":1,"process":0,"type":"ok","f":"write","value":"a"}\n'
        ),
        b'[{"process":0,"type":"invoke","f":"write","value":"a"},{"process":0,"type":"ok","f":"write","value":"a"}]',
        b'{:process 0, :type :invoke, :f :write, :value "a"}\n{:process 0, :type :ok, :f :write, :value "a"}\n',
        b"process,type,f,value\n0,invoke,write,a\n0,ok,write,a\n",
    ],
    ids=["extra field", "standard fields", "array", "edn", "csv"],
)
def test_a_byte_that_is_not_utf_8_is_read_or_rejected_wherever_it_is(text):
    rejected = 0
    for at in range(len(text)):
        try:
            parse_history(text[:at] + b"\xff" + text[at + 1 :])
        except HistoryError:
            rejected += 1
    assert rejected > len(text) / 2
