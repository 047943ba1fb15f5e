"""An event loop that a program creates itself, as `asyncio.run`, `asyncio.Runner` and `new_event_loop` do.

Theory of operation
    A `ProgramLoop` is another object with the same `__dict__` as the world's loop, so the two share their queues and
    their clock. It has its own identity, by which asyncio tells which loop a task or future belongs to, and its own
    life cycle. The thread that calls `run_forever` blocks, and the world runs the loop's callbacks in its place, with
    `asyncio.get_running_loop` returning the `ProgramLoop`.

    A callback carries its loop in a context variable, like its process. So a connection, which calls its protocol in
    the context that opened it, needs to know nothing of loops.

Rules of this module
    1. Callbacks wait while their loop is not running, and are dropped once it is closed.
    2. `SystemExit` and `KeyboardInterrupt` in a callback stop the loop, and are raised by `run_forever`.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.process import threads
from splitbrain.harness.sim.world.host import INBOX_MAX, SimProcess, current_loop, current_process
from splitbrain.harness.sim.world.loop import WorldLoop


@dataclass(slots=True)
class _LifeCycle:
    """The state that a `ProgramLoop` does not share.

    Attributes:
        running: the lock on which the thread in `run_forever` waits; None if there is no such thread.
        waiting: the callbacks that became due while the loop was not running.
        error: what `run_forever` is to raise.
    """

    process: SimProcess
    running: threads.SimLock | None = None
    is_stopping: bool = False
    is_closed: bool = False
    waiting: list[asyncio.Handle] = field(default_factory=list)
    error: BaseException | None = None


class ProgramLoop(WorldLoop):
    """An event loop of a program, on the queues and the clock of the world; it is made by `adopt`."""

    @classmethod
    def adopt(cls, world_loop: WorldLoop, blank: Any, process: SimProcess) -> None:
        """Turn an event loop of asyncio that is not yet initialized into a `ProgramLoop` of the process."""
        blank.__class__, blank.__dict__ = cls, vars(world_loop)
        world_loop.program_loops[blank] = _LifeCycle(process)

    @property
    def _life(self) -> _LifeCycle:
        life: _LifeCycle = self.program_loops[self]
        return life

    def _context_for(self, context: contextvars.Context | None) -> contextvars.Context:
        """Make a context belong to this loop and its process; copy it if it is in use."""
        context = contextvars.copy_context() if context is None else context
        if context.get(current_loop) is not self:
            try:
                context.run(self._enter)
            except RuntimeError:  # it is running, on another loop
                context = context.copy()
                context.run(self._enter)
        return context

    def _enter(self) -> None:
        current_loop.set(self)
        current_process.set(self._life.process)

    def _owner(self) -> WorldLoop:
        return self

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.Handle:
        if not self._closed:  # programs are unwound after the end of the world
            self._check_closed()
        return super().call_soon(callback, *args, context=self._context_for(context))

    call_soon_threadsafe = call_soon

    def _call_at_us(
        self,
        when_us: int,
        callback: Callable[..., Any],
        args: tuple[Any, ...],
        context: contextvars.Context | None,
    ) -> asyncio.TimerHandle:
        return super()._call_at_us(when_us, callback, args, self._context_for(context))

    def run_own(self, handle: asyncio.Handle) -> None:
        """Run a callback of this loop."""
        life = self._life
        if life.running is None:
            if len(life.waiting) >= INBOX_MAX:
                self.fail(
                    NotSimulated(f"{INBOX_MAX} callbacks wait for an event loop that is not running; run it")
                )
            elif not life.is_closed:
                life.waiting.append(handle)
            return
        previous = cpython.get_running_loop()
        cpython.set_running_loop(self)
        try:
            cpython.run_handle(handle)
        except (SystemExit, KeyboardInterrupt) as error:
            life.error = error
            self._end_run_forever(life.running)
        finally:
            cpython.set_running_loop(previous)

    # -- the life cycle ---------------------------------------------------------------------------------------

    def _check_closed(self) -> None:
        if self._life.is_closed:
            raise RuntimeError("Event loop is closed")

    def _check_runnable(self) -> None:
        if self._closed:
            raise threads.Ended
        self._check_closed()
        if self.is_running():
            raise RuntimeError("This event loop is already running")
        if cpython.get_running_loop() is not None:
            raise RuntimeError("Cannot run the event loop while another loop is running")
        if not threads.in_thread():
            raise NotSimulated("an event loop cannot run before the test does; move that code into the test")

    def run_forever(self) -> None:
        self._check_runnable()
        life = self._life
        running = life.running = threads.SimLock()
        running.acquire()
        self._ready.extend((self.dispatch, (handle,)) for handle in life.waiting)
        life.waiting.clear()
        if life.is_stopping:
            self.stop()
        running.acquire()
        error, life.error = life.error, None
        if error is not None:
            raise error

    def run_until_complete(self, future: Any) -> Any:
        self._check_runnable()
        task: asyncio.Future[Any] = asyncio.ensure_future(future, loop=self)
        task.add_done_callback(self._stop_when_done)
        try:
            self.run_forever()
        finally:
            task.remove_done_callback(self._stop_when_done)
        if not task.done():
            raise RuntimeError("Event loop stopped before Future completed.")
        return task.result()

    def _stop_when_done(self, task: asyncio.Future[Any]) -> None:
        # These two have stopped the loop already, and this callback runs when it is started again.
        if task.cancelled() or not isinstance(task.exception(), SystemExit | KeyboardInterrupt):
            self.stop()

    def stop(self) -> None:
        """Return from `run_forever` after the callbacks that are ready."""
        life = self._life
        life.is_stopping = True
        if life.running is not None:
            self.call_soon(self._end_run_forever, life.running)

    def _end_run_forever(self, running: threads.SimLock) -> None:
        """Let the call of `run_forever` that waits on this lock return."""
        life = self._life
        if life.running is running:
            life.running, life.is_stopping = None, False
            running.release()

    def close(self) -> None:
        if self.is_running() and not self._closed:
            raise RuntimeError("Cannot close a running event loop")
        self._life.is_closed = True
        self._life.waiting.clear()

    def is_running(self) -> bool:
        return self._life.running is not None

    def is_closed(self) -> bool:
        return self._life.is_closed or self._closed
