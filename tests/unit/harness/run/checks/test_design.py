"""A system's design is decided in one module, where a declaration wins."""

import ast
import re
from pathlib import Path

import pytest

from splitbrain import Config, harness
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.run.checks.design import design_of, undeclared_shards
from splitbrain.harness.store.facts import RunRecord
from tests.support import in_sync

RAW_SIGNS = (
    "first_leaders",
    "has_several_terms",
    "serves_with_majority",
    "facts.is_leaderless",
    "claims.is_leaderless",
)


def reads_raw_signs(file):
    nodes = ast.walk(ast.parse(file.read_text(encoding="utf-8")))
    return any(isinstance(node, ast.Attribute) and ast.unparse(node).endswith(RAW_SIGNS) for node in nodes)


@pytest.mark.integration
def test_one_module_reads_the_raw_signs_of_a_design():
    root = Path(harness.__file__).parent
    files = root.glob("run/**/*.py")
    assert [file.name for file in files if reads_raw_signs(file)] == ["design.py"]


def design(adapter, *leaders, nodes=3):
    config = Config(cluster="virtual", system=f"{in_sync.__file__}:{adapter}", nodes=nodes, failover_s=0.5)
    facts = {"first_leaders": dict.fromkeys(leaders), "is_leaderless": len(leaders) == nodes}
    return design_of(system_of(config), config, RunRecord(stored_facts=facts))


@pytest.mark.parametrize(("adapter", "is_enough"), [("InSync", False), ("Promising", True)])
@pytest.mark.parametrize(("leaders", "nodes"), [(("n1", "n2"), 3), (("n1", "n2", "n3"), 3), (("n1",), 7)])
def test_only_a_promise_requires_a_majority_of_an_unusual_cluster(adapter, is_enough, leaders, nodes):
    assert design(adapter, *leaders, nodes=nodes).is_majority_enough == is_enough


@pytest.mark.parametrize(
    ("adapter", "claims", "lacking"),
    [
        ("InSync", {"n1": 3}, []),
        ("InSync", {"n1": None, "n2": None}, ["serves_with_majority"]),
        ("InSync", {"n1": 3, "n2": 3}, ["has_unique_terms", "serves_with_majority"]),
        ("Promising", {"n1": None, "n2": None}, []),
        ("DeclaredShards", {"n1": None, "n2": None}, []),
        ("DeclaredShards", {"n1": 3, "n2": 3}, []),
        ("Promising", {"n1": 3, "n2": 3}, ["has_unique_terms"]),
    ],
)
def test_several_leaders_need_declarations(adapter, claims, lacking):
    service = system_of(Config(cluster="virtual", system=f"{in_sync.__file__}:{adapter}")).service
    assert re.findall(r"`(\w+) = False`", undeclared_shards(service, claims, is_leaderless=False)) == lacking
