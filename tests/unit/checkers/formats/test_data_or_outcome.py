"""Data that look like outcomes, and outcomes that contradict each other, never drop an operation silently."""

import io

import pytest

from splitbrain import HistoryError, check, read_history
from splitbrain.checkers.history import AmbiguousHistoryError
from splitbrain.checkers.interpret import scanning
from splitbrain.checkers.interpret.options import NO_MAPPING
from splitbrain.checkers.interpret.stream import LineReader
from tests.support.history_files import as_csv, as_json_lines

pytestmark = pytest.mark.filterwarnings("ignore::splitbrain.checkers.WeakPassWarning")


@pytest.fixture(params=["scanned", "parsed"], autouse=True)
def _both_readers(request, monkeypatch):
    if request.param == "parsed":
        monkeypatch.setattr(scanning, "scan", lambda *_: None)


def op(f, value=None, **fields):
    return {"op": f, "key": "x"} | ({} if value is None else {"value": value}) | fields


def validity(operations, *fields, write=as_json_lines, **options):
    rows = [{"client": 0, "start": 2 * n + 1, "end": 2 * n + 2} | one for n, one in enumerate(operations)]
    return check(io.StringIO(write(rows)), fields=fields, **options).valid


PUT, GET = op("put", 1), op("get", result=1)


@pytest.mark.parametrize("write", [as_json_lines, as_csv])
@pytest.mark.parametrize("value", ["pending", "done", "not found", {}])
def test_a_read_returns_what_a_cas_has_written(value, write):
    swap, read = op("cas", [1, value], result=True), op("get", result=value)
    assert validity([PUT, swap, read], write=write) == "valid"
    assert validity([PUT, swap, op("put", 2), op("get", result=2), read], write=write) == "invalid"


#: By name: a history, and for each answer that its question offers, the verdict.
QUESTIONS = {
    "a word that nothing wrote": (
        [op("put", "pending"), op("get", result="pending"), op("get", result="Pending")],
        {"result=result": "invalid"},
    ),
    "a read that may have timed out": (
        [PUT, GET, op("get", result="timeout")],
        {"result=result": "invalid", "outcome=result:timeout=info": "valid"},
    ),
    "a read of ok": (
        [op("get", result="ok"), PUT, GET],
        {"result=result": "invalid", "outcome=result:ok=ok": "valid"},
    ),
    "a word in a response": (
        [op("put", 1, output={}), op("get", output={"value": 1}), op("get", output={"value": "lost"})],
        {"result=output.value": "invalid"},
    ),
    "a document with a status": (
        [PUT, GET, op("get", result={"status": "pending"})],
        {"result=result": "invalid", "outcome=result.status": "valid"},
    ),
    "a document that a cas wrote": (
        [PUT, op("cas", [1, {"value": 2}]), op("get", result={"value": 2})],
        {"result=result": "valid"},
    ),
    "a key named status": (
        [PUT, GET, op("scan", key="", result={"status": "pending"})],
        {"result=result": "invalid", "outcome=result.status": "valid"},
    ),
    "a key named error": (
        [PUT, GET, op("scan", key="", reply={"error": "timeout"})],
        {"result=reply": "invalid", "error=reply.error": "valid"},
    ),
    "a time limit of 1": (
        [PUT, op("put", 2, timeout=1), GET],
        {"ignore=timeout": "invalid", "outcome=timeout:true=info,false=ok,null=ok": "valid"},
    ),
    "a success that timed out": (
        [op("put", 1, status="ok"), op("put", 2, status="ok", timed_out=True), GET],
        {"ignore=timed_out": "invalid", "outcome=timed_out:true=info,false=ok,null=ok": "valid"},
    ),
    "a success with an error": (
        [op("put", 1, status="ok"), op("put", 2, status="ok", error="retried"), GET],
        {"ignore=error": "invalid", "error=error": "valid"},
    ),
    "an unknown error on every write": (
        [op("put", 1, error="keiner"), op("put", 2, error="keiner"), GET],
        {"error=error:keiner=null": "invalid"},
    ),
    "an unknown word in a flag": (
        [op("put", 1, nx="ja"), op("put", 2, nx="ja"), op("get", result=2)],
        {"if_absent=nx:ja=true": "invalid", "if_absent=nx:ja=false": "valid"},
    ),
    **{
        f"a write that expects {empty!r}": (
            [op("put", empty), PUT, op("put", 2, expected=empty), op("get", result=2)],
            {"old=expected": "invalid", "ignore=expected": "valid"},
        )
        for empty in (0, False, "")
    },
    "all writes expect 0": (
        [op("put", 2, expected=0), op("get", result=2)],
        {"old=expected": "invalid", "ignore=expected": "valid"},
    ),
    **{
        f"a key named {name}": (
            [op("put", 1, **{name: 7}), op("put", 2, **{name: 8}), op("get", result=2, **{name: 7})],
            {f"ignore={name}": "valid"},
        )
        for name in ("id", "_id", "index", "addr", "address", "uuid", "run", "seed")
    },
}


