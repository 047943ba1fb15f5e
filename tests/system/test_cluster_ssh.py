"""`--cluster ssh` against containers of our own that run sshd."""

import asyncio
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from functools import partial, partialmethod
from pathlib import Path

import paramiko
import pytest

from splitbrain.harness.addons.ssh import provider as ssh
from splitbrain.harness.addons.ssh import watchdog
from splitbrain.harness.addons.ssh.connections import CommandError, pool_for
from splitbrain.harness.addons.ssh.machines import SshMachines
from splitbrain.harness.addons.ssh.site import Site
from splitbrain.harness.clusters.docker.engine import connect_engine
from splitbrain.harness.clusters.docker.run_containers import RunContainers
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.monitor import Monitor
from splitbrain.harness.errors import SetupError
from splitbrain.harness.run.faults.injector import Injector
from splitbrain.harness.run.load import PlannedLoad
from splitbrain.harness.run.probes.recovery import FinalPhase
from tests.support import payments
from tests.system.ssh_hosts import NODES, start_hosts
from tests.system.verdicts import demand_valid, one_after_another, wait_for_answers
from tests.tiers import cases

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def hosts(ssh_hosts):
    return ssh_hosts


def command(store, hosts, *options, known_hosts=None):
    names, (key, known), _ = hosts
    argv = [sys.executable, "-m", "splitbrain", "run", "--cluster", "ssh", "--store", str(store)]
    argv += [part for host in names.values() for part in ("--node", host)]
    return [*argv, "--ssh-key", key, "--ssh-known-hosts", known_hosts or known, *options]


def left_on(hosts):
    """Directories, nodes and rules of ours on all hosts."""
    script = (
        "find /tmp/splitbrain-* -ls 2>/dev/null; "
        "for process in /proc/[0-9]*; do tr '\\0' ' ' <$process/cmdline 2>/dev/null; echo; done "
        "| grep -e '^python3 -m [s]plitbrain' -e '^python3 -[S]c' -e '[n]emesis'; "
        "sudo env PATH=/usr/sbin:/sbin:/bin:/usr/bin sh -c '"
        "tc qdisc show dev eth0 | grep 5b:; iptables -w -t mangle -S | grep SPLITBRAIN'; true"
    )
    return {node: said for node in NODES if (said := hosts[2].run(node, script).decode())}


def eventually(condition, seconds=30):
    deadline = time.monotonic() + seconds
    while not (answer := condition()) and time.monotonic() < deadline:
        time.sleep(0.1)
    return answer


def test_faults_bite_and_the_verdict_is_valid(hosts, tmp_path):
    options = [*one_after_another(tmp_path), "--json"]

    def once():
        done = subprocess.run(
            command(tmp_path, hosts, *options), capture_output=True, text=True, check=False, timeout=280
        )
        summary = json.loads(done.stdout.splitlines()[-1])
        demand_valid(done.returncode, summary, done.stderr)
        assert summary["ok"] > 50
        assert left_on(hosts) == {}
        return Path(summary["run_dir"])

    def seen(run_dir):
        facts = json.loads((run_dir / "results.json").read_text())["facts"]
        return {
            "packets met": facts["packets_met_by_faults"] > 0,
            "nodes started again": facts["processes_started"] > 3,
        }

    run_dir = once()
    assert all(seen(run_dir).values()), seen(run_dir)
    assert all("listens to clients" in (run_dir / "nodes" / f"{node}.log").read_text() for node in NODES)


@pytest.mark.long
def test_members_disks_and_crash_points_too_and_what_reacts(hosts, tmp_path, run_with_faults_from_inside):
    # A seed that damages one node only: with two damaged of three nobody is left to lead, and crash points not got to.
    done = run_with_faults_from_inside(partial(command, tmp_path, hosts), "6")
    assert "interrupted" not in done.stderr
    assert left_on(hosts) == {}


@pytest.mark.long
def test_hosts_lose_power_with_what_was_not_synced(hosts, tmp_path, until_all_was_seen):
    faults = [{"fault": name, "aim": "one", "nodes": ["n1"]} for name in ("lying-disk", "power-loss")]
    options = [*one_after_another(tmp_path, faults), "--json"]

    def once():
        done = subprocess.run(
            command(tmp_path, hosts, *options), capture_output=True, text=True, check=False, timeout=280
        )
        assert done.returncode in (0, 1, 2), "a disk that lies breaks what Raft promises; " + done.stderr
        assert left_on(hosts) == {}
        results = json.loads((tmp_path / "latest" / "results.json").read_text())
        return [line for event in results["fault_events"] for line in event["evidence"]]

    def seen(lines):
        return {words: any(words in line for line in lines) for words in ("bytes lost", "lost power")}

    until_all_was_seen(once, seen, random="whether a write is unsynced at the instant of the power loss")


