"""Writing rulesets to nodes, without nodes: who is written when, and what becomes of errors."""

import asyncio
import json
import os
from pathlib import Path

import msgspec
import pytest

from splitbrain.nemesis.linux import chains, interfaces
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.network import CommandReach, Network, NetworkError
from splitbrain.nemesis.linux.nfqueue import State
from splitbrain.nemesis.linux.shells import ShellReach
from splitbrain.nemesis.target import HEALTHY, LinkRule, Meter, Ruleset

ADDRESSES = {"n1": "10.0.0.1", "n2": "10.0.0.2", "n3": "10.0.0.3"}
NETEM = Backend("tc", "tc", "netem", {}, "nfqueue")
QUEUE = Backend("tc", "tc", "nfqueue", {}, "nfqueue")
IPTABLES = Backend("iptables", None, "nfqueue", {}, "nfqueue")
CUT = LinkRule(blocked=True)
SLOW = LinkRule(delay_ms=5)


class Talk:
    def __init__(self, reach, node):
        self.reach, self.node = reach, node

    async def ask(self, line):
        if (state := msgspec.json.decode(line, type=State | None)) is not None:
            self.reach.log.append((self.node, "ask", state))
        return self.reach.answers.pop(self.node, "{}")

    async def close(self):
        self.reach.log.append((self.node, "close", None))


class Reached:
    """Notes what each node is asked for; answers what its interfaces are."""

    def __init__(self):
        self.log = []
        self.failing = set()
        self.answers = {}
        self.devices = dict.fromkeys(ADDRESSES, "eth0")
        self.addresses = {node: [address] for node, address in ADDRESSES.items()}

    async def run(self, node, argv, stdin=""):
        await asyncio.sleep(0)
        if node in self.failing:
            raise NetworkError(f"{node} is not there")
        if stdin == interfaces.SCRIPT:
            addresses = [{"local": address, "prefixlen": 24} for address in self.addresses[node]]
            device = {"ifname": self.devices[node], "link_type": "ether", "address": f"mac-{node}"}
            return f"{json.dumps([device | {'addr_info': addresses}])}\n[]\n"
        if argv[0] == "sh" or "-batch" in argv:
            self.log.append((node, "sh", stdin))
        return "[]" if argv[0] == "tc" else ""

    async def talk(self, node, argv):
        assert argv[1:] == ["-m", "splitbrain.nemesis.linux.nfqueue", node]
        self.log.append((node, "talk", argv[0]))
        return Talk(self, node)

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

    run(Network(reach, ADDRESSES, backend, **options), open_quietly, script)


FROM_N1, OTHER_FROM_N1 = chains.queue_of(0, chains.DIRECT), chains.queue_of(0, chains.OTHER)


def test_only_nodes_concerned_are_written_and_only_when_something_changed(reach):
    async def script(network):
        await network.apply(rules(n1_n2=CUT))
        assert reach.last("n2", "ask").chains == {}, "a fault needs no run of iptables"
        assert reach.take() == {"n1": ["sh"], "n2": ["ask"]}
        await network.apply(rules(n1_n2=CUT))
        assert reach.take() == {}
        await network.apply(rules(n1_n2=CUT, n1_n3=SLOW))
        assert reach.take() == {"n3": ["ask"]}, "tc does the same as before"
        await network.apply(rules(n1_n3=SLOW))
        assert reach.last("n1", "sh").startswith("qdisc replace")
        assert reach.take() == {"n1": ["sh"], "n2": ["ask"]}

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
            assert of_tc in reach.last("n1", "sh")
        else:
            assert "n1" not in reach.take()

    on_open(reach, backend, script)


@pytest.mark.parametrize("has_own_links", [True, False])
def test_a_sender_is_known_by_what_only_it_has(reach, has_own_links):
    reach.addresses["n1"] += ["172.17.0.1", "10.9.0.1"]
    reach.addresses["n3"] += ["172.17.0.1"]
    run(
        Network(reach, ADDRESSES, QUEUE, has_own_links=has_own_links),
        lambda net: net.open(expects_faults=True),
    )
    text = reach.last("n2", "ask").chains["iptables"]
    assert "-s 10.9.0.1 " in text
    assert "172.17.0.1" not in text
    assert ("mac-n1" in text) == has_own_links