@pytest.mark.parametrize(("operations", "verdicts"), QUESTIONS.values(), ids=QUESTIONS)
def test_the_reader_asks(operations, verdicts):
    with pytest.raises(AmbiguousHistoryError) as question:
        validity(operations, model="kv")
    for answer, verdict in verdicts.items():
        assert f"--field {answer}" in str(question.value)
        assert validity(operations, answer, model="kv") == verdict


@pytest.mark.parametrize("name", ["id", "index", "uuid"])
def test_a_field_that_numbers_the_operations_is_no_question(name):
    assert validity([one | {name: 10 + n} for n, one in enumerate([PUT, op("put", 2), GET])]) == "invalid"


def test_the_zero_that_every_write_has_beside_a_cas_is_no_condition():
    steps = [op("put", old=0, new=1), op("cas", old=1, new=2), op("put", old=0, new=1), GET]
    assert validity(steps) == "valid"


@pytest.mark.parametrize("write", [as_json_lines, as_csv])
@pytest.mark.parametrize(
    ("true", "false"), [("t", "f"), ("yes", "no"), ("Y", "N"), (1, 0), ("TRUE", "FALSE")]
)
def test_the_usual_words_of_a_flag(true, false, write):
    add, seen, missed = op("add", 1), op("contains", 1, found=true), op("contains", 1, found=false)
    assert validity([missed, add, seen], write=write, model="set") == "valid"
    assert validity([add, seen, missed], write=write, model="set") == "invalid"
    for flag, verdict in ((true, "invalid"), (false, "valid")):
        steps = [op("put", 1, nx=true), op("put", 2, nx=flag), op("get", result=2)]
        assert validity(steps, write=write) == verdict
    failed = op("put", 2, timed_out=true)
    assert validity([PUT | {"timed_out": false}, failed, GET | {"timed_out": false}], write=write) == "valid"


@pytest.mark.parametrize("answer", [{"error": "key not found"}, {"status": 404}])
def test_a_cas_that_finds_no_key_has_not_found_its_expected_value(answer):
    done = {"status": 200} if "status" in answer else {}
    swap = op("cas", [1, 2], **answer)
    assert validity([swap, PUT | done, GET | done]) == "valid"
    with pytest.raises(HistoryError, match=r"but invalid with --field '?mismatch="):
        validity([PUT | done, swap, GET | done])


@pytest.mark.parametrize(
    ("client", "verdict"), [("reader-after-nemesis", "invalid"), ("Nemesis-partition", "valid")]
)
def test_only_the_nemesis_is_no_client(client, verdict):
    assert validity([PUT, GET, op("get", result=None, client=client)]) == verdict


