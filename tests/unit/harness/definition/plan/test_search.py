"""What sweeps and nights draw from the seed: everything that the user did not state, and nothing else."""

from __future__ import annotations

from collections import Counter

import msgspec
import pytest

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config, validate
from splitbrain.harness.definition.drivers import by_name, payloads
from splitbrain.harness.definition.drivers.tuning import tuned
from splitbrain.harness.definition.plan.search import CAS_OPS_MIN, LONGER_S, SHORT_S, WORKLOAD_OPS_MIN, varied
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.nemesis.plan.kinds import FAULTS
from splitbrain.raft.core import Options

SEEDS = range(300)


@pytest.mark.integration
def test_each_seed_draws_its_own_conditions_and_every_one_can_be_planned():
    drawn = [varied(Config(), seed, ()) for seed in SEEDS]
    for name in ("workload", "nodes", "via", "session_ttl_ms", "liveness", "keys"):
        assert len({getattr(config, name) for config in drawn}) > 1, name
    kinds = {kind for config in drawn for kind in config.faults}
    assert {"delay-then-cut", "membership-hasty", "duplicate", "partition-leader"} <= kinds
    assert all(FAULTS[kind].survivable for kind in kinds)
    assert {name for config in drawn for name in config.system_options} == {*by_name("raft").tunables}
    for seed in SEEDS[:40]:
        assert plans.draw(drawn[seed], seed).ops


def test_short_runs_come_before_long_ones():
    lengths = Counter(varied(Config(), seed, ("workload",)).time_limit_s for seed in range(256))
    assert lengths == {SHORT_S: 248, LONGER_S: 7, 60.0: 1}
    assert varied(Config(time_limit_s=2.0), 0, ()).time_limit_s == 2.0


def test_a_long_run_costs_no_more_than_a_few_short_ones():
    for seed in SEEDS:
        config = varied(Config(), seed, ())
        assert config.rate_hz * config.time_limit_s <= (3_000 if config.time_limit_s > SHORT_S else 2_000)


def test_some_seeds_write_seldom_and_some_have_clients_that_only_read():
    drawn = [varied(Config(), seed, ()) for seed in SEEDS]
    registers = [config for config in drawn if config.workload == "register"]
    told = {tuple({**config.workload_options, "cas": 0}.items()) for config in registers}
    shares = {(("reads", share), ("cas", 0)) for share in (30, 90, 97)}
    assert told == {(("cas", 0),), (("readers", 50), ("cas", 0)), *shares}
    for config in registers:  # of few compare-and-sets all may fail
        if config.workload_options.get("cas", True):
            assert config.rate_hz * config.time_limit_s >= CAS_OPS_MIN
    assert not any(config.workload_options for config in drawn if config.workload != "register")
    mine = Config(workload="register", workload_options={"cas": False})
    assert varied(mine, 3, ("workload", "workload_options")).workload_options == {"cas": False}


def test_options_that_belong_together_are_drawn_together():
    """A snapshot every few entries compacts nothing where the leader keeps a hundred behind it."""
    drawn = [varied(Config(), seed, ()).system_options for seed in SEEDS]
    snapshots = [options for options in drawn if "snapshot_entries" in options]
    assert sum("snapshot_trailing" in options for options in snapshots) > len(snapshots) / 2


def test_what_the_user_states_stays_and_changes_no_other_choice():
    told = Config(workload="lock", nodes=7, faults=("kill",), system_options={"snapshot_entries": 9})
    stated = ("workload", "nodes", "faults", "system_options")
    for seed in SEEDS[:50]:
        config, free = varied(told, seed, stated), varied(Config(), seed, ())
        assert (config.workload, config.nodes, config.faults) == ("lock", 7, ("kill",))
        assert config.system_options["snapshot_entries"] == 9
        assert (config.keys, config.liveness) == (free.keys, free.liveness)
        assert config.via == ("nodes" if free.via == "own" else free.via)  # too few would reach the leader


def test_where_every_fault_must_have_an_effect_there_is_time_for_it():
    """Else most seeds of a correct store are unknown: in five seconds a kind may never come to an effect."""
    told = Config(require_effect=True)
    drawn = [varied(told, seed, ("require_effect",)) for seed in SEEDS[:50]]
    assert {(config.faults, config.time_limit_s) for config in drawn} == {(told.faults, told.time_limit_s)}
    assert len({config.workload for config in drawn}) > 1


@pytest.mark.integration
def test_what_is_rarely_done_is_drawn_where_there_are_operations_enough():
    short = {varied(Config(time_limit_s=2.0), seed, ("time_limit_s",)).workload for seed in SEEDS}
    few = {varied(Config(rate_hz=100.0), seed, ("rate_hz",)).workload for seed in SEEDS if seed % 32 != 31}
    drawn = [varied(Config(), seed, ()) for seed in SEEDS]
    assert (
        {config.workload for config in drawn} - short
        == {config.workload for config in drawn} - few
        == {"lease"}
    )
    for config in drawn:
        assert config.rate_hz * config.time_limit_s >= WORKLOAD_OPS_MIN.get(config.workload, 0)
    assert (
        varied(Config(workload="lease", time_limit_s=5.0), 0, ("workload", "time_limit_s")).workload
        == "lease"
    )


