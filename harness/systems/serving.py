"""The process in which the clients of a `System` run: `python -m splitbrain.harness.systems.serving SYSTEM [KEYS]`.

SYSTEM is the name of the system, or a JSON list of that name and its options.

It runs in the network of the nodes, so that any driver reaches them, and has the one instance of the user's class.

Protocol: a line of JSON for each request on standard input, `[number, what, ...]`, and one for each answer on standard
output, `[number, answer]`, in any order.

    look NODE                        {"term": 3} or {"term": null}, or {"error": sentence} while it is not ready
    digests NODE                     {"digests": {position: digest or {name: digest}}}, or {"error": sentence}
    version NODE                     {"version": text}, or {"error": sentence}
    fault NAME STEP NODE ARGUMENTS   {"result": true or false}, or {"error": sentence}; see `custom_faults`
    open CLIENT NODES SECONDS WORKLOAD SETTINGS [RETURNS]
                                     no answer; NODES in the order in which they are asked. Unless RETURNS is false,
                                     the client goes back to the first one after it was rejected there
    do CLIENT OPERATION KEY VALUE    {"type": ok, fail or info, "value": ..., "error": ..., "node": ...}
    close CLIENT                     no answer
    ran NUMBER OUTPUT FAILURE        no answer; the result of a `Node.run`, which this process has requested with the
                                     line `[null, [NUMBER, NODE, ARGV, SECONDS]]`
    tap ADDRESS PORT                 where a proxy to that node listens (`wiretap`), for `splitbrain verify`
    arm                              it swallows the next answer
    stall                            likewise, but it leaves the connection open
    untap                            it is gone
    seen                             what was seen of the drivers, see `Server.seen`

Rules of this module
    1. A client does one thing at a time, in its own thread where its operations are plain functions. It is closed there
       too, after what it was doing: no driver is asked to bear more.
    2. What user code prints goes to the log, never between the answers.
    3. Where KEYS are given, that stands before each key: what an earlier run has left in a database is not seen then.
    4. The end of standard input is the end of this process, whatever hangs in it. So is too many hanging threads: a
       driver without a time-out is told, and not waited for.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import gc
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

from splitbrain.harness.config.credentials.masking import mask, register
from splitbrain.harness.errors import SplitbrainError
from splitbrain.harness.systems.adapters import system_at
from splitbrain.harness.systems.client_paths import client_command_of
from splitbrain.harness.systems.client_program import ClientProgramError, Mismatch, ProgramAdapter
from splitbrain.harness.systems.contract import (
    IS_SETTLED,
    Aborted,
    ClientContext,
    Node,
    Operation,
    System,
    current_client,
    operation_of,
)
from splitbrain.harness.systems.custom_faults import faults_of
from splitbrain.harness.systems.node_commands import CommandChannel
from splitbrain.harness.systems.options import register_secrets_of, with_options
from splitbrain.harness.systems.wiretap import ADDRESS, Wiretap

if TYPE_CHECKING:
    from splitbrain.harness.systems.base import Digest
    from splitbrain.nemesis.target import CustomStep

RETURN_S = 1.0
READ_BYTES = 65_536
HANGING_MAX = 300
ERROR_CHARS = 120
TOLD_MAX = 200  # different errors that are logged with their trace
ADDRESSED = re.compile(r" at 0x[0-9a-f]+")  # how Python shows an object that does not say how


class Errors:
    """What was raised, in words; the first of each kind goes to the log with its trace."""

    def __init__(self) -> None:
        self._told: set[str] = set()

    def short(self, error: BaseException) -> str:
        """Its type, and the first line of what it says."""
        said = " ".join(mask(str(error)).split())
        text = f"{type(error).__name__}: {said}" if said else type(error).__name__
        kind = re.sub(r"\d+", "#", text)
        if kind not in self._told and len(self._told) < TOLD_MAX:
            self._told.add(kind)
            sys.stderr.write(mask("".join(traceback.format_exception(error, limit=-6))))
            sys.stderr.flush()
        return text[:ERROR_CHARS]


class _ThreadState(threading.local):
    """`loop` is the main thread's event loop while this thread is in `run_blocking`."""

    loop: asyncio.AbstractEventLoop | None = None


_thread = _ThreadState()