@pytest.mark.parametrize("number", cases([signal.SIGINT, signal.SIGKILL], default=[signal.SIGKILL]))
def test_hosts_clean_up_by_themselves(hosts, tmp_path, number):
    options = ("--fault", "pause", "--fault", "partition", "--time-limit", "60", "--rate", "20")
    with subprocess.Popen(
        command(tmp_path, hosts, *options),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    ) as process:
        wait_for_answers(tmp_path)
        assert set(left_on(hosts)) == set(NODES), "there is something to remove"
        (os.killpg if number == signal.SIGINT else os.kill)(process.pid, number)
        process.communicate(timeout=60)
    assert process.returncode == (2 if number == signal.SIGINT else -signal.SIGKILL)
    assert eventually(lambda: left_on(hosts) == {}), left_on(hosts)


def test_a_host_that_hears_nothing_any_more_cleans_up(hosts, tmp_path, monkeypatch):
    """The network was cut and the harness killed: the connection never ended, and all stayed on the host."""
    monkeypatch.setattr(watchdog, "SILENCE_S", 2.0)
    names, (key, known), _ = hosts
    site = Site(pool_for(NODES, list(names.values()), key, known))

    async def main():
        await site.open()
        await asyncio.sleep(3)
        assert set(left_on(hosts)) == set(NODES), "whoever hears from us stays"
        for one in site._watchdogs.values():
            one.release()
        assert await asyncio.to_thread(eventually, lambda: left_on(hosts) == {}, 10)
        site.drop()

    asyncio.run(main())


#: Signals the sshd that is the parent of the watchdog, and spares the connection through which the test looks around.
SIGNAL_SESSION = """
for process in /proc/[0-9]*; do
  grep -saoE '[A-Za-z0-9+/=]{{99,}}' $process/cmdline | base64 -d 2>/dev/null | grep -q 'echo gon[e]' || continue
  parent=$(awk '/^PPid/ {{print $2}}' $process/status)
  if grep -qs '^sshd' /proc/$parent/comm; then kill -{name} $parent; echo $parent; fi
done
"""
#: For each phase of a run, the method with which it begins.
PHASES = {
    "start": (Monitor, "wait_until_ready"),
    "load": (PlannedLoad, "perform"),
    "kill": (SshMachines, "kill"),
    "restart": (Injector, "stop"),
    "healing": (Injector, "heal_all"),
    "recovery": (RealCluster, "recover"),
    "final reads": (FinalPhase, "_make_final_reads"),
    "cleanup": (SshMachines, "close"),
}


@pytest.fixture
def run_losing_n2(hosts, cli, tmp_path, monkeypatch):
    """Returns a function that makes a run, in one phase of which the sshd of n2 gets a signal."""
    sessions = []

    def run(phase, signal_name, *options):
        owner, name = PHASES[phase]
        original = getattr(owner, name)

        async def after_the_loss(*arguments, **keywords):
            if not sessions:
                sessions.extend(hosts[2].run("n2", SIGNAL_SESSION.format(name=signal_name)).decode().split())
                # The worst case: the watchdog has killed the node before the run can notice anything.
                assert eventually(lambda: "n2" not in left_on(hosts))
            return await original(*arguments, **keywords)

        monkeypatch.setattr(owner, name, after_the_loss)
        kill = {"fault": "kill", "aim": "named", "nodes": ["n2"]}
        (tmp_path / "kill.json").write_text(
            json.dumps([{"id": "kill", "start_ms": 500, "stop_ms": 1500, "fault": kill}])
        )
        options = ("--time-limit", "3", "--rate", "20", "--seed", "1", "--fault-plan", "kill.json", *options)
        return cli(*command(tmp_path / "store", hosts, *options)[3:], cwd=tmp_path)

    yield run
    hosts[2].run("n2", f"kill -KILL {' '.join(sessions)} 2>/dev/null || true")
    assert eventually(lambda: left_on(hosts) == {}), left_on(hosts)


