"""Each network fault acts on each kind of traffic, on each cluster.

The oracle is `traffic_agent.py` inside the nodes. n1 sends, the link to n2 has the fault, and n3 must notice nothing.
tests/system/test_nemesis_uml.py runs the rows for netem in a guest whose kernel has it.
"""

import asyncio
import contextlib
import functools
import itertools
import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.nemesis.linux import helpers, owners
from splitbrain.nemesis.linux.backend import parse, probe_script
from splitbrain.nemesis.linux.netns import Netns, NetnsError
from splitbrain.nemesis.linux.network import Network
from splitbrain.nemesis.linux.reach import CommandReach, NetworkError
from splitbrain.nemesis.linux.shells import ShellReach
from splitbrain.nemesis.target import HEALTHY, OVERFLOW, LinkRule, Meter, Ruleset
from tests.system.netlab import NODES, PATIENCE_S, backend_of, daemon_in

pytestmark = [pytest.mark.system, pytest.mark.exclusive, pytest.mark.timeout(600)]

AGENT = Path(__file__).with_name("traffic_agent.py").read_text()
COUNT, DELAY_S, QUIET_S = 20, 0.4, 0.15
SMALL, FRAGMENTED = 600, 4000  # bytes
LINK = ("n1", "n2")
CUT = Ruleset({LINK: LinkRule(blocked=True)})

#: The protocol, the address and the device of each kind of traffic. n3 gets those for a group too.
UNICAST = {
    "IPv4": ("udp", "{n2}", "eth0"),
    "IPv6": ("udp", "fd77::2", "eth0"),
    "link-local IPv6": ("udp", "fe80::2", "eth0"),
    "second interface": ("udp", "10.77.0.2", "second"),
    "second interface, IPv6": ("udp", "fd78::2", "second"),
    "second interface, link-local IPv6": ("udp", "fe80::1:2", "second"),
    "later address": ("udp", "10.78.{row}.2", "eth0"),
}
GROUP = {
    "multicast": ("udp", "239.1.2.3", "eth0"),
    "broadcast": ("udp", "10.77.0.255", "second"),
    "IPv6 multicast": ("udp", "ff02::9000", "second"),
    "VRRP": ("vrrp", "224.0.0.18", "eth0"),
}
SET_UP = """
ip link add second link eth0 type macvlan mode bridge && ip link set second up
ip addr add 10.77.0.{0}/24 dev second
ip addr add fd78::{0}/64 dev second nodad; ip addr add fe80::1:{0}/64 dev second nodad
ip addr add fd77::{0}/64 dev eth0 nodad; ip addr add fe80::{0}/64 dev eth0 nodad && echo eth0 has IPv6
"""


# What a listener must have heard: `delays` has a list for each message number, and `copies` is its healthy length.
def is_healthy(delays, copies):
    return has_all(delays, copies) and min(map(min, delays.values())) < DELAY_S


def has_all(delays, copies):
    return [len(delays[number]) for number in range(COUNT)] == [copies] * COUNT


def is_silent(delays, _copies):
    return not any(delays.values())


def is_damaged(delays, copies):
    return sum(map(len, delays.values())) < COUNT * copies / 2


def is_late_once(delays, copies):
    return has_all(delays, copies) and DELAY_S <= min(map(min, delays.values())) < 2 * DELAY_S


def is_doubled(delays, copies):
    return has_all(delays, 2 * copies)


def is_reordered(delays, copies):
    return has_all(delays, copies) and min(map(min, delays.values())) < DELAY_S <= max(
        map(max, delays.values())
    )


def is_throttled(delays, copies):
    return has_all(delays, copies) and max(map(max, delays.values())) > 0.11


