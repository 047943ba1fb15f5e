"""What the local cluster decides without a network."""

import asyncio
import os
import types

import pytest

from splitbrain.harness import clusters
from splitbrain.harness.clusters.local import provider as local
from splitbrain.harness.clusters.real.faults import shims
from splitbrain.harness.clusters.real.host import measurement_cache
from splitbrain.harness.clusters.real.monitor import Monitor
from splitbrain.harness.definition import config, plan
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux.backend import PROBES, Abilities
from splitbrain.nemesis.linux.netns import NetnsError
from splitbrain.nemesis.linux.reach import NetworkError


@pytest.fixture(autouse=True)
def _nothing_remembered(monkeypatch):
    monkeypatch.setattr(measurement_cache, "get_or_measure", lambda _, attempt, _kind: attempt())


def planned(*faults):
    return plan.draw(config.load(None, {"cluster": "local", "faults": list(faults), "time_limit_s": 60.0}), 1)


def abilities(**refusals):
    return Abilities(dict.fromkeys(PROBES) | refusals)


@pytest.mark.system
def test_a_fault_that_no_means_can_do_is_refused_with_the_reason(monkeypatch):
    monkeypatch.setattr(local, "probe", lambda: abilities(netem="unknown qdisc", nfqueue="no such target"))
    with pytest.raises(ConfigError, match=r"fault 'latency' needs 'delay_ms'.*unknown qdisc.*no such target"):
        clusters.check(planned("latency"))
    clusters.check(planned("partition", "kill", "pause", "rate"))


def test_shims_are_used_only_where_the_plan_needs_them(monkeypatch):
    monkeypatch.setattr(shims.fuse_disks, "why_unavailable", lambda _cluster: "")
    assert shims.needed(planned("disk", "clock")) == ("clock",)
    monkeypatch.setattr(shims.fuse_disks, "why_unavailable", lambda _cluster: "no FUSE")
    assert shims.needed(planned("partition", "kill")) == ()
    assert shims.needed(planned("clock")) == ("clock",)
    assert shims.needed(planned("disk", "clock")) == ("clock", "disk")


def test_without_a_compiler_the_fault_is_refused(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))  # a cached library needs none
    monkeypatch.setattr(local, "probe", abilities)
    monkeypatch.setattr(local.shutil, "which", lambda name, **_: None if "c" in name[-2:] else f"/bin/{name}")
    with pytest.raises(SetupError, match=r"the fault 'clock' needs a C compiler.*apt-get install gcc"):
        clusters.check(planned("clock"))


@pytest.mark.system
def test_where_no_library_can_be_loaded_the_fault_is_refused(monkeypatch):
    """The dynamic loader leaves it out and says so to nobody: the fault would have had no effect."""
    monkeypatch.setattr(local, "probe", abilities)
    monkeypatch.setattr(os, "statvfs", lambda _: types.SimpleNamespace(f_flag=os.ST_NOEXEC))
    with pytest.raises(SetupError, match=r"the fault 'clock' loads a library from .*noexec.* TMPDIR"):
        clusters.check(planned("clock"))
    clusters.check(planned("kill"))


@pytest.mark.system
def test_without_namespaces_there_is_no_local_cluster(monkeypatch):
    def refuse(*_args, **_options):
        raise NetnsError("no network namespaces here: not permitted; run as root")

    local.probe.cache_clear()
    monkeypatch.setattr(local, "Netns", refuse)
    with pytest.raises(SetupError, match="cluster 'local': no network namespaces here"):
        clusters.check(planned("kill"))


def test_a_helper_that_does_not_start_is_no_bug_of_splitbrain(monkeypatch, tmp_path):
    async def begin(self, launch):
        raise NetworkError("nfqueue on n1 did not start: nothing within 30 s")

    monkeypatch.setattr(local, "probe", abilities)
    monkeypatch.setattr(local.LocalMachines, "open", begin)
    cluster = local.create(planned("kill"), by_name("raft"), tmp_path)
    with pytest.raises(SetupError, match="cluster 'local': nfqueue on n1 did not start"):
        cluster.run(cluster.open)


class Net:
    """A network that takes long to prepare."""

    def __init__(self):
        self.told = []

    async def open(self, *, expects_faults):
        self.told.append("began")
        try:
            await asyncio.sleep(60)
        finally:
            await asyncio.sleep(0.01)  # as ending a half started process does
            self.told.append("ended")

    async def heal(self):
        self.told.append("healed")


def test_what_is_prepared_beside_the_start_is_over_before_all_is_healed(monkeypatch, tmp_path):
    net = Net()

    async def begin(self, launch):
        self.network = net

    async def get_ready(self, *, elected=True):
        if elected:
            await asyncio.sleep(0.01)
            raise SetupError("the nodes elect nobody")

    monkeypatch.setattr(local, "probe", abilities)
    monkeypatch.setattr(local.LocalMachines, "open", begin)
    monkeypatch.setattr(Monitor, "wait_until_ready", get_ready)
    cluster = local.create(planned("partition"), by_name("raft"), tmp_path)
    with pytest.raises(SetupError, match="elect nobody"):
        cluster.run(cluster.open)
    assert net.told == ["began", "ended", "healed"]


def test_the_simulator_needs_nothing_of_the_machine():
    clusters.check(plan.draw(config.load(None, {"faults": ["latency"]}), 1))


def test_unknown_kinds_are_refused():
    with pytest.raises(ConfigError, match="unknown cluster 'cloud'; known: sim, local, docker"):
        clusters.provider_of("cloud")


def test_what_the_machine_can_is_tried_again_only_where_something_changed(monkeypatch, tmp_path):
    monkeypatch.undo()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    tried = []

    def attempt():
        tried.append(1)
        return abilities(netem="unknown qdisc")

    for _ in range(2):
        assert measurement_cache.get_or_measure("local", attempt, Abilities) == abilities(
            netem="unknown qdisc"
        )
    assert len(tried) == 1
    measurement_cache.get_or_measure("docker another-image", attempt, Abilities)
    monkeypatch.setenv("PATH", "/nowhere")
    monkeypatch.setattr(measurement_cache, "TOOLS", ("another",))
    measurement_cache.get_or_measure("local", attempt, Abilities)
    assert len(tried) == 3
    (tmp_path / "splitbrain").rename(tmp_path / "old")
    (tmp_path / "splitbrain").write_text("no directory")
    measurement_cache.get_or_measure("local", attempt, Abilities)
    assert len(tried) == 4
