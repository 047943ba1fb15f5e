"""A pass has evidence from every node, and no step of `verify` passes without its precondition."""

import json

import pytest

from splitbrain.harness.clusters.real.cluster import RealCluster
from tests.support import standbys

pytestmark = [pytest.mark.usefixtures("host_tracer", "inline_workers"), pytest.mark.integration]
LONG = pytest.mark.long
LOAD = ("--nodes", 3, "--fault", "none", "--time-limit", 2, "--rate", 20, "--seed", 1)
REFUSED = "n2, n3 (Refused: standby) never answered"
UNTESTED = "untested  replication to silent nodes"


@pytest.fixture
def run(cli, tmp_path):
    def run(adapter, *options, cluster="virtual"):
        system = f"{standbys.__file__}:{adapter}"
        return cli("run", "--system", system, "--cluster", cluster, *LOAD, *options, cwd=tmp_path)

    return run


@pytest.mark.parametrize("cluster", ["virtual", pytest.param("local", marks=pytest.mark.system)])
@pytest.mark.parametrize(("adapter", "code"), [("Standbys", 0), ("Detached", 2)])
def test_a_silent_node_is_named_and_must_receive_the_updates(run, tmp_path, cluster, adapter, code):
    done = run(adapter, cluster=cluster)
    assert (done.returncode, REFUSED in done.stdout) == (code, True), done.stdout
    for name in ("report.txt", "results.json", "report.html"):
        assert REFUSED in (tmp_path / "store/latest" / name).read_text()
    assert ("inactive-node" in (tmp_path / "store/latest/results.json").read_text()) == bool(code)


@pytest.mark.parametrize("cluster", ["virtual", pytest.param("local", marks=pytest.mark.system)])
@pytest.mark.parametrize(
    ("adapter", "code", "is_named"),
    [
        ("DetachedBehindDriver", 2, True),
        ("WrongPort", 2, True),
        pytest.param("WrongPortBehindDriver", 2, True, marks=LONG),
        pytest.param("IdleConnections", 2, True, marks=LONG),
        ("RoutedShards", 0, False),
        ("ResetConnections", 0, False),
        pytest.param("AlwaysPrimary", 0, False, marks=LONG),
        pytest.param("WritesToAll", 0, False, marks=LONG),
    ],
)
def test_evidence_is_what_a_node_sends(run, cluster, adapter, code, is_named):
    done = run(adapter, "--keys", 1, "--time-limit", 1, cluster=cluster)
    assert done.returncode == code, done.stdout
    assert ("n2, n3" in done.stdout and "never answered" in done.stdout) == is_named, done.stdout


@pytest.mark.parametrize(
    ("adapter", "code"),
    [("Shards", 0), ("UnusedShard", 2), ("DeclaredUnusedShard", 0), ("DeclaredDetached", 2)],
)
def test_a_shard_without_a_key_in_use_must_be_declared(run, adapter, code):
    done = run(adapter, "--keys", 1, "--time-limit", 1)
    assert done.returncode == code, done.stdout
    assert ("holds_no_data" in done.stdout) == (code == 2)
    assert "waited for a majority" not in done.stdout  # these nodes never talk to each other


@pytest.mark.parametrize("cluster", ["virtual", pytest.param("local", marks=pytest.mark.system)])
@pytest.mark.parametrize(
    ("adapter", "code"),
    [("WarmStandbys", 2), ("ColdStandbys", 2), pytest.param("WarmBehindDriver", 2, marks=LONG)],
)
def test_a_copy_before_the_cluster_was_ready_is_no_evidence(run, cluster, adapter, code):
    done = run(adapter, "--keys", 1, "--time-limit", 1, cluster=cluster)
    assert done.returncode == code, done.stdout
    assert "holds_no_data" in done.stdout


