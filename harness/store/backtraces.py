"""Reads what a program prints when it crashes or panics, so that the failure is named after its function."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import dropwhile, filterfalse, pairwise, takewhile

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

SOURCE_CHARS = 80
_GAP_LINES_MAX = 6  # before a frame; a later one belongs to another message
_FILE = r"(?<![\w.+-])(?P<file>[\w.+-]+\.(?:[ch](?:c|h|pp|xx)?|go|rs|py|java|kt|scala|zig))"
#: Before the message: `log.c:63: append: ` from glibc's `assert`, or `log.cc:63] ` from a logger.
_PREFIX = re.compile(rf"{_FILE}:\d+(?:: (?P<function>[A-Za-z_].*): $)?")
_CPP_NAME = re.compile(r"([\w:~]+)(?:<[^()]*>)?\(")
_PYTHON_FRAME = re.compile(rf'\s*File "[^"]*?{_FILE}", line \d+, in (?P<function>\S+)')
#: The frames that follow a panic. Each pattern is matched against two lines.
_FOLLOWING_FRAMES = [
    re.compile(pattern)
    for pattern in (
        rf"(?:\S*/)?(?P<function>\S+)\(.*\)\n\t\S*?{_FILE}:\d+",  # Go
        rf"\s+\d+: (?P<function>.+?)(?:::h[0-9a-f]{{16}})?\n\s+at \S*?{_FILE}:\d+",  # Rust
        rf"\s+at (?:\S*\.)?(?P<function>[\w$]+\.[\w$<>]+)\({_FILE}:\d+",  # Java
        rf"\s+#\d+ 0x[0-9a-f]+ in (?P<function>[^\s(]+).*?{_FILE}:\d+",  # the sanitizers
        rf".*==> {_FILE}:\d+ '(?P<function>.*)' is not true",  # Redis names the condition instead
    )
]
#: The frames that only report a panic: those of runtimes, loggers and helpers for assertions.
_REPORTER = re.compile(
    r"^(runtime|log|zap|zapcore|logrus|zerolog)\.|^<?(std|core|alloc)::|^_*(rust|asan|interceptor)"
    r"|(?i:panic|fatal|assert)\w*$|^(mem(cpy|move|set|cmp)|str(len|cpy|cmp)|free|operator)$"
)


def source_of_panic(before: Sequence[str], prefix: str, after: Sequence[str]) -> str:
    """Return the file and the function of a panic or a failed assertion, without its line; "" if they are unknown.

    `prefix` is what precedes the message in its line, and `before` and `after` are the lines around that.

    >>> source_of_panic([], "db: src/log.c:63: append_entry: ", [])
    'log.c: append_entry'
    >>> source_of_panic(['  File "/srv/db.py", line 7, in vote', "    assert term"], "", [])
    'db.py: vote'
    """
    for frame in _frames(before, prefix, after):
        function = frame["function"] or ""
        if frame.re is _PREFIX:
            function = name[1] if (name := _CPP_NAME.search(function)) else function
        elif _REPORTER.search(function):
            continue
        source = f"{frame['file']}: {function}" if function else frame["file"]
        return re.sub(r"[\[\]]", "", source)[:SOURCE_CHARS]
    return ""


def _frames(before: Sequence[str], prefix: str, after: Sequence[str]) -> Iterator[re.Match[str]]:
    """Yield the frames of a panic in any of the formats, innermost first."""
    traceback = takewhile(lambda line: line.startswith(" "), reversed(before))
    yield from filter(None, [_PREFIX.search(prefix[-_LINE_CHARS:])])
    yield from filter(None, (_PYTHON_FRAME.match(line[:_LINE_CHARS]) for line in traceback))
    distance = 0
    for pair in pairwise(line[:_LINE_CHARS] for line in (*after, "")):
        frames = [*filter(None, (pattern.match("\n".join(pair)) for pattern in _FOLLOWING_FRAMES))]
        yield from frames
        if (distance := 0 if frames else distance + 1) > _GAP_LINES_MAX:
            return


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
