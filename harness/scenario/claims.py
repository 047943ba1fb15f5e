"""What programs of a simulated run assert by `harness.properties`, or by the assertions of Antithesis' SDK."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Iterator, Mapping
from typing import Any

from splitbrain.harness import properties
from splitbrain.harness.scenario import sdk
from splitbrain.harness.scenario.values import Place, asserted_at, cut, shown
from splitbrain.harness.scenario.watch import BREAKS
from splitbrain.harness.sim.world import World

BROKEN_MAX = 30
ENABLED = 0.25  # of the runs take a rare path at all


class Claims:
    """Takes them down; satisfies `properties.Listener`.

    Attributes:
        broken: of what must always hold, in a sentence each, once for each name.
        reached: for each name of what should sometimes hold, whether it did.
        place: the line with which the first of `broken` was asserted.
    """

    def __init__(self, world: World) -> None:
        self.broken: dict[str, str] = {}
        self.reached: dict[str, bool] = {}
        self.place: Place | None = None
        self._world = world
        self._rare: dict[str, tuple[random.Random, bool]] = {}

    def always(
        self,
        holds: bool,  # noqa: FBT001 - as asserted
        what: str,
        details: Mapping[str, Any],
        place: Place | None = None,
    ) -> None:
        """Note the first time that it does not hold; by default it is asserted by the line that runs."""
        if holds or what in self.broken or len(self.broken) >= BROKEN_MAX:
            return
        if self.place is None:
            self.place = place or asserted_at()
        host = self._world.current().host.name
        values = ", ".join(f"{name} = {cut(shown(value))}" for name, value in details.items())
        said = f'"{what}" does not hold{f": {values}" if values else ""}'
        self.broken[what] = f"{host}: {said}"
        self._world.emit(host, f"{BREAKS}: {said}")

    def sometimes(self, holds: bool, what: str) -> None:  # noqa: FBT001 - as asserted
        """Note whether it ever held."""
        self.reached[what] = self.reached.get(what, False) or holds

    def buggify(self, name: str, probability: float) -> bool:
        """Draw from a stream of that name."""
        if name not in self._rare:
            stream = self._world.streams.stream(f"buggify/{name}")
            self._rare[name] = stream, stream.random() < ENABLED
        rng, is_enabled = self._rare[name]
        taken = is_enabled and rng.random() < probability
        if taken:
            self._world.emit(self._world.current().host.name, f"takes the rare path {name!r}")
        return taken

    @contextlib.contextmanager
    def listening(self) -> Iterator[None]:
        """Hear the programs of the run."""
        with properties.listening(self), sdk.understood():
            yield
