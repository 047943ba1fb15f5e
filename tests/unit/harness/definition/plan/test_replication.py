"""The plans of a sweep of replicated servers: basic checks, and runs with changes of leader."""

import itertools
import re
import shlex

import msgspec
import pytest

from splitbrain import Node, System
from splitbrain.harness import cli
from splitbrain.harness.commands import run
from splitbrain.harness.definition.config import obstacles
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.definition.plan import run_kinds, run_table
from splitbrain.harness.definition.plan.option_values import low_thresholds
from splitbrain.harness.definition.plan.run_table import Group
from splitbrain.harness.definition.plan.sweep import Sweep
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks.coverage import reach
from splitbrain.harness.search.subjects import settings
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.cluster import _with_kind
from splitbrain.harness.search.subjects.prepare import Prepared, prepare
from splitbrain.harness.search.sweep import left_out
from splitbrain.harness.search.sweep.loop import Campaign
from splitbrain.harness.search.sweep.results_file import Header
from splitbrain.harness.search.sweep.tally import Required, Tally
from splitbrain.harness.search.sweep.time_budget import TimeBudget
from splitbrain.nemesis.plan.faults import Kill, Partition, Pause, PowerLoss
from splitbrain.nemesis.plan.kinds import DEFAULT_MIX
from tests.support.figures import all_figures

LEADS = "def leads(self, node): ..."
DURABLE = "survives = ['power-loss']"
CHANGES = (
    "def add_member(self, node, via): ...",
    "def remove_member(self, node, via): ...",
    "def voters(self, node): ...",
)
TRANSFERS = "def transfer_leadership(self, node, via): ..."
ALL = {row.name for row in run_table.BASIC_CHECKS} - {
    "lagging-replica",
    "leader-clock",
    "replaced-node",
    "slow-disks",
    "requests",
    "responses",
}
ALL -= (OF_PROGRESS := {"elections", "failed-transfer"})
WITHOUT_FAILOVER = {"no-faults", "restart", "long-partition"}


@pytest.fixture
def sweep_of(tmp_path):
    numbers = itertools.count()

    def sweep_of(*lines, **options):
        file = tmp_path / f"db{next(numbers)}.py"
        members = ("failover_s, restart_s, limit = 1.0, 1.0, 0", *lines)
        file.write_text("from splitbrain import System\nclass Db(System):\n  " + "\n  ".join(members))
        resolved = settings.load(None, {"system": f"{file}:Db", "cluster": "virtual"} | options)
        return prepare(resolved, "campaign", variation="search")

    return sweep_of


def kinds_of(sweep):
    """Return the kinds, whatever this machine can run."""
    return run_kinds.kinds_of(Sweep(sweep.config, sweep.explicit))


def runnable_checks(sweep):
    return {
        kind.name for kind in kinds_of(sweep) if kind.group is Group.BASIC and not kind.why_skipped
    } - OF_PROGRESS


@pytest.mark.parametrize(
    ("lines", "options", "checks"),
    [
        ([LEADS], {}, {"elections"}),
        ([LEADS, TRANSFERS], {}, OF_PROGRESS),
        ([LEADS, TRANSFERS], {"cluster": "docker"}, set()),
        ([LEADS, TRANSFERS, "serves_with_majority = False"], {}, set()),
        ([LEADS, "total_outage_needs_operator = True"], {}, set()),
        ([], {}, set()),
    ],
)
def test_checks_of_progress_need_virtual_time_and_a_promise(sweep_of, lines, options, checks):
    assert {
        kind.name for kind in kinds_of(sweep_of(*lines, **options)) if not kind.why_skipped
    } & OF_PROGRESS == checks


def changes_leaders(config):
    return any(name.startswith("succession") and name != "succession-lease" for name in config.faults)