async def call(threads: ThreadPoolExecutor, function: Callable[..., Any], *arguments: Any) -> Any:
    """Call a plain function on one of these threads, or a coroutine function on the event loop."""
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
    """Run a coroutine that waits only in `call` on this thread.

    That saves an operation two passes through the event loop, which would be half of its system calls.
    """
    _thread.loop = loop
    try:
        work.send(None)
    except StopIteration:
        pass
    except BaseException as error:  # noqa: BLE001 - such as SystemExit, which the thread pool would hide
        _exit_with(f"an operation raised {error!r}")
    finally:
        _thread.loop = None


class Client:
    """Performs operations on its own node; see the table in `contract`.

    When that node rejects an operation the client moves to the next one, and returns after `RETURN_S`: a node that was
    down must be asked again. It stays while its connection holds a lock or a lease.
    """

    def __init__(
        self,
        system: System,
        nodes: Sequence[Node],
        timeout_s: float,
        workload: str,
        settings: Mapping[str, Any],
        keys: str = "",
        *,
        returns: bool = True,
    ) -> None:
        self._keys = keys
        self._home_first = list(nodes)
        self._context = ClientContext()
        self._returns = returns
        self._left_home_s = 0.0
        self._held: set[str] = set()  # the keys for which the connection holds something
        self.threads = ThreadPoolExecutor(1)
        self.is_async = inspect.iscoroutinefunction(system.connect)
        self.turn = asyncio.Lock()  # orders the work of an async client, as the thread does for any other
        self.is_left = False  # nobody waits for what it does
        self._system = system
        self._nodes = list(nodes)
        self._timeout_s = timeout_s
        self._workload = workload
        self._settings = settings
        self._connection: Any = None
        self._is_open = False

    async def do(self, f: str, key: Any, value: Any, errors: Errors) -> dict[str, Any]:
        """One operation."""
        operation = operation_of(self._workload, f)
        deadline = self._context.deadline_s = time.monotonic() + self._timeout_s
        current_client.set(self._context)
        error = "no time was left"
        await self._return_home()
        for _ in self._nodes:
            if time.monotonic() >= deadline:
                break
            node = self._nodes[0]
            try:
                await self._open(node)
            except Exception as refusal:  # noqa: BLE001 - nothing was sent
                error = errors.short(refusal)
            else:
                if (
                    time.monotonic() >= deadline
                ):  # nobody waits any more, and what is done now would only confuse
                    break
                outcome = await self._ask(operation, key, value, errors)
                if outcome["type"] != "refused":
                    return outcome | {"node": node.name}
                error = outcome["error"]
            await self.close()
            if node == self._home_first[0]:
                self._left_home_s = time.monotonic()
            self._nodes = [*self._nodes[1:], node]
        return {"type": "fail", "error": error, "node": self._nodes[0].name}

    async def _return_home(self) -> None:
        is_away = self._nodes[0] != self._home_first[0]
        if is_away and self._returns and not self._held and time.monotonic() - self._left_home_s >= RETURN_S:
            await self.close()
            self._nodes = list(self._home_first)

    async def _open(self, node: Node) -> None:
        if not self._is_open:
            self._connection = await call(self.threads, self._system.connect, node, self._timeout_s)
            self._is_open = True

    async def _ask(self, operation: Operation, key: Any, value: Any, errors: Errors) -> dict[str, Any]:
        method = getattr(self._system, operation.method)
        try:
            arguments = operation.arguments(self._with_own_keys(key, value), self._settings)
            own_key = f"{self._keys}{'' if key is None else key}" if self._keys else key
            if not _takes(method, self._connection, own_key, *arguments):
                arguments = ()
            keys = (
                ()
                if operation.method == IS_SETTLED and not isinstance(self._system, ProgramAdapter)
                else (own_key,)
            )
            returned = await call(self.threads, method, self._connection, *keys, *arguments)
        except Mismatch:
            return {"type": "fail", "error": "mismatch"}
        except Exception as error:  # noqa: BLE001 - the table
            short = errors.short(error)
            if isinstance(error, (Aborted, *self._system.aborts)):
                return {"type": "fail", "error": short}
            if self._system.is_refusal(error):
                return {"type": "refused", "error": short}
            await self.close()
            return {"type": "fail" if operation.reads else "info", "error": short}
        if returned is False and not operation.reads:
            return {"type": "fail", "error": "mismatch"}
        if operation.holds is not None:
            (self._held.add if operation.holds else self._held.discard)(str(key))
        told = operation.told(returned, value)
        if self._keys and key is None and _is_txn(told):
            told = [[f, asked[1], had] for asked, (f, _, had) in zip(value, told, strict=True)]
        return {"type": "ok", "value": told}

    def _with_own_keys(self, key: Any, value: Any) -> Any:
        """Of a transaction, which names its keys itself."""
        if self._keys and key is None and _is_txn(value):
            return [[f, f"{self._keys}{name}", argument] for f, name, argument in value]
        return value

    @property
    def identity(self) -> int | None:
        """Of the connection's object; None where there is none."""
        return id(self._connection) if self._is_open else None

    async def close(self) -> None:
        """End the connection, if there is one; what goes wrong there is of no account."""
        if self._is_open:
            self._is_open = False
            self._held.clear()
            connection, self._connection = self._connection, None
            try:
                await call(self.threads, self._system.close, connection)
            except Exception as error:  # noqa: BLE001 - it may well be broken
                del error


