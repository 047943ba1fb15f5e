"""An operator's commands and mishaps, on real servers."""

import shutil
import time

import pytest

from tests.support.raft_processes import running

pytestmark = pytest.mark.system
CALM = ("--election-timeout-ms-min=500", "--election-timeout-ms-max=900")


@pytest.fixture
def cluster(tmp_path):
    with running(tmp_path, 3, *CALM) as cluster:
        cluster.call(cluster.leader(), "PUT", "/v1/keys/x", "old")
        yield cluster


def status(cluster, name):
    """Return a server's status, once it listens."""
    deadline_s = time.monotonic() + 60
    while True:
        try:
            return cluster.call(name, "GET", "/status").body
        except OSError:
            assert time.monotonic() < deadline_s, cluster.log_file(name).read_text()
            time.sleep(0.05)


def restart_empty(cluster, *names):
    """Move the directories to NAME.old, and start the servers again."""
    for name in set(names) & set(cluster.running):
        cluster.kill(name)
    for name in names:
        shutil.rmtree(cluster.directory / f"{name}.old", ignore_errors=True)
        (cluster.directory / name).rename(cluster.directory / f"{name}.old")
        cluster.start(name)
    for name in names:
        status(cluster, name)


def ask(cluster, method, path, body=None):
    return cluster.call(cluster.leader(), method, path, body)


def test_found_needs_every_member_and_none_that_joins(tmp_path):
    with running(tmp_path, 2, founds=False) as cluster:
        assert "python -m splitbrain.raft found" in status(cluster, "n1")["waits_for"]
        assert "raft_is_blank 1\n" in cluster.call("n1", "GET", "/metrics").body
        cluster.kill("n2")
        silent = cluster.command("found", "--wait-s=0.2")
        cluster.start("n2", "--join")
        joining = cluster.command("found")

        assert silent.returncode == 255
        assert "n2 does not answer" in silent.stderr
        assert joining.stderr == "raft: no cluster was founded: n2 refuses: it was started with --join\n"
        assert status(cluster, "n1")["cluster_id"] is None


def test_a_lost_majority_is_not_founded_again_but_restored_from_a_damaged_survivor(cluster):
    old_id = status(cluster, "n1")["cluster_id"]
    survivor = cluster.leader()
    revision = ask(cluster, "PUT", "/v1/keys/y", "acknowledged").body["revision"]
    ask(cluster, "PUT", "/v1/keys/z", "damaged")
    restart_empty(cluster, *(name for name in cluster.names if name != survivor))
    deadline_s = time.monotonic() + 60
    while "python -m splitbrain.raft restore" not in cluster.log_file(survivor).read_text():
        assert time.monotonic() < deadline_s
        time.sleep(0.05)

    assert "already belongs to a cluster, so nothing was changed" in cluster.command("found").stdout
    assert [cluster.call(name, "GET", "/health").status for name in cluster.names] == [503] * 3
    source = cluster.directory / f"{survivor}.old"
    assert "there are data on" in cluster.command("restore", "--from", cluster.directory / survivor).stderr

    restart_empty(cluster, *cluster.names)
    (wal,) = source.glob("wal-*")
    damaged = wal.read_bytes().replace(b"damaged", b"damagee")
    wal.write_bytes(damaged)
    restored = cluster.command("restore", "--from", source)

    assert restored.returncode == 0, restored.stderr
    assert "discarded a torn or damaged end" in restored.stderr
    assert wal.read_bytes() == damaged
    assert status(cluster, "n1")["cluster_id"] not in (None, old_id)
    assert ask(cluster, "GET", "/v1/keys/y").body["value"] == "acknowledged"
    assert revision + 10**15 < ask(cluster, "PUT", "/v1/keys/x", "new").body["revision"] < 2**53
    assert ask(cluster, "GET", f"/v1/watch?key=x&after={revision}&wait_ms=10").status == 410


def test_a_backup_replaces_no_file_and_a_damaged_one_is_refused(cluster):
    file = cluster.directory / "backup"
    assert cluster.command("backup", "--to", file).returncode == 0
    backup = file.read_bytes()
    assert (
        cluster.command("backup", "--to", file).stderr
        == f"raft: {file} exists; give another name, or remove it\n"
    )

    file.write_bytes(backup[:-1])
    refused = cluster.command("restore", "--from", file)
    assert refused.returncode == 254
    assert f"cannot restore from {file}: it is damaged or truncated" in refused.stderr
