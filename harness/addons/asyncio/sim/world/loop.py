"""The event loop of a `World` (one simulated run), which all its hosts share.

Every callback belongs to a simulated process, which the context variable `current_process` names. Events that are due
at the same time run in an order that the seed decides. Exception handlers, task factories and executors are kept for
each process. The test runs in a process too, the only one whose `files` is None.

`run_in_executor`, and so `asyncio.to_thread`, runs the function in a simulated thread, so that other tasks run before
it returns. With `World.inline_executor` the function runs at once in the loop instead. It must then not block, and its
result is delivered when the host's disk has completed the function's requests.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import logging
import sys
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context, copy_context
from heapq import heappush
from typing import Any

from splitbrain.harness.addons.asyncio.sim.net.loop import NetLoop
from splitbrain.harness.addons.asyncio.sim.net.sockets import SimSocket, descriptor_of
from splitbrain.harness.addons.asyncio.sim.process import subprocesses
from splitbrain.harness.addons.asyncio.sim.world.host import (
    HostWorld,
    SimProcess,
    current_loop,
    current_process,
    run_callback,
)
from splitbrain.harness.sim.disk import SimFiles
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.delay_bounding import LATE_US, DelaySchedule
from splitbrain.harness.sim.kernel.failures import Crashed
from splitbrain.harness.sim.kernel.loop import (
    NEVER_US,
    US_PER_S,
    Event,
    SimDeadlock,
    SimTimer,
    describe_task,
    to_us,
)
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

POOL_THREADS = 32  # the size of the default executor; asyncio uses as many on a large machine


class SimFuture(asyncio.Future[Any]):
    """A future whose hash is its serial number, so that sets of futures are iterated deterministically."""

    _loop: WorldLoop

    def __hash__(self) -> int:
        return _serial_number(self)


class SimTask(asyncio.Task[Any]):
    """A task whose hash is its serial number; asyncio itself keeps tasks in sets."""

    splitbrain_process: SimProcess

    def __hash__(self) -> int:
        return _serial_number(self)


for _class, _name in ((SimFuture, "Future"), (SimTask, "Task")):  # so that messages read like asyncio's
    _class.__name__ = _class.__qualname__ = _name


def _serial_number(future: Any) -> int:
    """Return the serial number of a future, assigning one on first use."""
    try:
        number: int = future.splitbrain_number
    except AttributeError:
        number = future.splitbrain_number = future.get_loop().next_serial_number()
    return number


class WorldLoop(NetLoop):
    """The one event loop that all processes of a world share.

    Attributes:
        program_loops: the state of each loop that a program has created, see `program_loop`.
    """

    _world: HostWorld
    slow_callback_duration = 0.1  # programs read it; no callback takes time
    # The CPU time that the watchdog allows one callback; a program may load large libraries.
    patience_s = 20.0

    def __init__(self, world: HostWorld) -> None:
        super().__init__(world)
        self._tie_breaker_bits = world.streams.stream("loop").getrandbits
        self.next_serial_number = itertools.count().__next__
        self._task_numbers = itertools.count(1)
        self._process_of: weakref.WeakKeyDictionary[asyncio.Task[Any], SimProcess] = (
            weakref.WeakKeyDictionary()
        )
        # The simulator's own tasks, which programs must not see.
        self._hidden_tasks: list[asyncio.Task[Any]] = []
        self.program_loops: dict[WorldLoop, Any] = {}

    def post(self, delay_us: int, callback: Callable[..., Any], *args: Any) -> None:
        """Like `SimLoop.post`, but events that are due at the same time run in a seeded random order."""
        when_us = self.now_us + delay_us if delay_us > 0 else self.now_us
        self._seq = seq = self._seq + 1
        # The tie-breaker is random, so that every order of a tie can occur. Its low bits, a counter, make it unique.
        heappush(
            self._heap, (when_us, (self._tie_breaker_bits(31) << 32) | (seq & 0xFFFFFFFF), callback, args)
        )

    def use_delays(self, schedule: DelaySchedule) -> None:
        """Delay the events that this schedule chooses; see `harness.sim.kernel.delay_bounding`."""
        schedule.host_of, schedule.on_delay = self._host_of_event, self._report_delay
        self.pop = schedule.pop

    def _host_of_event(self, event: Event) -> str | None:
        """Tell the `DelaySchedule` which host an event affects.

        Returns:
            The host's name; None if the event may be delayed but its host is unknown; "" if it must not be delayed.
        """
        _when_us, _tie_breaker, callback, args = event
        if callback == self.dispatch:  # a callback of a program
            handle = args[0]
            process = cpython.context_of(handle).get(current_process)
            return "" if handle.cancelled() or process is None else process.host.name
        owner = getattr(callback, "__self__", None)
        if isinstance(owner, SimTimer):  # if it delivers TCP data, its callback is a method of a `Pipe`
            pipe = getattr(owner.callback, "__self__", None)
            return str(getattr(pipe, "dst", ""))
        if callback == self._on_time_limit:
            return ""
        return getattr(args[0], "dst", None) if args else None  # a datagram's first argument is its link

    def _report_delay(self, when_us: int, host: str | None) -> None:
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
        """Run the `finally` blocks of an abandoned async generator, in a task."""
        if not self._closed:
            self.call_soon(self.create_task, generator.aclose())

    # -- callbacks of processes -------------------------------------------------------------------------------

    def call_soon(
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        if context is not None and current_process not in context:
            self._context_for(context)  # changes the context in place
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append((self.dispatch, (handle,)))
        return handle

    def call_soon_threadsafe(
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        """Like `call_soon`; no lock is needed, because only one thread runs at a time.

        The caller may be running a `ProgramLoop`. The callback is for this loop, so it must not inherit that one.
        """
        context = copy_context() if context is None else context
        if context.get(current_loop) is not None:
            context = context.copy()
            context.run(current_loop.set, None)
        return self.call_soon(callback, *args, context=context)

    def _context_for(self, context: Context | None) -> Context | None:
        """Assign a context that a program has supplied to the running process, unless it already has a process.

        None stays None, so asyncio copies the current context. `ProgramLoop` overrides this to make that copy itself.
        """
        if context is not None and current_process not in context:
            context.run(self._world.current().enter)
        return context

    def _owning_loop(self) -> WorldLoop:
        """Return the loop to which new tasks and futures belong: the running `ProgramLoop`, or else this loop.

        The two differ when simulator code, which only has the world's loop, works for a program with a loop of its own.
        """
        return current_loop.get() or self

    def _make_handle(self, callback: Callable[..., Any], args: tuple[Any, ...]) -> asyncio.Handle:
        return asyncio.Handle(callback, args, self, self._context_for(None))

    def _call_at_us(
        self, when_us: int, callback: Callable[..., Any], args: tuple[Any, ...], context: Context | None
    ) -> asyncio.TimerHandle:
        """Schedule a callback for the moment when the current host's monotonic clock, which may drift, is `when_us`."""
        handle = asyncio.TimerHandle(when_us / US_PER_S, callback, args, self, self._context_for(context))
        if when_us >= NEVER_US:
            return handle
        true_us = when_us if self._world.clocks_agree else self._world.current().host.clock.true_us(when_us)
        self.post(true_us - self.now_us, self.dispatch, handle)
        return handle

    def time(self) -> float:
        """Read the monotonic clock of the current host."""
        clocks_agree = self._world.clocks_agree
        return (self.now_us if clocks_agree else self._world.current().host.clock.mono_us()) / US_PER_S

    def call_later(
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Any:
        return self._call_at_us(to_us(self.time() + delay), callback, args, context)

    def dispatch(self, handle: asyncio.Handle) -> None:
        """Run a callback with the modules and global state of its process.

        The callback is dropped if the process is dead, and queued if its host is paused, slow or blocked on its disk.
        """
        if handle.cancelled():
            return
        world, process = self._world, cpython.context_of(handle).get(current_process)
        if process is not None:
            if not process.alive or (process.host.held and not process.host.admit(process, handle)):
                return
            # Swap in the process's modules and global state, unless they are installed already.
            if world.switch is not None and world.switch.current_modules is not process.modules:
                world.switch_to(process)
        run_callback(handle)
        for check in world.checks:
            check()

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Call the process's handler, or log the error; only `NotSimulated` ends the run."""
        error = context.get("exception")
        if isinstance(error, Crashed) or self._closed:
            return
        if isinstance(error, NotSimulated):
            self.fail(error)
            return
        process = self._process_of_error(context)
        handler = process.exception_handler
        if error is not None and (handler is None or isinstance(error, AssertionError)):
            self._world.record_crash(process.host, error, is_fatal=False)
        # Logging a traceback reads source files, which raises `Crashed` if the process has been killed meanwhile.
        with contextlib.nullcontext() if process.alive else contextlib.suppress(Crashed):
            if handler is None:
                self.default_exception_handler(context)
                return
            try:
                process.context().run(handler, self._owning_loop(), context)
            except Exception as raised:  # noqa: BLE001 - like asyncio, log it and continue
                self._world.log(f"Unhandled error in exception handler: {raised!r}")

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Record the error for the report, and log it if the program has set up logging."""
        error = context.get("exception")
        self._world.log(f"{context.get('message')}: {error!r}", self._process_of_error(context).host.name)
        logger = logging.getLogger("asyncio")
        if logger.hasHandlers():
            # The message gets a traceback if there is an error.
            logger.error(context.get("message"), exc_info=error or False)

    def _process_of_error(self, context: dict[str, Any]) -> SimProcess:
        """Return the process of the task or callback that an error report is about, or else the running one."""
        task: Any = context.get("task") or context.get("future")
        owner = self._process_of.get(task) if isinstance(task, asyncio.Task) else None
        # A task that reports its error while it is being freed has already left the weak dictionary.
        if owner is None and isinstance(task, SimTask):
            owner = getattr(task, "splitbrain_process", None)
        if owner is None and isinstance(handle := context.get("handle"), asyncio.Handle):
            owner = cpython.context_of(handle).get(current_process)
        return owner or self._world.current()

    def set_exception_handler(self, handler: Any) -> None:
        if handler is not None and not callable(handler):
            raise TypeError(f"A callable object or None is expected, got {handler!r}")
        self._world.current().exception_handler = handler

    def get_exception_handler(self) -> Any:
        return self._world.current().exception_handler

    # -- shutdown and tasks -----------------------------------------------------------------------------------

    def report_failed_tasks(self) -> None:
        """Report the exceptions of tasks that were never retrieved; asyncio would when it frees them."""
        for task in [*self._process_of]:
            if cpython.has_unreported_error(task) and not isinstance(error := task.exception(), SystemExit):
                context = {
                    "message": "Task exception was never retrieved",
                    "exception": error,
                    "future": task,
                }
                self._process_of[task].context().run(self.call_exception_handler, context)

    def stop(self) -> None:
        """End the program of a node, as `asyncio.run` would; called by the test, end the run."""
        process = self._world.current()
        if process.files is None:  # the test's process
            self.fail(RuntimeError("Event loop stopped before Future completed."))
        else:
            self.call_soon(sys.exit)

    def close(self) -> None:
        if self._running:
            raise RuntimeError("Cannot close a running event loop")
        super().close()

    def limit(self, seconds: float) -> None:
        """End the run with an error if it has not ended after so many virtual seconds."""
        self.post(round(seconds * US_PER_S), self._on_time_limit, seconds)

    def _on_time_limit(self, seconds: float) -> None:
        """End the run at its time limit; report a deadlock if nothing else is scheduled."""
        waiting_tasks = self._waiting()  # a description of the unfinished tasks
        if self._heap:
            self.fail(SimDeadlock(f"not over after {seconds:g} virtual seconds; {waiting_tasks}"))
        else:
            self.fail(SimDeadlock(f"deadlock: nothing is scheduled any more; {waiting_tasks}"))

    def create_task(
        self, coro: Any, *, name: str | None = None, context: Any = None, **options: Any
    ) -> asyncio.Task[Any]:
        """Create a task of the running process; its default name does not depend on earlier runs."""
        if name is None:
            name = f"Task-{next(self._task_numbers)}"
        factory, loop = self._world.current().task_factory, self._owning_loop()
        if context is not None:
            options["context"] = self._context_for(context)
        if factory is None:
            task: asyncio.Task[Any] = SimTask(coro, loop=loop, name=name, **options)
        else:
            task = factory(loop, coro, **options)
            task.set_name(name)
        self._track(task)  # adds it to `_tasks`, for deadlock reports and for `close`
        self._process_of[task] = self._world.current()
        if isinstance(task, SimTask):
            task.splitbrain_process = self._world.current()
        return task

    def hide(self, task: asyncio.Task[Any]) -> None:
        """Keep a task of the simulator out of `asyncio.all_tasks`."""
        self._hidden_tasks.append(task)

    def own_tasks(self, loop: Any, known: set[asyncio.Task[Any]]) -> set[asyncio.Task[Any]]:
        """Simulate `asyncio.all_tasks`: return the unfinished tasks of `loop` that the running process may see.

        `known` is the result of the real `all_tasks`. Since Python 3.14 it lacks the tasks that other threads created.
        """
        created = (task for task in self._tasks if task.get_loop() is loop and not task.done())
        return set(filter(self._is_visible, (*known, *created)))

    def _is_visible(self, task: asyncio.Task[Any]) -> bool:
        owner = self._process_of.get(task)
        if owner is None and hasattr(task, "get_context"):  # made by calling `asyncio.Task`
            owner = task.get_context().get(current_process)
        return owner in (None, self._world.current()) and task not in self._hidden_tasks

    def create_future(self) -> asyncio.Future[Any]:
        return SimFuture(loop=self._owning_loop())

    def _describe(self, task: asyncio.Task[Any]) -> str:
        process = self._process_of.get(task)
        return f"on {'?' if process is None else process.host.name} {describe_task(task)}"

    # -- executors, signals, pipes ----------------------------------------------------------------------------

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> Any:
        process = self._world.current()
        if not self._world.inline_executor:
            if executor is None and process.executor is None:
                process.executor = ThreadPoolExecutor(POOL_THREADS, thread_name_prefix="asyncio")
            job = (executor or process.executor).submit(self._world.threads.run_job, func, *args)
            return asyncio.wrap_future(job, loop=self)
        # Inline: call the function now, and settle the future when the disk has completed the function's requests.
        future = self.create_future()
        files = process.host.files
        # Tell the disk not to block the host during the call: the future does the waiting. The disk sets `took_time`
        # if one of the function's requests takes time.
        files.in_executor, files.took_time = True, False
        try:
            settle = functools.partial(_resolve, future, func(*args))
        except Crashed:
            return future  # its process is dead
        except StopIteration as error:  # a future cannot hold this exception
            settle = functools.partial(_reject, future, RuntimeError(repr(error)))
        except Exception as error:  # noqa: BLE001 - the future passes it on
            settle = functools.partial(_reject, future, error)
        finally:
            files.in_executor = False
        self._when_disk_is_done(files, settle)
        return future

    def _when_disk_is_done(self, files: SimFiles, settle: Callable[[], None]) -> None:
        """Call `settle`, which resolves an executor's future, once the disk has finished the job's requests."""
        end_us = files.end_us
        if end_us is None:  # a fault stalls the disk
            files.when_unstalled(functools.partial(self._when_disk_is_done, files, settle))
        elif files.took_time and end_us > self.now_us:
            self.post(end_us - self.now_us, settle)
        else:
            settle()

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:  # noqa: ASYNC109, ARG002
        """Let the threads of the default executor end once they are idle."""
        process = self._world.current()
        executor, process.executor = process.executor, None
        if executor is not None:
            executor.shutdown(wait=False)

    def set_default_executor(self, executor: Any) -> None:
        self._world.current().executor = executor

    def add_signal_handler(self, sig: int, callback: Callable[..., object], *args: Any) -> None:
        self._world.current().loop_handlers[sig] = self._make_handle(callback, args)

    def remove_signal_handler(self, sig: int) -> bool:
        return self._world.current().loop_handlers.pop(sig, None) is not None

    def set_task_factory(self, factory: Any) -> None:
        if factory is not None and not callable(factory):
            raise TypeError("task factory must be a callable or None")
        self._world.current().task_factory = factory

    def get_task_factory(self) -> Any:
        return self._world.current().task_factory

    async def subprocess_exec(self, protocol_factory: Any, *args: Any, **options: Any) -> Any:
        return await subprocesses.start(self, protocol_factory, args, has_shell=False, **options)

    async def subprocess_shell(self, protocol_factory: Any, cmd: Any, **options: Any) -> Any:
        return await subprocesses.start(self, protocol_factory, cmd, has_shell=True, **options)

    async def connect_read_pipe(self, protocol_factory: Any, pipe: Any) -> Any:
        endpoint = self._socket(pipe).endpoint
        endpoint.pipe = pipe
        return await self._attach(endpoint, protocol_factory)

    async def connect_write_pipe(self, protocol_factory: Any, pipe: Any) -> Any:
        endpoint = self._socket(pipe).endpoint
        endpoint.only_writes, endpoint.pipe = True, pipe
        return await self._attach(endpoint, protocol_factory)

    def _socket(self, file: Any) -> SimSocket:
        """Return the simulated socket behind a file object or a descriptor, or raise `NotSimulated`."""
        fd = descriptor_of(file)
        sock = self._world.sockets.get(fd)
        if sock is None:
            raise NotSimulated(
                f"the file {fd} is not a simulated socket, and cannot be waited for; use asyncio's streams, "
                "or a socket made while the program runs"
            )
        return sock  # type: ignore[no-any-return]

    def add_reader(self, fd: Any, callback: Callable[..., Any], *args: Any) -> None:
        self._socket(fd).set_loop_callback("readable", self._make_handle(callback, args))

    def add_writer(self, fd: Any, callback: Callable[..., Any], *args: Any) -> None:
        self._socket(fd).set_loop_callback("writable", self._make_handle(callback, args))

    def remove_reader(self, fd: Any) -> bool:
        return descriptor_of(fd) in self._world.sockets and self._socket(fd).set_loop_callback(
            "readable", None
        )

    def remove_writer(self, fd: Any) -> bool:
        return descriptor_of(fd) in self._world.sockets and self._socket(fd).set_loop_callback(
            "writable", None
        )


def _resolve(future: asyncio.Future[Any], value: Any) -> None:
    if not future.done():
        future.set_result(value)


def _reject(future: asyncio.Future[Any], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)
