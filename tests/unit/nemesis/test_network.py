"""Writing rulesets to nodes, without nodes: who is written when, and what becomes of errors."""

import asyncio
import json
import os
import re
from pathlib import Path
from unittest import mock

import msgspec
import pytest

from splitbrain.nemesis.linux import chains, interfaces, tc
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.network import Network
from splitbrain.nemesis.linux.nfqueue import State
from splitbrain.nemesis.linux.reach import CommandReach, NetworkError
from splitbrain.nemesis.linux.shells import ShellReach
from splitbrain.nemesis.target import HEALTHY, OVERFLOW, UNGUARDED, LinkRule, Meter, Ruleset

ADDRESSES = {"n1": "10.0.0.1", "n2": "10.0.0.2", "n3": "10.0.0.3"}
NETEM = Backend("tc", "tc", "netem", {}, "nfqueue")
QUEUE = Backend("tc", "tc", "nfqueue", {}, "nfqueue")
IPTABLES = Backend("iptables", None, "nfqueue", {}, "nfqueue")
CUT = LinkRule(blocked=True)
SLOW = LinkRule(delay_ms=5)


class Reached:
    """Stands in for the nodes and their helpers, and notes what each is asked for."""

    def __init__(self):
        self.log = []
        self.failing = set()
        self.answers = {}
        self.running = set()
        self.devices = dict.fromkeys(ADDRESSES, "eth0")
        self.addresses = {node: [address] for node, address in ADDRESSES.items()}
        self.qdiscs = {node: {} for node in ADDRESSES}  # by parent

    async def _reach(self, node):
        await asyncio.sleep(0)
        if node in self.failing:
            raise NetworkError(f"{node} is not there")

    async def run(self, node, argv, stdin=""):
        await self._reach(node)
        if argv == interfaces.COMMAND:
            addresses = [{"local": address, "prefixlen": 24} for address in self.addresses[node]]
            device = {"ifname": self.devices[node], "link_type": "ether", "address": f"mac-{node}"}
            return json.dumps([device | {"addr_info": addresses}])
        self.log.append((node, "sh", stdin))
        return ""

    def has(self, node, program):
        return (node, program) in self.running

    async def ask(self, node, program, lines):
        self.running.add((node, program))
        if program == "tc":
            return await self._tc(node, lines.removesuffix(tc.LISTING))
        if (state := msgspec.json.decode(lines, type=State | None)) is not None:
            self.log.append((node, "ask", state))
        if isinstance(answer := self.answers.pop(node, "{}"), Exception):
            raise answer
        return answer

    async def _tc(self, node, batch):
        await self._reach(node)
        qdiscs, device = self.qdiscs[node], self.devices[node]
        if batch:
            self.log.append((node, "tc", batch))
        if "qdisc add" in batch:
            qdiscs[""] = {"kind": "htb", "dev": device, "handle": "5b:"}
        for parent, handle, kind in re.findall(
            r"qdisc replace .* parent (\S+) (?:handle (\S+) )?(\w+)", batch
        ):
            if qdiscs.get(parent, {}).get("handle") != (handle or kind):
                qdiscs[parent] = {"kind": kind, "dev": device, "handle": handle or kind, "parent": parent}
        return json.dumps(list(qdiscs.values()))

    async def end(self, node, program):
        was_running = self.has(node, program)
        self.running.discard((node, program))
        return was_running and node not in self.failing

    async def leave(self, node):
        self.running -= {(node, "tc"), (node, "queue")}
        self.qdiscs[node] = {}

    async def leave_all(self):
        self.running = set()

    def network(self, backend, **options):
        with mock.patch("splitbrain.nemesis.linux.network.Helpers", return_value=self):
            return Network(mock.Mock(["run"], run=self.run), ADDRESSES, backend, **options)

    def last(self, node, what):
        return [content for *entry, content in self.log if entry == [node, what]][-1]

    def take(self):
        """What was asked since the last time: node to kinds of requests, in order."""
        log, self.log = self.log, []
        taken = {}
        for node, what, _ in log:
            taken.setdefault(node, []).append(what)
        return taken


@pytest.fixture(autouse=True)
def no_polls(monkeypatch):
    monkeypatch.setattr("splitbrain.nemesis.linux.network.POLL_S", 600)


@pytest.fixture
def reach():
    return Reached()


def run(network, *steps):
    async def main():
        for step in steps:
            await step(network)

    asyncio.run(main())


def rules(**links):
    return Ruleset({(name[:2], name[3:]): rule for name, rule in links.items()})


def on_open(reach, backend, script, **options):
    async def open_quietly(network):
        await network.open(expects_faults=True)
        reach.take()

    run(reach.network(backend, **options), open_quietly, script)