@pytest.mark.parametrize(("start", "scale"), [(1_700_000_000.5, 0.1), (1_700_000_000 * 10**9, 10**8)])
def test_a_duration_beside_a_unix_time_needs_a_unit(start, scale):
    steps = [PUT, op("put", 2), GET]
    rows = [
        one | {"client": n, "start": start + n * scale, "duration": 25 * scale} for n, one in enumerate(steps)
    ]
    with pytest.raises(HistoryError, match="--field duration_ms=duration"):
        check(io.StringIO(as_json_lines(rows)))


def test_a_write_of_nan_is_no_write_of_null():
    with pytest.raises(AmbiguousHistoryError, match="invalid with --assume nan-is-a-value"):
        validity([op("put", float("nan")), op("get", result=None)])


@pytest.mark.parametrize("name", ["id", "_id", "uuid", "index"])
@pytest.mark.parametrize("types", [{"invoke"}, {"invoke", "ok"}])
@pytest.mark.parametrize("order", ["auto", "lines"])
def test_a_number_that_events_of_two_operations_share_may_be_a_key(name, types, order):
    events = [
        {"process": 0, "type": kind, "f": f, "value": value} | ({name: key} if kind in types else {})
        for f, key, value in (("write", 1, 10), ("write", 2, 20), ("read", 1, 20), ("read", 2, 20))
        for kind in ("invoke", "ok")
    ]

    def verdict(*fields):
        return check(io.StringIO(as_json_lines(events)), fields=fields, order=order).valid

    with pytest.raises(AmbiguousHistoryError, match=f"(?s)(?=.*--field key={name} ).*--field ignore={name}"):
        verdict()
    assert (verdict(f"key={name}"), verdict(f"ignore={name}")) == ("invalid", "valid")


def test_a_field_beside_porcupines_may_tell_runs_apart():
    rows = [
        {"Input": {"Op": "put", "Key": "x", "Value": "a"}, "Output": {}, "Call": 1, "Return": 2, "Run": 1},
        {"Input": {"Op": "get", "Key": "x"}, "Output": {"Value": "a"}, "Call": 3, "Return": 4, "Run": 2},
    ]
    with pytest.raises(AmbiguousHistoryError, match="--field ignore=run"):
        check(rows)
    assert check(rows, fields=["ignore=run"]).valid == "valid"


def test_a_final_read_may_say_so_with_a_usual_word(tmp_path):
    events = [{"process": 0, "type": kind, "f": "read", "final": "t"} for kind in ("invoke", "ok")]
    (file := tmp_path / "history.jsonl").write_text(as_json_lines(events))
    assert [event.final for event in read_history(file).lines] == [True, True]


def test_an_id_in_a_request_may_be_a_key():
    steps = [{"input": {"op": "put", "id": 1, "value": 1}}, {"input": {"op": "get", "id": 2}, "output": 1}]
    with pytest.raises(AmbiguousHistoryError, match=r"--field key=input\.id"):
        validity(steps)


def test_an_empty_expected_value_beside_real_ones_is_no_condition():
    steps = [op("put", "a", expected=""), op("put", "b", expected="a"), op("put", "c", expected="")]
    assert validity([*steps, op("get", result="c")], "old=expected") == "valid"
    assert validity([PUT | {"old": 0}, GET | {"old": 0}]) == "valid"


def test_an_initial_value_that_is_a_word():
    stale = [PUT, GET, op("get", result="pending")]
    with pytest.raises(AmbiguousHistoryError, match="--field result=result"):
        validity(stale, initial="pending")
    assert validity(stale, "result=result", initial="pending") == "invalid"
    assert validity([stale[-1], PUT, GET], "result=result", initial="pending") == "valid"


@pytest.mark.parametrize(
    "read",
    [
        op("get", 1, result="ok"),
        op("get", result="timeout", status="timeout"),
        op("get", result="error", error="timeout"),
        op("get", result={"error": None, "value": 1}),
        op("get", result=1, timeout=5),
        op("get", error="timeout", timed_out=False),
    ],
)
def test_other_fields_settle_it(read):
    assert validity([PUT, op("get", 1), read]) == "valid"


