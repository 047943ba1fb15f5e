"""A secret of the shell reaches an adapter, its clients and its nodes only if the test names it."""

import base64
import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from splitbrain.harness.addons.virtual.net.taps import Tap, Taps
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials import masking, shell
from splitbrain.harness.definition.config.credentials.settings import give_named_variables
from splitbrain.harness.report.timeline.messages import describe
from splitbrain.harness.store.contents import Capture, Segment

TOKEN = "glcbt-kq7vz2m4"
ENCODED = base64.b32encode(TOKEN.encode()).decode()
DESIGNS = Path(__file__).parents[3] / "benchmarks/designs"
ADAPTER = f'''
import base64, os, runpy

Abd = runpy.run_path({str(DESIGNS / "adapters.py")!r})["Abd"]
AT_IMPORT = base64.b32encode(os.environ.get("CI_JOB_TOKEN", "nothing").encode()).decode()

class Db(Abd):
    """It hands the token on in a form that no masking finds, and each of its reads is wrong."""

    node_count, failover_s, restart_s = 1, 0.5, 0.5

    def prepare(self, node):
        return ["sh", "-c", f"echo given {{AT_IMPORT}} | tee token"]

    def read(self, db, key):
        super().read(db, key)
        return AT_IMPORT

class FromFile(Db):
    def prepare(self, node):
        return ["sh", "-c", "echo licence $(cat {{}}) | tee token".format(os.path.abspath("licence"))]

class AtStart(Abd):
    def start(self, node):
        return [*super().start(node), os.environ["CI_JOB_TOKEN"]]

class AtNode(Abd):
    ready_timeout_s = 1

    def start(self, node):
        return ["sh", "-c", "exit ${{CI_JOB_TOKEN:?}}"]

class WithoutFile(AtNode):
    def start(self, node):
        return ["cat", "/var/tmp/absent.conf"]

class AtRead(Abd):
    node_count, failover_s, restart_s, ready_timeout_s = 1, 0.5, 0.5, 2

    def read(self, db, key):
        return os.environ["CI_JOB_TOKEN"]
'''
RUN = ("run", "--cluster=virtual", "--fault=none", "--time-limit=1", "--rate=20", "--seed=1")
ADVICE = (
    "secrets in your shell were hidden from the test: CI_JOB_TOKEN; to pass one on, add "
    'pass_env = ["CI_JOB_TOKEN"] to its settings, or give --pass-env CI_JOB_TOKEN'
)
WITHHELD = "are withheld, since they may hold a secret: the variable CI_JOB_TOKEN"


