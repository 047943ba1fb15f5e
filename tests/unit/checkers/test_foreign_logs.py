"""Logs as the reporter of a bug writes them: no result is dropped silently, and advice can be followed."""

import json
import re

import pytest

from splitbrain.checkers import read_history
from splitbrain.harness.cli import main

HEADER = "thread,start_ms,end_ms,method,key,value,returned\n"
RESULT = ["--field", "result=returned"]


@pytest.fixture
def run(tmp_path, capsys):
    def run(name, text, *options):
        (tmp_path / name).write_text(text)
        code = main(["check", str(tmp_path / name), *options])
        captured = capsys.readouterr()
        return code, captured.out + captured.err

    return run


@pytest.fixture
def converted(run, tmp_path):
    def converted(operations, *options):
        (tmp_path / "same.py").write_text("def same(record):\n    return record\n")
        timed = [one | {"start": 2 * at, "end": 2 * at + 1} for at, one in enumerate(operations)]
        text = "".join(json.dumps(one) + "\n" for one in timed)
        return run("log.jsonl", text, "--convert", f"{tmp_path}/same.py:same", *options)

    return converted


def puts_if_absent(first_result, last_read="v1"):
    return (
        HEADER
        + f"a,1,2,putIfAbsent,k,v1,{first_result}\nb,3,4,putIfAbsent,k,v2,v1\nb,5,6,get,k,,{last_read}\n"
    )


@pytest.mark.parametrize(
    ("first_result", "options", "code"),
    [
        ("v1", [], 254),
        ("v1", ["--strict"], 254),
        ("v1", ["--strict", "--assume", "irrelevant-results"], 0),
        ("v1", ["--assume", "previous-values"], 1),
        ("null", ["--strict"], 0),
        ("null", ["--strict", "--assume", "previous-values"], 0),
    ],
)
@pytest.mark.parametrize("field", ["returned", "result"])
def test_a_conditional_write_that_returns_its_argument(run, field, first_result, options, code):
    text = puts_if_absent(first_result).replace("returned", field)
    mapping = RESULT if field == "returned" else []
    assert run("log.csv", text, "--model", "kv-with-results", *mapping, *options)[0] == code


@pytest.mark.parametrize(("result", "code"), [("v1", 1), ("null", 0)])
def test_a_declared_previous_value_is_no_echo(run, result, code):
    text = HEADER.replace("returned", "result") + f"a,1,2,putIfAbsent,k,v1,{result}\nb,5,6,get,k,,v1\n"
    assert run("log.csv", text, "--model", "kv-with-results", "--assume", "previous-values")[0] == code
    assert run("log.csv", text, "--model", "kv-with-results", "--strict")[0] == (254 if code else 0)


@pytest.mark.parametrize(("last_read", "code"), [("v1", 254), ("v3", 1)])
def test_no_blame_if_a_cas_may_have_been_rejected(run, last_read, code):
    assert run("log.csv", puts_if_absent("null", last_read), *RESULT, "--model", "kv")[0] == code


@pytest.mark.parametrize(("result", "code"), [(-7, 254), ("OK", 1)])
def test_no_blame_if_a_write_has_an_odd_result(converted, result, code):
    log = [{"f": "write", "key": "k", "value": value, "result": "OK"} for value in "abc"]
    log[-1]["result"] = result
    assert converted([*log, {"f": "read", "key": "k", "result": "b"}], "--model", "kv")[0] == code


def transaction(process, **statement):
    return [{"process": process} | one for one in ({"f": "begin"}, statement, {"f": "commit"})]


@pytest.mark.parametrize(
    ("reader", "seen", "models"),
    [
        ("a", None, ["strong-session-snapshot-isolation"]),
        ("b", None, ["strong-snapshot-isolation"]),
        ("a", 1, []),
    ],
)
def test_a_missed_commit_is_named_beside_a_pass(converted, reader, seen, models):
    log = transaction("a", f="write", key="k", value=1) + transaction(reader, f="read", key="k", result=seen)
    code, output = converted(log, "--model", "snapshot-isolation", "--strict")
    assert code == 0
    assert re.findall(r"--model (\S+) forbids it", output) == models


