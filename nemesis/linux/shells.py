"""Runs commands on a node through a persistent shell, so that no command has to enter the node again.

That saves two process starts with nsenter, and half a second with `docker exec`.

1. Each node runs one command at a time, in a subshell or child process, so a command cannot affect the persistent
   shell. Its input is passed inline, and further reads get end of file.
2. A random marker line ends a command's output on both streams. After a timeout the shell is killed.
3. A shell keeps its node's namespace alive, so `leave` must end it when the node gets a new namespace.
"""

from __future__ import annotations

import asyncio
import shlex
import signal
import uuid
from collections.abc import Callable, Sequence

from splitbrain.nemesis.linux import reach, tree
from splitbrain.nemesis.linux.reach import CommandReach, NetworkError


class ShellReach(CommandReach):
    """A way to run commands on nodes that keeps one shell running on each node."""

    def __init__(
        self,
        command: Callable[[str, Sequence[str]], Sequence[str]],
        namespace_of: Callable[[str], str] = lambda _node: "",
    ) -> None:
        super().__init__(command, namespace_of)
        self._shells: dict[str, asyncio.subprocess.Process] = {}
        self._locks: dict[str, asyncio.Lock] = {}
        self._marker = f"end-{uuid.uuid4().hex}"

    async def run(self, node: str, argv: Sequence[str], stdin: str = "") -> str:
        """Run a command and return its output; raise `NetworkError` if it fails."""
        async with self._locks.setdefault(node, asyncio.Lock()):
            try:
                async with asyncio.timeout(reach.ANSWER_S_MAX):
                    code, out, stderr = await self._execute(node, argv, stdin)
            except TimeoutError:
                await self._end_shell(node)
                raise NetworkError(
                    f"{' '.join(argv)} on {node} took more than {reach.ANSWER_S_MAX:g} s"
                ) from None
            except (OSError, asyncio.IncompleteReadError) as error:
                await self._end_shell(node)
                raise NetworkError(f"the shell on {node} has ended: {error}") from None
            except BaseException:
                # After a cancellation, the rest of the output would be mistaken for the next command's.
                self._kill(node)
                raise
        if code:
            raise NetworkError(f"{' '.join(argv)} on {node} failed: {stderr}")
        return out

    async def _execute(self, node: str, argv: Sequence[str], stdin: str) -> tuple[int, str, str]:
        """Send a command to the node's shell, and return its exit code, output and error output."""
        shell = self._shells.get(node)
        if shell is None or shell.returncode is not None:
            shell = self._shells[node] = await self._start(node, ["sh"])
        assert shell.stdin, "a pipe was asked for"
        assert shell.stdout, "a pipe was asked for"
        assert shell.stderr, "a pipe was asked for"
        # For a bare `sh`, `stdin` is a script, and a subshell saves starting another `sh`.
        is_script = list(argv) == ["sh"]
        command = (
            f"(\n{stdin}\n) </dev/null" if is_script else f"{shlex.join(argv)} {self._stdin_redirect(stdin)}"
        )
        # After the command, print the marker and the exit code on stdout, and the marker on stderr.
        trailer = (
            f"code=$?; printf '\\n%s %s\\n' {self._marker} $code; printf '\\n%s\\n' {self._marker} >&2\n"
        )
        shell.stdin.write(f"{command}\n{trailer}".encode())
        await shell.stdin.drain()
        end_of_output = f"\n{self._marker}".encode()
        out = await shell.stdout.readuntil(end_of_output)
        code = int(await shell.stdout.readline())
        error = await shell.stderr.readuntil(end_of_output)
        await shell.stderr.readline()
        return (
            code,
            out.removesuffix(end_of_output).decode(),
            error.removesuffix(end_of_output).decode().strip(),
        )

    def _stdin_redirect(self, stdin: str) -> str:
        """Return the redirection that feeds `stdin` to a command, as a here-document."""
        if not stdin:
            return "</dev/null"
        line_end = "" if stdin.endswith(chr(10)) else chr(10)  # the marker needs a line of its own
        return f"<<'{self._marker}'\n{stdin}{line_end}{self._marker}"

    async def leave(self, node: str) -> None:
        """End a node's shell. The next command starts a new one, in the node's current namespace."""
        async with self._locks.setdefault(node, asyncio.Lock()):
            await self._end_shell(node)

    async def leave_all(self) -> None:
        """End the shells of all nodes."""
        for node in list(self._shells):
            await self.leave(node)

    def _kill(self, node: str) -> None:
        shell = self._shells.pop(node, None)
        if shell is not None and shell.returncode is None:
            tree.send(shell.pid, signal.SIGKILL)

    async def _end_shell(self, node: str) -> None:
        shell = self._shells.get(node)
        self._kill(node)
        if shell is not None:
            await shell.communicate()
