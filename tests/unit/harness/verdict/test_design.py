"""A system's design is decided in one module, where a declaration wins."""

import ast
from pathlib import Path

import pytest

from splitbrain import Config, harness
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.verdict.design import design_of, guess_of
from tests.support import in_sync

RAW_SIGNS = (
    "first_leaders",
    "assumes_shards",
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
    files = [*root.glob("verdict/*.py"), *root.glob("run/*.py")]
    assert [file.name for file in files if reads_raw_signs(file)] == ["design.py"]


def design(adapter, *leaders, nodes=3):
    config = Config(cluster="virtual", system=f"{in_sync.__file__}:{adapter}", nodes=nodes, failover_s=0.5)
    facts = {"first_leaders": dict.fromkeys(leaders), "is_leaderless": len(leaders) == nodes}
    return design_of(config, RunRecord(stored_facts=facts))


@pytest.mark.parametrize(("adapter", "is_enough"), [("InSync", False), ("Promising", True)])
@pytest.mark.parametrize(("leaders", "nodes"), [(("n1", "n2"), 3), (("n1", "n2", "n3"), 3), (("n1",), 7)])
def test_only_a_promise_requires_a_majority_of_an_unusual_cluster(adapter, is_enough, leaders, nodes):
    assert design(adapter, *leaders, nodes=nodes).is_majority_enough == is_enough


@pytest.mark.parametrize(
    ("adapter", "first", "last", "unchecked"),
    [
        ("InSync", ["n1"], ["n2"], ""),
        ("InSync", ["n1"], ["n1", "n2"], "each bare majority"),
        ("InSync", ["n1", "n2"], [], "the progress of a majority"),
        ("InSync", ["n1", "n2", "n3"], [], "the progress of a majority"),
        ("Promising", ["n1", "n2"], ["n1", "n2"], ""),
        ("DeclaredShards", ["n1", "n2"], ["n1", "n2"], ""),
    ],
)
def test_a_guess_is_named_if_it_has_switched_off_a_check(adapter, first, last, unchecked):
    assert guess_of(design(adapter, *first), last).partition(" was not checked")[0] == unchecked
