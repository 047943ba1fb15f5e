"""Code outside the checks asks the row of a check, and does not test its name."""

import ast
from pathlib import Path

from splitbrain import harness
from splitbrain.harness.store.check_kinds import KINDS

#: These are also the names of settings, fields, workloads or kinds of fault.
AMBIGUOUS = {
    "adapter",
    "budget",
    "counter",
    "disk",
    "faults",
    "figures",
    "nodes",
    "search",
    "set",
    "test",
    "workload",
}
#: The folders of the checks themselves; and `check`, which has the verdicts of checkers and no run.
OWNERS = {"history", "adapters", "progress", "nodes", "coverage", "check"}


def compared_texts(file):
    for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Compare):
            yield from (part.value for part in ast.walk(node) if isinstance(part, ast.Constant))


def test_no_other_code_compares_the_name_of_a_check():
    root = Path(harness.__file__).parent
    found = []
    for folder in (
        "search",
        "report",
        "run/checks",
        "commands",
        "addons/maelstrom",
        "addons/asyncio/scenario",
    ):
        for file in (root / folder).rglob("*.py"):
            if file.parent.name not in OWNERS and file.name != "migrations.py":
                found += [
                    (file.name, name) for name in compared_texts(file) if name in KINDS.keys() - AMBIGUOUS
                ]
    assert found == []