@pytest.mark.parametrize(
    ("lines", "options", "checks", "has_leader_runs"),
    [
        ([LEADS], {}, ALL, True),
        ([LEADS], {"cluster": "docker"}, ALL, True),
        ([LEADS], {"basic_checks": False}, set(), True),
        ([LEADS], {"faults": ["kill"]}, {"no-faults", "restart"}, False),
        ([LEADS], {"faults": ["kill:n1"]}, {"no-faults"}, False),
        ([LEADS], {"faults": ["mix(partition-leader,kill)"]}, ALL, False),
        ([LEADS], {"nodes": 1}, set(), False),
        ([LEADS, DURABLE], {}, ALL | {"slow-disks"}, True),
        ([LEADS, DURABLE], {"cluster": "docker"}, ALL, True),
        ([DURABLE], {"nodes": 1}, {"slow-disks"}, False),
        ([DURABLE], {"nodes": 1, "faults": ["kill"]}, set(), False),
        ([LEADS], {"spared": ["n1"]}, {"no-faults"}, False),
        ([LEADS, "failover_s = 0"], {}, WITHOUT_FAILOVER, False),
        ([LEADS, "persists_data = False"], {}, ALL - {"restart"}, True),
        ([], {}, WITHOUT_FAILOVER | {"lagging-replica"}, False),
        ([LEADS], {"leaderless": True}, WITHOUT_FAILOVER | {"lagging-replica"}, False),
        ([LEADS, "survives = ['clock']"], {}, ALL | {"leader-clock"}, True),
        ([LEADS], {"faults": ["clock"]}, {"no-faults", "leader-clock"}, False),
        ([LEADS, "total_outage_needs_operator = True"], {}, ALL - {"restart"}, True),
        (["roles = ('api', 'db')"], {}, {"requests", "responses"}, False),
        (["roles = ('api', 'db')"], {"cluster": "docker"}, {"responses"}, False),
        (["roles = ('api', 'db')"], {"faults": ["kill"]}, set(), False),
    ],
)
def test_declarations_and_settings_decide_what_runs(sweep_of, lines, options, checks, has_leader_runs):
    sweep = sweep_of(*lines, **options)
    assert runnable_checks(sweep) == checks
    assert any(changes_leaders(sweep.config_of(seed)) for seed in range(14)) == has_leader_runs
    of_seeds = [kind for kind in kinds_of(sweep) if kind.group is not Group.BASIC]
    assert all(bool(kind.share) != bool(kind.why_skipped) for kind in of_seeds)
    assert sum(kind.share for kind in of_seeds) == pytest.approx(1)


def test_a_seed_has_the_fault_of_its_kind(sweep_of):
    sweep = sweep_of(LEADS, "survives = ['power-loss']")
    faults = {
        kind.name: sweep.config_of(kind.seed_near(1234)).faults[0] for kind in kinds_of(sweep) if kind.share
    }
    assert faults.items() >= {
        ("retries", "succession-retry"),
        ("crashes", "failpoint"),
        ("rare-crashes", "failpoint-rare"),
        ("power-losses", "failpoint-power-loss"),
    }


def test_the_reach_names_each_kind_that_no_seed_has_run(sweep_of):
    sweep, result = sweep_of(LEADS), Result(0, "valid", figures=all_figures(profile="database"))
    first, second = (_with_kind(result, Task(sweep, seed)).figures for seed in (0, 3))
    coverage = left_out.explain(first + second, sweep, has_seeds=True, has_checks=False)
    found = reach.to_json(coverage)
    assert found["kinds"] == {"leader-changes": 1, "crashes": 1}
    assert not found["kinds"].keys() & found["left_out"].keys()
    assert found["left_out"]["retries"] == obstacles.TOO_FEW_SEEDS.reason
    assert any("needs your adapter" in line and "disk-errors" in line for line in reach.lines(coverage))


def test_a_swarm_adds_no_fault_to_those_that_the_user_named():
    sweep = prepare(settings.load(None, {"faults": list(DEFAULT_MIX)}), "campaign", variation="swarm")
    assert {name for seed in range(30) for name in sweep.config_of(seed).faults} == set(DEFAULT_MIX)


