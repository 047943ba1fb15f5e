"""Starts asyncio subprocesses, and makes sure that they end before their event loop is closed.

A subprocess keeps running if the task that waits for it is cancelled. `finish` ends one, and `finish_all` ends every
process that `start` started on this loop. Its pipes are closed too, even if a grandchild still holds them.
"""

from __future__ import annotations

import asyncio
import contextlib
from asyncio.subprocess import Process
from typing import Any
from weakref import WeakKeyDictionary

PIPES_S_MAX = 0.5
_running: WeakKeyDictionary[asyncio.AbstractEventLoop, list[Process]] = WeakKeyDictionary()


async def start(*argv: str, **options: Any) -> Process:
    """Start a process like `asyncio.create_subprocess_exec`, and register it for `finish_all`."""
    starting = asyncio.ensure_future(asyncio.create_subprocess_exec(*argv, **options))
    try:
        process = await asyncio.shield(starting)
    except asyncio.CancelledError:
        await _abort_start(starting)
        raise
    loop = asyncio.get_running_loop()
    _running[loop] = [other for other in _running.get(loop, ()) if other.returncode is None] + [process]
    return process


async def _abort_start(starting: asyncio.Future[Process]) -> None:
    """End a process whose start was cancelled.

    asyncio kills it and waits until its pipes are closed. If the loop is about to end, the pipes are never connected
    and that wait would hang, so it is cancelled too.
    """
    while not starting.done():
        await asyncio.wait([starting], timeout=PIPES_S_MAX)
        starting.cancel()
    if not starting.cancelled() and starting.exception() is None:
        await finish(starting.result())


async def finish(process: Process) -> None:
    """Kill the process if it still runs, and wait for its end."""
    transport: asyncio.SubprocessTransport = process._transport  # type: ignore[attr-defined]  # noqa: SLF001 - nothing else closes all pipes
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        # Close stdin, stdout and stderr: asyncio also waits for these pipes, and a grandchild may hold them.
        for number in range(3):
            pipe = transport.get_pipe_transport(number)
            if pipe is not None:
                with contextlib.suppress(AttributeError):  # a closed pipe has no loop
                    getattr(pipe, "abort", pipe.close)()
        await process.wait()
    transport.close()


async def finish_all() -> None:
    """End all processes that `start` started on the running loop."""
    await asyncio.gather(*map(finish, _running.pop(asyncio.get_running_loop(), ())))