@pytest.mark.parametrize(
    ("adapter", "cluster", "code"),
    [
        ("Rejected", "virtual", 2),
        ("RejectedAtRandom", "virtual", 2),
        ("RejectedBehindDriver", "virtual", 2),
        ("Copiers", "virtual", 0),
        ("SlowCopiers", "virtual", 2),
        ("DeclaredSlowCopiers", "virtual", 0),
        pytest.param("RejectedAtOnce", "local", 2, marks=pytest.mark.system),
        pytest.param("Copiers", "local", 0, marks=[pytest.mark.system, LONG]),
        ("RejectedAtOnce", "virtual", 2),
    ],
)
def test_traffic_is_no_evidence_unless_it_grows_with_the_updates(run, adapter, cluster, code):
    done = run(adapter, "--time-limit", 1, cluster=cluster)
    assert done.returncode == code, done.stdout
    assert ("no updates reached n2 or n3" in done.stdout) == (code == 2)


@pytest.mark.parametrize(
    ("adapter", "cluster"),
    [
        ("Notified", "virtual"),
        ("NotifiedOfKeys", "virtual"),
        ("NotifiedWithShortKeys", "virtual"),
        ("NotifiedWithKnownKeys", "virtual"),
        ("CopiersOfNotices", "virtual"),
        ("DetachedWithTinyKeys", "virtual"),
        pytest.param("Notified", "local", marks=pytest.mark.system),
    ],
)
def test_a_standby_that_never_gets_the_data_does_not_pass(run, adapter, cluster):
    done = run(adapter, "--time-limit", 1, cluster=cluster)
    assert done.returncode == 2, done.stdout
    assert "no updates reached n2 or n3" in done.stdout


@pytest.mark.parametrize(
    "adapter", ["Standbys", "LargeValues", "CopiersOfLargeValues", "Compressed", "ShortKeys", "KnownKeys"]
)
def test_a_standby_that_gets_the_data_shows_it(run, adapter):
    done = run(adapter, "--time-limit", 1)
    assert done.returncode == 0, done.stdout
    assert UNTESTED not in done.stdout


@pytest.mark.parametrize(("adapter", "code"), [("Ids", 0), ("NotifiedIds", 2)])
def test_a_workload_without_a_plain_write_is_probed_with_registers(run, adapter, code):
    done = run(adapter, "--time-limit", 1, "--workload", "unique-ids")
    assert done.returncode == code, done.stdout
    assert UNTESTED not in done.stdout


def test_payloads_of_the_load_do_not_change_the_size_of_the_probes(run):
    done = run("LargeValues", "--time-limit", 1, "--payload-bytes", 2000)
    assert done.returncode == 0, done.stdout
    assert UNTESTED not in done.stdout


@pytest.mark.parametrize("adapter", ["TinyKeys", "HashedKeys"])
def test_without_a_larger_update_the_replication_is_untested(run, tmp_path, adapter):
    done = run(adapter, "--time-limit", 1)
    assert done.returncode == 0, done.stdout
    assert UNTESTED in done.stdout
    report = (tmp_path / "store/latest/report.txt").read_text()
    assert "no larger update could be sent, so what reached n2 and n3 may be notices without data" in report


def test_a_system_that_serves_no_more_updates_does_not_pass(run):
    done = run("ClosesForGood", "--time-limit", 1)
    assert done.returncode == 2, done.stdout
    assert "the system served no update that could have reached n2 or n3" in done.stdout


def test_a_system_may_refuse_updates_for_a_moment(run):
    done = run("ClosesBriefly", "--time-limit", 1)
    assert done.returncode == 0, done.stdout
    assert UNTESTED not in done.stdout


def test_a_witness_need_not_take_part(run):
    done = run("Witnessed")
    assert done.returncode == 0, done.stdout
    assert "excused   witness" in done.stdout


def test_a_witness_excuses_no_other_node(run):
    done = run("HalfWitnessed")
    assert done.returncode == 2, done.stdout
    assert "no updates reached n2 either" in done.stdout


def test_traffic_that_cannot_be_seen_is_reported_as_untested(run, tmp_path, monkeypatch):
    async def unseen(_cluster, _node):
        return None

    monkeypatch.setattr(RealCluster, "bytes_received", unseen)
    done = run("Standbys")
    assert done.returncode == 0, done.stdout
    assert UNTESTED in done.stdout
    report = (tmp_path / "store/latest/report.txt").read_text()
    assert report.count("the traffic to n2 and n3 could not be seen") == 1