def test_a_system_without_a_disk_is_never_killed(sweep_of):
    sweep = sweep_of(LEADS, "persists_data = False")
    assert not any(isinstance(event.fault, Kill) for seed in range(14) for event in sweep.plan(seed).faults)


@pytest.mark.parametrize(
    ("line", "is_checked"),
    [("", True), ("serves_with_majority = False", False), ("roles = 'a', 'a', 'b'", False)],
)
def test_majorities_are_probed_with_new_writes_if_any_must_serve(sweep_of, line, is_checked):
    plan = sweep_of(LEADS, line, workload="set").plan(0)
    assert bool(plan.majority_writes) == is_checked
    assert not {op.value for op in plan.majority_writes} & {op.value for op in plan.ops}


REGISTERS = tuple(
    f"def {method}: ..."
    for method in ("read(self, db, key)", "write(self, db, key, value)", "delete(self, db, key)")
)


@pytest.mark.parametrize(
    ("lines", "options"),
    [
        ([LEADS], {}),
        ([LEADS], {"rate_hz": 0.2, "nodes": 5}),
        ([LEADS], {"cluster": "local", "rate_hz": 5, "nodes": 7, "concurrency": 1}),
        ([LEADS, "def cas(self, db, key, old, new): ...", "reuses_versions = True"], {"failover_s": 20}),
        (["is_eventually_consistent = True", "failover_s, restart_s = 0, 0.1"], {}),
    ],
)
@pytest.mark.parametrize("name", ["restart", "lagging-follower"])
def test_a_check_replaces_old_values_before_its_kill_or_during_its_partition(sweep_of, name, lines, options):
    sweep = sweep_of(*REGISTERS, *lines, **options)
    for seed in range(3):
        plan = sweep.for_basic_check(name, seed).plan(seed)
        start_us, stop_us = 1000 * plan.faults[0].start_ms, 1000 * plan.faults[0].stop_ms
        window_us = range(start_us) if name == "restart" else range(start_us, stop_us)
        written = {op.key: op for op in reversed(plan.ops) if op.f == "write" and op.at_us < start_us}
        last = {op.key: op for op in plan.ops if not op.is_read and op.key in written}
        replaced = [op for key, op in last.items() if op is not written[key] and op.at_us in window_us]
        assert {op.f for op in replaced} >= {"delete", "write"}
        assert {op.key for op in replaced} <= {op.key for op in plan.final}


def test_a_run_scales_with_the_failover_and_most_leaders_can_commit(sweep_of):
    quick, slow = (sweep_of(LEADS, failover_s=seconds).plan(0) for seconds in (1, 4))
    assert (slow.config.time_limit_s, len(slow.ops)) == (4 * quick.config.time_limit_s, len(quick.ops))
    plans = map(sweep_of(LEADS).plan, range(18))
    cuts = [event.when for plan in plans for event in plan.faults if isinstance(event.fault, Partition)]
    delays_ms = [when.delay_ms for when in cuts if when and when.until_next and when.on == "leader"]
    assert min(delays_ms) == 0
    assert sum(delay_ms >= 500 for delay_ms in delays_ms) > len(delays_ms) / 2


def test_a_check_keeps_the_settings_of_the_user_and_lowers_the_thresholds(sweep_of):
    sweep = sweep_of(LEADS, "option_values = {'limit': [0, 30, 5]}", nodes=5, rate_hz=7, time_limit_s=600)
    config = sweep.for_basic_check("lagging-follower", 0).config
    assert (config.nodes, config.rate_hz, config.time_limit_s, config.system_options) == (
        5,
        7,
        10,
        {"limit": 5},
    )


