"""The name of a scripted fault means that script, with any timing and in any composition."""

from random import Random

import pytest

from splitbrain.harness.definition import plan
from splitbrain.harness.definition.config import Config, Resolved
from splitbrain.harness.definition.config.model import ScenarioConfig
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.nemesis.plan.families import FAMILIES, family_of
from splitbrain.nemesis.plan.faults import Pause
from splitbrain.nemesis.plan.kinds import KINDS, SCRIPTS
from splitbrain.nemesis.plan.schedule import draw
from splitbrain.nemesis.plan.timing import Timing

NODES = ("n1", "n2", "n3")


def shapes(steps):
    """Only the first episode of a script is certain to fit into a run."""
    return {(type(step.fault), step.when is not None) for step in steps if step.episode <= 1}


@pytest.mark.parametrize(
    "name", [name for name, kind in KINDS.items() if kind.draw_steps and not kind.draw_script]
)
@pytest.mark.parametrize("timing", [None, Timing(1000, 1000)])
@pytest.mark.parametrize("form", ["{}", "mix({},pause)", "any({},pause)", "phases({},pause)"])
def test_the_plan_has_the_script(name, timing, form):
    events = draw([form.format(name)], NODES, 30_000, Random, timing=timing)
    script = KINDS[name].draw_steps(NODES, Random(0), 10_000, 500)
    assert shapes(event for event in events if event.kind == name) == shapes(script)


def test_all_nodes_are_killed_once_without_a_failover_time():
    assert len(draw(["basic-restart"], NODES, 20_000, Random)) == 1


def test_a_scenario_names_the_substitute():
    notes, config = [], Config(scenario=ScenarioConfig("a.py:test"), faults=("succession-late-vote", "kill"))
    prepare(Resolved(config, ("faults",)), "run", log=notes.append)
    assert ["`reorder` faults replace succession-late-vote" in note for note in notes] == [True]


@pytest.mark.parametrize("cluster", ["virtual", "local"])
def test_late_votes_need_no_pause_on_real_time(cluster):
    drawn = plan.draw(Config(cluster=cluster, faults=("succession-late-vote",)), 1)
    assert any(isinstance(event.fault, Pause) for event in drawn.faults) == (cluster == "virtual")


@pytest.mark.parametrize("name", sorted(name for name in SCRIPTS if name.startswith("basic-")))
def test_the_fault_of_a_basic_check_is_in_a_family_of_its_category(name):
    family = family_of(name)
    assert family in FAMILIES
    assert KINDS[family].category == KINDS[name].category
