"""The harness's side of the clients' process, in which a user's adapter runs.

`harness.systems.serving` is the other side, and defines the protocol: one JSON line for each request and response.

The process is started in the nodes' network at the first request, and exits when its standard input closes. If it exits
earlier, the run ends with the last line of its log, because no outcome could be trusted any more.

Polls of one kind for one node are coalesced, so that they do not pile up on a node that does not respond.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
from collections.abc import Mapping
from typing import Any

from splitbrain.harness.clusters.base import RefusedError
from splitbrain.harness.clusters.real.machines import Machines, PipedProcess
from splitbrain.harness.config.credentials.masking import read_tail
from splitbrain.harness.errors import SetupError
from splitbrain.harness.systems.base import Digests
from splitbrain.harness.systems.node_commands import CommandResult

UNANSWERED = ("open", "close", "ran")  # the requests that get no response
VERSION_CHARS = 200
TAIL_BYTES = 4096
DIGESTS_TIMEOUT_S = 5.0


class Clients:
    """The clients' process of the cluster on these machines."""

    def __init__(self, machines: Machines) -> None:
        self._machines, self._service, self._addresses = machines, machines.service, machines.addresses
        self._log = machines.log_file("clients")
        self._process: PipedProcess | None = None
        self._reader: asyncio.Task[None] | None = None
        self._starting = asyncio.Lock()
        self._numbers = itertools.count()
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._polls: dict[tuple[str, str], asyncio.Task[Any]] = {}
        self._commands: set[asyncio.Task[None]] = set()
        self.errors: dict[str, str] = {}  # for each node, the adapter's error in the last status poll

    async def ask(self, *request_fields: Any) -> Any:
        """Send a request and return its response, if it has one; raise `SetupError` if the process has exited."""
        async with self._starting:
            if self._process is None:
                await self._start()
        process = self._process
        assert process is not None, "it was started"
        assert process.stdin is not None, "a pipe was asked for"
        if process.returncode is not None or process.stdin.is_closing():
            raise self._exit_error()
        number = next(self._numbers)
        line = json.dumps([number, *request_fields]).encode() + b"\n"
        if request_fields[0] in UNANSWERED:
            process.stdin.write(line)
            return None
        answer = self._waiting[number] = asyncio.get_running_loop().create_future()
        process.stdin.write(line)
        try:
            return await answer
        finally:
            self._waiting.pop(number, None)

    async def look(self, node: str) -> dict[str, Any] | None:
        """Poll a node with the adapter's `leads`; return None if it is not ready or does not respond in time."""
        response = await self._poll("look", node, self._service.status_timeout_s)
        self.errors[node] = response.get("error", "")
        return None if self.errors[node] else response

    async def digests(self, node: str) -> Digests | str:
        """Return the digests of a node's data, or the adapter's error message."""
        response = await self._poll("digests", node, DIGESTS_TIMEOUT_S)
        digests: Digests = response.get("digests", {})
        return response.get("error") or digests

    async def server_version(self) -> str:
        """Return the versions that the nodes report, each once; "" if the system has none."""
        if not self._service.reports_version:
            return self._service.program_digests()[:VERSION_CHARS]
        answers = await asyncio.gather(
            *(self._poll("version", node, DIGESTS_TIMEOUT_S) for node in self._addresses())
        )
        versions = dict.fromkeys(answer["version"] for answer in answers if "version" in answer)
        return (", ".join(versions) if versions else f"unknown ({answers[0].get('error')})")[:VERSION_CHARS]

    async def version(self, node: str) -> str | None:
        """Return the version that a node reports; None if it does not answer."""
        version: str | None = (await self._poll("version", node, DIGESTS_TIMEOUT_S)).get("version")
        return version and version[:VERSION_CHARS]

    async def fault(self, name: str, step: str, node: str, arguments: Mapping[str, Any]) -> bool:
        """Call a method of a user-defined fault; raise `RefusedError` if it raises or times out."""
        timeout_s = self._service.faults[name].timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                answer = await self.ask("fault", name, step, self.node(node), arguments)
        except TimeoutError:
            raise RefusedError(f"TimeoutError: it did not return within {timeout_s:g} s") from None
        if "error" in answer:
            raise RefusedError(answer["error"])
        return bool(answer["result"])

    async def _poll(self, kind: str, node: str, timeout_s: float) -> dict[str, Any]:
        """Send a poll for a node, or wait for the same poll if it is still in flight."""
        key = (kind, node)
        task = self._polls.get(key)
        if task is None:
            task = self._polls[key] = asyncio.create_task(self.ask(kind, self.node(node)))
            task.add_done_callback(lambda _: self._polls.pop(key, None))
        done, _ = await asyncio.wait([task], timeout=timeout_s)
        if not done:
            return {"error": f"no answer within {timeout_s:g} s"}
        response: dict[str, Any] = task.result()
        return response

    def node(self, name: str) -> list[Any]:
        """Return the fields of a `Node` for a request, without a data directory."""
        addresses = self._addresses()
        return [name, addresses[name], "", addresses]

    async def _start(self) -> None:
        self._process = await self._machines.start_clients(self._service.serving_argv())
        self._reader = asyncio.create_task(self._read(self._process))

    async def _read(self, process: PipedProcess) -> None:
        assert process.stdout is not None, "a pipe was asked for"
        async for line in process.stdout:
            number, payload = json.loads(line)
            if number is None:
                self._commands.add(command := asyncio.create_task(self._run_command(*payload)))
                command.add_done_callback(self._commands.discard)
            future = self._waiting.get(number)
            if future is not None and not future.done():
                future.set_result(payload)
        await process.wait()
        for future in list(self._waiting.values()):
            if not future.done():
                future.set_exception(self._exit_error())

    async def _run_command(self, number: int, node: str, argv: list[str], timeout_s: float) -> None:
        result = CommandResult(failure="the node is down or paused")
        try:
            async with asyncio.timeout(timeout_s):
                if self._machines.nodes[node].can_respond:
                    result = await self._machines.run_command(node, argv, timeout_s)
        except TimeoutError:
            result = CommandResult(failure=f"it did not end within {timeout_s:g} s")
        except Exception as error:  # noqa: BLE001 - of any transport; the adapter gets it
            result = CommandResult(failure=f"{type(error).__name__}: {error}")
        with contextlib.suppress(SetupError):  # the next request reports the end of the process
            await self.ask("ran", number, *result)

    def _exit_error(self) -> SetupError:
        words = list(filter(str.strip, read_tail(self._log, TAIL_BYTES)))[-1:]
        return SetupError(
            f"the client process exited, last output: {words[0] if words else 'nothing'}; see {self._log}"
        )

    async def close(self) -> None:
        """Cancel all requests, kill the process, and wait for its exit."""
        for task in [*self._commands, *self._polls.values(), *([self._reader] if self._reader else [])]:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        self.kill()
        if self._process is not None:
            await self._process.wait()

    def kill(self) -> None:
        """Kill the process; this needs no event loop."""
        if self._process is not None and self._process.returncode is None:
            self._machines.kill_clients(self._process)


class ClientsTransport:
    """Passes the requests of one client to the clients' process; see `harness.systems.transport`."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    async def request(self, node: str, request: Any, timeout_s: float | None = None) -> Any:
        """Return the response. The caller enforces the timeout."""
        del node, timeout_s
        kind, *rest = request
        if kind == "open":
            rest[1] = [self._clients.node(name) for name in rest[1]]
        return await self._clients.ask(kind, *rest)

    async def close(self) -> None:
        """Do nothing: the process is shared by all clients."""

    def drop(self) -> None:
        """Do nothing, like `close`."""
