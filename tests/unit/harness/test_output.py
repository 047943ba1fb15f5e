"""The command line and nightly reports: control characters are escaped, and running out of memory is unknown."""

import errno
import io
import json
import re
from pathlib import Path

import pytest

import splitbrain
from splitbrain.harness.commands.check import one
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.terminal import EscapingStream
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.progress import stats
from splitbrain.harness.search.nightly import reports
from splitbrain.harness.search.nightly.findings import Finding

HOSTILE = "\x1b[2J\x9b\x07\r\u202e[/]`<b>\nvalid: forged"
FORGED = re.compile(r"^\s*valid: forged", re.MULTILINE)


def is_printable(text):
    return text.replace("\n", "").isprintable()


def test_a_history_and_its_name_write_no_control_character_and_no_line_of_their_own(cli, tmp_path):
    events = [("invoke", "write", 1), ("ok", "write", 1), ("invoke", "read", None), ("ok", "read", HOSTILE)]
    lines = [
        {"process": 0, "type": kind, "f": f, "key": HOSTILE, "value": value} for kind, f, value in events
    ]
    file = tmp_path / (HOSTILE.replace("/", "") + ".jsonl")
    file.write_text("".join(json.dumps(line) + "\n" for line in lines))
    for path in (file, tmp_path):
        code, out, _ = cli("check", path, "--model", "register")
        assert code == 1
        assert r"\u009b" in out
        assert is_printable(out)
        assert not FORGED.search(out)
    for args in (("check", f"{file}.missing"), ("bugs", HOSTILE)):
        code, _, err = cli(*args)
        assert code == 254
        assert is_printable(err)
        assert not FORGED.search(err)


def test_a_folder_with_faulty_files_writes_no_line_of_theirs(cli, tmp_path):
    (tmp_path / "a\nvalid: forged.jsonl").write_text('{"process":0,"type":"ok","f":"read"}\n')
    (tmp_path / "b\nvalid: forged.jsonl").write_text("text\n")
    code, out, _ = cli("check", tmp_path)
    assert code == 254
    assert out.count("forged") == 2
    assert not FORGED.search(out)


@pytest.mark.integration
def test_a_run_and_its_store_write_no_line_of_a_checker_or_a_path(cli, tmp_path, monkeypatch):
    monkeypatch.setattr(stats, "check_operations", lambda *_: Check("stats", "invalid", (HOSTILE,)))
    store = str(tmp_path / "a\nvalid: forged")
    for argv, code in (
        (["run", "--time-limit", "0.2", "--seed", "1", "--store", store], 1),
        (["store", "list", "--store", store], 0),
        (["store", "show", "--store", store], 0),
        (["replay", f"{store}/latest", "--store", store], 1),
        (["report", f"{store}/latest"], 0),
        (["sweep", "--seeds", "1", "--jobs", "1", "--as-stated", "--time-limit", "0.2", "--store", store], 1),
    ):
        result = cli(*argv)
        assert result.returncode == code
        output = result.stdout + result.stderr
        assert "forged" in output or argv[1] == "list"
        assert not FORGED.search(output), output


def test_a_console_keeps_its_colors_and_escapes_the_text():
    terminal = io.StringIO()
    Console(file=EscapingStream(terminal), force_terminal=True, color_system="standard").print(
        "a\x1b[2J\x9b:smile:", style="bold", markup=False, highlight=False
    )
    assert terminal.getvalue() == "\x1b[1ma\\u001b[2J\\u009b:smile:\x1b[0m\n"


def test_no_module_uses_the_console_of_rich_which_would_print_escaped_colors():
    harness = Path(splitbrain.__file__).parent / "harness"
    plain = re.compile(r"from rich\.console import .*\bConsole\b")
    assert [
        file.name for file in harness.rglob("*.py") if plain.search(file.read_text(encoding="utf-8"))
    ] == []


def test_a_finding_stays_text_in_markdown():
    finding = Finding(suite=HOSTILE, name=HOSTILE, signature="", state="new", since="<i>", why=(HOSTILE,))
    heading, _, sentence, *rest = reports._finding_section(finding)
    span = r"`` \u001b[2J\u009b\u0007\u000d\u202e[/]`<b>\u000avalid: forged ``"
    assert (heading, sentence) == (
        f"### {span}",
        rf"First found on \<i\>, in suite {span}.",
    )
    assert all(line.isprintable() for line in rest)


@pytest.mark.parametrize(
    "error",
    [MemoryError(), OSError(errno.ENOMEM, ""), ImportError("x.so: failed to map segment from shared object")],
)
def test_running_out_of_memory_is_unknown(cli, error, monkeypatch):
    def fail(*_):
        raise error

    monkeypatch.setattr(one, "check", fail)
    code, out, err = cli("check", "h.jsonl", "--json")
    assert code == 2
    assert json.loads(out)["valid"] == "unknown"
    assert err.startswith("splitbrain: out of memory")