@pytest.mark.parametrize("options", [{}, {"system": "raft"}])
def test_the_printed_command_draws_the_same_plan(sweep_of, options):
    sweep = sweep_of(LEADS, **options)
    for plan in (
        *map(sweep.plan, (0, 2, 7, 8, 17)),
        *(sweep.for_basic_check(name, 3).plan(3) for name in ALL),
    ):
        words = shlex.split(settings.rerun_command(plan.config, plan.seed))[1:]
        again, *_ = run.plan_of(cli.parser(["run"]).parse_args(words))
        assert again == plan


@pytest.mark.parametrize(
    ("line", "is_install"),
    [
        ("Getting a snapshot from leader 0x1", True),
        ("[INFO] raft: Installed remote snapshot", True),
        ("failed to install snapshot", False),
        ("error receiving snapshot", False),
        ("restoring the snapshot failed", False),
    ],
)
def test_only_a_successful_snapshot_counts_by_default(line, is_install):
    assert any(re.search(pattern, line) for pattern in System.snapshot_patterns) == is_install


@pytest.mark.parametrize("lines", [[LEADS], [], [LEADS, *CHANGES, TRANSFERS]])
def test_replication_and_storage_each_keep_about_a_third_of_equally_long_runs(sweep_of, lines):
    kinds = kinds_of(sweep_of(*lines, cluster="local"))
    for group in (run_table.Group.REPLICATION, run_table.Group.STORAGE):
        assert sum(kind.share for kind in kinds if kind.group is group) > 0.3


@pytest.mark.parametrize("name", ["long-partitions", "long-outages"])
def test_some_faults_last_for_minutes_at_a_low_rate(sweep_of, name):
    sweep = sweep_of()
    kind = next(kind for kind in kinds_of(sweep) if kind.name == name)
    plans = [sweep.plan(kind.seed_near(0, turn)) for turn in range(15)]
    assert max(event.stop_ms - event.start_ms for plan in plans for event in plan.faults) > 120_000
    assert all(plan.faults and len(plan.ops) < 300 for plan in plans)


def test_one_node_survives_all_kills_if_a_total_outage_needs_an_operator(sweep_of):
    line = "total_outage_needs_operator = True"
    plan = sweep_of(LEADS, line, faults=["kill", "power-loss", "failpoint"], time_limit_s=100).plan(0)
    kills = [event for event in plan.faults if isinstance(event.fault, Kill | PowerLoss)]
    assert (
        len({node for event in kills for node in (*event.fault.nodes, *(event.targets or plan.nodes))}) == 4
    )
    assert max(len(event.fault.nodes) for event in kills) == 4
    with pytest.raises(ConfigError, match="recover_from_total_outage"):
        sweep_of(LEADS, line, faults=["kill-all"]).plan(0)


def test_default_faults_that_seeds_replace_are_not_required(sweep_of):
    sweep = sweep_of("persists_data = False")
    assert Required.of(sweep.config, sweep.explicit).faults == ()


@pytest.mark.parametrize(
    ("name", "failed", "is_quoted"),
    [
        ("restart", "linearizable", True),
        ("restart", "recovery", False),
        ("lagging-follower", "recovery", True),
        ("isolated-leader", "logs", False),
        ("long-partition", "eventual-set", False),
    ],
)
def test_a_rule_is_quoted_only_if_it_fits_the_failure(name, failed, is_quoted):
    tally = Tally()
    tally.add(Result(0, "invalid", f"{failed}: anomaly (db)", broken=(failed,), basic_check=name))
    assert (run_table.ROWS[name].rule in tally.checklist.entry(name).text()) == is_quoted


@pytest.mark.parametrize(
    ("lines", "names"),
    [
        ([*CHANGES], {"replaced-node", "member-changes", "joins"}),
        ([TRANSFERS], {"transfers", "failed-transfer"}),
        ([*CHANGES, "inapplicable_faults = {'membership': 'it is static'}"], set()),
        # Released adapters may use these names for something else.
        ([*CHANGES, "def add_member(self, node): ...", "def transfer_leadership(self, db, key): ..."], set()),
        ([*CHANGES, "voters = 3"], set()),
    ],
)
def test_the_methods_for_members_add_their_kinds_of_run(sweep_of, lines, names):
    before, after = ({kind.name for kind in kinds_of(sweep_of(LEADS, *more))} for more in ([], lines))
    assert after - before == names


