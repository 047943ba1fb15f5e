"""What all clusters of real processes share: the real clock, requests over HTTP, and looking at the nodes.

Rules of this module
    1. A cluster is ready when every node answers and one of them leads; there is a limit to the wait.
    2. Whatever ends a run, `_end` is called last, outside the event loop: it must leave nothing behind. What fails then
       is told with the results (`left`): no verdict is lost for it.
    3. A node that died although nobody killed it is named, with its last words; one whose disk was made to fail
       is expected to stop, and is only counted.
    4. Verbs are idempotent: what each kind of cluster implements (`_kill`, `_start`, `_signal`) is asked only where
       there is something to do.
    5. One change of the network at a time.
    6. Probes are sent from the machine of a node, where the faults are, by a helper that is started with the first.

Theory of operation
    Once a second each node is asked for its status, and what it said goes to `nodes/status.jsonl` of the run: who
    led when, as the nodes saw it. What they logged is in `nodes/events.jsonl`, on the same clock as the history. The
    seed fixes the plan and nothing else.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import math
import signal
import sys
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import Any, TypeVar

import msgspec

from splitbrain.harness.clusters.base import RefusedError
from splitbrain.harness.clusters.real import events, leaders, linked, shims, watcher
from splitbrain.harness.clusters.real.cgroups import limits_of
from splitbrain.harness.clusters.real.clients import Clients, ClientsTransport
from splitbrain.harness.clusters.real.fuse_disks import FuseDisks
from splitbrain.harness.clusters.real.http import BadAnswer, Connection, HttpTransport, exchange, fetch
from splitbrain.harness.clusters.real.log_follower import LogFollower, LoggedService
from splitbrain.harness.clusters.real.log_patterns import LogPatterns
from splitbrain.harness.clusters.real.log_watcher import LogWatcher
from splitbrain.harness.clusters.real.replicas import ReplicaWatch
from splitbrain.harness.clusters.real.shims import ShimFiles
from splitbrain.harness.clusters.real.slowness import SlowProcesses
from splitbrain.harness.clusters.real.versions import Versions
from splitbrain.harness.config.credentials.masking import mask, read_tail
from splitbrain.harness.errors import CutShort, Interrupted, SetupError, SplitbrainError
from splitbrain.harness.plan import Plan
from splitbrain.harness.record.facts import LogMatch
from splitbrain.harness.record.replicas import Replicas
from splitbrain.harness.systems.base import (
    Call,
    CommittedRequests,
    DigestingService,
    Digests,
    MemberService,
    Service,
)
from splitbrain.harness.systems.external import ExternalService
from splitbrain.nemesis.linux import children, clock, power
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.network import Network, NetworkError
from splitbrain.nemesis.target import (
    BYPASSED,
    BYTES_LOST,
    HEALTHY_DISK,
    NAMES_LOST,
    POWER_LOSSES,
    SYNC_MISSED,
    WRITE_BACKS,
    ClockRule,
    CrashPoint,
    CustomStep,
    CustomTraits,
    DiskRule,
    Link,
    LinkProbe,
    Listener,
    Members,
    ProcessState,
    Ruleset,
    Version,
)

T = TypeVar("T")

READY_TIMEOUT_S = 30.0
READY_POLL_S = 0.05
STATUS_TIMEOUT_S = 0.25
MOMENT_S = 0.01
SAMPLE_INTERVAL_S = 1.0
LOG_TIMEOUT_S = 2.0
ANSWER_TIMEOUT_S = 2.0
FELT_TIMEOUT_S, FELT_PAUSE_S = 3.0, 0.05  # until a node has asked for the time
PROBE_TIMEOUT_MS = 400.0
SHUTDOWN_TIMEOUT_S = 3.0  # before an upgrade; then the node is killed
LAST_WORDS_BYTES = 4096
LAST_WORDS_LINES = 3
# On a FUSE disk most power losses wait for a sync and block it: a node that acknowledges too early does so then.
DURING_SYNC_PROBABILITY = 0.75


def _words(error: Exception) -> str:
    return mask(str(error) if isinstance(error, SplitbrainError | NetworkError) else repr(error))


async def _cancelled(*tasks: asyncio.Future[None] | None) -> None:
    """End what goes on beside the run, and wait for that; its errors are nobody's."""
    there = [task for task in tasks if task is not None]
    for task in there:
        task.cancel()
    await asyncio.gather(*there, return_exceptions=True)