#: The rule, its port, what becomes of datagrams, and whether TCP works (None if that is not tried).
FAULTS = {
    "partition": (LinkRule(blocked=True), 0, is_silent, False),
    "latency": (LinkRule(delay_ms=1000 * DELAY_S), 0, is_late_once, None),
    "loss": (LinkRule(loss=1.0), 0, is_silent, False),
    "duplicate": (LinkRule(duplicate=1.0), 0, is_doubled, True),
    "reorder": (LinkRule(delay_ms=1000 * DELAY_S, reorder=0.5), 0, is_reordered, None),
    "corrupt": (LinkRule(corrupt=1.0), 0, is_damaged, None),
    "rate": (LinkRule(rate_kbit=700), 0, is_throttled, None),
    "reset": (LinkRule(reset=1.0), 0, is_healthy, False),
    "partition of the port": (LinkRule(blocked=True), 9000, is_silent, False),
    "latency of the port": (LinkRule(delay_ms=1000 * DELAY_S), 9000, is_late_once, None),
    "loss of the port": (LinkRule(loss=1.0), 9000, is_silent, False),
    "partition of another port": (LinkRule(blocked=True), 9001, is_healthy, True),
    "healed": (LinkRule(), 0, is_healthy, True),
}


#: These rows are tried with fragments too. netem draws for each fragment, so only some datagrams would overtake.
WITH_FRAGMENTS = (
    "partition",
    "latency",
    *(name for name, (_, port, _, _) in FAULTS.items() if port),
    "duplicate",
)
#: The bytes of the fragments that wait for the rest of their datagram.
WAITING_FRAGMENTS = (
    "cat /proc/net/sockstat /proc/net/sockstat6 | awk '/^FRAG/ { sum += $5 } END { print sum }'"
)


class Nodes:
    """An agent on each node of a network."""

    def __init__(self, network):
        self.network, self.agents, self.rows = network, {}, itertools.count()
        self.kinds = UNICAST | GROUP

    async def ask(self, node, *command):
        await self.agents[node].send(json.dumps(command))
        answer = json.loads(await self.agents[node].read_line())
        assert "ok" in answer, (node, command, answer)
        return answer["ok"]

    async def open(self):
        for number, node in enumerate(NODES, 1):
            python = self.network._helpers._python
            self.agents[node] = await self.network._reach.talk(node, [python, "-c", AGENT])
            if not await self.ask(node, "shell", SET_UP.format(number)):  # Docker has switched it off there
                self.kinds = {kind: way for kind, way in self.kinds.items() if "IPv6" not in kind}
            groups = [self.kinds[kind][1:] for kind in self.kinds if kind in GROUP and kind != "broadcast"]
            await self.ask(node, "listen", groups)

    async def add_addresses(self):
        """Give n1 and n2 new addresses, and return the targets of all kinds."""
        row = next(self.rows)
        for number, node in enumerate(LINK, 1):
            await self.ask(node, "shell", f"ip addr add 10.78.{row}.{number}/24 dev eth0")
        n2 = self.network._nodes["n2"].address
        return {
            kind: (how, host.format(n2=n2, row=row), device)
            for kind, (how, host, device) in self.kinds.items()
        }

    async def heard(self, node, tag):
        delays = defaultdict(lambda: defaultdict(list))
        for kind, number, delay_s in await self.ask(node, "messages", tag):
            delays[kind][number].append(delay_s)
        return delays

    async def wrong_kinds(self, node, tag, oracles, copies):
        """Wait until the node has heard what is expected, and a little longer; return the kinds of which it has not."""
        until_s = time.monotonic() + PATIENCE_S / 4
        is_last = False
        while True:
            heard = await self.heard(node, tag)
            wrong = [kind for kind, oracle in oracles.items() if not oracle(heard[kind], copies[kind])]
            if is_last:
                return wrong
            is_last = not wrong or time.monotonic() > until_s
            await asyncio.sleep(QUIET_S if is_last else 0.05)

    async def copies(self):
        """Return how often each message arrives without a fault: a broadcast does on both interfaces."""
        targets = await self.add_addresses()
        for attempt in range(50):  # until the neighbours are known
            await self.ask("n1", "send", attempt, targets, 1)
            await asyncio.sleep(QUIET_S)
            heard = await self.heard("n2", attempt)
            if heard.keys() == targets.keys():
                return {kind: len(heard[kind][0]) for kind in targets}
        pytest.fail(f"without a fault, {targets.keys() - heard.keys()} do not arrive")


