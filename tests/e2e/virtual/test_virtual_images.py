"""`--cluster virtual --image`, with archives that need no Docker engine."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.search.reproduce import corpus
from tests.support.hosts import output_in_image
from tests.support.image_archives import accounts, entry, programs, write_archive

pytestmark = pytest.mark.usefixtures("host_tracer")

SUPPORT = Path(__file__).parents[2] / "support"
ADAPTER = """
import splitbrain
from one_register import OneRegister

class InImage(OneRegister):
    start = splitbrain.System.start

class Prepared(OneRegister):
    user = "app"

    def files(self, node):
        return {"etc/name": node.name}

    def prepare(self, node):
        return [["sh", "-c", "echo prepared as $(id -u) for $(cat etc/name)"]]

    def start(self, node):
        return ["server"]

    @splitbrain.fault(aim="one")
    def look(self, node):
        assert node.run("stat", "-c", "%u:%g", "state") == "70:71\\n"
"""
SHORT = (
    "--cluster",
    "virtual",
    "--keys",
    1,
    "--ops-per-key",
    9999,
    "--concurrency",
    2,
    "--rate",
    30,
    "--seed",
    1,
)
ENTRY_POINT = """#!/bin/sh -e
echo "uid $(id -u), owner $(stat -c %U /var/lib/db), $GREETING, $PWD, starts $(cat /starts)" >/dev/stderr
echo started >/proc/1/fd/1
printf x >>/starts
chown -R app:app /var/lib/db
exec setpriv --reuid app --regid app --init-groups "$@"
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory, c_compiler):
    program = tmp_path_factory.mktemp("server") / "server"
    subprocess.run(
        ["cc", "-O1", "-fno-inline", "-static-pie", "-o", program, SUPPORT / "one_register.c"], check=True
    )
    return entry("bin/server", program.read_bytes())


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch, host_tracer):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    shutil.copy(SUPPORT / "one_register.py", tmp_path)
    (tmp_path / "db.py").write_text(ADAPTER)
    return tmp_path


@pytest.fixture
def run(cli, project):
    def run_with(*options, fault="kill", system="InImage", **when):
        event = {
            "id": "a",
            "start_ms": 400,
            "stop_ms": 1000,
            "fault": {"fault": fault, "aim": "named", "nodes": ["n1"]},
        }
        trigger = {"when": {"on": "site", "hold_ms": 80, **when}} if when else {}
        (project / "faults.json").write_text(json.dumps([event | trigger]))
        plan = ("--fault-plan", "faults.json") if fault else ()
        limits = ("--time-limit", 3, "--recovery", 0, "--image", "db.tar", *plan)
        return cli("run", "--system", f"db.py:{system}", *SHORT, *limits, *options, cwd=project)

    return run_with


def stored(project, name):
    return (project / "store/latest" / name).read_text()


@pytest.mark.integration
def test_a_failure_in_a_scratch_image_is_exact_and_a_replay_names_a_changed_image(run, cli, project, server):
    write_archive(
        project / "db.tar", [server], Entrypoint=["/bin/server"], Cmd=["in-place"], WorkingDir="/new/folder"
    )
    done = run(site="write(state)")
    assert (done.returncode, "n1 could not restart" in done.stdout) == (1, True), done
    results = json.loads(stored(project, "results.json"))
    assert results["facts"]["is_exact"]
    assert "before write(state), in save_state" in results["fault_events"][1]["text"]

    (project / "db.tar").rename(project / "moved.tar")
    assert "db.tar cannot be read" in cli("replay", "latest", cwd=project).stderr
    assert "byte for byte the same" in cli("replay", "latest", "--image", "moved.tar", cwd=project).stdout
    write_archive(project / "moved.tar", [server], Entrypoint=["/bin/server"], WorkingDir="/new/folder")
    assert "the image has changed (sha256" in cli("replay", "latest", "--tries", 1, cwd=project).stdout
    moved = cli("replay", "latest", "--cluster", "local", cwd=project)
    assert (moved.returncode, "give one of docker, virtual" in moved.stderr) == (254, True), moved


@pytest.mark.long
def test_a_saved_failure_replays_as_another_user_in_another_directory(run, project, server, tmp_path_factory):
    write_archive(
        project / "db.tar",
        [server, *accounts()],
        Entrypoint=["server", "in-place"],
        User="app",
        WorkingDir="/data",
    )
    assert run(site="write(state)").returncode == 1
    results = json.loads(stored(project, "results.json"))
    failure = corpus.FailureRecord(
        suite="s", signature=results["signature"], since="", found_by="", version=corpus.VERSION
    )
    saved = corpus.save(
        project / "failures", failure, plans.read(project / "store/latest/plan.json", allow_code=True)
    )
    history, elsewhere = stored(project, "history.jsonl"), tmp_path_factory.mktemp("another") / "directory"
    shutil.copytree(project, elsewhere, ignore=shutil.ignore_patterns("store", "cache"))
    (project / "db.tar").unlink()
    without_privileges = ("unshare", "--user", "--map-user=1000", "--map-group=1000")
    done = subprocess.run(
        [*without_privileges, sys.executable, "-m", "splitbrain", "replay", f"failures/{saved.name}"],
        cwd=elsewhere, env=os.environ | {"XDG_CACHE_HOME": str(elsewhere / "cache")}, capture_output=True, check=False,
    )  # fmt: skip
    assert (done.returncode, stored(elsewhere, "history.jsonl")) == (1, history), done