class RealCluster(ABC):
    """See the module; one instance serves one run."""

    kind: str

    def __init__(self, plan: Plan, service: Service, directory: Path, backend: Backend) -> None:  # noqa: PLR0915 - only fields
        self._nodes = tuple(plan.nodes)
        self._plan = plan
        self._limits = limits_of(plan)
        self._service = service
        self._directory = directory
        self._opened_ns = time.monotonic_ns()
        self._closed_ns: int | None = None
        self._transports: set[HttpTransport] = set()
        self._sampler: asyncio.Task[None] | None = None
        self._log: LogFollower | None = None
        self._log_task: asyncio.Task[None] | None = None
        self._replicas: ReplicaWatch | None = None
        self._replicas_task: asyncio.Task[None] | None = None
        self._leaders: asyncio.Task[None] | None = None
        self._preparing: asyncio.Task[None] | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._main: asyncio.Task[Any] | None = None
        self._is_interrupted = False
        self._has_begun = False
        self._left: list[str] = []
        self._backend = backend
        self._network: Network | None = None
        self._writing = asyncio.Lock()
        self._met: dict[Link, int] = {}
        self._addresses: dict[str, str] = {}
        self._said: tuple[float, dict[str, Any]] = (
            -math.inf,
            {},
        )  # when the nodes were last asked, and what they said
        self._claims = leaders.Claims(service.leader_term)
        self._up: set[str] = set()  # those that run, unless they died by themselves
        self._paused: set[str] = set()
        self._joins: set[str] = set()  # nodes that come back as new ones
        self._ahead_ns: dict[str, int] = {}  # monotonic clocks of other machines, beside ours
        self._starts = 0
        self._deaths: list[str] = []
        self._server_version = ""
        self._stopped_by_disk = self._stopped_by_fault = 0
        self._shims: ShimFiles | None = None
        self._sick_disks: set[str] = set()
        self._excused: set[str] = set()  # whose end is no surprise: a crash point, a damaged disk
        self._met_sick_disk: set[str] = set()  # since they were started
        self._kinds = shims.needed(plan)
        self._notes_synced = shims.loses_power(plan)
        self._fuse = FuseDisks(plan, directory / "nodes")
        self._disks: dict[str, DiskRule] = {}
        self._unlost: set[str] = set()  # ended while their disk was to lose what was not synced
        self._clients: Clients | None = None  # of a system whose nodes are not spoken to from here
        self._ready_timeout_s = READY_TIMEOUT_S
        self._losses: dict[str, list[power.Loss]] = {}
        self._crash_in_change: set[str] = set()  # that die in their next change of membership
        self._slow = SlowProcesses(self._may_run, self._signal)
        logs = {node: self.log_file(node) for node in self._nodes}
        self._watcher = LogWatcher(service, logs, self.now_ns, self._crash_if_in_change)
        self._patterns = LogPatterns(
            service.log_patterns if isinstance(service, ExternalService) else (), logs
        )
        self._versions = Versions(self._version, self.now_ns)
        self._may_exit: set[str] = set()  # until their next start

    @property
    def nodes(self) -> Sequence[str]:
        """Names of all nodes."""
        return self._nodes

    # -- the loop -----------------------------------------------------------------------------------------------

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run to the end on the real clock.

        Raises:
            CutShort: it could not go on after it had begun; everything that can be removed is.
        """
        try:
            with asyncio.Runner() as runner:
                return runner.run(self._guard(main))
        except asyncio.CancelledError:
            raise Interrupted("interrupted") from None
        except Exception as error:
            if not self._has_begun:
                raise
            raise CutShort(f"the run ended at {self.now_ns() / 1e9:.1f} s: {_words(error)}") from error
        finally:
            if self._clients is not None:
                self._clients.kill()
            self._last(self._end)
            self._last(self._fuse.close)
            self._write_events()

    def _last(self, step: Callable[[], object]) -> None:
        """Do something at the very end; what goes wrong is told with the results, and tried again by the watcher."""
        try:
            step()
        except Exception as error:  # noqa: BLE001 - whatever it is, the verdict must not be lost for it
            watcher.need()
            self._left.append(_words(error))
            if not self._has_begun:  # there will be no results
                sys.stderr.write(f"{_words(error)}\n")

    def left(self) -> Sequence[str]:
        """What went wrong when the cluster was closed, and what is still there."""
        return self._left

    def _write_events(self) -> None:
        ahead_ns = {node: self._ahead_ns.get(node, 0) for node in self._nodes}
        with contextlib.suppress(OSError):  # a full disk; the logs are there
            events.write(self._directory / "nodes", self._service, self._opened_ns, ahead_ns)

    async def _guard(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        self._loop, self._main = asyncio.get_running_loop(), asyncio.current_task()
        if self._is_interrupted:
            raise asyncio.CancelledError
        try:
            return await main()
        finally:
            self._main = None
            if self._has_begun and self._closed_ns is None:
                await self._closing(self.close())
            await children.finish_all()

    def interrupt(self) -> None:
        """Cancel what is going on; it heals and closes on its way out."""
        self._is_interrupted = True
        if self._loop is not None and self._main is not None:
            self._loop.call_soon_threadsafe(self._main.cancel)

    def now_ns(self) -> int:
        """Real nanoseconds since the cluster was opened; the clock stands still once it is closed."""
        return (self._closed_ns or time.monotonic_ns()) - self._opened_ns

    # -- opening and closing ------------------------------------------------------------------------------------

    async def open(self) -> None:
        """Start all nodes and wait until one of them leads."""
        try:
            (self._directory / "nodes").mkdir(exist_ok=True)
            await self._begin()
            if isinstance(self._service, ExternalService):
                self._ready_timeout_s = self._service.ready_timeout_s
                self._clients = Clients(
                    self._service, self._client_command, self._node_addresses(), self.log_file("clients")
                )
            await self._get_ready()
            self._claims.is_leaderless = self._clients is not None and len(self._claims) > 1
            self._server_version = await self._clients.server_version() if self._clients is not None else ""
        except BaseException as error:
            await self._heal_quietly()
            if isinstance(error, OSError):
                where = f"{error.filename}: " if error.filename else ""
                raise SetupError(f"cluster {self.kind!r}: {where}{error.strerror or error}") from None
            if isinstance(error, NetworkError):  # such as a helper that a busy machine did not start in time
                raise SetupError(f"cluster {self.kind!r}: {error}") from None
            raise
        self._sampler = asyncio.create_task(self._sample())
        if self._plan.config.with_log and isinstance(self._service, LoggedService):
            self._log = LogFollower(self._service, self._nodes, self._ask, self.now_ns)
            self._log_task = asyncio.create_task(self._log.follow())
        if len(self._nodes) > 1 and self._tells_digests:
            self._replicas = ReplicaWatch(self._nodes, self._digests, self.now_ns)
            self._replicas_task = asyncio.create_task(self._replicas.watch())
        if self._watcher.has_listeners:
            self._watcher.start()
            if self._clients is not None:
                self._leaders = asyncio.create_task(leaders.watch(self.leader, self._watcher.tell))
        if self._network is not None and self._plan.faults:
            self._preparing = asyncio.create_task(self._network.prepare_to_probe())
        self._opened_ns = time.monotonic_ns()
        self._has_begun = True
        self._versions.begin(self._nodes if self._plan.config.upgrade_to else ())

    async def close(self) -> None:
        """End connections and nodes."""
        self._closed_ns = time.monotonic_ns()
        await _cancelled(self._sampler, self._log_task, self._replicas_task, self._leaders, self._preparing)
        await self._slow.close()
        await self._versions.close()
        await self._watcher.close()
        for transport in self._transports:
            transport.drop()
        self._transports.clear()
        for node in self._nodes:
            await self._closing(self._is_up(node))
        self._left += [why for why in self._fuse.problems() if why not in self._left]
        if self._clients is not None:
            await self._closing(self._clients.close())
        if self._network is not None:
            await self._closing(self._network.heal())
        await asyncio.sleep(0)  # lets dropped connections go

    async def _closing(self, step: Awaitable[object]) -> None:
        """One step of closing: what goes wrong is told with the results, and keeps nothing else from being closed."""
        try:
            await step
        except Exception as error:  # noqa: BLE001 - as in `_last`
            if (said := _words(error)) not in self._left:
                self._left.append(said)

    async def _heal_quietly(self) -> None:
        """Ends what talks to the nodes and to their network, when there is something worse to tell."""
        if self._clients is not None:
            with contextlib.suppress(Exception):
                await self._clients.close()
        if self._network is not None:
            with contextlib.suppress(Exception):
                await self._network.heal()

    async def _get_ready(self) -> None:
        """Wait for the nodes; while they elect a leader, which takes time and no work, prepare to break links."""
        await self._wait_until_ready(elected=False)
        if self._network is not None:
            steps = [
                asyncio.ensure_future(self._network.open()),
                asyncio.ensure_future(self._wait_until_ready()),
            ]
            try:
                await asyncio.gather(*steps)
            finally:
                await _cancelled(*steps)  # what goes on would start something after all was healed

    async def _wait_until_ready(self, *, elected: bool = True) -> None:
        deadline_s = time.monotonic() + self._ready_timeout_s
        statuses: dict[str, Any] = {}
        while time.monotonic() < deadline_s:
            statuses = await self._statuses()
            everybody = all(status is not None for status in statuses.values())
            # A seeded bug may be that nobody can be elected.
            if everybody and (not elected or self._claims.leader(statuses) or self._plan.config.bug):
                return
            for node in self._nodes:
                await self._is_up(node)
            if self._deaths:
                raise SetupError(
                    f"cluster {self.kind!r}: {self._deaths[0]}; see its log in {self._directory / 'nodes'}"
                )
            await asyncio.sleep(READY_POLL_S)
        silent = [node for node, status in statuses.items() if status is None]
        what = f"no answer from {', '.join(silent)}" if silent else "no node became the leader"
        if silent and self._clients is not None:
            what = f"{silent[0]} is not ready ({self._clients.errors.get(silent[0], 'it was not asked')})"
        raise SetupError(
            f"cluster {self.kind!r}: {what} within {self._ready_timeout_s:g} s{self._limits.told()}; see the logs in "
            f"{self._directory / 'nodes'}"
        )

    async def recover(self) -> None:
        """Wait until the nodes that run answer and one of them leads, or until they have had their time."""
        deadline_s = time.monotonic() + self._ready_timeout_s
        while time.monotonic() < deadline_s:
            up = [node for node in self._nodes if await self._is_up(node)]
            statuses = await self._statuses()
            if up and all(statuses[node] is not None for node in up) and self._claims.leader(statuses):
                return
            await asyncio.sleep(READY_POLL_S)

    # -- looking at nodes ---------------------------------------------------------------------------------------

    @property
    def clients(self) -> Clients | None:
        """The process of the clients, of a system that has one."""
        return self._clients

    def transport(self) -> HttpTransport | ClientsTransport:
        """Connections for one client process."""
        if self._clients is not None:
            return ClientsTransport(self._clients)
        transport = HttpTransport(self._dial, self._service, self._transports.discard)
        self._transports.add(transport)
        return transport

    async def leader(self) -> str | None:
        """The node that leads in the highest term, of those that think they lead and say so in time."""
        return self._claims.leader(await self._statuses())

    async def _statuses(self) -> dict[str, Any]:
        answers = await asyncio.gather(*(self._status(node) for node in self._nodes))
        self._said = time.monotonic(), dict(zip(self._nodes, answers, strict=True))
        return self._said[1]

    async def _last_statuses(self) -> dict[str, Any]:
        """What the nodes said a moment ago, for who has just asked something else; else what they say now."""
        at_s, said = self._said
        return said if time.monotonic() - at_s < MOMENT_S else await self._statuses()

    async def _status(self, node: str) -> Any:
        if node in self._paused:  # it would not answer, and who looks for the leader would wait
            return None
        if self._clients is not None:
            return await self._clients.look(node)
        answer = await fetch(self._dial, node, self._service.status_path, STATUS_TIMEOUT_S)
        if answer is None or answer.status != 200:
            return None
        try:
            return msgspec.json.decode(answer.body)
        except msgspec.DecodeError:
            return None

    async def _sample(self) -> None:
        # A full disk ends the samples; whether it ends the run is for the history to say.
        with (
            contextlib.suppress(OSError),
            (self._directory / "nodes" / "status.jsonl").open("w", encoding="utf-8") as file,
        ):
            while True:
                at_s = round(self.now_ns() / 1e9, 3)
                for node, status in (await self._statuses()).items():
                    file.write(json.dumps({"at_s": at_s, "node": node, "status": status}) + "\n")
                file.flush()
                await asyncio.sleep(SAMPLE_INTERVAL_S)

    async def committed(self, leader: str | None) -> CommittedRequests | str:
        """What is in the committed log, as the nodes told it."""
        if self._log is None or self._log_task is None:
            return "this system does not export its log"
        self._log_task.cancel()
        await asyncio.gather(self._log_task, return_exceptions=True)
        status = await self._status(leader) if leader is not None else None
        return await self._log.committed(
            leader, self._service.leader_term(status) if status is not None else None
        )

    async def _ask(self, node: str, call: Call) -> bytes | None:
        if node not in self._up or node in self._paused:
            return None
        answer = await fetch(self._dial, node, call.path, LOG_TIMEOUT_S)
        return answer.body if answer is not None and answer.status == 200 else None

    async def compare_replicas(self) -> None:
        """Once more, now that nothing moves any more."""
        if self._replicas is not None:
            await _cancelled(self._replicas_task)
            await self._replicas.settle()

    def replicas(self) -> Replicas | None:
        """What the nodes held, compared."""
        return self._replicas.replicas if self._replicas is not None else None

    @property
    def _tells_digests(self) -> bool:
        """Whether the system can say what a node holds."""
        service = self._service
        return (
            service.tells_digests
            if isinstance(service, ExternalService)
            else isinstance(service, DigestingService)
        )

    async def _digests(self, node: str) -> Digests | str | None:
        """What the node holds, if it says so; a sentence where its system says why not."""
        if node not in self._up or node in self._paused:
            return None
        if self._clients is not None:
            return await self._clients.digests(node)
        assert isinstance(self._service, DigestingService), "only such a system is asked"
        body = await self._ask(node, Call("GET", self._service.digest_path, b""))
        try:
            return self._service.digests(body) if body is not None else None
        except ValueError as error:
            return str(error)

    def deaths(self) -> list[str]:
        """Nodes that died although nobody killed them."""
        return self._deaths

    def violations(self) -> Sequence[str] | None:
        """What their logs tell; nobody looks inside of real nodes."""
        return events.two_leaders(self._directory / "nodes")

    def log_matches(self) -> Sequence[LogMatch] | str | None:
        """Return the lines of the nodes' output that match the system's patterns, or why they cannot be searched."""
        try:
            return self._patterns.search()
        except OSError as error:
            return f"{error.filename} cannot be searched: {error.strerror}"

    def log_file(self, node: str) -> Path:
        """Where a node's output goes."""
        return self._directory / "nodes" / f"{node}.log"

    def last_words(self, node: str) -> str:
        """The end of a node's log, in one line."""
        lines = read_tail(self.log_file(node), LAST_WORDS_BYTES)
        return " / ".join(line.strip() for line in lines[-LAST_WORDS_LINES:]) or "nothing"

    async def _is_up(self, node: str) -> bool:
        """Whether its process runs; one that has ended by itself is taken note of, once."""
        if node not in self._up:
            return False
        how = await self._ended(node)
        if how is None:
            return True
        self._up.discard(node)
        if self._disks.get(node, HEALTHY_DISK).lose_unsynced:
            self._unlost.add(node)
        if node in self._excused or node in self._may_exit:
            self._stopped_by_fault += 1
        elif node in self._met_sick_disk:
            self._stopped_by_disk += 1
        else:
            self._deaths.append(
                f"{node} ended with {how}, last output: {self.last_words(node)}{self._limits.told()}"
            )
        return False

    async def _may_run(self, node: str) -> bool:
        return node not in self._paused and await self._is_up(node)

    def facts(self) -> dict[str, Any]:
        """The means that were used, and whether they bit."""
        return {
            "server_version": self._server_version or None,
            "node_versions": self._versions.changes,
            "roles": dict(zip(self._nodes, getattr(self._service, "roles", ()), strict=False)),
            "is_leaderless": self._claims.is_leaderless,
            "network_backend": msgspec.to_builtins(self._backend),
            "disk_backend": "fuse" if self._fuse.is_used else "shim" if "disk" in self._kinds else None,
            "packets_met_by_faults": sum(self._met.values()),
            "packets_met_by_link": {f"{src}->{dst}": n for (src, dst), n in sorted(self._met.items())},
            "processes_started": self._starts,
            "nodes_stopped_by_their_disk": self._stopped_by_disk,
            "nodes_stopped_by_other_faults": self._stopped_by_fault,
        }

    # -- the nemesis' side ----------------------------------------------------------------------------------------

    async def set_network(self, rules: Ruleset) -> None:
        """Count what the rules so far met, then replace them."""
        if self._network is None:
            return
        async with self._writing:
            met = await self._on_living(self._network.evidence)
            for link, count in met.items():
                self._met[link] = self._met.get(link, 0) + count
            await self._on_living(functools.partial(self._network.apply, rules))

    async def _on_living(self, call: Callable[[], Awaitable[T]]) -> T:
        """Do something to the network of all nodes; once more where it failed because a machine has just died."""
        try:
            return await call()
        except NetworkError:
            up = [node for node in self._nodes if node in self._up]
            if all(await asyncio.gather(*(self._is_up(node) for node in up))):
                raise
        return await call()

    async def kill(self, node: str) -> None:
        """SIGKILL; what was written and not synced survives in the kernel, unless the disk is one that loses it."""
        if await self._is_up(node):
            self._up.discard(node)
            if node in self._fuse:
                await self._kill_on_fuse(node)
            self._paused.discard(node)
            await self._kill(node)
            if self._disks.get(node, HEALTHY_DISK).lose_unsynced:
                self._unlost.add(node)
        if node in self._unlost:
            await self._lose_unsynced(node)

    async def _kill_on_fuse(self, node: str) -> None:
        """Send SIGKILL, in a power loss while a sync is blocked; then end the calls that keep the node from dying."""
        rule = self._disks.get(node, HEALTHY_DISK)
        is_during_sync = rule.lose_unsynced and self._draw(node) < DURING_SYNC_PROBABILITY
        try:
            if (rule.before_sync or is_during_sync) and node not in self._paused:
                await self._fuse.block_sync(node, rule)
        finally:
            await self._signal(node, signal.SIGKILL)
            await self._fuse.killed(node)

    def _draw(self, node: str) -> float:
        """Return a number in [0, 1) for this incarnation of a node."""
        return Random(f"{self._plan.seed}/{node}/{self._starts}").random()

    async def _lose_unsynced(self, node: str) -> None:
        rule = self._disks.get(node, HEALTHY_DISK)
        self._unlost.discard(node)
        if node in self._fuse:
            loss = await self._fuse.lose_power(node, rule.torn_write)
        else:
            loss = await self._lose(node, torn=self._draw(node) < rule.torn_write)
        self._losses.setdefault(node, []).append(loss)

    async def start(self, node: str) -> None:
        """Start the node again on its data, unless it runs."""
        if self._network is not None and not await self._is_up(node):
            await self._launch(node)

    async def _launch(self, node: str) -> None:
        if node in self._unlost:
            await self._lose_unsynced(node)
        self._met_sick_disk.discard(node)
        if node in self._sick_disks:
            self._met_sick_disk.add(node)
        else:
            self._patterns.starts_healthy(node)
        self._may_exit.discard(node)
        self._watcher.ended(node)
        await self._fuse.starting(node)
        await self._start(node)
        self._up.add(node)
        self._starts += 1
        self._versions.started(node)

    def _argv(self, python: str, node: str, data: Path) -> list[str]:
        """Return the command line for the node's next start."""
        service, config = self._service, self._plan.config
        arguments = python, node, self._node_addresses(), data, config.bug
        if isinstance(service, ExternalService):
            first_path = config.upgrade_to if node in self._versions.upgraded else None
            return service.argv(*arguments, first_path=first_path, is_wiped=node in self._joins)
        return service.argv(*arguments) + (self._member_service().join_options if node in self._joins else [])

    def _damaged(self, node: str) -> None:
        """Note that a node may have lost synced data, so that it may refuse to run."""
        self._excused.add(node)
        self._patterns.damaged(node)

    async def pause(self, node: str) -> None:
        """SIGSTOP."""
        if await self._is_up(node):
            self._paused.add(node)
            await self._signal(node, signal.SIGSTOP)
            await self._fuse.paused(node)

    async def resume(self, node: str) -> None:
        """SIGCONT."""
        self._paused.discard(node)
        if await self._is_up(node):
            await self._signal(node, signal.SIGCONT)

    async def set_clock(self, node: str, rule: ClockRule) -> None:
        """Shift what the node's process reads as the wall clock."""
        if self._shims is not None:
            await self._shims.set_clock(node, rule)

    async def set_disk(self, node: str, rule: DiskRule) -> None:
        """Make the node's disk exactly this; a disk that lied may have left what no node can start from."""
        if self._shims is None:
            return
        was_losing = self._disks.get(node, HEALTHY_DISK).lose_unsynced
        self._disks[node] = rule
        if rule.before_sync and not was_losing:
            self._fuse.missed_sync.add(node)  # until it is reached
        if rule.lying_sync:
            self._damaged(node)
        if rule.sync_error or rule.write_error:
            self._sick_disks.add(node)
            self._patterns.disk_fails(node)
            self._met_sick_disk.add(node)
        else:
            self._sick_disks.discard(node)
        await self._shims.set_disk(node, rule)
        if rule.lose_unsynced and not was_losing and not await self._is_up(node):
            await self._lose_unsynced(node)  # no kill will follow: another fault has stopped the node already

    async def set_slowness(self, node: str, factor: float) -> None:
        """Let the node's process take so many times as long."""
        await self._slow.set(node, factor)

    async def set_crash_point(self, node: str, point: CrashPoint | None) -> None:
        """Let the node die when it next gets there; in a change of membership, when its log tells of it."""
        self._crash_in_change.discard(node)
        if point is not None:
            self._excused.add(node)
        if point == "membership":
            self._crash_in_change.add(node)
            self._watcher.start()
        if self._shims is not None:
            await self._shims.set_crash_point(node, None if point == "membership" else point)

    async def _crash_if_in_change(self, node: str) -> None:
        if node in self._crash_in_change:
            self._crash_in_change.discard(node)
            await self.kill(node)
            self._watcher.tell(node, "crashed", {"point": "membership"})

    def subscribe(self, listener: Listener) -> None:
        """Tell the listener what the logs of the nodes tell."""
        self._watcher.subscribe(listener)

    # -- upgrades and user-defined faults -----------------------------------------------------------------------

    async def set_version(self, node: str, version: Version) -> None:
        """Send SIGTERM and wait a while for the node's end; its next start takes the programs of this version."""
        if await self._may_run(node):
            self._may_exit.add(node)
            await self._signal(node, signal.SIGTERM)
            await self._signal(node, signal.SIGCONT)  # a signal to a tree of processes stops them first
            deadline_s = time.monotonic() + SHUTDOWN_TIMEOUT_S
            while await self._is_up(node) and time.monotonic() < deadline_s:  # noqa: ASYNC110 - another process
                await asyncio.sleep(MOMENT_S)
        self._versions.switch(node, is_upgraded=version == "new")

    async def probe_version(self, node: str) -> tuple[str | None, str | None]:
        """Return the versions that the node reported before and after `set_version`."""
        return await self._versions.change_of(node)

    async def _version(self, node: str) -> str | None:
        return await self._clients.version(node) if self._clients is not None else None

    def custom_traits(self, name: str) -> CustomTraits:
        """Describe a fault that the system defines."""
        assert isinstance(self._service, ExternalService), "the plan was validated"
        return self._service.faults[name].traits

    async def call_custom(self, name: str, step: CustomStep, node: str, arguments: Mapping[str, Any]) -> bool:
        """Call a method of such a fault, in the process of the clients."""
        assert isinstance(self._service, ExternalService), "the plan was validated"
        assert self._clients is not None, "the cluster is open"
        method = self._service.faults[name]
        if step == "inject" and method.traits.stops:
            self._may_exit.add(node)
        if step == "inject" and method.is_destructive:
            self._damaged(node)
        return await self._clients.fault(name, step, node, arguments)

    # -- membership ---------------------------------------------------------------------------------------------

    async def primaries(self) -> Sequence[str]:
        """All nodes that think they lead, and say so in time."""
        statuses = await self._last_statuses()
        leads = self._service.leader_term
        return [node for node, status in statuses.items() if status is not None and leads(status) is not None]

    async def members(self) -> Members | None:
        """What the leader says."""
        statuses = await self._statuses()
        leader = self._claims.leader(statuses)
        if leader is None or statuses.get(leader) is None:
            return None
        return self._member_service().members(statuses[leader])

    async def change_members(self, voters: Sequence[str], learners: Sequence[str] = ()) -> None:
        """Ask the leader to begin the change."""
        await self._ask_leader(self._member_service().change_members(voters, learners))

    async def transfer(self, node: str) -> None:
        """Ask the leader to hand over."""
        await self._ask_leader(self._member_service().transfer(node))

    def _member_service(self) -> MemberService:
        if not isinstance(self._service, MemberService):
            raise RefusedError("this system does not support membership changes")
        return self._service

    async def _ask_leader(self, call: Call) -> None:
        leader = await self.leader()
        if leader is None:
            raise RefusedError("nobody leads")
        connection: Connection | None = None
        try:
            async with asyncio.timeout(ANSWER_TIMEOUT_S):
                connection = await self._dial(leader)
                answer = await exchange(connection, call, leader)
        except (OSError, EOFError, BadAnswer) as error:
            raise RefusedError(f"{leader} did not answer: {error}") from None
        finally:
            if connection is not None:
                connection.drop()
        if not 200 <= answer.status < 300:
            raise RefusedError(
                f"{leader} answered {answer.status}: {answer.body[:200].decode(errors='replace')}"
            )

    # -- probes ---------------------------------------------------------------------------------------------------

    async def probe_link(self, src: str, dst: str, count: int = 1) -> LinkProbe:
        """Connections from the machine of one node to that of another."""
        assert self._network is not None, "the cluster is open"
        took_ms = await self._network.probe(src, dst, self._service.client_port, count, PROBE_TIMEOUT_MS)
        answered = tuple(one_ms for one_ms in took_ms if one_ms is not None)
        return LinkProbe(count, len(answered), answered)

    async def probe_process(self, node: str) -> ProcessState:
        """What the operating system says."""
        return await self._state(node) if await self._is_up(node) else "down"

    async def probe_clock(self, node: str) -> float:
        """How far the clock that the node's process reads is ahead.

        Raises:
            RefusedError: a program of the node reads another clock than a probe would.
        """
        if isinstance(self._service, ExternalService):
            program = await asyncio.to_thread(
                lambda: linked.deaf(linked.untraced(self._programs(node)), "libsbclock")
            )
            if program:
                raise RefusedError(
                    f"{program} of {node} reads the time directly from the kernel, which bypasses the "
                    "LD_PRELOAD shim"
                )
            await self._clock_is_felt(node)
        return await self._wall_ahead_ms(node)

    async def _clock_is_felt(self, node: str) -> None:
        """Wait until the system itself was told the time of the changed clock."""
        deadline_s = time.monotonic() + FELT_TIMEOUT_S
        while not clock.is_felt(await self._clock_file(node)):
            if time.monotonic() > deadline_s:
                raise RefusedError(f"no program of {node} has read the shifted clock since then")
            await asyncio.sleep(FELT_PAUSE_S)

    async def _clock_file(self, node: str) -> Path:
        """The file that the node's clock follows, as the node has it now."""
        assert self._shims is not None, "clocks are only looked at where they are changed"
        return self._shims.directory / shims.file_of(node, "clock")

    async def probe_troubles(self, node: str) -> Mapping[str, int]:
        """What the library in front of the disk counted, what went with the power, how often a process was held."""
        struck = dict(self._shims.struck(node)) if self._shims is not None else {}
        if losses := self._losses.get(node):
            struck |= {POWER_LOSSES: len(losses), BYTES_LOST: sum(loss.lost_bytes for loss in losses)}
            struck |= {
                NAMES_LOST: sum(loss.lost_names for loss in losses),
                WRITE_BACKS: losses[-1].write_backs,
            }
            struck |= {SYNC_MISSED: int(node in self._fuse.missed_sync)}
            struck |= Counter(f"{BYPASSED}{file}" for loss in losses for file in loss.bypassed)
        return struck | ({"slow": self._slow.held[node]} if node in self._slow.held else {})

    async def probe_met(self) -> Mapping[Link, int]:
        """How many packets met each link that was sick, up to the last change of the network."""
        return dict(self._met)

    # -- what each kind of cluster does in its own way ----------------------------------------------------------

    def _client_command(self, argv: Sequence[str]) -> Sequence[str]:
        """The command line that runs another one where clients reach the nodes by their addresses."""
        return argv

    def _node_addresses(self) -> dict[str, str]:
        """By which nodes and clients know them."""
        return {node: self._addresses[node] for node in self._nodes}

    def _programs(self, node: str) -> Sequence[int]:
        """The processes of a node, as far as they can be looked at from here."""
        del node
        return ()

    @abstractmethod
    async def _begin(self) -> None:
        """Start all nodes, by `_launch`, and set up `_network` and `_shims`."""

    @abstractmethod
    def _end(self) -> None:
        """Remove whatever is left, also of a cluster that was opened only in part. Called once, and last."""

    @abstractmethod
    async def _dial(self, node: str) -> Connection:
        """A connection to the clients' side of a node; OSError where there is none."""

    @abstractmethod
    async def _ended(self, node: str) -> str | None:
        """How the process of a node ended, its log being up to date; None while it runs."""

    @abstractmethod
    async def _kill(self, node: str) -> None:
        """SIGKILL, and wait for the end."""

    @abstractmethod
    async def _lose(self, node: str, *, torn: bool) -> power.Loss:
        """Let the files of a node that is down forget what was not synced."""

    @abstractmethod
    async def _start(self, node: str) -> None:
        """Start the node's process."""

    @abstractmethod
    async def _signal(self, node: str, number: signal.Signals) -> None:
        """Send a signal to the node's process."""

    @abstractmethod
    async def _state(self, node: str) -> ProcessState:
        """What the operating system says of a process that was started and has not ended."""

    @abstractmethod
    async def _wall_ahead_ms(self, node: str) -> float:
        """How far the clock that a node's process reads is ahead."""
