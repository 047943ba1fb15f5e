"""An accepted failure is called accepted wherever it appears, and a green nightly run does not read as red."""

import re

import pytest

from splitbrain.harness.definition.config.situations import NO_FAULTS_CHECK
from splitbrain.harness.search.subjects.base import Result
from splitbrain.harness.search.sweep.checklist import Checklist


def test_a_basic_check_with_an_accepted_failure_is_not_called_failed():
    checklist = Checklist()
    checklist._why_skipped = {NO_FAULTS_CHECK: None}
    checklist.results[NO_FAULTS_CHECK] = Result(0, "valid", broken=("linearizable",))
    text = next(checklist.overview()).text
    assert text.startswith(f"1 of {len(checklist.applicable())} ran")
    assert f"accepted failure: {NO_FAULTS_CHECK}" in text
    assert "failed" not in "\n".join(checklist.lines()).lower()


@pytest.mark.integration
def test_the_screen_the_summary_and_a_replay_say_accepted(cli, tmp_path):
    suite = 'runs = 3\n[suites.s]\nbug = "stale-read"\nworkload = "register"\n'
    (tmp_path / "splitbrain.toml").write_text(suite)
    night = ("nightly", "--seed", "1", "--jobs", "1", "--budget", "5s")
    assert cli(*night, cwd=tmp_path).returncode == 1
    names = [folder.name for folder in (tmp_path / "failures").iterdir() if folder.is_dir()]
    entries = "".join(f'"{name}" = "ticket 12"\n' for name in names)
    (tmp_path / "splitbrain.toml").write_text(f"{suite}[accept]\n{entries}")

    screen = cli(*night, cwd=tmp_path).stdout
    assert re.findall("status +(.*)", screen) == ["still fails; accepted: ticket 12"] * len(names)
    assert f"VALID  No failure but {len(names)} accepted." in screen
    assert "## Accepted failures" in (tmp_path / "nightly/summary.md").read_text()
    assert "accepted in nightly runs: ticket 12" in cli("replay", f"failures/{names[0]}", cwd=tmp_path).stdout
