"""A strict check ignores nothing that was recorded, and a weak pass says so."""

from __future__ import annotations

import contextlib
import io
import json

import pytest

from splitbrain import HistoryError, Inconsistent, check
from splitbrain.checkers import WeakPassWarning, parse_history
from splitbrain.checkers.compiled import fast
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.judge.stream import check_stream
from splitbrain.checkers.verdict.strength import ReadCounts
from tests.support.history_files import as_json_lines


def op(f, argument=None, result=None, *, key="k", process=0, **completion):
    both = {"process": process, "f": f, "key": key}
    return [both | {"type": "invoke", "value": argument}, both | {"type": "ok", "value": result} | completion]


def file_of(operations, model, **header):
    events = (event for operation in operations for event in operation)
    rows = [event | {"index": n, "time_ns": n + 1} for n, event in enumerate(events)]
    return io.BytesIO(as_json_lines([{"splitbrain": "history", "model": model} | header, *rows]).encode())


def online(file, **options):
    return check_stream(file, "h", is_finite=True, **options)


def outcome(operations, model="kv", judge=check, **header):
    with contextlib.suppress(HistoryError):
        return judge(file_of(operations, model, **header), strict=True).valid
    return "refused"


STORED = [op("write", 1), op("read", None, 1)]
both_judges = pytest.mark.parametrize("judge", [check, online])


@both_judges
@pytest.mark.parametrize(
    "error",
    [
        "TypeError: 'NoneType' object is not subscriptable",
        "AttributeError: 'Connection' object has no attribute 'timeout'",
        "AssertionError",
        "JSONDecodeError: Unterminated string starting at",
        "ValueError: invalid literal for int() with base 10: b''",
        "EOFError: Ran out of input",
        "error: unpack requires a buffer of 8 bytes",
        "ExecutionException: java.lang.NullPointerException",
        "NumberFormatException: For input string: x",
        "panic: assignment to entry in nil map",
        "*json.SyntaxError: unexpected end of JSON input",
        "*strconv.NumError: invalid syntax",
    ],
)
def test_programming_errors_must_be_declared(judge, error):
    for f, argument, type_ in ("read", None, "fail"), ("write", 2, "info"), ("write", 2, "fail"):
        operations = [*STORED, op(f, argument, type=type_, error=error)]
        assert outcome(operations, judge=judge) == "refused"
        assert outcome(operations, judge=judge, fields=["ignore=reasons"]) == "valid"


@both_judges
@pytest.mark.parametrize("field", ["ignore=reasons", "absent=*", "absent=Recorder*"])
def test_no_declaration_dismisses_an_error_of_the_recorder(judge, field):
    operations = [op("read", type="fail", error="RecorderError: no result"), *STORED]
    assert outcome(operations, judge=judge, fields=[field]) == "refused"
    with pytest.raises(HistoryError, match="correct the call to the recorder"):
        judge(file_of(operations, "kv"))


@both_judges
@pytest.mark.parametrize(
    "error",
    [
        "not leader",
        "ValueError: I/O operation on closed file",
        "SerializationError: could not serialize access",
        "ConnectionError: ValueError(invalid literal for int)",
        "*errors.errorString: unexpected EOF",
        "TypeError: fetch failed",
    ],
)
def test_driver_errors_are_counted_and_quoted(judge, error):
    failed = [
        op("read", type="info", error=text, process=n) for n, text in enumerate(("timeout", error, error))
    ]
    (note,) = judge(file_of([*STORED, *failed], "kv"), strict=True).notes
    assert note.startswith("3 operations")
    assert error in note


@both_judges
def test_null_is_refused_only_after_a_write(judge):
    assert outcome([op("read"), *STORED, op("read", key="other")], "register", judge) == "valid"
    assert outcome([*STORED, op("read")], "register", judge) == "refused"
    assert outcome([op("read"), *STORED], "register", judge, initial=0) == "refused"
    assert outcome([*STORED, op("read")], "register", judge, fields=["ignore=nulls"]) == "valid"


def test_other_excused_observations():
    assert outcome([*STORED, op("cas", [1, 2], type="fail", error="mismatch")], "cas-register") == "refused"
    assert outcome([*STORED, op("cas", [3, 2], type="fail", error="mismatch")], "cas-register") == "valid"
    steps = [["write", "x", 1], ["read", "x", None]]
    for header in {"model": "multi-register"}, {"model": None, "checkers": [{"name": "multi-register"}]}:
        assert outcome([op("txn", steps, steps)], **header) != "valid"
        assert outcome([op("txn", steps[::-1], steps[::-1])], **header) == "valid"


