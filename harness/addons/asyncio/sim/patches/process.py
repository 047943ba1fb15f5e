"""Patches for threads, subprocesses, signals and the exit of a process.

Calls that would create a real process, or end or interrupt the simulator itself, are rejected with `NotSimulated`.

During a run, each replacement is called with the world (the running simulation) followed by the original arguments.
`world.current()` is the calling simulated process. The test is such a process too; it is the one without simulated
files (`current_files()` is None), and it keeps the real PID and the real `atexit`.
"""

from __future__ import annotations

import _thread
import atexit
import functools
import importlib
import os
import queue
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

from splitbrain.harness.addons.asyncio.sim.patches.base import (
    Patch,
    PatchedWorld,
    current_files,
    function_patch,
    simulated_only,
)
from splitbrain.harness.addons.asyncio.sim.process import subprocesses, threads
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.protocols import FIRST_PID
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

# The rejected names of `signal` and of `multiprocessing`.
SIGNAL_FUNCTIONS = ("pthread_kill", "alarm", "setitimer", "pause", "sigwait", "sigwaitinfo", "sigtimedwait")
MULTIPROCESSING = ("Pool", "Manager", "Queue", "SimpleQueue", "JoinableQueue", "Pipe")
_real_pid, _real_register, _real_unregister = os.getpid, atexit.register, atexit.unregister


def functions() -> Iterator[Patch]:
    """Yield the patches of functions."""
    for name in filter(vars(_thread).__contains__, ("start_new_thread", "start_new")):
        yield simulated_only(_thread, name, _start_new_thread)
    for name in filter(vars(_thread).__contains__, ("allocate_lock", "allocate")):
        yield function_patch(_thread, name, lambda _world: threads.make_lock())
    # `makes` is the class of the simulated locks, for `isinstance`. `_self` is passed if a class stores the function.
    yield function_patch(_thread, "RLock", lambda _world: threads.make_rlock(), makes=cpython.PyRLock)
    for name in ("Lock", "_allocate_lock"):
        yield function_patch(
            threading, name, lambda _world, *_self: threads.make_lock(), makes=threads.SimLock
        )
    yield function_patch(threading, "RLock", lambda _world, *_self: threads.make_rlock())
    yield function_patch(atexit, "register", _register_at_exit)
    yield function_patch(atexit, "unregister", _unregister_at_exit)
    for name, result in (
        ("set_wakeup_fd", -1),
        ("siginterrupt", None),
        ("pthread_sigmask", set),
        ("sigpending", set),
    ):
        yield simulated_only(signal, name, functools.partial(_without_effect, result))
    yield function_patch(os, "getpid", _getpid)
    yield function_patch(os, "kill", _kill)
    yield function_patch(signal, "raise_signal", lambda world, number: _kill(world, _getpid(world), number))
    yield function_patch(signal, "signal", _set_handler)
    yield function_patch(signal, "getsignal", _get_handler)
    if hasattr(os, "reload_environ"):  # the real environment holds what other hosts have set
        yield function_patch(os, "reload_environ", lambda _world: None)
    yield from _rejected_functions()


def _rejected_functions() -> Iterator[Patch]:
    for name in ("fork", "forkpty", "posix_spawn", "posix_spawnp", "system"):
        if hasattr(os, name):
            yield function_patch(os, name, _reject_new_process)
    yield function_patch(importlib.import_module("_posixsubprocess"), "fork_exec", _reject_new_process)
    for owner, names in ((os, ("_exit", "abort", "killpg")), (signal, SIGNAL_FUNCTIONS)):
        for name in filter(vars(owner).__contains__, names):
            yield function_patch(
                owner, name, functools.partial(_reject_acting_on_simulator, f"{owner.__name__}.{name}")
            )


def attributes() -> Iterator[Patch]:
    """Yield the patches of classes and methods."""
    yield Patch(queue, "SimpleQueue", threads.SimpleQueue)
    yield Patch(threading.Thread, "start", threads.start_thread)
    yield Patch(threading.Thread, "join", threads.join_thread)
    yield Patch(threading.Thread, "is_alive", threads.is_thread_alive)
    yield Patch(subprocess, "Popen", subprocesses.Child)


def multiprocessing_patches(module: Any) -> Iterator[Patch]:
    """Yield the patches of `multiprocessing`."""
    yield from (simulated_only(module, name, _reject_new_process) for name in MULTIPROCESSING)


def sanic_patches(module: Any) -> Iterator[Patch]:
    """Yield the patch of Sanic, which uses `multiprocessing` even for one worker: run that worker in the process."""
    real = vars(module.StartupMixin)["serve"].__func__

    def serve(cls: Any, /, primary: Any = None, **options: Any) -> None:
        # `primary` is the main application. Its listeners for "main_process" events need Sanic's process manager.
        listeners = primary.listeners if primary is not None else {}
        needs_manager = any(listeners[event] for event in listeners if event.startswith("main_process"))
        if primary is None or primary.state.workers != 1 or needs_manager:
            real(cls, primary, **options)
        else:
            cls.serve_single(primary)

    yield Patch(module.StartupMixin, "serve", classmethod(serve))


def _start_new_thread(
    world: PatchedWorld, function: Callable[..., Any], args: Any, kwargs: Any = None
) -> int:
    return world.threads.start(lambda: function(*args, **(kwargs or {}))).ident


def _register_at_exit(world: PatchedWorld, function: Any, *args: Any, **kwargs: Any) -> Any:
    if current_files() is None:  # the test's process is the real one
        return _real_register(function, *args, **kwargs)
    world.current().at_exit.append(functools.partial(function, *args, **kwargs))
    return function


def _unregister_at_exit(world: PatchedWorld, function: Any) -> None:
    if current_files() is None:
        _real_unregister(function)
    calls = world.current().at_exit
    calls[:] = [call for call in calls if getattr(call, "func", None) != function]


def _without_effect(result: Any, *_args: Any, **_kwargs: Any) -> Any:
    """Do nothing, and return `result`; if that is a class such as `set`, return a new instance of it.

    This replaces the functions that configure signals. Simulated signals never interrupt a call, and cannot be blocked.
    """
    return result() if callable(result) else result


def _getpid(world: PatchedWorld) -> int:
    process = world.current()
    return _real_pid() if process.files is None else process.pid


def _kill(world: PatchedWorld, pid: int, number: int) -> None:
    process = world.current()
    if pid == _real_pid():  # the caller means itself: it is the test, or read its PID before the run
        pid = process.pid
    elif pid < FIRST_PID:  # not a simulated process
        _reject_acting_on_simulator("os.kill")
    process.kill(pid, number)


def _get_handler(world: PatchedWorld, number: int) -> Any:
    return world.current().handlers.get(number, signal.SIG_DFL)


def _set_handler(world: PatchedWorld, number: int, handler: Any) -> Any:
    if not callable(handler) and handler not in (signal.SIG_DFL, signal.SIG_IGN):
        raise TypeError("signal handler must be signal.SIG_IGN, signal.SIG_DFL, or a callable object")
    previous = _get_handler(world, number)
    world.current().handlers[number] = handler
    return previous


def _reject_acting_on_simulator(name: str, *_args: Any, **_kwargs: Any) -> NoReturn:
    raise NotSimulated(
        f"{name} would act on the simulator itself; end a program with sys.exit, or let the test kill its host"
    )


def _reject_new_process(*_args: Any, **_kwargs: Any) -> NoReturn:
    raise NotSimulated(
        "a process was made by os.fork, os.system, multiprocessing or the like, which the simulator does not have; "
        "start a Python program with subprocess, or use threads"
    )
