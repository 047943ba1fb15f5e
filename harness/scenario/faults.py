"""The faults of a scenario's run: drawn for its nodes, fitted to its length, injected beside its test."""

from __future__ import annotations

import asyncio
import inspect
from asyncio import sleep  # by name, since tests often patch `asyncio.sleep`
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.harness.errors import ConfigError
from splitbrain.harness.record.events import NEMESIS
from splitbrain.harness.record.fault_events import FaultJournal
from splitbrain.harness.run.injector import Injector
from splitbrain.harness.scenario.context import Test
from splitbrain.harness.scenario.effects import CountingProver
from splitbrain.harness.sim.world import World
from splitbrain.nemesis.plan.composition import kinds_in, parse
from splitbrain.nemesis.plan.faults import FaultError
from splitbrain.nemesis.plan.kinds import FaultKind, kind
from splitbrain.nemesis.plan.schedule import FaultEvent, draw

LIMIT_S = 20.0  # the default duration of faults

FaultPlan = tuple[FaultEvent, ...]
Observer = Callable[[str, str], None]


def check_kinds(kinds: Sequence[str]) -> None:
    """Raise `ConfigError` for a kind of fault that does not exist, or that no scenario can have."""
    try:
        for name in kinds_in(parse(one) for one in kinds):
            _check_kind(kind(name))
    except FaultError as error:
        raise ConfigError(str(error)) from None


def draw_faults(world: World, kinds: Sequence[str], limit_s: float) -> FaultPlan:
    """Draw faults for so many seconds on the current nodes."""
    if not kinds or not world.nodes:
        return ()
    try:
        return draw(kinds, tuple(world.nodes), limit_s * 1000, world.streams.stream)
    except FaultError as error:
        raise ConfigError(str(error)) from None


def fit_faults(world: World, kinds: Sequence[str], length_s: float) -> FaultPlan:
    """Draw faults for a test of this length.

    They are drawn for a duration between the test's own and a much longer one, so that some last for seconds, and then
    moved so that the first one starts before the test ends.
    """
    rng = world.streams.stream("faults/length")
    longest = max(4.0, LIMIT_S / length_s)
    events = draw_faults(world, kinds, length_s * longest ** rng.random())
    if not events:
        return ()
    first_ms = min(event.start_ms for event in events)
    early_ms = max(0, first_ms - int(1000 * length_s * 0.8 * rng.random()))
    return tuple(
        msgspec.structs.replace(event, start_ms=event.start_ms - early_ms, stop_ms=event.stop_ms - early_ms)
        for event in events
    )


def _check_kind(asked: FaultKind) -> None:
    why = None
    if asked.category == "membership":
        why = "changes a cluster's membership, which a scenario does not have"
    elif asked.draw_trigger is not None:
        why = "is triggered by cluster events, which a scenario does not report"
    elif asked.base_name in ("stop", "rolling-restart"):
        why = "sends a signal, which needs real servers"
    if why is not None:
        raise ConfigError(f"the fault {asked.name} {why}; use a scheduled fault, such as kill or partition")


@dataclass(slots=True)
class Injection:
    """A fault that was injected, with the virtual times of its start and its heal."""

    event: FaultEvent
    description: str
    start_ns: int
    stop_ns: int | None = None


class ScenarioFaults:
    """Runs the test, and injects faults beside it.

    Attributes:
        events: the planned faults; set once the test has added its nodes and first waits.
        injector: performs them; this object is its journal.
    """

    def __init__(
        self, world: World, choose: Callable[[], FaultPlan], observer: Observer | None = None
    ) -> None:
        self.events: FaultPlan = ()
        self.unanswered_ns: int | None = None
        self._world = world
        self._choose = choose
        self._observer = observer
        self._journal = FaultJournal()
        self.injector: Injector | None = None

    def record(self, _process: str, _type: str, f: str, /, *, value: Any) -> None:
        """Pass a completed injection or heal to the observer."""
        if self._observer is not None and (text := self._journal.add(f, value)):
            self._observer(NEMESIS, text)

    async def run_test(self, test: Test) -> None:
        """Run the test to its end."""
        faults = asyncio.ensure_future(self._inject())
        self._world.loop.hide(faults)
        made = test()
        try:
            if not inspect.isawaitable(made):
                raise ConfigError(
                    f"the test returned {made!r} instead of an awaitable; make it an async function"
                )
            await made
        finally:
            if self.injector is not None:
                await self.injector.abandon()
            if not faults.cancel():
                faults.result()  # what was wrong with the faults matters more than what the test made of it

    async def _inject(self) -> None:
        self.events = self._choose()
        if self.events:  # healing starts every node that does not run, also one that has ended by itself
            self.injector = Injector(self._world, self, self.events, prover=CountingProver(self._world))
            await self.injector.perform(self._sleep_until)
            await self.injector.heal_all()

    async def _sleep_until(self, at_us: int) -> None:
        await sleep(max(0.0, at_us / 1e6 - self._world.loop.time()))