def _takes(method: Callable[..., Any], connection: Any, key: Any, *arguments: Any) -> bool:
    """Whether to call it so. An operation of a user's own may have no value, and its method then need not take one."""
    if arguments != (None,):
        return True
    try:
        inspect.signature(method).bind(connection, key, None)
    except TypeError:
        return False
    except ValueError:  # some that are written in C do not tell
        return True
    return True


def _is_txn(value: Any) -> bool:
    return isinstance(value, list | tuple) and all(
        isinstance(one, list | tuple) and len(one) == 3 for one in value
    )


class Server:
    """Answers the requests; see the module."""

    def __init__(
        self, system: System, answers: TextIO, keys: str = "", program: ProgramAdapter | None = None
    ) -> None:
        self._keys = keys
        self._program = self._unchecked_program = program
        self._leads = program.leads if program and type(system).leads is System.leads else system.leads
        self._system = system
        self._loop, self._receiving = asyncio.get_running_loop(), threading.Lock()
        self._answers, self._writing = answers, threading.Lock()
        self._commands = CommandChannel.current = CommandChannel(
            lambda request: self._write(json.dumps([None, request]))
        )
        self._errors = Errors()
        self._clients: dict[str, Client] = {}
        self._looks = ThreadPoolExecutor(32)
        self._fault_threads = ThreadPoolExecutor(32)
        self._faulting: set[tuple[str, str]] = set()  # the faults and nodes with a call in flight
        self._forming = asyncio.Lock()
        self._is_formed = False
        self._tasks: set[asyncio.Task[None]] = set()
        self._closing = 0
        self._wiretap = Wiretap()
        self._looked: dict[str, dict[str, Any]] = {}  # what each node said last

    def receive(self, *lines: str | bytes) -> None:
        """Start to handle requests that were read together. Any one thread may call it."""
        with self._receiving:
            for line in lines:
                try:
                    self._dispatch(line)
                except Exception:  # noqa: BLE001 - the request times out, and later ones are still read
                    sys.stderr.write(mask(traceback.format_exc()))

    def _dispatch(self, line: str | bytes) -> None:
        number, what, *rest = json.loads(line)
        if what == "open":
            name, nodes, timeout_s, workload, settings, *returns = rest
            places = [Node(*node) for node in nodes]
            self._clients[name] = Client(
                self._program or self._system,
                places,
                timeout_s,
                workload,
                settings,
                self._keys,
                returns=all(returns),
            )
            return
        if what == "ran":
            self._commands.complete(*rest)
        elif what == "close":
            client = self._clients.pop(rest[0])
            client.is_left = True
            self._begin(self._close(client))
        elif what in ("tap", "arm", "stall", "untap", "seen", "fault"):
            self._begin(self._answer(number, getattr(self, f"_{what}")(*rest)))
        elif what in ("look", "digests", "version"):
            self._begin(self._answer(number, getattr(self, f"_{what}")(Node(*rest[0]))))
        else:
            name, *asked = rest
            client = self._clients[name]
            work = self._answer(number, self._do(client, *asked))
            if client.is_async:
                self._begin(work)
            else:
                client.threads.submit(contextvars.Context().run, run_blocking, work, self._loop)

    def _begin(self, work: Any) -> None:
        self._loop.call_soon_threadsafe(self._create_task, work)

    def _create_task(self, work: Any) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _answer(self, number: int, work: Any) -> None:
        try:
            said = await work
            line = json.dumps([number, said])
        except Exception as error:  # noqa: BLE001 - what an operation returned is no JSON, or worse
            line = json.dumps([number, {"type": "info", "error": self._errors.short(error)}])
        self._write(line)

    def _write(self, line: str) -> None:
        with self._writing:
            self._answers.write(line + "\n")
            self._answers.flush()

    async def _do(self, client: Client, f: str, key: Any, value: Any) -> Any:
        async with client.turn:
            with self._receiving:  # on a busy machine, a request and its end are read together
                if client.is_left:
                    return {"type": "info", "error": "not begun in time"}
            return await client.do(f, key, value, self._errors)

    async def _close(self, client: Client) -> None:
        self._closing += 1
        if self._closing > HANGING_MAX:
            _exit_with(
                f"{HANGING_MAX} operations are still blocked long after their timeout; give your driver the "
                "`timeout_s` of `connect`"
            )
        if client.is_async:
            async with client.turn:
                await client.close()
        else:
            await call(client.threads, run_blocking, client.close(), self._loop)
        client.threads.shutdown(wait=False)
        self._closing -= 1

    async def _look(self, node: Node) -> dict[str, Any]:
        if not self._wiretap.is_open:  # else the answer to a look would be taken for that to a client
            self._looked[node.name] = await self._look_now(node)
        return self._looked.get(node.name, {"error": "not asked yet"})

    async def _look_now(self, node: Node) -> dict[str, Any]:
        try:
            async with self._forming:
                await self._check_program(node)
                if not self._is_formed:
                    await call(self._looks, self._system.form, first_of(node))
                    self._is_formed = True
            leads = await call(self._looks, self._leads, node)
        except Exception as error:  # noqa: BLE001 - it is not ready
            return {"error": self._errors.short(error)}
        if leads is False or leads is None:
            return {"term": None}
        return {"term": leads is True or int(leads)}

    async def _check_program(self, node: Node) -> None:
        """End the run before it starts if the client program does not follow the protocol."""
        program, self._unchecked_program = self._unchecked_program, None
        if program is not None:
            try:
                await call(self._looks, program.check, node)
            except ClientProgramError as error:
                _exit_with(f"the client program failed: {error}; see docs/own-client.md")

    async def _digests(self, node: Node) -> dict[str, Any]:
        if self._wiretap.is_open:  # as for a look
            return {}
        try:
            return {"digests": _by_position(await call(self._looks, self._system.digests, node))}
        except (Exception, SystemExit) as error:  # noqa: BLE001 - it is not ready, or moved on meanwhile
            return {"error": self._errors.short(error)}

    async def _version(self, node: Node) -> dict[str, Any]:
        try:
            return {"version": mask(str(await call(self._looks, self._system.server_version, node)))}
        except (Exception, SystemExit) as error:  # noqa: BLE001 - a run needs no version
            return {"error": self._errors.short(error)}

    async def _fault(
        self, name: str, step: CustomStep, node: list[Any], arguments: dict[str, Any]
    ) -> dict[str, Any]:
        """Call one step at a time: an injection that has timed out must not take effect after its undo."""
        if (name, node[0]) in self._faulting:
            return {"error": "TimeoutError: an earlier call has not returned"}
        self._faulting.add((name, node[0]))
        try:
            method = functools.partial(faults_of(self._system)[name].bound(self._system, step), **arguments)
            return {"result": bool(await call(self._fault_threads, method, Node(*node)))}
        except (Exception, SystemExit) as error:  # noqa: BLE001 - the nemesis decides what that means
            return {"error": self._errors.short(error)}
        finally:
            self._faulting.discard((name, node[0]))

    # -- for `splitbrain verify` ----------------------------------------------------------------------------------

    async def _tap(self, address: str, port: int) -> str:
        self._wiretap.close()
        self._wiretap = Wiretap()
        await self._wiretap.open(address, port)
        return ADDRESS

    async def _arm(self) -> None:
        self._wiretap.arm()

    async def _stall(self) -> None:
        self._wiretap.arm(stalls=True)

    async def _untap(self) -> None:
        self._wiretap.close()

    async def _seen(self) -> dict[str, Any]:
        """What went through the proxy, how many operations hang, and which connections the clients have."""
        return {
            "passed": self._wiretap.passed,
            "cut": self._wiretap.cut,
            "hanging": self._closing,
            "connections": {name: client.identity for name, client in self._clients.copy().items()},
            "sockets": 0 if self._program else sockets_to(self._system.port),
        }


