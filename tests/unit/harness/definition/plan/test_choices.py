"""The settings of each run are decided once, and each has a reason."""

import json

import pytest
from msgspec.structs import asdict, replace

import splitbrain
from splitbrain.harness.definition.choices import GIVEN, IMPLIED, Choices
from splitbrain.harness.definition.config import Config, changed_settings
from splitbrain.harness.definition.plan.run_table import Group
from splitbrain.harness.search.nightly import plain_text, reports, schedule
from splitbrain.harness.search.nightly.findings import Night, SuiteCampaign
from splitbrain.harness.search.nightly.settings import Suite
from splitbrain.harness.search.sweep.results_file import Header
from splitbrain.harness.store.results import read_results
from tests.support.sweep_adapters import NAMES, any_machine, sweep_of


@pytest.fixture(autouse=True)
def _any_machine():
    with any_machine():
        yield


def runs_of(sweep):
    """Yield each basic check, and the first two seeds of each other kind."""
    for kind in sweep.kinds():
        if kind.group is Group.BASIC and not kind.why_skipped:
            yield kind.name, 0, sweep.for_basic_check(kind.name, 0).choices(0)
        yield from ((kind.name, seed, sweep.choices(seed)) for seed in kind.offsets[:2])


def differences(config, base):
    changed = {name: value for name, value in asdict(config).items() if value != getattr(base, name)}
    return " ".join(f"{name}={json.dumps(value)}" for name, value in changed.items() if name != "system")


@pytest.mark.integration
def test_the_settings_of_sweeps(golden):
    lines = []
    for name in NAMES:
        for cluster in ("virtual", "local"):
            sweep = sweep_of(name, cluster)
            base = sweep.sweep().config
            lines.append(f"{name}: {differences(base, Config())}\n")
            lines += (
                f"  {kind} {seed}: {differences(run.config, base)}\n" for kind, seed, run in runs_of(sweep)
            )
    golden("tests/golden/sweeps.txt", "".join(lines))


@pytest.mark.integration
@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize(
    "given", [{"cluster": "virtual"}, {"cluster": "local", "rate_hz": 7, "time_limit_s": 25, "keys": 5}]
)
def test_each_changed_setting_has_a_reason_and_only_the_users_are_given(name, given):
    sweep = sweep_of(name, **given)
    for kind, _, run in runs_of(sweep):
        assert run.kind == kind
        assert changed_settings(run.config).keys() <= run.reasons.keys()
        assert IMPLIED not in run.reasons.values()
        kept = {name for name in given if getattr(run.config, name) == given[name]}
        assert {name for name, reason in run.reasons.items() if GIVEN in reason} == {"system", *kept}
        assert given.keys() - kept <= ({"time_limit_s"} if kind in sweep.basic_checks() else set())


def test_a_limit_only_lowers_and_a_proposal_only_adds_options():
    choices = Choices(Config(keys=9, system_options={"a": 1}), ["keys", "system_options"])
    choices.limit("slow", keys=1, rate_hz=500, nodes=3)
    choices.propose("drawn", system_options={"a": 2, "b": 3})
    assert changed_settings(choices.config) == {"keys": 9, "nodes": 3, "system_options": {"a": 1, "b": 3}}


def test_the_rate_and_the_length_name_the_failover_time():
    reasons = sweep_of("WithLeader").choices(0).reasons
    assert reasons["rate_hz"] == "6.6 operations for each failover of 0.5 s (declared by the adapter)"
    assert reasons["time_limit_s"] == "36 failovers of 0.5 s (declared by the adapter)"


def test_a_stored_run_has_its_reasons(tmp_path):
    run = splitbrain.run(Config(time_limit_s=1, faults=(), seed=1), store_in=tmp_path)
    assert read_results(run.directory).settings.reasons["time_limit_s"] == GIVEN
    assert "kind of run: as configured\nrate 100/s: the default\nlength 1 s: given\n" in run.report


def test_a_sweep_of_an_earlier_release_keeps_its_lowered_rate():
    resumed = replace(Header.of(sweep_of("Slow"), 0, 9, None), fit=None).prepared
    assert max(resumed.config_of(seed).rate_hz for seed in range(9)) == 8


def test_a_night_keeps_a_lowered_rate_and_every_report_names_it():
    sweep = sweep_of("Slow")
    suite = Suite("db", 1, sweep.config, sweep.explicit, fit=sweep.fit)
    assert schedule.task_of(suite, is_long=False).prepared.config_of(3).rate_hz == 8
    night = Night(1, "2030-01-01T00:00:00", [SuiteCampaign(suite)])
    for report in (
        reports.markdown,
        reports.junit,
        reports.to_json,
        lambda night: [*plain_text.sections(night)],
    ):
        assert "the rate was lowered to 8" in str(report(night))


@pytest.mark.parametrize("cluster", ["sim", "local"])
@pytest.mark.parametrize("is_long", [False, True])
def test_the_time_limit_that_a_night_chooses_is_not_called_given(cluster, is_long):
    task = schedule.task_of(Suite("db", 1, Config(cluster=cluster, time_limit_s=20)), is_long=is_long)
    assert GIVEN not in task.choices().reasons.values()
