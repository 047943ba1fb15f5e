"""Sites: the calls of an unmodified program before which a fault can be injected, and the clusters that report them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, Protocol, runtime_checkable

Effect = Literal["file", "sync", "send", "log"]
SITES_MAX = 5000


@dataclass(slots=True)
class Visit:
    """The arrival of a node's thread at a site, just before it makes the call.

    Attributes:
        call: such as `rename(state.tmp, state)`.
        site: the call without numbers in file names, and with the thread's previous call if there are no `callers`.
        callers: a digest of the call stack, or 0. Unlike `site`, it differs between builds.
        is_recovering: the node has restarted, and no poll has found it ready yet.
        functions: once the thread is held, the innermost callers that have symbols.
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


#: Returns None, or a future until whose end the thread is held.
SiteListener = Callable[[Visit], asyncio.Future[None] | None]


@runtime_checkable
class SiteTarget(Protocol):
    """A cluster that can hold a thread at a site."""

    def watch_sites(self, listener: SiteListener) -> None:
        """Report each visit of a site; to be called before the nodes start."""