def _exit_with(message: str) -> NoReturn:
    """End this process; the harness reports the last line of its log."""
    sys.stderr.write(mask(message) + "\n")
    sys.stderr.flush()
    os._exit(1)


def _by_position(held: Any) -> dict[str, Digest]:
    """What a node holds, by position."""
    if not isinstance(held, Mapping):
        raise TypeError(
            f"digests returned {held!r:.40}, not a mapping from log position to state, such as {{7: state}}"
        )
    return {_position(at): digest_of(what) for at, what in held.items()}


def _position(at: Any) -> str:
    """In words.

    >>> _position(7), _position("entry 7")
    ('position 7', 'entry 7')
    """
    return at if isinstance(at, str) and not at.isdigit() else f"position {at}"


def digest_of(held: Any) -> Digest:
    """A mapping by its names, with a short digest of each value; all else as one.

    >>> digest_of({"x": [1, 2]}) == digest_of({"x": (1, 2)}) != digest_of({"x": [2, 1]})
    True
    >>> digest_of(b"state") == digest_of("state")
    False
    """
    if isinstance(held, Mapping):
        return {str(name): _short(value) for name, value in held.items()}
    return _short(held)


def _short(value: Any) -> str:
    return hashlib.blake2b(json.dumps(_plain(value)).encode(), digest_size=8).hexdigest()


