"""The process in which an adapter's clients run.

    python -m splitbrain.harness.definition.drivers.serving SYSTEM [KEYS [PORTS]]

An *adapter* is a subclass of `System` that describes a database; a *driver* here is that database's client library.
This process runs in the nodes' network, so that any driver reaches them, and performs all of the adapter's requests.
SYSTEM is the system's name, or a JSON list of that name, its options, and the names of the secret options, whose values
are on the first line of standard input. KEYS is a prefix for every key, which hides what earlier runs have left in the
database. PORTS is given only for an external cluster, and has the port of each node as JSON. The harness's end of the
protocol is `harness.clusters.real.clients`; "the harness" is the main splitbrain process, which starts this one.
This module dispatches the requests; `adapter_client` performs operations, and `digests` hashes the replicas' states.

Protocol: one line of JSON for each request on standard input, `[number, kind, ...]`, and one for each response on
standard output, `[number, response]`, in any order.

    look NODE                        poll the node's status: {"term": 3 or true} for a leader, {"term": null} for a
                                     follower, or {"error": message} while it is not ready
    digests NODE                     {"digests": {position: digest or {name: digest}}}, or {"error": message}
    version NODE                     {"version": text}, or {"error": message}
    fault NAME STEP NODE ARGUMENTS   {"result": true or false}, or {"error": message}; see `custom_faults`
    recover NODE                     call `System.recover_from_total_outage`: {}, or {"error": message}
    member METHOD NODE VIA           {"outcome": accepted, refused or unknown, "error": ...}; see `member_methods`
    voters NODE                      {"voters": names}, or {"error": message}
    open CLIENT NODES SECONDS WORKLOAD SETTINGS [RETURNS [PAYLOAD_BYTES]]
                                     no response; NODES in the order in which they are tried. Unless RETURNS is false,
                                     the client goes back to the first one after it was rejected there
    do CLIENT OPERATION KEY VALUE    {"type": ok, fail or info, "value": ..., "error": ..., "node": ...}, and
                                     "refusals" with the error of each node that refused;
                                     "is_only_accepted" after the HTTP status 202
    cpu                              [the clock, the CPU time of this process and its children], in seconds
    close CLIENT                     no response
    ran NUMBER OUTPUT FAILURE        no response; the result of a `Node.run`, which this process has requested with the
                                     line `[null, [NUMBER, NODE, ARGV, SECONDS]]`

The message of a programming error in the adapter has the form of `adapter_errors`.

For `splitbrain verify`:

    tap ADDRESS PORT                 open a proxy to that node (`wiretap`), and return the proxy's address
    arm SPARED                       make the proxy pass so many responses, drop the next, and cut its connection
    stall SPARED                     the same, but leave the connection open
    untap                            close the proxy
    seen                             statistics of the proxy and of the clients; see `Server._seen`

Invariants
    1. A client does one thing at a time, in its own thread if its operations are plain functions. It is closed on that
       thread too, after its last operation, so drivers need not be thread-safe.
    2. The output of user code goes to the log, never into the responses.
    3. The process exits when standard input closes, even if operations are blocked. It also exits with an error if too
       many are blocked, which means that the driver has no timeout.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import copy
import functools
import inspect
import io
import json
import os
import sys
import threading
import time
import traceback
from collections import deque
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

from splitbrain._open_files import raise_limit
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.drivers.adapter_client import ERROR_CHARS as ERROR_CHARS  # noqa: PLC0414 - re-export
from splitbrain.harness.definition.drivers.adapter_client import (
    Client,
    Errors,
    exit_with,
    is_adapter_bug,
    run_blocking,
)
from splitbrain.harness.definition.drivers.adapter_client import call as call  # noqa: PLC0414 - re-export
from splitbrain.harness.definition.drivers.client_paths import client_command_of
from splitbrain.harness.definition.drivers.client_program import ClientProgramError, ProgramAdapter
from splitbrain.harness.definition.drivers.contract import (
    Node,
    System,
)
from splitbrain.harness.definition.drivers.digests import digests_by_position
from splitbrain.harness.definition.drivers.endless_loops import EndlessLoop, interrupt_if_looping
from splitbrain.harness.definition.drivers.injection_marks import mark_of, marking
from splitbrain.harness.definition.drivers.loading import load_adapter
from splitbrain.harness.definition.drivers.node_commands import CommandChannel
from splitbrain.harness.definition.drivers.wiretap import ADDRESS, Wiretap
from splitbrain.harness.errors import SplitbrainError

if TYPE_CHECKING:
    from splitbrain.nemesis.target import CustomStep


READ_BYTES = 65_536
HANGING_MAX = 300  # closed clients whose last operation is still blocked
ONE_CORE_FROM_HZ = 1_500  # requests a second; no adapter that starts a program for each is as fast
REMOTE_ADDRESS_COLUMN, STATE_COLUMN, INODE_COLUMN = 2, 3, 9  # in /proc/net/tcp
ESTABLISHED = "01"  # a value in the state column


def on_external_node(system: System, port: int, prefix: str) -> System:
    """Return a copy of the adapter for the nodes of an external cluster that have this port."""
    system = copy.copy(system)
    system.port, system.external_prefix = port, prefix
    return system


class Server:
    """Dispatches the requests of the protocol to the adapter and its clients, and writes the responses to `answers`.

    `keys` is the prefix for all keys. `program` replaces the adapter's client methods if it has a `client_command`.
    `node_systems` has the adapter for each node of an external cluster, by name.
    """

    def __init__(
        self,
        system: System,
        answers: TextIO,
        keys: str = "",
        program: ProgramAdapter | None = None,
        node_systems: Mapping[str, System] | None = None,
    ) -> None:
        self._node_systems = node_systems or {}
        self._key_prefix = keys
        self._program = program
        self._unchecked_program = program  # None once `_check_program` has started to check it
        # The client program finds the leader, unless the adapter overrides `leads`.
        self._program_leads = program.leads if program and type(system).leads is System.leads else None
        self._has_async_polls = any(
            map(inspect.iscoroutinefunction, (self._program_leads or system.leads, system.digests))
        )
        self._system = system
        self._loop, self._receiving = asyncio.get_running_loop(), threading.Lock()
        self._answers, self._writing = answers, threading.Lock()
        self._unwritten: deque[str] = deque()
        self._commands = CommandChannel.current = CommandChannel(
            lambda request: self._write(json.dumps([None, request]))
        )
        self._errors = Errors()
        self._clients: dict[str, Client] = {}
        self._poll_threads = ThreadPoolExecutor(32)
        self._fault_threads = ThreadPoolExecutor(32)
        # Each as (fault name, node name).
        self._fault_calls_in_flight: set[tuple[str, str]] = set()
        self._forming = asyncio.Lock()
        self._is_formed = False  # whether the adapter's one-time setup, `System.form`, has succeeded
        self._tasks: set[asyncio.Task[None]] = set()
        self._closing_count = 0  # the number of closed clients whose last operation has not returned
        self._sample = 0, 0.0  # the number and the time of the last request for the CPU time
        self._wiretap = Wiretap()
        self._statuses: dict[str, dict[str, Any]] = {}  # the last status of each node

    def receive(self, *lines: str | bytes) -> None:
        """Start to handle requests that were read together. It may be called from any thread, by one at a time."""
        with self._receiving:
            for line in lines:
                try:
                    self._dispatch(line)
                except Exception:  # noqa: BLE001 - the request times out, and later ones are still read
                    sys.stderr.write(mask(traceback.format_exc()))

    def _dispatch(self, line: str | bytes) -> None:
        """Start to handle one request. Most kinds are handled by the method of the same name, such as `_look`."""
        number, kind, *fields = json.loads(line)
        if kind == "open":
            name, nodes, timeout_s, workload, settings, *optional = fields
            client_nodes = [Node(*node) for node in nodes]
            self._clients[name] = Client(
                self._program or self._system,
                client_nodes,
                timeout_s,
                workload,
                settings,
                self._key_prefix,
                node_systems=None if self._program else self._node_systems,
                **dict(zip(("returns", "payload_bytes"), optional, strict=False)),
            )
            return
        if kind == "ran":
            self._commands.complete(*fields)
        elif kind == "cpu":
            now_s = time.monotonic()
            self._write(json.dumps([number, [now_s, sum(os.times()[:4])]]))
            (earlier, earlier_s), self._sample = self._sample, (number, now_s)
            if number - earlier > ONE_CORE_FROM_HZ * max(now_s - earlier_s, 1) and self._program is None:
                keep_to_one_core()
        elif kind == "close":
            name = fields[0]
            client = self._clients.pop(name)
            client.is_closed = True
            self._run_on_loop(self._close(client))
        elif kind in ("tap", "arm", "stall", "untap", "seen", "fault", "recover", "member", "voters"):
            self._run_on_loop(
                self._answer(
                    number, getattr(self, f"_{kind}")(*fields), "is_refusal" if kind == "member" else ""
                )
            )
        elif kind in ("look", "digests", "version"):
            work = self._answer(
                number, getattr(self, f"_{kind}")(Node(*fields[0])), "leads" if kind == "look" else ""
            )
            if self._is_formed and not self._has_async_polls:
                self._poll_threads.submit(contextvars.Context().run, run_blocking, work, self._loop)
            else:
                self._run_on_loop(work)
        else:  # "do"
            name, *operation = fields
            client = self._clients[name]
            work = self._answer(number, self._do(client, *operation), client.method_of(operation[0]))
            if client.is_async:
                self._run_on_loop(work)
            else:
                client.threads.post(contextvars.Context().run, run_blocking, work, self._loop)

    def _run_on_loop(self, work: Any) -> None:
        self._loop.call_soon_threadsafe(self._create_task, work)

    def _create_task(self, work: Any) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _answer(self, number: int, work: Any, method: str) -> None:
        """Write the response of `work`. If it cannot be made, that is due to this method of the adapter, if any."""
        try:
            response = await work
            line = json.dumps([number, response])
        except Exception as error:  # noqa: BLE001 - for example, a result that cannot be encoded as JSON
            text = (
                self._errors.of_mistake(error, self._system, method) if method else self._errors.short(error)
            )
            line = json.dumps([number, {"type": "info", "error": text}])
        self._write(line)

    def _system_of(self, node: str) -> System:
        return self._node_systems.get(node, self._system)

    def _failure(self, error: BaseException, method: str) -> dict[str, Any]:
        return {"error": self._errors.of_call(error, self._system, method)}

    def _write(self, line: str) -> None:
        """Send a line. If another thread is writing, leave it to that one, which looks for more when it is done."""
        self._unwritten.append(line)
        while self._unwritten and self._writing.acquire(blocking=False):
            try:
                self._answers.writelines(
                    f"{self._unwritten.popleft()}\n" for _ in range(len(self._unwritten))
                )
                self._answers.flush()
            finally:
                self._writing.release()

    async def _do(self, client: Client, f: str, key: Any, value: Any) -> Any:
        async with client.turn:
            # On a busy machine, an operation and the client's `close` may be read in one batch. Taking the lock waits
            # until the whole batch is dispatched, so an operation that the harness has given up on does not start.
            with self._receiving:
                if client.is_closed:
                    return {"type": "info", "error": "not begun in time"}
            client.thread_id = threading.get_ident()
            try:
                return await client.do(f, key, value, self._errors)
            except EndlessLoop as error:
                return {"type": "info", "error": self._errors.short(error)}
            finally:
                client.thread_id = None

    async def _close(self, client: Client) -> None:
        self._closing_count += 1
        if self._closing_count > HANGING_MAX:
            exit_with(
                f"{HANGING_MAX} operations are still blocked long after their timeout; give your driver the "
                "`timeout_s` of `connect`"
            )
        if client.is_async:
            async with client.turn:
                await client.close()
        else:
            watchdog = asyncio.ensure_future(interrupt_if_looping(lambda: client.thread_id))
            await call(client.threads, run_blocking, client.close(), self._loop)
            watchdog.cancel()
        client.threads.shutdown(wait=False)
        self._closing_count -= 1

    async def _look(self, node: Node) -> dict[str, Any]:
        # While the proxy is open, return the last status: the proxy could drop a poll's response instead of a client's.
        if not self._wiretap.is_open:
            self._statuses[node.name] = await self._poll_status(node)
        return self._statuses.get(node.name, {"error": "not asked yet"})

    async def _poll_status(self, node: Node) -> dict[str, Any]:
        try:
            if not self._is_formed:
                await self._form(node)
            leads = await call(
                self._poll_threads, self._program_leads or self._system_of(node.name).leads, node
            )
        except Exception as error:  # noqa: BLE001 - it is not ready
            return self._failure(error, "leads" if self._is_formed else "form")
        if leads is False or leads is None:
            return {"term": None}
        return {"term": True if leads is True else int(leads)}  # True: a leader that reports no term

    async def _form(self, node: Node) -> None:
        async with self._forming:
            await self._check_program(node)
            if not self._is_formed:
                if self._node_systems:
                    await call(self._poll_threads, self._system_of(node.name).form_external, node)
                else:
                    await call(self._poll_threads, self._system.form, first_node_of(node))
                self._is_formed = True

    async def _check_program(self, node: Node) -> None:
        """End the run before it starts if the client program does not follow the protocol."""
        program, self._unchecked_program = self._unchecked_program, None
        if program is not None:
            try:
                await call(self._poll_threads, program.check, node)
            except ClientProgramError as error:
                exit_with(f"the client program failed: {error}; see docs/adapters.md#client-programs")

    async def _digests(self, node: Node) -> dict[str, Any]:
        if self._wiretap.is_open:  # see `_look`
            return {}
        try:
            states = await call(self._poll_threads, self._system.digests, node)
        except (Exception, SystemExit) as error:  # noqa: BLE001 - it is not ready, or moved on meanwhile
            return self._failure(error, "digests")
        return {"digests": digests_by_position(states)}

    async def _version(self, node: Node) -> dict[str, Any]:
        try:
            return {
                "version": mask(
                    str(await call(self._poll_threads, self._system_of(node.name).server_version, node))
                )
            }
        except (Exception, SystemExit) as error:  # noqa: BLE001 - a run needs no version
            return self._failure(error, "server_version")

    async def _fault(
        self, name: str, step: CustomStep, node: list[Any], arguments: dict[str, Any]
    ) -> dict[str, Any]:
        """Call one step of a user-defined fault: its injection, its probe or its undo.

        Steps of one fault on one node never overlap: an injection that timed out must not take effect after its undo.
        """
        from splitbrain.harness.definition.drivers.custom_faults import faults_of  # noqa: PLC0415 - a sixth of the start-up time

        # `node` lists the fields of a `Node`, of which the first is its name.
        fault_and_node = (name, node[0])
        if fault_and_node in self._fault_calls_in_flight:
            return {"error": "TimeoutError: an earlier call has not returned"}
        self._fault_calls_in_flight.add(fault_and_node)
        try:
            method = functools.partial(
                faults_of(self._system)[name].bound(self._system_of(node[0]), step), **arguments
            )
            mark = mark_of(self._key_prefix, name, node[0])
            with marking(mark) if step == "inject" and self._node_systems else contextlib.nullcontext():
                return {"result": bool(await call(self._fault_threads, method, Node(*node)))}
        except (Exception, SystemExit) as error:  # noqa: BLE001 - the nemesis decides what that means
            return self._failure(error, name if step == "inject" else f"{name}.{step}")
        finally:
            self._fault_calls_in_flight.discard(fault_and_node)

    async def _recover(self, node: list[Any]) -> dict[str, Any]:
        try:
            await call(self._fault_threads, self._system.recover_from_total_outage, Node(*node))
        except (Exception, SystemExit) as error:  # noqa: BLE001 - the harness tries again
            return self._failure(error, "recover_from_total_outage")
        return {}

    async def _member(self, method: str, node: list[Any], via: list[Any]) -> dict[str, Any]:
        try:
            result = await call(self._fault_threads, getattr(self._system, method), Node(*node), Node(*via))
        except (Exception, SystemExit) as error:  # noqa: BLE001 - as for an operation
            summary = self._errors.of_call(error, self._system, method)
            is_refused = not is_adapter_bug(summary) and self._system.is_refusal(error)
            return {"outcome": "refused" if is_refused else "unknown", "error": summary}
        return (
            {"outcome": "unknown", "error": "it returned False"}
            if result is False
            else {"outcome": "accepted"}
        )

    async def _voters(self, fields: list[Any]) -> dict[str, Any]:
        node = Node(*fields)
        try:
            voters = list(await call(self._poll_threads, self._system_of(node.name).voters, node))  # type: ignore[attr-defined]
        except (Exception, SystemExit) as error:  # noqa: BLE001 - it is not ready
            return self._failure(error, "voters")
        if not all(isinstance(name, str) and name in node.nodes for name in voters):
            return {
                "error": f"it returned {mask(repr(voters)):.60}; return names of nodes, such as {node.name!r}"
            }
        return {"voters": voters}

    # -- for `splitbrain verify` ----------------------------------------------------------------------------------

    async def _tap(self, address: str, port: int) -> str:
        self._wiretap.close()
        self._wiretap = Wiretap()
        await self._wiretap.open(address, port)
        return ADDRESS

    async def _arm(self, spared: int = 0) -> None:
        self._wiretap.arm(spared=spared)

    async def _stall(self, spared: int = 0) -> None:
        self._wiretap.arm(stalls=True, spared=spared)

    async def _untap(self) -> None:
        self._wiretap.close()

    async def _seen(self) -> dict[str, Any]:
        """Return the proxy's counts, the number of blocked operations, and the clients' connections."""
        return {
            "passed": self._wiretap.passed,
            "cut": self._wiretap.cut,
            "hanging": self._closing_count,
            "connections": {name: client.identity for name, client in self._clients.copy().items()},
            "sockets": 0
            if self._program
            else sum(
                map(sockets_to, {system.port for system in (self._system, *self._node_systems.values())})
            ),
        }


def keep_to_one_core() -> None:
    """Move all threads to one core. Only one can run Python at a time, and to hand over across cores costs as much."""
    cores = sorted(os.sched_getaffinity(0)) if sys.platform == "linux" else []
    if len(cores) > 1:
        for thread in threading.enumerate():
            with contextlib.suppress(OSError):  # it has ended
                os.sched_setaffinity(thread.native_id or 0, [cores[os.getpid() % len(cores)]])


def sockets_to(port: int) -> int:
    """Return the number of this process's established TCP connections to that port on any host."""
    own_inodes = set()
    for name in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(OSError):
            own_inodes.add(str(name.readlink()).removeprefix("socket:[").removesuffix("]"))
    lines = [line.split() for kind in ("tcp", "tcp6") for line in _lines_of(Path("/proc/self/net") / kind)]
    return sum(
        1
        for fields in lines
        if fields[REMOTE_ADDRESS_COLUMN].endswith(f":{port:04X}")
        and fields[STATE_COLUMN] == ESTABLISHED
        and fields[INODE_COLUMN] in own_inodes
    )


