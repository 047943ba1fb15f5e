"""The asyncio event loop of a `HostWorld`: `NetLoop`, with callbacks of processes, and what threads would do.

Rules of this module
    1. A callback runs only if its process is alive and not paused (`HostWorld.admit`).
    2. `run_in_executor` (and so `asyncio.to_thread`) runs the function in a simulated thread, so that other tasks run
       before its result is there. With `HostWorld.inline_executor` the function runs at once, in the loop: it must not
       wait, and takes as long as what it asks of the host's disk.
    3. What is not simulated raises `NotSimulated`, which names it.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import itertools
import logging
import sys
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from heapq import heappush
from typing import Any

from splitbrain.harness.sim.fs.disk import SimFiles
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.delay_bounding import LATE_US, DelaySchedule
from splitbrain.harness.sim.kernel.failures import Crashed
from splitbrain.harness.sim.kernel.gc_control import collect_leftovers
from splitbrain.harness.sim.kernel.loop import NEVER_US, US_PER_S, SimDeadlock, SimTimer, where, whole_us
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.net.loop import NetLoop
from splitbrain.harness.sim.net.sockets import SimSocket, descriptor_of
from splitbrain.harness.sim.process import subprocesses
from splitbrain.harness.sim.world.host import HostWorld, current_process, run_callback

POOL_THREADS = 32  # of the default executor, as asyncio on a large machine
FAILED_TASKS_ARE_CYCLES = sys.version_info[:2] == (3, 12)  # so only the collector reports their exceptions


class SimFuture(asyncio.Future[Any]):
    """A future whose hash is its number, so that sets of futures are walked in the same order in each run."""

    _loop: WorldLoop

    def __hash__(self) -> int:
        return _number(self)


class SimTask(asyncio.Task[Any]):
    """A task whose hash is its number, as above: asyncio itself keeps tasks in sets."""

    def __hash__(self) -> int:
        return _number(self)


for _made, _name in ((SimFuture, "Future"), (SimTask, "Task")):  # as in asyncio's messages
    _made.__name__ = _made.__qualname__ = _name


def _number(future: Any) -> int:
    try:
        number: int = future.splitbrain_number
    except AttributeError:
        number = future.splitbrain_number = future.get_loop().next_number()
    return number


class WorldLoop(NetLoop):
    """See the module."""

    _world: HostWorld
    slow_callback_duration = 0.1  # asked for by programs; no callback takes time
    patience_s = 20.0  # a program may load large libraries

    def __init__(self, world: HostWorld) -> None:
        super().__init__(world)
        self._tie = world.streams.stream("loop").getrandbits
        self._numbers = itertools.count()
        self.next_number = self._numbers.__next__
        self._task_numbers = itertools.count(1)
        self._host_of: weakref.WeakKeyDictionary[asyncio.Task[Any], str] = weakref.WeakKeyDictionary()
        self._host_of_failed: dict[int, str] = {}  # by `id`: the collector clears weak references first

    def post(self, delay_us: int, callback: Callable[..., Any], *args: Any) -> None:
        """Call back then, among all that is due at the same time in an order that the seed draws."""
        when_us = self.now_us + delay_us if delay_us > 0 else self.now_us
        self._seq = seq = self._seq + 1
        # Drawn anew for each, so that every order of a tie can occur; the low bits make it unique.
        heappush(self._heap, (when_us, (self._tie(31) << 32) | (seq & 0xFFFFFFFF), callback, args))

    def use_delays(self, lateness: DelaySchedule) -> None:
        """Put off the events that this chooses."""
        lateness.host_of, lateness.tell = self._host_of_event, self._tell_late
        self.pop = lateness.pop

    def _host_of_event(self, event: Any) -> str | None:
        callback, args = event[2:]
        if callback == self.dispatch:
            process = cpython.context_of(args[0]).get(current_process)
            return "" if args[0].cancelled() or process is None else process.host.name
        owner = getattr(callback, "__self__", None)
        if isinstance(owner, SimTimer):
            return (
                str(getattr(getattr(owner.callback, "__self__", None), "dst", "")) if owner.callback else ""
            )
        if callback == self._too_late:
            return ""
        return getattr(args[0], "dst", None) if args else None  # a datagram on its link

    def _tell_late(self, when_us: int, host: str | None) -> None:
        self.now_us = when_us
        self._world.emit(host or "network", f"reacts {LATE_US / 1000:g} ms late")

    def _run(self, main: asyncio.Future[Any] | None) -> None:
        hooks = sys.get_asyncgen_hooks()
        sys.set_asyncgen_hooks(finalizer=self._finish_generator)
        try:
            super()._run(main)
        finally:
            sys.set_asyncgen_hooks(*hooks)

    def _finish_generator(self, generator: Any) -> None:
        """Nobody will ask it for more: its `finally` blocks run, in a task."""
        if not self._closed:
            self.call_soon(self.create_task, generator.aclose())

    # -- callbacks of processes -------------------------------------------------------------------------------

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.Handle:
        """Run the callback in this instant, if its process can run."""
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append((self.dispatch, (handle,)))
        return handle

    def _call_at_us(
        self,
        when_us: int,
        callback: Callable[..., Any],
        args: tuple[Any, ...],
        context: contextvars.Context | None,
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when_us / US_PER_S, callback, args, self, context)
        if when_us >= NEVER_US:
            return handle
        true_us = when_us if self._world.clocks_agree else self._world.current().host.clock.true_us(when_us)
        self.post(true_us - self.now_us, self.dispatch, handle)
        return handle

    def time(self) -> float:
        """Seconds on the monotonic clock of the host that runs now."""
        clocks_agree = self._world.clocks_agree
        return (self.now_us if clocks_agree else self._world.current().host.clock.mono_us()) / US_PER_S

    def call_later(  # type: ignore[override]
        self,
        delay: float,
        callback: Callable[..., Any],
        *args: Any,
        context: contextvars.Context | None = None,
    ) -> Any:
        """Run the callback when so much has passed on the clock of the host that runs now."""
        return self._call_at_us(whole_us(self.time() + delay), callback, args, context)

    def dispatch(self, handle: asyncio.Handle) -> None:
        """Run a callback with the state of its process; drop it if that is dead, and queue it if that is paused."""
        if handle.cancelled():
            return
        world, process = self._world, cpython.context_of(handle).get(current_process)
        if process is not None:
            if not process.alive or (process.host.held and not process.host.admit(process, handle)):
                return
            if world.switch is not None and world.switch.holds is not process.modules:
                world.switch_to(process)
        run_callback(handle)
        for check in world.checks:
            check()

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Tell the program's handler, or log it; only what was refused ends the world."""
        error = context.get("exception")
        if isinstance(error, Crashed) or self._closed:
            return
        if isinstance(error, NotSimulated):
            self.fail(error)
            return
        handler = self._world.current().exception_handler
        if handler is None:
            self.default_exception_handler(context)
            return
        try:
            handler(self, context)
        except Exception as raised:  # noqa: BLE001 - as asyncio: it is told, and the loop goes on
            self._world.log(f"Unhandled error in exception handler: {raised!r}")

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Keep it for the report; log it for a program that looks at the log."""
        error = context.get("exception")
        task: Any = context.get("task") or context.get("future")
        owner = self._host_of.get(task, self._host_of_failed.get(id(task))) if task is not None else None
        self._world.log(f"{context.get('message')}: {error!r}", owner)
        logger = logging.getLogger("asyncio")
        if logger.hasHandlers():
            logger.error(context.get("message"), exc_info=error or False)

    def set_exception_handler(self, handler: Any) -> None:
        """Of the program that runs now."""
        if handler is not None and not callable(handler):
            raise TypeError(f"A callable object or None is expected, got {handler!r}")
        self._world.current().exception_handler = handler

    def get_exception_handler(self) -> Any:
        """Of the program that runs now."""
        return self._world.current().exception_handler

    # -- the end ----------------------------------------------------------------------------------------------

    def close(self) -> None:
        """As `SimLoop.close`; what tasks raised and nobody asked for is told before."""
        if self._running:
            raise RuntimeError("Cannot close a running event loop")
        failed = (task for task in self._tasks if cpython.has_unreported_error(task))
        self._host_of_failed = {id(task): self._host_of[task] for task in failed}
        self._tasks = [task for task in self._tasks if not task.done()]
        if self._host_of_failed and FAILED_TASKS_ARE_CYCLES:
            collect_leftovers()
        super().close()

    def limit(self, seconds: float) -> None:
        """End the world with a report if it is not over by then."""
        self.post(round(seconds * US_PER_S), self._too_late, seconds)

    def _too_late(self, seconds: float) -> None:
        if self._heap:
            self.fail(SimDeadlock(f"not over after {seconds:g} virtual seconds; {self._waiting()}"))
        else:
            self.fail(SimDeadlock(f"deadlock: nothing is scheduled any more; {self._waiting()}"))

    def create_task(
        self, coro: Any, *, name: str | None = None, context: Any = None, **options: Any
    ) -> asyncio.Task[Any]:
        """A task of the process that runs now; asyncio would number those without a name by what ran before."""
        if name is None:
            name = f"Task-{next(self._task_numbers)}"
        factory = self._world.current().task_factory
        if context is not None:
            options["context"] = context
        if factory is None:
            task: asyncio.Task[Any] = SimTask(coro, loop=self, name=name, **options)
        else:
            task = factory(self, coro, **options)
            task.set_name(name)
        self._keep(task)
        self._host_of[task] = self._world.current().host.name
        return task

    def create_future(self) -> asyncio.Future[Any]:
        """A future of this loop."""
        return SimFuture(loop=self)

    def _describe(self, task: asyncio.Task[Any]) -> str:
        return f"on {self._host_of.get(task, '?')} {where(task)}"

    # -- what threads would do --------------------------------------------------------------------------------

    def run_in_executor(  # type: ignore[override]
        self, executor: Any, func: Callable[..., Any], *args: Any
    ) -> Any:
        """Run the function in a thread of the executor; see rule 2."""
        process = self._world.current()
        if not self._world.inline_executor:
            if executor is None and process.executor is None:
                process.executor = ThreadPoolExecutor(POOL_THREADS, thread_name_prefix="asyncio")
            job = (executor or process.executor).submit(self._world.threads.in_turn, func, *args)
            return asyncio.wrap_future(job, loop=self)
        future = self.create_future()
        files = process.host.files
        files.in_call, files.took_time = True, False
        try:
            settle = functools.partial(_resolve, future, func(*args))
        except Crashed:
            return future  # nobody will ever look at it
        except StopIteration as error:
            settle = functools.partial(_refuse, future, RuntimeError(repr(error)))
        except Exception as error:  # noqa: BLE001 - it belongs to whoever waits for the future
            settle = functools.partial(_refuse, future, error)
        finally:
            files.in_call = False
        self._when_disk_is_done(files, settle)
        return future

    def _when_disk_is_done(self, files: SimFiles, settle: Callable[[], None]) -> None:
        end_us = files.end_us
        if end_us is None:
            files.when_unstalled(functools.partial(self._when_disk_is_done, files, settle))
        elif files.took_time and end_us > self.now_us:
            self.post(end_us - self.now_us, settle)
        else:
            settle()

    def call_soon_threadsafe(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.Handle:
        """There is one thread."""
        return self.call_soon(callback, *args, context=context)

    def set_default_executor(self, executor: Any) -> None:
        """Of the process that runs now."""
        self._world.current().executor = executor

    def add_signal_handler(  # type: ignore[override]
        self, sig: int, callback: Callable[..., object], *args: Any
    ) -> None:
        """Called for a signal that the program sends itself, or that its host is sent (`Host.signal`)."""
        self._world.current().loop_handlers[sig] = asyncio.Handle(callback, args, self)

    def remove_signal_handler(self, sig: int) -> bool:
        """Whether there was one."""
        return self._world.current().loop_handlers.pop(sig, None) is not None

    def set_task_factory(self, factory: Any) -> None:
        """Of the program that runs now."""
        if factory is not None and not callable(factory):
            raise TypeError("task factory must be a callable or None")
        self._world.current().task_factory = factory

    def get_task_factory(self) -> Any:
        """Of the program that runs now."""
        return self._world.current().task_factory

    async def subprocess_exec(self, protocol_factory: Any, *args: Any, **options: Any) -> Any:
        """Start a Python program, see `children`."""
        return await subprocesses.start(self, protocol_factory, args, has_shell=False, **options)

    async def subprocess_shell(self, protocol_factory: Any, cmd: Any, **options: Any) -> Any:
        """Refused by `children`."""
        return await subprocesses.start(self, protocol_factory, cmd, has_shell=True, **options)

    async def connect_read_pipe(self, protocol_factory: Any, pipe: Any) -> Any:
        """Read from one end of `os.pipe`, or from a standard file."""
        endpoint = self._socket(pipe).endpoint
        endpoint.pipe = pipe
        return await self._speak(endpoint, protocol_factory, None, None)

    async def connect_write_pipe(self, protocol_factory: Any, pipe: Any) -> Any:
        """Write to the other end."""
        endpoint = self._socket(pipe).endpoint
        endpoint.only_writes, endpoint.pipe = True, pipe
        return await self._speak(endpoint, protocol_factory, None, None)

    def _socket(self, file: Any) -> SimSocket:
        number = descriptor_of(file)
        found = self._world.sockets.get(number)
        if found is None:
            raise NotSimulated(
                f"the file {number} is none of the simulator's sockets, and cannot be waited for; use asyncio's "
                "streams, or a socket made while the program runs"
            )
        return found  # type: ignore[no-any-return]

    def add_reader(  # type: ignore[override]
        self, fd: Any, callback: Callable[..., Any], *args: Any
    ) -> None:
        """Call back while there is something to read."""
        self._socket(fd).watch("readable", asyncio.Handle(callback, args, self))

    def add_writer(  # type: ignore[override]
        self, fd: Any, callback: Callable[..., Any], *args: Any
    ) -> None:
        """Call back while there is room to write."""
        self._socket(fd).watch("writable", asyncio.Handle(callback, args, self))

    def remove_reader(self, fd: Any) -> bool:
        """Whether there was one."""
        return descriptor_of(fd) in self._world.sockets and self._socket(fd).watch("readable", None)

    def remove_writer(self, fd: Any) -> bool:
        """Whether there was one."""
        return descriptor_of(fd) in self._world.sockets and self._socket(fd).watch("writable", None)


def _resolve(future: asyncio.Future[Any], value: Any) -> None:
    if not future.done():
        future.set_result(value)


def _refuse(future: asyncio.Future[Any], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)
