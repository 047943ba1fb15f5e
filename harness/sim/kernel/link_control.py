"""Links that a test itself cuts or holds, beside what the nemesis does to the network."""

from __future__ import annotations

from collections.abc import Callable, Iterable

Ends = tuple[str, str]  # of one direction of a link


class LinkControl:
    """The state of all links, as the test wants it.

    Attributes:
        cut: nothing passes.
        held: what arrives waits for `release`, which calls these; a connection never breaks of it.
    """

    def __init__(self) -> None:
        self.cut: set[Ends] = set()
        self.held: dict[Ends, list[Callable[[], object]]] = {}

    def hold(self, links: Iterable[Ends]) -> None:
        """Let what arrives wait."""
        for ends in links:
            self.held.setdefault(ends, [])

    def waits(self, src: str, dst: str, arrive: Callable[[], object]) -> bool:
        """Whether something has to wait; if so, `arrive` is called once it may pass."""
        waiting = self.held.get((src, dst))
        if waiting is None:
            return False
        waiting.append(arrive)
        return True

    def release(self, links: Iterable[Ends]) -> None:
        """Let all that waits arrive, in order."""
        for ends in links:
            for arrive in self.held.pop(ends, ()):
                arrive()
