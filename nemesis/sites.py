"""Sites: the places in an unmodified program at which a fault can be injected, and the clusters that report them.

A site is a system call with an effect outside the process, such as the rename of a certain file. A cluster that traces
its programs reports each *visit* of a site before the call is made, and can *hold* (suspend) the thread there.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, Protocol, runtime_checkable

#: What a call does: change a file, sync one, send on a socket, or write to the program's log.
Effect = Literal["file", "sync", "send", "log"]
SITES_MAX = 5000  # the most distinct sites that one run keeps track of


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
    """

    node: str
    effect: Effect
    call: str
    site: str
    callers: int = 0
    is_recovering: bool = False
    functions: tuple[str, ...] = ()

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