def test_a_probe_that_is_given_up_holds_nobody_up(reach):
    """Its prober answers in its own time, and is waited for when all is over."""
    ended = asyncio.Event()

    class Probing(Talk):
        async def ask(self, line):
            await asyncio.sleep(60)

        async def close(self):
            await ended.wait()
            reach.log.append((self.node, "close", None))

    async def talk(node, argv):
        return Probing(reach, node)

    reach.talk = talk

    async def script(network):
        probe = asyncio.create_task(network.probe("n1", "n2", 7000, 1, 400))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        probe.cancel()
        async with asyncio.timeout(5):
            await asyncio.gather(probe, return_exceptions=True)
        assert reach.take() == {}
        healing = asyncio.create_task(network.heal())
        await asyncio.sleep(0.01)
        assert not healing.done()
        ended.set()
        await healing
        assert "close" in reach.take()["n1"]

    run(Network(reach, ADDRESSES, NETEM), script)


def test_opening_starts_the_queues_only_if_faults_will_come(reach):
    run(Network(reach, ADDRESSES, QUEUE), lambda network: network.open(expects_faults=True))
    assert reach.take() == {key: ["talk", "ask"] for key in ADDRESSES}
    run(Network(reach, ADDRESSES, QUEUE), lambda network: network.open())
    assert reach.take() == {}


def test_healing_asks_every_node_also_one_that_was_never_touched(reach):
    run(Network(reach, ADDRESSES, NETEM), lambda network: network.heal())
    assert reach.take() == {key: ["sh"] for key in ADDRESSES}


def test_healing_removes_what_the_backend_may_have_set_up(reach):
    for backend, has_tree, has_chain in (
        (Backend("tc", "tc", "netem", {}), True, False),
        (QUEUE, True, True),
        (IPTABLES, False, True),
    ):
        run(Network(reach, ADDRESSES, backend), lambda network: network.heal())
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
        assert reach.take() == {"n2": ["sh"]}
        reach.failing = set()
        reach.devices["n1"] = "eth1"
        await network.refresh("n1")
        assert "dev eth1" in reach.last("n1", "sh")
        assert reach.take() == {"n1": ["talk", "ask", "sh"]}

    on_open(reach, NETEM, script)


def test_after_healing_nothing_comes_back(reach):
    async def script(network):
        await network.apply(rules(n1_n2=CUT))
        await network.heal()
        reach.take()
        await network.refresh("n1")
        assert reach.take() == {}
        await network.apply(rules(n1_n2=CUT))
        assert "blackhole" in reach.last("n1", "sh")

    on_open(reach, NETEM, script)


def test_each_packet_is_counted_once_and_a_rate_from_when_it_is_set():
    """Leaves stay while other links change, and a leaf without trouble counts too."""
    leaves = [
        {"kind": "netem", "handle": "8:", "parent": "5b:10"},
        {"kind": "pfifo", "handle": "9:", "parent": "5b:11", "packets": 100},
    ]

    class Counting(Reached):
        async def run(self, node, argv, stdin=""):
            return json.dumps(leaves) if argv[0] == "tc" else await super().run(node, argv, stdin)

    async def script(network):
        lossy = LinkRule(loss=0.1)
        await network.apply(rules(n1_n2=lossy))
        leaves[0].update(packets=7)
        await network.apply(rules(n1_n2=lossy, n1_n3=LinkRule(rate_kbit=64)))
        assert network.met == {Meter("n1", "n2"): 7}
        leaves[0].update(drops=2)
        leaves[1].update(packets=103)
        reach.answers["n2"] = json.dumps({"counts": [[OTHER_FROM_N1, 0, "", 5]]})
        await network.apply(HEALTHY)
        assert network.met == {
            Meter("n1", "n2"): 14,
            Meter("n1", "n2", effect="loss"): 2,
            Meter("n1", "n3"): 3,
        }

    reach = Counting()
    on_open(reach, NETEM, script)


def test_a_new_address_is_told_to_all(reach):
    async def script(network):
        await network.apply(rules(n2_n1=CUT))
        reach.take()
        reach.addresses["n1"] = ["10.0.0.9"]
        await network.refresh("n1", "10.0.0.9")
        assert "dst 10.0.0.9/32" in reach.last("n2", "sh")
        assert "10.0.0.1/32" not in reach.last("n2", "sh")
        assert "-s 10.0.0.9 " in reach.last("n2", "ask").chains["iptables"]
        assert "tc qdisc del dev eth0 root" in next(what for node, _, what in reach.log if node == "n2")

    on_open(reach, NETEM, script)