@pytest.fixture
def command(tmp_path, host_tracer):
    """Run a command in a process of its own, as a shell with the token does; return its output as one line."""
    (tmp_path / "db.py").write_text(ADAPTER)

    def command(*words):
        done = subprocess.run(
            [sys.executable, "-m", "splitbrain", *words],
            cwd=tmp_path,
            env=os.environ | {"CI_JOB_TOKEN": TOKEN},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        return " ".join(done.stdout.split())

    return command


def files_with(text, folder):
    return [file.name for file in folder.rglob("*") if file.is_file() and text.encode() in file.read_bytes()]


@pytest.mark.integration
def test_a_token_that_is_not_named_cannot_leak_and_costs_no_evidence(command, tmp_path):
    output = command(*RUN, "--system=db.py:Db")

    assert "INVALID" in output
    assert "withheld" not in output
    assert files_with(ENCODED, tmp_path / "store") == []
    assert "token" in files_with("given", tmp_path / "store")


@pytest.mark.integration
def test_a_hidden_token_is_masked_if_a_node_finds_it_elsewhere(command, tmp_path):
    (tmp_path / "licence").write_text(TOKEN)
    command(*RUN, "--system=db.py:FromFile")

    assert files_with(TOKEN, tmp_path / "store") == []
    assert {"n1.log", "token"} <= set(files_with("licence ***", tmp_path / "store"))


def test_so_is_it_in_a_message(hidden):
    capture = Capture()
    capture.has_secrets = False
    capture.add(Segment(1000, 1100, "api", "db", (40000, 6379), f"SET k24 {TOKEN}".encode()))
    assert [content.text for content in describe(capture, ["k24"], 0, 10**9)] == [
        "SET k24 " + "*" * len(TOKEN)
    ]


def test_so_is_it_in_the_kind_of_a_request(hidden):
    seen, direction = [], Mock()
    taps = Taps(Mock(now_us=0), seen.append, print, has_secrets=False)
    for request in ("GET /k24", f"GET /{TOKEN}"):
        Tap(taps, direction, Mock()).on_segment(direction, 0, request.encode())
    assert [request.is_secret for request in seen] == [False, True]


@pytest.mark.parametrize("switch", ["on", "OFF", "yes", "no", "0", "1"])
def test_a_switch_is_not_hidden(monkeypatch, switch):
    monkeypatch.setenv("FENCING_TOKEN", switch)
    monkeypatch.setattr(shell, "_secrets", {})
    shell.hide_secrets()
    assert os.environ["FENCING_TOKEN"] == switch


@pytest.mark.integration
def test_a_named_token_is_given_and_the_run_says_what_that_costs(command, tmp_path):
    output = command(*RUN, "--system=db.py:Db", "--pass-env=CI_JOB_TOKEN")

    assert WITHHELD in output
    assert "history.jsonl" in files_with(ENCODED, tmp_path / "store")
    assert "token" not in files_with("given", tmp_path / "store")


@pytest.mark.integration
@pytest.mark.parametrize(
    "words",
    [
        (*RUN, "--system=db.py:AtStart"),
        (*RUN, "--system=db.py:AtNode"),
        (*RUN, "--system=db.py:AtRead"),
        ("sweep", *RUN[1:-1], "--seeds=1:2", "--as-stated", "--system=db.py:AtRead"),
        ("verify", "--cluster=virtual", "db.py:AtRead"),
    ],
    ids=["start", "node", "read", "sweep", "verify"],
)
def test_an_adapter_that_fails_is_told_of_the_hidden_variables(command, words):
    assert ADVICE in command(*words)


def test_so_is_one_that_cannot_be_imported(command, tmp_path):
    (tmp_path / "db.py").write_text('import os\nos.environ["CI_JOB_TOKEN"]\n')
    assert ADVICE in command(*RUN, "--system=db.py:Db")


@pytest.mark.parametrize("name", ["nightly", "confirm", "bisect", "maelstrom"])
def test_each_command_that_starts_nodes_takes_the_advised_flag(cli, name):
    assert "--pass-env: expected one argument" in cli(name, "--pass-env").stderr


@pytest.mark.integration
@pytest.mark.parametrize("word", ["--pass-env=CI_JOB_TOKEN", "--config=passing.toml"])
def test_a_resumed_sweep_takes_it_too(command, tmp_path, word):
    (tmp_path / "passing.toml").write_text('pass_env = ["CI_JOB_TOKEN"]\n')
    command("sweep", *RUN[1:-1], "--seeds=1:3", "--as-stated", "--no-basic-checks", "--system=db.py:AtRead")
    (file,) = (tmp_path / "store").glob("*.jsonl")
    file.write_text(file.read_text().partition("\n")[0] + "\n")

    output = command("sweep", f"--resume={file}", word)

    assert "INVALID" in output
    assert ADVICE not in output


@pytest.mark.integration
def test_a_maelstrom_node_is_told_of_the_variables_and_can_be_given_one(command, tmp_path):
    node = tmp_path / "node.sh"
    node.write_text('#!/bin/sh\necho "length ${#CI_JOB_TOKEN}" >&2\nexit 1\n')
    node.chmod(0o755)
    words = "maelstrom", "-w", "echo", "--bin=./node.sh", "--node-count=1", "--time-limit=1"

    assert ADVICE in command(*words)
    assert f"length {len(TOKEN)}" in command(*words, "--pass-env=CI_JOB_TOKEN")


def test_a_report_keeps_the_environment(command, tmp_path):
    (tmp_path / "model.py").write_text('import os\nraise ValueError(len(os.environ["CI_JOB_TOKEN"]))\n')
    (tmp_path / "h.jsonl").write_text('{"process": 0, "f": "write", "value": 1, "start": 1, "end": 2}\n')
    assert f"ValueError: {len(TOKEN)}" in command("report", "h.jsonl", "--model=model.py:M")


@pytest.mark.integration
def test_a_node_that_misses_a_file_is_told_of_its_own_folders(command):
    assert "splitbrain docs clusters" in command(*RUN, "--system=db.py:WithoutFile")


def test_a_scenario_keeps_the_environment(command, tmp_path):
    (tmp_path / "login.py").write_text(
        'import os\nAT_IMPORT = os.environ["CI_JOB_TOKEN"]\n'
        'async def test(sim):\n    assert os.environ["CI_JOB_TOKEN"] == AT_IMPORT\n'
    )
    assert command("sim", "run", "login.py:test", "--seed=1").startswith("VALID")


def test_a_secret_in_the_failure_of_a_scenario_is_masked(command, tmp_path):
    (tmp_path / "login.py").write_text(
        'import os\nasync def test(sim):\n    raise ValueError("bad " + os.environ["CI_JOB_TOKEN"])\n'
    )
    assert "ValueError: bad ***" in command("sim", "run", "login.py:test", "--seed=1")
    assert files_with(TOKEN, tmp_path / "store") == []


@pytest.mark.integration
def test_a_caller_from_python_keeps_its_environment_so_the_token_counts_as_given(
    cli, command, tmp_path, monkeypatch
):
    monkeypatch.setenv("CI_JOB_TOKEN", TOKEN)
    done = cli(*RUN, "--system=db.py:Db", cwd=tmp_path)

    assert WITHHELD in " ".join(done.stdout.split())
    assert os.environ["CI_JOB_TOKEN"] == TOKEN


def visible(environment):
    return [name for name in ("A_TOKEN", "DB_URL", "DOCKER_HOST") if name in environment]


@pytest.fixture
def hidden(monkeypatch):
    variables = {"A_TOKEN": TOKEN, "DB_URL": "postgres://app:plumtree@db", "DOCKER_HOST": "ssh://me@host"}
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(shell, "_secrets", {})
    shell.hide_secrets()


@pytest.mark.parametrize(
    ("settings", "given"),
    [
        ({}, []),
        ({"pass_env": ("A_TOKEN",)}, ["A_TOKEN"]),
        ({"system_options": {"url": "env:DB_URL"}}, ["DB_URL"]),
        ({"system": "maelstrom:node --url env:DB_URL"}, ["DB_URL"]),
        ({"compose_file": "compose.yaml"}, ["A_TOKEN"]),
    ],
)
def test_what_names_a_variable(hidden, tmp_path, monkeypatch, settings, given):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "compose.yaml").write_text("services: {db: {environment: [A_TOKEN, MY_DB_URL]}}")
    give_named_variables(Config(**settings))

    assert visible(os.environ) == [*given, "DOCKER_HOST"]
    assert masking.sources() == [f"the variable {name}" for name in given]


def test_our_tools_keep_the_whole_environment(hidden):
    assert visible(shell.whole_environment()) == ["A_TOKEN", "DB_URL", "DOCKER_HOST"]


def test_a_suite_gets_no_variable_that_an_earlier_one_has_named(hidden):
    give_named_variables(Config(pass_env=("A_TOKEN",)))
    give_named_variables(Config(pass_env=("DB_URL",)))
    assert visible(os.environ) == ["DB_URL", "DOCKER_HOST"]


def test_a_value_is_no_name(cli, tmp_path):
    done = cli("run", f"--pass-env=A={TOKEN}", cwd=tmp_path)
    assert done.returncode == 254
    assert "pass_env takes only names of variables" in done.stderr
    assert TOKEN not in done.stderr
