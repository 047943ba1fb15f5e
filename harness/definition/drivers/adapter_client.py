"""One client of an adapter, in the process of `harness.definition.drivers.serving`.

An *adapter* is the user's subclass of `System`, with methods such as `connect`, `read` and `write`. `Client.do` calls
them for one operation, and turns the way in which they end into the response for the harness. With the nodes n1 and n2:

    the adapter's `write`                     the response
    returns on n1                             {"type": "ok", "value": None, "node": "n1"}
    raises `Refused` on n1, returns on n2     {"type": "ok", "value": None, "node": "n2", "refusals": {"n1": "Refused"}}
    raises `Aborted` on n1                    {"type": "fail", "error": "Aborted", "node": "n1"}
    raises `TimeoutError` on n1               {"type": "info", "error": "TimeoutError", "node": "n1"}

"ok" means that the operation took effect, "fail" that it certainly had none, and "info" that this is unknown. Only a
refusal, which promises that nothing happened, lets the client try another node. `contract` has the whole table.

`call` runs a method of the adapter, which may be a plain function or a coroutine function, and `Errors` summarizes what
it raises.

After a refusal, a client uses another node for a second. It stays there if it holds a lock or a lease, and in a user's
workload after any success, because closing the connection could release the lock. A refusal covers one request: if an
earlier write of the same operation has succeeded, the outcome is "info".
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import inspect
import os
import queue
import re
import sys
import threading
import time
import traceback
from collections.abc import Callable, Coroutine, Mapping, Sequence
from concurrent.futures import Executor, Future
from typing import Any, NoReturn

from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.drivers import adapter_errors, key_prefixes
from splitbrain.harness.definition.drivers.client_program import Mismatch, ProgramAdapter
from splitbrain.harness.definition.drivers.contract import (
    ADDED_BY_SWEEPS,
    COMPACTED,
    CONNECT,
    DELETE,
    IS_SETTLED,
    SCAN,
    UNSUPPORTED,
    Aborted,
    ClientContext,
    Effects,
    Node,
    Operation,
    Refused,
    System,
    current_client,
    operation_of,
)
from splitbrain.harness.definition.drivers.damaged_values import damaged_result, is_payload, undecodable_text
from splitbrain.harness.definition.drivers.decoder_errors import with_origin
from splitbrain.harness.definition.drivers.embedded.connection import HostConnection
from splitbrain.harness.definition.drivers.endless_loops import EndlessLoop
from splitbrain.harness.definition.drivers.payloads import Payloads

RETURN_S = 1.0  # a client that was rejected by its first node returns there after this time
ERROR_CHARS = 120
ONLY_ACCEPTED = "202 Accepted promises nothing; if your server's does, give the longest delay as `settle_s`"
#: A key among a client's settings. It is set if the run, and not the adapter, gives a time for which effects may lag.
HAS_SETTLE_TIME = "--settle"
LOGGED_MAX = 200  # distinct errors that are logged with their traceback


class Errors:
    """Summarizes exceptions for the history, and logs the traceback of the first of each kind."""

    def __init__(self) -> None:
        self._logged: set[str] = set()

    def short(self, error: BaseException) -> str:
        """Return the exception's type and the start of its message, with secrets masked."""
        message = " ".join(mask(str(error)).split())
        text = f"{type(error).__name__}: {message}" if message else type(error).__name__
        kind = re.sub(r"\d+", "#", text)  # errors that differ only in their numbers are of one kind
        if kind not in self._logged and len(self._logged) < LOGGED_MAX:
            self._logged.add(kind)
            sys.stderr.write(mask("".join(traceback.format_exception(error, limit=-6))))
            sys.stderr.flush()
        return with_origin(text[:ERROR_CHARS], error)

    def of_call(self, error: BaseException, system: System, method: str) -> str:
        """Like `short`, for an exception of the adapter's method. A programming error also gets its file and line."""
        if adapter_errors.is_mistake(error, system):
            return self.of_mistake(error, system, method)
        # For a store that is a library (an *embedded* store), the method runs in the node's process. That process has
        # already described any programming error, so take the description from its message.
        quoted_mistake = adapter_errors.find(mask(str(error)))
        return quoted_mistake or self.short(error)

    def of_mistake(self, error: BaseException, system: System, method: str) -> str:
        """Describe a programming error, and log it like any other."""
        self.short(error)  # only for the log
        return adapter_errors.describe(error, system, method)


