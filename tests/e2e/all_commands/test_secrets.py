"""Secrets reach no stored file and no output; tests/system/test_secrets_redis.py has a real server."""

import hashlib
import json
import shlex
import shutil
import stat
import sys
from urllib.parse import quote

import pytest

from splitbrain.harness.definition.config.credentials import masking
from splitbrain.harness.definition.config.credentials.detection import is_secret
from splitbrain.harness.search.nightly import recheck
from tests.support.leaks import PASSWORD, leaks

URL = f"postgres://app:{quote(PASSWORD)}@db/app"
CODE = f"""
import hashlib, logging, urllib.parse
from splitbrain.harness.definition.workloads.base import Option
from splitbrain.harness.definition.workloads.register import RegisterWorkload

def is_right(password):
    return hashlib.sha256(password.encode()).hexdigest() == {hashlib.sha256(PASSWORD.encode()).hexdigest()!r}

async def login(sim):
    password = urllib.parse.unquote(urllib.parse.urlsplit(sim.arg).password)
    for length in range(0, 300, 7):
        logging.warning("%s%r", "." * length, password)
    assert not is_right(password), f"rejected {{password}} of {{sim.arg}}"

class Load(RegisterWorkload):
    options = {{**RegisterWorkload.options, "token": Option("", "a secret")}}

    def checkers(self, settings):
        assert is_right(settings["token"])
        return ()

def fails(history):
    return ["always"]
"""
LOAD = ("--workload=code_.py:Load", "--checker=code_.py:fails", "--time-limit=1", "--fault=none", "--nodes=3")


@pytest.fixture
def project(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    (tmp_path / "project/code_.py").write_text(CODE)
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(masking, "_known", {})
    return tmp_path / "project"


@pytest.mark.integration
@pytest.mark.parametrize(
    "value", [URL, pytest.param("env:DB_URL", marks=pytest.mark.long)], ids=["literal", "reference"]
)
def test_a_failing_night_shows_its_password_nowhere(cli, project, monkeypatch, value):
    monkeypatch.setenv("DB_URL", URL)
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "job-page.md")
    monkeypatch.setitem(recheck.MEASURED_TIMES, True, 1)
    settings = project / "splitbrain.toml"
    settings.write_text(f'runs = 1\n[suites.s]\nscenario = "code_.py:login"\narg = "{value}"\n')
    first = cli("nightly", "--jobs=1", "--json")
    replayed = cli("replay", first.json["findings"][0]["directory"])
    shutil.rmtree(project.parent / "state", ignore_errors=True)  # the next job runs on another machine
    second = cli("nightly", "--jobs=1", "--json")
    assert (first.returncode, replayed.returncode, second.json["findings"][0]["state"]) == (1, 1, "known")
    assert "rejected *** of ***" in replayed.stdout
    settings.unlink()
    assert leaks(project, first, replayed, second) == []


@pytest.mark.integration
def test_a_literal_replays_here_and_names_its_variable_elsewhere(cli, project, monkeypatch):
    run = cli("run", *LOAD, "--option", f"token={PASSWORD}", "--verbose")
    rerun = cli(*shlex.split(run.stdout.partition("rerun    splitbrain")[2].splitlines()[0]))
    sweep = cli("sweep", *LOAD, "--option", f"token={PASSWORD}", "--seeds=0:1", "--jobs=1", "--as-stated")
    done = [run, rerun, sweep, cli("replay", "latest")]
    assert [one.returncode for one in done] == [1, 1, 1, 1]
    (copy,) = (project.parent / "state/splitbrain/secrets").iterdir()
    assert [stat.S_IMODE(path.stat().st_mode) for path in (copy, copy.parent)] == [0o600, 0o700]

    copy.unlink()
    runs = sorted(project.glob("store/*"))
    missing = cli("replay", "latest")
    assert (missing.returncode, "SPLITBRAIN_SECRET_TOKEN" in missing.stderr) == (254, True)
    assert sorted(project.glob("store/*")) == runs
    assert [cli(name, "store/latest").returncode for name in ("check", "report")] == [1, 0]
    monkeypatch.setenv("SPLITBRAIN_SECRET_TOKEN", PASSWORD)
    assert cli("replay", "latest").returncode == 1
    assert leaks(project, *done) == []


