"""Under default settings, a broken system does not pass, its correct twin does, and secrets and files stay safe."""

import base64
import contextlib
import json
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from splitbrain.harness.clusters.docker import images

pytestmark = [pytest.mark.system, pytest.mark.timeout(300)]

DB = Path(__file__).parents[1] / "support/mistakes/db.py"
VIRTUAL = ("--cluster", "virtual", "--seed", "1")
QUIET = "--fault none --time-limit 6 --rate 5"


@pytest.mark.parametrize(
    ("adapter", "options", "code", "text"),
    [
        ("ZeroedTail", "--fault kill --time-limit 15 --rate 10", 1, "JSONDecodeError"),
        ("Single", "--fault kill --time-limit 15 --rate 10", 0, "VALID"),
        ("Web", "--fault kill --time-limit 15 --rate 10", 0, "VALID"),
        ("Web", "--fault reset:n1/clients --time-limit 15 --rate 10", 0, "VALID"),
        ("Bank", f"--workload bank {QUIET}", 2, "no transfer was seen"),
        ("NeverFailsOver", "--time-limit 20 --rate 5", 2, "failover_s = 0"),
        ("FixedPrimary", "--time-limit 20 --rate 5", 0, "VALID"),
        ("TwoLeaders", QUIET, 2, "has_unique_terms"),
        ("TwoLeadersDeclared", QUIET, 2, "has_unique_terms"),
        ("AllLead", QUIET, 2, "has_unique_terms"),
        ("RejectedStandbys", QUIET, 2, "holds_no_data"),
        ("DeadSecond", f"{QUIET} --settle 0", 2, "holds_no_data"),
        ("Witnessed", f"{QUIET} --settle 0", 0, "VALID"),
        ("Deadlock", "--fault none --time-limit 40 --rate 3", 1, "served no"),
        ("Watchdog", "--fault pause --spare n1 --time-limit 10 --rate 5", 0, "n1 is spared"),
        ("Flaky", QUIET, 0, "500 internal error"),
    ],
)
def test_only_a_correct_system_passes(cli, tmp_path, adapter, options, code, text):
    done = cli("run", *VIRTUAL, "--system", f"{DB}:{adapter}", *options.split(), cwd=tmp_path)
    said = done.stdout + done.stderr
    assert (done.returncode, text in said) == (code, True), said


def test_a_sweep_does_not_pass_a_damaged_value(cli, tmp_path):
    options = "--cluster virtual --as-stated --seeds 1:2 --fault kill --time-limit 15 --rate 10 --jobs 1"
    done = cli("sweep", "--system", f"{DB}:ZeroedTail", *options.split(), cwd=tmp_path)
    assert (done.returncode, "JSONDecodeError" in done.stdout) == (1, True), done.stdout


@pytest.mark.parametrize(
    ("adapter", "line"),
    [
        ("NeverFailsOver", "failover_s = 0"),
        ("TwoLeaders", "has_unique_terms"),
        ("RejectedStandbys", "holds_no_data"),
    ],
)
def test_verify_names_a_missing_declaration(cli, tmp_path, adapter, line):
    done = cli("verify", "--cluster", "virtual", f"{DB}:{adapter}", cwd=tmp_path)
    assert (done.returncode != 0, line in done.stdout) == (True, True), done.stdout


def command_lines():
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            words = file.read_bytes().split(b"\0")
            yield from words
            yield from (base64.urlsafe_b64decode(word) for word in words if word.startswith(b"eyJ"))


BY_OPTION = ("--system", f"{DB}:Web", "--system-option", "http_password=env:MADE_UP")