def test_advice_on_a_converted_statement_offers_no_option_for_a_field(converted):
    _, output = converted(
        transaction("a", f="write", key=1, value=1) + transaction("a", f="count", result=1),
        "--model",
        "serializable",
    )
    assert "record it as write" in output
    assert "--field" not in output


def test_an_unknown_operation_may_be_renamed(run):
    _, output = run("log.csv", "process,start,end,op,value\n0,1,2,bump,1\n", "--model", "get-and-add")
    assert "--field f=FIELD:bump=NAME" in output


def test_a_return_code_is_not_drafted_as_a_time(run):
    _, output = run("a.log", "ts=1 op=put key=a data=1 ret=0\nts=2 op=get key=a data=1 ret=0\n")
    assert '"end": TODO' in output
    assert re.search("# ret +unused", output)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.jsonl", '{"txn": 1, "call": "begin"}\n{"txn": 1, "call": "get", "key": "a"}\n'),
        ("a.json", json.dumps({"steps": [{"conn": 1, "stmt": "INSERT", "id": 1}] * 2}, indent=1)),
        ("a.txt", "[terminal 1] insert into t\n[terminal 1] select * from t\n"),
    ],
)
def test_a_foreign_layout_gets_a_draft(run, name, text):
    _, output = run(name, text)
    assert "def convert(" in output
    assert "correct or remove it" not in output


EXPIRING = """
from decimal import Decimal
from splitbrain import Inconsistent

class Expiring:
    name = "expiring"
    def initial(self):
        return 0
    def step(self, deadline, operation):
        if operation.f == "set":
            return operation.call_ns + 10 * 10**9
        return deadline if (operation.call_ns < deadline) == operation.result else Inconsistent("wrong life")

def convert(record):
    time = {time}
    return dict(process=0, start=time, end=time, f=record["f"], result=record["alive"])
"""


@pytest.mark.parametrize(
    ("time", "code"),
    [
        ("float(record['t'])", 0),
        ("Decimal(record['t'])", 0),
        ("str(float(record['t']))", 0),
        ("record['t'] * 10**9", 0),
        ("1.7e18 + record['t'] * 1e9", 0),
        ("record['t']", 1),
    ],
)
def test_the_unit_of_a_converted_time_follows_its_type(run, tmp_path, time, code):
    own = tmp_path / "own.py"
    own.write_text(EXPIRING.format(time=time))
    log = [("set", 0, True), ("probe", 2, True), ("probe", 12, False)]
    text = "".join(json.dumps({"f": f, "t": t, "alive": alive}) + "\n" for f, t, alive in log)
    actual, output = run("log.jsonl", text, "--model", f"{own}:Expiring", "--convert", f"{own}:convert")
    assert actual == code
    assert ("count as nanoseconds" in output) == bool(code)


def test_whole_converted_floats_that_would_span_years_as_seconds_are_nanoseconds(run, tmp_path):
    own = tmp_path / "own.py"
    own.write_text(EXPIRING.format(time="record['ms'] * 1e6"))
    log = [("set", 100, True), ("probe", 500, False)]  # it has expired far too soon
    text = "".join(json.dumps({"f": f, "ms": ms, "alive": alive}) + "\n" for f, ms, alive in log)
    assert run("log.jsonl", text, "--model", f"{own}:Expiring", "--convert", f"{own}:convert")[0] == 1


def test_a_converted_float_in_time_ns_is_nanoseconds(tmp_path):
    (tmp_path / "log.txt").write_text("invoke 5\nok 12\n")

    def convert(line):
        kind, time = line.split()
        return {"process": 0, "type": kind, "f": "write", "value": 1, "time_ns": float(time)}

    invocation, completion = read_history(tmp_path / "log.txt", "text", convert=convert).lines
    assert completion.time_ns - invocation.time_ns == 7


