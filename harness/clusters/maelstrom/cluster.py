"""The cluster of Maelstrom's nodes: real processes on a simulated network.

Rules of this module
    1. A node takes part once it has answered ``init``. Until then, messages for it wait.
    2. A request to a node that is down was certainly not done, and says so. What was written to one that is killed then
       is lost. One that is paused gets what came meanwhile when it goes on.
    3. A node that ends by itself, or breaks the protocol, ends the run; what was recorded until then is judged.
"""

from __future__ import annotations

import asyncio
import re
import tempfile
from collections.abc import Callable, Coroutine, Sequence
from pathlib import Path
from typing import Any, TypeVar

from splitbrain.harness import workloads
from splitbrain.harness.clusters.base import MessageListener
from splitbrain.harness.clusters.maelstrom.guard import Guard
from splitbrain.harness.clusters.maelstrom.journal import Journal
from splitbrain.harness.clusters.maelstrom.network import MessageNetwork
from splitbrain.harness.clusters.maelstrom.pace import INIT_S, Machine, Pace
from splitbrain.harness.clusters.maelstrom.real_time import RealTimePace
from splitbrain.harness.clusters.maelstrom.services import served, services
from splitbrain.harness.clusters.maelstrom.virtual_time import VirtualTimePace
from splitbrain.harness.clusters.sim.base import SimulatedCluster
from splitbrain.harness.clusters.tracing import find_tracer
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.errors import ConfigError, CutShort, SetupError
from splitbrain.harness.plan import Plan
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.harness.systems.transport import NotSent
from splitbrain.harness.workloads.maelstrom.base import Workload
from splitbrain.harness.workloads.maelstrom.messages import (
    Body,
    Message,
    MistakeError,
    decode,
    encode,
    shown,
    told,
)
from splitbrain.nemesis.target import ClockRule, ClusterEvent, Listener, ProcessState, Ruleset

T = TypeVar("T")

BEGIN_S = 5.0
DRIFT_SHARE_MAX = 0.05  # of the run; timers that gained more have sent too many messages to report a rate
LOGS = "nodes"
CLOCKS = ("auto", "virtual", "real")
_CLIENT = re.compile(r"c\d+")


def tracer_of(plan: Plan) -> Path | str:
    """Return the tracer that puts the plan's nodes on virtual time, or the reason why they run on real time.

    Raises:
        ConfigError: the option ``clock`` is unknown.
        SetupError: it demands virtual time, which this machine does not allow.
    """
    clock = workloads.settings_of(plan.config).get("clock", "auto")
    if clock not in CLOCKS:
        raise ConfigError(f"clock is {clock!r}; give {', '.join(CLOCKS)}")
    tracer = "the clock option is real" if clock == "real" else find_tracer()
    if clock == "virtual" and isinstance(tracer, str):
        raise SetupError(f"clock is 'virtual', but {tracer}; give auto or real to run on real time")
    return tracer


class _NoInvariants:
    """The invariant monitor for programs whose state is unknown."""

    def __init__(self) -> None:
        self.violations: list[InvariantViolation] = []
        self.violated_us: int | None = None
        self.on_violated: Callable[[], None] | None = None
        self.opened_us = 0
        self.is_idle = False

    def finish(self) -> None:
        """There is nothing to check."""

    def committed(self, leader: Any) -> str:
        """Say why the committed log is unknown."""
        del leader
        return "a Maelstrom node does not export its log"


