"""The process in which an adapter's clients run: `python -m splitbrain.harness.systems.serving SYSTEM [KEYS [PORTS]]`.

An *adapter* is a subclass of `System` that describes a database; a *driver* here is that database's client library.
This process runs in the nodes' network, so that any driver reaches them, and performs all of the adapter's requests.
SYSTEM is the system's name, or a JSON list of that name, its options, and the names of the secret options. KEYS is a
prefix for every key, which hides what earlier runs have left in the database. PORTS is given only for an
external cluster, and has the port of each node as JSON. The harness's end of the protocol is
`harness.clusters.real.clients`; "the harness" is the main splitbrain process, which starts this one.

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
    do CLIENT OPERATION KEY VALUE    {"type": ok, fail or info, "value": ..., "error": ..., "node": ...}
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
import hashlib
import inspect
import json
import os
import re
import sys
import threading
import time
import traceback
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn, TextIO

from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.errors import SplitbrainError
from splitbrain.harness.systems import adapter_errors
from splitbrain.harness.systems.client_paths import client_command_of
from splitbrain.harness.systems.client_program import ClientProgramError, Mismatch, ProgramAdapter
from splitbrain.harness.systems.contract import (
    ADDED_BY_SWEEPS,
    COMPACTED,
    DELETE,
    IS_SETTLED,
    SCAN,
    UNSUPPORTED,
    Aborted,
    ClientContext,
    Node,
    Operation,
    System,
    current_client,
    operation_of,
)
from splitbrain.harness.systems.damaged_values import damaged_result, is_payload, undecodable_text
from splitbrain.harness.systems.embedded.connection import HostConnection
from splitbrain.harness.systems.endless_loops import EndlessLoop, interrupt_if_looping
from splitbrain.harness.systems.loading import load_adapter
from splitbrain.harness.systems.node_commands import CommandChannel
from splitbrain.harness.systems.payloads import Payloads
from splitbrain.harness.systems.wiretap import ADDRESS, Wiretap

if TYPE_CHECKING:
    from splitbrain.harness.systems.base import Digest
    from splitbrain.nemesis.target import CustomStep

RETURN_S = 1.0  # a client that was rejected by its own node returns there after this time
READ_BYTES = 65_536
HANGING_MAX = 300  # closed clients whose last operation is still blocked
ERROR_CHARS = 120
LOGGED_MAX = 200  # distinct errors that are logged with their traceback
REMOTE_ADDRESS_COLUMN, STATE_COLUMN, INODE_COLUMN = 2, 3, 9  # in /proc/net/tcp
ESTABLISHED = "01"  # a value in the state column
LONG_TEXT_CHARS = 256  # a longer text is hashed once, instead of being encoded at each level of its state
MEMORY_ADDRESS = re.compile(r" at 0x[0-9a-f]+")  # in the default `repr` of an object


class Errors:
    """Summarizes exceptions for the history, and logs the traceback of the first of each kind."""

    def __init__(self) -> None:
        self._logged: set[str] = set()

    def short(self, error: BaseException) -> str:
        """Return the exception's type and the start of its message, with secrets masked."""
        message = " ".join(mask(str(error)).split())
        text = f"{type(error).__name__}: {message}" if message else type(error).__name__
        kind = re.sub(r"\d+", "#", text)
        if kind not in self._logged and len(self._logged) < LOGGED_MAX:
            self._logged.add(kind)
            sys.stderr.write(mask("".join(traceback.format_exception(error, limit=-6))))
            sys.stderr.flush()
        return text[:ERROR_CHARS]

    def of_call(self, error: BaseException, system: System, method: str) -> str:
        """Like `short`, for an exception of the adapter's method. A programming error gets its place."""
        if adapter_errors.is_mistake(error, system):
            return self.of_mistake(error, system, method)
        return adapter_errors.find(mask(str(error))) or self.short(error)  # the former from an embedded node

    def of_mistake(self, error: BaseException, system: System, method: str) -> str:
        """Describe a programming error, and log it like any other."""
        self.short(error)
        return adapter_errors.describe(error, system, method)


class _ThreadState(threading.local):
    """`loop` is the main thread's event loop while this thread is in `run_blocking`."""

    loop: asyncio.AbstractEventLoop | None = None


