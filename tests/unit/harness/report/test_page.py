"""The page of a run, without a browser: what is read, kept and said. `tests/system/test_page.py` opens one."""

import base64
import hashlib
import json
import re
import shutil
import zlib
from html.parser import HTMLParser
from xml.etree import ElementTree as ET

import pytest

from splitbrain.checkers import History, Op, check_linearizable, encode_header, encode_op
from splitbrain.checkers.verdict.figures import Box, Figure
from splitbrain.harness.definition.config import Config
from splitbrain.harness.report import page
from splitbrain.harness.report.archive.packing import pack
from splitbrain.harness.report.migrations import kills_in
from splitbrain.harness.report.page import charts, evidence, nodes, operations
from splitbrain.harness.search.subjects.single_run import run
from splitbrain.harness.store.results import StoredCheck, StoredFault
from tests.support import etcd_reports
from tests.tiers import failing_plan

MS = 1_000_000


class Seen(HTMLParser):
    """The text of a page without its styles and scripts, and the tags that it has."""

    def __init__(self, text):
        super().__init__()
        self.tags, self.said = [], ""
        self.feed(text)

    def handle_starttag(self, tag, attrs):
        self.tags.append((tag, dict(attrs)))

    def handle_data(self, data):
        if self.tags[-1:] and self.tags[-1][0] not in ("style", "script"):
            self.said += data


def data_of(text):
    """What the script of a page draws."""
    return json.loads(zlib.decompress(base64.b64decode(re.search(r'id="data">"([^"]*)"', text)[1])))


def history(path, count, *, end=b""):
    """Writes one after the other, a millisecond each."""
    lines = [encode_header("register")]
    for n in range(count):
        lines += [
            encode_op(Op(2 * n, n * MS, n % 3, "invoke", "write", "x", n)),
            encode_op(Op(2 * n + 1, n * MS + 500_000, n % 3, "ok" if n % 5 else "info", "write", "x", n)),
        ]
    path.write_bytes(b"".join(lines) + end)
    return path


@pytest.fixture(scope="module")
def failed(tmp_path_factory):
    """A stale read, stored."""
    config = Config(bug="stale-read", time_limit_s=5.0, rate_hz=20.0)
    return run(failing_plan(config), store_in=tmp_path_factory.mktemp("page"))


@pytest.mark.integration
def test_the_page_says_why_without_a_script(failed):
    text = (failed.directory / "report.html").read_text()
    seen = Seen(text)
    assert "saw 6, although process" in seen.said
    assert f"splitbrain shrink {failed.directory}" in seen.said
    outside = [(tag, of) for tag, of in seen.tags if {"src", "href", "style", "onclick"} & of.keys()]
    assert {of.get("href") for _, of in outside} == {"#time"}, (
        "nothing is asked for, and no style goes against the policy"
    )
    assert "returned before the other was called" in "".join(
        ET.fromstring(re.search("<svg.*?</svg>", text)[0]).itertext()
    )


@pytest.mark.parametrize("is_packed", [False, True])
def test_a_history_that_was_changed_has_no_verdict(cli, tmp_path, is_packed):
    """The results are of the history as it was."""
    run_dir = run(
        Config(seed=1, time_limit_s=2.0, rate_hz=50.0, faults=()), store_in=tmp_path / "my runs"
    ).directory
    result = cli("report", run_dir)
    assert result.returncode == 0
    assert "No check found a violation" in (run_dir / "report.html").read_text()

    file = run_dir / "history.jsonl"
    lines = file.read_text().splitlines(keepends=True)
    at = next(n for n, line in enumerate(lines) if re.search('"ok".*"read".*"value":[0-9]', line))
    lines[at] = re.sub('"value":[0-9]+', '"value":777', lines[at])
    file.write_text("".join(lines))
    if is_packed:
        pack(run_dir)
    code, out, err = cli("report", run_dir)
    assert code == 254
    assert out == f"{run_dir / 'report.html'}\n"
    assert "it was modified after the run" in err
    assert f"`splitbrain check '{run_dir}'`" in err
    text = (run_dir / "report.html").read_text()
    assert "<h1>unknown</h1>" in text
    assert "The history was modified after it was checked" in text
    assert f"splitbrain check '{run_dir}'" in Seen(text).said
    assert "No check found a violation" not in text
    result = cli("store", "show", run_dir)
    assert result.returncode == 0
    assert "it was modified after the run" in result.stdout
    assert cli("check", run_dir).returncode == 1


