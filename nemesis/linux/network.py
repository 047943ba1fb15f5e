"""Writes a ruleset to real nodes: the part of a cluster that breaks its network.

Rules of this module
    1. How a node is reached (a namespace, `docker exec`, ssh) is a `Reach`; everything else is the same for
       all of them.
    2. The device of a node is found by its address, each time the node starts: its name may change when a
       container is reconnected.
    3. All nodes are written at once. A node for which nothing changed is left alone.
    4. A namespace that ends with its process (a stopped container) takes the rules with it. The cluster says
       so: `leave` when the node stops, `refresh` when it was started again.
    5. `heal` removes all that `apply` may have set up, also what an earlier process left, and only that.
    6. One change at a time: a node that is started while a fault is written gets what is wanted last.
    7. The programs on nodes hear from us every few seconds: where that ends, so do they, and their rules.
    8. Nodes that others have deployed may reach each other by several paths. For them, rules cover every device,
       every address and every published port. The receiver then drops blocked traffic too, which stops multicast
       and broadcast, and what a restarted node sends before it has its own rules.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Protocol, runtime_checkable

import msgspec

from splitbrain.nemesis.abilities import SHAPES
from splitbrain.nemesis.linux import backend as backends
from splitbrain.nemesis.linux import nfqueue, prober, tc
from splitbrain.nemesis.linux.backend import Backend, only
from splitbrain.nemesis.linux.children import finish, start
from splitbrain.nemesis.linux.probers import Conversation, Probers
from splitbrain.nemesis.target import CLIENTS, HEALTHY, Link, LinkRule, Ruleset

ANSWER_S_MAX = 30.0
LINE_BYTES_MAX = 1 << 16
NOBODY = nfqueue.State({})
#: Nothing listens there, so a probe is one packet each way, and the system does not see it.
PROBE_PORT = 4


class NetworkError(RuntimeError):
    """A node refused a rule; the message names node, command and answer."""


@runtime_checkable
class Staying(Protocol):
    """A reach that stays on the nodes, and so has to leave."""

    async def leave(self, node: str) -> None:
        """Leaves a node."""

    async def leave_all(self) -> None:
        """Leaves all."""


class Reach(Protocol):
    """How to run something on a node, with the right to change its network."""

    async def run(self, node: str, argv: Sequence[str], stdin: str = "") -> str:
        """Runs a command to its end; raises `NetworkError` where it fails."""

    async def talk(self, node: str, argv: Sequence[str]) -> Conversation:
        """Starts a program that answers lines."""


@dataclass(frozen=True, slots=True)
class _Written:
    """What a node was brought to: by tc (None where it was never touched), and by the queue."""

    rules: Ruleset | None
    state: nfqueue.State
    counts_by_tc: bool = False


class Network:
    """The network of some nodes, broken and healed through a backend.

    `published_ports` returns the ports of the host that lead to a node. With it, faults cover every path (rule 8).
    `client_port` is needed for faults on the links of clients.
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
    ) -> None:
        self._reach = reach
        self._addresses = dict(addresses)
        self._backend = backend
        self._python = python
        self._rules = HEALTHY
        self._published_ports = published_ports
        self._client_port = client_port
        self._probes: list[
            tuple[Link, int, float]
        ] = []  # their packets on a link, and until when they may travel
        self._devices: dict[str, list[str]] = {}
        #: The addresses and published ports that lead to each node.
        self._paths: dict[str, list[str | int]] = {node: [address] for node, address in addresses.items()}
        self._written: dict[str, _Written] = {}
        self._daemons: dict[str, Conversation] = {}
        self._probers = Probers(lambda node: self._talk(node, "splitbrain.nemesis.linux.prober"))
        self._counted: dict[tuple[Link, str], int] = {}  # when it was last asked, by whom
        self._told: Counter[str] = Counter()
        self._has_tree: dict[str, bool] = dict.fromkeys(addresses, False)
        self._is_gone: dict[str, bool] = dict.fromkeys(addresses, False)
        self._lock = asyncio.Lock()
        self._beating: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Finds devices and starts what takes long to start, so that the first fault comes on time. Twice is once."""
        await _all(self._open(node) for node in self._present())

    async def apply(self, rules: Ruleset) -> None:
        """Makes the network between the nodes exactly this."""
        async with self._lock:
            self._rules = rules
            await self._write_all()

    async def leave(self, node: str) -> None:
        """Leaves a node out whose namespace is gone."""
        async with self._lock:
            await self._leave(node)

    async def _leave(self, node: str) -> None:
        self._is_gone[node] = True
        self._has_tree[node] = False
        self._devices.pop(node, None)
        self._written.pop(node, None)
        await self._close_daemon(node)
        await self._probers.leave(node)
        if isinstance(self._reach, Staying):
            await self._reach.leave(node)

    async def refresh(self, node: str, address: str | None = None) -> None:
        """Writes a node again that was started anew; where its address changed, the other nodes as well."""
        async with self._lock:
            await self._leave(node)
            self._is_gone[node] = False
            self._addresses[node] = address or self._addresses[node]
            before = self._paths[node]
            await self._devices_of(node)
            if self._paths[node] != before:  # the filters of the others name the old addresses
                await _all(self._remove_tree(other) for other in self._present() if self._has_tree[other])
            await self._write_all()

    async def evidence(self) -> dict[Link, int]:
        """How many packets met each link that something is wrong with now, since this was last asked or since it is.

        Probes of `PROBE_PORT` are subtracted; if in doubt, too many.
        """
        asked_s = time.monotonic()
        sick = list(self._rules.links)
        counts = dict.fromkeys(sick, 0)
        concerned = {node for link in sick for node in link}
        async with self._lock:
            results = await asyncio.gather(
                *(self._met(node) for node in self._present() if node in concerned)
            )
        before, self._counted = self._counted, {}
        for link, counter, count in (one for result in results for one in result):
            self._counted[link, counter] = count
            if link in counts:  # on both ways at once it is the same packets
                counts[link] = max(counts[link], count - before.get((link, counter), 0))
        for link, packets, _ in self._probes:
            if link in counts:
                counts[link] = max(0, counts[link] - packets)
        self._probes = [probe for probe in self._probes if probe[2] > asked_s]
        return counts

    async def _met(self, node: str) -> list[tuple[Link, str, int]]:
        """What met the leaves of tc on the way out of a node, and our chain on the way in, and who counted it."""
        counts: list[tuple[Link, str, int]] = []
        written = self._written.get(node)
        if self._has_tree[node] and (written is None or written.counts_by_tc):
            rules = written.rules if written and written.rules else HEALTHY
            counts += await self._met_by_tc(node, tc.rated(rules, node))
        if written is not None and written.state.peers:
            script = "".join(
                f"{tool} -w -t mangle -nvxL {nfqueue.CHAIN} 2>/dev/null || true\n"
                for tool in nfqueue.tools(written.state.peers)
            )
            met = nfqueue.met(await self._reach.run(node, ["sh"], script))
            for peer, paths in self._paths.items():
                if found := [count for address, count in met.items() if address in paths]:
                    counts.append(((peer, node), f"queue {self._told[node]}", sum(found)))
            counts += [
                (link, f"queue {self._told[node]}", met[way])
                for way, link in _client_links(node).items()
                if way in met
            ]
        return counts

    async def _met_by_tc(self, node: str, rated: frozenset[str]) -> list[tuple[Link, str, int]]:
        counts = []
        for device in await self._devices_of(node):
            output = await self._reach.run(node, ["tc", "-s", "-j", "qdisc", "show", "dev", device])
            leaves = tc.met(output, node, self._addresses, rated)
            counts += [
                ((node, peer), f"leaf {device} {leaf.handle}", leaf.packets) for peer, leaf in leaves.items()
            ]
        return counts

    async def probe(self, src: str, dst: str, port: int, count: int, timeout_ms: float) -> list[float | None]:
        """How long connections from one node to a port of another took to be answered; None for those that were not."""
        if self._is_gone[src] or self._is_gone[dst]:
            raise NetworkError(f"the machine of {src if self._is_gone[src] else dst} is down")
        is_cut = any(self._rules.links.get(link, LinkRule()).blocked for link in ((src, dst), (dst, src)))
        aliases = self._aliases(dst) if is_cut else ()
        question = prober.Question(self._addresses[dst], port, count, timeout_ms, aliases)
        if port == PROBE_PORT:
            self._note_probes(src, dst, count * (1 + len(aliases)), timeout_ms)
        answer = await self._probers.ask(src, msgspec.json.encode(question).decode())
        try:
            return msgspec.json.decode(answer, type=list[float | None])
        except msgspec.DecodeError:
            await self._probers.leave(src)
            raise NetworkError(f"the prober of {src} answered {answer or 'nothing'!r}") from None

    def _note_probes(self, src: str, dst: str, count: int, timeout_ms: float) -> None:
        until_s = time.monotonic() + 2 * timeout_ms / 1000  # an earlier probe may have to end first
        for link in ((src, dst), (dst, src)):
            rule = self._rules.links.get(link, LinkRule())
            count *= 2 if rule.duplicate else 1
            until_s += (rule.delay_ms + rule.jitter_ms) / 1000
            self._probes.append((link, count, until_s))

    async def prepare_to_probe(self) -> None:
        """Starts what the first probe would wait for."""
        await _all(self._probers.open(node) for node in self._present())

    async def heal(self) -> None:
        """Removes every rule of ours from every node."""
        async with self._lock:
            if self._beating is not None:
                self._beating.cancel()
                self._beating = None
            self._rules = HEALTHY
            try:
                await _all([self._probers.leave_all(), *(self._heal(node) for node in self._present())])
            finally:
                if isinstance(self._reach, Staying):
                    await self._reach.leave_all()

    async def _write_all(self) -> None:
        if self._published_ports is not None:  # the rules of each node name the paths of all
            await _all(map(self._devices_of, self._present()))
        await _all(self._write(node) for node in self._present())

    def _present(self) -> list[str]:
        return [node for node in self._addresses if not self._is_gone[node]]

    async def _open(self, node: str) -> None:
        await self._devices_of(node)
        if self._uses_daemons and node not in self._written:
            await self._tell(node, NOBODY)
            self._written[node] = _Written(None, NOBODY)

    def _fields_of_queue(self, rule: LinkRule) -> tuple[str, ...]:
        """What of a rule is done on the receiver's side; what netem cannot do takes the other shapes with it."""
        is_beyond_netem = rule.delay_correlation or (rule.duplicate and self._backend.duplicates == "nfqueue")
        shapes = SHAPES if self._backend.shapes == "nfqueue" or is_beyond_netem else ()
        blocked = ("blocked",) if self._backend.blocked == "iptables" else ()
        return (*blocked, *shapes, "reset")

    @property
    def _uses_daemons(self) -> bool:
        """Whether the usual faults need them; only for resets they are started when the first comes."""
        return self._backend.shapes == "nfqueue" or self._backend.blocked == "iptables" or self._blocks_twice

    @property
    def _blocks_twice(self) -> bool:
        """Whether the receiver drops blocked traffic as well as the sender; see rule 8."""
        return self._published_ports is not None and self._backend.resets == "nfqueue"

    async def _write(self, node: str) -> None:
        wanted = self._wanted(node)
        before = self._written.get(node)
        if before == wanted:
            return
        self._written.pop(node, None)
        # The queue first: between the two steps a link is slower than it should be rather than open. One that had
        # nothing to do and gets nothing to do need not be told.
        is_idle = before is not None and not before.state.peers and not wanted.state.peers
        if (wanted.state.peers or node in self._daemons) and not is_idle:
            await self._tell(node, wanted.state)
        if wanted.rules is not None and (before is None or before.rules != wanted.rules):
            write = tc.change_script if self._has_tree[node] else tc.script
            for device in await self._devices_of(node):
                await self._run_script(node, write(wanted.rules, node, self._paths, device))
            self._has_tree[node] = True
            await self._begin_counting(node, wanted.rules, before.rules if before is not None else None)
        self._written[node] = wanted

    async def _begin_counting(self, node: str, rules: Ruleset, before: Ruleset | None) -> None:
        """A leaf that has a rate from now on has counted already, when it was healthy."""
        new = tc.rated(rules, node) - (tc.rated(before, node) if before is not None else frozenset())
        if new:
            for link, counter, count in await self._met_by_tc(node, new):
                if link[1] in new:
                    self._counted[link, counter] = count

    def _wanted(self, node: str) -> _Written:
        """What tc and what the queue should do on a node. A node that was never touched stays so."""
        by_queue = {link: self._fields_of_queue(rule) for link, rule in self._rules.links.items()}
        rules = only(
            self._rules, lambda link: [n for n in backends.NETWORK_FIELDS if n not in by_queue[link]]
        )
        state = self._queue_state(node, by_queue)
        mine = Ruleset(
            {link: rule for link, rule in rules.links.items() if link[0] == node and CLIENTS not in link}
        )
        if not self._has_tree[node] and not mine.links:
            return _Written(None, state)
        return _Written(mine, state, counts_by_tc=tc.is_sick(mine, node))

    def _queue_state(self, node: str, fields: Mapping[Link, tuple[str, ...]]) -> nfqueue.State:
        """Return what the queue of a node does to the packets from each address of its peers."""
        also = ("blocked",) if self._blocks_twice else ()
        names = {peer: peer for peer in self._addresses}
        by_address = {}
        for peer, rule in nfqueue.state(
            self._rules, node, names, lambda link: fields[link] + also
        ).peers.items():
            for address in self._paths[peer]:
                if isinstance(address, str):
                    is_ipv6_alias = (
                        ":" in address and address != self._addresses[peer]
                    )  # see `nemesis.linux.packet`
                    by_address[address] = replace(rule, duplicate=0.0, reset=0.0) if is_ipv6_alias else rule
        links = self._rules.links
        if of_clients := {way: links[link] for way, link in _client_links(node).items() if link in links}:
            nodes = tuple(str(path) for paths in self._paths.values() for path in paths if "." in str(path))
            return nfqueue.State(
                by_address | of_clients, nfqueue.ClientPort(self._addresses[node], self._client_port, nodes)
            )
        return nfqueue.State(by_address)

    async def _remove_tree(self, node: str) -> None:
        self._written.pop(node, None)
        await self._run_script(node, "".join(map(tc.heal_script, await self._devices_of(node))))
        self._has_tree[node] = False

    async def _heal(self, node: str) -> None:
        self._written.pop(node, None)
        await self._close_daemon(node)
        script = "".join(map(tc.heal_script, await self._devices_of(node))) if self._backend.rate else ""
        if self._uses_daemons or self._backend.resets:
            script += nfqueue.heal_script()
        await self._run_script(node, script)
        self._has_tree[node] = False

    async def _tell(self, node: str, state: nfqueue.State) -> None:
        if node not in self._daemons:
            self._daemons[node] = await self._talk(node, "splitbrain.nemesis.linux.nfqueue", node)
        answer = await self._daemons[node].ask(msgspec.json.encode(state).decode())
        self._told[node] += 1  # its chain is written anew, and counts from nothing
        if answer != "ok":
            await self._close_daemon(node)
            raise NetworkError(f"the packet queue of {node} answered {answer or 'nothing'!r}")

    async def _talk(self, node: str, module: str, *arguments: str) -> Conversation:
        """Starts a program of ours on a node, and sees to it that it hears from us."""
        if self._beating is None:
            self._beating = asyncio.create_task(self._beat())
        return await self._reach.talk(node, [self._python, "-m", module, *arguments])

    async def _beat(self) -> None:
        while True:
            await asyncio.sleep(prober.BEAT_S)
            everybody = (*self._daemons.values(), *self._probers.all)
            await asyncio.gather(*(one.beat() for one in everybody), return_exceptions=True)

    async def _close_daemon(self, node: str) -> None:
        daemon = self._daemons.pop(node, None)
        if daemon:
            await daemon.close()

    async def _devices_of(self, node: str) -> list[str]:
        """Return the devices that get rules; the first call after a node's start also finds its paths."""
        if node not in self._devices:
            address = self._addresses[node]
            chosen = ["to", address] if self._published_ports is None else []
            output = await self._reach.run(node, ["ip", "-o", "addr", "show", *chosen])
            rows = [line.split() for line in output.splitlines() if len(line.split()) > 1]
            if not rows:
                raise NetworkError(f"{node} has no device with the address {address}")
            paths: list[str | int] = [address]
            if self._published_ports is not None:
                rows = [row for row in rows if row[1] != "lo"]
                paths += [
                    *sorted({row[3].partition("/")[0] for row in rows} - {address}),
                    *self._published_ports(node),
                ]
            for other, old in self._paths.items():  # it may have the former address of a node that is down
                self._paths[other] = paths if other == node else [path for path in old if path not in paths]
            self._devices[node] = list(dict.fromkeys(row[1].partition("@")[0] for row in rows))
        return self._devices[node]

    def _aliases(self, node: str) -> tuple[str, ...]:
        """Return the further addresses of a node."""
        return tuple(path for path in self._paths[node][1:] if isinstance(path, str))

    async def _run_script(self, node: str, script: str) -> None:
        await self._reach.run(node, ["sh"], script)


