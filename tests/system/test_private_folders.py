"""A node has its own /tmp, /var/tmp and /dev/shm, on `local` and on `virtual`, with and without root."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from splitbrain.harness.clusters.real.host.private_folders import PrivateFolders

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("host_tracer")]

FOLDERS = ("/tmp", "/var/tmp", "/dev/shm")
WITHOUT_ROOT = ("unshare", "--user", "--map-user=1000", "--map-group=1000")
KILL = {"id": "a", "start_ms": 200, "stop_ms": 300, "fault": {"fault": "kill", "nodes": ["n1"]}}
ADAPTER = """
from pathlib import Path
from scribbler import Scribbler

class Db(Scribbler):
    script = {script!r}
    environment = {{"LLVM_PROFILE_FILE": f"{{Path(__file__).resolve().parent}}/profiles/%c%m.profraw"}}
    user = {user!r}
"""
POLL = """
    def leads(self, node):
        is_leader = super().leads(node)
        Path({output!r}).write_text(node.run(*{command!r}))
        return is_leader
"""


@pytest.fixture
def folders():
    """A directory of the user's in each temporary folder, with the file `mine`. The first is the project."""
    directories = [Path(tempfile.mkdtemp(prefix="users-", dir=folder)) for folder in FOLDERS]
    for directory in directories:
        (directory / "mine").write_text("original\n")
    yield directories
    for directory in directories:
        shutil.rmtree(directory)


def write_adapter(project, script, *, user=""):
    shutil.copy(Path(__file__).parents[1] / "support/scribbler.py", project)
    (project / "db.py").write_text(ADAPTER.format(script=script, user=user))
    (project / "kill.json").write_text(json.dumps([KILL]))


def options(cluster, nodes):
    return (
        *("run", "--cluster", cluster, "--system", "db.py:Db", "--nodes", str(nodes), "--seed", "1"),
        *("--fault-plan", "kill.json", "--time-limit", "0.5", "--rate", "10", "--recovery", "0"),
    )


def output_of(project, node):
    lines = (project / f"store/latest/nodes/{node}.log").read_text().splitlines()
    return [line.removeprefix("seen: ") for line in lines if line.startswith("seen: ")]


def run(project, cluster, *, nodes=1, wrapper=()):
    argv = [*wrapper, sys.executable, "-m", "splitbrain", *options(cluster, nodes)]
    done = subprocess.run(argv, cwd=project, capture_output=True, text=True, check=False)
    assert done.returncode in (0, 1, 2), done.stderr


@pytest.mark.parametrize("cluster", ["local", "virtual"])
@pytest.mark.parametrize(
    ("wrapper", "user"), [((), "nobody"), (WITHOUT_ROOT, "")], ids=["as-another-user", "without-root"]
)
def test_a_node_reads_the_users_files_and_changes_only_its_own(folders, cluster, wrapper, user):
    project = folders[0]
    named = " ".join(f"{directory}/mine" for directory in folders)
    defaults = " ".join(f"{folder}/{project.name}.new" for folder in FOLDERS)
    script = f"""
        for file in {named} {defaults}; do echo $NODE >> $file; echo $(cat $file); done
        echo $NODE >> $(dirname $LLVM_PROFILE_FILE)/counts
    """
    write_adapter(project, script, user=user)

    run(project, cluster, nodes=2, wrapper=wrapper)

    first_start = [*["original n1"] * 3, *["n1"] * 3]
    restart = [*["original n1 n1"] * 3, *["n1 n1"] * 3]
    assert output_of(project, "n1") == [*first_start, *restart]
    assert output_of(project, "n2") == [*["original n2"] * 3, *["n2"] * 3]
    assert [(directory / "mine").read_text() for directory in folders] == ["original\n"] * 3
    assert not any(map(os.path.exists, defaults.split()))
    assert {*(project / "profiles/counts").read_text().split()} == {"n1", "n2"}


@pytest.mark.parametrize("cluster", ["local", "virtual"])
def test_a_folder_with_a_mount_in_it_is_revealed_without_root(folders, cluster):
    project, directory, _ = folders
    (directory / "mounted").mkdir()
    write_adapter(project, f"cd {directory}; echo node >> mounted/mine; echo $(cat mine mounted/mine)")
    mount = f'mount --bind {folders[2]} {directory}/mounted && exec "$@"'

    run(project, cluster, wrapper=("unshare", "-rm", "sh", "-c", mount, "sh", *WITHOUT_ROOT))

    assert output_of(project, "n1") == ["original original node", "original original node node"]
    assert (folders[2] / "mine").read_text() == "original\n"