class MaelstromCluster(SimulatedCluster[Any]):
    """See the module; one instance serves one run."""

    def __init__(self, plan: Plan, command: Sequence[str], run_dir: Path | None) -> None:
        streams = Streams(plan.seed)
        self.settings = workloads.settings_of(plan.config)
        loop = sim_loop.SimLoop()  # type: ignore[abstract]  # see `harness.clusters.sim`
        network = MessageNetwork(
            loop, streams, plan.network, self.settings["latency"], self.settings["latency_dist"]
        )
        super().__init__(plan, _NoInvariants(), loop, network)
        workload = workloads.by_name(plan.config.workload)
        if not isinstance(workload, Workload):
            raise SetupError(
                f"the workload {workload.name} is not a Maelstrom workload; use one named maelstrom:NAME"
            )
        self._workload = workload
        self._command = command
        self._run_dir = run_dir
        self._scratch: tempfile.TemporaryDirectory[str] | None = None
        self._guard = Guard()
        self._listeners: list[Listener] = []
        self.journal = Journal(loop, run_dir)
        network.wire, network.observer = self.journal, self.journal.lost
        tracer = tracer_of(plan)
        self.pace: Pace = (
            RealTimePace(loop, self._heard, tracer)
            if isinstance(tracer, str)
            else VirtualTimePace(loop, self._heard, tracer, streams)
        )
        self.machines = {name: Machine(name, SimClock(loop)) for name in self._nodes}
        for name, machine in self.machines.items():
            network.attach(name, self._arrival(machine))
        self._services = services(streams)
        network.reliable = frozenset(self._services)
        for name in self._services:
            network.attach(name, self._request_to(name))
        self._waiting: dict[tuple[str, int], asyncio.Future[Body]] = {}
        self._numbers: dict[str, int] = {}
        self._introduced: dict[str, int] = {}  # node -> msg_id of its last "init"
        self._misdirected: dict[str, tuple[Machine, bytes]] = {}  # client -> an answer to what it never asked

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run to the end on virtual time; no process is left."""
        try:
            return sim_loop.run(main(), self.loop)
        finally:
            self._end_all()

    def interrupt(self) -> None:
        """End the run soon, also while a node is waited for."""
        self.pace.is_interrupted = True
        super().interrupt()

    network: MessageNetwork

    async def open(self) -> None:
        """Start all nodes, introduce them to each other, and send what the workload begins with."""
        await self._start_nodes([*self.machines.values()])
        for node, body in self._workload.begin(self._nodes, self.settings):
            try:
                answer = await self.ask("c0", node, body, BEGIN_S)
            except TimeoutError:
                raise SetupError(
                    f'{node} did not answer the request "{body["type"]}" within {BEGIN_S:g} s; the protocol '
                    f'requires the type "{body["type"]}_ok", with the msg_id of the request, a whole number, as '
                    '"in_reply_to"'
                ) from None
            if answer["type"] != f"{body['type']}_ok":
                raise SetupError(
                    f'{node} answered the request "{body["type"]}" with {told(answer)}; the protocol requires '
                    f'the type "{body["type"]}_ok"'
                )
        self._opened_us = self._watch.opened_us = self.loop.now_us
        self.journal.opened_us, self.journal.has_begun = self._opened_us, True

    async def close(self) -> None:
        """Kill all nodes."""
        self.pace.settle()
        self._end_all()

    def _end_all(self) -> None:
        for machine in self.machines.values():
            self._end(machine)
        self._guard.close()
        self.journal.close()
        if self._scratch is not None:
            self._scratch.cleanup()
            self._scratch = None

    def transport(self) -> MaelstromTransport:
        """The clients' way to the nodes."""
        return MaelstromTransport(self)

    # -- lives of nodes ---------------------------------------------------------------------------------------

    def _logs(self) -> Path:
        if self._run_dir is not None:
            place = self._run_dir / LOGS
            place.mkdir(exist_ok=True)
            return place
        if self._scratch is None:
            self._scratch = tempfile.TemporaryDirectory(prefix="splitbrain-", ignore_cleanup_errors=True)
        return Path(self._scratch.name)

    async def _start_nodes(self, machines: Sequence[Machine]) -> None:
        """Start processes, send each ``init``, and wait until all have answered."""
        waiting = []
        logs = self._logs()
        for machine in machines:
            life = machine.life = self.pace.start(machine, self._command, logs / f"{machine.name}.log")
            self._guard.add(life.pid)
            machine.incarnation += 1
            for listener in self._listeners:
                listener(ClusterEvent("started", machine.name, self.now_ns() / 1e6))
            number = self._introduced[machine.name] = self._number("c0")
            body = {
                "type": "init",
                "msg_id": number,
                "node_id": machine.name,
                "node_ids": list(self._nodes),
            }
            life.write(encode(Message("c0", machine.name, body)))
            waiting.append(machine)
        started = {machine: machine.life for machine in machines}
        early: list[tuple[Machine, bytes]] = []
        while waiting:
            late = await self.pace.await_output(waiting)
            waiting = [
                machine
                for machine in waiting
                if machine.life is started[machine] and not self._is_ready(machine, early)
            ]
            if late in waiting:
                self._never_ready(late)
        for machine, process in started.items():
            if machine.life is process:  # or a fault killed it meanwhile
                self.pace.add(machine)
        for machine, line in early:
            self._heard(machine, line)

    def _is_ready(self, machine: Machine, early: list[tuple[Machine, bytes]]) -> bool:
        """Whether it has answered ``init``; what it says besides is kept for later."""
        life = machine.process
        has_ended = life.ended() is not None
        is_ready = False
        for line in life.lines():
            message = self._message(machine, line)
            if message.body["type"] == "init_ok":
                number = self._introduced[machine.name]
                if message.body.get("in_reply_to") != number:
                    raise SetupError(
                        f'{machine.name} answered "init" with {told(message.body)}; the protocol requires the '
                        f'msg_id of the request, which was {number}, as "in_reply_to" of each answer'
                    )
                is_ready = True
            elif message.dest in self._services:  # some ask them before they answer; time stands
                answer = served(self._services[message.dest], machine.name, message.body)
                life.write(encode(Message(message.dest, machine.name, answer)))
            else:
                early.append((machine, line))
        if has_ended and not is_ready:
            raise SetupError(life.exit_message())
        return is_ready

    def _never_ready(self, machine: Machine) -> None:
        life = machine.process
        said = f"it wrote {shown(life.last)}" if life.last else "it wrote nothing"
        raise SetupError(
            f'{machine.name} did not answer "init" within {INIT_S:g} s. The node must print '
            '{"src": NODE_ID, "dest": REQUEST_SRC, "body": {"type": "init_ok", "in_reply_to": REQUEST_MSG_ID}} '
            f"and flush standard output. Instead, {said}; {life.last_words()}"
        )

    def _end(self, machine: Machine) -> None:
        life = machine.life
        if life is None:
            return
        self.pace.remove(machine)
        machine.life, machine.paused = None, False
        machine.inbox.clear()
        life.end()
        self._guard.remove(life.pid)

    # -- messages ---------------------------------------------------------------------------------------------

    def _message(self, machine: Machine, line: bytes) -> Message:
        try:
            return decode(line, machine.name)
        except MistakeError as error:
            raise CutShort(f"{machine.name} {error}; {machine.process.last_words()}") from None

    def _heard(self, machine: Machine, line: bytes) -> None:
        """A node wrote a line."""
        message = self._message(machine, line)
        dest = message.dest
        if dest in self.machines or dest in self._services:
            self.network.send(machine.name, dest, message)
        elif _CLIENT.fullmatch(dest):
            self._answer(machine, message, line)
        else:
            known = ", ".join((*self.machines, *self._services))
            raise CutShort(
                f"{machine.name} sent {shown(line)}, but no node or service is called {dest!r}; there are "
                f"{known}"
            )

    def _answer(self, machine: Machine, message: Message, line: bytes) -> None:
        """A client gets its answer, unless it has given up."""
        self.journal.at_once(message)
        number = message.body.get("in_reply_to")
        if number is None:
            raise CutShort(
                f'{machine.name} answered a client with {shown(line)}, which has no "in_reply_to"; put the '
                "msg_id of the request there, so that the client can match the reply"
            )
        waiting = self._waiting.pop((message.dest, number), None) if isinstance(number, int) else None
        if waiting is not None:
            self._misdirected.pop(message.dest, None)
            self.loop.post(self.network.answer_us(message.dest, number), _resolve, waiting, message.body)
        elif type(number) is not int or not 0 < number <= self._numbers.get(message.dest, 0):
            self._misdirected[message.dest] = machine, line

    def _arrival(self, machine: Machine) -> Callable[[str, Message], None]:
        return lambda _src, message: self.pace.deliver(machine, encode(message))

    def _request_to(self, name: str) -> Callable[[str, Message], None]:
        service = self._services[name]

        def arrive(src: str, message: Message) -> None:
            self.network.send(name, src, Message(name, src, served(service, src, message.body)))

        return arrive

    def _number(self, client: str) -> int:
        """For its next request; no two have the same, since nodes may take the second one for a repeated one."""
        number = self._numbers[client] = self._numbers.get(client, 0) + 1
        return number

    async def ask(self, client: str, node: str, body: Body, timeout_s: float) -> Body:
        """A client's request; its answer, or `TimeoutError`."""
        machine = self.machines[node]
        if machine.life is None:
            raise NotSent(f"{node} is down")
        number = self._number(client)
        message = Message(client, node, {**body, "msg_id": number})
        answer: asyncio.Future[Body] = self.loop.create_future()
        self._waiting[client, number] = answer
        timer = self.loop.schedule(int(timeout_s * 1_000_000), self._expire, client, number)
        self.journal.at_once(message)
        self.pace.deliver(machine, encode(message))
        try:
            return await answer
        finally:
            timer.cancel()

    def _expire(self, client: str, number: int) -> None:
        waiting = self._waiting.pop((client, number), None)
        if waiting is None or waiting.done():
            return
        waiting.set_exception(TimeoutError())
        if client in self._misdirected:  # which is harmless as long as the right answer comes, too
            machine, line = self._misdirected[client]
            sentence = (
                f"{machine.name} sent {shown(line)}, but {client} sent no such request, and has no reply to its "
                f'request with the msg_id {number}; put the msg_id of the request into "in_reply_to", as a '
                "whole number"
            )
            self.loop.fail(CutShort(sentence))

    def on_message(self, listener: MessageListener) -> None:
        """Tell all messages between nodes from now on."""
        self.journal.hearing = listener

    # -- what the harness asks --------------------------------------------------------------------------------

    def subscribe(self, listener: Listener) -> None:
        """Report each start of a node; the protocol has no other events."""
        self._listeners.append(listener)

    def violations(self) -> None:  # type: ignore[override]  # nobody can look into these nodes
        """Nobody knows their invariants."""

    def facts(self) -> dict[str, Any]:
        """Counts of messages, and how well timers kept time."""
        facts = {
            "messages_sent": self.network.sent,
            "messages_lost": self.network.lost,
            "messages_duplicated": self.network.duplicated,
            "messages_per_op": round(self.network.sent / max(1, self.journal.requests), 2),
            **self.pace.facts(),
        }
        if facts["timers_lost_s"] > DRIFT_SHARE_MAX * self.now_ns() / 1e9:
            facts["messages_per_op"] = None
        return facts

    async def leader(self) -> str | None:
        """Nobody knows."""
        return None

    async def primaries(self) -> Sequence[str]:
        """Likewise."""
        return []

    async def set_network(self, rules: Ruleset) -> None:
        """Replace all rules."""
        self.network.set_rules(rules)

    async def kill(self, node: str) -> None:
        """SIGKILL, when it has done what it was doing."""
        self.pace.settle()
        self._end(self.machines[node])

    async def start(self, node: str) -> None:
        """A new process, which is introduced as the first one was."""
        machine = self.machines[node]
        if machine.life is None:
            await self._start_nodes([machine])

    async def pause(self, node: str) -> None:
        """Stop the node, once it is idle."""
        machine = self.machines[node]
        if machine.life is not None and not machine.paused:
            self.pace.pause(machine)

    async def resume(self, node: str) -> None:
        """Let it continue; it now reads what arrived meanwhile."""
        machine = self.machines[node]
        if machine.life is not None and machine.paused:
            self.pace.resume(machine)

    async def probe_process(self, node: str) -> ProcessState:
        """What we did to it."""
        machine = self.machines[node]
        if machine.life is None:
            return "down"
        return "paused" if machine.paused else "running"

    async def probe_clock(self, node: str) -> float:
        """Return how far the node's wall clock is ahead, in milliseconds."""
        return (self.machines[node].clock.wall_us() - self.loop.now_us) / 1000

    async def set_clock(self, node: str, rule: ClockRule) -> None:
        """Replace the rule of the node's clocks; only nodes on virtual time follow it."""
        self.machines[node].clock.set_rule(rule)

    async def probe_troubles(self, node: str) -> dict[str, int]:
        """None that we made."""
        del node
        return {}


def _resolve(waiting: asyncio.Future[Body], answer: Body) -> None:
    if not waiting.done():
        waiting.set_result(answer)


class MaelstromTransport:
    """Requests of clients, which no fault touches."""

    def __init__(self, cluster: MaelstromCluster) -> None:
        self._cluster = cluster

    async def request(self, node: str, request: Any, timeout_s: float) -> Body:
        """Ask; the request is the client's name and the body."""
        client, body = request
        return await self._cluster.ask(client, node, body, timeout_s)

    def give_up(self, error: CutShort) -> None:
        """End the run."""
        self._cluster.loop.fail(error)

    async def close(self) -> None:
        """Nothing is kept open."""
