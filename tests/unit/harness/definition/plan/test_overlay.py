"""One option does not discard the other options of a file, a decorator or a suite."""

import pytest

from splitbrain.harness.search.nightly import settings as nightly_settings
from splitbrain.harness.search.subjects import settings

FILE = """
workload = "lock-set"
workload_options = { fencing = false, ttl_ms = 20 }
system_options = { pre_vote = false }
"""
TEST = """
import splitbrain

@splitbrain.simulate(system="raft", system_options={"pre_vote": False, "heartbeat_ms": 10})
async def test(sim): ...
"""


@pytest.fixture
def file(tmp_path):
    (tmp_path / "one.toml").write_text(FILE)
    return tmp_path / "one.toml"


def test_flags_keep_the_other_options_of_the_file(file):
    config, _ = settings.load(
        file, {"workload_options": {"ttl_ms": 30}, "system_options": {"heartbeat_ms": 20}}
    )
    assert config.workload_options == {"fencing": False, "ttl_ms": 30}
    assert config.system_options == {"pre_vote": False, "heartbeat_ms": 20}


def test_another_workload_with_its_own_options_replaces_them(file):
    config, _ = settings.load(file, {"workload": "register", "workload_options": {"cas": False}})
    assert config.workload_options == {"cas": False}


def test_a_version_keeps_the_other_options_of_its_suite(file):
    file.write_text(f"[suites.s]{FILE}versions.long.workload_options.ttl_ms = 30")
    assert nightly_settings.read(file).suites[0].config.workload_options == {"fencing": False, "ttl_ms": 30}


def test_a_file_and_flags_keep_the_other_options_of_a_decorator(file, monkeypatch):
    monkeypatch.syspath_prepend(file.parent)
    file.with_name("overlaid.py").write_text(TEST)
    file.write_text('scenario = "overlaid.py:test"\nsystem_options = { lease_reads = true }')
    config, _ = settings.load(file, {"system_options": {"heartbeat_ms": 20}})
    assert config.system_options == {"pre_vote": False, "lease_reads": True, "heartbeat_ms": 20}
