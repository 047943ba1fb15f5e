"""The ways to run commands on a node: `nsenter`, `docker exec` or ssh. Network faults need nothing else."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol, runtime_checkable

from splitbrain.nemesis.linux.children import finish, start

ANSWER_S_MAX = 30.0
LINE_BYTES_MAX = 16 << 20


class NetworkError(RuntimeError):
    """A command on a node failed. The message names the node, the command and its error."""


class Conversation(Protocol):
    """A running program that reads and writes lines. Its methods raise `NetworkError` once it has ended."""

    async def send(self, lines: str) -> None:
        """Send some lines, of which the last lacks its line end."""

    async def read_line(self) -> str:
        """Wait a limited time for the program's next line."""

    async def close(self) -> None:
        """Close the program's input, and wait for it to exit."""


class Reach(Protocol):
    """A way to run commands on a node, with the right to change its network."""

    async def run(self, node: str, argv: Sequence[str], stdin: str = "") -> str:
        """Run a command and return its output; raise `NetworkError` if it fails."""

    async def talk(self, node: str, argv: Sequence[str]) -> Conversation:
        """Start a program on a node."""

    def namespace_of(self, node: str) -> str:
        """Return the file by which a program on any node can enter this one's network; "" if there is none."""


@runtime_checkable
class Staying(Protocol):
    """A `Reach` that keeps a process, such as a shell, running on each node. That process must be ended explicitly."""

    async def leave(self, node: str) -> None:
        """End the process on a node."""

    async def leave_all(self) -> None:
        """End the processes on all nodes."""


class CommandReach:
    """A `Reach` that adds a prefix to each command line, such as `docker exec -i NAME`."""

    def __init__(
        self,
        command: Callable[[str, Sequence[str]], Sequence[str]],
        namespace_of: Callable[[str], str] = lambda _node: "",
    ) -> None:
        self._command, self._namespace_of = command, namespace_of

    def namespace_of(self, node: str) -> str:
        return self._namespace_of(node)

    async def run(self, node: str, argv: Sequence[str], stdin: str = "") -> str:
        """Run a command and return its output; raise `NetworkError` if it fails."""
        process = await self._start(node, argv)
        try:
            out, error = await asyncio.wait_for(process.communicate(stdin.encode()), ANSWER_S_MAX)
        except TimeoutError:
            raise NetworkError(f"{' '.join(argv)} on {node} took more than {ANSWER_S_MAX:g} s") from None
        finally:
            await finish(process)
        if process.returncode:
            raise NetworkError(f"{' '.join(argv)} on {node} failed: {error.decode().strip()}")
        return out.decode()

    async def talk(self, node: str, argv: Sequence[str]) -> Conversation:
        return _ProcessConversation(await self._start(node, argv))

    async def _start(self, node: str, argv: Sequence[str]) -> asyncio.subprocess.Process:
        pipe, command = asyncio.subprocess.PIPE, self._command(node, argv)
        try:
            # Ctrl-C must reach only the harness, which still needs these processes to heal.
            return await start(
                *command, stdin=pipe, stdout=pipe, stderr=pipe, limit=LINE_BYTES_MAX, start_new_session=True
            )
        except OSError as error:
            raise NetworkError(f"{command[0]}, by which {node} is reached, did not start: {error}") from error


class _ProcessConversation:
    """A `Conversation` over the standard input and output of a subprocess."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdin, "a pipe was asked for"
        assert process.stdout, "a pipe was asked for"
        assert process.stderr, "a pipe was asked for"
        self._process = process
        self._input, self._output, self._errors = process.stdin, process.stdout, process.stderr

    async def send(self, lines: str) -> None:
        try:
            self._input.write(f"{lines}\n".encode())
            await self._input.drain()
        except ConnectionError:
            raise NetworkError("it has ended") from None

    async def read_line(self) -> str:
        try:
            async with asyncio.timeout(ANSWER_S_MAX):
                if line := await self._output.readline():
                    return line.decode(errors="replace").removesuffix("\n")
                errors = await self._errors.read(LINE_BYTES_MAX)
        except TimeoutError:
            raise NetworkError(f"it was silent for {ANSWER_S_MAX:g} s") from None
        raise NetworkError(errors.decode(errors="replace").strip() or "it has ended")

    async def close(self) -> None:
        try:
            self._input.close()
            await asyncio.wait_for(self._process.wait(), ANSWER_S_MAX)
        except TimeoutError:
            pass
        finally:
            await finish(self._process)