@pytest.mark.parametrize("write", [{"f": "putIfAbsent"}, {"f": "put", "nx": True}])
@pytest.mark.parametrize(("result", "code"), [("a", 1), (None, 0)])
def test_declared_previous_values_choose_the_model_that_checks_them(run, write, result, code):
    log = [
        write | {"type": "invoke", "value": "a"},
        write | {"type": "ok", "value": result},
        {"type": "invoke", "f": "get"},
        {"type": "ok", "f": "get", "value": "a"},
    ]
    text = "".join(json.dumps(one | {"process": 0, "key": "k"}) + "\n" for one in log)
    assert run("log.jsonl", text, "--assume", "previous-values")[0] == code


@pytest.mark.parametrize("options", [[], ["--format", "json"]])
def test_an_object_with_a_record_on_each_line_gets_a_draft(run, options):
    text = '{"db":"d","steps":[\n{"conn":1,"op":"insert","row":1},\n{"conn":1,"op":"begin"}\n]}\n'
    _, output = run("a.json", text, *options)
    assert 'document["steps"]' in output
    assert "correct or remove it" not in output


@pytest.mark.parametrize(
    ("options", "code"),
    [([], 254), (["--assume", "unlogged-commits"], 0), (["--assume", "unlogged-rollbacks"], 1)],
)
def test_an_open_transaction_has_an_answer_for_each_meaning(converted, options, code):
    log = transaction("a", f="write", key=1, value=1)[:2] + transaction("b", f="read", key=1, result=1)
    actual, output = converted(log, "--model", "serializable", *options)
    assert actual == code
    assert options or "--assume unlogged-rollbacks" in output


@pytest.mark.parametrize(
    ("name", "text", "verb"),
    [
        ("a.csv", "t,verb,key\n1,setex,a\n2,get,a\n3,expire,a\n", "setex"),
        ("a.log", "10:01 [info] cmd=incr key=a reply=1\n10:02 [info] cmd=incr key=a reply=3\n", "incr"),
    ],
)
def test_one_known_verb_shows_the_column_of_operations(run, name, text, verb):
    assert re.search(f'# (verb|cmd) +f +"{verb}"', run(name, text)[1])


def test_an_unsupported_operation_points_to_a_model_of_ones_own(converted):
    log = [{"f": "add", "key": 1, "value": 1}, {"f": "delete", "key": 1}]
    assert "docs/own-model.md" in converted(log, "--model", "counter")[1]


def test_a_transaction_with_only_an_unknown_statement_names_it(converted):
    _, output = converted(transaction("a", f="count", result=1), "--model", "serializable")
    assert "is no read, write, delete or scan" in output


def scan_of_a(*entries):
    return [
        {"process": 0, "f": "write", "key": "a", "value": 1},
        {"process": 0, "f": "scan", "result": entries},
    ]


@pytest.mark.parametrize("model", ["kv", "serializable"])
def test_a_key_that_a_scan_repeats_is_named_as_a_possible_bug(converted, model):
    code, output = converted(scan_of_a(["a", 1], ["a", 1]), "--model", model)
    assert code == 254
    assert 'the key "a" more than once' in output
    assert "this is a violation" in output


@pytest.mark.parametrize("entry", [["a", 1], "a"])
def test_an_atomic_scan_must_not_repeat_a_key(converted, entry):
    code, output = converted(scan_of_a(entry, entry), "--model", "kv", "--assume", "atomic-scans")
    assert code == 1
    assert 'listed the key "a" more than once' in output


def test_a_result_of_another_form_may_be_the_bug(converted):
    assert "may be the bug" in converted(scan_of_a(["a", 1], None), "--model", "kv")[1]


