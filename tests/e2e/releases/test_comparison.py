"""A sample of `make compare`: what a release got right, this checkout gets right too. Times are not compared here."""

from collections import Counter

import pytest

from tests.support.comparison.__main__ import (
    LOST,
    NEVER_RIGHT,
    RIGHT,
    SLOWER,
    STRICTER,
    WRONG,
    compare,
    parser,
    results,
)
from tests.support.comparison.inputs import CORRECT, FAULTY, UNREPLICATED, Input
from tests.support.comparison.versions import MissingCommit, Outcome


def sample(folder, options):
    try:
        return list(
            results(parser().parse_args(["--seed=1", "--jobs=1", f"--folder={folder}", *options.split()]))
        )
    except MissingCommit as error:
        pytest.skip(str(error))


@pytest.mark.integration
@pytest.mark.usefixtures("host_tracer")
def test_no_right_verdict_of_a_release_is_lost(tmp_path):
    found = sample(tmp_path, "--histories=120 --runs=4")
    assert [str(result) for result in found if result.kind == LOST] == []
    assert Counter(result.kind for result in found)[RIGHT] > 100


@pytest.mark.long
def test_the_comparison_finds_what_0_11_0_lost(tmp_path):
    found = sample(tmp_path, "--histories=120 --runs=0 --checkout=b80663d9 --release=1cfa17a6")
    assert LOST in {result.kind for result in found}


class Constant:
    """A version that has one outcome for every command."""

    def __init__(self, name, code, cpu_s=0.1):
        self.name, self.outcome = name, Outcome(code, cpu_s)

    def run(self, arguments, folder):
        return self.outcome


@pytest.mark.parametrize(
    ("truth", "command", "now", "earlier", "kind"),
    [
        (CORRECT, "check", (0,), [(1,), (1,)], RIGHT),
        (CORRECT, "check", (2,), [(0,), (2,)], LOST),
        (CORRECT, "run", (1,), [(1,), (0,)], LOST),
        (FAULTY, "check", (254,), [(1,), (254,)], LOST),
        (UNREPLICATED, "run", (0,), [(2,), (0,)], LOST),
        (CORRECT, "check --strict", (254,), [(0,), (0,)], STRICTER),
        (FAULTY, "check --strict", (254,), [(1,), (1,)], LOST),
        (FAULTY, "check", (0,), [(0,), (2,)], WRONG),
        (FAULTY, "check", (2,), [(0,), (2,)], NEVER_RIGHT),
        (CORRECT, "check", (0, 9), [(0, 2), (0, 9)], SLOWER),
        (CORRECT, "check", (0, 9), [(254, 2), (0, 4)], RIGHT),
        (CORRECT, "check", (0, 0.1), [(0, 0.01), (0, 0.01)], RIGHT),
        (CORRECT, "run", (0, 9), [(0, 1), (0, 1)], RIGHT),
    ],
)
def test_the_truth_decides_what_is_listed(tmp_path, truth, command, now, earlier, kind):
    (tmp_path / "input").mkdir()
    releases = [Constant(f"release {number}", *outcome) for number, outcome in enumerate(earlier)]
    result = compare(Input(command.split(), truth, "an input"), tmp_path, Constant("now", *now), releases)
    assert result.kind == kind
    assert str(result).endswith(f"/input && splitbrain {command}")
