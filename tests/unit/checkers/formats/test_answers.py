"""What was answered counts wherever it stands, and what cannot be understood is refused."""

import json

import pytest

from splitbrain.checkers import HistoryError, parse_history
from splitbrain.checkers.check import check
from splitbrain.checkers.interpret.options import NO_MAPPING
from splitbrain.checkers.interpret.stream import LineReader

WRITE = [{"process": 0, "type": kind, "f": "write", "value": 1} for kind in ("invoke", "ok")]


def as_lines(rows):
    return "".join(json.dumps(row) + "\n" for row in rows)


def as_edn(rows):
    words = {"type", "f"}
    maps = (
        " ".join(
            f":{name} {':' * (name in words)}{'nil' if one is None else one}" for name, one in row.items()
        )
        for row in rows
    )
    return "".join(f"{{{one}}}\n" for one in maps)


def as_csv(rows):
    names = ("process", "type", "f", "value", "result")
    cells = [["" if row.get(name) is None else str(row[name]) for name in names] for row in rows]
    return "".join(",".join(row) + "\n" for row in [names, *cells])


def numbered(rows):
    return as_lines([row | {"index": place, "time_ns": place + 1} for place, row in enumerate(rows)])


@pytest.mark.integration
@pytest.mark.parametrize("write", [as_lines, numbered, as_edn, as_csv, json.dumps])
@pytest.mark.parametrize("before", [0, 100])
def test_an_answer_in_the_field_result(write, before):
    """It is the value of a completion that has none, also where it comes late in a file."""
    read = {"process": 1, "type": "invoke", "f": "read"}
    right = (
        {"process": 2, "type": "invoke", "f": "read"},
        {"process": 2, "type": "ok", "f": "read", "value": 1},
    )
    for result, valid in ((7, "invalid"), (1, "valid")):
        rows = [*WRITE, *right * before, read, read | {"type": "ok", "result": result}]
        assert check(parse_history(write(rows).encode())).valid == valid


def test_a_result_that_is_no_answer():
    """A word that says how it ended, and what stands beside a value; the result of a write is kept."""
    read = {"process": 1, "type": "invoke", "f": "read", "value": None}
    rows = [read, read | {"type": "ok", "result": "ok"}, *WRITE[:1], WRITE[1] | {"value": None, "result": 5}]
    with pytest.raises(HistoryError, match="--field outcome=result:ok=ok"):
        parse_history(as_lines(rows).encode())
    rows[1] |= {"value": 4}
    history = parse_history(as_lines(rows).encode(), fields=["assume=irrelevant-results"])
    assert [o.result for o in history.operations] == [4, 5]
    rows += [read, read | {"type": "ok", "value": 1, "result": 3}]
    with pytest.raises(HistoryError, match="--field result=result"):
        parse_history(as_lines(rows).encode())


def test_an_answer_beside_its_key():
    rows = [
        {"process": 0, "type": "invoke", "f": "read", "value": ["x", None]},
        {"process": 0, "type": "ok", "f": "read", "value": ["x", None], "result": 3},
    ]
    (read,) = parse_history(as_lines(rows).encode()).operations
    assert (read.key, read.result) == ("x", 3)


@pytest.mark.parametrize("name", ["result", "output"])
def test_the_names_of_an_answer_are_read_alike(name):
    def outcome(*operations):
        rows = [
            {"process": 0, "f": f} | event
            for f, call, result in operations
            for event in ({"type": "invoke"} | call, {"type": "ok", name: result})
        ]
        return check(parse_history(as_lines(rows).encode())).valid

    assert outcome(("enqueue", {"value": ""}, None), ("dequeue", {}, "")) == "valid"
    keyed = [
        one
        for key in range(300)
        for one in (("write", {"value": [key, key + 1]}, None), ("read", {"value": [key, None]}, key + 1))
    ]
    rows = [
        {"process": 0, "f": f, "type": kind, name: result if kind == "ok" else None} | call
        for f, call, result in keyed
        for kind in ("invoke", "ok")
    ]
    assert check(rows).valid == check(parse_history(as_lines(rows).encode())).valid == "valid"
    assert check(parse_history(as_lines([*rows[:-1], rows[-1] | {name: 1}]).encode())).valid == "invalid"
    with pytest.raises(HistoryError, match="has no value"):
        outcome(("write", {name: 5}, None), ("read", {}, 5))