@contextlib.asynccontextmanager
async def agents_on(network):
    nodes = Nodes(network)
    try:
        await nodes.open()
        yield nodes
    finally:
        for agent in nodes.agents.values():
            await agent.close()


async def wrong_cells(network, *, has_own_links=True, faults=FAULTS):
    wrong = []
    async with agents_on(network) as nodes:
        copies = await nodes.copies()
        rows = [(name, *row, SMALL) for name, row in faults.items()]
        for name in filter(faults.__contains__, WITH_FRAGMENTS):
            rule, port, oracle, _ = faults[name]
            rows.append((f"{name}, in fragments", rule, port, oracle, None, FRAGMENTED))
        for fault, rule, port, oracle, has_tcp, size in rows:
            rules = Ruleset(ports={(*LINK, port): rule}) if port else Ruleset({LINK: rule})
            await network.apply(rules)
            targets = await nodes.add_addresses()
            if size == FRAGMENTED:
                # The kernel mixes up the fragments of a broadcast's two copies. A large multicast is not duplicated.
                left_out = GROUP if rule.duplicate else ("broadcast",)
                targets = {kind: target for kind, target in targets.items() if kind not in left_out}
            if not has_own_links:  # there a new address is known only from the next poll on
                await network.apply(rules)
            await nodes.ask("n1", "send", fault, targets, COUNT, oracle is is_throttled, size)
            oracles = dict.fromkeys(targets, oracle) | ({"VRRP": is_healthy} if port else {})
            wrong += [(fault, kind) for kind in await nodes.wrong_kinds("n2", fault, oracles, copies)]
            unaffected = dict.fromkeys(GROUP.keys() & targets.keys(), is_healthy)
            wrong += [
                (fault, kind, "n3") for kind in await nodes.wrong_kinds("n3", fault, unaffected, copies)
            ]
            if has_tcp is not None:
                unicast = {kind: target for kind, target in targets.items() if kind in UNICAST}
                working = await nodes.ask("n1", "connect", unicast, PATIENCE_S if has_tcp else QUIET_S)
                wrong += [(fault, kind, "TCP") for kind in unicast if (kind in working) != has_tcp]
            await network.apply(HEALTHY)
            if int(await nodes.ask("n2", "shell", WAITING_FRAGMENTS)):
                wrong.append((fault, "fragments are left"))
    return wrong


@contextlib.asynccontextmanager
async def namespaces(backend_name="tc and nfqueue", *, has_queue=True, before="", **options):
    try:
        net = Netns(NODES, rootless=os.geteuid() != 0)
    except NetnsError as error:
        pytest.skip(str(error))
    with net:
        backend = backend_of(backend_name, parse(net.run("n1", ["sh"], probe_script(sys.executable))))
        if not has_queue:
            backend = replace(backend, shapes=None, resets=None)
        net.run("n1", ["sh"], before)
        network = Network(ShellReach(net.command, net.namespace_of), net.addresses, backend, **options)
        try:
            await network.open(expects_faults=True)
            yield network
        finally:
            await network.heal()


def leaks(network):
    return {(meter.src, meter.dst, meter.leak) for meter in network.met if meter.leak}


def on_cluster(directory, script, **settings):
    return on_machines(directory, lambda machines: script(machines.network), **settings)


