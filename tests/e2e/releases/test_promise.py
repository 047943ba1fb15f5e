"""A program that follows the manual of the last release keeps working, or the changelog has its upgrade step."""

import fnmatch
import shutil
import subprocess
import sys

import pytest

from splitbrain import checkers
from tests.support.comparison.versions import RELEASE, ROOT
from tests.support.reference.shown_names import shown_names

RELEASED = ROOT / "tests/released" / RELEASE
#: The deliberate breaks: patterns of the names that are gone, under the words of their upgrade step.
BREAKS = {
    "`shrink --budget-s` is now `--budget`": ["command shrink --budget-s"],
    "`unfelt` to `inapplicable_faults`": ["splitbrain.System.unfelt"],
    "`calls_kernel` to `bypasses_libc`": ["splitbrain.System.calls_kernel"],
    "`look_timeout_s` to `status_timeout_s`": ["splitbrain.System.look_timeout_s"],
    "Remove `--assume-fixed-primary`": [
        "setting *assume?fixed?primary",
        "splitbrain.Config.assume_fixed_primary",
    ],
    "`api.md` no longer lists": [
        f"splitbrain.{owner}.{member}"
        for owner, members in {
            "Budget": "before_reading seconds_left started*",
            "Config": "cluster_kind compose_files covered_sites has_* is_scenario repeat*",
            "Plan": "*_* disk profile reseed revision",
            "Ran": "broken_at checks crashed_at_us injections late model orders record with_checks*",
            "Sim": "capture claims conditions expected_crashes programs",
            "Verdict": "anomaly_names at core failing_index further has_disagreement named_anomalies with_unchecked*",
        }.items()
        for member in members.split()
    ]
    + ["strategies.*(draw)"],
}


def test_the_manual_still_shows_each_name():
    """Other tests keep the reference pages true."""
    gone = set((RELEASED / "manual.txt").read_text().splitlines()) - shown_names(ROOT / "docs")
    for step, patterns in BREAKS.items():
        assert step in (ROOT / "CHANGELOG.md").read_text()
        for pattern in patterns:
            assert fnmatch.filter(gone, pattern), f"{pattern} is no break"
            gone -= set(fnmatch.filter(gone, pattern))
    assert gone == set()


def test_the_other_names_of_the_guides():
    assert checkers.values.TRUE != 1
    assert checkers.values.FALSE != 0
    assert callable(checkers.linearizations)
    assert issubclass(checkers.WeakPassWarning, Warning)


def commands():
    for line in (RELEASED / "programs/commands.txt").read_text().splitlines():
        tier = pytest.mark.system if "myredis" in line else pytest.mark.integration
        yield pytest.param(int(line.split()[0]), line.split()[1:], marks=tier, id=line)


@pytest.mark.parametrize(("code", "command"), list(commands()))
def test_a_program_of_the_manual(cli, tmp_path, request, code, command):
    shutil.copytree(RELEASED / "programs", tmp_path, dirs_exist_ok=True)
    program, *arguments = command
    if "virtual" in arguments:
        request.getfixturevalue("host_tracer")
        if not shutil.which("redis-server"):
            pytest.skip("no Redis; on Debian: apt-get install redis-server")
    if program == "splitbrain":
        done = cli(*arguments, cwd=tmp_path)
    else:
        done = subprocess.run(
            [sys.executable, *arguments], cwd=tmp_path, capture_output=True, text=True, check=False
        )
    assert done.returncode == code, done.stdout + done.stderr