def _lines_of(table: Path) -> list[str]:
    try:
        return table.read_text(encoding="ascii").splitlines()[1:]
    except OSError:
        return []


def first_node_of(node: Node) -> Node:
    """Return the first node of this node's cluster."""
    name, address = next(iter(node.nodes.items()))
    return node._replace(name=name, address=address)


async def serve(
    system: System,
    answers: TextIO,
    keys: str = "",
    program: ProgramAdapter | None = None,
    node_systems: Mapping[str, System] | None = None,
) -> None:
    """Handle requests until standard input is closed."""
    server, loop = Server(system, answers, keys, program, node_systems), asyncio.get_running_loop()
    ended = asyncio.Event()

    def read() -> None:
        unfinished = b""
        while data := os.read(sys.stdin.fileno(), READ_BYTES):
            *lines, unfinished = (unfinished + data).split(b"\n")
            server.receive(*lines)
        loop.call_soon_threadsafe(ended.set)

    threading.Thread(target=read, daemon=True).start()
    await ended.wait()
    if program is not None:
        program.kill_all()


def main() -> None:
    """Serve on a copy of standard output, and redirect all other output to standard error."""
    raise_limit()  # each client has a connection
    answers = os.fdopen(os.dup(1), "w", encoding="utf-8")
    os.dup2(2, 1)
    asyncio.run(_main(sys.argv[1], answers, *sys.argv[2:4]))


async def _main(system_argument: str, answers: TextIO, keys: str = "", ports: str = "{}") -> None:
    """Load the adapter and serve it. The strings are SYSTEM, KEYS and PORTS of the command line."""
    try:
        system = load_adapter(
            # Unbuffered, because `serve` reads the lines after the first.
            system_argument,
            lambda: json.loads(io.FileIO(sys.stdin.fileno(), closefd=False).readline()),
        )
        node_ports: dict[str, int] = json.loads(ports)
        by_port = {port: on_external_node(system, port, keys) for port in node_ports.values()}
        node_systems = {node: by_port[port] for node, port in node_ports.items()}
        system = next(iter(node_systems.values()), system)
        command = client_command_of(system, system_argument)
        await serve(system, answers, keys, ProgramAdapter(system, command) if command else None, node_systems)
    except SplitbrainError as error:
        exit_with(str(error))
    finally:
        sys.stderr.flush()
        os._exit(0)  # do not wait for blocked threads


if __name__ == "__main__":
    main()