@pytest.mark.long
@pytest.mark.parametrize("volumes", [{}, {"/var/run/db": {}}], ids=["layer", "volume"])
def test_an_adapter_may_remove_an_empty_file_anywhere_in_a_container(run, project, server, volumes):
    (project / "db.py").write_text(f"{ADAPTER}\nInImage.remove_if_empty = ['/var/run/db/state']\n")
    config = {"Entrypoint": ["server", "in-place"], "WorkingDir": "/run/db", "Volumes": volumes}
    write_archive(project / "db.tar", [server, entry("run"), entry("var/run", link="../run")], **config)
    run(site="write(state)")
    assert json.loads(stored(project, "results.json"))["checks"]["harness"]["valid"] is True


@pytest.mark.integration
def test_an_entry_point_changes_owners_and_drops_privileges(run, project, server):
    tools = programs("sh", "id", "stat", "cat", "chown", "setpriv")
    files = [*accounts(), entry("start", ENTRY_POINT), entry("starts", ""), entry("var/lib/db", mode=0o700)]
    config = {
        "Entrypoint": ["/start"],
        "Cmd": ["server"],
        "WorkingDir": "/var/lib/db",
        "Env": ["GREETING=hello"],
    }
    write_archive(project / "db.tar", [server, *tools], files, Volumes={"/var/lib/db": {}}, **config)
    for _ in range(2):  # the second run must not see the changes of the first
        done = run()
        assert done.returncode == 0, done
        assert stored(project, "nodes/n1.log").splitlines() == [
            "uid 0, owner root, hello, /var/lib/db, starts ",
            "started",
            "uid 0, owner app, hello, /var/lib/db, starts x",
            "started",
        ]


def test_the_adapter_prepares_a_node_once_and_runs_commands_as_its_user(run, project, server):
    write_archive(project / "db.tar", [server, *accounts(), *programs("sh", "id", "cat", "stat")])
    done = run("--fault", "look", "--fault", "kill", "--time-limit", 8, fault=None, system="Prepared")
    assert (done.returncode, stored(project, "nodes/n1.log")) == (0, "prepared as 70 for n1\n"), done


def test_a_power_loss_reaches_a_volume_of_the_image(run, project, server):
    """The server never syncs its directory, so the rename of its state is lost."""
    config = {"Entrypoint": ["server"], "WorkingDir": "/run/db", "Volumes": {"/var/run/db": {}}}
    write_archive(project / "db.tar", [server, entry("run"), entry("var/run", link="../run")], **config)
    done = run("--crash-model", "strict", "--unique-values", "--option", "reads=80", fault="power-loss")
    assert done.returncode == 1, done
    assert "discarded" in stored(project, "report.txt")


def test_what_the_image_lacks_is_named_before_the_run(run, project):
    for files, message in (([], "the image has no user app"), (accounts(), "needs the program sh")):
        write_archive(project / "db.tar", files)
        done = run(system="Prepared")
        assert (done.returncode, message in done.stderr, (project / "store").exists()) == (
            254,
            True,
            False,
        ), done


def test_a_container_reaches_no_file_or_setting_of_this_machine(host_tracer, project):
    script = f"ls {project} /proc/1/root{project} /dev/.host; true >/proc/sys/kernel/hostname; mount -o remount,rw /sys"
    archive = write_archive(project / "db.tar", programs("sh", "ls", "mount"))
    output = output_in_image(host_tracer, project / "run", archive, ["sh", "-c", script])
    assert (output.count("No such file"), "Read-only" in output, "permission denied" in output) == (
        2,
        True,
        True,
    ), output
    assert "db.py" not in output


@pytest.mark.integration
def test_a_copy_with_all_attributes_belongs_to_the_user_that_made_it(host_tracer, project):
    script = (
        "cp -a /defaults copied; tar --xattrs -cf all.tar -C / defaults; tar --xattrs -xf all.tar; mv /open/file moved;"
        "stat -c %u copied copied/file defaults/file moved"
    )
    files = [*accounts(), entry("defaults/file", ""), entry("open", mode=0o777), entry("open/file", "")]
    archive = write_archive(project / "db.tar", programs("sh", "cp", "tar", "mv", "stat"), files, User="app")
    assert output_in_image(host_tracer, project / "run", archive, ["sh", "-c", script]) == "70\n" * 4
