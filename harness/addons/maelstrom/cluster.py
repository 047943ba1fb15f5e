"""The cluster of Maelstrom nodes: it starts their processes, and routes their messages over a simulated network.

A Maelstrom node is a program that exchanges JSON messages on its standard input and output. *Services* are Maelstrom's
built-in stores, such as ``lin-kv``. Clients are named c1, c2 and so on; c0 sends the setup requests.

A `Machine` holds a node's state across restarts. Its `live_process` is None while the node is down. Its `process` is
the same process, for code that knows that the node is up; it asserts that there is one.

A `Pace` is the scheduler of the node processes: it feeds them their input and lets them run between the simulator's
events. They run on virtual time under the *tracer* (a ptrace program) if possible, and otherwise on real time.

1. A node joins the run once it has responded to ``init``. Until then, messages for it wait.
2. A request to a node that is down fails definitely, with `NotSent`. Input that a killed node had not handled is lost.
   A paused node gets its accumulated input when it resumes.
3. A node that exits by itself or violates the protocol ends the run. The history up to then is still checked.
"""

from __future__ import annotations

import asyncio
import re
import tempfile
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

from splitbrain.harness.addons.maelstrom.guard import Guard
from splitbrain.harness.addons.maelstrom.journal import Journal
from splitbrain.harness.addons.maelstrom.network import MessageNetwork
from splitbrain.harness.addons.maelstrom.pace import INIT_S, Machine, Pace
from splitbrain.harness.addons.maelstrom.real_time import RealTimePace
from splitbrain.harness.addons.maelstrom.services import serve, services
from splitbrain.harness.addons.maelstrom.virtual_time import VirtualTimePace
from splitbrain.harness.addons.maelstrom.workloads.base import Workload
from splitbrain.harness.addons.maelstrom.workloads.messages import (
    Body,
    Message,
    MistakeError,
    decode,
    encode,
    format_body,
    quote_line,
)
from splitbrain.harness.addons.tracing import find_tracer
from splitbrain.harness.clusters.base import MessageListener, Observations
from splitbrain.harness.clusters.logged_exceptions import commonest_exceptions
from splitbrain.harness.clusters.sim.base import SimulatedCluster
from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.drivers.transport import NotSent
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, CutShort, SetupError
from splitbrain.harness.seeds import Streams
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.nemesis.target import ClockRule, ClusterEvent, Listener, ProcessState, Ruleset

T = TypeVar("T")

SETUP_TIMEOUT_S = 5.0  # the timeout of the workload's setup requests
#: On real time, the nodes' timers can run ahead of simulated time, and so send extra messages. If they are ahead by
#: more than this fraction of the run, `messages_per_op` would mislead, and is not reported.
DRIFT_SHARE_MAX = 0.05
LOGS = "nodes"  # the folder of the nodes' logs in the run directory
CLOCKS = ("auto", "virtual", "real")
_CLIENT = re.compile(r"c\d+")


def tracer_of(config: Config) -> Path | str:
    """Return the tracer that puts the nodes on virtual time, or the reason why they run on real time.

    Raises:
        ConfigError: the option ``clock`` is unknown.
        SetupError: it demands virtual time, which this machine does not allow.
    """
    clock = workloads.settings_of(config).get("clock", "auto")
    if clock not in CLOCKS:
        raise ConfigError(f"clock is {clock!r}; give {', '.join(CLOCKS)}")
    if clock == "real":
        return "the clock option is real"  # the reason for real time, which the run reports as "clock_reason"
    tracer_or_reason = find_tracer()
    if clock == "virtual" and isinstance(tracer_or_reason, str):
        raise SetupError(f"clock is 'virtual', but {tracer_or_reason}; give auto or real to run on real time")
    return tracer_or_reason


