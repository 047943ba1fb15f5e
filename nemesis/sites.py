"""Sites: the places in an unmodified program at which a fault can be injected, and the clusters that report them.

A site is a system call with an effect outside the process, such as the rename of a certain file. A cluster that traces
its programs reports each *visit* of a site before the call is made, and can *hold* (suspend) the thread there.
"""

from __future__ import annotations

import asyncio
import functools
import re
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, Protocol, runtime_checkable

#: What a call does: change a file, sync one, send on a socket, or write to the program's log.
Effect = Literal["file", "sync", "send", "log"]
SITES_MAX = 5000  # the most distinct sites that one run keeps track of
#: For each site, the number of faults of each kind that were injected there.
SiteFaults = dict[str, dict[str, int]]
KILL, POWER_LOSS, DISK_ERROR = "kill", "power-loss", "disk"
HOLD, LONG_HOLD = "hold", "long-hold"
#: The calls that fail while a disk returns errors.
_FALLIBLE_CALLS = ("write(", "create(", "allocate(", "sync(")
#: A decimal or hexadecimal number within a file name.
_NUMBER = re.compile(r"(?<![a-z])[0-9a-f]*\d[0-9a-f]*(?![a-z])|\d+", re.IGNORECASE)


@functools.lru_cache(SITES_MAX)
def without_numbers(call: str) -> str:
    """Replace the numbers in file names, which differ from visit to visit.

    >>> without_numbers("rename(0a12.tmp, state7)")
    'rename(#.tmp, state#)'
    """
    return _NUMBER.sub("#", call)


def can_inject(kind: str, site: str) -> bool:
    """Return whether a kind of fault is aimed at a site. A crash before a log line equals one before the next call."""
    if kind == DISK_ERROR:
        return site.startswith(_FALLIBLE_CALLS)
    return kind not in (KILL, POWER_LOSS) or not site.startswith("log(")


def added(first: SiteFaults, second: SiteFaults) -> SiteFaults:
    """Return the sum of two tables. Above `SITES_MAX`, drop the sites that have been absent for longest."""
    total = {site: counts for site, counts in first.items() if site not in second}
    for site, counts in second.items():
        total[site] = dict(Counter(first.get(site)) + Counter(counts))
    return dict(list(total.items())[-SITES_MAX:])


@dataclass(slots=True)
class Visit:
    """The arrival of a node's thread at a site, just before it makes the call.

    Attributes:
        call: the call and its files, such as `rename(state.tmp, state)`.
        site: the name of the site. It is `call` without the numbers in file names. If `callers` is 0, the name ends
            with ` after ` and the thread's previous call, which tells apart equal calls from different code.
        callers: a hash of the call stack, or 0 if that is unknown. Unlike `site`, it differs between builds.
        is_recovering: whether the node has restarted, and no readiness check has succeeded since.
        functions: the names of the innermost functions on the stack; filled in only once the thread is held.
        previous_call: the thread's previous call, if `site` names it.
        has_served: whether the node has sent anything to a client since it started.
    """

    node: str
    effect: Effect
    call: str
    site: str
    callers: int = 0
    is_recovering: bool = False
    functions: tuple[str, ...] = ()
    previous_call: str = ""
    has_served: bool = False

    @property
    def site_without_context(self) -> str:
        """The site without the thread's previous call."""
        return self.site.partition(" after ")[0]


#: Called for each visit. It returns None to let the thread continue, or a future to hold the thread until that is done.
SiteListener = Callable[[Visit], asyncio.Future[None] | None]


@runtime_checkable
class SiteTarget(Protocol):
    """A cluster that can hold a thread at a site."""

    def watch_sites(self, listener: SiteListener) -> None:
        """Report each visit of a site; to be called before the nodes start."""
