"""`confirm` says "fixed" only for the whole suite and today's code, and its result merges with that of a night."""

import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

import splitbrain
from splitbrain.harness.definition.plan import read as read_plan
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.search.nightly import examination, night, quotas, recheck, settings, suite_trials
from splitbrain.harness.search.reproduce import corpus, exact_form, trials
from splitbrain.harness.search.reproduce.evidence import Evidence
from splitbrain.harness.search.subjects import run_task
from splitbrain.nemesis.plan.faults import Kill
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.trigger import Trigger
from tests.e2e.nightly.test_ci_jobs import git, project  # noqa: F401 - a fixture

JOURNAL = Path(__file__).parents[3] / "benchmarks" / "journal"
FIXED = "async def broken(sim):\n    pass\n"
RECORD = corpus.FailureRecord(
    suite="s", signature="", since="2026-01-02", found_by="", version=corpus.VERSION
)


@pytest.fixture
def red(project, cli, inline_workers, monkeypatch):  # noqa: F811
    """A repository with one saved failure, which needs four trials and four seeds."""
    monkeypatch.setattr(Evidence, "needed", lambda *_, **__: 4)
    monkeypatch.setitem(recheck.MEASURED_TIMES, True, 1)
    (project.user / ".gitignore").write_text("nightly\n__pycache__\n")
    project.commit()
    assert cli("nightly", cwd=project.user).returncode == 1
    project.commit()
    return project


def state_after(done):
    return done.returncode, *(finding["state"] for finding in done.json["findings"])


@pytest.mark.integration
@pytest.mark.parametrize(("source", "expected"), [(FIXED, (0, "passes")), (None, (1, "known"))])
def test_a_confirmation_and_a_later_night_merge(cli, red, source, expected):
    user, broken = red.user, (red.user / "cases.py").read_text()
    git(user, "switch", "-c", "fix")
    (user / "cases.py").write_text(source or broken)
    assert cli("confirm", cwd=user).returncode == expected[0]
    red.commit()
    git(user, "switch", "main")
    assert cli("nightly", cwd=user).returncode == 1
    red.commit()
    git(user, "rebase", "main", "fix")
    assert state_after(cli("nightly", "--json", cwd=user)) == expected
    (user / "cases.py").write_text(broken)
    cli("nightly", cwd=user)
    assert corpus.read(*user.glob("failures/*")).failure.state == "open", "a confirmation counts once"


@pytest.mark.integration
def test_a_night_that_publishes_after_the_fix_keeps_its_confirmation(cli, red):
    job = red.job()
    (red.user / "cases.py").write_text(FIXED)
    assert cli("confirm", cwd=red.user).returncode == 0
    red.commit()
    assert cli("nightly", cwd=job.parent).returncode == 1
    red.publish(job)
    assert corpus.read(*red.job().iterdir()).failure.state == "fixed"


@pytest.mark.parametrize(("failing_code", "state"), [("old", "fixed"), ("new", "open")])
def test_a_later_sighting_refutes_a_confirmation_of_the_same_code(failing_code, state):
    seen = replace(RECORD, last_seen="2", failing_code=failing_code)
    fixed = replace(RECORD, last_seen="1", code="new", state="fixed")
    assert seen.with_confirmation("confirm-1", fixed).state == state


@pytest.mark.parametrize("name", ["failure.json", "plan.json"])
def test_conflict_markers_get_a_remedy(tmp_path, name):
    file = (
        corpus.save(tmp_path, RECORD, splitbrain.draw_plan(splitbrain.Config(time_limit_s=1), 1)).directory
        / name
    )
    file.write_text(file.read_text().replace("{\n", "{\n<<<<<<< HEAD\n=======\n>>>>>>> fix\n", 1))
    with pytest.raises(ConfigError, match="conflict markers; keep the side"):
        corpus.read(file.parent)


