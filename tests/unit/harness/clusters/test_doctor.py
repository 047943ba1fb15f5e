"""What the doctor says of machines that can much, little and nothing."""

import io
import json
import multiprocessing
import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest

from splitbrain.harness.addons.ssh import provider as ssh
from splitbrain.harness.clusters import leftovers, machine
from splitbrain.harness.clusters.docker import leftovers as containers
from splitbrain.harness.clusters.docker import provider as docker
from splitbrain.harness.clusters.local import provider as local
from splitbrain.harness.clusters.real.host import scratch, watcher
from splitbrain.harness.commands import doctor
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux import owners
from splitbrain.nemesis.linux.backend import PROBES, Abilities
from splitbrain.nemesis.plan.kinds import FAULTS

FAULTS_OF_ALL_CLUSTERS = (
    "partition", "latency", "kill", "pause", "loss", "duplicate", "reorder", "corrupt", "rate", "clock", "disk",
)  # fmt: skip
ALL = Abilities(dict.fromkeys(PROBES))


@pytest.fixture(autouse=True)
def _docker(monkeypatch, tmp_path):
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/absent")
    monkeypatch.setattr(docker, "probe", lambda: ALL)
    monkeypatch.setattr(docker, "connect_engine", io.BytesIO)
    monkeypatch.setattr(docker.images, "missing_shims", lambda _: {})
    monkeypatch.setattr(containers, "sweep", list)


@pytest.mark.integration
def test_a_machine_that_can_all(cli, monkeypatch):
    monkeypatch.setattr(local, "probe", lambda: ALL)
    for provider in (local, ssh):
        monkeypatch.setattr(provider, "unbuildable_shims", dict)
    code, out, _ = cli("doctor", "--json")
    clusters = json.loads(out)["clusters"]
    assert code == 0
    assert clusters["docker"]["faults"]["clock"]["by"] == "library"
    assert clusters["docker"]["faults"]["kill"]["by"] == "signals"
    assert clusters["docker"]["faults"]["corrupt"]["by"] == "netem"
    assert set(clusters["sim"]["faults"]) == set(clusters["local"]["faults"]) == set(FAULTS)
    assert all(fault["can"] for fault in clusters["sim"]["faults"].values())
    assert all(
        clusters[name]["faults"][kind]["can"]
        for name in ("local", "docker")
        for kind in FAULTS_OF_ALL_CLUSTERS
    )
    simulated_only = {"timer-drift", "misdirected-write"}
    cannot = {
        name: {fault for fault, found in clusters[name]["faults"].items() if not found["can"]}
        for name in ("local", "docker")
    }
    assert cannot["local"] == cannot["docker"] == simulated_only
    assert clusters["docker"]["faults"]["timer-drift"]["reason"] == "not supported on this cluster"
    assert clusters["local"]["faults"]["partition"]["by"] == "tc"
    assert clusters["local"]["faults"]["latency"]["by"] == "netem"
    assert clusters["local"]["faults"]["kill"]["by"] == "signals"


def test_what_is_missing_is_named_with_a_remedy(cli, monkeypatch):
    poor = Abilities(dict.fromkeys(PROBES) | {"iptables": "sh: iptables: not found", "netem": "unknown"})
    monkeypatch.setattr(local, "probe", lambda: poor)
    for provider in (local, ssh):
        monkeypatch.setattr(
            provider, "unbuildable_shims", lambda: {"disk": "the fault 'disk' needs a C compiler"}
        )
    monkeypatch.setattr(docker.fuse_disks, "why_unavailable", lambda _cluster: "")
    assert doctor._report("local", doctor.Config()).faults["disk"].by == "FUSE"
    monkeypatch.setattr(docker.fuse_disks, "why_unavailable", lambda _cluster: "no FUSE")
    faults = doctor._report("local", doctor.Config()).faults
    assert faults["partition"].can
    assert not faults["loss"].can
    assert "iptables: not found" in faults["loss"].reason
    assert "apt-get install" in faults["loss"].remedy
    assert faults["clock"].can
    assert faults["disk"].reason == "the fault 'disk' needs a C compiler"
    lines = [
        line
        for line in cli("doctor").stdout.splitlines()
        if re.match("--cluster local:.*netem: unknown", line)
    ]
    assert len(lines) == 1, "one line for all kinds that lack the same"
    assert lines[0].startswith("--cluster local: cannot inject latency, loss, ")


