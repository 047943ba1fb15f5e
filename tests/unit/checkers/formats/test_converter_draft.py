"""A layout that cannot be read gets the draft of a converter, from wherever it comes."""

import io
import re
import sys

import pytest

from splitbrain import check
from splitbrain.harness.cli import main
from tests.support.layouts import LAYOUTS, completed, text_of

TEXT = "1 2 alice PUT key=x value=1\n3 4 alice PUT key=x value=2\n5 6 bob GET key=x result=1\n"
TABLE = "a,b,terminal,statement,id,val\n1,2,1,INSERT,1,10\n3,4,1,SELECT,1,10\n"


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


OVERWRITE = [{"f": "put", "key": "k", "value": value} for value in (7, 8)]
#: For each refusal: the names in its file, and what its user writes for each TODO.
REFUSALS = {
    "name": ({"f": "verb"}, {}),
    "times": (
        {"start": "t0", "end": "t1", "f": "verb"},
        {"start": "int(record['t0'])", "end": "int(record['t1'])"},
    ),
    "value": ({"value": "payload"}, {"value": "int(record.get('payload') or 0) or None"}),
}


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("refusal", REFUSALS)
@pytest.mark.parametrize(("seen", "code"), [(8, 0), (7, 1)])
def test_every_refusal_has_the_columns_and_a_short_converter(tmp_path, cli, layout, refusal, seen, code):
    names, answers = REFUSALS[refusal]
    text = text_of([*OVERWRITE, {"f": "get", "key": "k", "result": seen}], layout, names)
    (path := tmp_path / "history").write_text(text)
    output = cli("check", path).stderr
    source = "".join(re.findall(r"(?m)^  \| ?(.*\n)", output))
    assert re.match("\n# column +role +sample\n", source)
    assert len([line for line in source.splitlines() if line and not line.startswith("#")]) <= 13

    (converter := tmp_path / "layout.py").write_text(completed(source, {"type": "'ok'"} | answers))
    file_format = re.search(r"--format (\w+)", output)[1]
    assert cli("check", path, "--convert", f"{converter}:convert", "--format", file_format).returncode == code


def test_prose_gets_no_draft(tmp_path, capsys):
    (path := tmp_path / "notes.log").write_text("these are some notes\non a test run\n")
    assert "def convert" not in output_of(capsys, path)


def test_standard_input_gets_a_draft(monkeypatch, capsys):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(TABLE.encode())))
    assert "# statement  f" in output_of(capsys, "-")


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