def test_the_time_axis_has_all_operations_leaders_faults_and_lost_messages(failed):
    drawn = data_of((failed.directory / "report.html").read_text())
    assert len(drawn["ops"]["call"]) == failed.ops
    assert len(drawn["marked"]) == 3
    assert {kind for kind, *_ in drawn["faults"]} <= {fault.kind for fault in failed.faults}
    # The old leader still leads, for itself, when the read is answered: that is the bug.
    assert len([node for node, start, stop, _ in drawn["reigns"] if start < drawn["wrong"] < stop]) == 2
    lost = [message for message in drawn["messages"] if message[6]]
    assert lost
    assert max(sent for sent, *_ in drawn["messages"]) <= drawn["wrong"] + 10_000


@pytest.mark.integration
def test_what_nodes_did_wrong_is_told_on_the_clock_of_the_run_with_who_led(tmp_path):
    config = Config(bug="read-changes-state", time_limit_s=5.0, rate_hz=100.0)
    found = run(failing_plan(config, "invariants"), store_in=tmp_path)
    results = json.loads((found.directory / "results.json").read_text())
    seen = Seen((found.directory / "report.html").read_text())
    assert re.search(rf"Equal States: .*detected at {results['wrong_s']:.3f} s", seen.said)
    _, _, led = seen.said.partition("Leaders before the failure")
    assert re.search(r"n\dterm 1", led)


@pytest.mark.parametrize("repeats", [True, False])
def test_messages_are_of_this_run_or_there_are_none(cli, failed, tmp_path, repeats):
    """A history that the plan does not lead to any more is of another version."""
    for name in ("plan.json", "results.json", "history.jsonl"):
        (tmp_path / name).write_bytes((failed.directory / name).read_bytes())
    if not repeats:
        file = tmp_path / "history.jsonl"
        file.write_bytes(re.sub(rb'"time_ns":\d', b'"time_ns":0', file.read_bytes(), count=1))
        results = json.loads((tmp_path / "results.json").read_bytes())
        results["history_sha256"] = hashlib.sha256(file.read_bytes()).hexdigest()
        (tmp_path / "results.json").write_text(json.dumps(results))
    assert cli("report", tmp_path).returncode == 0
    assert (tmp_path / "trace.json").exists() == repeats


def test_the_page_of_a_compressed_run_is_the_same(failed, tmp_path):
    shutil.copytree(failed.directory, tmp_path / "run")
    before = page.page_of(tmp_path / "run")
    assert pack(tmp_path / "run") > 0
    assert (tmp_path / "run/history.jsonl.gz").exists()
    assert (tmp_path / "run/report.html").exists(), "a browser opens it"
    assert page.page_of(tmp_path / "run") == before


def test_of_a_long_history_the_moment_that_matters_is_kept(tmp_path, monkeypatch):
    monkeypatch.setattr(operations, "OPERATIONS_MAX", 100)
    monkeypatch.setattr(operations, "CHUNK_BYTES", 2_000)
    found = operations.read(history(tmp_path / "h", 2_000), 2_000, middle_us=1_500_000, length_us=2_000_000)
    calls = [row[operations.START_US] for row in found.rows]
    assert 90 <= len(calls) <= 100
    assert min(calls) > 1_440_000
    assert max(calls) < 1_560_000
    ended = [sum(outcome) for outcome in zip(*found.slots.outcome_counts, strict=True)]
    assert (found.total, sum(ended), ended[operations.UNKNOWN]) == (2_000, 2_000, 400)


