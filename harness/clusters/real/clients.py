"""Starts and talks to the *clients' process*: the subprocess in which a user's adapter runs, in the nodes' network.

That process runs `harness.definition.drivers.serving`, which defines the protocol. Each message is one line of JSON:

    harness -> process    [ID, KIND, ARGUMENT...]                    a request
    process -> harness    [ID, RESPONSE]                             its response; these come in any order
    process -> harness    [null, [COMMAND_ID, NODE, ARGV, SECONDS]]  the adapter wants a command run on a node

If the adapter has secret options, a first line gives their values, as a JSON object.

Only the harness can run a command on a node. It sends the result back as a request of the kind `COMMAND_RESULT`.

The process is started at the first request, and exits when its standard input closes. If it exits earlier, the run ends
with the last line of its log, because no outcome could be trusted any more.

Polls of one kind for one node are coalesced, so that they do not pile up on a node that does not respond.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import json
import math
from collections.abc import Mapping
from typing import Any

from splitbrain.harness.clusters.base import RefusedError
from splitbrain.harness.clusters.real.host.process import crash_signal, describe_exit
from splitbrain.harness.clusters.real.machines import Input, Machines, PipedProcess
from splitbrain.harness.definition.config.credentials.masking import mask, mask_truncated, read_tail
from splitbrain.harness.definition.drivers.adapter_client import HAS_SETTLE_TIME
from splitbrain.harness.definition.drivers.base import Digests
from splitbrain.harness.definition.drivers.node_commands import CommandResult
from splitbrain.harness.definition.drivers.serving import ERROR_CHARS
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.errors import SetupError

# Some kinds of request, as the protocol spells them.
NODE_STATUS, OPEN_CLIENT, CLOSE_CLIENT, COMMAND_RESULT = "look", "open", "close", "ran"
KINDS_WITHOUT_RESPONSE = (OPEN_CLIENT, CLOSE_CLIENT, COMMAND_RESULT)

VERSION_CHARS = 200  # a longer version is truncated
TAIL_BYTES = 4096  # how much of the log's end is read to find its last line
CPU_SAMPLE_INTERVAL_S = 1.0
POLL_TIMEOUT_S = 5.0  # for a poll of a node's digests or version


def _masked(response: Any) -> Any:
    """Mask the messages in a response. The clients' process knows the adapter's secrets, but not the deployment's."""
    if isinstance(response, dict) and not response.keys().isdisjoint(("error", "version", "refusals")):
        refusals = response.get("refusals", {})
        for holder, field in (
            (response, "error"),
            (response, "version"),
            *((refusals, one) for one in refusals),
        ):
            if isinstance(text := holder.get(field), str):
                holder[field] = mask_truncated(text) if len(text) >= ERROR_CHARS else mask(text)
    return response