FROM_N1, OTHER_FROM_N1 = chains.queue_of(0, chains.DIRECT), chains.queue_of(0, chains.OTHER)


def test_only_nodes_concerned_are_written_and_only_when_something_changed(reach):
    async def script(network):
        await network.apply(rules(n1_n2=CUT))
        assert reach.last("n2", "ask").chains == {}, "a fault needs no run of iptables"
        assert reach.take() == {"n1": ["tc"], "n2": ["ask"]}
        await network.apply(rules(n1_n2=CUT))
        assert reach.take() == {}
        await network.apply(rules(n1_n2=CUT, n1_n3=SLOW))
        assert reach.take() == {"n3": ["ask"]}, "tc does the same as before"
        await network.apply(rules(n1_n3=SLOW))
        assert reach.last("n1", "tc").startswith("qdisc replace")
        assert reach.take() == {"n1": ["tc"], "n2": ["ask"]}

    on_open(reach, QUEUE, script)


@pytest.mark.parametrize(
    ("backend", "rule", "of_tc", "of_queue"),
    [
        (NETEM, CUT, "5b:10 blackhole", CUT),
        (IPTABLES, CUT, None, CUT),
        (NETEM, SLOW, "netem limit 100000 delay 5ms 0ms", None),
        (NETEM, LinkRule(jitter_ms=4_294), "delay 2147ms 2147ms", None),
        (NETEM, LinkRule(jitter_ms=4_296), None, LinkRule(jitter_ms=4_296)),
        (NETEM, LinkRule(delay_ms=5, reset=0.5), "delay 5ms", LinkRule(reset=0.5)),
        (QUEUE, LinkRule(delay_ms=5, rate_kbit=64), "htb rate 64000bit", SLOW),
    ],
)
def test_the_receiver_does_what_the_sender_cannot(reach, backend, rule, of_tc, of_queue):
    async def script(network):
        await network.apply(rules(n1_n2=rule))
        queues = reach.last("n2", "ask").queues
        assert queues[OTHER_FROM_N1] == {0: rule}
        assert queues.get(FROM_N1) == (of_queue and {0: of_queue})
        if of_tc:
            assert of_tc in reach.last("n1", "tc")
        else:
            assert "n1" not in reach.take()

    on_open(reach, backend, script)


@pytest.mark.parametrize("has_own_links", [True, False])
def test_a_sender_is_known_by_what_only_it_has(reach, has_own_links):
    reach.addresses["n1"] += ["172.17.0.1", "10.9.0.1"]
    reach.addresses["n3"] += ["172.17.0.1"]
    run(
        reach.network(QUEUE, has_own_links=has_own_links),
        lambda net: net.open(expects_faults=True),
    )
    text = reach.last("n2", "ask").chains["iptables"]
    assert "-s 10.9.0.1 " in text
    assert "172.17.0.1" not in text
    assert ("mac-n1" in text) == has_own_links


def test_opening_starts_the_queues_only_if_faults_will_come(reach):
    run(reach.network(QUEUE), lambda network: network.open(expects_faults=True))
    assert reach.take() == {key: ["ask"] for key in ADDRESSES}
    run(reach.network(QUEUE), lambda network: network.open())
    assert reach.take() == {}


def test_healing_asks_every_node_also_one_that_was_never_touched(reach):
    run(reach.network(NETEM), lambda network: network.heal())
    assert reach.take() == {key: ["sh"] for key in ADDRESSES}


def test_healing_removes_what_the_backend_may_have_set_up(reach):
    for backend, has_tree, has_chain in (
        (Backend("tc", "tc", "netem", {}), True, False),
        (QUEUE, True, True),
        (IPTABLES, False, True),
    ):
        run(reach.network(backend), lambda network: network.heal())
        scripts = [what for _, kind, what in reach.log if kind == "sh"]
        assert len(scripts) == 3
        assert all(("tc qdisc del" in script) == has_tree for script in scripts)
        assert all(("SPLITBRAIN" in script) == has_chain for script in scripts)
        reach.take()


def test_a_node_that_is_gone_is_left_out_and_written_when_it_is_back(reach):
    async def script(network):
        await network.apply(rules(n1_n2=CUT))
        await network.leave("n1")
        reach.take()
        reach.failing = {"n1"}
        await network.apply(rules(n1_n2=CUT, n2_n1=CUT))
        assert reach.take() == {"n2": ["tc"]}
        reach.failing = set()
        reach.devices["n1"] = "eth1"
        await network.refresh("n1")
        assert "dev eth1" in reach.last("n1", "tc")
        assert reach.take() == {"n1": ["ask", "tc"]}

    on_open(reach, NETEM, script)