@pytest.mark.parametrize(
    ("cluster", "variable", "system"),
    [
        ("local", "MADE_UP", BY_OPTION),
        ("virtual", "MADE_UP", BY_OPTION),
        ("virtual", "MADE_UP_PASSWORD", ("--system", f"{DB}:WebOfShell", "--pass-env", "MADE_UP_PASSWORD")),
    ],
)
def test_a_secret_is_in_no_command_line_and_no_stored_file(tmp_path, cluster, variable, system):
    secret = f"made-up-{os.urandom(4).hex()}"
    argv = [sys.executable, "-m", "splitbrain", "run", "--cluster", cluster, *system, *QUIET.split()]
    seen = set()
    with subprocess.Popen(argv, cwd=tmp_path, env=os.environ | {variable: secret}) as run:
        while run.poll() is None:
            seen.update(command_lines())
            time.sleep(0.02)
    assert run.returncode == 0
    assert b"splitbrain.harness.definition.drivers.serving" in seen
    stored = [file.read_bytes() for file in (tmp_path / "store").rglob("*") if file.is_file()]
    assert any(b" Basic " in data for data in stored)
    for spelling in (secret.encode(), base64.b64encode(f"app:{secret}".encode())):
        assert not any(spelling in data for data in (*seen, *stored))


@pytest.mark.parametrize(("system", "is_kept"), [("raft", True), (f"{DB}:Single", False)])
def test_no_data_is_kept_if_an_adapter_can_read_a_secret(cli, tmp_path, monkeypatch, system, is_kept):
    monkeypatch.setenv("MADE_UP_PASSWORD", "made-up-secret")
    cli("run", *VIRTUAL, "--system", system, *QUIET.split(), cwd=tmp_path)
    done = cli("replay", "store/latest", "--until", "1", cwd=tmp_path)
    said = done.stdout + done.stderr
    assert ("data and logs" in said, "but not their data" in said) == (is_kept, not is_kept), said


def test_a_server_that_refuses_root_in_its_own_image_gets_the_remedy(cli, tmp_path, engine):
    options = ("--cluster", "docker", "--image", images.node_image(), *QUIET.split())
    done = cli("run", "--system", f"{DB}:RefusesRoot", *options, cwd=tmp_path)
    assert (done.returncode, "set the adapter's `user`" in done.stderr) == (255, True), done.stderr


def test_compose_works_on_copies_and_publishes_no_port(cli, tmp_path, engine):
    (tmp_path / "data").mkdir()
    (tmp_path / "data").chmod(0o777)
    with socket.create_server(("127.0.0.1", 0)) as taken:  # publishing this port would fail
        service = {
            "image": images.node_image(),
            "command": ["python3", "/server.py", "none", "me", "me"],
            "working_dir": "/data",
            "volumes": [f"{DB.with_name('server.py')}:/server.py:ro", "./data:/data"],
            "ports": [f"127.0.0.1:{taken.getsockname()[1]}:7000"],
        }
        reader = {"image": service["image"], "command": "sleep 99", "init": True, "volumes_from": ["db:ro"]}
        (tmp_path / "compose.yaml").write_text(json.dumps({"services": {"db": service, "reader": reader}}))
        options = ("--cluster", "compose", "--file", "compose.yaml", "--node", "db", *QUIET.split())
        done = cli("run", "--system", f"{DB}:Single", *options, cwd=tmp_path)
    assert (done.returncode, list((tmp_path / "data").iterdir())) == (0, []), done.stdout + done.stderr
    assert f"the services get a copy of {tmp_path / 'data'}, and no published ports; to test" in done.stderr


@pytest.mark.parametrize(
    ("adapter", "code", "text"),
    [("Curious", 0, "VALID"), ("CloneFails", 255, "`prepare` did not succeed on n2, n3 (last output:")],
)
def test_the_start_of_a_node(cli, tmp_path, monkeypatch, adapter, code, text):
    monkeypatch.setenv("PWD", str(tmp_path))
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:9")
    options = ("--cluster", "local", "--fault", "none", "--time-limit", 1, "--rate", 50)
    done = cli("run", "--system", f"{DB}:{adapter}", *options, cwd=tmp_path)
    said = done.stdout + done.stderr
    assert (done.returncode, text in said) == (code, True), said
