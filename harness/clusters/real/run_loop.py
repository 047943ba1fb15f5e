"""The event loop and the clock of a run on real nodes.

An error during the cleanup is not raised but collected in `RunLoop.problems`, so that the run still gets its verdict.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar

from splitbrain._open_files import raised_limit
from splitbrain.harness.clusters.real.host import watcher
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.errors import CutShort, Interrupted, RefusedCall, SplitbrainError
from splitbrain.nemesis.linux import children
from splitbrain.nemesis.linux.reach import NetworkError

T = TypeVar("T")


async def cancel(*tasks: asyncio.Future[None] | None) -> None:
    """Cancel background tasks and wait for them, ignoring their errors."""
    started = [task for task in tasks if task is not None]
    for task in started:
        task.cancel()
    await asyncio.gather(*started, return_exceptions=True)


class RunLoop:
    """Runs one coroutine on the real clock.

    Attributes:
        opened_ns: our monotonic clock at time 0 of the run.
        problems: the errors of the cleanup.
    """

    def __init__(self) -> None:
        self.opened_ns = self.monotonic_ns()
        self.problems: list[str] = []
        self._closed_ns: int | None = None
        self._main: asyncio.Task[Any] | None = None
        self._is_interrupted = False
        self._has_begun = False

    def monotonic_ns(self) -> int:
        """Read the clock of the event loop."""
        return time.monotonic_ns()

    def now_ns(self) -> int:
        """Return the nanoseconds since the cluster was ready; the clock stops when it is closed."""
        return (self._closed_ns or self.monotonic_ns()) - self.opened_ns

    def start_clock(self) -> None:
        """Make this moment time 0."""
        self.opened_ns, self._has_begun = self.monotonic_ns(), True

    def stop_clock(self) -> None:
        """Make this moment the end of the run."""
        self._closed_ns = self.monotonic_ns()

    def run(self, main: Callable[[], Coroutine[Any, Any, T]], close: Callable[[], Awaitable[None]]) -> T:
        """Run `main`. If it has started the run's clock but not stopped it, the cluster is still open, so run `close`.

        Raises:
            Interrupted: `interrupt` or `cut_short` was called.
            CutShort: `main` failed after the clock had started.
        """
        try:
            return self._drive(main, close)
        except asyncio.CancelledError:
            raise Interrupted("interrupted") from None
        except Exception as error:
            if not self._has_begun:
                raise
            kind = RefusedCall if isinstance(error, RefusedCall) else CutShort
            raise kind(f"the run ended at {self.now_ns() / 1e9:.1f} s: {_message(error)}") from error

    def _drive(
        self, main: Callable[[], Coroutine[Any, Any, T]], close: Callable[[], Awaitable[None]], /
    ) -> T:
        """Create the event loop and run on it; a cluster on virtual time overrides this."""
        # Each client of the Raft store, and each that goes through a relay, has sockets in this process.
        with raised_limit(), asyncio.Runner() as runner:
            runner.get_loop().set_exception_handler(_log_unless_pipe_broke)
            return runner.run(self._run_and_clean_up(main, close))

    async def _run_and_clean_up(
        self, main: Callable[[], Coroutine[Any, Any, T]], close: Callable[[], Awaitable[None]]
    ) -> T:
        """Await `main` as the task that `interrupt` cancels, then clean up however it has ended."""
        self._main = asyncio.current_task()
        try:
            if self._is_interrupted:
                raise asyncio.CancelledError
            return await main()
        finally:
            self._main = None
            if self._has_begun and self._closed_ns is None:
                await self.close_step(close())
            await children.finish_all()

    def interrupt(self) -> None:
        """Cancel the coroutine, which heals and closes on its way out. This is safe in a signal handler."""
        self._is_interrupted = True
        if (main := self._main) is not None:
            main.get_loop().call_soon_threadsafe(main.cancel)

    def cut_short(self) -> None:
        """From a task of the loop, cancel the coroutine, unless it is closing the cluster already."""
        if self._main is not None and self._closed_ns is None:
            self._main.cancel()

    def raise_if_interrupted(self) -> None:
        """Raise `Interrupted` if `interrupt` was called, even after the coroutine had ended."""
        if self._is_interrupted:
            raise Interrupted("interrupted")

    async def close_step(self, step: Awaitable[object]) -> None:
        """Await one step of closing; its error does not prevent the next step."""
        try:
            await step
        except Exception as error:  # noqa: BLE001 - it is reported with the results
            if (message := _message(error)) not in self.problems:
                self.problems.append(message)

    def final_step(self, step: Callable[[], object]) -> None:
        """Call one step of the cleanup outside the event loop.

        If it fails, the `watcher`, a companion process, removes the leftovers after this process has exited.
        """
        try:
            step()
        except Exception as error:  # noqa: BLE001 - it is reported with the results
            watcher.request_cleanup()
            self.problems.append(_message(error))
            if not self._has_begun:  # the run has no results in which to report the problem
                sys.stderr.write(f"{_message(error)}\n")
        except BaseException:  # a second Ctrl-C
            watcher.request_cleanup()
            raise


def _log_unless_pipe_broke(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Keep asyncio from printing a traceback for a write to a child that has exited.

    A signal to our process group ends the children too. Code that reads from a child reports its exit.
    """
    is_of_pipe = type(context.get("future")) is asyncio.Future  # and not of a task
    if not (is_of_pipe and isinstance(context.get("exception"), BrokenPipeError)):
        loop.default_exception_handler(context)


def _message(error: Exception) -> str:
    return mask(str(error) if isinstance(error, SplitbrainError | NetworkError) else repr(error))
