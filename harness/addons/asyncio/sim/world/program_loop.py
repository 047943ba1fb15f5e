"""An event loop that a program creates itself, as `asyncio.run`, `asyncio.Runner` and `new_event_loop` do.

Theory of operation
    A world (one simulated run) has a single real scheduler, its `WorldLoop`. A `ProgramLoop` is a second object with
    the same `__dict__`, so the two share their queues and their clock. Only two things are its own: its identity, by
    which asyncio tells which loop a task or future belongs to, and its life cycle (running, stopped or closed).

    The simulated thread that calls `run_forever` blocks until the loop is stopped. Meanwhile the `WorldLoop` runs the
    callbacks, with `asyncio.get_running_loop` returning the `ProgramLoop`.

    The context variable `current_loop` records which loop a callback belongs to. A connection calls its protocol in
    the context that opened the connection, so the network code needs to know nothing of loops.

    Because the `__dict__` is shared, `self._closed` means that the world's loop is closed and the run is over. Whether
    the program has closed its own loop is `self._life.is_closed`.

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

from splitbrain.harness.addons.asyncio.sim.process import threads
from splitbrain.harness.addons.asyncio.sim.world.host import (
    INBOX_MAX,
    SimProcess,
    current_loop,
    current_process,
)
from splitbrain.harness.addons.asyncio.sim.world.loop import WorldLoop
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.unsupported import NotSimulated


@dataclass(slots=True)
class _LifeCycle:
    """The state that a `ProgramLoop` does not share with the world's loop.

    Attributes:
        run_lock: the lock on which the thread in `run_forever` waits; None if there is no such thread.
        deferred_callbacks: the callbacks that became due while the loop was not running.
        error: what `run_forever` is to raise.
    """

    process: SimProcess
    run_lock: threads.SimLock | None = None
    is_stopping: bool = False
    is_closed: bool = False
    deferred_callbacks: list[asyncio.Handle] = field(default_factory=list)
    error: BaseException | None = None


class ProgramLoop(WorldLoop):
    """An event loop of a program, on the queues and the clock of the world; it is made by `adopt`."""

    @classmethod
    def adopt(cls, world_loop: WorldLoop, blank: Any, process: SimProcess) -> None:
        """Turn `blank`, an asyncio event loop that is not yet initialized, into a `ProgramLoop` of the process."""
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
            except RuntimeError:  # another loop has entered this context, and it cannot be entered twice
                context = context.copy()
                context.run(self._enter)
        return context

    def _enter(self) -> None:
        current_loop.set(self)
        current_process.set(self._life.process)

    def _owning_loop(self) -> WorldLoop:
        return self

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.Handle:
        if not self._closed:  # after the run, the `finally` blocks of programs may still schedule callbacks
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

    def run_callback(self, handle: asyncio.Handle) -> None:
        """Run a callback of this loop, or keep it for later if the loop is not running."""
        life = self._life
        if life.run_lock is None:
            if len(life.deferred_callbacks) >= INBOX_MAX:
                self.fail(
                    NotSimulated(f"{INBOX_MAX} callbacks wait for an event loop that is not running; run it")
                )
            elif not life.is_closed:
                life.deferred_callbacks.append(handle)
            return
        previous = cpython.get_running_loop()
        cpython.set_running_loop(self)
        try:
            cpython.run_handle(handle)
        except (SystemExit, KeyboardInterrupt) as error:
            life.error = error
            self._end_run_forever(life.run_lock)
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
        run_lock = life.run_lock = threads.SimLock()
        run_lock.acquire()
        self._ready.extend((self.dispatch, (handle,)) for handle in life.deferred_callbacks)
        life.deferred_callbacks.clear()
        if life.is_stopping:
            self.stop()
        run_lock.acquire()  # the second acquisition blocks until `_end_run_forever` releases the lock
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
        # `SystemExit` and `KeyboardInterrupt` have stopped the loop already (rule 2). In that case this callback runs
        # only when the loop is started again, and must not stop it a second time.
        if task.cancelled() or not isinstance(task.exception(), SystemExit | KeyboardInterrupt):
            self.stop()

    def stop(self) -> None:
        """Return from `run_forever` after the callbacks that are ready."""
        life = self._life
        life.is_stopping = True
        if life.run_lock is not None:
            self.call_soon(self._end_run_forever, life.run_lock)

    def _end_run_forever(self, run_lock: threads.SimLock) -> None:
        """Let the call of `run_forever` that waits on this lock return."""
        life = self._life
        if life.run_lock is run_lock:
            life.run_lock, life.is_stopping = None, False
            run_lock.release()

    def close(self) -> None:
        if self.is_running() and not self._closed:
            raise RuntimeError("Cannot close a running event loop")
        self._life.is_closed = True
        self._life.deferred_callbacks.clear()

    def is_running(self) -> bool:
        return self._life.run_lock is not None

    def is_closed(self) -> bool:
        return self._life.is_closed or self._closed