def on_machines(directory, script, **settings):
    import splitbrain  # noqa: PLC0415 - the guest, in which imports are slow, does not need these
    from splitbrain.harness import clusters  # noqa: PLC0415
    from splitbrain.harness.definition.drivers import by_name  # noqa: PLC0415

    config = clusters.with_nodes(splitbrain.Config(nodes=len(NODES), faults=(), **settings))
    cluster = clusters.make_cluster(splitbrain.draw_plan(config, 1), by_name("raft"), directory)
    (directory / "nodes").mkdir()

    async def main():
        try:
            await cluster.machines.open(cluster.supervisor.launch)
            return await script(cluster.machines)
        finally:
            await cluster.close()

    return cluster.run(main)


def compose_file(directory):
    from splitbrain.harness.clusters.docker import images  # noqa: PLC0415

    service = {"image": images.node_image(), "command": ["sleep", "600"], "init": True}
    service["sysctls"] = {"net.ipv6.conf.default.disable_ipv6": 0}  # for the second interface
    file = directory / "compose.yaml"
    network = {"enable_ipv6": True, "ipam": {"config": [{"subnet": f"fd5b:{secrets.token_hex(2)}::/64"}]}}
    file.write_text(
        json.dumps(
            {"version": "2.4", "networks": {"default": network}, "services": dict.fromkeys(NODES, service)}
        )
    )
    return str(file)


@pytest.mark.parametrize(
    "cluster",
    [
        "local",
        "docker",
        pytest.param("compose", marks=pytest.mark.long),
        pytest.param("ssh", marks=pytest.mark.long),
        "tc and netem",
        pytest.param("iptables and nfqueue", marks=pytest.mark.long),
    ],
)
def test_each_fault_acts_on_each_kind_of_traffic(cluster, request, tmp_path):
    async def in_namespaces():
        async with namespaces(cluster, has_own_links=True) as network:
            wrong = await wrong_cells(network)
            assert leaks(network) == set()
            return wrong

    if " and " in cluster:
        assert asyncio.run(in_namespaces()) == []
        return
    settings = {}
    if cluster != "local":
        request.getfixturevalue("engine")
    if cluster == "compose":
        settings = {"compose_file": compose_file(tmp_path)}
    if cluster == "ssh":
        hosts, (key, known_hosts), _ = request.getfixturevalue("ssh_hosts")
        settings = {"hosts": tuple(hosts.values()), "ssh_key": key, "ssh_known_hosts": known_hosts}
    script = functools.partial(wrong_cells, has_own_links=cluster != "ssh")
    assert on_cluster(tmp_path, script, cluster=cluster, **settings) == []


@pytest.mark.parametrize("cluster", ["local", pytest.param("docker", marks=pytest.mark.long), "compose"])
def test_a_fault_holds_until_its_node_is_killed(cluster, request, tmp_path):
    """The agent stays in n2's network for as long as that exists, so it hears whatever the node could hear."""
    settings = {}
    if cluster != "local":
        request.getfixturevalue("engine")
    if cluster == "compose":
        settings = {"compose_file": compose_file(tmp_path)}

    async def script(machines):
        network = machines.network
        async with agents_on(network) as nodes:
            if cluster == "compose":  # the kill also ends the agent's container
                pid = machines._deployed_nodes.container("n2").attrs["State"]["Pid"]
                await nodes.agents["n2"].close()
                entrance = CommandReach(lambda _, argv: ["nsenter", f"--target={pid}", "--net", *argv])
                nodes.agents["n2"] = await entrance.talk("n2", [sys.executable, "-c", AGENT])
                await nodes.ask("n2", "listen", [])
            await nodes.ask("n1", "stream", "healthy", network._nodes["n2"].address, 1)
            await asyncio.sleep(QUIET_S)
            await nodes.ask("n1", "stop", "healthy")
            await network.apply(Ruleset(ports={(*LINK, 9000): LinkRule(blocked=True)}))
            await nodes.ask("n1", "stream", "cut", network._nodes["n2"].address, 1)
            await machines.kill("n2")
            assert await nodes.ask("n1", "stop", "cut") > 0
            assert await nodes.ask("n2", "count_of", "healthy") > 0
            assert await nodes.ask("n2", "count_of", "cut") == 0

    on_machines(tmp_path, script, cluster=cluster, **settings)


