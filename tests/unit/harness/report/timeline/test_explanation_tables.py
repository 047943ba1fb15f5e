"""Each invariant that the store's watcher can name has its reason in the words of a story."""

from __future__ import annotations

import re
from pathlib import Path

import splitbrain.harness.definition.drivers.raft as adapters
from splitbrain.checkers.judge.catalogue import CHECKERS
from splitbrain.harness.definition.drivers.invariants import INVARIANTS
from splitbrain.harness.report.timeline.explanation import GUARANTEES, explain
from splitbrain.harness.store.failure import Failure
from splitbrain.raft import invariants


def test_no_invariant_is_without_a_reason():
    files = [Path(invariants.__file__), *Path(adapters.__file__).parent.glob("*.py")]
    name = re.compile(r'(?:_violation\(\s*|InvariantViolation\(\s*)"([A-Z][\w-]*(?: [A-Z][\w-]*)*)(?:: |",)')
    named = {found for file in files for found in name.findall(file.read_text(encoding="utf-8"))}
    assert len(named) >= 12
    assert not named - set(INVARIANTS), "say in harness/definition/drivers/invariants.py why it must hold"


def test_the_rule_is_that_of_the_anomaly():
    failures = [
        ("set", "lost"),
        ("set", "duplicated"),
        ("set", "unexpected"),
        ("queue", "order"),
        ("watch", "order"),
        ("mine.py:Mine", "duplicated"),
    ]
    rules = {explain(Failure(None, 0, 0, check, anomaly, check), None) for check, anomaly in failures}
    assert len(rules) == len(failures)


def test_no_checker_is_without_a_promise():
    assert set(CHECKERS) <= set(GUARANTEES)
