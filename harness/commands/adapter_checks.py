"""Whether an adapter tells the truth: the classic mistakes, each tried against the real system.

Theory of operation
    A cluster of the system is started as for a run. Clients are asked as in a run, in the process of the clients; the
    nodes are paused, cut off, and listened to by a proxy (`harness.systems.wiretap`), since a mistake shows only then.
    Each check has a key of its own.

Rules of this module
    1. What a check says is `ok`, `wrong` with the remedy, or `unknown` with the reason. Unknown is never a pass.
    2. The cluster is whole again after each check.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, Literal, NamedTuple

from splitbrain.harness.clusters.real.clients import Clients
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.plan.model import is_certain_application
from splitbrain.harness.systems.contract import System, serves
from splitbrain.nemesis.target import HEALTHY, LinkRule, Ruleset

TIMEOUT_S = 1.0
RETRY_S = 20.0
PAUSE_S = 0.1
CAS_TRIES = 5
LATE = "timed out"
Result = Literal["ok", "wrong", "unknown"]


class Finding(NamedTuple):
    """What a check says.

    Attributes:
        what: was tried, in words that hold where all is well.
        result: see rule 1.
        why: and the remedy.
    """

    what: str
    result: Result
    why: str = ""


class Probe(NamedTuple):
    """A workload by which the system can be written to and read, so that checks need not know which it serves."""

    workload: str
    write: Callable[[int], tuple[str, Any]]
    read: tuple[str, Any]
    has: Callable[[Any, int], bool]


PROBES: Sequence[Probe] = (
    Probe("register", lambda number: ("write", number), ("read", None), lambda told, number: told == number),
    Probe("set", lambda number: ("add", number), ("read", None), lambda told, number: number in told),
)


class Answer(NamedTuple):
    """How an operation ended."""

    type: str
    value: Any = None
    error: str = ""


class Verifier:
    """See the module.

    Args:
        cluster: which is open.
        clients: of it.
        system: under test.
        settle_s: how long a write may take to become visible.
    """

    def __init__(
        self,
        cluster: RealCluster,
        clients: Clients,
        system: System,
        served: Sequence[str],
        settle_s: float = 0.0,
    ) -> None:
        self._settle_s = settle_s
        self._cluster = cluster
        self._clients = clients
        self._system = system
        self._served = served
        self._numbers = itertools.count(1)
        self.probe = next((probe for probe in PROBES if probe.workload in served), None)

    async def all(self) -> AsyncIterator[Finding]:
        """Every check, one after the other."""
        if self.probe is None:
            yield Finding("the adapter can write and read", "unknown", f"none of {_names(PROBES)} is served")
            return
        checks: list[Callable[[Probe], Awaitable[Finding]]] = [
            self._answers,
            self._leaders,
            self._connections,
            self._retries,
        ]
        if "register" in self._served and serves(self._system, "register"):
            checks.insert(2, self._cas)
        checks += [self._timeouts, self._late_answers]
        machines = self._cluster.machines
        if not machines.service.has_leader:
            checks.remove(self._leaders)
        has_no_quorum = is_certain_application(machines.plan.config) and len(self._cluster.client_nodes) < 3
        if not self._settle_s and not has_no_quorum:
            checks.append(self._stale_reads)
        for check in checks:
            finding = await check(self.probe)
            yield finding
            if check == self._answers and finding.result != "ok":
                return  # the others would say the same in stranger words

    # -- asking ---------------------------------------------------------------------------------------------------

    async def _open(self, nodes: Sequence[str], workload: str, at: Mapping[str, str] | None = None) -> str:
        """A new client that asks these nodes in turn; `at` gives one another address."""
        name = f"v{next(self._numbers)}"
        places = []
        for node in nodes:
            place = self._clients.node(node)
            place[1] = (at or {}).get(node, place[1])
            places.append(place)
        await self._clients.ask("open", name, places, TIMEOUT_S, workload, {})
        return name

    async def _do(
        self, client: str, f: str, key: str, value: Any, *, within_s: float = TIMEOUT_S + 0.05
    ) -> Answer:
        """As `harness.systems.external.ExternalClient` asks."""
        try:
            async with asyncio.timeout(within_s):
                said = await self._clients.ask("do", client, f, key, value)
        except TimeoutError:
            return Answer("info", error=LATE)
        return Answer(said["type"], said.get("value"), said.get("error") or "")

    async def _surely(self, client: str, f: str, key: str, value: Any) -> Answer:
        """The same, again until it succeeds: after a fault the system needs a while."""
        deadline = time.monotonic() + RETRY_S
        while True:
            answer = await self._do(client, f, key, value)
            if answer.type == "ok" or time.monotonic() > deadline:
                return answer
            await asyncio.sleep(PAUSE_S)

    async def _read_written(self, client: str, probe: Probe, key: str, number: int) -> Answer:
        """Read until a write is visible, or its declared delay is over."""
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + self._settle_s
        while True:
            read = await self._surely(client, *_of(probe.read, key))
            if read.type != "ok" or probe.has(read.value, number) or now_s() >= deadline_s:
                return read
            await asyncio.sleep(PAUSE_S)

    async def _leader_first(self) -> list[str]:
        """Return the nodes that serve clients, the leader first."""
        leader = await self._cluster.leader()
        return sorted(self._cluster.client_nodes, key=lambda node: node != leader)

    def _key(self) -> str:
        return f"verify{next(self._numbers)}"

    def _remedy(self, error: str) -> str:
        """Return the remedy for a definite failure that should be an unknown outcome."""
        return 'respond with "info"' if self._system.client_command else f"remove {error} from `refusals`"

    # -- the checks -----------------------------------------------------------------------------------------------

    async def _answers(self, probe: Probe) -> Finding:
        what = "a read returns the value that was written"
        client, key = await self._open(await self._leader_first(), probe.workload), self._key()
        absent = await self._surely(client, *_of(probe.read, key))
        if absent.type != "ok":
            return Finding(what, "wrong", f"a read of an absent key ended with {_told(absent)}; return None")
        if probe.workload == "register" and absent.value is not None:
            return Finding(what, "wrong", f"a read of an absent key returned {absent.value!r}; return None")
        for number in (1, 2):
            written = await self._surely(client, *_of(probe.write(number), key))
            if written.type != "ok":
                return Finding(what, "wrong", f"a write to a healthy cluster ended with {_told(written)}")
            read = await self._read_written(client, probe, key, number)
            if read.type != "ok" or not probe.has(read.value, number):
                hint = "; if writes take effect later by design, give the longest delay as `settle_s` or --settle"
                why = f"after a write of {number} a read ended with {_told(read)}"
                return Finding(what, "wrong", why + hint * (read.type == "ok"))
        return Finding(what, "ok")

    async def _leaders(self, _probe: Probe) -> Finding:
        what, deadline = "`leads` identifies the leader", time.monotonic() + RETRY_S
        leading: list[str] = []
        while not leading and time.monotonic() < deadline:
            said = [(node, await self._clients.look(node)) for node in self._cluster.nodes]
            leading = [node for node, answer in said if answer is not None and answer["term"] is not None]
        if not leading:
            return Finding(what, "unknown", f"no node reported within {RETRY_S:g} s that it is leader")
        if len(leading) > 1:
            why = (
                f"`leads` reports {', '.join(leading)} as leaders at once; that is correct only for a "
                "leaderless system"
            )
            return Finding(what, "ok", why)
        return Finding(what, "ok")

    async def _cas(self, _probe: Probe) -> Finding:
        what = "a cas succeeds only on the expected value"
        for _ in range(CAS_TRIES):
            finding, is_answered = await self._cas_once(what)
            if is_answered:
                break  # else a busy machine may have been late
        return finding

    async def _cas_once(self, what: str) -> tuple[Finding, bool]:
        """What it shows, and whether all was answered."""
        client, key = await self._open(await self._leader_first(), "register"), self._key()
        await self._surely(client, "read", key, None)  # to be connected takes time too
        steps = (
            ([None, 1], "ok", 1, "from None on an absent key must succeed"),
            ([None, 2], "fail", 1, "from None on an existing key must return False"),
            ([7, 3], "fail", 1, "that expects another value must return False and change nothing"),
            ([1, 4], "ok", 4, "that expects the value must change it"),
        )
        for value, wanted, held, rule in steps:
            answer = await self._do(client, "cas", key, value)
            if answer.error == LATE:
                return Finding(what, "unknown", f"a cas was not answered within {TIMEOUT_S:g} s"), False
            read = await self._surely(client, "read", key, None)
            if answer.type != wanted or read.value != held:
                said = f"a cas {rule}: from {value[0]} to {value[1]} it ended with {_told(answer)}"
                wrong = Finding(what, "wrong", f"{said}, and then {read.value!r} was read")
                return wrong, answer.type != "info"
        return Finding(what, "ok"), True

    async def _connections(self, probe: Probe) -> Finding:
        what = "each client has its own connection"
        nodes, seen = await self._leader_first(), []
        for _ in range(2):
            client = await self._open(nodes, probe.workload)
            await self._surely(client, *_of(probe.read, self._key()))
            seen.append(await self._clients.ask("seen"))
        connections = [one for name, one in seen[1]["connections"].items() if one is not None]
        if len(set(connections)) < len(connections):
            why = "`connect` returned the same object twice; make a new connection each time"
            return Finding(what, "wrong", why)
        if 0 < seen[0]["sockets"] == seen[1]["sockets"]:
            why = "the second client made no connection to the node; the driver shares one, make it open a new one"
            return Finding(what, "wrong", why)
        return Finding(what, "ok")

    async def _retries(self, probe: Probe) -> Finding:
        what = "the driver does not retry writes"
        node = (await self._leader_first())[0]
        tap = await self._clients.ask("tap", self._clients.node(node)[1], self._system.port)
        if not isinstance(tap, str):
            return Finding(what, "unknown", f"no proxy could listen: {tap['error']}")
        try:
            return await self._retries_by(tap, node, probe, what)
        finally:
            await self._clients.ask("untap")

    async def _retries_by(self, tap: str, node: str, probe: Probe, what: str) -> Finding:
        """The same, with a proxy at that address."""
        for at in ({}, {node: tap}):  # the latter for libraries of C
            client, key = await self._open([node], probe.workload, at), self._key()
            first = await self._surely(client, *_of(probe.write(1), key))
            if first.type == "ok" and (await self._clients.ask("seen"))["passed"]:
                break
        else:
            why = "this driver cannot be proxied; check whether it retries requests, and turn "
            return Finding(what, "unknown", f"{why}that off")
        await self._clients.ask("arm")
        answer = await self._do(client, *_of(probe.write(2), key))
        if not (await self._clients.ask("seen"))["cut"]:
            return Finding(what, "unknown", "the proxy saw no response to drop")
        if answer.type != "fail" and self._system.retries_safely:
            why = "the adapter sets `retries_safely`, so only runs can show that a repeated write takes effect once"
            return Finding("a lost response is not reported as a failure", "ok", why)
        if answer.type == "ok":
            why = (
                "a write whose response was lost succeeded: it was sent twice; turn off the retries of the "
                "driver, or set `retries_safely` if the server recognizes duplicates"
            )
            return Finding(what, "wrong", why)
        if answer.type == "fail":
            why = (
                "a write that took effect but whose response was lost is reported as a definite failure "
                f"({answer.error}); a broken "
            )
            return Finding(what, "wrong", f"{why}connection has an unknown outcome: {self._remedy('it')}")
        return await self._retries_after_delay(client, key, probe, what)

    async def _retries_after_delay(self, client: str, key: str, probe: Probe, what: str) -> Finding:
        """Withhold a response on a connection that stays open: some drivers retry only after a timeout."""
        await self._surely(client, *_of(probe.write(3), key))
        await self._clients.ask("stall")
        answer = await self._do(client, *_of(probe.write(4), key), within_s=3 * TIMEOUT_S)
        if answer.type != "ok":
            return Finding(what, "ok")
        if (await self._clients.ask("seen"))["cut"] < 2:
            return Finding(what, "unknown", "the proxy saw no response to delay")
        why = "a write whose response was delayed succeeded: it was sent twice; turn off retries after a timeout"
        return Finding(what, "wrong", why)

    @asynccontextmanager
    async def _all_paused(self) -> AsyncIterator[None]:
        for node in self._cluster.nodes:
            await self._cluster.pause(node)
        try:
            yield
        finally:
            for node in self._cluster.nodes:
                await self._cluster.resume(node)

    async def _timeouts(self, probe: Probe) -> Finding:
        what = "a timeout is prompt, and is reported as an unknown outcome"
        client, key = await self._open(await self._leader_first(), probe.workload), self._key()
        await self._surely(client, *_of(probe.write(1), key))
        async with self._all_paused():
            # A run would wait no longer than the driver; here it is to have its say, also on a busy machine.
            answer = await self._do(client, *_of(probe.write(2), key), within_s=2 * TIMEOUT_S)
            await self._clients.ask("close", client)
            await asyncio.sleep(TIMEOUT_S)
            hanging = (await self._clients.ask("seen"))["hanging"]
        if answer.type != "info":
            why = (
                f"a write to paused nodes ended with {_told(answer)}, but may still take effect; "
                f"{self._remedy('that exception')}"
            )
            return Finding(what, "wrong", why)
        if hanging:
            why = (
                f"a write still waits after {3 * TIMEOUT_S:g} s; give the driver the `timeout_s` of `connect`"
            )
            return Finding(what, "wrong", why)
        return Finding(what, "ok")

    async def _late_answers(self, probe: Probe) -> Finding:
        what = "a late response is not mistaken for the next one"
        nodes, keys = await self._leader_first(), (self._key(), self._key())
        client = await self._open(nodes, probe.workload)
        for number, key in enumerate(keys, start=1):
            await self._surely(client, *_of(probe.write(number), key))
            await self._read_written(client, probe, key, number)
        async with self._all_paused():
            await self._do(client, *_of(probe.read, keys[0]))
        for _ in range(3):
            read = await self._surely(client, *_of(probe.read, keys[1]))
            if read.type != "ok" or not probe.has(read.value, 2):
                why = f"after a read timed out, a read of another key, which held 2, ended with {_told(read)}"
                if read.type != "ok":
                    return Finding(what, "unknown", f"{why}; the server did not recover from a pause")
                if probe.has(read.value, 1):
                    return Finding(what, "wrong", f"{why}; `connect` must not return the old connection")
                return Finding(
                    what, "wrong", f"{why}; that is not the first key's value, so the server lost the write"
                )
        return Finding(what, "ok")

    async def _stale_reads(self, probe: Probe) -> Finding:
        what = "an isolated node serves no stale reads"
        nodes = await self._leader_first()
        if len(nodes) < 3:
            return Finding(what, "unknown", "this needs three nodes; add --nodes 3")
        alone, others, key = nodes[-1], nodes[:-1], self._key()
        client = await self._open(others, probe.workload)
        await self._surely(client, *_of(probe.write(1), key))
        await self._surely(await self._open([alone], probe.workload), *_of(probe.read, key))
        links = {pair: LinkRule(blocked=True) for one in others for pair in ((one, alone), (alone, one))}
        try:
            await self._cluster.set_network(Ruleset(links))
            written = await self._surely(client, *_of(probe.write(2), key))
            read = await self._do(await self._open([alone], probe.workload), *_of(probe.read, key))
        finally:
            await self._cluster.set_network(HEALTHY)
        if written.type != "ok":
            return Finding(
                what, "unknown", f"the majority accepted no write without {alone}: {_told(written)}"
            )
        if read.type == "ok" and not probe.has(read.value, 2):
            why = (
                f"the isolated node {alone} returned the stale value {read.value!r} after 2 was written "
                "elsewhere; request a linearizable read, or "
            )
            return Finding(
                what,
                "wrong",
                f"{why}read from the leader. If your adapter already does, this is a bug in your database",
            )
        return Finding(what, "ok")


def _of(asked: tuple[str, Any], key: str) -> tuple[str, str, Any]:
    f, value = asked
    return f, key, value


def _told(answer: Answer) -> str:
    return repr(answer.value) if answer.type == "ok" else f"{answer.type} ({answer.error})"


def _names(probes: Sequence[Probe]) -> str:
    return " and ".join(probe.workload for probe in probes)
