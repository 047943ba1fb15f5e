"""A run is safe to share and to open: its links, secrets, log lines and file names do no harm."""

import io
import json
import os
import re
import shutil
from random import Random
from types import SimpleNamespace

import pytest

import splitbrain
from splitbrain.harness.clusters.node_files import finished_afterwards
from splitbrain.harness.clusters.real.log_patterns import LogPatterns
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.terminal import EscapingStream
from splitbrain.harness.definition.config.credentials.masking import mask_bytes
from splitbrain.harness.store import log_limit, node_logs


@pytest.fixture(scope="module")
def sent(tmp_path_factory):
    config = splitbrain.Config(seed=1, time_limit_s=1, faults=())
    return splitbrain.run(config, store_in=tmp_path_factory.mktemp("sender")).directory


@pytest.fixture
def run(sent, tmp_path):
    (tmp_path / "mine").write_text("private")
    return shutil.copytree(sent, tmp_path / "received")


@pytest.mark.parametrize("link", [os.symlink, os.link])
@pytest.mark.parametrize(
    ("command", "source", "name"),
    [
        ("report", "", "report.html"),
        ("plot", "", "plot.svg"),
        ("report", "history.jsonl", "history.report.html"),
    ],
)
def test_an_output_replaces_a_link(cli, run, link, command, source, name):
    (run / name).unlink(missing_ok=True)
    link(run.with_name("mine"), run / name)
    assert cli(command, run / source).returncode == 0
    assert run.with_name("mine").read_text() == "private" != (run / name).read_text()


@pytest.mark.parametrize("name", ["nodes", "nodes/n1.log.gz", "story.txt", "report.txt", "trace.json"])
def test_no_command_reads_through_a_link(cli, run, name):
    if (run / name).exists():
        (run / name).rename(run / "replaced")
    (run / name).symlink_to(run.parent if name == "nodes" else run.with_name("mine"))
    for command in ("report", "plot", "replay", "shrink", "store show"):
        done = cli(*command.split(), run)
        assert (done.returncode, f"{name} is a symbolic link" in done.stderr) == (254, True), command


def in_random_json(text, rng):
    def spelled(char):
        units = char.encode("utf-16-be").hex(" ", 2).split()
        escaped = "".join(f"\\u{rng.choice([unit, unit.upper()])}" for unit in units)
        return rng.choice([escaped, json.dumps(char, ensure_ascii=False)[1:-1].replace("/", "\\/")])

    return f'"{"".join(map(spelled, text))}"'


@pytest.mark.integration
def test_a_secret_is_masked_in_any_json_spelling():
    for rng in map(Random, range(200)):
        secret = "".join(rng.choices("ab&</\\\"'\té😀+", k=8))
        text = in_random_json(secret, rng)
        assert json.loads(text) == secret
        for _ in range(3):
            assert re.fullmatch(rb'[\\"]*\*+[\\"]*', mask_bytes(text.encode(), [secret])), (secret, text)
            text = json.dumps(text, ensure_ascii=False)


@pytest.mark.parametrize(
    "line", ["::warning::x", "\t\xa0::error file=a::x", "a\n ::stop-commands::x", "a ##[error]x"]
)
def test_no_output_is_a_workflow_command(line):
    output = io.StringIO()
    EscapingStream(output).write(f"{line}\n")
    Console(file=output).print(line, markup=False, highlight=False)
    assert not re.search(r"^\s*::|##\[", output.getvalue(), re.MULTILINE)
    assert output.getvalue().count("x\n") == 2


def test_kept_files_get_names_that_an_artifact_may_have(tmp_path):
    with finished_afterwards(tmp_path, SimpleNamespace(log_matches=list)):
        (tmp_path / "nodes/a:1").mkdir(parents=True)
        for name in ("b?", "b%3F"):
            (tmp_path / "nodes/a:1" / name).write_text(name)
    assert {file.name: file.read_text() for file in (tmp_path / "nodes/a%3A1").iterdir()} == {
        "b%3F": "b%3F",
        "b%3F_": "b?",
    }


def test_a_long_log_keeps_its_start_end_panics_and_line_numbers(tmp_path):
    log = tmp_path / "nodes/n1.log"
    log.parent.mkdir()
    log.write_text("".join(f"{number:<9999}\n" for number in range(1, 4001)))
    (tmp_path / "log-times.json").write_text('{"n1": [[0, 0]]}')
    log_limit.shorten(log, [0, 9_990_000, 10_000_000, 39_990_000])
    assert log.stat().st_size <= log_limit.LOG_BYTES_MAX
    lines = [line for line in node_logs.read(tmp_path) if "removed" not in line.text]
    assert all(line.number == int(line.text) for line in lines)
    assert {1, 1000, 1001, 4000} < {line.number for line in lines}


def test_an_incomplete_log_is_no_pass_and_hides_no_panic(tmp_path):
    node = RealNode("n1", tmp_path / "n1.log", log_error="connection lost")
    node.log.write_text("fine\n" * 50_000 + "panic: a\n")
    assert LogPatterns(["fatal"], {"n1": node}).search() == "the log of n1 is incomplete: connection lost"
    assert [match.line_number for match in LogPatterns(["^panic"], {"n1": node}).search()] == [50_001]
