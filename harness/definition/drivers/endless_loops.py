"""Interrupts an operation that keeps sending requests after its timeout, such as the drain of a broken queue.

Each such operation would otherwise load the system for the rest of the run. Its outcome is already unknown, so stopping
it is like the crash of a client. An operation that is merely blocked, or sleeps between its attempts, is left alone.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable

GRACE_S = 0.2
SAMPLES, SAMPLE_S = 10, 0.02


class EndlessLoop(BaseException):
    """Raised in the thread of the operation. It is no `Exception`, so that a retry loop does not catch it."""

    def __str__(self) -> str:
        return "the operation was still looping after its timeout; bound its loop with `time_left_s()`"


async def interrupt_if_looping(thread_id: Callable[[], int | None]) -> None:
    """Raise `EndlessLoop` in a thread if each sample finds it in another call; `thread_id` is None once it is done."""
    await asyncio.sleep(GRACE_S)
    previous = None
    for _ in range(SAMPLES):
        await asyncio.sleep(SAMPLE_S)
        frame = sys._current_frames().get(thread_id() or 0)  # noqa: SLF001 - documented
        if frame is None or frame is previous:
            return
        previous = frame
    import ctypes  # noqa: PLC0415 - rarely needed

    ctypes.pythonapi.PyThreadState_SetAsyncExc(
        ctypes.c_ulong(thread_id() or 0), ctypes.py_object(EndlessLoop)
    )