@pytest.mark.parametrize(("model", "f"), [("kv", "write"), ("set", "add")])
def test_revisions_are_checked(model, f):
    assert outcome([op(f, 1, revision=3), op(f, 2, revision=9)], model) == "valid"
    falling = [op(f, 1, revision=9), op(f, 2, revision=3)]
    assert outcome(falling, model) == outcome(falling, model, online) == "refused"
    assert outcome(falling, model, fields=["ignore=revisions"]) == "valid"


def test_a_user_model_may_give_revisions_its_own_meaning():
    class Countdown:
        name = "countdown"

        def initial(self):
            return 10

        def step(self, state, operation):
            return operation.revision if operation.revision < state else Inconsistent("it rose")

    falling = file_of([op("tick", revision=9), op("tick", revision=3)], None)
    assert check(falling, Countdown(), strict=True).valid == "valid"


@pytest.mark.parametrize("model", ["kv", "kv-with-results", "revision-kv"])
@pytest.mark.parametrize(("yes", "no"), [(True, None), (1, 0), ("OK", None)])
def test_a_falsy_cas_is_not_taken_for_a_swap(model, yes, no):
    swap = op("cas", [None, "a"], yes)
    assert outcome([swap, op("cas", [None, "b"], no), op("read", None, "a")], model) != "invalid"
    assert outcome([swap, op("cas", ["a", "b"], no), op("read", None, "b")], model) != "valid"
    assert outcome([swap, op("cas", ["a", "b"], no), op("read", None, "c")], model) == "invalid"


def test_null_alone_acknowledges_a_cas():
    assert outcome([op("write", 1, 1), op("cas", [1, 2]), op("read", None, 2)]) == "valid"
    assert outcome([op("write", 1), op("cas", [1, 2]), op("read", None, 1)]) == "invalid"


@pytest.mark.parametrize("model", ["revision-kv", "revision-register"])
@pytest.mark.parametrize("first", [0, 1, 2, 5000])
def test_the_first_revision_is_free(model, first):
    rest = [op("get", None, "a", revision=first), op("put", "b", revision=first + 1)]
    put = op("put", "a", revision=first)
    assert outcome([put, *rest], model) == "valid"
    assert outcome([op("put", "a", type="info", process=1), *rest], model) == "valid"
    assert outcome([op("put", "a", type="info", process=1), rest[0]], model) == "valid"
    assert outcome(rest, model, initial={"k": "a"} if model == "revision-kv" else "a") == "valid"
    assert outcome([put, op("put", "b", revision=first)], model) == "invalid"
    assert outcome([put, op("put", "b", revision=first + 2)], "revision-kv") == "invalid"


@both_judges
def test_reads_of_other_keys_make_a_weak_pass(judge):
    verdict = judge(file_of([op("write", 1), op("read", key="other")], "kv"), strict=True)
    assert (verdict.valid, verdict.reads, len(verdict.warnings)) == ("valid", ReadCounts(1, 0), 1)
    verdict = judge(file_of([op("read"), op("write", 0), op("read", None, 0)], "kv"))
    assert (verdict.reads, verdict.warnings) == (ReadCounts(2, 1), ())


def test_a_read_after_a_delete_could_have_failed():
    assert not check(file_of([op("write", 1), op("delete"), op("read")], "kv")).warnings


@pytest.mark.parametrize("checker", ["causal", "sequential"])
def test_sessions_of_one_operation_make_a_weak_pass(checker):
    with pytest.warns(WeakPassWarning, match="session"):
        check(file_of([op("write", 1), op("read", None, 1, process=1)], None), checkers=checker)
    assert not check(file_of(STORED, None), checkers=checker).warnings


@pytest.mark.parametrize(
    ("model", "f", "empty", "filled"),
    [("kv", "write", None, 1), ("set", "add", [], [1]), ("counter", "add", 0, 1)],
)
def test_columns_and_objects_give_the_same_counts(model, f, empty, filled):
    operations = [*[op("read", None, empty)] * 300, op(f, 1), *[op("read", None, filled)] * 400]
    operations += [op("read", type="fail", error="timeout")] * 3
    history = parse_history(file_of(operations, model).read())
    assert isinstance(history.lines, Events) or not fast.installed()
    scanned, decoded = check(history), check(history.with_lines(list(history.lines)))
    assert scanned.reads == decoded.reads == ReadCounts(700, 400)
    assert scanned.notes == decoded.notes


def test_the_command_reports_a_weak_pass(cli, tmp_path):
    path = tmp_path / "history.jsonl"
    path.write_bytes(file_of([op("read"), op("write", 1)], "kv").read())
    result = cli("check", path, "--strict", "--json")
    assert result.returncode == 0
    assert f"warning: {json.loads(result.stdout)['warnings'][0]}" in result.stderr
