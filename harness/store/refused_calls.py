"""The calls that fail only because of the harness: which matter, and how their errors read.

A virtual cluster fails some calls as a kernel without them would, and records each. Linux rejects some calls on a FUSE
disk before they reach the harness, so a node's error message is the only sign of those.

A virtual run is unknown, and not invalid, if a node exits within 3 s of its first refused call and has sent fewer than
ten responses since (10 ms for a bad memory access). The same holds if the call's error is quoted by the last line
before an exit, by a panic, by a failed start or recovery, or by an operation that never succeeds. A warning is no
quotation.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from splitbrain.harness.store.cluster_facts import Facts

REMEDY = "which the virtual cluster cannot simulate; switch that feature off, or use --cluster local"
FUSE_CALLS = "fallocate to collapse or insert a range, open with O_TMPFILE, or setxattr"
_FUSE_REMEDY = "which the FUSE disk does not support; switch that feature off, or use --disk-backend shim"
#: Programs use these to tune or inspect. With or without them, they store and send data by the same code.
_PROBES = ("getsockopt", "setsockopt", "perf_event_open", "socket of another family", "fchmodat2", "cachestat",
           "statmount", "listmount", "mseal", "map_shadow_stack")  # fmt: skip
#: The error of a call, by the start of its name.
_ERRORS = {
    ("getsockopt", "setsockopt"): "ENOPROTOOPT|protocol not available",
    ("socket",): "EAFNOSUPPORT|EPROTONOSUPPORT|(protocol|family) not supported",
    ("clock_", "settimeofday", "adjtimex"): "EPERM|operation not permitted",
    # Only as an errno: programs also use these words in sentences of their own.
    (FUSE_CALLS,): r"\bE(OPNOTSUPP|NOTSUP)\b|(^|[:\]] |[\"'(])operation not supported(?! \w)",
}
_MISSING_CALL = "ENOSYS|function not implemented"
#: A program goes on after such a line.
_WARNING = re.compile(r"\bwarn(ing)?\b|falling back", re.IGNORECASE)
#: The lines that the runtimes of Go, Java, Node and Rust print after a fatal error.
_STACK_LINE = re.compile(r"$|\s|\}|goroutine \d|created by |\S+\(.*\)$|note: |stack backtrace:|Node\.js v")


def possible_refusals(facts: Facts) -> tuple[str, ...]:
    """Return the calls that were refused in a run, or may have been."""
    return (FUSE_CALLS,) if facts.disk_backend == "fuse" else facts.refused_calls


def without_probes(calls: Iterable[str]) -> list[str]:
    """Return the calls without which a program takes another path, so that its usual one is not tested."""
    return [call for call in calls if not call.startswith(_PROBES)]


def quoted_in(text: str, calls: Iterable[str]) -> list[str]:
    """Return the calls whose error a message quotes, other than in a warning.

    >>> quoted_in("panic: function not implemented", ["io_setup", "settimeofday"])
    ['io_setup']
    """
    # The end of a log is quoted with slashes between its lines.
    errors = [line for line in re.split(r"\n| / ", text) if not _WARNING.search(line)]
    return [call for call in calls if any(re.search(_error_of(call), line, re.IGNORECASE) for line in errors)]


def last_message(output: Sequence[str]) -> str:
    """Return the last line of a program's output that is no part of a stack trace."""
    return next((line for line in reversed(output) if not _STACK_LINE.match(line)), "")


def explanation(calls: Sequence[str], caller: str = "a node") -> str:
    """Return the text that attributes an error to these calls. Probes are named only if there is no other call."""
    if FUSE_CALLS in calls:
        return f"{caller} got EOPNOTSUPP, so it probably called {FUSE_CALLS}, {_FUSE_REMEDY}"
    return f"{caller} called {' and '.join(without_probes(calls) or calls)}, {REMEDY}"


def _error_of(call: str) -> str:
    return next((error for starts, error in _ERRORS.items() if call.startswith(starts)), _MISSING_CALL)
