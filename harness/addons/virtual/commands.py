"""The programs that are started on a running host: those of a container, health checks, and `Node.run`.

A host is a simulated machine whose processes run under a tracer, in steps (see `host`). Each command gets a number, and
is written to a file of that name. The host passes the number to the tracer with its next step, and the tracer starts
the command. The reply to a later step reports the exit.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import signal
from collections import deque
from collections.abc import Callable
from pathlib import Path

from splitbrain.harness.definition.drivers.node_commands import OUTPUT_BYTES_MAX, CommandResult
from splitbrain.nemesis.linux.tracer.control import Command

START = 0  # in a request, in place of a signal: start the command
# The suffixes of the files that capture standard output and standard error.
_OUTPUT_SUFFIXES = (".out", ".err")


class Commands:
    """The commands of one host.

    Args:
        directory: holds the files of the commands and their captured output.
        seen_as: the path of that directory inside the host.
        wake: requests a step of the host.

    Attributes:
        requests: what the host has yet to pass to the tracer, as (command number, signal or `START`).
    """

    def __init__(self, directory: Path, seen_as: Path, wake: Callable[[], None]) -> None:
        self.seen_as = seen_as
        self.requests: deque[tuple[int, int]] = deque()
        self._directory, self._wake = directory, wake
        self._numbers = itertools.count(1)
        self._exit_codes: dict[int, asyncio.Future[int]] = {}
        self._captured: set[int] = set()  # the commands whose output goes to files of limited size
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)

    def start(self, command: Command, *outputs: str) -> tuple[int, asyncio.Future[int]]:
        """Start a command; return its number, and a future for its exit code.

        `outputs` are the suffixes of the files that capture its output. Without them, it writes to the host's log.
        """
        number = next(self._numbers)
        paths = (str(self.seen_as / f"{number}{suffix}") for suffix in outputs)
        (self._directory / str(number)).write_bytes(command.encode(*paths))
        self._exit_codes[number] = asyncio.get_running_loop().create_future()
        self.requests.append((number, START))
        self._wake()
        return number, self._exit_codes[number]

    def send_signal(self, number: int, signal_number: int) -> None:
        """Send a signal to a command, unless it has ended."""
        if number in self._exit_codes:
            self.requests.append((number, signal_number))
            self._wake()

    async def run(self, command: Command) -> CommandResult:
        """Run a command to its end. It is killed if it writes too much, or the caller is cancelled."""
        number, exit_code = self.start(command, *_OUTPUT_SUFFIXES)
        self._captured.add(number)
        try:
            code = await asyncio.shield(exit_code)  # a cancelled caller must not cancel that future
            return CommandResult.of(code, *(_read(file) for file in self._output_files(number)))
        finally:
            self._captured.discard(number)
            self.send_signal(number, signal.SIGKILL)
            for file in self._output_files(number):
                file.unlink(missing_ok=True)

    def _output_files(self, number: int) -> list[Path]:
        return [self._directory / f"{number}{suffix}" for suffix in _OUTPUT_SUFFIXES]

    def after_step(self, ended_command: int, wait_status: int) -> None:
        """Record the exit that the tracer has reported (command 0 for none), and kill commands that wrote too much."""
        if ended_command:
            self._finish(ended_command, os.waitstatus_to_exitcode(wait_status))
        if not self._captured:
            return
        for number in sorted(self._captured):
            with contextlib.suppress(OSError):
                if any(file.stat().st_size > OUTPUT_BYTES_MAX for file in self._output_files(number)):
                    self._captured.remove(number)
                    self.send_signal(number, signal.SIGKILL)

    def _finish(self, number: int, code: int) -> None:
        (self._directory / str(number)).unlink(missing_ok=True)
        if not (exit_code := self._exit_codes.pop(number)).done():
            exit_code.set_result(code)

    def abandon(self) -> None:
        """Report all commands as killed, because their host has been killed."""
        self.requests.clear()
        for number in list(self._exit_codes):
            self._finish(number, -signal.SIGKILL)


def _read(file: Path) -> bytes:
    with contextlib.suppress(OSError), file.open("rb") as output:
        return output.read(OUTPUT_BYTES_MAX + 1)  # one byte more shows that the limit was exceeded
    return b""