@pytest.mark.parametrize(
    ("line", "changes"),
    [
        ("", {"remove"}),
        ("def start_empty(self, node): ...", {"remove", "replace"}),
        ("removed_node_needs_wipe = True", {"replace"}),
        (TRANSFERS, {"remove", "transfer"}),
    ],
)
def test_only_the_changes_that_the_adapter_supports_are_drawn(sweep_of, line, changes):
    plan = sweep_of(LEADS, *CHANGES, line, faults=["membership"], time_limit_s=200, rate_hz=1).plan(0)
    assert {event.fault.change for event in plan.faults} == changes


@pytest.mark.parametrize(
    ("lines", "options", "nodes"),
    [
        ([LEADS], {}, 3),
        ([LEADS], {"nodes": 5}, 5),
        ([LEADS], {"faults": ["kill"]}, 5),
        ([LEADS], {"cluster": "docker"}, 5),
        ([LEADS, "node_count = 4"], {}, 4),
        ([], {}, 5),
    ],
)
def test_failpoints_hit_three_replicas_unless_the_size_may_matter(sweep_of, lines, options, nodes):
    sweep = sweep_of(*lines, **options)
    kinds = [kind for kind in kinds_of(sweep) if kind.group == "storage" and kind.share]
    assert {sweep.config_of(kind.offsets[0]).nodes for kind in kinds} == {nodes}


@pytest.mark.parametrize(
    ("line", "options", "follows"),
    [
        ("", {}, True),
        ("", {"cluster": "docker"}, True),
        ("", {"workload": "set"}, False),
        ("", {"ops_per_key": 50}, False),
        ("", {"workload_options": {"follow": False}}, False),
        ("", {"workload_options": {"readers": 20}}, False),
        ("is_eventually_consistent = True", {}, False),
    ],
)
def test_replication_runs_follow_acknowledgements_unless_the_keys_are_planned(
    sweep_of, line, options, follows
):
    assert sweep_of(LEADS, line, **options).plan(0).follows_acknowledgements == follows


@pytest.mark.parametrize(
    ("cluster", "seeds", "order"),
    [
        ("virtual", 4, "ccccc012cc3"),
        ("virtual", 1, "ccccc0cc"),
        ("virtual", 0, "ccccccc"),
        ("local", 2, "ccccccc01"),
    ],
)
def test_the_first_seeds_come_between_the_basic_checks(sweep_of, monkeypatch, cluster, seeds, order):
    monkeypatch.setattr(Prepared, "basic_checks", lambda _self: dict.fromkeys(ALL, ""))

    def work(task):
        return Result(task.seed, "valid", basic_check=task.basic_check)

    results = Campaign(Task(sweep_of(LEADS, cluster=cluster), 0)).run(range(seeds), work=work)
    assert "".join("c" if result.basic_check else str(result.seed) for result in results) == order


def test_the_last_basic_checks_run_although_no_further_seed_fits_the_budget(sweep_of, monkeypatch):
    monkeypatch.setattr(Prepared, "basic_checks", lambda _self: dict.fromkeys(ALL, ""))
    monkeypatch.setattr(TimeBudget, "seconds_of", lambda _self, task: 0 if task.basic_check else 7200)
    monkeypatch.setattr(TimeBudget, "left_s", 1)
    results = Campaign(Task(sweep_of(LEADS, time_limit_s=9), 0), until_s=10).run(
        range(9), work=lambda task: Result(task.seed, "valid", basic_check=task.basic_check)
    )
    assert "".join("c" if result.basic_check else str(result.seed) for result in results) == "ccccc0cc"


