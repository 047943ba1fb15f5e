"""Links that a test cuts or holds itself, in addition to the faults of the nemesis."""

from __future__ import annotations

from collections.abc import Callable, Iterable

Ends = tuple[str, str]  # the source and destination hosts of one direction of a link


class LinkControl:
    """The test's settings for all links.

    Attributes:
        cut: links that deliver nothing.
        held: links whose deliveries wait for `release`, each with the callbacks that make those deliveries. Holding a
            link never makes a connection time out.
    """

    def __init__(self) -> None:
        self.cut: set[Ends] = set()
        self.held: dict[Ends, list[Callable[[], object]]] = {}

    def hold(self, links: Iterable[Ends]) -> None:
        """Make deliveries on these links wait."""
        for ends in links:
            self.held.setdefault(ends, [])

    def defer_if_held(self, src: str, dst: str, arrive: Callable[[], object]) -> bool:
        """If the link is held, queue the delivery `arrive` until the link is released. Return whether it was queued."""
        waiting = self.held.get((src, dst))
        if waiting is None:
            return False
        waiting.append(arrive)
        return True

    def release(self, links: Iterable[Ends]) -> None:
        """Stop holding these links, and make their waiting deliveries in order."""
        for ends in links:
            for arrive in self.held.pop(ends, ()):
                arrive()