@pytest.mark.parametrize(
    ("seed", "stated"), [(307, {}), (6951, {"depth": "whole"}), (2772, {"workload": "membership"})]
)
def test_faults_leave_each_kind_of_operation_a_chance(seed, stated):
    assert (
        run_task(Task(Prepared(Config(**stated), tuple(stated), "search"), seed, keep=False)).evidence == ()
    )


def test_an_attempt_lasts_longer_than_a_watch_waits_for_news():
    """Else a correct store was stuck: nobody changed anything any more, and each watch was given up too soon."""
    drawn = [varied(Config(), seed, ()) for seed in SEEDS]
    assert min(config.attempt_timeout_ms for config in drawn if config.workload == "watch") > 200
    assert min(config.attempt_timeout_ms for config in drawn) < 200
    told = Config(workload="watch", workload_options={"wait_ms": 500})
    assert not any(varied(told, seed, ("workload", "workload_options")).liveness for seed in SEEDS[:50])


def test_what_is_drawn_goes_together_with_what_a_bug_forces():
    """Else the nodes refused to start, and the seed was lost."""
    for seed in SEEDS:
        config = varied(Config(bug="lease-without-promise"), seed, ("bug",))
        tuned(by_name("raft"), {**config.system_options, "lease_reads": True})


def test_a_log_that_is_to_be_stored_is_not_compacted_early():
    assert not any(varied(Config(with_log=True), seed, ("with_log",)).system_options for seed in SEEDS[:50])


def test_what_is_drawn_beside_a_long_time_limit_is_a_configuration_that_may_be():
    for seed in SEEDS:
        validate(varied(Config(time_limit_s=43_200.0), seed, ("time_limit_s",)))


def test_a_run_for_liveness_rests_on_what_gives_it():
    live = [config for seed in SEEDS if (config := varied(Config(), seed, ())).liveness]
    assert live
    assert not any(
        config.system_options.get(name) is False for config in live for name in ("pre_vote", "check_quorum")
    )


def test_who_switches_something_off_is_not_asked_for_liveness():
    """Without check_quorum a leader that hears nobody stays, which is no bug of the store."""
    told = Config(system_options={"check_quorum": False})
    assert not any(varied(told, seed, ("system_options",)).liveness for seed in SEEDS[:50])


def test_the_plan_of_a_varied_seed_repeats_it():
    """What was drawn stands in the plan, which gives the same history without any of this."""
    plan = Task(Prepared(Config(), (), "search"), 5).draw()
    again = msgspec.json.decode(plans.encode(plan), type=plans.Plan)
    assert again == plan
    one, two = (run_task(Task(Prepared(plan.config), 5, plan=plan, keep=False)) for plan in (plan, again))
    assert one.totals == two.totals


def test_options_of_the_system_reach_its_nodes():
    system = tuned(by_name("raft"), {"snapshot_entries": 7, "heartbeat_ms": 20})
    assert system._options.snapshot_entries == 7
    assert system._options.heartbeat_us == 20_000
    assert system._options.snapshot_trailing != Options().snapshot_trailing  # the simulator's own stay
    assert "--snapshot-entries=7" in system.service.argv("python", "n1", {"n1": "::1"}, "data", None)


@pytest.mark.parametrize(
    ("options", "says"),
    [
        ({"snapshot_entrys": 7}, "has no option 'snapshot_entrys'; did you mean 'snapshot_entries'"),
        ({"snapshot_entries": 0}, "snapshot_entries 0 must be at least 1"),
        ({"lease_reads": True, "check_quorum": False}, "lease_reads needs check_quorum"),
        ({"snapshot_entries": "many"}, "snapshot_entries is 'many'; it must be a whole number"),
    ],
)
def test_an_option_that_cannot_be_is_refused(options, says):
    with pytest.raises(ConfigError, match=says):
        tuned(by_name("raft"), options)


def test_a_fault_plan_is_refused_by_a_sweep(cli, tmp_path):
    result = cli("sweep", "--fault-plan", "mine.json", "--store", tmp_path)
    assert result.returncode == 254
    assert "--fault-plan mine.json would give every seed the same faults" in result.stderr


def test_payloads_get_only_workloads_and_limits_that_take_them():
    configs = [varied(Config(payload_bytes=4096), seed, {"payload_bytes"}) for seed in range(40)]
    assert {"register"} < {config.workload for config in configs} <= set(payloads.WORKLOADS)
    options = {name for config in configs for name in config.system_options}
    assert options & {"state_bytes_max", "snapshot_chunk_bytes", "snapshot_entries"} == {"snapshot_entries"}
