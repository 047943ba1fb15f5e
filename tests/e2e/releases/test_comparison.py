"""A sample of `make compare`: no verdict is wrong, and each question has a right answer."""

from collections import Counter

import pytest

from tests.support.comparison import __main__ as comparison
from tests.support.comparison.__main__ import compare, parser, results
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
def test_no_verdict_is_wrong(tmp_path):
    found = sample(tmp_path, "--histories=120 --runs=4")
    assert [str(result) for result in found if result.kind in (comparison.WRONG, comparison.DEAD_END)] == []
    kinds = Counter(result.kind for result in found)  # most drawn logs have a column that needs a question
    assert kinds[comparison.RIGHT] > 50
    assert kinds[comparison.RIGHT] + kinds[comparison.ANSWERED] + kinds[comparison.NEWLY_ANSWERED] > 110


class Scripted:
    """A version whose outcome depends only on the last word of a command."""

    def __init__(self, name, outcome, answers=()):
        self.name, self.outcome, self.answers = name, outcome, dict(answers)

    def run(self, arguments, folder):
        return Outcome(*self.answers.get(arguments[-1], self.outcome))


ASKS = (254, 0.1, "give --field absent=E17, or --assume harmless-errors.")
ASKS_AGAIN = (254, 0.1, "pass --initial '{\"x\": 1}'")


@pytest.mark.parametrize(
    ("truth", "command", "now", "answers", "earlier", "kind"),
    [
        (CORRECT, "check", (0, 0.1), {}, (1, 0.1), comparison.RIGHT),
        (CORRECT, "run", (1, 0.1), {}, (1, 0.1), comparison.WRONG),
        (FAULTY, "check", (0, 0.1), {}, (1, 0.1), comparison.WRONG),
        (UNREPLICATED, "run", (0, 0.1), {}, (2, 0.1), comparison.WRONG),
        (CORRECT, "check", (2, 0.1), {}, (0, 0.1), comparison.NEWLY_UNDECIDED),
        (FAULTY, "check", (2, 0.1), {}, (0, 0.1), comparison.UNDECIDED),
        (CORRECT, "check", ASKS, {"harmless-errors": (0, 0.1)}, (0, 0.1), comparison.NEWLY_ANSWERED),
        (FAULTY, "check", ASKS, {"absent=E17": (1, 0.1)}, ASKS, comparison.ANSWERED),
        (FAULTY, "check", ASKS, {"absent=E17": ASKS_AGAIN, '{"x": 1}': (1, 0.1)}, ASKS, comparison.ANSWERED),
        (FAULTY, "check", ASKS, {"absent=E17": (0, 0.1)}, ASKS, comparison.DEAD_END),
        (CORRECT, "check", (254, 0.1, "no advice"), {}, (0, 0.1), comparison.DEAD_END),
        (CORRECT, "check", (0, 9), {}, (0, 2), comparison.SLOWER),
        (CORRECT, "check", (0, 9), {}, (254, 2), comparison.RIGHT),
        (CORRECT, "check", (0, 0.1), {}, (0, 0.01), comparison.RIGHT),
        (CORRECT, "run", (0, 9), {}, (0, 1), comparison.RIGHT),
    ],
)
def test_the_truth_decides_what_is_listed(tmp_path, truth, command, now, answers, earlier, kind):
    (tmp_path / "input").mkdir()
    drawn = Input([command], truth, "an input")
    result = compare(drawn, tmp_path, Scripted("now", now, answers), Scripted("release", earlier))
    assert result.kind == kind
    assert str(result).endswith(f"/input && splitbrain {command}")