@pytest.mark.parametrize("cluster", ["local", "virtual"])
@pytest.mark.parametrize(("file", "is_named"), [("new.txt", True), ("__pycache__/a.pyc", False)])
def test_a_run_names_a_change_to_the_users_folder_that_it_discards(cli, folders, cluster, file, is_named):
    project = folders[0]
    write_adapter(
        project, f"mkdir -p {project}/__pycache__; echo node | tee own {project}/{file} $TMPDIR/scratch"
    )

    output = " ".join(cli(*options(cluster, 1), cwd=project).stdout.split())

    assert ("discarded" in output) == is_named
    assert (f"{project}/{file}" in output) == is_named


def output_of_command(cli, project, cluster, *command):
    """Run a command on the node whenever it is polled, and return its last output."""
    with (project / "db.py").open("a") as adapter:
        adapter.write(POLL.format(output=str(project / "output"), command=command))
    cli(*options(cluster, 1), cwd=project)
    return (project / "output").read_text()


@pytest.mark.parametrize("cluster", ["local", "virtual"])
def test_a_command_shares_the_folders_of_its_node(cli, folders, cluster):
    project = folders[0]
    files = (f"/tmp/{project.name}.new", f"{project}/mine")
    write_adapter(project, f"echo server | tee {' '.join(files)}")

    assert output_of_command(cli, project, cluster, "cat", *files) == "server\nserver\n"


def test_a_command_on_local_reads_a_folder_that_only_it_names(cli, folders):
    project, directory, _ = folders
    write_adapter(project, f"echo server > {project}/mine")
    (project / "kill.json").write_text("[]")

    output = output_of_command(cli, project, "local", "cat", f"{project}/mine", f"{directory}/mine")

    assert output == "server\noriginal\n"


NIGHT = """
budget = "60s"
runs = 1
[suites.db]
cluster = "virtual"
system = "db.py:Db"
nodes = 1
fault = "kill"
time-limit = 4
rate = 30
recovery = 0
"""


@pytest.fixture
def users_folder():
    """A folder of the user's outside the temporary ones."""
    build = Path(__file__).parents[2] / "build"
    build.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=build) as directory:
        yield Path(directory)


@pytest.fixture
def users_process():
    with subprocess.Popen(["sleep", "600"]) as process:
        yield process
        process.kill()


@pytest.mark.parametrize("wrapper", [(), WITHOUT_ROOT], ids=["root", "without-root"])
def test_a_nightly_try_on_local_changes_nothing_of_the_users(
    users_folder, users_process, monkeypatch, wrapper
):
    project = users_folder / "project"
    project.mkdir()
    (users_folder / "mine").write_text("original\n")
    monkeypatch.setenv("MYDB_HOME", str(users_folder))
    # On `virtual` none of this reaches the user: a node has its own processes, and links in the project's parents.
    script = f"""
        kill {users_process.pid}; cd {project} && rm ../mine; touch ../new ${{MYDB_HOME:-/tmp}}/new
    """
    write_adapter(project, script)
    (project / "splitbrain.toml").write_text(NIGHT)

    argv = [*wrapper, sys.executable, "-m", "splitbrain", "nightly", "--seed", "1"]
    subprocess.run(argv, cwd=project, capture_output=True, check=False)

    assert "also fails on the real cluster local" in (project / "nightly/summary.md").read_text()
    assert users_process.poll() is None
    assert sorted(entry.name for entry in users_folder.iterdir()) == ["mine", "project"]


@pytest.fixture
def private(tmp_path):
    folders = PrivateFolders(tmp_path / "node", project=None)
    yield folders
    folders.close()


def test_a_file_that_appears_or_changes_is_copied_at_the_next_start(private):
    with tempfile.NamedTemporaryFile(dir="/tmp") as file:
        late = Path(f"{file.name}.late")
        private.reveal([f"--config={late}"])
        try:
            for text in ("late", "changed"):
                late.write_text(text)
                private.reveal([f"--config={late}"])
                assert private.real_path(late).read_text() == text
        finally:
            late.unlink()


def test_a_path_with_spaces_and_colons_is_revealed(private):
    with tempfile.TemporaryDirectory(prefix="my files: ", dir="/tmp") as directory:
        private.reveal([f"--config={directory}/a.conf"])
        assert private.staged_path(Path(directory)).exists()


def test_a_directory_that_is_gone_is_not_mounted_at_the_next_start(private):
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        private.reveal([directory])
        assert any(mount.is_overlay for mount in private.mounts())
    assert not any(mount.is_overlay for mount in private.mounts())


def test_an_entry_that_nothing_names_stays_hidden(private, folders):
    private.reveal([str(folders[1] / "mine")])
    assert private.staged_path(folders[1]).exists()
    assert not private.staged_path(folders[0]).exists()
