"""Columns of whole operations that the readers could mistake, and the converter that is drafted for unknown ones."""

import pytest

import splitbrain
from splitbrain import HistoryError
from splitbrain.checkers.interpret.files import parse_history
from splitbrain.harness.cli import main
from tests.support.layouts import completed, text_of, verdict_of

pytestmark = pytest.mark.filterwarnings("ignore:weak pass")

CODES = b"""thread,op,key,value,ret,start_us,end_us
0,put,k,1,0,100,110
0,put,k,2,-30968,120,130
0,get,k,1,0,140,150
"""
TERMINALS = """time,terminal,statement,id,val,rows
10:00:01,1,INSERT,1,40,
10:00:05,2,BEGIN,,,
10:00:11,2,SELECT,,,"{}"
10:00:17,2,COMMIT,,,
"""


@pytest.mark.parametrize("fields", [[], ["return=end_us"]])
def test_a_return_code_is_not_taken_for_a_time(fields):
    with pytest.raises(HistoryError, match="outcome=ret:0=ok"):
        parse_history(CODES, fields=fields)
    assert splitbrain.check(parse_history(CODES, fields=[*fields, "outcome=ret:0=ok,*=fail"]))


def test_outcomes_in_the_result_leave_the_results_of_reads_and_scans():
    log = [
        {"f": "begin"},
        {"f": "scan", "result": [["a", 3]]},
        {"f": "get", "key": "a", "result": 3},
        {"f": "commit", "result": "Ok"},
    ]
    assert verdict_of(log, "records", fields=["outcome=result:Err=fail,*=ok"], initial={"a": 3})


def test_writes_that_return_their_own_values_do_not_pass_as_returning_the_previous():
    log = [{"f": "put", "key": "x", "value": value, "result": value} for value in "pq"]
    assert verdict_of(log, "records", "kv", strict=True)
    declared = ["assume=previous-values"]
    assert verdict_of(log, "records", "kv-with-results", fields=declared).valid == "invalid"
    log[0]["result"], log[1]["result"] = None, "p"
    assert verdict_of(log, "records", "kv-with-results", fields=declared).valid == "valid"


def draft_for(path, capsys):
    assert main(["check", str(path)]) == 254
    message, *lines = capsys.readouterr().err.splitlines()
    return message, "\n".join(line.removeprefix("  | ") for line in lines)


@pytest.mark.parametrize(("rows", "code"), [("[[1, 40]]", 0), ("[]", 1)])
def test_a_drafted_converter_gives_the_verdict_once_its_decisions_are_made(tmp_path, capsys, rows, code):
    (path := tmp_path / "log.csv").write_text(TERMINALS.format(rows))
    message, draft = draft_for(path, capsys)
    assert "has no column for the name of the operation" in message
    command = ["check", str(path), "--convert"]

    (unfinished := tmp_path / "unfinished.py").write_text(draft)
    assert main([*command, f"{unfinished}:convert"]) == 254

    columns = {"process": "record['terminal']", "key": "json.loads(record['id'] or 'null')", "type": "'ok'"}
    columns |= {"result": "json.loads(record['rows'] or 'null')"}
    draft = completed(draft, columns | dict.fromkeys(("start", "end"), "'2000-01-01T' + record['time']"))
    (finished := tmp_path / f"finished{code}.py").write_text(draft)
    assert main([*command, f"{finished}:convert"]) == code


def test_one_wrong_record_in_a_known_layout_gets_no_converter(tmp_path, capsys):
    (path := tmp_path / "log.jsonl").write_text(
        text_of([{"f": "get"}, {"f": "get", "start": 9, "end": 3}], "records")
    )
    assert draft_for(path, capsys)[1] == ""


def test_converted_statements_may_lack_their_commit():
    records = [
        {"f": "begin"},
        {"f": "write", "key": 1, "value": 5},
        {"f": "read", "key": 1, "result": 5, "process": 1},
    ]
    records = [{"process": 0, "start": 2 * n, "end": 2 * n + 1} | record for n, record in enumerate(records)]
    with pytest.raises(HistoryError, match="valid with --assume unlogged-commits"):
        splitbrain.check(records, convert=dict)