@pytest.mark.parametrize(("names", "has_draft"), [(["fly", "swim"], False), (["fly", "swim", "dig"], True)])
def test_all_unsupported_operations_are_named_at_once(run, names, has_draft):
    rows = "".join(f"a,{2 * at},{2 * at + 1},{name},1\n" for at, name in enumerate(["add", *names]))
    _, output = run("a.csv", "thread,start_ms,end_ms,op,value\n" + rows, "--model", "counter")
    assert "f=FIELD:fly=NAME,swim=NAME" in output
    assert ("def convert" in output) == has_draft


UNTIMED = [
    {"session": 1, "op": "put", "key": "a", "value": 1},
    {"session": 1, "op": "lookup", "key": "a", "result": None},
]


def lines_of(records):
    return "".join(json.dumps(record) + "\n" for record in records)


def test_the_draft_for_a_log_without_times_counts_and_keeps_a_null_result(run, tmp_path):
    _, output = run("a.jsonl", lines_of(UNTIMED))
    source = "".join(re.findall(r"(?m)^  \| (.*\n)", output))
    source = re.sub('("start"|"end"): TODO', r"\1: next(steps)", source).replace("TODO", '"read"')
    source += "import itertools\nsteps = itertools.count()\n"
    (tmp_path / "layout.py").write_text(source)
    assert run("a.jsonl", lines_of(UNTIMED), "--convert", f"{tmp_path}/layout.py:convert")[0] == 1


def test_a_draft_does_not_take_the_bounds_of_a_range_for_times(run):
    scan = {"session": 1, "op": "range", "start": "a", "end": "b", "result": {"a": 1}}
    assert re.search("# start +unused", run("a.jsonl", lines_of([*UNTIMED, scan]))[1])


def test_plain_json_is_not_described_with_keywords(run):
    _, output = run("a.json", json.dumps([{"conn": 1, "stmt": "BEGIN"}] * 2, indent=1))
    assert "has no field `type`" in output


@pytest.mark.parametrize(("seen", "code"), [(1, 254), (7, 1)])
def test_a_read_without_a_key_among_keyed_writes_is_not_blamed(converted, seen, code):
    operations = [
        {"process": 0, "f": "write", "key": "a", "value": 1},
        {"process": 0, "f": "read", "key": "a", "result": seen},
        {"process": 0, "f": "read", "result": 15},
    ]
    actual, output = converted(operations, "--model", "kv")
    assert actual == code
    assert ("has no key" in output) == (code == 254)


def test_a_draft_has_a_column_that_is_always_empty(run):
    code, output = run("log.csv", "date,verb,path,body,response\nMon,PUT,/a,1,\nTue,GET,/a,,\n")
    assert code == 254
    assert 'record.get("response")' in output


PUT_X = {"f": "put", "value": "x"}


@pytest.mark.parametrize(
    ("log", "options", "code"),
    [
        ([PUT_X | {"result": "w"}], ["--initial", '{"k": "w"}'], 0),
        ([PUT_X | {"result": None}], ["--initial", '{"k": "w"}'], 1),
        ([PUT_X | {"result": None}, {"f": "cas", "value": ["x", "x"], "result": "x"}], [], 0),
        ([PUT_X | {"result": None}], [], 0),
        ([PUT_X], [], 0),
        ([PUT_X | {"result": "x"}], [], 1),
        ([PUT_X | {"result": None}, PUT_X | {"result": None}], [], 1),
        ([PUT_X | {"result": None}, PUT_X | {"result": "x"}], [], 0),
    ],
)
def test_declared_previous_values_are_only_those_of_the_file(run, log, options, code):
    records = [
        one | {"process": 0, "key": "k", "start": 2 * at, "end": 2 * at + 1}
        for at, one in enumerate([*log, {"f": "get", "result": "x"}])
    ]
    text = "".join(json.dumps(one) + "\n" for one in records)
    declared = ("--model", "kv-with-results", "--assume", "previous-values")
    assert run("log.jsonl", text, *declared, *options)[0] == code