def _client_links(node: str) -> dict[str, Link]:
    return {nfqueue.REQUESTS: (CLIENTS, node), nfqueue.RESPONSES: (node, CLIENTS)}


class CommandReach:
    """Reaches a node by putting something in front of a command line, such as `docker exec -i NAME`."""

    def __init__(self, command: Callable[[str, Sequence[str]], Sequence[str]]) -> None:
        self._command = command

    async def run(self, node: str, argv: Sequence[str], stdin: str = "") -> str:
        """Runs a command to its end; raises `NetworkError` where it fails."""
        process = await self._start(node, argv)
        try:
            out, error = await asyncio.wait_for(process.communicate(stdin.encode()), ANSWER_S_MAX)
        except TimeoutError:
            raise NetworkError(f"{' '.join(argv)} on {node} took more than {ANSWER_S_MAX:g} s") from None
        finally:
            await finish(process)
        if process.returncode:
            raise NetworkError(f"{' '.join(argv)} on {node} failed: {error.decode().strip()}")
        return out.decode()

    async def talk(self, node: str, argv: Sequence[str]) -> Conversation:
        """Starts a program that greets with `ready` and then answers lines."""
        process = await self._start(node, argv)
        conversation = _ProcessConversation(process)
        try:
            greeting = await conversation.hear()
        except asyncio.CancelledError:
            await finish(process)
            raise
        if greeting != "ready":
            await conversation.close()
            raise NetworkError(f"{' '.join(argv)} on {node} did not start: {greeting or 'no answer'}")
        return conversation

    async def _start(
        self, node: str, argv: Sequence[str], limit: int = LINE_BYTES_MAX
    ) -> asyncio.subprocess.Process:
        pipe, command = asyncio.subprocess.PIPE, self._command(node, argv)
        try:
            return await start(*command, stdin=pipe, stdout=pipe, stderr=pipe, limit=limit)
        except OSError as error:
            raise NetworkError(f"{command[0]}, by which {node} is reached, did not start: {error}") from error


