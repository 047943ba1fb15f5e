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


#: The only files that may name a real clock or unseeded randomness.
NONDETERMINISTIC = {
    "harness/sim/kernel/cpython.py",  # its self-test inspects a clock method without calling it
    "harness/addons/asyncio/sim/patches/install.py",  # in its docstring
    # These replace the real functions.
    "harness/addons/asyncio/sim/patches/random.py",
    "harness/addons/asyncio/sim/patches/time.py",
    # These run only on real machines.
    "nemesis/linux/clock.py",
    "nemesis/linux/fork_server.py",
    "nemesis/linux/fuse/gate.py",
    "nemesis/linux/fuse/journal.py",
    "nemesis/linux/fuse/sentinel.py",
    "nemesis/linux/power.py",
    "nemesis/linux/fuse/server.py",
    "nemesis/linux/network.py",
    "nemesis/linux/nfqueue.py",
    "nemesis/linux/prober.py",
    "nemesis/linux/programs.py",
    "nemesis/linux/shells.py",
    "nemesis/linux/tree.py",
}


def is_nondeterministic(path):
    """Whether a file names a real clock or unseeded randomness."""
    code = path.read_text()
    banned = r"time\.time(_ns)?\(|time\.monotonic|perf_counter|datetime\.now|os\.urandom|uuid4|Random\(\)"
    if "import random\n" in code:
        banned += r"|[^.\w]random\.(random|choice|shuffle|randint|seed)\("
    return re.search(banned, code) is not None


def test_simulated_code_uses_no_real_clock_and_no_unseeded_randomness():
    """Either would break replay. An exemption that is no longer needed fails the test too."""
    paths = (
        path
        for package in ("harness/sim", "harness/addons/asyncio/sim", "raft/core", "nemesis")
        for path in (ROOT / package).rglob("*.py")
    )
    assert {
        path.relative_to(ROOT).as_posix() for path in paths if is_nondeterministic(path)
    } == NONDETERMINISTIC


@pytest.mark.integration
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
