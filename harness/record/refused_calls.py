"""The calls that a virtual cluster fails as a kernel without them would: which matter, and how their errors read."""

from __future__ import annotations

import re
from collections.abc import Iterable

REMEDY = "which the virtual cluster cannot simulate; switch that feature off, or use --cluster local"
#: Programs use these to tune or inspect. With or without them, they store and send data by the same code.
_PROBES = ("getsockopt", "setsockopt", "perf_event_open", "socket of another family", "fchmodat2", "cachestat",
           "statmount", "listmount", "mseal", "map_shadow_stack")  # fmt: skip
#: The error of a call, by the start of its name.
_ERRORS = {
    ("getsockopt", "setsockopt"): "ENOPROTOOPT|protocol not available",
    ("socket",): "EAFNOSUPPORT|EPROTONOSUPPORT|(protocol|family) not supported",
    ("clock_", "settimeofday", "adjtimex"): "EPERM|operation not permitted",
}
_MISSING_CALL = "ENOSYS|function not implemented"


def without_probes(calls: Iterable[str]) -> list[str]:
    """Return the calls without which a program takes another path, so that its usual one is not tested."""
    return [call for call in calls if not call.startswith(_PROBES)]


def quoted_in(text: str, calls: Iterable[str]) -> list[str]:
    """Return the calls whose error a message quotes.

    >>> quoted_in("panic: function not implemented", ["io_setup", "settimeofday"])
    ['io_setup']
    """
    return [call for call in calls if re.search(_error_of(call), text, re.IGNORECASE)]


def explanation(calls: list[str], caller: str = "a node") -> str:
    """Return the text that attributes an error to these calls. Probes are named only if there is no other call."""
    return f"{caller} called {' and '.join(without_probes(calls) or calls)}, {REMEDY}"


def _error_of(call: str) -> str:
    return next((error for starts, error in _ERRORS.items() if call.startswith(starts)), _MISSING_CALL)