async def missing(nodes, tag):
    """End n1's stream, and return how many of its datagrams do not reach n2."""
    sent = await nodes.ask("n1", "stop", tag)
    heard_before, heard = -1, 0
    while heard_before < heard < sent:
        await asyncio.sleep(DELAY_S)
        heard_before, heard = heard, await nodes.ask("n2", "count_of", tag)
    return sent - heard


@pytest.mark.parametrize("backend", ["tc and nfqueue", "tc and netem"])
def test_a_latency_loses_no_packet_when_it_changes_or_heals(backend):
    slow = [LinkRule(delay_ms=100), LinkRule(delay_ms=50, jitter_ms=20, reorder=0.1), LinkRule()]

    async def main():
        async with namespaces(backend) as network, agents_on(network) as nodes:
            await nodes.copies()
            await nodes.ask("n1", "stream", "tag", "10.91.0.2", 5)
            for rule in slow * 5:
                await network.apply(Ruleset({LINK: rule}))
                await asyncio.sleep(0.1)
            assert await missing(nodes, "tag") == 0
            assert network.met[Meter(*LINK)] > 0

    asyncio.run(main())


@pytest.mark.parametrize("other_rule", [LinkRule(delay_ms=1), LinkRule(blocked=True)], ids=["slow", "cut"])
def test_a_daemon_that_falls_behind_loses_no_packet_or_counts_it(other_rule):
    """The fault is on another port, but the stream's packets go through the same queue."""

    async def main():
        async with namespaces() as network, agents_on(network) as nodes:
            await nodes.copies()
            await network.apply(Ruleset(ports={(*LINK, 9001): other_rule}))
            daemon = daemon_in(network._reach.namespace_of("n2"))
            os.kill(daemon, signal.SIGSTOP)
            await nodes.ask("n1", "stream", "tag", "10.91.0.2", 50)
            await asyncio.sleep(2)
            sent = await nodes.ask("n1", "stop", "tag")
            os.kill(daemon, signal.SIGCONT)
            await network.apply(HEALTHY)
            await asyncio.sleep(QUIET_S)
            statistics = await nodes.ask("n2", "shell", "grep '^Udp: [0-9]' /proc/net/snmp")
            _, delivered, _, refused, *_ = statistics.split()  # the agent's socket may be full
            return sent, int(delivered) + int(refused), network.met[Meter(*LINK, effect=OVERFLOW)]

    sent, arrived, dropped = asyncio.run(main())
    assert arrived + dropped == pytest.approx(sent, abs=100)  # `copies` has sent some more
    assert (dropped > 0) == other_rule.blocked


KEEPALIVED = """
printf 'vrrp_instance test {{\\nversion 3\\ninterface eth0\\nvirtual_router_id 7\\npriority {priority}\\nadvert_int 0.2
virtual_ipaddress {{\\n10.79.0.9\\n}}\\n}}\\n' > {base}.conf
keepalived --dont-fork --vrrp --no-syslog -f {base}.conf -p {base}.pid -r {base}-vrrp.pid >/dev/null 2>&1 & echo $!
"""