@pytest.mark.integration
def test_an_old_plan_with_a_literal_replays_even_without_a_home(cli, project, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(project / "code_.py"))
    assert cli("run", *LOAD, "--option", f"token={PASSWORD}").returncode == 1
    file = (project / "store/latest/plan.json").resolve()
    file.write_text(file.read_text().replace('"env:SPLITBRAIN_SECRET_TOKEN"', json.dumps(PASSWORD)))
    replayed = cli("replay", "latest", "--json")
    assert replayed.json["identical"]
    assert leaks(project, replayed) == [str(file.relative_to(project))]


def test_the_arguments_of_a_maelstrom_node(cli, project):
    (project / "node.py").write_text("import sys\nsys.exit(f'{len(sys.argv[2])} letters: {sys.argv}')")
    system = "maelstrom:" + shlex.join([sys.executable, str(project / "node.py"), "--token", PASSWORD])
    run = cli("run", "--system", system, "--workload=maelstrom:echo", "--fault=none", "--nodes=1")
    replayed = cli("replay", "latest")
    assert f"{len(PASSWORD)} letters" in replayed.stdout + replayed.stderr
    assert leaks(project, run, replayed) == []


@pytest.mark.integration
def test_a_reference_takes_the_type_of_its_option(cli, project, monkeypatch):
    words = ("run", "--time-limit=1", "--fault=none", "--seed=1", "--json", "--system-option")
    monkeypatch.setenv("BEAT", "20")
    runs = [cli(*words, f"heartbeat_ms={value}").json for value in ("env:BEAT", 20)]
    assert runs[0]["history_sha256"] == runs[1]["history_sha256"]


@pytest.mark.parametrize(
    ("words", "settings"),
    [
        (["replay", "latest", "--system-option", f"password={PASSWORD}"], ""),
        (["run", "--system-option", URL], ""),
        (["run", "--option", f"readers={URL}"], ""),
        (["run", "--system-option", f"heartbeat_ms={URL}"], ""),
        (["run", "--config=../bad.toml"], f'system_options = ["url={URL}"]'),
        (["nightly", "../bad.toml"], '[suites.s]\nversions = [{ system_options = { password = "zebra" } }]'),
    ],
    ids=range(6),
)
def test_a_message_about_bad_input_does_not_quote_a_secret(cli, project, words, settings):
    (project.parent / "bad.toml").write_text(settings)
    done = cli(*words)
    assert (done.returncode, leaks(project, done)) == (254, [])


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        *((name, "x", True) for name in ("passwd", "DB_PASS", "authToken", "aws_secret_access_key", "api-key", "auth")),
        *((name, "x", False) for name in ("key", "num_tokens", "token_ttl", "bypass", "auth_method", "author")),
        ("password", 123456, True),
        ("password", "", False),
        ("use_token", True, False),
        *(("url", value, True) for value in (
            "redis://:pw@db", "nats://s3cr3t@db", "app:pw@tcp(db)/x", "https://db/?a=1&access_token=t",
            "Server=db;Pwd=x",
            "--port 1 --requirepass pw", "Authorization: Bearer t", '{"password": "x"}', "amqp://u:p/w#@db",
        )),
        *(("url", value, False) for value in ("http://db:80/a?b=c", "repeatable read", "me@example.org")),
    ],
)  # fmt: skip
def test_which_settings_are_secret(name, value, expected):
    assert is_secret(name, value) is expected


def test_a_secret_is_masked_wherever_a_file_is_cut(project, monkeypatch):
    masking.register(PASSWORD, "a test")
    log, text = project / "n1.log", f"a {PASSWORD} b {json.dumps(PASSWORD)} c"
    for size in range(1, len(text)):
        log.write_text(text)
        assert set("".join(masking.read_tail(log, size))) <= set('abc "*')
        monkeypatch.setattr(masking, "_CHUNK_BYTES", size)
        masking.mask_file(log, [PASSWORD])
        assert log.read_text().replace("*", "") == 'a  b "" c'