def _plain(value: Any) -> Any:
    """Equal values told alike, whatever the order of a set or a mapping.

    >>> _plain({2: {"b", "a"}, "x": (1, b"y")}) == _plain({"x": [1, b"y"], 2: {"a", "b"}})
    True

    Raises:
        TypeError: its `repr` is that of any object, and has an address in memory.
    """
    if value is None or isinstance(value, (str, int, float)):
        return value
    if isinstance(value, Mapping):
        return {"mapping": _ordered([_plain(name), _plain(one)] for name, one in value.items())}
    if isinstance(value, AbstractSet):
        return {"set": _ordered(map(_plain, value))}
    if isinstance(value, (list, tuple)):
        return [_plain(one) for one in value]
    if isinstance(value, (bytes, bytearray)):
        return {"bytes": value.hex()}
    text = repr(value)
    if ADDRESSED.search(text):
        raise TypeError(
            f"digests returned a {type(value).__name__} without a __repr__, so equal ones look different; "
            "return numbers, strings, lists and mappings"
        )
    return {"repr": text}


def _ordered(plain: Iterable[Any]) -> list[Any]:
    return sorted(plain, key=json.dumps)


def sockets_to(port: int) -> int:
    """How many connections this process has to that port of anybody."""
    ours = set()
    for name in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(OSError):
            ours.add(str(name.readlink()).removeprefix("socket:[").removesuffix("]"))
    lines = [line.split() for kind in ("tcp", "tcp6") for line in _lines_of(Path("/proc/self/net") / kind)]
    return sum(
        1
        for fields in lines
        if fields[2].endswith(f":{port:04X}") and fields[3] == "01" and fields[9] in ours
    )


def _lines_of(table: Path) -> list[str]:
    try:
        return table.read_text(encoding="ascii").splitlines()[1:]
    except OSError:
        return []


def first_of(node: Node) -> Node:
    """The first node of the cluster."""
    name, address = next(iter(node.nodes.items()))
    return node._replace(name=name, address=address)


async def serve(
    system: System, answers: TextIO, keys: str = "", program: ProgramAdapter | None = None
) -> None:
    """Answer until standard input ends."""
    server, loop = Server(system, answers, keys, program), asyncio.get_running_loop()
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
    """Serve; the answers keep the real standard output, and everybody else gets standard error."""
    answers = os.fdopen(os.dup(1), "w", encoding="utf-8")
    os.dup2(2, 1)
    asyncio.run(_main(sys.argv[1], answers, *sys.argv[2:3]))


async def _main(place: str, answers: TextIO, keys: str = "") -> None:
    try:
        spec: list[Any] = json.loads(place) if place.startswith("[") else [place, {}]
        name, options, *secret_names = spec
        for option in secret_names:
            register(options[option])
        system = with_options(system_at(name), options)
        register_secrets_of(system)
        # On a virtual cluster, the times of later collections must not depend on which imports were cached.
        gc.freeze()
        gc.collect()
        command = client_command_of(system, place)
        await serve(system, answers, keys, ProgramAdapter(system, command) if command else None)
    except SplitbrainError as error:
        _exit_with(str(error))
    finally:
        sys.stderr.flush()
        os._exit(0)  # whatever still hangs


if __name__ == "__main__":
    main()