def test_a_virtual_sweep_opens_with_replication_and_has_each_such_kind_in_its_first_pass(sweep_of):
    kinds = [kind for kind in sweep_of(LEADS).kinds() if kind.group == "replication"]
    assert {0, 1, 2} <= {seed for kind in kinds for seed in kind.offsets}
    assert max(kind.offsets[0] for kind in kinds) < 16


@pytest.mark.parametrize(("lines", "is_long"), [((), True), ((LEADS,), False)])
def test_on_real_time_only_a_leaderless_system_gets_a_partition_of_minutes(sweep_of, lines, is_long):
    (cut,) = sweep_of(*lines, cluster="local").for_basic_check("long-partition", 0).plan(0).faults
    assert (cut.stop_ms - cut.start_ms > 90_000) == is_long


@pytest.mark.parametrize("cluster", ["virtual", "local"])
@pytest.mark.parametrize("lines", [[], [TRANSFERS], [*CHANGES], [*CHANGES, TRANSFERS]])
def test_members_snapshots_and_transfers_come_within_ten_seeds(sweep_of, lines, cluster):
    kinds = kinds_of(sweep_of(LEADS, *lines, cluster=cluster))
    kinds = [kind for kind in kinds if kind.group is run_table.Group.MEMBERS]
    assert max(kind.offsets[0] for kind in kinds if kind.name != "joins") < 10
    assert sum(kind.share for kind in kinds) > 0.07 * len(kinds)


def test_some_snapshots_exceed_the_socket_buffers_while_clients_ask_the_receiver(sweep_of):
    sweep = sweep_of(LEADS, "takes_payloads = True")
    kind = next(kind for kind in kinds_of(sweep) if kind.name == "interrupted-snapshots")
    plan = sweep.plan(kind.offsets[1])
    assert plan.follows_acknowledgements
    assert plan.config.payload_bytes * len({op.key for op in plan.ops[:70] if not op.is_read}) > 1 << 19


@pytest.mark.parametrize("values", [[4096, 512], [8, 32, 64], [0, 1, 5]])
def test_seeds_and_their_nodes_draw_all_listed_values_and_no_other(sweep_of, values):
    sweep = sweep_of(LEADS, f"option_values = {{'limit': {values}}}", PER_NODE)
    drawn = {value for seed in range(60) for value in sweep.config_of(seed).system_options.values()}
    assert drawn == set(values)


@pytest.mark.parametrize(
    ("values", "by_step"),
    [([1000, 8, 8, 16, 32, 64], [8, 16, 32]), ([10_000, 10], [10, 10, 10]), ([0, 40], [40, 40, 40])],
)
def test_a_low_threshold_is_raised_only_to_listed_values_below_the_highest(sweep_of, values, by_step):
    config = sweep_of(LEADS, f"option_values = {{'limit': {values}}}").config
    assert [low_thresholds(system_of(config), steps)["limit"] for steps in range(3)] == by_step


PER_NODE = "per_node_options = ['limit']"


@pytest.mark.parametrize(
    ("line", "given", "differ"), [(PER_NODE, {}, True), (PER_NODE, {"limit": 3}, False), ("", {}, False)]
)
def test_nodes_get_their_own_values_if_the_adapter_allows_it(sweep_of, line, given, differ):
    start = "def start(self, node): return ['db', self.limit]"
    sweep = sweep_of(LEADS, start, "option_values = {'limit': [99, 5]}", line, system_options=given)
    counts = []
    for plan in map(sweep.plan, range(8)):
        service = system_of(plan.config).service
        counts.append(len({service.order(Node(name, "", "/d", {})).encode() for name in plan.nodes}))
        words = shlex.split(settings.rerun_command(plan.config, plan.seed))[1:]
        assert run.plan_of(cli.parser(["run"]).parse_args(words))[0] == plan
    assert (max(counts) > 1) == differ


