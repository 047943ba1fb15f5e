"""The limit on open files, which bounds client connections so that the log can always open a file."""

from __future__ import annotations

import contextlib
import sys

if sys.platform != "win32":  # there, only the simulator imports this module
    import resource

#: Descriptors for the log, peers, forwarded requests, and connections that are accepted only to be rejected.
RESERVED = 512


def for_connections(wanted: int) -> int:
    """Raise the limit on open files for `wanted` connections, as far as allowed; return how many connections fit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = wanted + RESERVED
    goal = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    if soft != resource.RLIM_INFINITY and soft < goal:
        with contextlib.suppress(OSError, ValueError):  # some systems have a lower limit than they report
            resource.setrlimit(resource.RLIMIT_NOFILE, (goal, hard))
            soft = goal
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return wanted
    return max(soft - RESERVED, soft // 2)  # under a very low limit, reserve only half of it