@pytest.mark.integration
def test_passing_trials_count_only_for_their_code(cli, red, monkeypatch):
    monkeypatch.setattr(recheck.Recheck, "conclude", lambda *_: None)
    (red.user / "cases.py").write_text(FIXED)
    (red.user / "imported.c").touch()
    red.commit()
    assert (
        "more reruns must pass, which at a first guess takes"
        in cli("confirm", cwd=red.user).stdout.splitlines()[1]
    )

    def passed():
        return cli("confirm", "--budget", "1ms", "--json", cwd=red.user).json["findings"][0]["evidence"][
            "clean"
        ]

    red.commit()
    assert passed() >= 8
    (red.user / "imported.c").write_text("int edited;")
    assert passed() == 0


@pytest.mark.integration
def test_a_bug_that_only_other_runs_of_the_suite_show_is_not_fixed(cli, tmp_path, inline_workers):
    (tmp_path / "splitbrain.toml").write_text('[suites.s]\nbug = "stale-read"\nworkload = "register"\n')
    harmless = splitbrain.draw_plan(splitbrain.Config(faults=(), time_limit_s=0.3, nodes=3), 1)
    saved = corpus.save(
        tmp_path / "failures", replace(RECORD, signature="linearizable: stale read (raft)"), harmless
    )
    before = {file: file.read_bytes() for file in saved.directory.iterdir()}
    for notes in (
        ["it recurred on sim, with new seeds of the suite"],
        [],
    ):  # then with the plan that it added
        done = cli("confirm", saved.directory, "--json", cwd=tmp_path)
        assert done.returncode == 1
        assert [note for note in done.json["findings"][0]["notes"] if "recurred" in note] == notes
    assert {file: file.read_bytes() for file in before} == before


@pytest.mark.integration
@pytest.mark.parametrize(("anomaly", "is_same"), [("not linearizable", True), ("another anomaly", False)])
def test_a_failpoint_that_no_longer_fires_is_aimed_again(
    cli, tmp_path, host_tracer, monkeypatch, anomaly, is_same
):
    kinds_of = trials.kinds_of
    monkeypatch.setattr(trials, "kinds_of", lambda *arguments: kinds_of(*arguments)[:1])
    monkeypatch.chdir(shutil.copytree(JOURNAL, tmp_path / "journal"))
    monkeypatch.setattr(suite_trials, "kinds_of", lambda _: [])
    source = Path("journal.c").read_text().replace("RECORDS_MAX 12", "RECORDS_MAX 2")
    subprocess.run(["cc", "-xc", "-", "-o", "server"], input=source, text=True, check=True)
    config = splitbrain.Config(
        cluster="virtual", system="adapter.py:Journal", faults=(), time_limit_s=1, recovery_s=0
    )
    plan = splitbrain.draw_plan(config, 1)
    writes = tuple(replace(plan.ops[0], at_us=n * 300_000, f="write", key=f"k{n}", value=n) for n in (1, 2))
    when = Trigger(on="site", site="write(old-name)", hold_ms=10)
    kill = FaultEvent(id="kill", start_ms=500, stop_ms=900, fault=Kill(aim="named", nodes=("n1",)), when=when)
    plan = replace(plan, ops=writes, final=(replace(writes[0], f="read", value=None),), faults=(kill,))
    record = replace(RECORD, suite="journal", signature=f"linearizable: {anomaly} (Journal)")
    corpus.save(Path("failures"), replace(record, by_kind={trials.BEST: Evidence(5, 5)}), plan)
    finding = cli("confirm", "--jobs", 1, "--json").json["findings"][0]
    assert "failpoint at write(old-name) no longer fires" in finding["notes"][0]
    assert (finding["state"] == "known", bool(finding["not_covered"])) == (is_same, not is_same)


def test_a_fix_that_rejects_the_only_read_of_a_shrunk_plan_passes_its_trials():
    plan = splitbrain.draw_plan(splitbrain.Config(faults=(), time_limit_s=3, via="own"), 1)
    write = replace(plan.ops[0], worker=1, f="write", value=1)
    read = replace(write, at_us=10**6, worker=0, f="read", value=None)
    kill = FaultEvent(id="kill", start_ms=500, stop_ms=2900, fault=Kill(aim="named", nodes=("n1",)))
    plan = replace(plan, ops=(write, read), final=(), faults=(kill,))
    saved = corpus.Saved(Path("a"), replace(RECORD, signature="linearizable: stale read (raft)"), plan)
    tasks = trials.task_of(plan), trials.kinds_of(saved)[0].trial(saved, 0, 0)
    assert [trials.is_clean(run_task(task), "linearizable") for task in tasks] == [False, True]