@pytest.mark.parametrize("cluster", ["local", pytest.param("docker", marks=pytest.mark.long)])
def test_the_backup_of_keepalived_takes_over_during_a_partition(cluster, request, tmp_path):
    if shutil.which("keepalived") is None:
        pytest.skip("no keepalived")
    if cluster == "docker":  # its containers' networks are entered with this machine's programs
        request.getfixturevalue("engine")

    async def script(network):
        async def wait_for_masters(*expected):
            for _ in range(200):
                found = [
                    await network._reach.run(node, ["ip", "addr", "show", "to", "10.79.0.9"]) for node in LINK
                ]
                if (masters := tuple(itertools.compress(LINK, found))) == expected:
                    return
                await asyncio.sleep(0.1)
            pytest.fail(f"the masters are {masters}, and not {expected}")

        pids = {}
        try:
            for node, priority in zip(LINK, (200, 100), strict=True):
                command = KEEPALIVED.format(base=tmp_path / node, priority=priority)
                pids[node] = (await network._reach.run(node, ["sh"], command)).strip()
            await wait_for_masters("n1")
            await network.apply(Ruleset(dict.fromkeys((LINK, LINK[::-1]), LinkRule(blocked=True))))
            await wait_for_masters("n1", "n2")
            await network.apply(HEALTHY)
            await wait_for_masters("n1")
            assert leaks(network) == set()
        finally:
            for node, pid in pids.items():
                await network._reach.run(node, ["sh"], f"kill {pid}")

    on_cluster(tmp_path, script, cluster=cluster)


OWN_QDISC = "tc qdisc replace dev eth0 root handle 7: tbf rate 100mbit burst 64k latency 50ms"


@pytest.mark.parametrize("is_early", [True, False])
def test_a_node_keeps_its_own_qdisc_and_gets_its_faults(is_early):
    async def main():
        async with namespaces(before=OWN_QDISC if is_early else "", has_own_links=True) as network:
            await network._reach.run("n1", ["sh"], OWN_QDISC)
            names = ("partition", "rate") if is_early else ("partition",)
            assert await wrong_cells(network, faults={name: FAULTS[name] for name in names}) == []
            await network.heal()
            assert "qdisc tbf 7: root" in await network._reach.run(
                "n1", ["tc", "qdisc", "show", "dev", "eth0"]
            )

    asyncio.run(main())


def test_without_a_queue_a_node_with_its_own_qdisc_is_rejected():
    async def main():
        async with namespaces(before=OWN_QDISC, has_queue=False):
            pass

    with pytest.raises(NetworkError, match=r"n1 has a qdisc of its own \(tbf 7: on eth0\)"):
        asyncio.run(main())


NEW_SOURCE = "ip addr add 10.79.0.1/24 dev eth0"
FROM_NEW_SOURCE = (*GROUP["multicast"], "10.79.0.1")
MULTICAST = "UDP to 239.1.2.3 port 9000"


@pytest.mark.parametrize(
    ("options", "node", "script", "target", "leak"),
    [
        pytest.param(
            {"has_own_links": True}, "n1", NEW_SOURCE, FROM_NEW_SOURCE, None, id="known MAC address"
        ),
        pytest.param(
            {"has_queue": False}, "n1", "", ("udp", "10.91.0.2", "eth0"), None, id="cut by tc alone"
        ),
        pytest.param({"has_queue": False}, "n1", "", GROUP["multicast"], MULTICAST, id="no queue"),
        pytest.param({}, "n2", "iptables -t mangle -F", GROUP["multicast"], MULTICAST, id="rules removed"),
        pytest.param({}, "n1", "", ("ethernet", "", "eth0"), "a frame of type 0x88b5", id="not IP"),
    ],
)
def test_traffic_that_crosses_a_partition_is_named(options, node, script, target, leak):
    async def main():
        async with namespaces(**options) as network, agents_on(network) as nodes:
            await network.apply(CUT)
            await nodes.ask(node, "shell", script)
            await nodes.ask("n1", "send", "tag", {"kind": target}, 1)
            await asyncio.sleep(QUIET_S)
            await network.apply(HEALTHY)
            assert leaks(network) == ({(*LINK, leak)} if leak else set())
            if target[0] == "udp":
                assert bool(await nodes.heard("n2", "tag")) == bool(leak)

    asyncio.run(main())