@pytest.mark.parametrize(
    ("line", "options", "message"),
    [
        ("", {"limit@n1": 1}, "not among"),
        (PER_NODE, {"limit@n9": 1}, "names no node"),
        (PER_NODE, {"limit@n1": "x"}, "whole number"),
        ("per_node_options = 'limit'", {}, "give a list"),
    ],
)
def test_a_wrong_option_of_one_node_is_rejected(sweep_of, line, options, message):
    with pytest.raises(ConfigError, match=message):
        sweep_of(LEADS, line, system_options=options).plan(0)


@pytest.mark.parametrize(
    "fault", ["succession-held", "background-slow-syncs", "snapshot-interrupted", "membership-snapshot"]
)
@pytest.mark.parametrize("cluster", ["virtual", "local"])
def test_scripts_reach_into_the_code_after_an_event_only_under_the_tracer(sweep_of, fault, cluster):
    plan = sweep_of(LEADS, *CHANGES, cluster=cluster, faults=[fault], time_limit_s=36, rate_hz=1).plan(0)
    assert any(event.when and event.when.after for event in plan.faults) == (cluster == "virtual")


@pytest.mark.parametrize(
    ("line", "pauses"), [("", True), ("inapplicable_faults = {'pause': 'it has a watchdog'}", False)]
)
def test_votes_come_late_also_where_nodes_may_not_be_paused(sweep_of, line, pauses):
    sweep = sweep_of(LEADS, line)
    (kind,) = (kind for kind in kinds_of(sweep) if kind.name == "late-votes")
    assert not kind.why_skipped
    assert any(isinstance(event.fault, Pause) for event in sweep.plan(kind.offsets[0]).faults) == pauses


def test_an_application_gets_seeds_of_single_requests_unless_its_sweep_began_without_them(sweep_of):
    header = Header.of(sweep_of("roles = ('api', 'db')"), 0, 9, None)
    earlier = {name: value for name, value in msgspec.to_builtins(header).items() if name != "seed_order"}

    def kinds(header):
        return [header.prepared.choices(seed).kind for seed in range(3)]

    assert kinds(header) == ["full-runs", "single-requests", "crashes"]
    assert kinds(msgspec.convert(earlier, Header)) == ["full-runs", "crashes", "full-runs"]


@pytest.mark.parametrize("cluster", ["virtual", "local"])
@pytest.mark.parametrize("lines", [(), (LEADS,), (LEADS, *CHANGES)])
def test_one_of_the_first_three_seeds_has_four_nodes(sweep_of, lines, cluster):
    sweep = sweep_of(*lines, cluster=cluster)
    assert 4 in [sweep.config_of(seed).nodes for seed in range(3)]


def test_a_given_size_and_an_earlier_sweep_get_no_seed_with_four_nodes(sweep_of):
    for sweep in (sweep_of(LEADS, nodes=5), msgspec.structs.replace(sweep_of(LEADS), seed_order=1)):
        assert 4 not in [sweep.config_of(seed).nodes for seed in range(30)]


@pytest.mark.parametrize(
    ("lines", "settings", "packed"),
    [
        ((LEADS,), {}, 13),
        ((), {}, 13),
        ((LEADS,), {"nodes": 1}, 0),
        ((LEADS, "failover_s = 0"), {}, 0),
        ((LEADS, "serves_with_majority = False"), {}, 0),
        ((LEADS,), {"fault_interval_s": 20}, 0),
        ((LEADS,), {"packed_faults": False}, 0),
        ((LEADS,), {"cluster": "virtual"}, 0),
    ],
)
def test_two_thirds_of_the_seeds_on_real_time_pack_the_faults_of_a_majority(
    sweep_of, lines, settings, packed
):
    sweep = sweep_of(*lines, **{"cluster": "local", "faults": ["pause"]} | settings)
    assert sum(sweep.config_of(seed).packed_faults for seed in range(20)) == packed


def test_the_check_without_faults_gives_one_leader_hundreds_of_updates(sweep_of):
    plan = sweep_of(LEADS).for_basic_check("no-faults", 0).plan(0)
    assert sum(op.f != "read" for op in plan.ops) > 250
