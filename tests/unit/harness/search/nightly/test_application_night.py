"""An application's night begins with full runs, and aims most failpoints at the services that it builds."""

import itertools

import pytest

from splitbrain.harness.addons.compose import project
from splitbrain.harness.definition.plan.run_table import FULL_RUNS
from splitbrain.harness.search.nightly import schedule, settings
from splitbrain.harness.search.nightly.backlog import Backlog
from splitbrain.harness.search.nightly.findings import SuiteCampaign

pytestmark = pytest.mark.integration

ADAPTER = """
import splitbrain
class App(splitbrain.System):
    system_profile, client_roles, port, restart_s = "application", ["api"], 80, 1
    def connect(self, node, timeout_s): ...
    def add(self, api, key, element): ...
    def elements(self, api, key): ...
"""
SUITE = 'system = "app.py:App"\ncluster = "virtual"\ncompose_file = "compose.yaml"\nworkload = "set"\nbudget = "5m"\n'
SERVICES = {"api": {"build": {"context": "."}}, "db": {"image": "postgres"}}


@pytest.fixture
def suite(tmp_path, monkeypatch):
    monkeypatch.setattr(project, "document_of", lambda *_: {"services": SERVICES})
    (tmp_path / "compose.yaml").touch()
    (tmp_path / "app.py").write_text(ADAPTER)
    (tmp_path / "app.toml").write_text(SUITE)
    return settings.read(tmp_path / "app.toml").suites[0]


@pytest.mark.parametrize("root_seed", range(3))
def test_full_runs_come_first(suite, tmp_path, root_seed):
    kinds = {kind.name: kind for kind in schedule.task_of(suite, is_long=False).prepared.kinds()}
    seeds = schedule._seeds(SuiteCampaign(suite), root_seed, None, Backlog(tmp_path))
    assert [kinds[FULL_RUNS.name].has(seed) for seed in itertools.islice(seeds, 2)] == [True, True]


def test_most_failpoints_are_in_the_service_that_is_built(suite):
    prepared = schedule.task_of(suite, is_long=False).prepared
    faults = [fault for seed in range(80) for fault in prepared.config_of(seed).faults]
    failpoints = [fault for fault in faults if fault.startswith("failpoint")]
    aimed = [fault for fault in failpoints if ":api" in fault]
    assert len(failpoints) / 2 < len(aimed) < len(failpoints)
