"""The layout traps of CONTRIBUTING.md, watched over."""

from __future__ import annotations

import re
from pathlib import Path

import grimp
import networkx as nx
import pytest

ROOT = Path(__file__).parents[3]
PACKAGES = ("raft", "checkers", "nemesis", "harness")


def test_docker_holds_no_python():
    """It would shadow the docker SDK."""
    assert list((ROOT / "docker").rglob("*.py")) == []


def test_tests_are_no_package_and_shadow_none():
    """Test modules are named by their path from the root, so only a folder directly in `tests` could shadow one."""
    assert list((ROOT / "tests").rglob("__init__.py")) == []
    assert [p for p in (ROOT / "tests").iterdir() if p.is_dir() and p.name in PACKAGES] == []


@pytest.mark.parametrize("package", ["harness/sim", "raft/core", "nemesis"])
def test_no_real_clock_and_no_unnamed_dice_where_a_seed_rules(package):
    """A leak of real time or randomness would break replay; `Random(seed)` objects are fine."""
    clocks = re.compile(
        r"time\.time\(|time\.monotonic|perf_counter|datetime\.now|os\.urandom|uuid4|Random\(\)"
    )
    module_dice = re.compile(r"[^.\w]random\.(random|choice|shuffle|randint|seed)\(")
    on_the_real_machine = {
        "sqlite.py",  # called by simulated programs, whose clock that is
        "cpython.py",  # its self-test inspects a clock method without calling it
        "nfqueue.py",
        "netns.py",
        "backend.py",
        "clock.py",
        "shim.py",
        "door.py",
        "prober.py",
        "programs.py",
        "scenario.py",
        "shells.py",
    }
    found = []
    for path in sorted((ROOT / package).rglob("*.py")):
        if path.name in on_the_real_machine or path.parent.name in ("patches", "fuse"):  # not simulated
            continue
        source = path.read_text()
        rules = [clocks, module_dice] if re.search(r"^import random", source, re.MULTILINE) else [clocks]
        found += [
            f"{path}: {line}" for line in source.splitlines() if any(rule.search(line) for rule in rules)
        ]
    assert found == []


def test_no_import_cycle_in_the_harness():
    """Imports inside functions and imports for annotations count too."""
    graph = grimp.build_graph("splitbrain", cache_dir=None)
    modules = graph.find_descendants("splitbrain.harness")
    imports = nx.DiGraph(
        (module, imported)
        for module in modules
        for imported in graph.find_modules_directly_imported_by(module)
    )
    assert len(imports) > 200
    assert [sorted(group) for group in nx.strongly_connected_components(imports) if len(group) > 1] == []


def test_no_import_by_name_hides_a_dependency_of_the_harness():
    """Only a package may import its own modules by name, as that of the commands does."""
    by_name = re.compile(r"import_module\(\s*f?\"(splitbrain[\w.]*)")
    hidden = [
        (str(path.relative_to(ROOT)), name)
        for path in sorted((ROOT / "harness").rglob("*.py"))
        for name in by_name.findall(path.read_text())
        if not name.startswith(".".join(("splitbrain", *path.parent.relative_to(ROOT).parts, "")))
    ]
    assert hidden == []