def test_an_answer_in_a_single_line():
    """As a check reads it while the file grows."""
    raw = b'{"index":3,"time_ns":5,"process":1,"type":"ok","f":"read","result":7}\n'
    op, timed = LineReader("h", NO_MAPPING).read(4, raw)
    assert (op.value, op.index, op.time_ns, timed) == (7, 3, 5, True)


TWICE = "process,type,f,value,%s\n0,invoke,write,1,%s\n0,ok,write,1,%s\n1,invoke,read,,%s\n1,ok,read,7,%s\n"


@pytest.mark.parametrize("name", ["value", "Value", " value"])
def test_a_column_that_stands_twice(name):
    """Both are equal, one is empty, or nobody knows which one counts."""
    for cells in (("1", "1", "", "7"), ("", "", "", "")):
        assert check(parse_history((TWICE % (name, *cells)).encode())).valid == "invalid"
    with pytest.raises(
        HistoryError, match="column value appears twice, and row 5 has '7' in one and '1' in the other"
    ):
        parse_history((TWICE % (name, "1", "1", "", "1")).encode())
    notes = "note,process,type,f,value,note\na,0,invoke,read,,b\nc,0,ok,read,,d\n"
    assert len(parse_history(notes.encode()).lines) == 2


def test_a_word_beside_a_key_alone_may_be_what_was_read():
    rows = [row | {"value": ["x", 1]} for row in WRITE]
    read = {"process": 0, "f": "read", "value": ["x", None]}
    rows += [read | {"type": "invoke"}, read | {"type": "ok", "result": "ok"}]
    with pytest.raises(HistoryError, match='returns "ok", which no operation writes'):
        parse_history(as_lines(rows).encode())


def as_event_list(rows):
    events = (
        {"id": place // 2, "kind": ("call", "return")[place % 2], "client": 0}
        | {name: cell for name, cell in row.items() if name not in ("type", "process")}
        for place, row in enumerate(rows)
    )
    return as_lines(events)


@pytest.mark.parametrize("spell", [as_lines, as_edn, as_event_list])
def test_a_field_that_is_spelled_in_two_ways(spell):
    def read(**values):
        rows = [
            {"process": 0, "type": "invoke", "f": "read"},
            {"process": 0, "type": "ok", "f": "read"} | values,
        ]
        return parse_history(spell([*WRITE, *rows]).encode())

    for first, second in ((7, 7), (7, None), (None, 7)):
        assert [op.value for op in read(value=first, Value=second).lines][-1] == 7
    with pytest.raises(HistoryError, match="field value in two ways, and has 7 in one and 1 in the other"):
        read(value=7, Value=1)


SPANS = "client,op,key,value,start,end,status\n0,write,x,1,0,5,ok\n0,write,x,2,6,7,%s\n1,read,x,%d,8,9,ok\n"


@pytest.mark.integration
@pytest.mark.parametrize(
    ("word", "old", "new"),
    [
        *((word, "invalid", "valid") for word in ("ok", "OK", "success", "succeeded", "200", "true")),
        *((word, "valid", "invalid") for word in ("fail", "failed", "Failure", "rejected")),
        *((word, "valid", "valid") for word in ("info", "error", "timeout", "timed out", "unknown")),
    ],
)
def test_words_for_how_it_ended(word, old, new):
    """A read of the old and one of the new value tell whether the write counts."""
    assert check(parse_history((SPANS % (word, 1)).encode())).valid == old
    assert check(parse_history((SPANS % (word, 2)).encode())).valid == new


def test_a_word_that_nobody_knows():
    with pytest.raises(
        HistoryError,
        match='row 3 has the status "fialed", which is not a known outcome: give --field outcome=status:fialed=info',
    ):
        parse_history((SPANS % ("fialed", 1)).encode())
