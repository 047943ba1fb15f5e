"""The roles of nodes, in timelines and in shrinking."""

from types import SimpleNamespace

import pytest

from splitbrain.checkers import Op
from splitbrain.harness.report.timeline.roles import NodeRoles, Role, events_to_show
from splitbrain.harness.search.shrink.attempt import Attempt
from splitbrain.harness.store import files, node_events
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.node_events import NodeEvent

EVENTS = [
    NodeEvent(-1, "n3", "started"),
    NodeEvent(0, "n1", "leader"),
    NodeEvent(3, "n2", "leader", {"is_polled": True}),
    NodeEvent(6, "n1", "follower"),
]
CUT = {"event": "cut", "description": ""}
FAULTS = [(2, "start-partition", CUT | {"grudge": {"n2": ["n1"], "n3": ["n1"]}}), (5, "stop-partition", CUT)]


def history_with_read(node, at_s):
    faults = [(time_s, f, value) for time_s, f, value in FAULTS if time_s < at_s]
    ops = [
        Op(n, time_s * 10**9, "nemesis", "info", f, value=value)
        for n, (time_s, f, value) in enumerate(faults)
    ]
    return [*ops, Op(len(ops), round(at_s * 1e9), 0, "ok", "read", node=node)]


@pytest.mark.parametrize(
    ("node", "at_s", "text"),
    [
        ("n1", 1, "was the leader"),
        ("n2", 2.9, ""),
        ("n2", 4, "was the leader"),
        ("n3", 4, "did not lead"),
        ("n1", 4, "was cut off and still claimed to lead"),
        ("n1", 5.5, "still claimed to lead"),
        ("n1", 7, "did not lead"),
    ],
)
def test_a_node_has_the_role_of_that_moment(node, at_s, text):
    ops = history_with_read(node, at_s)
    assert NodeRoles(ops, EVENTS).describe(ops[-1]) == text


POLLED = [
    NodeEvent(-1, "n3", "started"),
    *(
        NodeEvent(at_s, node, "leader", {"term": term, "is_polled": True})
        for at_s, node, term in ((0, "n1", 2), (3, "n2", 2), (3.5, "n2", 3))
    ),
]


@pytest.mark.parametrize(
    ("node", "text"),
    [
        ("n1", "was cut off and led at the last poll"),
        ("n2", "led at the last poll"),
        ("n3", "was not seen as leader"),
    ],
)
def test_a_polled_role_is_only_what_was_seen(node, text):
    ops = history_with_read(node, 4)
    assert NodeRoles(ops, POLLED).describe(ops[-1]) == text


@pytest.mark.parametrize(("is_unique", "terms"), [(True, [2, 2, 3]), (False, [None, None])])
def test_a_polled_term_is_shown_only_if_terms_are_unique(tmp_path, monkeypatch, is_unique, terms):
    results = SimpleNamespace(design={"has_unique_terms": is_unique})
    monkeypatch.setattr("splitbrain.harness.report.timeline.roles.read_results", lambda _: results)
    (tmp_path / files.EVENTS).parent.mkdir()
    (tmp_path / files.EVENTS).write_bytes(node_events.encode(POLLED))
    assert [period.term for period in node_events.leaderships(events_to_show(tmp_path))] == terms


@pytest.mark.parametrize(("node", "is_kept"), [("n1", True), ("n2", False), ("n3", False)])
def test_a_smaller_plan_must_keep_the_role(node, is_kept):
    failure = Failure("k", 1, 0, "register", "stale read")
    attempt = Attempt(history_with_read(node, 4), (failure,), SimpleNamespace(events=EVENTS))
    assert (attempt.with_only(failure, Role.OLD_LEADER) is not None) == is_kept


@pytest.mark.integration
def test_every_report_of_a_failure_has_the_same_timeline(cli, tmp_path, inline_workers, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.search.nightly.examination.SHRINK_S_MAX", 0)
    monkeypatch.setattr("splitbrain.harness.search.nightly.night._NightRunner._run_trials", lambda *_: None)
    (tmp_path / "splitbrain.toml").write_text(
        'runs = 3\n[suites.s]\nbug = "stale-read"\nworkload = "register"\nvia = "own"\nkeys = 1\nrate_hz = 100\n'
        'faults = ["partition-leader"]\nsystem_options = { check_quorum = false, follower_reads = false }\n'
    )
    findings = cli("nightly", "--seed", 1, "--json", cwd=tmp_path).json["findings"]
    found = next(finding for finding in findings if "stale read" in finding["signature"])
    terminal = cli("replay", found["run_dir"], cwd=tmp_path).stdout.splitlines()
    rows = [
        line.partition("   <==")[0].replace("->", "-&gt;")
        for line in terminal
        if "(via" in line or "inject:" in line
    ]
    assert "which was cut off and still claimed to lead" in rows[-1]
    for name in (
        "nightly/summary.md",
        "nightly/junit.xml",
        f"{found['directory']}/story.txt",
        f"{found['run_dir']}/report.txt",
    ):
        text = (tmp_path / name).read_text().replace("->", "-&gt;")
        assert [row for row in rows if row not in text] == [], name
