"""README.md shows what commands print: they print it. What takes a cluster is in `tests/system`."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from splitbrain.checkers.transactions.isolation import MODELS
from splitbrain.harness.workloads import WORKLOADS

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()
NUMBERS = {22: "twenty-two"}
#: How long it took, when that was, and which algorithm decided: that depends on what is compiled on this machine.
VARYING = r" in [\d.]+ s$|\d{8}T\d{6}|(?<= keys), [\w+-]+$"


def shown_after(words: str) -> list[str]:
    """The lines of the first block of text after these words."""
    assert words in README
    return README.partition(words)[2].partition("```text\n")[2].partition("```")[0].splitlines()


def test_how_many_there_are():
    assert f"There are {NUMBERS[len(WORKLOADS)]} workloads" in README
    assert f"any of {len(MODELS)} consistency models" in README


def test_the_headline_figures_are_those_of_the_measurements():
    checked, run = re.search(
        r"million reads and writes takes ([\d.]+) CPU s.*? takes ([\d.]+) s", README
    ).groups()
    page = (ROOT / "docs" / "measurements.md").read_text()
    assert re.search(r"million reads and writes of unique values takes ([\d.]+) s", page)[1] == checked
    measured = (ROOT / "docs" / "measurements.md").read_text().partition("benchmarks/run_speed.py")[2]
    assert re.search(r"It takes\s([\d.]+) s", measured)[1] == run


@pytest.mark.integration
def test_a_run_ends_as_shown(cli, monkeypatch, tmp_path):
    """All but what varies."""
    monkeypatch.chdir(tmp_path)
    result = cli("run", "--seed", "1")
    assert result.returncode == 0
    shown = [re.sub(VARYING, "", line) for line in shown_after("`make run` ends like this")]
    assert [re.sub(VARYING, "", line) for line in result.stdout.splitlines()][-len(shown) :] == shown