class _ThreadState(threading.local):
    """`loop` is the main thread's event loop while this thread is in `run_blocking`."""

    loop: asyncio.AbstractEventLoop | None = None


_thread = _ThreadState()


async def call(threads: Executor, function: Callable[..., Any], *arguments: Any) -> Any:
    """Call a plain function on one of these threads, or a coroutine function on the event loop.

    Inside `run_blocking` the caller is already on such a thread, so the call blocks instead of suspending.
    """
    if _thread.loop is not None:
        returned = function(*arguments)
        if inspect.isawaitable(returned):  # only the event loop can run it; this thread waits
            return asyncio.run_coroutine_threadsafe(asyncio.wait_for(returned, None), _thread.loop).result()
        return returned
    if inspect.iscoroutinefunction(function):
        return await function(*arguments)
    returned = await asyncio.get_running_loop().run_in_executor(
        threads, contextvars.copy_context().run, function, *arguments
    )
    if inspect.isawaitable(returned):  # a plain function may return a coroutine
        return await returned
    return returned


def run_blocking(work: Coroutine[Any, Any, None], loop: asyncio.AbstractEventLoop) -> None:
    """Run a coroutine to its end on this thread, without an event loop. It may await only `call`, which then blocks.

    This saves each operation two passes through the event loop, which would be half of its system calls.
    """
    _thread.loop = loop
    try:
        work.send(None)
    except (StopIteration, EndlessLoop):
        # `StopIteration` is the coroutine's normal end. `EndlessLoop` is raised in this thread from outside, to stop an
        # operation that loops; it is harmless if it arrives just after that operation has ended.
        pass
    except BaseException as error:  # noqa: BLE001 - such as SystemExit, which the thread pool would hide
        exit_with(f"an operation raised {error!r}")
    finally:
        _thread.loop = None


class ClientThread(Executor):
    """One thread, which is started by its first job. A job from `post` needs no future, which would cost a tenth."""

    def __init__(self) -> None:
        self._jobs: queue.SimpleQueue[tuple[Any, ...]] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._work, daemon=True)

    def post(self, function: Callable[..., Any], *arguments: Any) -> None:
        """Call a function after all earlier ones. It must not raise."""
        self._jobs.put((function, *arguments))
        if self._thread.ident is None:
            self._thread.start()

    def submit(self, function: Callable[..., Any], /, *arguments: Any) -> Future[Any]:  # type: ignore[override]
        future: Future[Any] = Future()

        def job() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function(*arguments))
                except BaseException as error:  # noqa: BLE001 - it is raised for the caller
                    future.set_exception(error)

        self.post(job)
        return future

    def shutdown(self, *_arguments: Any, **_options: Any) -> None:
        self._jobs.put(())

    def _work(self) -> None:
        while job := self._jobs.get():
            job[0](*job[1:])


def exit_with(message: str) -> NoReturn:
    """End this process; the harness reports the last line of its log."""
    sys.stderr.write(mask(message) + "\n")
    sys.stderr.flush()
    os._exit(1)