def test_without_namespaces_the_reason_is_told(cli, monkeypatch):
    def refuse():
        raise SetupError("cluster 'local': no network namespaces here; run as root")

    monkeypatch.setattr(local, "probe", refuse)
    code, out, _ = cli("doctor")
    assert code == 0
    assert "--cluster local: not available: no network namespaces here; run as root" in out


@pytest.mark.parametrize("found", [[], ["killed process 7 (python), left by process 6"]])
@pytest.mark.system
def test_heal_tells_what_it_removed(cli, monkeypatch, tmp_path, found):
    monkeypatch.setattr(local, "probe", lambda: ALL)
    monkeypatch.setattr(leftovers.netns, "sweep", lambda: list(found))
    monkeypatch.setattr(containers, "sweep", list)
    monkeypatch.setattr(scratch.tempfile, "gettempdir", lambda: str(tmp_path))
    ours = tmp_path / f"{scratch.PREFIX}{os.getpid()}-abc"
    ours.mkdir()
    assert json.loads(cli("doctor", "--heal", "--json").stdout)["healed"] == found
    assert ours.exists(), "its maker lives"
    abandoned = tmp_path / f"{scratch.PREFIX}{2**22 + 1}-abc"
    abandoned.mkdir()
    monkeypatch.setattr(scratch.tempfile, "tempdir", str(tmp_path))
    with scratch.temporary("shims") as passing:
        assert Path(passing).name.startswith(f"{scratch.PREFIX}{os.getpid()}-"), "its maker may be killed too"
    assert json.loads(cli("doctor", "--heal", "--json").stdout)["healed"] == [*found, f"removed {abandoned}"]
    assert not abandoned.exists()
    assert ("nothing was left" in cli("doctor", "--heal").stdout) == (not found)


@pytest.mark.system
def test_what_could_not_be_removed_is_told_and_leaves_with_255(cli, monkeypatch, tmp_path):
    monkeypatch.setattr(local, "probe", lambda: ALL)
    monkeypatch.setattr(scratch.tempfile, "gettempdir", lambda: str(tmp_path))
    monkeypatch.setattr(containers, "sweep", list)
    left = tmp_path / f"{scratch.PREFIX}{2**22 + 1}-abc"
    left.mkdir()

    rmtree = shutil.rmtree

    def refuse(path, *arguments, onerror=None, **options):
        if path != left:
            return rmtree(path, *arguments, onerror=onerror, **options)
        return onerror(None, path, (PermissionError, PermissionError(1, "Operation not permitted"), None))

    monkeypatch.setattr(leftovers.netns.shutil, "rmtree", refuse)
    code, out, _ = cli("doctor", "--heal", "--json")
    assert code == 255
    assert json.loads(out)["healed"] == [f"could not remove {left}: Operation not permitted"]


@pytest.mark.system
def test_without_proc_the_living_are_told_from_the_dead(monkeypatch, tmp_path):
    """On macOS every owner counted as gone by its directory, and as alive by its label."""
    labelled = owners.identity(os.getpid())
    monkeypatch.setattr(owners, "PROC", tmp_path)
    monkeypatch.setattr(leftovers.netns, "PROC", tmp_path)
    assert owners.is_alive(labelled), "told by /proc, and looked for without"
    monkeypatch.setattr(scratch.tempfile, "gettempdir", lambda: str(tmp_path))
    with subprocess.Popen(["sleep", "60"]) as living:
        mine, name = tmp_path / f"{scratch.PREFIX}{living.pid}-abc", owners.identity(living.pid)
        mine.mkdir()
        assert owners.is_alive(name)
        assert not owners.is_alive(f"{living.pid}:ps00000000"), "another one had its number"
        assert scratch.sweep() == []
        living.kill()
    assert not owners.is_alive(name)
    assert scratch.sweep() == [f"removed {mine}"]
    assert leftovers.netns.sweep() == []