def test_one_node_that_fails_does_not_stop_the_others_and_is_written_again(reach):
    async def script(network):
        ring = rules(n1_n2=CUT, n2_n3=CUT, n3_n1=CUT)
        reach.failing = {"n1", "n3"}
        with pytest.raises(NetworkError, match="n1 is not there; n3 is not there"):
            await network.apply(ring)
        assert reach.take() == {"n1": ["ask"], "n2": ["ask", "sh"], "n3": ["ask"]}
        reach.failing = {"n1"}
        with pytest.raises(NetworkError, match=r"^n1 is not there$"):
            await network.apply(ring)
        assert reach.take() == {"n3": ["sh"]}
        with pytest.raises(NetworkError, match="n1"):
            await network.heal()
        assert reach.take() == {"n1": ["close"], "n2": ["close", "sh"], "n3": ["close", "sh"]}

    on_open(reach, NETEM, script)


def test_a_queue_that_refuses_is_an_error_and_is_started_anew(reach):
    async def script(network):
        reach.answers = {"n2": "error: no iptables"}
        with pytest.raises(NetworkError, match="the packet queue of n2 answered 'error: no iptables'"):
            await network.apply(rules(n1_n2=SLOW))
        assert reach.take() == {"n2": ["ask", "close"]}
        await network.apply(rules(n1_n2=SLOW))
        assert reach.take() == {"n2": ["talk", "ask"]}

    on_open(reach, QUEUE, script)


def test_a_node_without_the_address_is_named():
    class NoDevice(Reached):
        async def run(self, node, argv, stdin=""):
            return "[]\n[]\n"

    with pytest.raises(NetworkError, match=r"n1 has no device with the address 10\.0\.0\.1"):
        run(Network(NoDevice(), ADDRESSES, NETEM), lambda network: network.apply(rules(n1_n2=CUT)))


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
        monkeypatch.setattr("splitbrain.nemesis.linux.network.ANSWER_S_MAX", 0.1)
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
        talk = await reach.talk("n1", ["sh", "-c", "echo ready; while read line; do echo got $line; done"])
        assert await talk.ask("a") == "got a"
        assert await talk.ask("b") == "got b"
        await talk.close()
        await talk.close()
        with pytest.raises(NetworkError, match="did not start: error: no"):
            await reach.talk("n1", ["sh", "-c", "echo error: no"])
        ended = await reach.talk("n1", ["sh", "-c", "echo ready"])
        await asyncio.sleep(0.1)
        assert await ended.ask("a") in {"", "nothing: it has ended"}
        await ended.close()

    run(CommandReach(here), script)


def test_what_takes_too_long_is_ended(monkeypatch):
    async def script(reach):
        # It is started with all patience: a busy machine may take longer than the moment that is left below.
        talk = await reach.talk("n1", ["sh", "-c", "echo ready; exec sleep 60"])
        monkeypatch.setattr("splitbrain.nemesis.linux.network.ANSWER_S_MAX", 0.1)
        with pytest.raises(NetworkError, match=r"sleep 60 on n1 took more than 0\.1 s"):
            await reach.run("n1", ["sleep", "60"])
        assert await talk.ask("a") == "nothing within 0.1 s"
        await talk.close()

    run(CommandReach(here), script)


def test_a_refresh_in_the_middle_of_a_change_neither_loses_it_nor_overlaps_it():
    """A node that is started while a fault is written gets what is wanted last, and never two scripts at once."""

    class Slow(Reached):
        busy: frozenset = frozenset()

        async def run(self, node, argv, stdin=""):
            assert node not in self.busy, "two commands at once"
            self.busy |= {node}
            for _ in range(5):
                await asyncio.sleep(0)
            self.busy -= {node}
            return await super().run(node, argv, stdin)

    slow = Slow()

    async def script(network):
        await network.apply(rules(n1_n2=CUT))
        await asyncio.gather(
            network.apply(rules(n1_n2=SLOW)),
            network.refresh("n1"),
            network.apply(rules(n1_n3=CUT)),
            network.refresh("n1"),
        )

    run(Network(slow, ADDRESSES, NETEM), script)
    last = slow.last("n1", "sh")
    assert "parent 5b:10 pfifo" in last
    assert "parent 5b:11 blackhole" in last
