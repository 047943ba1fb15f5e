"""Each obvious way to assert a pass fails unless the result is valid."""

import pickle

import pytest

import splitbrain
from splitbrain.harness.search.shrink.attempt import attempt
from tests.tiers import stale_read_run


def assert_agrees(result, expected):
    is_valid = expected == "valid"
    assert (result.valid, bool(result.valid), bool(result)) == (expected, is_valid, is_valid)
    assert bool(pickle.loads(pickle.dumps(result.valid))) == is_valid
    if is_valid:
        result.assert_valid()
    else:
        with pytest.raises(AssertionError, match=r"\w"):
            result.assert_valid()


@pytest.mark.parametrize("validity", ["valid", "invalid", "unknown"])
def test_a_verdict(validity):
    assert_agrees(splitbrain.Verdict(valid=validity), validity)


@pytest.mark.parametrize(("read", "expected"), [(1, "valid"), (2, "invalid"), (None, "unknown")])
def test_a_scenario_and_its_checks(read, expected):
    async def scenario(sim):
        sim.model = "kv"
        if read is not None:
            with sim.operation("write", value=1) as operation:
                operation.done()
            with sim.operation("read") as operation:
                operation.done(read)

    ran = splitbrain.run_scenario(scenario, seed=1)
    assert_agrees(ran, expected)
    assert all(ran.checks) == all(check.valid for check in ran.checks) == bool(ran)


def test_a_run_its_checks_and_an_attempt(cli, tmp_path):
    failed = splitbrain.read_run(tmp_path / stale_read_run(cli, tmp_path)["run_dir"])
    passed = splitbrain.run(splitbrain.Config(time_limit_s=1, faults=(), seed=1), store_in=tmp_path)
    for run, expected in (failed, "invalid"), (passed, "valid"):
        for result in run, run.checks[0], attempt(run.plan), splitbrain.check(run.history):
            assert_agrees(result, expected)
    with pytest.raises(AssertionError, match="not linearizable"):
        failed.assert_valid()