def test_the_exit_code_answers_what_was_asked(cli, monkeypatch):
    poor = Abilities(dict.fromkeys(PROBES) | {"iptables": "not found", "netem": "unknown"})
    monkeypatch.setattr(local, "probe", lambda: poor)
    for provider in (local, ssh):
        monkeypatch.setattr(provider, "unbuildable_shims", dict)
    assert cli("doctor").returncode == 0
    assert cli("doctor", "--cluster", "local").returncode == 0
    assert cli("doctor", "--cluster", "local", "--fault", "partition").returncode == 0
    code, out, _ = cli("doctor", "--cluster", "local", "--fault", "latency", "--json")
    assert code == 255
    assert list(json.loads(out)["clusters"]) == ["local"]
    assert cli("doctor", "--fault", "latency").returncode == 255, "not on all"
    assert cli("doctor", "--cluster", "docker", "--fault", "latency").returncode == 0


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (["--cluster", "cloud"], "unknown cluster 'cloud'"),
        (["--cluster", "ssh"], "cluster 'ssh' needs hosts; give each with --node user@host"),
        (["--fault", "fire"], "unknown fault 'fire'"),
    ],
)
def test_a_question_about_what_there_is_not_is_refused(cli, options, said):
    result = cli("doctor", *options)
    assert result.returncode == 254
    assert said in result.stderr


def test_the_machine_is_told_with_remedies(monkeypatch):
    monkeypatch.setattr(machine.shutil, "which", lambda *_, **__: None)
    facts = machine.facts()
    assert int(facts["cores"].value) >= 1
    assert facts["tc"].remedy == "apt-get install iproute2 (Debian, Ubuntu)"
    assert facts["user namespaces"].remedy == "apt-get install util-linux"


def test_hosts_are_a_column_of_their_own(cli, monkeypatch):
    monkeypatch.setattr(local, "probe", lambda: ALL)
    for provider in (local, ssh):
        monkeypatch.setattr(provider, "unbuildable_shims", dict)
    monkeypatch.setattr(ssh, "probe", lambda *_: ALL)
    clusters = json.loads(cli("doctor", "--node", "ann@db1", "--json").stdout)["clusters"]
    assert clusters["ssh"]["faults"]["latency"]["by"] == "netem"


def test_a_host_that_cannot_be_used_is_an_answer_too(cli, monkeypatch):
    """Also where a kind of cluster is asked for beside it: the host was not looked at then."""

    def refuse(*_):
        raise SetupError("cluster 'ssh': ann@db1: no connection")

    monkeypatch.setattr(local, "probe", lambda: ALL)
    for provider in (local, ssh):
        monkeypatch.setattr(provider, "unbuildable_shims", dict)
    monkeypatch.setattr(ssh, "probe", refuse)
    for more in [], ["--cluster", "local"]:
        code, out, _ = cli("doctor", "--node", "ann@db1", *more)
        assert code == 255
        assert "ann@db1: no connection" in out
    monkeypatch.setattr(ssh, "probe", lambda *_: ALL)
    assert cli("doctor", "--node", "ann@db1", "--cluster", "local").returncode == 0


def _with_a_watcher(script):
    watcher._SCRIPT = script
    watcher.start()


def test_a_worker_that_ends_dismisses_its_watcher(tmp_path):
    """Otherwise each one of a sweep on real nodes would look for leftovers, for seconds."""
    said = tmp_path / "said"
    with ProcessPoolExecutor(1, mp_context=multiprocessing.get_context("fork")) as workers:
        workers.submit(
            _with_a_watcher, f'read -r said; echo "$said." > {said}.part; mv {said}.part {said}'
        ).result()
    for _ in range(600):
        if said.exists():
            break
        time.sleep(0.05)
    assert said.read_text() == "done.\n"
