"""The limit on open files, which bounds client connections so that the log can always open a file."""

from __future__ import annotations

from splitbrain._open_files import raise_limit

#: Descriptors for the log, peers, forwarded requests, and connections that are accepted only to be rejected.
RESERVED = 512


def for_connections(wanted: int) -> int:
    """Raise the limit on open files for `wanted` connections, as far as allowed; return how many connections fit."""
    limit = raise_limit(wanted + RESERVED)
    if limit == wanted + RESERVED:
        return wanted
    return max(limit - RESERVED, limit // 2)  # under a very low limit, reserve only half of it
