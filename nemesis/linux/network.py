"""Applies a `Ruleset` to real nodes: with `tc` on the sender, and with the packet queue (`nfqueue`) on the receiver.

If n1 is cut off from n2, its packets end like this:

    to n2's address                    dropped by n1's tc
    to a multicast group               dropped by n2's queue, which knows n1's addresses; n3 still gets it
    to an address that n2 added later  the same
    from an address that n1 just added the same on a link that the run made, by n1's MAC address; elsewhere it is a leak

Terms
    A `Reach` is a way to run commands on a node. All else is common to all clusters.
    The *tree* of a node is our hierarchy of tc qdiscs on it (`nemesis.linux.trees`).
    Its *helpers* are a `tc`, the daemon of its queue, and a prober (`nemesis.linux.helpers`).
    The *paths* of a node are the addresses, and the ports published on the host, that the trees of the others know.
    A *probe* is a TCP connection attempt between two nodes, which tests whether a fault has taken effect.
    *Shaping* is delay, jitter, loss and the like. The `Backend` says whether tc's netem or the queue does it.
    A *leak* is traffic of a faulty link that neither tc nor the queue has handled. The daemon's witness finds it.

Rules
1. The sender's tc does what it can. The receiver's queue does the rest, and drops what is blocked in any case.
2. All nodes are written concurrently, and unchanged nodes are skipped.
3. A namespace that ends with its process, such as a stopped container's, loses its rules. The cluster calls `leave`
   when such a node has stopped, and `refresh` when it has restarted.
4. `heal` removes exactly what `apply` may have set up, including the leftovers of an earlier process.
5. Changes are serialized, so a node that starts while a fault is being written gets the latest rules.
6. A daemon that has failed has let packets pass. The next change counts that against its links, and raises an error.
7. The daemons are polled. If a node's interfaces have changed, they are read again, and the rules follow them.
8. A node with a qdisc of its own gets no tree. The queues of its receivers do everything.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from splitbrain.nemesis.linux import chains, interfaces, nfqueue, prober, tc, traffic_counters
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.helpers import Helpers
from splitbrain.nemesis.linux.interfaces import Interfaces
from splitbrain.nemesis.linux.reach import NetworkError, Reach, Staying
from splitbrain.nemesis.linux.trees import Tree
from splitbrain.nemesis.linux.witness import Sample
from splitbrain.nemesis.plan.rules import HEALTHY_LINK, combine, rule_of
from splitbrain.nemesis.target import CLIENTS, HEALTHY, UNGUARDED, Link, LinkRule, Meter, Ruleset

POLL_S = 0.25
LEAKS_MAX = 100  # so many different ones are recorded


@dataclass(slots=True)
class _Node:
    """All that is known about one node.

    Attributes:
        paths: the addresses and published ports that lead to it.
        interfaces: as they were last read; None before that.
        needs_reading, needs_listing: whether they may have changed since, and whether its qdiscs may have.
        devices: those that get the tree; empty until its paths have been found.
        own_qdisc: the name of a qdisc that it has had on one of them. After a restart, it will set that up again.
        state, chain_texts: what its daemon was last given.
        failure: an error of its daemon, which the next change will raise.
        is_gone: whether its namespace has ended.
    """

    address: str
    paths: list[str | int]
    tree: Tree
    interfaces: Interfaces | None = None
    needs_reading: bool = True
    needs_listing: bool = True
    devices: list[str] = field(default_factory=list)
    own_qdisc: str = ""
    state: nfqueue.State | None = None
    chain_texts: Mapping[str, str] | None = None
    failure: NetworkError | None = None
    is_gone: bool = False


class Network:
    """The network between real nodes, on which faults are set with the mechanisms of a `Backend`.

    Args:
        published_ports: only for nodes that the user has deployed, as with Compose: returns the ports of the host that
            lead to a node. Such nodes may have several networks, so all their devices get the tree.
        client_port: the port on which nodes serve clients, for faults on those links.
        has_own_links: whether the run has made the links between the nodes. Only then does a MAC address stand for a
            node; elsewhere it may be a router's.
        open_ports: the TCP ports by which the nodes are controlled. No fault touches them.

    Attributes:
        met: see `ProbeTarget.probe_met`.
    """

    def __init__(
        self,
        reach: Reach,
        addresses: Mapping[str, str],
        backend: Backend,
        *,
        python: str = sys.executable,
        published_ports: Callable[[str], Sequence[int]] | None = None,
        client_port: int = 0,
        has_own_links: bool = False,
        open_ports: Sequence[int] = (),
    ) -> None:
        self.met: Counter[Meter] = Counter()
        self._reach = reach
        self._helpers = Helpers(reach, python)
        self._open_ports = tuple(open_ports)
        self._nodes = {
            name: _Node(address, [address], self._new_tree(name)) for name, address in addresses.items()
        }
        self._backend = backend
        self._has_queue = "nfqueue" in (backend.resets, backend.shapes)
        self._rules = HEALTHY
        self._published_ports = published_ports
        self._client_port = client_port
        self._has_own_links = has_own_links
        self._senders: dict[str, chains.Sender] = {}
        self._chain_texts: dict[str, dict[str, str]] = {}  # by node, and then by iptables command
        #: For recent probes: the link, their number of packets, and the time until which they may be in flight.
        self._probes: list[tuple[Link, int, float]] = []
        self._lock = asyncio.Lock()
        self._poll_task: asyncio.Task[None] | None = None

    def _new_tree(self, node: str) -> Tree:
        return Tree(node, functools.partial(self._helpers.ask, node, "tc"), self._open_ports)

    @property
    def _paths(self) -> dict[str, list[str | int]]:
        return {name: node.paths for name, node in self._nodes.items()}

    async def open(self, *, expects_faults: bool = False) -> None:
        """Read the interfaces. If faults will come, start the helpers, so that the first is on time. Idempotent."""
        async with self._lock:
            if not expects_faults:
                await self._read_interfaces()
                return
            await self._write_all(self._rules)
            for node in self._present_nodes():
                self._require_no_own_qdisc(node)

    async def apply(self, rules: Ruleset) -> None:
        """Replace all network rules with these, and bring `met` up to date."""
        async with self._lock:
            before = self._rules
            try:
                await self._change(rules)
            finally:
                failures = self._take_failures(before)
            if failures:
                raise failures[0]

    def _take_failures(self, rules: Ruleset) -> list[NetworkError]:
        """Return the errors of the daemons that have failed under these rules, and count them (rule 6)."""
        failures = []
        for name, node in self._nodes.items():
            if node.failure is not None:
                links = {(src, dst) for src, dst, _ in rules.flows}.intersection(
                    self._queue_links(name).values()
                )
                self.met.update(Meter(*link, effect=UNGUARDED) for link in links)
                failures.append(node.failure)
                node.failure = None
        return failures

    async def _change(self, rules: Ruleset) -> None:
        started_s, before = time.monotonic(), self._rules
        if self._has_queue:
            self._rules = rules
            await self._write_all(before, reads_leaves=True)
        else:  # only the senders cut, so the witnesses must not be believed while those are being written
            try:
                await self._write_all(before)
            finally:
                self._rules = rules
            await self._write_all(HEALTHY, reads_leaves=True)
            await self._write_all(HEALTHY)
        self._probes = [
            (link, count, until_s) for link, count, until_s in self._probes if until_s > started_s
        ]

    async def leave(self, node: str) -> None:
        """Forget a node whose namespace has ended, and skip it until `refresh`."""
        async with self._lock:
            await self._leave(node)

    @contextlib.asynccontextmanager
    async def leaving(self, node: str) -> AsyncIterator[None]:
        """Keep all rules as they are while the caller ends a node's namespace, and then `leave` the node."""
        async with self._lock:
            if self._rules != HEALTHY:  # its counters end with it
                with contextlib.suppress(NetworkError):
                    await self._write_all(self._rules, reads_leaves=True)
            yield
            await self._leave(node)

    async def _leave(self, node: str) -> None:
        known = self._nodes[node]
        known.is_gone, known.needs_reading, known.devices = True, True, []
        known.tree, known.failure = self._new_tree(node), None
        known.state = known.chain_texts = None
        await self._helpers.leave(node)
        if isinstance(self._reach, Staying):
            await self._reach.leave(node)

    async def refresh(self, node: str, address: str | None = None) -> None:
        """Rewrite the rules of a restarted node, and those of the others if its addresses have changed."""
        async with self._lock:
            await self._leave(node)
            self._nodes[node].is_gone = False
            self._nodes[node].address = address or self._nodes[node].address
            if self._rules == HEALTHY:  # the next poll does the rest, so that the node need not wait for it
                await self._read_interfaces()
            else:
                await self._write_all(self._rules)

    async def packets_sent(self, node: str) -> int:
        """Return how many packets have left a node; 0 if its machine is down, or the counters cannot be read."""
        return traffic_counters.packets_sent(await self._counters(node))

    async def bytes_received(self, node: str) -> int | None:
        """Return how many bytes have reached a node; None if its machine is down, or the counters cannot be read."""
        table = await self._counters(node)
        return traffic_counters.bytes_received(table) if table else None

    async def _counters(self, node: str) -> str:
        async def read() -> str:
            async with self._lock:
                if node in self._present_nodes():
                    with contextlib.suppress(NetworkError):
                        return await self._reach.run(node, ["sh"], traffic_counters.SCRIPT)
                return ""

        return await asyncio.shield(read())  # later commands use its shell

    async def probe(self, src: str, dst: str, port: int, count: int, timeout_ms: float) -> list[float | None]:
        """Connect `count` times from one node to a port of another; return each time in ms, or None for a timeout."""
        if self._nodes[src].is_gone or self._nodes[dst].is_gone:
            raise NetworkError(f"the machine of {src if self._nodes[src].is_gone else dst} is down")
        is_cut = any(rule_of(self._rules, *link, port).blocked for link in ((src, dst), (dst, src)))
        aliases = self._aliases(dst) if is_cut else ()  # a cut must hold on every address
        question = prober.ProbeRequest(self._nodes[dst].address, port, count, timeout_ms, aliases)
        self._note_probes(src, dst, count * (1 + len(aliases)), timeout_ms)
        answer = await self._helpers.ask(src, "prober", msgspec.json.encode(question).decode())
        return msgspec.json.decode(answer, type=list[float | None])

    def _note_probes(self, src: str, dst: str, count: int, timeout_ms: float) -> None:
        """Record the packets of a probe, so that they can be subtracted from the counters of tc."""
        until_s = time.monotonic() + 2 * timeout_ms / 1000  # an earlier probe may have to end first
        # Follow the probe there and back. Each direction adds its delay, and may at worst double the packets.
        for link in ((src, dst), (dst, src)):
            rule = self._rules.links.get(link, LinkRule())
            count *= 2 if rule.duplicate else 1
            until_s += (rule.delay_ms + rule.jitter_ms) / 1000
            self._probes.append((link, count, until_s))

    async def heal(self) -> None:
        """Remove all our rules from every node."""
        async with self._lock:
            if self._poll_task is not None:
                self._poll_task.cancel()
            self._poll_task, self._rules = None, HEALTHY
            try:
                await _gather_all(map(self._heal, self._present_nodes()))
            finally:
                await self._helpers.leave_all()
                if isinstance(self._reach, Staying):
                    await self._reach.leave_all()

    def _present_nodes(self) -> list[str]:
        return [node for node in self._nodes if not self._nodes[node].is_gone]

    async def _write_all(self, watched: Ruleset, *, reads_leaves: bool = False) -> None:
        """Bring all nodes into their desired state. `watched` are the rules under which their witnesses have run."""
        if self._poll_task is None:
            self._poll_task = asyncio.create_task(self._poll())
        await self._read_interfaces()
        unqueued: list[tuple[str, Sample, Ruleset]] = []

        async def write(node: str, rules: Ruleset, *, reads_leaves: bool) -> None:
            async def write_queue() -> None:
                unqueued.extend((node, sample, rules) for sample in await self._write_queue(node))

            await _gather_all((write_queue(), self._write_tree(node, reads_leaves=reads_leaves)))

        try:
            await _gather_all(
                write(node, watched, reads_leaves=reads_leaves) for node in self._present_nodes()
            )
            if await self._read_interfaces():
                # New rules are not complete before this second round, so their witnesses are not believed yet.
                rules = watched if watched == self._rules else HEALTHY
                await _gather_all(write(node, rules, reads_leaves=False) for node in self._present_nodes())
        finally:
            for node, sample, rules in unqueued:
                self._judge(node, sample, rules)

    async def _poll(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            async with self._lock:
                # A node may just have exited. If not, the next change raises the error.
                if not any(self._nodes[node].failure for node in self._present_nodes()):
                    with contextlib.suppress(NetworkError):
                        await self._write_all(self._rules)

    # -- what tc does, and what the queue does

    def _split(self, src: str, rule: LinkRule) -> tuple[LinkRule, LinkRule]:
        """Return the parts of a link's rule for the sender's tc and for the receiver's queue (rule 1).

        Shaping is never split: if netem cannot do one part of it, the queue does all of it.
        """
        if self._nodes[src].own_qdisc:
            return HEALTHY_LINK, rule
        if rule.blocked:
            return (LinkRule(blocked=True) if self._backend.blocked == "tc" else HEALTHY_LINK), rule
        if self._backend.shapes == "nfqueue" or tc.is_beyond_netem(rule):
            return LinkRule(rate_kbit=rule.rate_kbit), replace(rule, rate_kbit=0.0)
        return replace(rule, reset=0.0), LinkRule(reset=rule.reset)

    def _require_no_own_qdisc(self, node: str) -> None:
        if self._nodes[node].own_qdisc and not self._has_queue:
            raise NetworkError(
                f"{node} has a qdisc of its own ({self._nodes[node].own_qdisc}), so its network faults need the packet "
                f"queue, which does not work there ({self._backend.reason('reset')}); remove the qdisc, or the faults"
            )

    # -- the sender's tree

    async def _write_tree(self, node: str, *, reads_leaves: bool) -> None:
        if not self._backend.rate:  # rate limits need nothing but the tree, so there can be no tree
            return
        try:
            await self._try_writing_tree(node, reads_leaves=reads_leaves)
        except NetworkError:
            # The node may have changed its devices or its qdiscs. A new `tc` sees that.
            await self._try_writing_tree(node, reads_leaves=reads_leaves)
        finally:
            self._count_leaves(node)

    async def _try_writing_tree(self, node: str, *, reads_leaves: bool) -> None:
        known, tree = self._nodes[node], self._nodes[node].tree
        has_counted = reads_leaves and tree.rules != HEALTHY
        if not (known.needs_listing or has_counted) and tree.has(self._rules_of_tc(node), self._paths):
            return
        await tree.read()
        known.needs_listing = False
        if not known.own_qdisc and (own_qdisc := tree.own_qdisc(known.devices)):
            known.own_qdisc = own_qdisc
            known.needs_reading = True  # so that all nodes are written once more, by rule 8
            await tree.remove(known.devices)
        wanted = self._rules_of_tc(node)
        if not tree.has(wanted, self._paths):
            await tree.write(wanted, self._paths, known.devices)

    def _rules_of_tc(self, node: str) -> Ruleset:
        links = {}
        for (src, dst), rule in self._rules.links.items():
            if src == node and dst != CLIENTS:
                self._require_no_own_qdisc(node)
                of_tc, of_queue = self._split(src, rule)
                if not self._has_queue and _acts(of_queue) and not rule.blocked:
                    raise NetworkError(f"the faults from {src} to {dst} together are more than netem can do")
                if _acts(of_tc):
                    links[src, dst] = of_tc
        return Ruleset(links)

    def _count_leaves(self, node: str) -> None:
        """Add the packets that a node's faulty leaves have seen to `met`.

        The packets of our own probes are subtracted. A probe that may still have been in flight is subtracted again by
        the next call, so the result errs on the low side, and a probe is never mistaken for the system's traffic.
        """
        counts = self._nodes[node].tree.counts
        for link, packets, _ in self._probes:
            counts.subtract({Meter(*link): packets, Meter(*link, effect="loss"): packets})
        self.met.update(+counts)
        counts.clear()

    # -- the receiver's queue

    def _queue_links(self, node: str) -> dict[int, Link]:
        """Return the link whose packets each queue of a node holds."""
        links = {chains.REQUESTS: (CLIENTS, node), chains.RESPONSES: (node, CLIENTS)}
        for position, peer in enumerate(self._nodes):
            if peer != node:
                links[chains.queue_of(position, chains.DIRECT)] = (peer, node)
                links[chains.queue_of(position, chains.OTHER)] = (peer, node)
                if any(isinstance(path, int) for path in self._nodes[peer].paths):
                    links[chains.queue_of(position, chains.PUBLISHED)] = (node, peer)
        return links

    def _queue_state(self, node: str) -> nfqueue.State:
        """Return what the daemon of a node is to do, without its chains."""
        queues: dict[int, dict[int, LinkRule]] = {}
        for number, link in self._queue_links(node).items() if self._has_queue else ():
            rule = self._rules.links.get(link, HEALTHY_LINK)
            if chains.passes_tc(number) and rule is not HEALTHY_LINK:
                _, rule = self._split(link[0], rule)
            if link[0] == node:  # the daemon delivers duplicates only to its own node
                rule = replace(rule, duplicate=0.0)
            by_port = {
                port: combine(rule, extra)
                for (*ends, port), extra in self._rules.ports.items()
                if tuple(ends) == link
            }
            if _acts(rule):
                by_port[0] = rule
            if by_port:
                queues[number] = by_port
        is_watching = any(dst == node and src != CLIENTS for src, dst in self._rules.links)
        return nfqueue.State(queues, {}, self._nodes[node].address, is_watching, self._open_ports)

    async def _write_queue(self, node: str) -> list[Sample]:
        """Send a node's daemon its state if that has changed, count its packets, and return the unqueued frames."""
        known = self._nodes[node]
        try:
            report = await self._ask_daemon(node)
        except NetworkError as error:
            known.state, known.chain_texts, known.failure = None, None, error
            raise
        known.needs_reading |= report.has_changed
        links = self._queue_links(node) if report.counts else {}
        for number, port, effect, count in report.counts:
            if number in links:
                self.met.update(dict.fromkeys(Meter(*links[number], port, effect).with_link(), count))
        return report.unqueued

    async def _ask_daemon(self, node: str) -> nfqueue.Report:
        known = self._nodes[node]
        state, texts = self._queue_state(node), self._chain_texts.get(node, {})
        request: nfqueue.State | None = None
        if texts != known.chain_texts:
            request = msgspec.structs.replace(state, chains=texts)
        elif state != known.state:
            request = state
        answer = await self._helpers.ask(node, "queue", msgspec.json.encode(request).decode())
        known.state, known.chain_texts = state, texts
        return msgspec.json.decode(answer, type=nfqueue.Report)

    def _judge(self, node: str, sample: Sample, rules: Ruleset) -> None:
        """Record a frame that has reached a node past its queues as a leak, unless its link allowed that."""
        src, own = self._sender_of(sample), self._nodes[node].interfaces
        if src is None or not _acts(rule := rule_of(rules, src, node)):
            return
        if sample.is_unicast and not _acts(self._split(src, rule)[1]):  # tc has done all
            return
        # netem may flip any bit of a unicast frame, so that it seems to be of another type, or from another address.
        owner = self._owner_of(sample.mac) or src
        is_corrupted = self._split(owner, rule_of(rules, owner, node))[0].corrupt > 0
        if is_corrupted and (sample.is_unicast or not sample.source):
            return
        if ":" in sample.source and own is not None and not own.has_ipv6:  # the kernel has discarded it
            return
        meter = Meter(src, node, leak=sample.description)
        if meter not in self.met and sum(bool(other.leak) for other in self.met) >= LEAKS_MAX:
            meter = Meter(src, node, leak="a packet")
        self.met[meter] += 1

    def _sender_of(self, sample: Sample) -> str | None:
        """Return the node that has sent a frame; None if it came from elsewhere."""
        for node, sender in self._senders.items():
            if sample.source in sender.paths or sample.source in sender.aliases:
                return node
        owner = self._owner_of(sample.mac)
        if owner is None or self._has_own_links or not sample.source:
            return owner
        interfaces = self._nodes[owner].interfaces
        return owner if interfaces and sample.source in interfaces.devices else None  # or it was forwarded

    def _owner_of(self, mac: str) -> str | None:
        for node, known in self._nodes.items():
            if known.interfaces is not None and mac in known.interfaces.macs:
                return node
        return None

    async def _heal(self, node: str) -> None:
        """Let the helpers remove their rules. A script does it for those that do not run, or fail."""
        known = self._nodes[node]
        had_chains = bool(known.chain_texts)
        known.state = known.chain_texts = known.failure = None
        has_daemon_ended_well = await self._helpers.end(node, "queue")
        if not known.devices:
            await self._read_interfaces_of(node)
        script = ""
        if self._backend.rate and not await self._remove_tree(node):
            script += "".join(map(tc.heal_script, known.devices))
        if self._has_queue and not (had_chains and has_daemon_ended_well):
            script += chains.heal_script()
        known.tree = self._new_tree(node)
        if script:
            await self._reach.run(node, ["sh"], script)

    async def _remove_tree(self, node: str) -> bool:
        """Return whether a node's running `tc` has removed its tree."""
        known = self._nodes[node]
        if not self._helpers.has(node, "tc"):
            return False
        try:
            await known.tree.read()
            await known.tree.remove(known.devices)
        except NetworkError:
            return False
        return True

    # -- interfaces

    async def _read_interfaces(self) -> bool:
        """Read the interfaces that may have changed, and derive the chains. Return whether there were any."""
        nodes = [node for node in self._present_nodes() if self._nodes[node].needs_reading]
        if not nodes:
            return False
        try:
            await _gather_all(map(self._read_interfaces_of, nodes))
        finally:
            self._derive_chains()
        return True

    async def _read_interfaces_of(self, node: str) -> None:
        """Read a node's interfaces. The first call after its start also finds its devices and its paths."""
        known = self._nodes[node]
        output = await self._reach.run(node, interfaces.COMMAND)
        try:
            found = interfaces.parse(output)
        except ValueError:
            raise NetworkError(f"the interfaces of {node} cannot be read from {output[:200]!r}") from None
        if known.address.startswith("127."):  # an ssh host that is this machine
            found.devices[known.address] = "lo"
        if not known.devices:
            if known.address not in found.devices:
                raise NetworkError(f"{node} has no device with the address {known.address}")
            addresses, ports = [known.address], list[int]()
            if self._published_ports is not None:
                addresses += sorted(found.devices.keys() - found.floating - {known.address})
                ports += self._published_ports(node)
            known.devices = list(dict.fromkeys(found.devices[address] for address in addresses))
            # This node may have taken over the address of a node that is down, so remove its paths from the others.
            for other in self._nodes.values():
                other.paths = [path for path in other.paths if path not in (*addresses, *ports)]
            known.paths = [*addresses, *ports]
        known.interfaces, known.needs_reading, known.needs_listing = found, False, True

    def _derive_chains(self) -> None:
        """Decide by what each node's packets are recognized. An address that several nodes have stands for none."""
        found = {
            name: node.interfaces
            for name, node in self._nodes.items()
            if node.interfaces and not node.is_gone
        }
        owners = Counter(address for own in found.values() for address in (*own.devices, *own.macs))
        paths = {path for node in self._nodes.values() for path in node.paths}
        self._senders = {name: chains.Sender(node.paths, (), ()) for name, node in self._nodes.items()}
        for name, own in found.items():
            macs = [mac for mac in own.macs if owners[mac] == 1 and self._has_own_links]
            aliases = [address for address in own.devices if owners[address] == 1 and address not in paths]
            self._senders[name] = chains.Sender(self._nodes[name].paths, macs, aliases)
        if not self._has_queue:
            return
        for name, own in found.items():
            peers = {at: sender for at, (peer, sender) in enumerate(self._senders.items()) if peer != name}
            layout = chains.Layout(self._nodes[name].paths, peers, self._client_port, self._open_ports)
            commands = ("iptables", "ip6tables") if own.has_ipv6 else ("iptables",)
            self._chain_texts[name] = {command: chains.text(command, layout) for command in commands}

    def _aliases(self, node: str) -> tuple[str, ...]:
        """Return the further addresses of a node."""
        return tuple(path for path in self._nodes[node].paths[1:] if isinstance(path, str))


def _acts(rule: LinkRule) -> bool:
    """Whether a rule does anything to a real packet."""
    return bool(rule.blocked or rule.rate_kbit or rule.reset or rule.duplicate or tc.needs_netem(rule))


async def _gather_all(steps: Iterable[Awaitable[object]]) -> None:
    """Run all steps to completion, even if some fail, and then raise their errors."""
    results = await asyncio.gather(*steps, return_exceptions=True)
    errors = [result for result in results if isinstance(result, BaseException)]
    if len(errors) == 1:
        raise errors[0]
    if errors:
        raise NetworkError("; ".join(str(error) for error in errors)) from errors[0]
