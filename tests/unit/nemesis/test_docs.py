"""The pages about faults say what the code does: the destructive kinds, and every field of a plan."""

import json
import re
from pathlib import Path
from typing import get_args

import msgspec
import pytest

from splitbrain.nemesis.plan.fault_base import Aim, Aimed
from splitbrain.nemesis.plan.faults import FAULT_TYPES, GROUP_TOPOLOGIES, Change, Degrading, Topology
from splitbrain.nemesis.plan.kinds import FAULTS
from splitbrain.nemesis.plan.schedule import FaultEvent, check_plan, decode
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.target import CrashPoint, DamageKind, Distribution, EventKind

DOCS = Path(__file__).parents[3] / "docs"
PLANS = (DOCS / "fault-plans.md").read_text()
NODES = ("n1", "n2", "n3", "n4", "n5")


def cells(page, header):
    """The rows of the table that begins so, by what their first cells name."""
    table = page.partition(f"\n| {header}")[2].partition("\n\n")[0].splitlines()[2:]
    assert table, header
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in table]


def words(text):
    return re.findall(r"`([^`]+)`", text)


def fields(one, without=()):
    """As the pages have them: `name`, or `name=default`."""
    for field in msgspec.structs.fields(one):
        if field.name in without:
            continue
        if field.required:
            yield field.name
        else:
            value = (
                int(field.default) if type(field.default) is float and field.default == 1 else field.default
            )
            told = value if isinstance(value, str) and value else json.dumps(value).removesuffix(".0")
            yield f"{field.name}={told}"


def test_the_destructive_kinds_are_those_of_the_code():
    page = (DOCS / "faults.md").read_text()
    exceptions = words(page.partition("Only four kinds of fault")[2].partition(". ")[0])
    assert exceptions == [name for name, kind in FAULTS.items() if not kind.survivable]


def test_the_fields_of_faults_are_those_of_the_code():
    told = {words(name)[0]: words(own) for name, own, _ in cells(PLANS, "`fault` | fields")}
    shared = ("aim", "nodes", "direction", "is_between", "peers")
    assert told == {
        one.__struct_config__.tag: list(fields(one, shared if issubclass(one, Aimed) else ()))
        for one in FAULT_TYPES
    }
    links = re.search(r"^Link faults \(`(\w+)` to `(\w+)`", PLANS, re.MULTILINE)
    names = list(told)
    assert names[names.index(links[1]) : names.index(links[2]) + 1] == [
        one.__struct_config__.tag for one in FAULT_TYPES if issubclass(one, Degrading)
    ]


def test_the_fields_of_events_are_those_of_the_code():
    told = [name for names, _ in cells(PLANS, "field | is") for name in words(names)]
    assert sorted(told) == sorted(FaultEvent.__struct_fields__)
    assert sorted(words("".join(name for name, _ in cells(PLANS, "field of `when` | is")))) == sorted(
        fields(Trigger)
    )


def test_every_choice_is_on_the_page():
    """Topologies, those with a direction, aims, moments, distributions, points of a crash, changes, damage."""
    topologies = words("".join(name for name, _ in cells(PLANS, "topology | result")))
    assert sorted(topologies) == sorted(get_args(Topology))
    one_way = " ".join(PLANS.split()).partition("One-way partitions work with")[2].partition(".")[0]
    assert words(one_way) == list(GROUP_TOPOLOGIES)
    aims = words("".join(name for name, _ in cells(PLANS, "`aim` | targets")))
    assert sorted(aims) == sorted(get_args(Aim))
    assert sorted(words("".join(name for name, _ in cells(PLANS, "`on` | a node")))) == sorted(
        get_args(EventKind)
    )
    said = set(words(re.sub("```.*?```", "", PLANS, flags=re.DOTALL)))
    for choice in (Distribution, CrashPoint, Change, DamageKind):
        assert set(get_args(choice)) <= said


@pytest.mark.parametrize("plan", re.findall(r"```json\n(.*?)```", PLANS, re.DOTALL))
def test_the_plans_on_the_page_can_be_read(plan):
    check_plan(decode(plan, NODES), NODES)
