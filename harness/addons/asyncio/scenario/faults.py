"""Draws the faults of a scenario's run, fits them to the test's duration, and injects them while the test runs.

A scenario is a user's asyncio program with its test, run in a `World` (the simulator). A `FaultEvent` is one fault with
the times of its start and its heal. `kinds` are the user's `--fault` arguments, such as "kill" or "partition".
"""

from __future__ import annotations

import asyncio
import inspect
from asyncio import sleep  # by name, since tests often patch `asyncio.sleep`
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.harness.addons.asyncio.scenario.context import Test
from splitbrain.harness.addons.asyncio.scenario.effects import CountingProver
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.faults import exact
from splitbrain.harness.run.faults.injector import Injector
from splitbrain.harness.store.events import NEMESIS
from splitbrain.harness.store.fault_events import FaultJournal
from splitbrain.nemesis.plan.composition import kinds_in, parse
from splitbrain.nemesis.plan.faults import FaultError, ports_of
from splitbrain.nemesis.plan.kinds import WITHOUT_SCRIPTS, FaultKind, kind
from splitbrain.nemesis.plan.schedule import FaultEvent, draw

LIMIT_S = 20.0  # the default period during which faults are injected
STRETCH_MAX_FLOOR = 4.0  # even for a long test, that period can be up to this many times the test's duration
FIRST_FAULT_WITHIN = 0.8  # the first fault starts within this fraction of the test's duration

FaultPlan = tuple[FaultEvent, ...]
Observer = Callable[[str, str], None]  # takes the source and the text of an event for the timeline


def check_kinds(kinds: Sequence[str]) -> None:
    """Raise `ConfigError` for a kind of fault that is unknown, or that scenarios do not support."""
    try:
        for name in kinds_in(parse(spec) for spec in kinds):
            _check_kind(kind(name))
    except FaultError as error:
        raise ConfigError(str(error)) from None


def draw_faults(world: World, kinds: Sequence[str], limit_s: float) -> FaultPlan:
    """Draw random faults for the world's current nodes, over a period of `limit_s` seconds."""
    if not kinds or not world.nodes:
        return ()
    try:
        return draw(
            kinds, tuple(world.nodes), limit_s * 1000, world.streams.stream, catalogue=WITHOUT_SCRIPTS
        )
    except FaultError as error:
        raise ConfigError(str(error)) from None


def fit_faults(world: World, kinds: Sequence[str], length_s: float) -> FaultPlan:
    """Draw faults for a test that takes `length_s` seconds.

    They are drawn for a period between the test's duration and a much longer one, so that some last for seconds. Then
    they are shifted so that the first one starts before the test ends.
    """
    rng = world.streams.stream("faults/length")
    stretch_max = max(STRETCH_MAX_FLOOR, LIMIT_S / length_s)
    events = draw_faults(world, kinds, length_s * stretch_max ** rng.random())  # a log-uniform period
    if not events:
        return ()
    first_ms = min(event.start_ms for event in events)
    shift_ms = max(0, first_ms - int(1000 * length_s * FIRST_FAULT_WITHIN * rng.random()))
    return tuple(
        msgspec.structs.replace(event, start_ms=event.start_ms - shift_ms, stop_ms=event.stop_ms - shift_ms)
        for event in events
    )


def _check_kind(fault_kind: FaultKind) -> None:
    reason = None
    if fault_kind.category == "membership":
        reason = "changes a cluster's membership, which a scenario does not have"
    elif fault_kind.draw_trigger is not None:
        reason = "is triggered by cluster events, which a scenario does not report"
    elif fault_kind.base_name in ("stop", "rolling-restart"):
        reason = "sends a signal, which needs real servers"
    if reason is not None:
        raise ConfigError(
            f"the fault {fault_kind.name} {reason}; use a scheduled fault, such as kill or partition"
        )


@dataclass(slots=True)
class Injection:
    """A fault that was injected, with the virtual times of its start and its heal."""

    event: FaultEvent
    description: str
    start_ns: int
    stop_ns: int | None = None


class ScenarioFaults:
    """Runs a test, and concurrently a task that injects faults. It also serves as the journal of its `Injector`.

    Attributes:
        events: the planned faults. `choose` returns them once the test has added its nodes and first awaits.
        injector: injects and heals them, and reports each step to the method `record`.
    """

    def __init__(
        self, world: World, choose: Callable[[], FaultPlan], observer: Observer | None = None
    ) -> None:
        self.events: FaultPlan = ()
        self._world = world
        self._choose = choose
        self._observer = observer
        self._journal = FaultJournal()
        self.injector: Injector | None = None

    def record(self, _process: str, _type: str, f: str, /, *, value: Any) -> None:
        """Take a history event of the nemesis; if it completes an injection or a heal, describe it to the observer."""
        if self._observer is not None and (text := self._journal.add(f, value)):
            self._observer(NEMESIS, text)

    async def run_test(self, test: Test) -> None:
        """Run the test to completion, then stop injecting faults."""
        injection = asyncio.ensure_future(self._inject())
        self._world.loop.hide(injection)  # from the test's `asyncio.all_tasks()`
        awaitable = test()
        try:
            if not inspect.isawaitable(awaitable):
                raise ConfigError(
                    f"the test returned {awaitable!r} instead of an awaitable; make it an async function"
                )
            await awaitable
        finally:
            if self.injector is not None:
                await self.injector.abandon()
            if not injection.cancel():
                injection.result()  # an error of the injection takes precedence over the test's outcome

    async def _inject(self) -> None:
        self.events = self._choose()
        for event in self.events:
            if ports_of(event.fault):
                raise ConfigError(
                    f"fault {event.id!r} is limited to ports, which needs real servers; remove the ports"
                )
        if self.events:  # otherwise skip healing, which would restart nodes that exited on their own
            self.injector = Injector(self._world, self, self.events, prover=CountingProver(self._world))
            await exact.perform(self.injector, self._sleep_until)
            await self.injector.heal_all()

    async def _sleep_until(self, at_us: int) -> None:
        await sleep(max(0.0, at_us / 1e6 - self._world.loop.time()))