class Clients:
    """The clients' process of the cluster on these machines."""

    def __init__(self, machines: Machines) -> None:
        self._machines, self._service = machines, machines.service
        self._addresses = machines.addresses  # a method, which returns the nodes' current addresses
        self._log = machines.log_file("clients")
        self._process: PipedProcess | None = None
        self._reader: asyncio.Task[None] | None = None
        self._start_lock = asyncio.Lock()
        self._is_on_virtual_time = machines.plan.config.cluster_kind.has_virtual_time
        self._unsent: list[bytes] = []
        self._request_ids = itertools.count()
        self._pending_responses: dict[int, asyncio.Future[Any]] = {}  # by request ID
        self._polls: dict[tuple[str, str], asyncio.Task[Any]] = {}  # in flight, by kind and node
        # Commands that run on nodes for the adapter, or sample the CPU time.
        self._commands: set[asyncio.Task[None]] = set()
        # The first and the latest: the clock, and the CPU time.
        self._cpu_samples: list[tuple[float, float]] = []
        self._cpu_due_s = 0.0
        self.errors: dict[str, str] = {}  # for each node, the adapter's error in the last status poll

    @property
    def pid(self) -> int | None:
        """The ID of the process; None until it has been started."""
        return None if self._process is None else self._process.pid

    async def ask(self, kind: str, *arguments: Any) -> Any:
        """Send a request and return its response, if it has one; raise `SetupError` if the process has exited."""
        if self._reader is None:
            async with self._start_lock:
                if self._process is None:
                    await self._start()
        process = self._process
        assert process is not None, "it was started"
        assert process.stdin is not None, "a pipe was asked for"
        if process.returncode is not None or process.stdin.is_closing():
            raise self._exit_error()
        if kind == OPEN_CLIENT and self._has_settle_time:
            client, nodes, timeout_s, workload, settings, *optional = arguments
            arguments = (client, nodes, timeout_s, workload, {**settings, HAS_SETTLE_TIME: True}, *optional)
        request_id = next(self._request_ids)
        line = json.dumps([request_id, kind, *arguments]).encode() + b"\n"
        if kind in KINDS_WITHOUT_RESPONSE:
            self._send(process.stdin, line)
            return None
        response = self._pending_responses[request_id] = asyncio.get_running_loop().create_future()
        self._send(process.stdin, line)
        try:
            return await response
        finally:
            self._pending_responses.pop(request_id, None)

    def _send(self, pipe: Input, line: bytes) -> None:
        """Send a request. On real time, those of one pass of the event loop are written together."""
        if self._is_on_virtual_time:
            pipe.write(line)
            return
        if not self._unsent:
            asyncio.get_running_loop().call_soon(self._flush, pipe)
        self._unsent.append(line)

    def _flush(self, pipe: Input) -> None:
        data, self._unsent = b"".join(self._unsent), []
        if not pipe.is_closing():
            pipe.write(data)

    @functools.cached_property
    def _has_settle_time(self) -> bool:
        """Whether the user has given one, or an application has one by default, as it does without a model."""
        plan = self._machines.plan
        return bool(plan.config.settle_s or (plan.is_application and resolve(plan.config).model is None))

    async def status(self, node: str) -> dict[str, Any] | None:
        """Return `{"term": T}` if the adapter says that a node leads, and `{"term": None}` if it follows.

        Return None if the node is not ready or does not respond in time; `errors` then has the reason.
        """
        response = await self._poll(NODE_STATUS, node, self._service.status_timeout_s)
        self.errors[node] = response.get("error", "")
        return None if self.errors[node] else response

    def cpu_share(self) -> float:
        """Return the CPU time per second of the process and its children since the first call, as last sampled."""
        if (now_s := asyncio.get_running_loop().time()) >= self._cpu_due_s:
            self._cpu_due_s = math.inf
            sampling = asyncio.create_task(self._sample_cpu(now_s + CPU_SAMPLE_INTERVAL_S))
            self._commands.add(sampling)
            sampling.add_done_callback(self._commands.discard)
        if len(self._cpu_samples) < 2:
            return 0.0
        (first_s, first_cpu_s), (last_s, last_cpu_s) = self._cpu_samples
        return (last_cpu_s - first_cpu_s) / max(last_s - first_s, CPU_SAMPLE_INTERVAL_S)

    async def _sample_cpu(self, next_s: float) -> None:
        with contextlib.suppress(SetupError):  # the process has exited, which the next request will report
            self._cpu_samples[1:] = [tuple(await self.ask("cpu"))]
            self._cpu_due_s = next_s

    async def digests(self, node: str) -> Digests | str:
        """Return the hashes of a node's data, by which replicas are compared, or the adapter's error message."""
        response = await self._poll("digests", node, POLL_TIMEOUT_S)
        digests: Digests = response.get("digests", {})
        return response.get("error") or digests

    async def server_version(self) -> str:
        """Return the distinct versions that the nodes report; if the adapter cannot ask, digests of their programs."""
        if not self._service.reports_version:
            return self._service.program_digests()[:VERSION_CHARS]
        responses = await asyncio.gather(
            *(self._poll("version", node, POLL_TIMEOUT_S) for node in self._addresses())
        )
        versions = dict.fromkeys(response["version"] for response in responses if "version" in response)
        return (", ".join(versions) if versions else f"unknown ({responses[0].get('error')})")[:VERSION_CHARS]

    async def version(self, node: str) -> str | None:
        """Return the version that a node reports; None if it does not answer."""
        version: str | None = (await self._poll("version", node, POLL_TIMEOUT_S)).get("version")
        return version[:VERSION_CHARS] if version else version

    async def voters(self, node: str) -> list[str] | str:
        """Return the voters according to a node, or the adapter's error message."""
        response = await self._poll("voters", node, POLL_TIMEOUT_S)
        return response.get("error") or list(response["voters"])

    async def fault(self, name: str, step: str, node: str, arguments: Mapping[str, Any]) -> bool:
        """Call a method of a user-defined fault; raise `RefusedError` if it raises or times out."""
        timeout_s = self._service.faults[name].timeout_s
        try:
            async with asyncio.timeout(timeout_s):
                response = await self.ask("fault", name, step, self.node(node), arguments)
        except TimeoutError:
            raise RefusedError(f"TimeoutError: it did not return within {timeout_s:g} s") from None
        if "error" in response:
            raise RefusedError(response["error"])
        return bool(response["result"])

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
        """Encode the adapter's `Node` for a request: [name, address, data directory (left empty), all addresses]."""
        addresses = self._addresses()
        return [name, addresses[name], "", addresses]

    async def _start(self) -> None:
        self._process = await self._machines.start_clients(self._service.serving_argv())
        if self._service.secrets:
            assert self._process.stdin is not None, "a pipe was asked for"
            self._process.stdin.write(json.dumps(self._service.secrets).encode() + b"\n")
        self._reader = asyncio.create_task(self._read_messages(self._process))

    async def _read_messages(self, process: PipedProcess) -> None:
        """Dispatch the process's messages until it exits, and then fail the requests that still await a response."""
        assert process.stdout is not None, "a pipe was asked for"
        async for line in process.stdout:
            request_id, payload = json.loads(line.decode())
            is_command_request = request_id is None
            if is_command_request:
                command = asyncio.create_task(self._run_command(*payload))
                self._commands.add(command)
                command.add_done_callback(self._commands.discard)
                continue
            future = self._pending_responses.get(request_id)
            if future is not None and not future.done():
                future.set_result(_masked(payload))
        await process.wait()
        for future in list(self._pending_responses.values()):
            if not future.done():
                future.set_exception(self._exit_error())

    async def _run_command(self, command_id: int, node: str, argv: list[str], timeout_s: float) -> None:
        """Run a command on a node for the adapter's `Node.run`, and send the result to the clients' process."""
        result = CommandResult(failure="the node is down or paused")
        try:
            async with asyncio.timeout(timeout_s):
                if self._machines.nodes[node].can_respond:
                    result = await self._machines.run_command(node, argv, timeout_s)
        except TimeoutError:
            result = CommandResult(failure=f"it did not end within {timeout_s:g} s")
        except Exception as error:  # noqa: BLE001 - each cluster has its own errors; all go to the adapter
            result = CommandResult(failure=f"{type(error).__name__}: {error}")
        with contextlib.suppress(SetupError):  # the process has exited, which the next request will report
            await self.ask(COMMAND_RESULT, command_id, *result)

    def _exit_error(self) -> SetupError:
        lines = [line for line in read_tail(self._log, TAIL_BYTES) if line.strip()]
        last_line = lines[-1] if lines else "nothing"
        status = describe_exit(self._process.returncode if self._process else None) or "no status yet"
        if name := crash_signal(status):  # its last line would be about some earlier error
            return SetupError(
                f"the client process crashed with {name}, as only native code can; check the adapter's driver"
            )
        return SetupError(f"the client process exited ({status}), last output: {last_line}; see {self._log}")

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
    """Passes the requests of one client to the clients' process; see `harness.definition.drivers.transport`."""

    def __init__(self, clients: Clients) -> None:
        self._clients = clients

    async def request(self, node: str, request: Any, timeout_s: float | None = None) -> Any:
        """Return the response. The caller enforces the timeout."""
        del node, timeout_s
        kind, *arguments = request
        if kind == OPEN_CLIENT:  # the caller knows only the nodes' names, but the adapter needs addresses too
            client, node_names, *settings = arguments
            arguments = [client, [self._clients.node(name) for name in node_names], *settings]
        return await self._clients.ask(kind, *arguments)

    async def close(self) -> None:
        """Do nothing: the process is shared by all clients."""

    def drop(self) -> None:
        """Do nothing, like `close`."""