@pytest.mark.parametrize(
    "error", ["<nil>", "%!s(<nil>)", "none", "None", "null", "no error", "-", "NA", "\\N", "undefined", "no"]
)
@pytest.mark.parametrize("status", [{}, {"status": "ok"}])
def test_a_word_for_no_error(error, status):
    assert validity([PUT | status, op("put", 2, error=error) | status, GET | status]) == "invalid"


@pytest.mark.parametrize("f", ["poll", "take", "deq", "peek"])
def test_a_key_beside_nil_is_split_off(f):
    def edn(seen):
        steps = [
            ("invoke", "enqueue", "1 5"),
            ("ok", "enqueue", "1 5"),
            ("invoke", f, "1 nil"),
            ("ok", f, seen),
        ]
        return io.StringIO(
            "".join("{{:process 0 :type :{} :f :{} :value [{}]}}\n".format(*one) for one in steps)
        )

    assert [check(edn(seen), "fifo-queue").valid for seen in ("1 5", "1 6")] == ["valid", "invalid"]
    with pytest.raises(HistoryError, match="pair"):
        LineReader("", NO_MAPPING).read(
            1, b'{"process":0,"type":"invoke","f":"%s","value":[1,null]}' % f.encode()
        )


@pytest.mark.parametrize("field", ["timeout", "timed_out"])
def test_a_completion_of_the_type_ok_that_timed_out_is_a_question(field):
    steps = [("write", 1, {}), ("write", 2, {field: True}), ("read", 1, {})]
    events = [
        {"process": 0, "type": kind, "f": f, "value": value} | (fields if kind == "ok" else {})
        for f, value, fields in steps
        for kind in ("invoke", "ok")
    ]

    def verdict(*fields):
        return check(io.StringIO(as_json_lines(events)), "register", fields=fields).valid

    with pytest.raises(AmbiguousHistoryError, match=f"--field ignore={field}"):
        verdict()
    assert verdict(f"ignore={field}") == "invalid"
    assert verdict(f"outcome={field}:true=info,false=ok,null=ok") == "valid"


def table(written, read, header="process,f,key,value,start,end", f="read"):
    return io.StringIO(f"{header}\n0,write,x,{written},1,2\n1,{f},x,{read},3,4\n")


#: The ways in which a table shows that it pads its cells.
PADDED = [{"header": "process, f, key, value, start, end"}, {"f": "read "}]
QUOTED = [('"a "', "a"), ("a", '" a"'), ('"a\n"', '"a "'), ('"1 "', "1"), ('"a\xa0"', "a"), ("a", '" "')]
UNQUOTED = [("a ", "a"), ("a", " a"), ("a\t", "a"), ("1 ", "1"), ("a\xa0", "a"), ("a  ", "a ")]


@pytest.mark.parametrize(
    ("cells", "padding"),
    [
        *((cells, padding) for cells in QUOTED for padding in [{}, *PADDED]),
        *((cells, {}) for cells in UNQUOTED),
    ],
)
def test_spaces_that_may_belong_to_a_text_are_a_question(cells, padding):
    with pytest.raises(AmbiguousHistoryError, match="--assume distinct-texts"):
        check(table(*cells, **padding))
    assert check(table(*cells, **padding), fields=["assume=distinct-texts"]).valid == "invalid"


@pytest.mark.parametrize("padding", PADDED)
@pytest.mark.parametrize("cells", [*UNQUOTED, ('"a" ', ' "a"')])
def test_padding_is_harmless_in_a_padded_table(cells, padding):
    assert check(table(*cells, **padding)).valid == "valid"


@pytest.mark.parametrize(
    "cells", [('"a "', '"a "'), ("a ", '"a "'), ('"a "', '"""a """'), ('" [1, 2]"', '"[1,2]"')]
)
def test_equal_texts_with_spaces_are_no_question(cells):
    assert check(table(*cells)).valid == "valid"
