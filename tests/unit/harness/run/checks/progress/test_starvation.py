"""Only direct evidence puts a symptom down to the machine. n1 leads three nodes, of which any two must serve."""

from dataclasses import replace

import pytest

from splitbrain.harness.search.subjects.cluster import summarize
from splitbrain.harness.store.cpu_usage import CLIENTS, HARNESS, CpuSample, CpuUsage
from splitbrain.harness.store.facts import Recovery
from tests.support.made_up_runs import CASES, NODES, Case, outage, sealed_run, stale_read

IDLE, STARVED, SPINNING = CpuUsage(0.01, 0.0), CpuUsage(0.02, 0.9), CpuUsage(0.3, 0.7)
ALL_STARVED = dict.fromkeys(NODES, STARVED)
STALL = CASES["liveness.stall"]  # from 20 s to 36 s, with a bound of 10 s; no poll is answered


@pytest.fixture
def judged(tmp_path):
    """Judge a case on real time. `usage` is that of each second from `from_s` to `to_s`; all else is idle."""

    def judge(case, usage, from_s=0, to_s=100):
        idle = dict.fromkeys((*NODES, CLIENTS, HARNESS), IDLE)
        samples = [
            CpuSample(at_s, at_s + 1, idle | usage if from_s <= at_s < to_s else idle) for at_s in range(100)
        ]
        case = replace(
            case, record=case.record | {"cpu_samples": samples}, settings=case.settings | {"cluster": "local"}
        )
        return summarize(sealed_run(case, tmp_path))

    return judge


@pytest.mark.parametrize(
    "usage",
    [ALL_STARVED, {"n2": STARVED, "n3": STARVED}, {"n1": STARVED}, {CLIENTS: STARVED}, {HARNESS: STARVED}],
    ids=["all nodes", "both followers", "the leader", "the clients", "the harness"],
)
def test_a_stall_is_starved_if_those_who_were_needed_waited(judged, usage):
    result = judged(STALL, usage, 20, 36)

    assert result.is_starved
    assert not result.is_failure
    assert "waited for a CPU for 90% of the time" in result.reason


@pytest.mark.parametrize(
    "usage",
    [
        pytest.param({}, id="a deadlock"),
        pytest.param({"n3": STARVED}, id="a follower that was not needed"),
        pytest.param(dict.fromkeys(NODES, SPINNING), id="a livelock"),
        pytest.param({"n1": STARVED, "n2": STARVED, "n3": SPINNING}, id="a node starves its peers"),
        pytest.param({CLIENTS: STARVED, "n1": SPINNING}, id="a node starves the clients"),
        pytest.param({CLIENTS: SPINNING}, id="busy clients"),
        pytest.param(dict.fromkeys(NODES, CpuUsage(0.02, 0.49)), id="a wait of just under half"),
        pytest.param(dict.fromkeys(NODES, CpuUsage(0.101, 0.89)), id="just over a tenth of a core"),
    ],
)
def test_any_other_measured_stall_fails_although_no_poll_was_answered(judged, usage):
    assert judged(STALL, usage).broken == ("liveness",)


def test_starvation_at_another_time_excuses_nothing(judged):
    assert judged(STALL, ALL_STARVED, 0, 22).broken == ("liveness",)


def test_a_stall_that_outlasts_the_starvation_by_its_bound_fails(judged):
    case = Case(completion=outage(20, 60), settings={"time_limit_s": 70})

    assert judged(case, ALL_STARVED, 20, 52).is_starved
    assert judged(case, ALL_STARVED, 20, 46).broken == ("liveness",)


def test_a_starved_stall_does_not_hide_a_later_one(judged):
    def two_outages(at_s, f):
        return outage(10, 26)(at_s, f) or outage(40, 56)(at_s, f)

    result = judged(Case(completion=two_outages, settings={"time_limit_s": 60}), ALL_STARVED, 10, 26)

    assert result.broken == ("liveness",)
    assert "from 40.0 s" in result.reason


@pytest.mark.parametrize("usage", [{"n2": None}, {CLIENTS: None}, {"n1": None, CLIENTS: STARVED}])
def test_a_stall_that_was_not_measured_stays_unconfirmed(judged, usage):
    assert judged(STALL, usage).code == "unconfirmed-stall"


def test_a_starved_run_with_another_failure_has_failed(judged):
    case = replace(STALL, completion=lambda at_s, f: stale_read(at_s, f) or STALL.completion(at_s, f))

    assert judged(case, ALL_STARVED).broken == ("linearizable",)


def test_starvation_does_not_hide_another_reason_for_unknown(judged):
    damaged = CASES["decoding"].completion
    case = replace(STALL, completion=lambda at_s, f: damaged(at_s, f) or STALL.completion(at_s, f))

    assert judged(case, ALL_STARVED).code == "undecodable-value"


@pytest.mark.parametrize(("name", "code"), [("stats", "no-success"), ("availability", "unavailable")])
def test_too_few_operations(judged, name, code):
    starved = judged(CASES[name], ALL_STARVED)

    assert starved.is_starved
    assert not starved.is_thin
    assert judged(CASES[name], {"n3": STARVED}).code == code


def test_the_phase_of_liveness(judged):
    assert judged(CASES["liveness.phase"], {"n2": STARVED}, 8, 9).is_starved
    assert judged(CASES["liveness.phase"], {"n3": STARVED}, 8, 9).broken == ("liveness",)


@pytest.mark.parametrize(
    ("recovery", "needed", "other"),
    [
        (Recovery(5, {"n2": "not ready"}, ready_wait_s=(8, 13)), "n2", "n1"),
        (Recovery(5, {}, read_error="timeout", read_wait_s=(8, 13)), "n1", "n3"),
        (Recovery(5, {}, write_error="timeout", write_wait_s=(8, 13)), "n1", "n3"),
    ],
)
def test_a_slow_recovery(judged, recovery, needed, other):
    case = Case({"recovery": recovery})

    assert judged(case, {needed: STARVED}, 8, 13).is_starved
    assert judged(case, {needed: STARVED}, 0, 9).broken == ("recovery",)
    assert judged(case, {other: STARVED}).broken == ("recovery",)


def test_a_starved_node_does_not_excuse_the_reads_of_the_others(judged):
    recovery = Recovery(
        5, {"n3": "not ready"}, read_error="timeout", ready_wait_s=(8, 13), read_wait_s=(13, 18)
    )

    assert judged(Case({"recovery": recovery}), {"n3": STARVED}).broken == ("recovery",)


def test_a_starved_recovery_does_not_excuse_the_stall_before_it(judged):
    recovery = Recovery(5, {}, write_error="no leader", write_wait_s=(40, 45))
    case = Case({"recovery": recovery}, {"time_limit_s": 40}, completion=outage(20, 40))

    assert judged(case, ALL_STARVED, 40, 45).broken == ("liveness",)
