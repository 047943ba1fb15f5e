"""Reads the backtrace that a native program prints when it crashes, so that the crash is named after its function."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import dropwhile, filterfalse, takewhile

_LINE_CHARS = 500  # bounds the backtracking of `_FRAME`
#: A frame as printed by gdb and the sanitizers, by glog, and by glibc's `backtrace_symbols`.
_FRAME = re.compile(
    r"\s*#\d+ +0x[0-9a-f]+ +in +([^\s(+]*)|\s*@ +0x[0-9a-f]+ +([^\s(+]*)|\S*\(([^\s()+]*)\S*\) ?\[0x[0-9a-f]+\]$"
)
#: The frames of the C library that deliver a signal or start a thread. Some of them have no name.
_LIBRARY = re.compile(
    r"_*(GI_+)?(|\?\?|sigaction|restore_rt|killpg|pthread_kill\w*|raise|gsignal|abort|assert_\w+|libc_start_\w+"
    r"|start|start_thread|clone3?)$"
)


def failing_frames(output: Sequence[str]) -> list[str]:
    """Return the named frames of a backtrace that ends the output, innermost first, without its signal handler.

    >>> failing_frames(["#0 0x1 in on_signal+9", "#1 0x2 in __sigaction+40", "#2 0x3 in save+0", "#3 0x4 in main"])
    ['save', 'main']
    >>> failing_frames(["#0 0x1 in main", "out of memory"])
    []
    """
    last_lines = takewhile(bool, (_FRAME.match(line[:_LINE_CHARS]) for line in reversed(output)))
    names = [frame[1] or frame[2] or frame[3] or "" for frame in last_lines if frame][::-1]
    below_handler = dropwhile(lambda name: not _LIBRARY.match(name), names)
    return list(filterfalse(_LIBRARY.match, below_handler)) or list(filterfalse(_LIBRARY.match, names))