_thread = _ThreadState()


async def call(threads: ThreadPoolExecutor, function: Callable[..., Any], *arguments: Any) -> Any:
    """Call a plain function on one of these threads, or a coroutine function on the event loop.

    Inside `run_blocking` the caller is already on such a thread, so the call blocks instead of suspending.
    """
    if _thread.loop is not None:
        returned = function(*arguments)
        if inspect.isawaitable(returned):
            return asyncio.run_coroutine_threadsafe(asyncio.wait_for(returned, None), _thread.loop).result()
        return returned
    if inspect.iscoroutinefunction(function):
        return await function(*arguments)
    returned = await asyncio.get_running_loop().run_in_executor(
        threads, contextvars.copy_context().run, function, *arguments
    )
    return await returned if inspect.isawaitable(returned) else returned


def run_blocking(work: Coroutine[Any, Any, None], loop: asyncio.AbstractEventLoop) -> None:
    """Run a coroutine to its end on this thread, without an event loop. It may await only `call`, which then blocks.

    This saves each operation two passes through the event loop, which would be half of its system calls.
    """
    _thread.loop = loop
    try:
        work.send(None)
    except (StopIteration, EndlessLoop):  # the latter may arrive just after its operation has ended
        pass
    except BaseException as error:  # noqa: BLE001 - such as SystemExit, which the thread pool would hide
        _exit_with(f"an operation raised {error!r}")
    finally:
        _thread.loop = None


def on_external_node(system: System, port: int, prefix: str) -> System:
    """Return a copy of the adapter for the nodes of an external cluster that have this port."""
    system = copy.copy(system)
    system.port, system.external_prefix = port, prefix
    return system


