"""Client programs: their outcomes, and the life of their processes."""

import asyncio
import json
import subprocess
import sys
import time
from pathlib import Path

import pytest

from splitbrain import Node, System
from splitbrain.harness.definition.drivers import client_program, serving
from splitbrain.harness.definition.drivers.client_program import ClientProgramError, ProgramAdapter

NODES = [Node(name, name, "", {"n1": "n1", "n2": "n2"}) for name in ("n1", "n2")]
CONNECTED = """read -r first; echo '{"id": 1, "type": "ok"}'; read -r second; """
PATIENT_S = 60


def responds(**fields):
    return f"echo '{json.dumps({'id': 2, **fields})}'; read -r third"


def program(script):
    return ProgramAdapter(System(), ["sh", "-c", script])


def perform(adapter, f="write", value=1):
    """Return the outcome of one operation, and whether the client kept its process."""

    async def main():
        client = serving.Client(adapter, NODES, PATIENT_S, "register", {})
        outcome = await client.do(f, "k", value, serving.Errors())
        is_kept = client.identity is not None
        await client.close()
        return outcome, is_kept

    return asyncio.run(main())


def wait_for_end(pid):
    deadline_s = time.monotonic() + PATIENT_S
    while subprocess.run(["grep", "-qs", ") [^Z]", f"/proc/{pid}/stat"], check=False).returncode == 0:
        assert time.monotonic() < deadline_s


@pytest.mark.parametrize(
    ("script", "kind", "error"),
    [
        (responds(type="ok", extra=1), "ok", ""),
        ("""echo starting; echo '{"level": "warn"}'; echo 7; """ + responds(type="ok"), "ok", ""),
        (r"""printf '\357\273\277{"id": 2, "type": "ok"}\r\n'""", "ok", ""),
        (responds(type="fail", error="mismatch"), "fail", "mismatch"),
        (responds(type="fail", error="conflict"), "fail", "conflict"),
        (responds(type="info", error="late", refused=True), "info", "late"),
        (responds(type="done"), "info", "malformed"),
        (responds(type="ok", id=1), "info", "has the id 1"),
        ("""echo '{"type": "ok"}'""", "info", "missing required field `id`"),
        ("exit 3", "info", "exited with code"),
        ("cat /dev/zero", "info", "longer than 32 MB"),
    ],
)
def test_outcomes(script, kind, error):
    outcome, is_kept = perform(program(CONNECTED + script))
    assert (outcome["type"], is_kept) == (kind, kind != "info")
    assert error in outcome.get("error", "")


def test_a_refused_operation_is_sent_to_the_next_node(tmp_path):
    refusal = responds(type="fail", refused=True)
    script = f"""echo "$second" >{tmp_path}/request
        case $first in *'"node": "n1"'*) {refusal};; *) {responds(type="ok")}; esac"""
    assert perform(program(CONNECTED + script), "cas", [None, 2])[0] == {
        "type": "ok",
        "value": None,
        "node": "n2",
        "refusals": {"n1": "Refused"},
    }
    assert (
        json.loads((tmp_path / "request").read_text()).items()
        > {"f": "cas", "key": "k", "args": [None, 2]}.items()
    )


def test_a_process_that_hangs_is_killed_with_its_children(monkeypatch, tmp_path):
    """It does not even read its request, which is larger than a pipe."""
    adapter = program(f"""sleep 600 & echo $$ $! >{tmp_path}/pids; echo '{{"id": 1, "type": "ok"}}'; wait""")
    monkeypatch.setattr(client_program, "GRACE_S", 0.1 - PATIENT_S)
    assert perform(adapter, value="x" * 1_000_000)[0]["type"] == "info"
    parent, child = (tmp_path / "pids").read_text().split()
    assert not Path("/proc", parent).exists()
    wait_for_end(child)


def test_a_slow_start_is_not_repeated(tmp_path):
    adapter = program(f"cd {tmp_path}; echo >>starts; until [ -e go ]; do sleep 0.01; done; {CONNECTED}")
    for _ in range(3):
        with pytest.raises(ConnectionError, match="not connected yet"):
            adapter.connect(NODES[0], 0.02)
    (tmp_path / "go").touch()
    adapter.close(adapter.connect(NODES[0], PATIENT_S))
    assert (tmp_path / "starts").read_text() == "\n"


def test_a_program_that_never_responds_is_reported(monkeypatch):
    monkeypatch.setattr(client_program, "START_TIMEOUT_S", 0.05)
    with pytest.raises(ClientProgramError, match="did not flush"):
        program("cat >/dev/null").check(NODES[0])


def adapter_with(tmp_path, command, script=""):
    (tmp_path / "client.sh").write_text(script)
    (tmp_path / "db.py").write_text(
        f"import splitbrain\nclass Db(splitbrain.System):\n    port, client_command = 1, {command!r}\n"
    )
    return f"{tmp_path}/db.py:Db"


@pytest.mark.integration
@pytest.mark.parametrize(
    ("script", "expected"),
    [
        (CONNECTED + responds(type="ok", value=7) + "; sleep 600", '[0, {"term": 7}]'),
        ("exit 3", "the client program failed: it exited"),
    ],
)
def test_the_clients_process_asks_for_the_leader_and_leaves_no_program(tmp_path, script, expected):
    place = adapter_with(tmp_path, ["sh", "client.sh"], f"echo $$ >{tmp_path}/pid; {script}")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen([sys.executable, "-m", serving.__name__, place], text=True, **pipes) as process:
        print(json.dumps([0, "look", NODES[0]]), file=process.stdin, flush=True)
        assert expected in process.stdout.readline()
    wait_for_end(int((tmp_path / "pid").read_text()))


@pytest.mark.parametrize(
    ("command", "options", "message"),
    [
        (["./absent"], (), "./absent of db is not an executable file; build it"),
        (["./client.sh"], (), "client.sh of db is not an executable file"),
        ("./client --fast", (), "is not a list"),
        (["sh"], ("--workload", "set"), "it has no add and no elements"),
    ],
)
def test_a_client_that_cannot_work_is_rejected_before_the_run(cli, tmp_path, command, options, message):
    done = cli(
        "run", "--system", adapter_with(tmp_path, command), "--cluster", "local", *options, cwd=tmp_path
    )
    assert done.returncode == 254
    assert message in done.stderr
