"""A run in which the system hardly answered is no pass, and says which faults did it."""

import pytest

from splitbrain.harness.run.checks.progress import availability
from splitbrain.harness.run.checks.spans import Span
from splitbrain.harness.store.facts import FaultRecord
from splitbrain.nemesis.plan.faults import Disk, Kill
from splitbrain.nemesis.plan.impacts import Impact
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.target import LinkRule, Ruleset

S = 1_000_000_000


def fault(name, start_s, stop_s):
    event = FaultEvent(id=name, start_ms=1, stop_ms=2, fault=Kill(aim="one", nodes=("n1",)))
    return FaultRecord(event, f"kill by {name}", started_ns=start_s * S, stopped_ns=stop_s * S)


def clients(answered_s, end_s):
    """One operation after another; each waits for the next second in which there is an answer."""
    spans, at_s = [], 0
    for answer_s in (*answered_s, end_s):
        kind = "ok" if answer_s < end_s else "info"
        spans.append(Span(len(spans), at_s * S, answer_s * S, kind))
        at_s = answer_s
    return spans


def judged(answered_s, end_s, faults=()):
    spans = clients(answered_s, end_s)
    found = availability.measure(spans, faults, end_s * S)
    return found, availability.explain_excessive_outages(
        found, availability.outages_of(spans, end_s * S), faults, end_s * S
    )


def test_one_outage_for_most_of_the_run():
    """134 of 183 s without an answer were valid."""
    found, lines = judged(
        [1, 2, 136, *range(137, 183)], 183, [fault("kill-1", 3, 130), fault("kill-2", 150, 160)]
    )
    assert found.longest_outage_s == 134
    assert "134.0 s of 183.0 s" in lines[0]
    assert ["kill-1" in line for line in lines[1:-1]] == [True], "the other one had nothing to do with it"


def test_an_outage_that_short_faults_do_not_explain_points_to_the_logs():
    _, lines = judged([1, 59], 60, [fault("kill-1", 3, 5)])
    assert lines[-1].startswith("no fault was active during at least 97% of the outage")


def test_many_outages_that_leave_an_answer_now_and_then():
    """No outage is long, and 18 operations of a minute are no test."""
    found, lines = judged(range(3, 60, 3), 60, [fault("kill-1", 0, 60)])
    assert found.share_out < 0.1
    assert found.share_out_in_all == 1
    assert "in 20 outages" in lines[0]
    assert "active during 100% of the outage" in lines[1]


@pytest.mark.parametrize(
    ("answered_s", "end_s"),
    [([n / 2 for n in range(1, 120)], 60), ([*range(1, 20), 45, *range(46, 60)], 60), ([1], 4)],
    ids=["always there", "one outage of 26 s", "too short a run to say"],
)
def test_enough(answered_s, end_s):
    assert judged(answered_s, end_s)[1] == []


@pytest.mark.parametrize(("kind", "is_advised"), [("write", True), ("read", False)])
def test_refused_writes_after_a_disk_error_get_their_own_advice(kind, is_advised):
    event = FaultEvent(id="d", start_ms=1, stop_ms=2, fault=Disk(aim="one", nodes=("n1",), sync_error=1))
    spans, faults = clients([1], 60), [FaultRecord(event, "disk", started_ns=S, stopped_ns=2 * S)]
    figures, outages = availability.measure(spans, faults, 60 * S), availability.outages_of(spans, 60 * S)
    lines = availability.explain_excessive_outages(figures, outages, faults, 60 * S, kind)
    assert ("fatal_errors" in lines[-1]) == is_advised


def test_a_delay_lasts_until_its_last_packet_arrives():
    slow = fault("latency-1", 3, 5)
    slow.impact = Impact("slow", rules=Ruleset({("n1", "n2"): LinkRule(delay_ms=50_000)}))
    _, lines = judged([1, 59], 60, [slow])
    assert "active during 90% of the outage" in lines[1]