def test_stretches_of_time_grow_with_the_run_and_lose_nothing():
    slots = operations.Slots()
    for n in range(5_000):
        slots.add(n * 100_000, operations.OK, 1_000 if n % 100 else 1_000_000)
    assert len(slots.outcome_counts) <= operations.SLOTS_MAX
    assert sum(map(sum, slots.outcome_counts)) == sum(map(sum, slots.histograms)) == 5_000
    root = ET.fromstring(charts.draw(slots, [], 500.0))
    lines = [path for path in root.iter() if path.find("{*}title") is not None]
    assert len(lines) == 3
    ET.fromstring(charts.draw(operations.Slots(), [], 0))


def test_a_run_that_was_killed_is_shown_as_far_as_it_got(failed, tmp_path):
    (tmp_path / "plan.json").write_bytes((failed.directory / "plan.json").read_bytes())
    history(tmp_path / "history.jsonl", 10, end=b'{"index":20,"time')
    seen = Seen(page.page_of(tmp_path))
    assert "operations so far10" in seen.said
    assert "the run is still going or was interrupted" in seen.said.lower()


def test_what_is_no_run_is_refused(cli, tmp_path):
    result = cli("report", tmp_path)
    assert result.returncode == 254
    assert "give the directory of a run" in result.stderr


