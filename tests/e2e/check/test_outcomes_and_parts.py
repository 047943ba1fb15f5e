"""No flag, code or split into files gives a verdict that the log does not support."""

import json

import pytest


def write_rows(path, *rows):
    path.write_text("\n".join(rows) + "\n")


@pytest.mark.parametrize("flag", ["ok", "acked"])
def test_a_read_that_has_failed_is_no_answer(cli, tmp_path, flag):
    write_rows(
        tmp_path / "a.csv", f"client,op,value,start,end,{flag}", "1,add,1,1,2,true", "1,read,[],3,4,false"
    )
    done = cli("check", "a.csv", cwd=tmp_path)
    assert done.returncode == 254
    assert f"outcome={flag}:false=fail" in done.stderr


@pytest.mark.parametrize(("flag", "code"), [("acked", 254), ("applied", 1)])
def test_only_a_cas_that_was_not_applied_has_found_another_value(cli, tmp_path, flag, code):
    write_rows(
        tmp_path / "a.csv",
        f"client,op,key,value,start,end,status,{flag}",
        "1,put,x,1,1,2,200,true",
        '1,cas,x,"[1,2]",3,4,200,false',
        "1,get,x,2,5,6,200,true",
    )
    assert cli("check", "a.csv", cwd=tmp_path).returncode == code


def test_the_first_offer_for_an_unknown_status_keeps_a_stale_read(cli, tmp_path):
    rows = (
        "1,get,x,,1,2,ok",
        "1,put,x,1,3,4,ok",
        "1,put,x,2,5,6,ok",
        "1,get,x,2,7,8,ok",
        "1,get,x,1,9,10,hit",
    )
    write_rows(tmp_path / "a.csv", "client,op,key,value,start,end,status", *rows)
    assert "give --field outcome=status:hit=ok " in cli("check", "a.csv", cwd=tmp_path).stderr
    assert cli("check", "a.csv", "--field", "outcome=status:hit=ok", cwd=tmp_path).returncode == 1


@pytest.mark.parametrize(("seen", "code"), [(2, 0), (3, 1)])
def test_an_uncertain_write_may_have_taken_effect(cli, tmp_path, seen, code):
    rows = ("1,put,x,1,1,2,", "1,put,x,2,3,4,true", f"2,get,x,{seen},5,6,")
    write_rows(tmp_path / "a.csv", "client,op,key,value,start,end,uncertain", *rows)
    assert cli("check", "a.csv", cwd=tmp_path).returncode == code


def test_each_error_code_is_asked_about_at_once_and_0_is_none(cli, tmp_path):
    records = [
        {"client": 1, "start": 2 * number, "end": 2 * number + 1}
        | {"input": {"op": op, "key": "x", "value": value, "version": 0}, "output": {"error": error}}
        for number, (op, value, error) in enumerate(
            [("get", "", 6), ("get", "", 3), ("put", "a", 0), ("put", "b", 4)]
        )
    ]
    (tmp_path / "a.json").write_text(json.dumps(records))
    message = cli("check", "a.json", cwd=tmp_path).stderr
    assert "absent=6" in message
    assert "absent=3" in message
    assert "4=null" not in message


@pytest.mark.parametrize(("seen", "code"), [(1, 254), (7, 1)])
def test_files_that_pass_only_together_raise_a_question(cli, tmp_path, seen, code):
    header = "client,op,key,value,start,end"
    write_rows(tmp_path / "a.csv", header, "1,put,x,1,1,2", "1,get,x,1,3,4")
    write_rows(tmp_path / "b.csv", header, f"2,get,x,{seen},5,6", "2,put,x,2,7,8")
    done = cli("check", "a.csv", "b.csv", cwd=tmp_path)
    assert done.returncode == code
    assert ("add --join" in done.stderr) == (code == 254)


@pytest.mark.parametrize(("last_read", "code"), [("3,get,x,,1,9,10,true,", 0), ("3,get,x,,,9,10,false,", 1)])
def test_a_flag_can_be_found_on_reads_and_the_outcome_of_writes(cli, tmp_path, last_read, code):
    write_rows(
        tmp_path / "a.csv",
        "client,op,key,value,result,start,end,ok,error",
        "1,get,x,,,1,2,false,",
        "1,put,x,1,,3,4,true,",
        "2,get,x,,,5,6,false,timeout",
        "1,put,x,2,,7,8,false,timeout",
        last_read,
    )
    done = cli("check", "a.csv", "--field", "found=ok", "--field", "outcome=ok:false=info", cwd=tmp_path)
    assert done.returncode == code


def test_a_false_flag_that_is_found_on_reads_is_no_success_of_a_write(cli, tmp_path):
    write_rows(tmp_path / "a.csv", "client,op,value,start,end,ok", "1,put,1,1,2,true", "1,put,2,3,4,false")
    done = cli("check", "a.csv", "--field", "found=ok", cwd=tmp_path)
    assert done.returncode == 254
    assert "outcome=ok:false=fail" in done.stderr


def test_a_type_beside_a_status_need_not_be_an_outcome(cli, tmp_path):
    write_rows(
        tmp_path / "a.csv",
        "type,op,value,start,end,status",
        "operation,put,1,1,2,ok",
        "operation,get,2,3,4,ok",
    )
    assert "--field ignore=type" in cli("check", "a.csv", cwd=tmp_path).stderr
    assert cli("check", "a.csv", "--field", "ignore=type", cwd=tmp_path).returncode == 1