def test_after_healing_nothing_comes_back(reach):
    async def script(network):
        await network.apply(rules(n1_n2=CUT))
        await network.heal()
        reach.take()
        await network.refresh("n1")
        assert reach.take() == {}
        await network.apply(rules(n1_n2=CUT))
        assert "blackhole" in reach.last("n1", "tc")

    on_open(reach, NETEM, script)


def test_each_packet_is_counted_once_and_a_rate_from_when_it_is_set(reach):
    """Leaves stay while other links change, and a leaf without trouble counts too."""

    async def script(network):
        lossy, leaves = LinkRule(loss=0.1), reach.qdiscs["n1"]
        await network.apply(rules(n1_n2=lossy))
        leaves["5b:10"].update(packets=7)
        leaves["5b:11"].update(packets=100)
        await network.apply(rules(n1_n2=lossy, n1_n3=LinkRule(rate_kbit=64)))
        assert network.met == {Meter("n1", "n2"): 7}
        leaves["5b:10"].update(drops=2)
        leaves["5b:11"].update(packets=103)
        reach.answers["n2"] = json.dumps({"counts": [[OTHER_FROM_N1, 0, "", 5]]})
        await network.apply(HEALTHY)
        leaves["5b:10"].update(packets=50)  # the netem stays, and these packets meet no fault
        await network.apply(rules(n1_n2=lossy))
        await network.apply(HEALTHY)
        assert network.met == {
            Meter("n1", "n2"): 14,
            Meter("n1", "n2", effect="loss"): 2,
            Meter("n1", "n3"): 3,
        }

    on_open(reach, NETEM, script)


def test_packets_that_netem_drops_by_accident_are_counted(reach):
    async def script(network):
        await network.apply(rules(n1_n2=LinkRule(jitter_ms=5)))
        reach.qdiscs["n1"]["5b:10"].update(drops=2, qlen=30)
        await network.apply(rules(n1_n2=LinkRule(jitter_ms=5, distribution="normal")))
        reach.qdiscs["n1"]["5b:10"].update(qlen=400)
        await network.apply(rules(n1_n2=CUT))
        assert network.met[Meter("n1", "n2", effect=OVERFLOW)] == 32

    on_open(reach, NETEM, script)


def test_rules_stay_as_they_are_until_a_node_has_left(reach):
    async def script(network):
        await network.apply(rules(n1_n2=CUT))
        async with network.leaving("n2"):
            healing = asyncio.create_task(network.apply(HEALTHY))
            await asyncio.sleep(0.01)
            assert reach.has("n2", "queue")
            assert not healing.done()
        await healing
        assert not reach.has("n2", "queue")

    on_open(reach, NETEM, script)


def test_helpers_that_run_heal_without_a_script(reach):
    async def script(network):
        await network.apply(rules(n1_n2=CUT))
        reach.take()
        await network.heal()
        assert reach.log == [("n1", "tc", "qdisc del dev eth0 root\n")]

    on_open(reach, NETEM, script)


def test_a_new_address_is_told_to_all(reach):
    async def script(network):
        await network.apply(rules(n2_n1=CUT))
        reach.take()
        reach.addresses["n1"] = ["10.0.0.9"]
        await network.refresh("n1", "10.0.0.9")
        assert "dst 10.0.0.9/32" in reach.last("n2", "tc")
        assert "10.0.0.1/32" not in reach.last("n2", "tc")
        assert "-s 10.0.0.9 " in reach.last("n2", "ask").chains["iptables"]
        assert "filter del dev eth0" in reach.last("n2", "tc")

    on_open(reach, NETEM, script)


def test_one_node_that_fails_does_not_stop_the_others_and_is_written_again(reach):
    async def script(network):
        ring = rules(n1_n2=CUT, n2_n3=CUT, n3_n1=CUT)
        reach.failing = {"n1", "n3"}
        with pytest.raises(NetworkError, match="n1 is not there; n3 is not there"):
            await network.apply(ring)
        assert reach.take() == {"n1": ["ask"], "n2": ["ask", "tc"], "n3": ["ask"]}
        reach.failing = {"n1"}
        with pytest.raises(NetworkError, match=r"^n1 is not there$"):
            await network.apply(ring)
        assert reach.take() == {"n3": ["tc"]}
        with pytest.raises(NetworkError, match="n1"):
            await network.heal()
        assert reach.take() == {"n2": ["tc"], "n3": ["tc"]}

    on_open(reach, NETEM, script)