class _NoInvariants:
    """A stand-in for the invariant monitor that the base class needs; a Maelstrom node's state cannot be inspected."""

    def __init__(self) -> None:
        self.violations: list[InvariantViolation] = []
        self.violated_us: int | None = None
        self.on_violated: Callable[[], None] | None = None
        self.opened_us = 0
        self.is_disabled = False

    def finish(self) -> None:
        """There is nothing to check."""

    def committed(self, leader: Any) -> str:
        """Return why the committed log is unknown."""
        del leader
        return "a Maelstrom node does not export its log"


class MaelstromCluster(SimulatedCluster[Any]):
    """The nodes, services and network of one run. `command` is the command line of a node."""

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
        self._logs: set[Path] = set()
        self._node_errors = ""  # read before temporary logs are removed
        self._scratch: tempfile.TemporaryDirectory[str] | None = None
        self._guard = Guard()  # kills the nodes if the harness itself is killed
        self._listeners: list[Listener] = []
        self.journal = Journal(loop, run_dir)
        network.wire = self.journal  # sees each message when it is sent and when it arrives
        network.observer = self.journal.lost  # is called for each lost message
        tracer_or_reason = tracer_of(plan.config)
        self.pace: Pace = (
            RealTimePace(loop, self._route, tracer_or_reason)
            if isinstance(tracer_or_reason, str)
            else VirtualTimePace(loop, self._route, tracer_or_reason, streams)
        )
        self.machines = {name: Machine(name, SimClock(loop)) for name in self._nodes}
        for name, machine in self.machines.items():
            network.attach(name, self._node_receiver(machine))
        self._services = services(streams)
        network.reliable = frozenset(self._services)
        for name in self._services:
            network.attach(name, self._service_receiver(name))
        self._pending_requests: dict[tuple[str, int], asyncio.Future[Body]] = {}  # by client and msg_id
        self._last_msg_ids: dict[str, int] = {}  # client -> its last msg_id
        self._init_msg_ids: dict[str, int] = {}  # node -> msg_id of its last "init"
        self._stray_responses: dict[str, tuple[Machine, bytes]] = {}  # client -> a response to no request

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run `main` to completion on virtual time, then kill all nodes."""
        try:
            return sim_loop.run(main(), self.loop)
        finally:
            self._shut_down()

    def interrupt(self) -> None:
        """End the run soon, even during a wait for a node."""
        self.pace.is_interrupted = True
        super().interrupt()

    network: MessageNetwork

    async def open(self) -> None:
        """Start and initialize all nodes, then send the workload's setup requests."""
        await self._start_nodes([*self.machines.values()])
        for node, body in self._workload.begin(self._nodes, self.settings):
            try:
                response = await self.ask("c0", node, body, SETUP_TIMEOUT_S)
            except TimeoutError:
                raise SetupError(
                    f'{node} did not answer the request "{body["type"]}" within {SETUP_TIMEOUT_S:g} s; the protocol '
                    f'requires the type "{body["type"]}_ok", with the msg_id of the request, a whole number, as '
                    '"in_reply_to"'
                ) from None
            if response["type"] != f"{body['type']}_ok":
                raise SetupError(
                    f'{node} answered the request "{body["type"]}" with {format_body(response)}; the protocol requires '
                    f'the type "{body["type"]}_ok"'
                )
        # The setup is over, and the run proper begins now. `_watch` is the base class's invariant monitor.
        self._opened_us = self._watch.opened_us = self.loop.now_us
        self.journal.opened_us, self.journal.has_begun = self._opened_us, True

    async def close(self) -> None:
        """Let the nodes handle their pending input, and then kill them all."""
        self.pace.settle()
        self._shut_down()

    def _shut_down(self) -> None:
        for machine in self.machines.values():
            self._kill_process(machine)
        self._guard.close()
        self.journal.close()
        self._node_errors = commonest_exceptions(sorted(self._logs))
        if self._scratch is not None:
            self._scratch.cleanup()
            self._scratch = None

    def transport(self) -> MaelstromTransport:
        """Return the transport through which clients reach the nodes."""
        return MaelstromTransport(self)

    # -- processes --------------------------------------------------------------------------------------------

    def _log_directory(self) -> Path:
        if self._run_dir is not None:
            directory = self._run_dir / LOGS
            directory.mkdir(exist_ok=True)
            return directory
        if self._scratch is None:
            self._scratch = tempfile.TemporaryDirectory(prefix="splitbrain-", ignore_cleanup_errors=True)
        return Path(self._scratch.name)

    async def _start_nodes(self, machines: Sequence[Machine]) -> None:
        """Start processes, send each ``init``, and wait until all have responded."""
        waiting = []
        logs = self._log_directory()
        for machine in machines:
            log = logs / f"{machine.name}.log"
            self._logs.add(log)
            new_process = machine.live_process = self.pace.start(machine, self._command, log)
            self._guard.add(new_process.pid)
            machine.incarnation += 1
            for listener in self._listeners:
                listener(ClusterEvent("started", machine.name, self.now_ns() / 1e6))
            msg_id = self._init_msg_ids[machine.name] = self._next_msg_id("c0")
            body = {
                "type": "init",
                "msg_id": msg_id,
                "node_id": machine.name,
                "node_ids": list(self._nodes),
            }
            new_process.write(encode(Message("c0", machine.name, body)))
            waiting.append(machine)
        # A fault may kill or replace a process during the wait, so remember which ones this call has started.
        started_processes = {machine: machine.live_process for machine in machines}
        early_lines: list[tuple[Machine, bytes]] = []  # messages that are held back until the wait is over
        while waiting:
            overdue = await self.pace.await_output(waiting)  # a machine whose `INIT_S` has passed, or None
            waiting = [
                machine
                for machine in waiting
                if machine.live_process is started_processes[machine]
                and not self._is_ready(machine, early_lines)
            ]
            if overdue in waiting:  # its last output had no "init_ok" either
                self._raise_init_timeout(overdue)
        for machine, process in started_processes.items():
            if machine.live_process is process:  # otherwise a fault has killed it meanwhile
                self.pace.add(machine)  # from now on, messages are delivered to it
        for machine, line in early_lines:
            self._route(machine, line)

    def _is_ready(self, machine: Machine, early_lines: list[tuple[Machine, bytes]]) -> bool:
        """Read a node's output, and return whether it has answered ``init``. Other messages go into `early_lines`."""
        process = machine.process
        has_ended = process.exit_code() is not None
        is_ready = False
        for line in process.lines():
            message = self._decode(machine, line)
            if message.body["type"] == "init_ok":
                msg_id = self._init_msg_ids[machine.name]
                if message.body.get("in_reply_to") != msg_id:
                    raise SetupError(
                        f'{machine.name} answered "init" with {format_body(message.body)}; the protocol requires the '
                        f'msg_id of the request, which was {msg_id}, as "in_reply_to" of each answer'
                    )
                is_ready = True
            elif message.dest in self._services:  # allowed before init_ok; the response is instant
                response = serve(self._services[message.dest], machine.name, message.body)
                process.write(encode(Message(message.dest, machine.name, response)))
            else:
                early_lines.append((machine, line))
        if has_ended and not is_ready:
            raise SetupError(shell.with_advice(process.exit_message()))
        return is_ready

    def _raise_init_timeout(self, machine: Machine) -> None:
        process = machine.process
        output = f"it wrote {quote_line(process.last_line)}" if process.last_line else "it wrote nothing"
        raise SetupError(
            f'{machine.name} did not answer "init" within {INIT_S:g} s. The node must print '
            '{"src": NODE_ID, "dest": REQUEST_SRC, "body": {"type": "init_ok", "in_reply_to": REQUEST_MSG_ID}} '
            f"and flush standard output. Instead, {output}; {process.stderr_tail()}"
        )

    def _kill_process(self, machine: Machine) -> None:
        process = machine.live_process
        if process is None:
            return
        self.pace.remove(machine)
        machine.live_process, machine.paused = None, False
        machine.inbox.clear()
        process.end()
        self._guard.remove(process.pid)

    # -- messages ---------------------------------------------------------------------------------------------

    def _decode(self, machine: Machine, line: bytes) -> Message:
        try:
            return decode(line, machine.name)
        except MistakeError as error:
            raise CutShort(f"{machine.name} {error}; {machine.process.stderr_tail()}") from None

    def _route(self, machine: Machine, line: bytes) -> None:
        """Route a line that a node wrote to its destination."""
        message = self._decode(machine, line)
        dest = message.dest
        if dest in self.machines or dest in self._services:
            self.network.send(machine.name, dest, message)
        elif _CLIENT.fullmatch(dest):
            self._respond_to_client(machine, message, line)
        else:
            known = ", ".join((*self.machines, *self._services))
            raise CutShort(
                f"{machine.name} sent {quote_line(line)}, but no node or service is called {dest!r}; there are "
                f"{known}"
            )

    def _respond_to_client(self, machine: Machine, message: Message, line: bytes) -> None:
        """Deliver a response to its client, unless the request has timed out."""
        self.journal.log_client_message(message)
        msg_id = message.body.get("in_reply_to")
        if msg_id is None:
            raise CutShort(
                f'{machine.name} answered a client with {quote_line(line)}, which has no "in_reply_to"; put the '
                "msg_id of the request there, so that the client can match the reply"
            )
        future = self._pending_requests.pop((message.dest, msg_id), None) if isinstance(msg_id, int) else None
        if future is not None:
            self._stray_responses.pop(message.dest, None)
            delay_us = self.network.answer_us(message.dest, msg_id)
            self.loop.post(delay_us, _resolve, future, message.body)
        elif type(msg_id) is not int or not 0 < msg_id <= self._last_msg_ids.get(message.dest, 0):
            # The client never used this msg_id, so this is not just a late or repeated response. See `_expire`.
            self._stray_responses[message.dest] = machine, line

    def _node_receiver(self, machine: Machine) -> Callable[[str, Message], None]:
        return lambda _src, message: self.pace.deliver(machine, encode(message))

    def _service_receiver(self, name: str) -> Callable[[str, Message], None]:
        service = self._services[name]

        def arrive(src: str, message: Message) -> None:
            self.network.send(name, src, Message(name, src, serve(service, src, message.body)))

        return arrive

    def _next_msg_id(self, client: str) -> int:
        """Return a client's next msg_id. It is never reused, since a node may treat a repeated one as a retry."""
        number = self._last_msg_ids[client] = self._last_msg_ids.get(client, 0) + 1
        return number

    async def ask(self, client: str, node: str, body: Body, timeout_s: float) -> Body:
        """Send a client's request and return the response; raise `NotSent` or `TimeoutError`."""
        machine = self.machines[node]
        if machine.live_process is None:
            raise NotSent(f"{node} is down")
        msg_id = self._next_msg_id(client)
        message = Message(client, node, {**body, "msg_id": msg_id})
        future: asyncio.Future[Body] = self.loop.create_future()
        self._pending_requests[client, msg_id] = future
        timer = self.loop.schedule(int(timeout_s * 1_000_000), self._expire, client, msg_id)
        self.journal.log_client_message(message)
        self.pace.deliver(machine, encode(message))
        try:
            return await future
        finally:
            timer.cancel()

    def _expire(self, client: str, msg_id: int) -> None:
        """Time out a request that is still pending. If the client got a stray response instead, end the run."""
        future = self._pending_requests.pop((client, msg_id), None)
        if future is None or future.done():
            return
        future.set_exception(TimeoutError())
        if client in self._stray_responses:  # a stray response is an error only if the right one never comes
            machine, line = self._stray_responses[client]
            problem = (
                f"{machine.name} sent {quote_line(line)}, but {client} sent no such request, and has no reply to its "
                f'request with the msg_id {msg_id}; put the msg_id of the request into "in_reply_to", as a '
                "whole number"
            )
            self.loop.fail(CutShort(problem))

    def on_message(self, listener: MessageListener) -> None:
        """Report all messages between nodes to this listener from now on."""
        self.journal.message_listener = listener

    # -- the interface to the harness and the nemesis ---------------------------------------------------------

    def subscribe(self, listener: Listener) -> None:
        """Report each start of a node; the protocol has no other events."""
        self._listeners.append(listener)

    def violations(self) -> None:  # type: ignore[override]  # None stands for "not checked"
        """Return None, since the internal state of these nodes is unknown."""

    def observations(self) -> Observations:
        return replace(super().observations(), node_errors=self._node_errors)

    def facts(self) -> dict[str, Any]:
        """Return the message counts, and how accurate the nodes' timers were."""
        facts = {
            "messages_sent": self.network.sent,
            "messages_lost": self.network.lost,
            "messages_duplicated": self.network.duplicated,
            "messages_per_op": round(self.network.sent / max(1, self.journal.requests), 2),
            **self.pace.facts(),
        }
        # Despite its name, "timers_lost_s" counts no lost timers. It is the number of seconds by which the nodes'
        # timers have run ahead of simulated time, which is always 0 on virtual time.
        if facts["timers_lost_s"] > DRIFT_SHARE_MAX * self.now_ns() / 1e9:
            facts["messages_per_op"] = None
        return facts

    async def leader(self) -> str | None:
        """Return None, since the protocol does not reveal a leader."""
        return None

    async def primaries(self) -> Sequence[str]:
        """Return no nodes, since the protocol does not reveal leaders."""
        return []

    async def set_network(self, rules: Ruleset) -> None:
        """Replace all rules."""
        self.network.set_rules(rules)

    async def kill(self, node: str) -> None:
        """Kill the node (SIGKILL), once it is idle."""
        self.pace.settle()
        self._kill_process(self.machines[node])

    async def start(self, node: str) -> None:
        """Start a new process for a node that is down, and send it ``init``."""
        machine = self.machines[node]
        if machine.live_process is None:
            await self._start_nodes([machine])

    async def pause(self, node: str) -> None:
        """Stop the node, once it is idle."""
        machine = self.machines[node]
        if machine.live_process is not None and not machine.paused:
            self.pace.pause(machine)

    async def resume(self, node: str) -> None:
        """Resume the node, which then reads the input that arrived during its pause."""
        machine = self.machines[node]
        if machine.live_process is not None and machine.paused:
            self.pace.resume(machine)

    async def probe_process(self, node: str) -> ProcessState:
        """Return the node's state according to our own records."""
        machine = self.machines[node]
        if machine.live_process is None:
            return "down"
        return "paused" if machine.paused else "running"

    async def probe_clock(self, node: str) -> float:
        """Return how far the node's wall clock is ahead, in milliseconds."""
        return (self.machines[node].clock.wall_us() - self.loop.now_us) / 1000

    async def set_clock(self, node: str, rule: ClockRule) -> None:
        """Replace the rule of the node's clocks; only nodes on virtual time follow it."""
        self.machines[node].clock.set_rule(rule)

    async def probe_troubles(self, node: str) -> dict[str, int]:
        """Return no counters, since this cluster has no disk faults or slowdowns."""
        del node
        return {}


def _resolve(future: asyncio.Future[Body], response: Body) -> None:
    if not future.done():
        future.set_result(response)


class MaelstromTransport:
    """The clients' connection to the nodes, which network faults do not affect."""

    def __init__(self, cluster: MaelstromCluster) -> None:
        self._cluster = cluster

    async def request(self, node: str, request: Any, timeout_s: float) -> Body:
        """Send a request, given as (client name, body), and return the response."""
        client, body = request
        return await self._cluster.ask(client, node, body, timeout_s)

    def give_up(self, error: CutShort) -> None:
        """End the run with this error."""
        self._cluster.loop.fail(error)

    async def close(self) -> None:
        """Do nothing: there are no connections."""
