"""The layout traps of CONTRIBUTING.md, watched over."""

from __future__ import annotations

import re
from pathlib import Path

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
        "install.py",  # replaces them
        "sqlite.py",  # called by simulated programs, whose clock that is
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
        if path.name in on_the_real_machine:
            continue
        source = path.read_text()
        rules = [clocks, module_dice] if re.search(r"^import random", source, re.MULTILINE) else [clocks]
        found += [
            f"{path}: {line}" for line in source.splitlines() if any(rule.search(line) for rule in rules)
        ]
    assert found == []
