"""A layout that no option describes gets the draft of a converter, from wherever it comes."""

import io
import re
import sys

import pytest

from splitbrain import check
from splitbrain.harness.cli import main
from tests.support.layouts import LAYOUTS, completed, text_of

TEXT = "1 2 alice PUT key=x value=1\n3 4 alice PUT key=x value=2\n5 6 bob GET key=x result=1\n"
TABLE = "a,b,terminal,statement,id,val\n1,2,1,7,1,10\n3,4,1,8,1,10\n"


def output_of(capsys, *arguments):
    assert main(["check", *map(str, arguments)]) == 254
    captured = capsys.readouterr()
    return captured.out + captured.err


def test_the_completed_draft_of_a_text_log_finds_its_stale_read(tmp_path, capsys):
    (path := tmp_path / "client.log").write_text(TEXT)
    output = output_of(capsys, path)
    assert "--format text" in output
    source = "".join(re.findall(r"(?m)^  \| (.*\n)", output))
    words = {"process": "record['word 3']", "start": "int(record['word 1'])", "end": "int(record['word 2'])"}
    (tmp_path / "layout.py").write_text(completed(source, words | {"type": "'ok'"}))
    assert main(["check", str(path), "--convert", f"{tmp_path}/layout.py:convert"]) == 1


OVERWRITE = [{"f": "put", "key": "k", "payload": f"to {value}"} for value in (7, 8)]


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize(("seen", "code"), [(8, 0), (7, 1)])
def test_the_draft_has_the_columns_and_a_short_converter(tmp_path, cli, layout, seen, code):
    text = text_of([*OVERWRITE, {"f": "get", "key": "k", "payload": f"found {seen}"}], layout)
    (path := tmp_path / "history").write_text(text)
    output = cli("check", path).stderr
    assert "ignore=payload" not in output
    source = "".join(re.findall(r"(?m)^  \| ?(.*\n)", output)).partition("\n\n")[2]
    assert re.match("# column +role +sample\n", source)
    assert len([line for line in source.splitlines() if line and not line.startswith("#")]) <= 13

    number = "int(record['payload'][-1])"
    answers = {"type": "'ok'", "value": number, "result": number}
    (converter := tmp_path / "layout.py").write_text(completed(source, answers))
    file_format = re.search(r"--format (\w+)", output)[1]
    assert cli("check", path, "--convert", f"{converter}:convert", "--format", file_format).returncode == code


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_file_that_options_describe_gets_no_draft(tmp_path, capsys, layout):
    log = [{"f": "put", "key": "k", "value": 7}, {"f": "get", "key": "k", "result": 7}]
    (path := tmp_path / "history").write_text(text_of(log, layout, {"f": "verb"}))
    output = output_of(capsys, path)
    assert "add: --field f=verb\n" in output
    assert "convert" not in output


@pytest.mark.parametrize(("seen", "code"), [(5, 0), (0, 1)])
def test_the_draft_for_a_table_without_a_header_keeps_its_first_row(tmp_path, cli, seen, code):
    (path := tmp_path / "log.csv").write_text(f"9,5,0,1,2\n9,0,{seen},3,4\n8,6,0,5,6\n8,0,6,7,8\n")
    source = "".join(re.findall(r"(?m)^  \| ?(.*\n)", cli("check", path).stderr))
    assert "# col1 " in source
    cells = {"key": 1, "value": 2, "result": 3, "start": 4, "end": 5}
    answers = {field: f"int(record['col{number}']) or None" for field, number in cells.items()}
    answers |= {"process": "None", "type": "'ok'", "f": "'get' if record['col2'] == '0' else 'put'"}
    (converter := tmp_path / "layout.py").write_text(completed(source, answers))
    assert cli("check", path, "--convert", f"{converter}:convert").returncode == code


def test_prose_gets_no_draft(tmp_path, capsys):
    (path := tmp_path / "notes.log").write_text("these are some notes\non a test run\n")
    assert "def convert" not in output_of(capsys, path)


def test_standard_input_gets_a_draft(monkeypatch, capsys):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(TABLE.encode())))
    assert "# statement  unused" in output_of(capsys, "-")


@pytest.mark.parametrize("options", [[], ["--join"]])
def test_a_folder_gets_one_draft(tmp_path, capsys, options):
    for name in ("a.csv", "b.csv"):
        (tmp_path / name).write_text(TABLE)
    assert output_of(capsys, tmp_path, *options).count("def convert") == 1


def test_a_converted_transaction_survives_a_read_that_timed_out():
    operations = [
        {"f": "begin"},
        {"f": "read", "key": "y", "type": "info"},
        {"f": "write", "key": "x", "value": 1},
        {"f": "rollback"},
        {"f": "read", "key": "x", "result": None},
    ]
    timed = [
        one | {"process": "a", "start": 2 * time, "end": 2 * time + 1} for time, one in enumerate(operations)
    ]
    assert check(timed, convert=dict).valid == "valid"
