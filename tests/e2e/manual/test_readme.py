"""README.md shows what commands print: they print it. What takes a cluster is in `tests/system`."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from splitbrain.checkers.transactions.isolation import MODELS
from splitbrain.harness.definition.workloads import WORKLOADS
from tests import manual

ROOT = Path(__file__).parents[3]
README = (ROOT / "README.md").read_text()
NUMBERS = {22: "twenty-two"}


def test_how_many_there_are():
    assert f"There are {NUMBERS[len(WORKLOADS)]} workloads" in README
    assert f"any of {len(MODELS)} consistency models" in README


def test_the_headline_figures_are_those_of_the_measurements():
    checked, run = re.search(r"million operations takes ([\d.]+) CPU s.*? takes ([\d.]+) s", README).groups()
    page = (ROOT / "docs" / "measurements.md").read_text()
    assert re.search(r"\| JSON lines \|[^|]*\| ([\d.]+),", page)[1] == checked
    measured = (ROOT / "docs" / "measurements.md").read_text().partition("benchmarks/run_speed.py")[2]
    assert re.search(r"It takes\s([\d.]+) s", measured)[1] == run


@pytest.mark.integration
def test_the_first_failure_is_as_shown(cli, tmp_path):
    transcript = manual.transcripts("README.md")[0]
    result = cli(*transcript.command.split()[1:], cwd=tmp_path)
    assert result.returncode == 1
    transcript.assert_matches(result.stdout)
    in_guide = manual.transcripts("docs/reproducing.md")[0]
    assert in_guide.command == transcript.command
    in_guide.assert_matches(result.stdout)


def test_a_transcript_must_mark_its_omissions():
    output = "one\ntwo\nthree and four\n"
    manual.Transcript("", ["one", "...", "three ..."]).assert_matches(output)
    for lines in (["one", "three ..."], ["...", "three"], ["...", "two"], ["two", "...", "one", "..."]):
        with pytest.raises(AssertionError):
            manual.Transcript("", lines).assert_matches(output)
