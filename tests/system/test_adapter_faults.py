"""User-defined faults, upgrades, log patterns and power losses: each catches a broken store, not a correct one."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.clusters.real.faults import fuse_disks
from splitbrain.harness.report.page import source, timeline
from tests.system.verdicts import demand_valid

pytestmark = [pytest.mark.system, pytest.mark.timeout(1500)]

STORE = Path(__file__).parents[1] / "support" / "file_store.py"
UNSYNCED = STORE.with_name("unsynced.py")
DURABLE_SET = f"{STORE.with_name('durable_set.py')}:DurableSet"
QUICK = ("--time-limit", "2", "--recovery", "0", "--seed", "1")
CLUSTERS = ["local", pytest.param("docker", marks=pytest.mark.long)]


def splitbrain(*arguments):
    command = [sys.executable, "-m", "splitbrain", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=1400)


def run(store, system, *options, cluster="local"):
    """Return the exit code and the results."""
    done = splitbrain("run", "--system", system, "--cluster", cluster, "--store", store, "--json", *options)
    assert done.stdout, done.stderr
    run_dir = json.loads(done.stdout.splitlines()[-1])["run_dir"]
    return done.returncode, json.loads((Path(run_dir) / "results.json").read_text()) | {"run_dir": run_dir}


@pytest.fixture
def valid(until_all_was_seen):
    def check(*arguments, **options):
        def once():
            code, results = run(*arguments, **options)
            demand_valid(code, results)
            return results

        return until_all_was_seen(once, lambda _: {}, random="the machine's load")

    return check


def proved(results, kind):
    return [event for event in results["fault_events"] if (event["kind"], event["proof"]) == (kind, "proved")]


@pytest.mark.long
def test_a_store_that_survives_its_own_faults_is_valid(tmp_path, valid):
    results = valid(tmp_path, f"{STORE}:Maintained", *QUICK, "--fault", "compact", "--fault", "checkpoint")
    assert proved(results, "compact")
    assert "checkpoint" in (Path(results["run_dir"]) / "plot.svg").read_text()
    assert results["checks"]["logs"]["valid"] is True


def test_a_panic_in_the_log_is_a_finding_with_its_lines(tmp_path):
    code, results = run(
        tmp_path, f"{STORE}:Maintained", *QUICK, "--fault", "checkpoint", "--system-option", "panics=true"
    )
    assert (code, results["signature"]) == (1, "logs: panic: checkpoint # is corrupt (Maintained)")
    assert "| in write_page" in results["checks"]["logs"]["lines"]


def test_a_compaction_that_drops_keys_is_found(tmp_path):
    code, results = run(
        tmp_path, f"{STORE}:Maintained", *QUICK, "--fault", "compact", "--system-option", "drops_keys=true"
    )
    assert (code, results["checks"]["linearizable"]["valid"]) == (1, False)


@pytest.mark.long
def test_a_failure_under_user_defined_faults_replays_and_shrinks_to_the_guilty_one(tmp_path):
    faults = ("--fault", "compact", "--fault", "checkpoint", "--system-option", "drops_keys=true")
    _, results = run(tmp_path, f"{STORE}:Maintained", *QUICK, *faults)
    assert splitbrain("replay", results["run_dir"]).returncode == 1
    done = splitbrain("shrink", results["run_dir"], "--budget", "90", "--json")
    shrunk = json.loads((Path(json.loads(done.stdout.splitlines()[-1])["run_dir"]) / "plan.json").read_text())
    assert [event["fault"]["name"] for event in shrunk["faults"]] == ["compact"]


def versions(folder, new):
    """Install two versions of the store, and return the options of an upgrade from one to the other."""
    for name, version in (("old", "1.0"), ("new", new)):
        (folder / name).mkdir()
        (folder / name / "file-store").write_text(f'#!/bin/sh\nVERSION={version} exec "$@"\n')
        (folder / name / "file-store").chmod(0o755)
    timing = ("--time-limit", "5", "--recovery", "0", "--seed", "1")
    return f"{STORE}:Versioned", *timing, "--binaries", folder / "old", "--upgrade-to", folder / "new"


@pytest.mark.parametrize("cluster", CLUSTERS)
def test_an_upgrade_and_a_downgrade_are_proved_and_on_the_timeline(request, tmp_path, valid, cluster):
    if cluster == "docker":
        request.getfixturevalue("engine")
    results = valid(tmp_path, *versions(tmp_path, "2.0"), "--fault", "upgrade-downgrade", cluster=cluster)
    assert [event["evidence"][0] for event in proved(results, "upgrade-downgrade")] == [
        "n1 went from version 1.0 to 2.0", "n1 went from version 2.0 to 1.0",
    ]  # fmt: skip
    drawn = timeline.payload(source.read(Path(results["run_dir"])))["versions"]
    assert [version for _, _, version in drawn] == ["1.0", "2.0", "1.0"]


@pytest.mark.long
@pytest.mark.parametrize(("new", "code"), [("forgetful", 1), ("1.0", 2)])
def test_an_upgrade_that_loses_data_is_invalid_and_one_to_the_same_version_unknown(tmp_path, new, code):
    assert run(tmp_path, *versions(tmp_path, new), "--fault", "upgrade")[0] == code


@pytest.mark.long
@pytest.mark.parametrize("cluster", ["local", "docker"])
def test_etcd_survives_compaction_defragmentation_and_new_members_under_partitions(
    request, tmp_path, cluster
):
    request.getfixturevalue("engine") if cluster == "docker" else need("etcd")
    faults = [
        word
        for kind in ("compact", "defragment", "replace-member", "partition")
        for word in ("--fault", kind)
    ]
    _, results = run(tmp_path, "etcd", "--nodes", "3", *faults, cluster=cluster)
    assert [results["checks"][name]["valid"] for name in ("linearizable", "replicas")] == [True, True]
    assert proved(results, "compact") + proved(results, "defragment") + proved(results, "replace-member")
    assert results["checks"]["logs"]["valid"] is True


@pytest.mark.long
def test_a_member_of_etcd_is_replaced_on_docker(engine, tmp_path):
    options = "--nodes 3 --fault basic-replaced-node --time-limit 30 --rate 10 --failover 2 --restart 3"
    code, results = run(tmp_path, "etcd", *options.split(), "--bare-majorities", cluster="docker")
    events = Path(results["run_dir"], "nodes/events.jsonl").read_text()
    assert code == 0
    assert events.index('"wiped"') < events.index('"joined"')


def need(program):
    if shutil.which(program) is None:
        pytest.skip(f"no {program}; .ci/prepare installs it")


#: For each system: its options, those that switch off its syncs, and the milliseconds between power losses.
DURABLE = {
    "etcd": (("--nodes", "3"), ("--system", f"{UNSYNCED}:UnsyncedEtcd"), 4_000),
    "postgresql": (
        ("--nodes", "1", "--workload", "set", "--rate", "30"),
        ("--system", f"{UNSYNCED}:UnsyncedPostgreSQL"),
        8_000,
    ),
    "raft": (("--nodes", "3"), ("--bug", "never-syncs"), 4_000),
    "sqlite": (
        ("--nodes", "1", "--system", DURABLE_SET, "--workload", "set", "--system-option", "store=SqliteWal"),
        ("--system-option", "store=SqliteWalNormal"),
        2_500,
    ),
}


def power_losses(folder, system, count):
    """Return the options of a run in which all nodes lose power at once, and every other time in a write."""
    if why := fuse_disks.why_unavailable("local"):
        pytest.skip(why)
    options, _, period_ms = DURABLE[system]
    nodes = [f"n{number + 1}" for number in range(int(options[1]))]
    faults = [
        {
            "id": f"power-loss-{number}", "start_ms": period_ms * number, "stop_ms": period_ms * number + 100,
            "fault": {"fault": "power-loss", "aim": "all", "nodes": nodes, "torn_write": number % 2},
        }
        for number in range(1, count + 1)
    ]  # fmt: skip
    (folder / "faults.json").write_text(json.dumps(faults))
    return (
        *options,
        "--fault",
        "none",
        "--fault-plan",
        folder / "faults.json",
        "--time-limit",
        period_ms * count // 1000 + 25,
    )


@pytest.mark.long
@pytest.mark.parametrize("system", DURABLE)
def test_a_system_that_syncs_survives_50_power_losses(tmp_path, valid, system):
    """A busy machine leaves out some of the planned ones, so runs are added until 50 are proved."""
    total = 0
    for seed in range(1, 6):
        results = valid(tmp_path, system, *power_losses(tmp_path, system, 25), "--seed", seed)
        assert results["facts"]["disk_backend"] == "fuse"
        if (total := total + len(proved(results, "power-loss"))) >= 50:
            return
    pytest.fail(f"only {total} power losses were proved in five runs")


@pytest.mark.long
@pytest.mark.parametrize("system", DURABLE)
def test_a_system_that_does_not_sync_is_invalid(tmp_path, system):
    assert run(tmp_path, system, *power_losses(tmp_path, system, 3), *DURABLE[system][1])[0] == 1
