"""Where two features meet, no faulty server passes, and a correct one passes if the last release passed it."""

import json

import pytest

from tests.support.comparison.versions import RELEASE, MissingCommit, source_of
from tests.support.matrix.cases import FACTORS, POWER_LOSS, Case, Project, covering_cases

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]
SEED = 1


def pytest_generate_tests(metafunc):
    if metafunc.function is not test_a_pair_of_features:
        return
    # `make test-integration` takes the first case of each bug that is no night: a red night spends its whole budget.
    unsampled, parameters = set(FACTORS["bug"]), []
    for seed, case in enumerate(covering_cases(SEED)):
        marks = [pytest.mark.long]
        if case.bug in unsampled and (case.command != "nightly" or case.bug == "none"):
            unsampled.remove(case.bug)
            marks = []
        parameters.append(pytest.param(case, seed, id=str(case), marks=marks))
    metafunc.parametrize(("case", "seed"), parameters)


def release(commit):
    try:
        return source_of(commit)
    except MissingCommit as error:
        pytest.skip(str(error))


def is_green_without_a_seed(case, done):
    return (
        case.command == "nightly"
        and done.returncode == 0
        and json.loads(done.stdout)["suites"][0]["runs"] == 0
    )


def test_a_pair_of_features(case, seed, tmp_path):
    done = Project(case, tmp_path / "now").test(seed)
    output = done.stdout + done.stderr
    assert done.returncode in (0, 1, 2, 254), output
    assert not is_green_without_a_seed(case, done), output
    if case.bug != "none":
        assert done.returncode != 0, output
    elif done.returncode != 0:
        assert done.returncode != 1, output
        earlier = Project(case, tmp_path / "earlier", release(RELEASE)).test(seed)
        assert "Traceback" not in earlier.stderr, earlier.stderr
        assert earlier.returncode != 0, output


@pytest.mark.long
@pytest.mark.parametrize(
    "case",
    [
        Case("ageing", command="sweep --as-stated", budget="1ms", faults="pause"),
        Case("none", command="nightly", budget="1ms", declaration=POWER_LOSS),
        Case("detached", workload="queue", command="run", nodes=3),
        Case("detached", command="run", nodes=3, driver="DiscoversPrimary"),
        Case("detached", command="run", nodes=3, driver="HasClientRoles"),
        Case("stale+freeze", workload="counter", command="sweep --as-stated", faults="pause", accepts=True),
        Case("stale+late-sync", declaration=POWER_LOSS, accepts=True),
    ],
    ids=str,
)
def test_the_matrix_shows_a_false_pass_of_0_10_0(case, tmp_path):
    done = Project(case, tmp_path / "earlier", release("1cfa17a6")).test(SEED)
    assert done.returncode == 0, done.stdout + done.stderr
    assert case.bug != "none" or is_green_without_a_seed(case, done)
