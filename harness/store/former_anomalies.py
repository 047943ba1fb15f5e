"""The names that earlier releases gave to anomalies. They cannot be migrated, only matched with those of a rerun."""

from __future__ import annotations

import re

#: The anomaly of a fatal signal that was not named after it: without output, or the last frame of a backtrace.
_UNNAMED_SIGNAL = re.compile(r"crash: (nothing$|## +# +in |@ +# |\S*\(\S*\) ?\[#\]$)")
#: The file and the function with which the anomaly of a panic ends.
_SOURCE = re.compile(r" \[[\w.+-]+\.[a-z]+(: [^\]]+)?\]$")
#: What blank lines around a node's last line of output left in the anomaly of a crash.
_BLANK_LINES = re.compile(r"^crash: (?:/ )?(.+) /$")


def is_unnamed_signal(saved: str) -> bool:
    """Whether an earlier release may have given this name to a crash that is now named after its signal."""
    return _UNNAMED_SIGNAL.match(saved) is not None


def is_former_name(saved: str, anomaly: str, *, is_cut: bool = False) -> bool:
    """Whether an earlier release gave the name `saved` to this anomaly, which `is_cut` if it has its full length.

    Up to 0.8.0 a panic lacked its file and function, and a crash kept blank lines. Up to 0.6.0 a panic also lacked a
    message on the next line.

    >>> is_former_name("panicked at log.rs:#:#:", "panicked at log.rs:#:#: gap")
    True
    >>> [is_former_name(saved, "panic: gap [log.go: add]") for saved in ("panic: gap", "panic: gap [log.go: cut]")]
    [True, False]
    >>> is_former_name("crash: / out of memory /", "crash: out of memory")
    True
    """
    if _BLANK_LINES.sub(r"crash: \1", saved) == anomaly:
        return True
    message = _SOURCE.sub("", anomaly)
    if message != anomaly and is_cut and not _SOURCE.search(saved):
        saved = saved[: len(message)]  # today's message was cut to make room for its source
    return saved == message or (saved.endswith(":") and anomaly.startswith(f"{saved} "))