@pytest.mark.parametrize("how", cases(["closed", "silent"], default=["closed"]))
@pytest.mark.parametrize(
    "phase", cases([phase for phase in PHASES if phase != "start"], default=["recovery"])
)
def test_a_lost_connection_is_unknown_and_names_its_host(
    hosts, run_losing_n2, tmp_path, monkeypatch, phase, how
):
    if how == "silent":
        monkeypatch.setattr(watchdog, "SILENCE_S", 5.0)
    done = run_losing_n2(phase, "KILL" if how == "closed" else "STOP")
    assert done.returncode == 2, done.stdout + done.stderr
    assert f"the connection to {hosts[0]['n2']}, the host of n2, was lost" in done.stdout
    results = json.loads((tmp_path / "store/latest/results.json").read_text())
    assert results["signature"] == "harness: connection-lost (raft)"
    assert "n2 ended" not in done.stdout + done.stderr
    assert "listens to clients" in (tmp_path / "store/latest/nodes/n2.log").read_text()


@pytest.mark.long
def test_a_connection_that_is_lost_before_the_run_begins_is_an_error_that_names_its_host(
    hosts, run_losing_n2
):
    done = run_losing_n2("start", "KILL")
    assert done.returncode == 255
    assert f"the connection to {hosts[0]['n2']}, the host of n2, was lost" in done.stderr


@pytest.mark.long
def test_a_violation_in_the_history_outweighs_a_lost_connection(run_losing_n2, monkeypatch):
    make_final_reads = FinalPhase._make_final_reads

    async def with_impossible_read(phase, workers):
        phase._run.recorder.record(999, "invoke", "read", "k0")
        phase._run.recorder.record(999, "ok", "read", "k0", -1)
        await make_final_reads(phase, workers)

    monkeypatch.setattr(FinalPhase, "_make_final_reads", with_impossible_read)
    done = run_losing_n2("final reads", "KILL")
    assert done.returncode == 1, done.stdout + done.stderr
    assert "not linearizable" in done.stdout


def test_a_kill_is_over_when_all_processes_of_the_node_are_gone(hosts):
    names, (key, known), _ = hosts
    site = Site(pool_for(["n1"], [names["n1"]], key, known))
    asyncio.run(site.open())
    try:
        # A process with much memory takes a while to die.
        child = b"import os, time; ballast = bytes([1]) * 2**29\n"
        child += b"os.symlink(f'/proc/{os.getpid()}', 'child'); time.sleep(999)"
        site.pool.put("n1", site.directory / "child.py", child)
        site.pool.put("n1", site.directory / "node.sh", b"python3 child.py & wait")
        site.pool.put("n1", site.directory / "secrets", b"")
        site.start("n1", ["sh", "node.sh"], {})

        def has_child():
            return site.pool.ask("n1", f"[ ! -e {site.directory}/child ] || echo yes")

        assert eventually(has_child)
        site.kill("n1")
        assert not has_child()
    finally:
        asyncio.run(site.close())


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_server_that_has_left_its_session_goes_too(hosts, is_restarted):
    names, (key, known), pool = hosts
    site = Site(pool_for(["n1"], [names["n1"]], key, known))

    def daemons():
        return pool.run("n1", "grep -lsa '^sleep.987' /proc/[0-9]*/cmdline; true").split()

    asyncio.run(site.open())
    try:
        site.pool.put("n1", site.directory / "secrets", b"")
        site.start("n1", ["setsid", "-f", "sleep", "987"], {})
        assert eventually(lambda: site.describe_exit("n1") and daemons())
        if is_restarted:
            site.start("n1", ["sleep", "99"], {})
            assert daemons() == []
    finally:
        asyncio.run(site.close())
    assert eventually(lambda: daemons() == [], 5)


def test_what_was_being_started_while_the_run_ended_goes_too(hosts):
    """A node that was started by a change of membership made its directory again after it was removed."""
    names, (key, known), _ = hosts
    site = Site(pool_for(NODES, list(names.values()), key, known))

    async def main():
        await site.open()
        again = f"while :; do mkdir -p {site.directory}/data; sleep 0.01; done"
        await site.pool.call(site.pool.run, "n1", f"setsid sh -c '{again}' </dev/null >/dev/null 2>&1 &")
        await site.close()

    asyncio.run(main())
    assert left_on(hosts) == {}