def test_a_rate_counts_only_for_the_kinds_on_which_it_was_measured():
    config = splitbrain.Config(cluster="virtual")
    best, aimed, new = (
        trials.Kind(name, "saved", config, None) for name in ("best", f"best{trials.REAIMED}", "new")
    )
    suite = trials.Kind("suite", "suite", config, None)
    record = replace(RECORD, by_kind={"best": Evidence(5, 5), "new": Evidence(0, 5)})
    assert quotas.needed(record, [best, new, suite]) == {"best": 15, "new": 15, "suite": 30}
    assert quotas.needed(record, [new]) == {"new": 72}
    assert quotas.needed(replace(record, by_kind={"new": Evidence(5, 5)}), [aimed, new]) == {
        aimed.name: 36,
        "new": 36,
    }
    assert quotas.needed(replace(record, in_suite=Evidence(1, 20)), [best, suite])["suite"] == 60


@pytest.mark.integration
def test_trials_have_every_fault_that_the_seeds_of_a_suite_have(tmp_path, host_tracer):
    (tmp_path / "a.toml").write_text('[suites.s]\ncluster = "virtual"\n')
    (suite,) = settings.read(tmp_path / "a.toml").suites
    tasks = [kind.task(123_456_789, turn, None) for kind in suite_trials.kinds_of(suite) for turn in range(8)]
    seeds = night.schedule.task_of(suite, is_long=False).prepared
    expected = {seeds.config_of(seed).faults for seed in range(40)} | {("basic-restart",)}
    assert {task.prepared.config_of(task.seed).faults for task in tasks} >= expected


def test_servers_from_containers_or_other_hosts_never_get_this_machines_files():
    docker = splitbrain.Config(cluster="docker", system="etcd")
    assert exact_form.config_of(docker).image.startswith("splitbrain-system:")
    own = replace(
        docker, system=f"{JOURNAL.parents[1]}/tests/support/one_register.py:OneRegister", binaries="/opt"
    )
    built_in = replace(docker, binaries="/opt")
    assert exact_form.requested_config_of(built_in).cluster == "virtual"
    for config in (
        own,
        built_in,
        *(replace(docker, cluster=cluster, hosts=("a",)) for cluster in ("ssh", "compose")),
    ):
        with pytest.raises(ConfigError, match="its servers"):
            exact_form.config_of(config)


@pytest.mark.system
def test_a_real_failure_gets_an_exact_form_which_replay_and_confirm_use(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(examination, "SHRINK_S_MAX", 4.0)
    monkeypatch.setattr(night.schedule, "SHORT_S", 3.0)
    Path("splitbrain.toml").write_text(
        'runs = 1\n[suites.s]\ncluster = "local"\nnodes = 3\nbug = "stale-read"\nfaults = ["basic-isolated-leader"]\n'
        'via = "own"\nconcurrency = 25\nkeys = 1\nrate_hz = 100\nrecovery_s = 0.2\ntime_limit_s = 3\nfailover_s = 0.5\n'
        "system_options.check_quorum = false\nworkload_options = { reads = 70, cas = false }\n"
        "basic_checks = false\n"  # in further runs, the bug could have a second signature
    )
    assert cli("nightly", "--seed", 1).returncode == 1
    (folder,) = Path("failures").iterdir()
    assert len(read_plan(folder / "exact.json").ops) < len(read_plan(folder / "original.json").ops)
    assert "FAULT" in (folder / "story.txt").read_text()
    replayed = cli("replay", folder, "--json")
    assert [(form["cluster"], form["outcome"]) for form in replayed.json["forms"]] == [("sim", "identical")]
    assert f"on real time: splitbrain replay {folder} --cluster local" in replayed.stderr
    assert cli("replay", folder, "--cluster", "local", "--tries", 1, "--json").json["cluster"] == "local"
    (finding,) = cli("confirm", "--json").json["findings"]
    assert (finding["state"], finding["run_dir"]) == ("known", None)  # a failure on real time would be stored