def test_a_queue_that_fails_is_an_error_leaves_its_links_unguarded_and_gets_its_chains_again(reach):
    async def script(network):
        await network.apply(rules(n1_n2=SLOW, n1_n3=SLOW))
        reach.answers = {"n2": NetworkError("it was killed")}
        with pytest.raises(NetworkError, match="it was killed"):
            await network.apply(HEALTHY)
        assert network.met == {Meter("n1", "n2", effect=UNGUARDED): 1}
        await network.apply(rules(n1_n2=SLOW))
        assert reach.last("n2", "ask").chains

    on_open(reach, QUEUE, script)


def test_a_node_without_the_address_is_named():
    class NoDevice(Reached):
        async def run(self, node, argv, stdin=""):
            return "[]"

    with pytest.raises(NetworkError, match=r"n1 has no device with the address 10\.0\.0\.1"):
        run(NoDevice().network(NETEM), lambda network: network.apply(rules(n1_n2=CUT)))


def here(_node, argv):
    return argv


@pytest.mark.parametrize("reach", [CommandReach, ShellReach])
def test_commands_run_and_their_failures_are_told(reach):
    async def script(reach):
        assert await reach.run("n1", ["cat"], "hello\n") == "hello\n"
        with pytest.raises(NetworkError, match="sh on n1 failed: oh no"):
            await reach.run("n1", ["sh"], "echo oh no >&2; exit 3")
        with pytest.raises(NetworkError, match="no-such-program"):
            await reach.run("n1", ["no-such-program"])

    run(reach(here), script)


def test_a_shell_that_stays_serves_one_after_the_other_and_leaves(monkeypatch):
    async def script(reach):
        first = await reach.run("n1", ["sh"], "echo $PPID; cd /; exit 0")
        said = await asyncio.gather(*(reach.run("n1", ["sh"], f"cat; echo {n}") for n in range(5)))
        assert said == [f"{n}\n" for n in range(5)]
        assert await reach.run("n1", ["sh"], "echo $PPID; pwd") == f"{first}{Path.cwd()}\n"
        monkeypatch.setattr("splitbrain.nemesis.linux.reach.ANSWER_S_MAX", 0.1)
        with pytest.raises(NetworkError, match=r"sleep 60 on n1 took more than 0\.1 s"):
            await reach.run("n1", ["sleep", "60"])
        monkeypatch.undo()
        shell = int(await reach.run("n1", ["sh"], "echo $$"))
        assert await reach.run("n1", ["printf", "a\\n"]) == "a\n"
        await reach.leave_all()
        with pytest.raises(ProcessLookupError):
            os.kill(shell, 0)

    run(ShellReach(here), script)


def test_conversations():
    async def script(reach):
        talk = await reach.talk("n1", ["sh", "-c", "while read line; do echo got $line; done"])
        await talk.send("a\nb")
        assert await talk.read_line() == "got a"
        assert await talk.read_line() == "got b"
        await talk.close()
        await talk.close()
        ended = await reach.talk("n1", ["sh", "-c", "echo no >&2"])
        with pytest.raises(NetworkError, match=r"^no$"):
            await ended.read_line()
        await ended.close()

    run(CommandReach(here), script)


def test_what_takes_too_long_is_ended(monkeypatch):
    async def script(reach):
        talk = await reach.talk("n1", ["sleep", "60"])
        monkeypatch.setattr("splitbrain.nemesis.linux.reach.ANSWER_S_MAX", 0.1)
        with pytest.raises(NetworkError, match=r"sleep 60 on n1 took more than 0\.1 s"):
            await reach.run("n1", ["sleep", "60"])
        with pytest.raises(NetworkError, match=r"it was silent for 0\.1 s"):
            await talk.read_line()
        await talk.close()

    run(CommandReach(here), script)


def test_a_refresh_in_the_middle_of_a_change_neither_loses_it_nor_overlaps_it():
    """A node that is started while a fault is written gets what is wanted last, and never two scripts at once."""

    class Slow(Reached):
        busy: frozenset = frozenset()

        async def _reach(self, node):
            assert node not in self.busy, "two commands at once"
            self.busy |= {node}
            for _ in range(5):
                await asyncio.sleep(0)
            self.busy -= {node}

    slow = Slow()

    async def script(network):
        await network.apply(rules(n1_n2=CUT))
        await asyncio.gather(
            network.apply(rules(n1_n2=SLOW)),
            network.refresh("n1"),
            network.apply(rules(n1_n3=CUT)),
            network.refresh("n1"),
        )

    run(slow.network(NETEM), script)
    last = slow.last("n1", "tc")
    assert "parent 5b:10 pfifo" in last
    assert "parent 5b:11 blackhole" in last
