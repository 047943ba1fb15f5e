"""The harness's end of the *helpers*: the programs on each node that inject and probe network faults.

    tc       one `tc -batch`, which writes the node's tree (`nemesis.linux.trees`)
    queue    the daemon of its packet queue (`nemesis.linux.nfqueue`)
    prober   measures round trips to other nodes (`nemesis.linux.prober`)

Each machine has one `fork_server`, which starts them. Nodes whose networks can be entered from each other share it.

1. A helper starts with its first request. It responds to each request with one line, and has one in flight at a time.
2. If a caller is cancelled, the next request waits for the abandoned response. This is common: a short fault ends
   before its probes do, and the next fault follows soon.
3. A helper's end is never missed: the next request fails, and only the one after that starts a new helper.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
from collections.abc import Awaitable, Callable
from typing import Literal

from splitbrain.nemesis.linux import reach
from splitbrain.nemesis.linux.reach import Conversation, NetworkError, Reach

Program = Literal["tc", "queue", "prober"]

SERVER = "splitbrain.nemesis.linux.fork_server"
BEAT_S = 5.0
_NAMES = {"tc": "tc", "queue": "the packet queue", "prober": "the prober"}


class _Helper:
    """One process on a node.

    Attributes:
        end: why it has ended, or "" if it has exited with the code 0.
    """

    def __init__(self, send: Callable[[str, str], None]) -> None:
        self.send = send  # takes the verb and the text of a request to the fork server
        self.end: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._response: asyncio.Future[str] | None = None
        self._lock = asyncio.Lock()

    def receive(self, line: str) -> None:
        if self._response is not None and not self._response.done():
            self._response.set_result(line)

    async def ask(self, lines: str) -> str:
        async with self._lock:
            if self._response is not None:
                await self._wait_for(self._response)
            self._response = asyncio.get_running_loop().create_future()
            for line in lines.split("\n"):
                self.send("line", line)
            return await self._wait_for(self._response)

    async def _wait_for(self, response: asyncio.Future[str]) -> str:
        # Unlike a plain await, this does not pass our cancellation on.
        await asyncio.wait(
            [response, self.end], timeout=reach.ANSWER_S_MAX, return_when=asyncio.FIRST_COMPLETED
        )
        if response.done():
            return response.result()
        if self.end.done():
            raise NetworkError(self.end.result() or "it has ended")
        raise NetworkError(f"it was silent for {reach.ANSWER_S_MAX:g} s")


class _Server:
    """The connection to one fork server, which `connect` starts."""

    def __init__(self, connect: Callable[[], Awaitable[Conversation]]) -> None:
        self.has_ended = False
        self._helpers: dict[str, _Helper] = {}  # by number
        self._numbers = map(str, itertools.count(1))
        self._requests: asyncio.Queue[str] = asyncio.Queue()
        self._task = asyncio.create_task(self._converse(connect))

    def start(self, program: Program, node: str, namespace: str) -> _Helper:
        number = next(self._numbers)
        helper = self._helpers[number] = _Helper(functools.partial(self._request, number))
        helper.send("start", f"{program} {node} {namespace}".strip())
        return helper

    async def close(self) -> None:
        """End the server, which first ends its helpers."""
        if not self.has_ended:
            self._task.cancel()
        await asyncio.wait([self._task])
        self._end("it was ended")  # in case the task never began

    def _request(self, number: str, verb: str, text: str) -> None:
        self._requests.put_nowait(f"{verb} {number} {text}")

    async def _converse(self, connect: Callable[[], Awaitable[Conversation]]) -> None:
        async with contextlib.AsyncExitStack() as stack:
            try:
                conversation = await connect()
                stack.push_async_callback(conversation.close)
                stack.callback(asyncio.create_task(self._send_requests(conversation)).cancel)
                while True:
                    self._receive(await conversation.read_line())
            except NetworkError as error:
                self._end(f"{SERVER}: {error}")
            finally:
                self._end("it was ended")

    async def _send_requests(self, conversation: Conversation) -> None:
        with contextlib.suppress(NetworkError):  # the reader finds the reason
            while True:
                lines = []  # none make a heartbeat
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(BEAT_S):
                        lines.append(await self._requests.get())
                while not self._requests.empty():
                    lines.append(self._requests.get_nowait())
                await conversation.send("\n".join(lines))

    def _receive(self, line: str) -> None:
        match line.split(" ", 2):
            case [""]:
                pass
            case ["line", number, text]:
                self._helpers[number].receive(text)
            case ["exit", number, text]:
                code, _, errors = text.partition(" ")
                why = "" if code == "0" else errors or _describe(int(code))
                self._helpers.pop(number).end.set_result(why)
            case _:
                raise NetworkError(f"it printed {line[:200]!r}")

    def _end(self, why: str) -> None:
        self.has_ended = True
        while self._helpers:
            self._helpers.popitem()[1].end.set_result(why)


def _describe(code: int) -> str:
    return f"it was killed by signal {-code}" if code < 0 else f"it has ended with exit code {code}"


class Helpers:
    """The helpers of all nodes. `python` is the interpreter on their machines."""

    def __init__(self, way: Reach, python: str) -> None:
        self._reach, self._python = way, python
        self._servers: dict[str | None, _Server] = {}  # by node; None for the one that nodes share
        self._running: dict[tuple[str, Program], _Helper] = {}

    def has(self, node: str, program: Program) -> bool:
        """Whether a helper was started, and is not known to have ended."""
        return (node, program) in self._running

    async def ask(self, node: str, program: Program, lines: str) -> str:
        """Send a request to a helper, and return its response; raise `NetworkError` if there is none."""
        if not self.has(node, program):
            self._running[node, program] = self._start(node, program)
        helper = self._running[node, program]
        try:
            return await helper.ask(lines)
        except NetworkError as error:
            helper.send("kill", "")  # a late response would be mistaken for the next one
            if self._running.get((node, program)) is helper:
                del self._running[node, program]
            raise NetworkError(f"{_NAMES[program]} of {node} has failed: {error}") from None

    def _start(self, node: str, program: Program) -> _Helper:
        namespace = self._reach.namespace_of(node)
        machine = None if namespace else node
        if machine not in self._servers or self._servers[machine].has_ended:
            argv = [self._python, "-m", SERVER]
            self._servers[machine] = _Server(functools.partial(self._reach.talk, node, argv))
        return self._servers[machine].start(program, node, namespace)

    async def end(self, node: str, program: Program) -> bool:
        """End a helper. Return whether it was running, and has cleaned up."""
        helper = self._running.pop((node, program), None)
        if helper is None:
            return False
        helper.send("kill" if program == "prober" else "close", "")  # a probe in flight is of no more use
        await asyncio.wait([helper.end], timeout=reach.ANSWER_S_MAX)
        if not helper.end.done():
            helper.send("kill", "")
            return False
        return not helper.end.result()

    async def leave(self, node: str) -> None:
        """End a node's helpers, and its server if it has one of its own."""
        await asyncio.gather(
            *(self.end(node, program) for name, program in list(self._running) if name == node)
        )
        if node in self._servers:
            await self._servers.pop(node).close()

    async def leave_all(self) -> None:
        """End all helpers and servers."""
        servers, self._servers, self._running = self._servers, {}, {}
        await asyncio.gather(*(server.close() for server in servers.values()))