class Client:
    """Performs operations through the adapter, and classifies their outcomes by the table in `contract`.

    The first of `nodes` is the client's home. When a node rejects an operation, the client moves to the next one. If
    `returns` is true, it goes back home after `RETURN_S`, so that a node that was down is tested again. It does not go
    back while its connection holds a lock or a lease. `keys` is the prefix for all keys. `node_systems` replace
    `system` for some nodes, by name.
    """

    def __init__(  # noqa: PLR0913 - the fields of the request `open`
        self,
        system: System,
        nodes: Sequence[Node],
        timeout_s: float,
        workload: str,
        settings: Mapping[str, Any],
        keys: str = "",
        *,
        returns: bool = True,
        payload_bytes: int = 0,
        node_systems: Mapping[str, System] | None = None,
    ) -> None:
        self._node_systems = node_systems or {}
        self._payloads = Payloads(workload, payload_bytes)
        self._key_prefix = keys
        self._home_first = list(nodes)
        self._context = ClientContext()
        self._returns = returns
        self._left_home_s = 0.0
        self._held: set[str] = set()  # the keys for which the connection holds something
        self.threads = ThreadPoolExecutor(1)
        self.thread_id: int | None = None  # of the thread that is in an operation
        self.is_async = inspect.iscoroutinefunction(system.connect)
        self.turn = asyncio.Lock()  # orders the work of an async client, as the thread does for any other
        self.is_closed = False  # the harness has closed it, and no longer waits for its operation
        self._system = system
        self._nodes = list(nodes)
        self._timeout_s = timeout_s
        self._workload = workload
        self._settings = settings
        self._connection: Any = None
        self._is_open = False

    async def do(self, f: str, key: Any, value: Any, errors: Errors) -> dict[str, Any]:
        """Perform an operation, trying the nodes in turn while they reject it; return the response for the harness."""
        operation = operation_of(self._workload, f, self._settings)
        deadline = self._context.deadline_s = time.monotonic() + self._timeout_s
        current_client.set(self._context)
        error, mistake = "no time was left", ""
        await self._return_home()
        for _ in self._nodes:
            if time.monotonic() >= deadline:
                break
            node = self._nodes[0]
            try:
                await self._open(node)
            except Exception as refusal:  # noqa: BLE001 - nothing was sent
                error = errors.of_call(refusal, self._system, "connect")
                mistake = (
                    error if _is_broken(error) else mistake
                )  # it may have been the only node that serves
            else:
                if time.monotonic() >= deadline:  # the harness has timed out; do not start the operation now
                    break
                outcome = await self._attempt(operation, key, self._payloads.expand(f, value), errors)
                if "value" in outcome:
                    outcome["value"] = self._payloads.reduce(f, outcome["value"])
                if outcome["type"] != "refused":
                    return outcome | {"node": node.name}
                error = outcome["error"]
            await self.close()
            if node == self._home_first[0]:
                self._left_home_s = time.monotonic()
            self._nodes = [*self._nodes[1:], node]
        return {"type": "fail", "error": mistake or error, "node": self._nodes[0].name}

    def method_of(self, f: str) -> str:
        """Return the name of the adapter's method for an operation."""
        return operation_of(self._workload, f, self._settings).method

    async def _return_home(self) -> None:
        is_away = self._nodes[0] != self._home_first[0]
        if is_away and self._returns and not self._held and time.monotonic() - self._left_home_s >= RETURN_S:
            await self.close()
            self._nodes = list(self._home_first)

    async def _open(self, node: Node) -> None:
        if not self._is_open:
            self._system = self._node_systems.get(node.name, self._system)
            self._connection = await call(self.threads, self._system.connect, node, self._timeout_s)
            self._is_open = True

    async def _attempt(self, operation: Operation, key: Any, value: Any, errors: Errors) -> dict[str, Any]:
        """Call the adapter's method once, and classify the result as ok, fail, info or refused."""
        method = getattr(self._system, operation.method)
        try:
            arguments = operation.arguments(self._with_prefixed_keys(key, value), self._settings)
            prefixed_key = f"{self._key_prefix}{'' if key is None else key}" if self._key_prefix else key
            if not _accepts_arguments(method, self._connection, prefixed_key, *arguments):
                arguments = ()
            # The method `is_settled` of a Python adapter takes no key.
            key_arguments = (
                ()
                if operation.method == IS_SETTLED and not isinstance(self._system, ProgramAdapter)
                else (prefixed_key,)
            )
            returned = await self._call(operation, *key_arguments, *arguments)
        except Mismatch:
            return {"type": "fail", "error": "mismatch"}
        except Exception as error:  # noqa: BLE001 - classified by the table in `contract`
            return await self._outcome_of(
                error, operation, errors.of_call(error, self._system, operation.method)
            )
        if operation is SCAN:
            return self._outcome_of_scan(returned)
        # Many drivers return whether the deleted key existed.
        if returned is False and not operation.reads and operation is not DELETE:
            return {"type": "fail", "error": "mismatch"}
        if operation.holds:  # it took a lock or a lease
            self._held.add(str(key))
        elif operation.holds is not None:  # it released one
            self._held.discard(str(key))
        recorded = operation.recorded_value(returned, value)
        if self._key_prefix and key is None and _is_txn(recorded):
            # The history has no prefixes, so take each key from the invocation's step `[f, key, argument]`.
            recorded = [[f, step[1], result] for step, (f, _, result) in zip(value, recorded, strict=True)]
        return {"type": "ok", "value": recorded}

    async def _outcome_of(self, error: Exception, operation: Operation, summary: str) -> dict[str, Any]:
        if isinstance(error, NotImplementedError) and operation in ADDED_BY_SWEEPS:
            return {"type": "fail", "error": UNSUPPORTED}
        if not _is_broken(summary) and isinstance(error, (Aborted, *self._system.aborts)):
            return {"type": "fail", "error": COMPACTED if error.args == (COMPACTED,) else summary}
        if not _is_broken(summary) and self._system.is_refusal(error):
            return {"type": "refused", "error": summary}
        await self.close()
        return {"type": "fail" if operation.reads else "info", "error": summary}

    def _outcome_of_scan(self, listed: Any) -> dict[str, Any]:
        if not isinstance(listed, Mapping):
            return {"type": "fail", "error": UNSUPPORTED}
        pairs = (
            (key.decode("latin-1") if isinstance(key, bytes) else str(key), listed[key]) for key in listed
        )
        return {"type": "ok", "value": {key.removeprefix(self._key_prefix): value for key, value in pairs}}

    async def _call(self, operation: Operation, *arguments: Any) -> Any:
        """Call the operation's method. If it cannot parse a payload that it has read, return a damaged value."""
        method = self._bound(operation.method)
        try:
            return await call(self.threads, method, *arguments)
        except Exception as error:
            text = undecodable_text(error) if operation.reads else None
            if (
                text is None
                or not is_payload(text)
                or (result := damaged_result(operation.method, text)) is None
            ):
                raise
        # A node that dies in the middle of a response truncates a payload too. But it cannot answer a second time.
        try:
            await call(self.threads, method, *arguments)
        except Exception as error:
            if undecodable_text(error) != text:
                raise
        return result

    def _bound(self, method: str) -> Callable[..., Any]:
        """Return a method of the adapter, bound to the connection. An embedded store's methods run in its node."""
        if isinstance(self._connection, HostConnection):
            return functools.partial(self._connection.call, method)
        return functools.partial(getattr(self._system, method), self._connection)

    def _with_prefixed_keys(self, key: Any, value: Any) -> Any:
        """Add the key prefix to the steps of a transaction, whose value is a list of `[f, key, argument]` steps."""
        if self._key_prefix and key is None and _is_txn(value):
            return [[f, f"{self._key_prefix}{name}", argument] for f, name, argument in value]
        return value

    @property
    def identity(self) -> int | None:
        """The `id` of the connection object; None without a connection."""
        return id(self._connection) if self._is_open else None

    async def close(self) -> None:
        """Close the connection, if there is one, and ignore any error."""
        if self._is_open:
            self._is_open = False
            self._held.clear()
            connection, self._connection = self._connection, None
            try:
                await call(self.threads, self._system.close, connection)
            except Exception as error:  # noqa: BLE001 - it may well be broken
                del error


