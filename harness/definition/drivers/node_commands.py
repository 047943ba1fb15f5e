"""Passes the commands of `Node.run` from the clients' process to the harness, which alone can reach into a node.

An adapter calls `Node.run` to run a program on a node. The adapter lives in a separate process, the *clients' process*
(`harness.definition.drivers.serving`), so the command travels to the harness over that process's standard output.

On `compose`, a program that times out is left running. On `virtual`, it shares the node's files, clock and network, but
does not see its processes, and disk faults do not apply to it.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple

if TYPE_CHECKING:
    from concurrent.futures import Future

TIMEOUT_S_MAX = 600.0
OUTPUT_BYTES_MAX = 1 << 20
RESPONSE_GRACE_S = 30.0  # how long to wait for the harness's response, beyond the command's own timeout


class CommandFailed(RuntimeError):
    """A command of `Node.run` did not start, exited with an error, or timed out."""


class CommandResult(NamedTuple):
    """The standard output of a command; or why it failed, with its standard error."""

    output: str = ""
    failure: str = ""

    @classmethod
    def of(cls, code: int, output: bytes, errors: bytes) -> CommandResult:
        """Describe a command that has ended, or was ended because it wrote too much."""
        if max(len(output), len(errors)) > OUTPUT_BYTES_MAX:
            return cls(failure=f"it wrote more than {OUTPUT_BYTES_MAX} bytes")
        if code:
            return cls(failure=f"exit code {code}: {(errors or output).decode(errors='replace').strip()}")
        return cls(output.decode(errors="replace"))


class CommandChannel:
    """The end of the channel in the clients' process; `current` is that process's only instance.

    `send` writes a request to the harness. The thread that reads from the harness calls `complete` with the result.
    """

    current: ClassVar[CommandChannel | None] = None

    def __init__(self, send: Callable[[list[Any]], None]) -> None:
        self._send = send
        self._numbers = itertools.count()
        self._waiting: dict[int, Future[CommandResult]] = {}

    def run(self, node: str, argv: Sequence[str], timeout_s: float) -> str:
        """Block until the command has ended, and return its output."""
        from concurrent.futures import Future  # noqa: PLC0415 - it would delay the start of embedded nodes

        if not argv or not 0 < timeout_s <= TIMEOUT_S_MAX:
            raise ValueError(f"node.run needs a program, and a timeout_s above 0 and up to {TIMEOUT_S_MAX:g}")
        number = next(self._numbers)
        future = self._waiting[number] = Future()
        try:
            self._send([number, node, argv, timeout_s])
            result = future.result(timeout_s + RESPONSE_GRACE_S)
        finally:
            del self._waiting[number]
        if result.failure:
            raise CommandFailed(f"{argv[0]} on {node}: {result.failure}")
        return result.output

    def complete(self, number: int, output: str, failure: str) -> None:
        """Deliver the result of a command."""
        if (future := self._waiting.get(number)) is not None:
            future.set_result(CommandResult(output, failure))