@pytest.mark.parametrize("has_queue", [True, False])
def test_a_frame_that_netem_has_damaged_is_no_leak_but_a_missed_one_is(has_queue):
    """Netem flips one bit of a frame. It may be in the type, or make the frame a multicast, or turn n1 into n3."""

    async def main():
        async with (
            namespaces("tc and netem", has_queue=has_queue, has_own_links=True) as network,
            agents_on(network) as nodes,
        ):
            await network.apply(Ruleset({LINK: LinkRule(corrupt=1.0), ("n3", "n2"): LinkRule(blocked=True)}))
            kinds = dict.fromkeys("abcdefghij", ("udp", network._nodes["n2"].address, "eth0"))
            await nodes.ask("n1", "send", "tag", kinds, 500, False, 0)
            await nodes.ask("n1", "send", "tag", {"kind": GROUP["multicast"]}, 1)
            await asyncio.sleep(QUIET_S)
            await network.apply(HEALTHY)
            assert leaks(network) == (set() if has_queue else {(*LINK, MULTICAST)})

    asyncio.run(main())


def test_a_new_source_on_a_foreign_link_is_named_and_then_cut():
    async def main():
        async with namespaces() as network, agents_on(network) as nodes:
            await network.apply(CUT)
            async with network._lock:  # no poll comes between the new address and the packet
                await nodes.ask("n1", "shell", NEW_SOURCE)
                await nodes.ask("n1", "send", "early", {"kind": FROM_NEW_SOURCE}, 1)
            while not leaks(network):  # noqa: ASYNC110 - the network's own poll finds it
                await asyncio.sleep(0.05)
            await nodes.ask("n1", "send", "late", {"kind": FROM_NEW_SOURCE}, COUNT)
            await asyncio.sleep(QUIET_S)
            assert leaks(network) == {(*LINK, MULTICAST)}
            assert await nodes.heard("n2", "early")
            assert not await nodes.heard("n2", "late")

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))


def test_an_open_port_passes_a_partition():
    async def main():
        async with namespaces(open_ports=[9000]) as network, agents_on(network) as nodes:
            await network.apply(Ruleset(dict.fromkeys((LINK, LINK[::-1]), LinkRule(blocked=True))))
            targets = {kind: way for kind, way in (await nodes.add_addresses()).items() if kind in UNICAST}
            assert await nodes.ask("n1", "connect", targets, PATIENCE_S) == list(targets)
            await network.apply(HEALTHY)
            assert leaks(network) == set()

    asyncio.run(main())


def helpers_of(pid):
    """Return each fork server that a process has started, with its children."""
    found = {}
    for child in children_of(pid):
        with contextlib.suppress(OSError):
            if helpers.SERVER.encode() in Path(f"/proc/{child}/cmdline").read_bytes():
                found[child] = children_of(child)
    return found


def children_of(pid):
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_one_server_starts_all_helpers_and_none_outlives_the_run(tmp_path, number):
    fault = {"fault": "partition", "topology": "one", "nodes": ["n2"]}
    (tmp_path / "cut.json").write_text(json.dumps([{"start_ms": 0, "stop_ms": 50_000, "fault": fault}]))
    argv = [sys.executable, "-m", "splitbrain", "run", "--cluster=local", "--nodes=3", "--time-limit=60"]
    until_s = time.monotonic() + 2 * PATIENCE_S
    with subprocess.Popen([*argv, "--fault-plan=cut.json"], cwd=tmp_path, start_new_session=True) as run:
        # Each node gets a `tc` and a daemon, and then the first prober starts.
        while sum(map(len, (servers := helpers_of(run.pid)).values())) < 7 and time.monotonic() < until_s:
            time.sleep(0.05)
        os.killpg(run.pid, number)
    ((server, children),) = servers.items()
    assert len(children) >= 7
    found = [server, *children]
    while any(map(owners.runs, found)) and time.monotonic() < until_s:
        time.sleep(0.05)
    assert not any(map(owners.runs, found))