def test_probes_reach_a_shard_that_has_the_even_numbers(run):
    done = run("NumberedShards", "--nodes", 2, "--keys", 1, "--time-limit", 1)
    assert (done.returncode, "never answered" in done.stdout) == (0, False), done.stdout


@pytest.mark.parametrize(
    ("adapter", "code", "message"),
    [("Retires", 0, "excused   removal"), ("MayRetire", 2, "the fault retire may have removed n3")],
)
def test_only_a_declared_removal_excuses_a_replica(run, tmp_path, adapter, code, message):
    fault = {"fault": "custom", "aim": "named", "nodes": ["n3"], "name": "retire"}
    event = {"id": "a", "start_ms": 2500, "stop_ms": 2600, "fault": fault, "kind": "retire"}
    (tmp_path / "faults.json").write_text(json.dumps([event]))
    done = run(adapter, "--fault-plan", "faults.json", "--time-limit", 4)
    assert done.returncode == code, done
    assert message in done.stdout


def test_nodes_without_a_client_are_asked_too(run):
    assert "never answered" not in run("Readable", "--concurrency", 1).stdout
    done = run("DetachedIds", "--concurrency", 1, "--workload", "unique-ids")
    assert (done.returncode, "n2, n3 (PermissionError: access denied)" in done.stdout) == (2, True)


@pytest.mark.parametrize(("adapter", "code"), [("Standbys", 0), ("Detached", 2)])
def test_every_report_of_a_night_names_the_silent_nodes(cli, tmp_path, adapter, code):
    (tmp_path / "splitbrain.toml").write_text(
        f'runs = 1\n[suites.db]\nsystem = "{standbys.__file__}:{adapter}"\ncluster = "virtual"\nnodes = 3\n'
        "faults = []\ntime_limit_s = 2\nrate_hz = 20\nbasic_checks = false\n"
    )
    done = cli("nightly", "--seed", 1, "--jobs", 1, cwd=tmp_path)
    assert (done.returncode, REFUSED in done.stdout) == (code, True), done.stdout
    for name in ("summary.md", "junit.xml", "nightly.json"):
        assert REFUSED in (tmp_path / "nightly" / name).read_text()


@pytest.mark.parametrize(
    ("adapter", "nodes", "code", "not_ok"),
    [
        ("Standbys", 3, 0, {"every node": "skipped", "stale reads": "skipped"}),
        ("WarmBehindDriver", 3, 2, {"every node": "unknown", "stale reads": "skipped"}),
        ("Standbys", 1, 0, {"stale reads": "skipped"}),
        ("Detached", 3, 2, {"every node": "unknown", "stale reads": "skipped"}),
        ("DetachedBehindDriver", 3, 2, {"every node": "unknown", "stale reads": "skipped"}),
        ("WrongLogin", 3, 2, {"every node": "unknown", "stale reads": "skipped"}),
        ("AllLead", 3, 0, dict.fromkeys(("`leads`", "stale reads", "takes over"), "skipped")),
        ("EventualAtPrimary", 3, 0, {"while it was isolated": "skipped"}),
        ("Unimplemented", 1, 0, dict.fromkeys(("a cas", "`delete`", "`scan`", "stale reads"), "skipped")),
        pytest.param("Readable", 3, 1, {"stale reads": "wrong"}, marks=LONG),
    ],
)
def test_a_step_of_verify_without_its_precondition(cli, tmp_path, adapter, nodes, code, not_ok):
    system = f"{standbys.__file__}:{adapter}"
    done = cli("verify", system, "--cluster", "virtual", "--nodes", nodes, "--json", cwd=tmp_path)
    others = [step for step in done.json["findings"] if step["result"] != "ok"]
    assert (done.returncode, [step["result"] for step in others]) == (code, [*not_ok.values()]), done.stderr
    assert all(words in step["what"] for words, step in zip(not_ok, others, strict=True))


def test_no_step_of_verify_passes_on_a_server_that_has_stopped_serving(cli, tmp_path):
    done = cli("verify", f"{standbys.__file__}:StopsServing", "--cluster", "virtual", "--json", cwd=tmp_path)
    assert [step["result"] == "ok" for step in done.json["findings"]] == [True] + [False] * 9