def test_reigns_end_with_whatever_ends_them(tmp_path):
    events = [
        ("n1", "leader", 1, 4),
        ("n2", "leader", 2, 5),
        ("n1", "follower", 3, 5),
        ("n2", "killed", 4, 5),
        ("n3", "leader", 5, 6),
    ]
    rows = [{"node": node, "event": what, "at_s": at, "term": term} for node, what, at, term in events]
    (tmp_path / "nodes").mkdir()
    (tmp_path / "nodes/events.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    found = [tuple(reign) for reign in nodes.reigns_of(tmp_path, 9_000_000)]
    assert found == [
        ("n1", 1_000_000, 3_000_000, 4),
        ("n2", 2_000_000, 4_000_000, 5),
        ("n3", 5_000_000, 9_000_000, 6),
    ]
    assert nodes.reigns_of(tmp_path / "nothing", 9) == []
    # A process that was killed says nothing; the fault does.
    kill = {"id": "1", "kind": "kill-leader", "description": "kill leader: n3"}
    deaths = kills_in([StoredFault(**kill, start_s=6.5), StoredFault(**kill)], ("n1", "n2", "n3"))
    assert nodes.reigns_of(tmp_path, 9_000_000, deaths)[-1].stop_us == 6_500_000


def test_operations_are_named_where_they_are_mentioned():
    lines = [
        "  [1..2]  process 3  write <b>    ok  0.1 s .. 0.2 s",
        "  [1] cannot be, after [7..9], for r k [1]",
    ]
    figure = Figure("", "", (Box(1, "3", "write <b>", "ok", 1, 2),))
    text = evidence.to_html(
        StoredCheck(valid=False, lines=lines),
        figure,
        {7: evidence.OperationDetails("read -> 5", "n2"), 1: evidence.OperationDetails("", "n4")},
    )
    assert "via n4" in text
    assert "<b>read -&gt; 5</b> [7..9]" in text
    assert "<b>write &lt;b&gt;</b> [1]" in text
    # A list is no operation where no table names its number.
    assert ">[1]</a>" not in evidence.to_html(StoredCheck(valid=False, lines=["r k [1]"]), None, {})


def test_a_value_that_only_a_refused_operation_wrote_is_not_called_the_initial_one():
    """As when a compare-and-set is done twice, and the second answer is what the client gets."""
    lines = []

    def add(process, f, asked, type_, answer, error=None):
        for kind, value in (("invoke", asked), (type_, answer)):
            lines.append(
                Op(
                    len(lines),
                    len(lines) * MS,
                    process,
                    kind,
                    f,
                    "x",
                    value,
                    error if kind != "invoke" else None,
                )
            )

    for n in range(200):
        add(0, "write", n + 10, "ok", n + 10)
    add(1, "cas", [209, 6], "fail", [209, 6], "mismatch")
    add(2, "write", 7, "ok", 7)
    add(3, "read", None, "ok", 6)
    verdict = check_linearizable(History.of(lines), "etcd-register")
    assert verdict.valid == "invalid"
    said = "\n".join(verdict.evidence)
    assert "initial value is 6" not in said
    assert "6 is the initial value" not in said
    assert verdict.figure.summary


def test_every_violated_check_has_evidence(failed):
    text = page.page_of(failed.directory)
    assert '<div class="words"></div>' not in text
    assert "saw revision" in Seen(text).said.partition("The revisions check: violated")[2]


def test_a_partition_says_who_is_cut_off_and_fault_counts_agree(failed, tmp_path):
    shutil.copytree(failed.directory, tmp_path / "run")
    file = tmp_path / "run" / "results.json"
    results = json.loads(file.read_text())
    partition = results["fault_events"][0] | {
        "kind": "partition",
        "text": "n2 is cut off from n4, n5",
        "start_s": 0.0,
        "stop_s": None,
    }
    events = [partition, partition | {"set_off": 3}, partition | {"start_s": None}]
    del results["failures"]  # as an earlier release stored it
    file.write_text(json.dumps(results | {"fault_events": events, "faults": 2}))
    text = page.page_of(tmp_path / "run")
    said = Seen(text).said
    assert "faults injected2" in said
    assert "2 faults injected, 1 more planned but not injected" in said
    assert "n2 is cut off from n4, n5" in said.partition("Faults active at the failure")[2][:80]
    assert "n2 is cut off from n4, n5" in data_of(text)["faults"][0][3]


def test_the_latency_axis_has_a_label_for_each_power_of_ten():
    slots = operations.Slots()
    slots.add(0, operations.OK, 2_000)
    slots.add(100_000, operations.OK, 2_000_000)
    labels = [text.text for text in ET.fromstring(charts.draw(slots, [], 0.2)).findall("{*}text")]
    assert labels[1:6] == ["1 ms", "10 ms", "100 ms", "1 s", "10 s"]


def test_check_draws_the_failure_of_a_run_with_several_violated_checks(cli, failed, tmp_path):
    assert cli("check", failed.directory, "--drawing", tmp_path / "why.svg").returncode == 1
    assert "read -&gt; 6" in (tmp_path / "why.svg").read_text()


def test_options_of_a_history_are_refused_for_a_run(cli, failed):
    result = cli("report", failed.directory, "--model", "register")
    assert result.returncode == 254
    assert "--model applies only to a history" in result.stderr


JEPSEN = """
{:process 0, :type :invoke, :f :write, :value "<img>", :time 1000000000}
{:process 0, :type :ok, :f :write, :value "<img>", :time 1100000000}
{:process :nemesis, :type :info, :f :start, :value nil, :time 1200000000}
{:process :nemesis, :type :info, :f :start, :value [:isolated {"a" #{"b" "c"}, "b" #{"a"}, "c" #{"a"}}], :time 1250000000}
{:process 1, :type :invoke, :f :write, :value 2, :time 1300000000}
{:process 1, :type :ok, :f :write, :value 2, :time 1400000000}
{:process 0, :type :invoke, :f :read, :value nil, :time 1500000000}
{:process 0, :type :ok, :f :read, :value "<img>", :time 1600000000}
{:process :nemesis, :type :info, :f :stop, :value nil, :time 1700000000}
{:process :nemesis, :type :info, :f :stop, :value :network-healed, :time 1750000000}
"""  # noqa: E501 - an operation is one line


def test_a_jepsen_history_gets_a_page_with_its_counterexample_and_faults(cli, tmp_path):
    file = tmp_path / "history.edn"
    file.write_text(JEPSEN)
    result = cli("report", file)
    assert result.returncode == 0
    assert result.stdout == f"{tmp_path / 'history.report.html'}\n"
    text = (tmp_path / "history.report.html").read_text()
    seen, drawn = Seen(text), data_of(text)
    assert "<h1>invalid</h1>" in text
    assert "img" not in {tag for tag, _ in seen.tags}
    assert "a is cut off from b, c" in seen.said
    assert [fault[:3] for fault in drawn["faults"]] == [["nemesis", 200_000, 700_000]]
    assert drawn["ops"]["call"] == [0, 300_000, 500_000]
    assert (drawn["marked"], drawn["wrong"]) == ([0, 4, 6], 600_000)

    assert cli("check", file, "--report", tmp_path / "other.html").returncode == 1
    assert (tmp_path / "other.html").read_text() == text
    assert cli("check", file, "--report", file).returncode == 254
    assert file.read_text() == JEPSEN
    assert cli("report", tmp_path).returncode == 0
    assert "<h1>invalid</h1>" in (tmp_path / "report.html").read_text()


def test_a_history_without_times_is_shown_by_its_events(cli, tmp_path):
    file = tmp_path / "history.edn"
    file.write_text(re.sub(r", :time \d+", "", JEPSEN).replace(':read, :value "<img>"', ":read, :value 2"))
    assert cli("check", file, "--report").returncode == 0
    text = (tmp_path / "history.report.html").read_text()
    drawn = data_of(text)
    assert [call // drawn["event"] for call in drawn["ops"]["call"]] == [0, 4, 6]
    assert "Checks that passed" in text
    assert "Latency" not in Seen(text).said


def test_the_drawn_cycle_is_the_first_one_in_the_text(cli, tmp_path):
    """The first cycle to be found has three transactions, and the text explains the shorter, later one."""
    transactions = [
        [["append", "a", 1], ["r", "c", [1]]],
        [["append", "b", 1], ["r", "a", [1]]],
        [["append", "c", 1], ["r", "b", [1]]],
        [["append", "x", 1], ["r", "y", [1]]],
        [["append", "y", 1], ["r", "x", [1]]],
    ]
    lines = [
        Op(5 * phase + process, 0, process, kind, "txn", value=value)
        for phase, kind in enumerate(("invoke", "ok"))
        for process, value in enumerate(transactions)
    ]
    file = tmp_path / "h.jsonl"
    file.write_bytes(b"".join(map(encode_op, lines)))
    assert cli("report", file, "--checker", "list-append:model=serializable").returncode == 0
    text = (tmp_path / "h.report.html").read_text()
    explained = re.findall(r'(T\d) = <a class="op" href="#time" data-op="(\d+)"', text)
    assert sorted(re.findall(r">(T\d) \[(\d+)\]</text>", text)) == explained == [("T1", "3"), ("T2", "4")]


def test_an_etcd_report_gets_a_page_whose_many_processes_share_lanes(cli, tmp_path):
    operations_, watches = etcd_reports.generate(0, length=120, timeouts=0.3)
    del watches[0]["Responses"][1]
    assert cli("check", str(etcd_reports.write(tmp_path, operations_, watches)), "--report").returncode == 1
    text = (tmp_path / "report.html").read_text()
    drawn = data_of(text)
    assert "never received" in Seen(text).said
    assert len(drawn["marked"]) == 2
    assert "watch /k/* from revision 2" in drawn["words"]
    assert len({lane for _, lane in drawn["packed"]}) < len(drawn["packed"]) / 2


def test_long_indeterminate_operations_do_not_take_a_lane_each(cli, tmp_path):
    lines = [
        Op(150 * phase + process, (150 * phase + process) * MS, process, kind, "write", value=process)
        for phase, kind in enumerate(("invoke", "info"))
        for process in range(150)
    ]
    (tmp_path / "h.jsonl").write_bytes(b"".join(map(encode_op, lines)))
    assert cli("report", tmp_path / "h.jsonl").returncode == 0
    text = (tmp_path / "h.report.html").read_text()
    assert "<h1>unknown</h1>" in text
    assert (data_of(text)["clipped"], {lane for _, lane in data_of(text)["packed"]}) == (True, {0})