@pytest.mark.long
def test_hosts_whose_tmp_takes_no_programs(hosts, tmp_path, monkeypatch):
    """Libraries could not be loaded from there, not even that by which nodes read JSON."""
    with contextlib.closing(connect_engine()) as client:
        kind = type(client.containers)
        monkeypatch.setattr(kind, "create", partialmethod(kind.create, tmpfs={"/tmp": "rw,noexec"}))
        box = RunContainers(client)
        try:
            names, keys = start_hosts(box, tmp_path)
            done = subprocess.run(
                command(tmp_path, (names, keys, None), "--fault", "clock", "--time-limit", "5", "--rate", "20"),
                capture_output=True, text=True, check=False, timeout=280,
            )  # fmt: skip
            left = [
                box.run(node, "ls -d /var/tmp/splitbrain-* /tmp/splitbrain-* 2>/dev/null || true")
                for node in NODES
            ]
        finally:
            box.remove()
    assert done.returncode in (0, 2), "a fault may come late; " + done.stderr
    assert (
        json.loads((tmp_path / "latest" / "results.json").read_text())["checks"]["linearizable"]["valid"]
        is True
    )
    assert left == ["", "", ""]


def test_an_unknown_host_key_is_refused(hosts, tmp_path):
    nobody = tmp_path / "known_hosts"
    nobody.touch()
    done = subprocess.run(
        command(tmp_path / "store", hosts, "--fault", "none", known_hosts=str(nobody)),
        capture_output=True, text=True, check=False, env=os.environ | {"HOME": str(tmp_path)},
    )  # fmt: skip
    assert done.returncode == 255
    assert "its host key is not in known_hosts" in done.stderr
    assert "ssh-keyscan" in done.stderr
    assert len(done.stderr.strip().splitlines()) == 1
    assert not (tmp_path / "store").exists()


def test_a_key_that_is_refused_is_named(hosts, tmp_path):
    names, (_, known), _ = hosts
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(tmp_path / "key")], check=True)
    with pytest.raises(SetupError, match=r"failed; name the key with --ssh-key, or .*ssh-copy-id tester@"):
        ssh.probe(tuple(names.values()), str(tmp_path / "key"), known)


def test_hosts_are_known_by_their_names_in_the_configuration_of_ssh(hosts, tmp_path, monkeypatch):
    names, (key, known), _ = hosts
    lines = [f"Host db-{node}\n  HostName {host.partition('@')[2]}" for node, host in names.items()]
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh" / "config").write_text(
        "\n".join([*lines, f"Host *\n  User tester\n  IdentityFile {key}"])
    )
    monkeypatch.setenv("HOME", str(tmp_path))
    found = ssh.probe(tuple(f"db-{node}" for node in names), None, known)
    assert found.can("htb", "u32"), found.refusals


@pytest.mark.long
@pytest.mark.parametrize(
    ("settings", "works"),
    [
        ("IdentityFile {home}/locked\nIdentitiesOnly yes", True),
        ("IdentityFile {key}.pub\nIdentitiesOnly yes", True),
        ("IdentityAgent {home}/agent", True),
        ("IdentityFile {home}/other\nIdentitiesOnly yes", False),
        ("IdentityFile {home}/locked\nIdentityAgent none", False),
    ],
)
def test_the_keys_of_an_agent_are_used_as_ssh_uses_them(hosts, tmp_path, monkeypatch, settings, works):
    names, (key, known), _ = hosts
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh/config").write_text(settings.format(home=tmp_path, key=key))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SSH_AUTH_SOCK", str(tmp_path / "agent"))
    with contextlib.ExitStack() as stack:
        agent = stack.enter_context(subprocess.Popen(["ssh-agent", "-D", "-a", tmp_path / "agent"]))
        stack.callback(agent.terminate)
        assert eventually((tmp_path / "agent").exists)
        script = f"ssh-add {key}; cp -p {key} locked; ssh-keygen -p -a 1 -P '' -N phrase -f locked; "
        subprocess.run(
            ["sh", "-ec", script + "ssh-keygen -qt ed25519 -N '' -f other"], cwd=tmp_path, check=True
        )
        if settings.startswith("IdentityAgent"):
            monkeypatch.delenv("SSH_AUTH_SOCK")
        pool = stack.enter_context(contextlib.closing(pool_for(["n1"], [names["n1"]], None, known)))
        with contextlib.nullcontext() if works else pytest.raises(SetupError, match="authentication failed"):
            assert pool.run("n1", "whoami") == b"tester\n"


