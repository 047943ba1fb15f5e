"""A seed is a script under a background, and each pair of script, background and option value comes up early."""

import itertools
from collections import Counter

import pytest

from splitbrain.harness.definition.plan import draw, pairs
from splitbrain.harness.definition.plan.run_table import BACKGROUNDS, ROWS, background_in
from splitbrain.harness.store.results import StoredSettings
from splitbrain.nemesis.plan.faults import Disk, Membership, Partition
from splitbrain.nemesis.plan.impacts import resolve
from tests.support import sweep_adapters
from tests.support.sweep_adapters import any_machine

ALL = {background.name for background in BACKGROUNDS} - {"none"}
PARTITIONS = {"absence", "partial-partition"}


class WithSwitch(sweep_adapters.Complete):
    pre_vote = True
    option_values = {"threshold": (0, 10, 100), "pre_vote": (True, True, True, False)}  # noqa: RUF012


class Fragile(sweep_adapters.WithLeader):
    total_outage_needs_operator = True


class Diskless(sweep_adapters.WithLeader):
    inapplicable_faults = {"disk": "its data is in a remote store"}  # noqa: RUF012


@pytest.fixture(autouse=True)
def machine():
    with any_machine():
        yield


def sweep_of(name, cluster="virtual", **options):
    own = {"system": f"{__file__}:{name}"} if name in globals() else {}
    return sweep_adapters.sweep_of(name, cluster, **own, **options)


def plan_of(*faults, seed=0, nodes=5, system="Complete"):
    config = sweep_of(system).config
    return draw(config.replace(faults=faults, nodes=nodes, time_limit_s=18, rate_hz=1), seed)


def test_values_keep_their_weights_and_all_pairs_come_early():
    run = (("a", (0, 1, 2)), ("b", (0, 0, 0, 1)), ("c", (0, 1)))
    runs = pairs.dealt(tuple((("script", (number % 4,)), *run) for number in range(240)))
    assert Counter(values["b"] for values in runs)[1] == pytest.approx(60, abs=2)
    sizes = {"script": 4, "a": 3, "b": 2, "c": 2}
    for one, other in itertools.combinations(sizes, 2):
        assert len({(values[one], values[other]) for values in runs[:16]}) == sizes[one] * sizes[other]


@pytest.mark.parametrize(
    ("name", "options", "expected"),
    [
        ("Complete", {}, ALL),
        ("Complete", {"cluster": "local"}, {*PARTITIONS, "removal"}),
        ("Complete", {"faults": ["kill", "partition"]}, set()),
        ("WithLeader", {}, {*PARTITIONS, "slow-syncs"}),
        ("Diskless", {}, PARTITIONS),
        ("Fragile", {}, {"slow-syncs"}),
        ("Leaderless", {}, {"slow-syncs"}),
        ("Single", {}, set()),
    ],
)
def test_a_sweep_has_the_backgrounds_that_its_system_must_bear(name, options, expected):
    sweep = sweep_of(name, **options)
    backgrounds = [background_in(sweep.config_of(seed)) for seed in range(20)]
    assert set(backgrounds) - {""} == expected
    assert not any(backgrounds[:3])


@pytest.mark.integration
def test_each_script_soon_meets_each_background_and_each_value():
    sweep = sweep_of("WithSwitch")
    seeds = [choices for choices in map(sweep.choices, range(300)) if ROWS[choices.kind].has_backgrounds]
    scripts = {choices.kind for choices in seeds} - {"leases"}  # that has only one seed in 54
    met = {(choices.kind, background_in(choices.config)) for choices in seeds}
    assert met >= set(itertools.product(scripts, ("", *ALL)))
    values = [(choices, choices.config.system_options["pre_vote"]) for choices in seeds[:55]]
    for script in scripts:  # the rare value has a quarter of the weight
        turns = [choices for choices in seeds if choices.kind == script]
        assert not all(choices.config.system_options["pre_vote"] for choices in turns[:5]), script
    assert {background_in(choices.config) for choices, pre_vote in values if not pre_vote} == {"", *ALL}
    assert 0.25 < sum(not background_in(choices.config) for choices in seeds) / len(seeds) < 0.5


def test_the_first_interrupted_snapshots_have_no_background():
    sweep = sweep_of("Complete")
    seeds = [choices for choices in map(sweep.choices, range(27)) if choices.kind == "interrupted-snapshots"]
    assert [bool(background_in(choices.config)) for choices in seeds] == [False, True]


def test_the_size_that_the_user_gave_is_kept_under_each_background():
    sweep = sweep_of("Complete", nodes=3)
    assert {len(sweep.plan(seed).nodes) for seed in range(10)} == {3}


@pytest.mark.parametrize("script", ["succession", "partition-moving"])
@pytest.mark.parametrize("background", ["background-absence", "background-removal"])
def test_a_cut_beside_an_absent_node_leaves_a_majority(script, background):
    faults = plan_of(script, background).faults
    (absent,) = {node for event in faults if event.kind == background for node in event.fault.nodes}
    cuts = [event.fault for event in faults if event.kind == script and isinstance(event.fault, Partition)]
    assert {len(cut.nodes) for cut in cuts} == {1}
    assert all(absent not in cut.nodes for cut in cuts)


def test_a_node_is_removed_while_it_is_away():
    cut, removal, *_ = plan_of("background-removal").faults
    assert isinstance(removal.fault, Membership)
    assert cut.start_ms < removal.start_ms < cut.stop_ms


def test_one_disk_is_slow_at_a_time_and_some_syncs_outlast_a_failover():
    slow = [event for event in plan_of("background-slow-syncs").faults if isinstance(event.fault, Disk)]
    assert all(one.stop_ms < later.start_ms for one, later in itertools.pairwise(slow))
    assert {event.fault.aim for event in slow} == {"leader", "named"}
    assert max(event.fault.sync_delay_ms for event in slow) > 500


@pytest.mark.parametrize(("system", "hands_over"), [("Complete", True), ("WithLeader", False)])
def test_a_slow_leader_is_asked_to_hand_over_if_it_can(system, hands_over):
    events = plan_of("background-slow-syncs", system=system).faults
    turns = [event for event in events if isinstance(event.fault, Disk) and event.fault.aim == "leader"]
    transfers = [event for event in events if isinstance(event.fault, Membership)]
    assert turns
    assert len(transfers) == len(turns) * hands_over
    for turn, transfer in zip(turns, transfers, strict=False):
        assert turn.start_ms < transfer.start_ms < turn.stop_ms


@pytest.mark.parametrize(
    ("nodes", "shapes"), [(3, {"custom", "bridge"}), (5, {"custom", "bridge", "majorities-ring"})]
)
def test_a_partial_partition_leaves_a_node_that_reaches_a_majority(nodes, shapes):
    plans = [plan_of("background-partial-partition", seed=seed, nodes=nodes) for seed in range(6)]
    cuts = [event.fault for plan in plans for event in plan.faults]
    assert {cut.topology for cut in cuts} == shapes
    names = plans[0].nodes
    for cut in cuts:
        blocked = resolve(cut, names).rules.links
        reached = [
            sum((one, other) not in blocked and (other, one) not in blocked for other in names)
            for one in names
        ]
        assert min(reached) > 1
        assert max(reached) > nodes // 2


def test_the_report_names_the_background():
    settings = StoredSettings(
        "leases", 1, 1, {}, background_in(plan_of("succession", "background-absence").config)
    )
    assert settings.lines()[0] == "kind of run: leases, under the background fault absence"