def _is_broken(summary: str) -> bool:
    """Whether a method has certainly failed by itself. It may have had its effect, however broad the `refusals` are."""
    return adapter_errors.is_certain(adapter_errors.find(summary))


def _accepts_arguments(method: Callable[..., Any], connection: Any, key: Any, *arguments: Any) -> bool:
    """Whether to pass the arguments. A user-defined operation without a value need not have a parameter for it."""
    if arguments != (None,):  # only a single None, which stands for "no value", may be left out
        return True
    try:
        inspect.signature(method).bind(connection, key, None)
    except TypeError:
        return False
    except ValueError:  # some functions that are written in C have no signature
        return True
    return True


def _is_txn(value: Any) -> bool:
    return isinstance(value, list | tuple) and all(
        isinstance(step, list | tuple) and len(step) == 3 for step in value
    )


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
            self._write(json.dumps([number, [time.monotonic(), sum(os.times()[:4])]]))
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
                self._run_on_thread(self._poll_threads, work)
            else:
                self._run_on_loop(work)
        else:  # "do"
            name, *operation = fields
            client = self._clients[name]
            work = self._answer(number, self._do(client, *operation), client.method_of(operation[0]))
            if client.is_async:
                self._run_on_loop(work)
            else:
                self._run_on_thread(client.threads, work)

    def _run_on_thread(self, threads: ThreadPoolExecutor, work: Coroutine[Any, Any, None]) -> None:
        threads.submit(contextvars.Context().run, run_blocking, work, self._loop)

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
        with self._writing:
            self._answers.write(line + "\n")
            self._answers.flush()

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
            _exit_with(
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
                _exit_with(f"the client program failed: {error}; see docs/own-client.md")

    async def _digests(self, node: Node) -> dict[str, Any]:
        if self._wiretap.is_open:  # see `_look`
            return {}
        try:
            states = await call(self._poll_threads, self._system.digests, node)
        except (Exception, SystemExit) as error:  # noqa: BLE001 - it is not ready, or moved on meanwhile
            return self._failure(error, "digests")
        return {"digests": _by_position(states)}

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
        from splitbrain.harness.systems.custom_faults import faults_of  # noqa: PLC0415 - a sixth of the start-up time

        # `node` lists the fields of a `Node`, of which the first is its name.
        fault_and_node = (name, node[0])
        if fault_and_node in self._fault_calls_in_flight:
            return {"error": "TimeoutError: an earlier call has not returned"}
        self._fault_calls_in_flight.add(fault_and_node)
        try:
            method = functools.partial(
                faults_of(self._system)[name].bound(self._system_of(node[0]), step), **arguments
            )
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
            is_refused = not _is_broken(summary) and self._system.is_refusal(error)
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


def _exit_with(message: str) -> NoReturn:
    """End this process; the harness reports the last line of its log."""
    sys.stderr.write(mask(message) + "\n")
    sys.stderr.flush()
    os._exit(1)


def _by_position(states: Any) -> dict[str, Digest]:
    """Convert the result of `System.digests` to a digest for each position."""
    if not isinstance(states, Mapping):
        raise TypeError(
            f"digests returned {states!r:.40}, not a mapping from log position to state, such as {{7: state}}"
        )
    return {_position(position): digest_of(state) for position, state in states.items()}


def _position(at: Any) -> str:
    """Return the name of a position for reports.

    >>> _position(7), _position("entry 7")
    ('position 7', 'entry 7')
    """
    return at if isinstance(at, str) and not at.isdigit() else f"position {at}"


def digest_of(held: Any) -> Digest:
    r"""Return a short digest of a state; for a mapping, one digest for each key.

    >>> digest_of({"x": [1, 2]}) == digest_of({"x": (1, 2)}) != digest_of({"x": [2, 1]})
    True
    >>> digest_of(b"state") == digest_of("state")
    False
    >>> len({digest_of(["x" * 1000 + end]) for end in ("a", "b", "\ud800")})
    3
    """
    if isinstance(held, Mapping):
        return {str(name): _short_digest(value) for name, value in held.items()}
    return _short_digest(held)


def _short_digest(value: Any) -> str:
    return _hash(json.dumps(_canonical(value)).encode())


def _hash(data: bytes | bytearray) -> str:
    return hashlib.blake2b(data, digest_size=8).hexdigest()


def _canonical(value: Any) -> Any:
    """Return a canonical JSON form of a value, which does not depend on the order of a set or a mapping.

    >>> _canonical({2: {"b", "a"}, "x": (1, b"y")}) == _canonical({"x": [1, b"y"], 2: {"a", "b"}})
    True

    Raises:
        TypeError: the value has the default `repr`, which contains its memory address.
    """
    if value is None or isinstance(value, (str, int, float)):
        return (
            {"text": _hash(value.encode(errors="surrogatepass"))}
            if isinstance(value, str) and len(value) > LONG_TEXT_CHARS
            else value
        )
    if isinstance(value, Mapping):
        return {"mapping": _ordered([_canonical(name), _canonical(item)] for name, item in value.items())}
    if isinstance(value, AbstractSet):
        return {"set": _ordered(map(_canonical, value))}
    if isinstance(value, (list, tuple)):
        return [_canonical(item) for item in value]
    if isinstance(value, (bytes, bytearray)):
        return {"bytes": _hash(value)}
    text = repr(value)
    if MEMORY_ADDRESS.search(text):
        raise TypeError(
            f"digests returned a {type(value).__name__} without a __repr__, so equal ones look different; "
            "return numbers, strings, lists and mappings"
        )
    return {"repr": text}


def _ordered(values: Iterable[Any]) -> list[Any]:
    return sorted(values, key=json.dumps)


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
    answers = os.fdopen(os.dup(1), "w", encoding="utf-8")
    os.dup2(2, 1)
    asyncio.run(_main(sys.argv[1], answers, *sys.argv[2:4]))


async def _main(system_argument: str, answers: TextIO, keys: str = "", ports: str = "{}") -> None:
    """Load the adapter and serve it. The strings are SYSTEM, KEYS and PORTS of the command line."""
    try:
        system = load_adapter(system_argument)
        node_ports: dict[str, int] = json.loads(ports)
        by_port = {port: on_external_node(system, port, keys) for port in node_ports.values()}
        node_systems = {node: by_port[port] for node, port in node_ports.items()}
        system = next(iter(node_systems.values()), system)
        command = client_command_of(system, system_argument)
        await serve(system, answers, keys, ProgramAdapter(system, command) if command else None, node_systems)
    except SplitbrainError as error:
        _exit_with(str(error))
    finally:
        sys.stderr.flush()
        os._exit(0)  # do not wait for blocked threads


if __name__ == "__main__":
    main()
