"""Collects the assertions of a run's programs: `harness.sim.properties` and those of the Antithesis SDK.

A simulated program calls `always(condition)`, which must hold each time; `sometimes(condition)`, which must hold at
least once in some run; and `buggify(name)`, which asks whether to take a rare code path. The base class `Outcomes`
stores the results and handles `sometimes`. This module adds source locations, events for the timeline, and `buggify`.
"""

from __future__ import annotations

import contextlib
import random
from collections.abc import Iterator, Mapping
from typing import Any

from splitbrain.harness.addons.asyncio.scenario import antithesis
from splitbrain.harness.addons.asyncio.scenario.observer import ASSERTION_FAILED
from splitbrain.harness.addons.asyncio.scenario.variables import Location, current_location, cut, shown
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.sim import properties

BUGGIFY_PROBABILITY = 0.25  # that a run enables a given rare path


class Assertions(properties.Outcomes):
    """The outcomes of all assertions in one run; implements `properties.Listener`.

    Attributes:
        location: where the first `always` failed.
    """

    def __init__(self, world: World) -> None:
        super().__init__()
        self.location: Location | None = None
        self._world = world
        self._rare_paths: dict[str, tuple[random.Random, bool]] = {}  # by name: generator, is enabled

    def always(
        self,
        holds: bool,  # noqa: FBT001 - the asserted condition
        what: str,
        details: Mapping[str, Any],
        location: Location | None = None,
    ) -> None:
        """Record the first failure of the assertion named `what`; the default location is the line that is running."""
        if holds or not self.is_new_failure(what):
            return
        if self.location is None:
            self.location = location or current_location()
        host = self._world.current().host.name
        values = ", ".join(f"{name} = {cut(shown(value))}" for name, value in details.items())
        message = self.add_failure(host, what, values)
        self._world.emit(host, f"{ASSERTION_FAILED}: {message}")

    def buggify(self, name: str, probability: float) -> bool:
        """Decide whether to take the rare code path `name`, as in FoundationDB's BUGGIFY.

        Each path has its own random stream. It is enabled or disabled for the whole run; if enabled, it is taken with
        the given probability.
        """
        if name not in self._rare_paths:
            stream = self._world.streams.stream(f"buggify/{name}")
            self._rare_paths[name] = stream, stream.random() < BUGGIFY_PROBABILITY
        rng, is_enabled = self._rare_paths[name]
        taken = is_enabled and rng.random() < probability
        if taken:
            self._world.emit(self._world.current().host.name, f"takes the rare path {name!r}")
        return taken

    @contextlib.contextmanager
    def listening(self) -> Iterator[None]:
        """Collect the assertions that are made within this context."""
        with properties.listening(self), antithesis.redirected():
            yield