class Client:
    """Performs operations through the adapter, and classifies their outcomes by the table in `contract`.

    The first of `nodes` is the client's *home*. When a node rejects an operation, the client moves to the next one, and
    stays there for later operations.

    Args:
        system: the adapter.
        timeout_s: the time for one operation, over all nodes that it tries.
        workload, settings: the workload's name and options, which decide the adapter's method for each operation.
        keys: the prefix for all keys. The adapter sees it, and the history does not.
        returns: whether the client goes back home after `RETURN_S`, so that a node that was down is tested again. It
            does not go back while its connection holds a lock or a lease.
        payload_bytes: if not 0, the workload's small values are expanded to large ones for the adapter (`payloads`).
        node_systems: the adapters that replace `system` for some nodes, by name.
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
        self._nodes_from_home = list(nodes)
        self._context = ClientContext()
        self._returns = returns
        self._left_home_s = 0.0  # when its home last rejected it
        self._held: set[str] = set()  # the keys of the locks and leases that the connection holds
        self.threads = ClientThread()
        self.thread_id: int | None = None  # of the thread that is in an operation
        self.is_async = inspect.iscoroutinefunction(system.connect)
        self.turn = asyncio.Lock()  # orders the work of an async client, as the thread does for any other
        self.is_closed = False  # the harness has closed it, and no longer waits for its operation
        self._system = system
        self._nodes = list(nodes)  # the current node comes first, and then the next ones to try
        self._timeout_s = timeout_s
        self._workload = workload
        self._settings = settings
        self._connection: Any = None
        self._is_open = False

    async def do(self, f: str, key: Any, value: Any, errors: Errors) -> dict[str, Any]:
        """Perform the operation named `f`, and return the response for the harness.

        Each node is tried at most once, starting with the current one. The first outcome other than a rejection is the
        response. If all nodes reject the operation, or its time runs out between attempts, it has failed.
        """
        operation = operation_of(self._workload, f, self._settings)
        deadline_s = time.monotonic() + self._timeout_s
        self._context.deadline_s = deadline_s
        current_client.set(self._context)
        await self._return_home()

        refusals: dict[str, str] = {}  # the error of each node that has rejected the operation
        last_error = "no time was left"
        bug_in_connect = ""
        for _ in range(len(self._nodes)):
            if time.monotonic() >= deadline_s:
                break
            node = self._nodes[0]
            try:
                await self._open(node)
            except Exception as error:  # noqa: BLE001 - nothing was sent, so this is a rejection
                last_error = errors.of_call(error, self._system, "connect")
                if is_adapter_bug(last_error):
                    bug_in_connect = last_error
            else:
                # If connecting has used up the time, the harness no longer waits. So do not start the operation.
                if time.monotonic() >= deadline_s:
                    break
                outcome = await self._attempt(operation, key, self._payloads.expand(f, value), errors)
                if "value" in outcome:
                    outcome["value"] = self._payloads.reduce(f, outcome["value"])
                if outcome["type"] != "refused":
                    return _response(outcome, node, refusals)
                last_error = outcome["error"]
            refusals[node.name] = last_error
            await self._move_on_from(node)

        # Report a bug in `connect` rather than a later refusal, since it may have hit the only node that serves.
        failure = {"type": "fail", "error": bug_in_connect or last_error}
        return _response(failure, self._nodes[0], refusals)

    def method_of(self, f: str) -> str:
        """Return the name of the adapter's method for an operation."""
        return operation_of(self._workload, f, self._settings).method

    async def _move_on_from(self, node: Node) -> None:
        """Close the connection to the current node, and put that node last."""
        await self.close()
        if node == self._nodes_from_home[0]:
            self._left_home_s = time.monotonic()
        self._nodes = [*self._nodes[1:], node]

    async def _return_home(self) -> None:
        """Make the home the current node again, if the client has been away for `RETURN_S`."""
        is_away = self._nodes[0] != self._nodes_from_home[0]
        if not is_away or not self._returns:
            return
        if self._held:  # the connection has a lock or a lease
            return
        if time.monotonic() - self._left_home_s >= RETURN_S:
            await self.close()
            self._nodes = list(self._nodes_from_home)

    async def _open(self, node: Node) -> None:
        """Connect to the current node, unless the client is connected already."""
        if not self._is_open:
            self._system = self._node_systems.get(node.name, self._system)
            self._connection = await call(self.threads, self._system.connect, node, self._timeout_s)
            self._is_open = True

    async def _attempt(self, operation: Operation, key: Any, value: Any, errors: Errors) -> dict[str, Any]:
        """Call the adapter's method on the current node, and classify the result as ok, fail, info or refused."""
        if operation.method == CONNECT and key is None:  # this operation only opens the connection
            return {"type": "ok"}
        method = getattr(self._system, operation.method)
        self._context.effects = Effects()  # built-in connections note there, for example, that they wrote
        self._context.is_refusal = self._system.is_refusal
        try:
            arguments = self._arguments_for(method, operation, key, value)
            returned = await self._call(operation, *arguments)
        except Mismatch:  # a client program's way to say that a condition did not hold
            return {"type": "fail", "error": "mismatch"}
        except Exception as error:  # noqa: BLE001 - classified by the table in `contract`
            summary = errors.of_call(error, self._system, operation.method)
            return await self._outcome_of_error(error, operation, summary)

        outcome = self._outcome_of_result(returned, operation, key, value)
        # After the HTTP status "202 Accepted", the server may yet have to perform the request. So mark the outcome as
        # provisional; `store.acceptances` decides after the run whether it holds. An update needs no mark if the user
        # has declared that effects may lag.
        if self._context.effects.is_only_accepted and (operation.reads or not self._acknowledges_early()):
            outcome["is_only_accepted"] = True
        return outcome

    def _arguments_for(
        self, method: Callable[..., Any], operation: Operation, key: Any, value: Any
    ) -> Sequence[Any]:
        """Return the arguments that follow the connection: usually the key, and those made from the value."""
        if self._key_prefix:
            if key is None:  # as in a transaction, whose keys are inside its value
                value = key_prefixes.added(self._key_prefix, operation.method, value)
                key = self._key_prefix
            else:
                key = f"{self._key_prefix}{key}"

        arguments = operation.arguments(value, self._settings)
        # For a method such as `def bump(self, db, key)`, leave out the value None.
        if arguments == (None,) and not _takes_value(method):
            arguments = ()
        # The method `is_settled` of a Python adapter takes no key.
        if operation.method == IS_SETTLED and not isinstance(self._system, ProgramAdapter):
            return arguments
        return (key, *arguments)

    def _acknowledges_early(self) -> bool:
        """Whether the user has declared that effects follow their acknowledgement, which makes a 202 a promise."""
        system = self._system
        if system.settle_s or system.is_eventually_consistent or hasattr(system, IS_SETTLED):
            return True
        return bool(self._settings.get(HAS_SETTLE_TIME))

    def _outcome_of_result(self, returned: Any, operation: Operation, key: Any, value: Any) -> dict[str, Any]:
        """Classify an attempt in which the adapter's method has returned."""
        if operation is SCAN:
            return self._outcome_of_scan(returned)
        # An update that returns False has failed, since its condition did not hold. A delete and a read are exempt:
        # many drivers return whether a deleted key existed, and a read may find the value False.
        if returned is False and not operation.reads and operation is not DELETE:
            return {"type": "fail", "error": "mismatch"}

        # `holds` is None for an operation that has nothing to do with locks or leases.
        if operation.holds:  # it took a lock or a lease
            self._held.add(str(key))
        elif operation.holds is not None:  # it released one
            self._held.discard(str(key))

        recorded = operation.recorded_value(returned, value)
        if self._key_prefix and key is None:
            recorded = key_prefixes.removed(self._key_prefix, operation.method, value, recorded)
        return {"type": "ok", "value": recorded}

    async def _outcome_of_error(self, error: Exception, operation: Operation, summary: str) -> dict[str, Any]:
        """Classify an attempt in which the adapter's method has raised; `summary` is the error's text."""
        # A run sends deletes and scans to any adapter that seems to have the method. If that turns out to be a stub,
        # report the operation as unsupported.
        if operation in ADDED_BY_SWEEPS and self._is_unsupported(operation, error):
            return {"type": "fail", "error": UNSUPPORTED}

        # The adapter lists the exceptions that mean "no effect" in `aborts` and `refusals`. Trust those lists, unless
        # the exception is a bug in the adapter, which may have come after the effect.
        if not is_adapter_bug(summary):
            if isinstance(error, (Aborted, *self._system.aborts)):
                if error.args == (COMPACTED,):  # the server has discarded the changes that were asked for
                    return {"type": "fail", "error": COMPACTED}
                return {"type": "fail", "error": summary}
            if self._system.is_refusal(error) and not self._had_earlier_effect(operation, error):
                return {"type": "refused", "error": summary}

        # The outcome is unknown, so the next operation gets a new connection. A read has no effect in any case.
        await self.close()
        if operation.reads:
            return {"type": "fail", "error": summary}
        return {"type": "info", "error": summary}

    def _had_earlier_effect(self, operation: Operation, refusal: Exception) -> bool:
        """Whether an operation with several requests may have changed data before one of them was refused."""
        # The adapter's own `Refused` is about the whole operation, and a driver's error only about one request.
        if operation.reads or isinstance(refusal, Refused):
            return False
        return self._context.effects.has_written

    def _is_unsupported(self, operation: Operation, error: Exception) -> bool:
        """Whether an optional method is a stub, or is inherited and does not fit the user's own kind of connection."""
        if isinstance(error, AttributeError | TypeError):
            from splitbrain.harness.definition.drivers.capabilities import lacks_client_for  # noqa: PLC0415 - rarely needed

            return lacks_client_for(self._system, operation.method, self._connection, error)
        return isinstance(error, NotImplementedError)

    def _outcome_of_scan(self, listed: Any) -> dict[str, Any]:
        """Return the outcome of a scan, whose keys become text without the run's prefix."""
        if not isinstance(listed, Mapping):  # the adapter's `scan` has another purpose
            return {"type": "fail", "error": UNSUPPORTED}
        values = {}
        for key in listed:
            name = key.decode("latin-1") if isinstance(key, bytes) else str(key)
            values[name.removeprefix(self._key_prefix)] = listed[key]
        return {"type": "ok", "value": values}

    async def _call(self, operation: Operation, *arguments: Any) -> Any:
        """Call the operation's method, and return its result.

        A read may raise because a large value that we wrote (a *payload*) came back corrupt, and cannot be parsed. As
        an error, that read would merely fail. So return the corrupt text as its value, which the checks then report.
        """
        method = self._bound(operation.method)
        try:
            return await call(self.threads, method, *arguments)
        except Exception as error:
            if not operation.reads:
                raise
            text = undecodable_text(error)
            if text is None or not is_payload(text):
                raise
            damaged = damaged_result(operation.method, text)
            if damaged is None:  # the form of this method's result is not known
                raise

        # A node that dies in the middle of a response truncates a payload too, and that is no bug. So read again. If
        # that raises another error, as with a dead node, pass it on. If it succeeds or fails alike, the damage counts.
        try:
            await call(self.threads, method, *arguments)
        except Exception as error:
            if undecodable_text(error) != text:
                raise
        return damaged

    def _bound(self, method: str) -> Callable[..., Any]:
        """Return a method of the adapter, bound to the connection. An embedded store's methods run in its node."""
        if isinstance(self._connection, HostConnection):
            return functools.partial(self._connection.call, method)
        return functools.partial(getattr(self._system, method), self._connection)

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


def _response(outcome: dict[str, Any], node: Node, refusals: dict[str, str]) -> dict[str, Any]:
    """Complete an outcome with the client's current node, and with the nodes that rejected the operation, if any."""
    response = outcome | {"node": node.name}
    if refusals:
        response["refusals"] = refusals
    return response


def is_adapter_bug(summary: str) -> bool:
    """Whether an error's text shows a programming error in the adapter, which no response could have caused."""
    return adapter_errors.is_certain(adapter_errors.find(summary))


@functools.lru_cache(256)
def _takes_value(method: Callable[..., Any]) -> bool:
    """Whether a method has a parameter after the connection and the key."""
    try:
        inspect.signature(method).bind(None, None, None)
    except TypeError:
        return False
    except ValueError:  # some functions that are written in C have no signature
        return True
    return True
