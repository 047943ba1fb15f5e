"""The programs that are started on a running host: those of a container, health checks, and `Node.run`."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import signal
from collections import deque
from collections.abc import Callable
from pathlib import Path

from splitbrain.harness.systems.node_commands import OUTPUT_BYTES_MAX, CommandResult
from splitbrain.nemesis.linux.tracer.control import Command

_OUTPUTS = (".out", ".err")


class Commands:
    """The commands of one host, which its tracer runs with its other programs.

    Args:
        directory: through which they are passed.
        seen_as: its path for the host.
        wake: requests a step of the host.

    Attributes:
        requests: for the next steps, each a command and its signal, or 0 to start it.
    """

    def __init__(self, directory: Path, seen_as: Path, wake: Callable[[], None]) -> None:
        self.seen_as = seen_as
        self.requests: deque[tuple[int, int]] = deque()
        self._directory, self._wake = directory, wake
        self._numbers = itertools.count(1)
        self._exits: dict[int, asyncio.Future[int]] = {}
        self._captured: set[int] = set()
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)

    def start(self, command: Command, *outputs: str) -> tuple[int, asyncio.Future[int]]:
        """Start a command, by default with its output in the log; return its number, and its future exit code."""
        number = next(self._numbers)
        paths = (str(self.seen_as / f"{number}{suffix}") for suffix in outputs)
        (self._directory / str(number)).write_bytes(command.encode(*paths))
        self._exits[number] = asyncio.get_running_loop().create_future()
        self.requests.append((number, 0))
        self._wake()
        return number, self._exits[number]

    def send_signal(self, number: int, signal_number: int) -> None:
        """Send a signal to a command, unless it has ended."""
        if number in self._exits:
            self.requests.append((number, signal_number))
            self._wake()

    async def run(self, command: Command) -> CommandResult:
        """Run a command to its end. It is killed if it writes too much, or the caller is cancelled."""
        number, exit_code = self.start(command, *_OUTPUTS)
        self._captured.add(number)
        try:
            code = await asyncio.shield(exit_code)
            return CommandResult.of(code, *(_read(file) for file in self._outputs_of(number)))
        finally:
            self._captured.discard(number)
            self.send_signal(number, signal.SIGKILL)
            for file in self._outputs_of(number):
                file.unlink(missing_ok=True)

    def _outputs_of(self, number: int) -> list[Path]:
        return [self._directory / f"{number}{suffix}" for suffix in _OUTPUTS]

    def after_step(self, ended: int, status: int) -> None:
        """Take the command that the tracer reports as ended, if any, and limit the output of the others."""
        if ended:
            self._finish(ended, os.waitstatus_to_exitcode(status))
        for number in sorted(self._captured):
            with contextlib.suppress(OSError):
                if any(file.stat().st_size > OUTPUT_BYTES_MAX for file in self._outputs_of(number)):
                    self._captured.remove(number)
                    self.send_signal(number, signal.SIGKILL)

    def _finish(self, number: int, code: int) -> None:
        (self._directory / str(number)).unlink(missing_ok=True)
        if not (exit_code := self._exits.pop(number)).done():
            exit_code.set_result(code)

    def abandon(self) -> None:
        """Report all commands as killed, since their host was."""
        self.requests.clear()
        for number in list(self._exits):
            self._finish(number, -signal.SIGKILL)


def _read(file: Path) -> bytes:
    with contextlib.suppress(OSError), file.open("rb") as output:
        return output.read(OUTPUT_BYTES_MAX + 1)
    return b""