class _ProcessConversation:
    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    async def ask(self, line: str) -> str:
        assert self._process.stdin, "stdin was asked for as a pipe"
        try:
            self._process.stdin.write(f"{line}\n".encode())
            await self._process.stdin.drain()
        except ConnectionError:
            return "nothing: it has ended"
        return await self.hear()

    async def beat(self) -> None:
        if self._process.stdin is not None and not self._process.stdin.is_closing():
            self._process.stdin.write(b"\n")

    async def hear(self) -> str:
        assert self._process.stdout, "stdout was asked for as a pipe"
        try:
            line = await asyncio.wait_for(self._process.stdout.readline(), ANSWER_S_MAX)
        except TimeoutError:
            return f"nothing within {ANSWER_S_MAX:g} s"
        return line.decode().strip()

    async def close(self) -> None:
        if self._process.returncode is None:
            try:
                # With no input at all, communicate() would leave stdin open in Python 3.11.
                await asyncio.wait_for(self._process.communicate(b""), ANSWER_S_MAX)
            except TimeoutError:
                pass
            finally:
                await finish(self._process)


async def _all(steps: Iterable[Awaitable[object]]) -> None:
    """Runs all coroutines to their end, whatever becomes of the others, then raises what went wrong."""
    results = await asyncio.gather(*steps, return_exceptions=True)
    errors = [result for result in results if isinstance(result, BaseException)]
    if len(errors) == 1:
        raise errors[0]
    if errors:
        raise NetworkError("; ".join(str(error) for error in errors)) from errors[0]
