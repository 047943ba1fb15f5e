"""What real clusters say when they cannot be had: one sentence, exit code 255, and nothing is left."""

import gc
import os
import re
import shutil
import subprocess
import sys
import warnings
from contextlib import closing
from pathlib import Path

import pytest

from splitbrain.harness.clusters import make_cluster
from splitbrain.harness.clusters.docker import provider as docker
from splitbrain.harness.clusters.docker.engine import connect_engine
from splitbrain.harness.clusters.docker.leftovers import OWNER_LABEL
from splitbrain.harness.clusters.local import provider as local
from splitbrain.harness.definition import config, plan
from splitbrain.harness.definition.drivers.raft.driver import RaftDriver
from splitbrain.harness.definition.drivers.raft.service import RaftService
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.errors import SetupError, SplitbrainError
from splitbrain.nemesis.linux import owners
from splitbrain.nemesis.target import LinkRule, Ruleset

pytestmark = [pytest.mark.system, pytest.mark.timeout(400)]

RUN = [
    sys.executable,
    "-m",
    "splitbrain",
    "run",
    "--nodes",
    "3",
    "--time-limit",
    "30",
    "--rate",
    "100",
]


class Misspelt(RaftService):
    """A service whose nodes end at once, with a word about why."""

    def argv(self, *arguments, **options):
        return [*super().argv(*arguments, **options), "--no-such-option"]


def labelled():
    """Containers and networks of ours."""
    with closing(connect_engine()) as client:
        of_ours = {"label": f"{OWNER_LABEL}={owners.identity(os.getpid())}"}
        return client.containers.list(all=True, filters=of_ours) + client.networks.list(filters=of_ours)


def directories():
    return set(Path("/tmp").glob(f"sb-*-{os.getpid()}-*"))


@pytest.fixture(params=["local", "docker"])
def kind(request):
    try:
        if request.param == "local":
            local.probe()
            return "local"
        docker.probe()
    except SetupError as error:
        pytest.skip(str(error))
    return "docker"


def test_a_node_that_ends_at_its_start_is_named_with_its_last_words(kind, tmp_path):
    planned = plan.draw(
        config.load(None, {"cluster": kind, "nodes": 3, "faults": [], "time_limit_s": 5.0}), 1
    )
    driver = RaftDriver()
    driver.service = Misspelt()
    cluster = make_cluster(planned, driver, tmp_path)
    with pytest.raises(SetupError) as caught:
        cluster.run(cluster.open)
    said = str(caught.value)
    assert re.match(rf"cluster '{kind}': n\d ended with exit code 254, last output: raft: ", said)
    assert "--no-such-option" in said
    assert len(said.splitlines()) == 1
    assert directories() == set()
    if kind == "docker":
        assert labelled() == []


def test_what_fails_in_the_middle_of_a_run_leaves_no_process_and_no_connection(kind, tmp_path):
    asked = {"cluster": kind, "nodes": 3, "faults": ["latency"], "time_limit_s": 5.0}
    cluster = make_cluster(plan.draw(config.load(None, asked), 1), RaftDriver(), tmp_path)

    async def main():
        await cluster.open()
        await cluster.set_network(Ruleset({("n1", "n2"): LinkRule(delay_ms=50)}))
        await cluster.probe_link("n1", "n3")
        assert await cluster.leader()
        raise LookupError("in the middle")

    with warnings.catch_warnings(record=True) as told:
        warnings.simplefilter("always")
        with pytest.raises(SplitbrainError, match="in the middle"):
            cluster.run(main)
        del main
        gc.collect()
    assert [str(one.message) for one in told if one.category is ResourceWarning] == []
    assert directories() == set()


def one_sentence(done, *words):
    assert done.returncode == 255, done.stderr
    line = done.stderr.strip().splitlines()[-1]
    assert line.startswith("splitbrain: ")
    assert "Traceback" not in done.stderr
    for word in words:
        assert word in line


def test_docker_is_not_running(tmp_path):
    pytest.importorskip("docker")
    nowhere = os.environ | {"DOCKER_HOST": f"unix://{tmp_path}/none.sock"}
    argv = [*RUN, "--cluster", "docker", "--store", str(tmp_path / "store")]
    done = subprocess.run(argv, capture_output=True, text=True, check=False, env=nowhere)
    one_sentence(done, "no Docker engine answers", "start one")
    assert not (tmp_path / "store").exists()


def test_an_image_cannot_be_built(tmp_path):
    try:
        connect_engine().close()
    except SetupError as error:
        pytest.skip(str(error))
    done = subprocess.run(
        [sys.executable, "-m", "splitbrain", "images", "build", "--base", "splitbrain-no-such-base"],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    one_sentence(done, "no image splitbrain-no-such-base", "docker/make-base")


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("unshare"), reason="mounting needs root")
@pytest.mark.long
@pytest.mark.exclusive
def test_the_disk_is_full(tmp_path):
    try:
        local.probe()
    except SetupError as error:
        pytest.skip(str(error))
    full = tmp_path / "full"
    full.mkdir()
    # The plan takes half of it; a busy machine has time to fill the rest.
    options = ["--time-limit", "60", "--cluster", "local", "--fault", "none", "--store", f"{full}/store"]
    run = " ".join([*RUN, *options])
    script = (
        f"mount -t tmpfs -o size=920k none {full} && {run}; code=$?; "
        f"cat {full}/store/latest/history.jsonl | wc -l; exit $code"
    )
    done = subprocess.run(["unshare", "-m", "sh", "-c", script], capture_output=True, text=True, check=False)
    one_sentence(done, "No space left on device; ", "is kept")
    assert int(done.stdout.split()[-1]) > 100, "what was recorded is there"
    assert directories() == set()


@pytest.mark.usefixtures("engine")
def test_an_adapter_that_installs_nothing_may_use_any_program_of_the_image(tmp_path):
    def check(program):
        adapter = tmp_path / f"uses_{program}.py"
        adapter.write_text(
            "import splitbrain\nclass Db(splitbrain.System):\n    port = 1\n"
            f"    def start(self, node): return [{program!r}]\n"
        )
        settings = config.Config(system=f"{adapter}:Db", cluster="docker", nodes=1, faults=())
        docker.check(plan.draw(settings, 0), system_of(settings))

    check("perl")
    with pytest.raises(
        SplitbrainError, match=r"needs the program absent, .* add `packages = .* or give --image NAME"
    ):
        check("absent")
    assert labelled() == []