@pytest.mark.parametrize(
    ("port", "text"),
    [
        (8000, "already has a server on port 8000, which the clients would write to"),
        (7000, "n2 ended with exit code 255, last output: .*address already in use"),
    ],
)
def test_a_port_in_use_ends_the_run_before_any_operation(hosts, tmp_path, port, text):
    listener = hosts[2].open_channel("n2", f"exec python3 -m http.server {port}")
    try:
        listens = f"cat /proc/net/tcp | grep -c ':{port:04X} .* 0A ' || true"
        assert eventually(lambda: int(hosts[2].run("n2", listens)) > 0)
        done = subprocess.run(
            command(tmp_path, hosts, "--fault", "none"), capture_output=True, text=True, check=False
        )
    finally:
        hosts[2].run("n2", "pkill -f [h]ttp.server || true")
        listener.close()
    assert done.returncode == 255
    assert re.search(f"^splitbrain: cluster 'ssh': .*{text}", done.stderr.strip().splitlines()[-1])
    assert eventually(lambda: left_on(hosts) == {}), left_on(hosts)


def test_a_command_that_ends_at_once_keeps_the_connection(hosts, monkeypatch):
    """Sshd drops a connection on which the end of the input follows the close of its channel."""
    send = paramiko.Transport._send_user_message

    def send_late(transport, message):
        if (
            message.asbytes()[0] == paramiko.common.MSG_CHANNEL_EOF
            and threading.current_thread() is not transport
        ):
            time.sleep(0.5)
        send(transport, message)

    monkeypatch.setattr(paramiko.Transport, "_send_user_message", send_late)
    pool = hosts[2]
    client = pool.connect("n1")
    for _ in range(2):
        assert (pool.run("n1", "sleep 0.1"), pool.execute("n1", "sleep 0.1", 5, 99)[0]) == (b"", 0)
    assert (pool.run("n1", "cat"), pool.connect("n1")) == (b"", client)


def test_commands_are_bounded_and_connections_are_opened_again(hosts):
    pool = hosts[2]
    with pytest.raises(CommandError, match=r"'exit 3' on n1 failed"):
        pool.run("n1", "exit 3")
    pool.connect("n1").close()
    assert pool.run("n1", "cat", b"after it broke") == b"after it broke"
    assert len(pool.run("n1", "head -c 3000000 /dev/zero")) == 3_000_000


@pytest.mark.long
def test_a_database_of_ones_own_with_the_server_that_was_built_here(hosts, tmp_path, until_all_was_seen):
    """Its program is brought to the hosts, its clients run here, and nothing stays there."""
    server = shutil.which("etcd")
    if server is None:
        pytest.skip("no etcd; on Debian: apt-get install etcd-server")
    (tmp_path / "mydb.py").write_text(
        "from splitbrain.harness.systems.adapters.etcd import Etcd\n"
        f"class MyDb(Etcd):\n    programs = ({server!r},)\n    packages = ()\n"
    )
    options = ["--system", f"{tmp_path}/mydb.py:MyDb", "--time-limit", "15", "--rate", "30", "--json"]
    options += ["--fault", "partition", "--fault", "kill", "--fault", "pause"]

    def once():
        done = subprocess.run(
            command(tmp_path, hosts, *options), capture_output=True, text=True, check=False, timeout=280
        )
        assert left_on(hosts) == {}
        summary = json.loads(done.stdout.splitlines()[-1])
        demand_valid(done.returncode, summary, done.stderr)
        return summary

    until_all_was_seen(
        once,
        lambda summary: {"operations": summary["ok"] > 20},
        random="etcd draws its election timeouts, which decide how long it is unavailable",
    )


@pytest.mark.long
def test_an_adapter_runs_commands_on_a_host(hosts, tmp_path):
    options = ["--system", f"{payments.__file__}:ThreeNodes", "--workload", "set", "--time-limit", "8"]
    options += ["--fault", "phases(any(),inspect:db)"]
    done = subprocess.run(
        command(tmp_path, hosts, *options), capture_output=True, text=True, check=False, timeout=280
    )
    assert done.returncode == 0, done.stdout + done.stderr
    events = json.loads((tmp_path / "latest/results.json").read_text())["fault_events"]
    assert events[0]["evidence"] == ["n2: inspect returned"]
    assert left_on(hosts) == {}
