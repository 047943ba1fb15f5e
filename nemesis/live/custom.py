"""Injects, probes and undoes user-defined faults.

The user supplies up to three methods for such a fault: `inject`; `probe`, which checks that it took effect; and `undo`.

1. An injection that raises may still have taken effect. It does not count as confirmed, but is undone like any other.
2. An undo that raises is retried in the background, since it may need a quorum that another fault has taken away.
   Until it succeeds, that fault is not injected again.
3. A fault can ask that its node be stopped (`CustomTraits`). The node then stays down until the undo has succeeded.
4. A member that loses its files breaks its promises to the others. So a node is wiped only after a confirmed injection,
   which has removed it, and the undo. Until then both are retried; without an undo the node keeps its files.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from splitbrain.nemesis.plan.impacts import Impact
from splitbrain.nemesis.target import CustomTarget

PROBES_MAX, PROBE_PAUSE_S, PROBING_S_MAX = 10, 0.2, 10.0
RETRY_PAUSE_S = 0.3
SETTLE_S_MAX = 30.0


class _Injection(NamedTuple):
    """One injection on one node."""

    event: str  # the id of the fault event in the plan
    name: str  # the name of the user-defined fault
    node: str


class CustomDriver:
    """The user-defined faults of one run.

    Args:
        target: runs the user's methods.
        hold: kills a node and keeps it down.
        release: lets it start again; its second argument says whether the node is wiped first.
    """

    def __init__(
        self,
        target: CustomTarget,
        hold: Callable[[str], Awaitable[None]],
        release: Callable[[str, bool], Awaitable[None]],
    ) -> None:
        self._target = target
        self._hold, self._release = hold, release
        self._active: dict[_Injection, dict[str, Any]] = {}  # with their arguments
        self._retries: dict[_Injection, asyncio.Task[None]] = {}
        self._errors: dict[_Injection, str] = {}  # the error of the last failed undo
        self._unsafe_wipes: dict[_Injection, str] = {}  # why the injection is not confirmed (rule 4)

    @property
    def is_wiping(self) -> bool:
        """Whether a fault is about to wipe a node, which therefore must not become a member again."""
        return any(self._target.custom_traits(injection.name).wipes for injection in self._active)

    async def inject(self, event: str, impact: Impact) -> dict[str, dict[str, str]]:
        """Inject the fault on each of its nodes, and return a message for each node, grouped by outcome.

        The outcomes are `done` (it was confirmed, or has no probe), `refuted` (its probe finds no effect) and
        `refused` (it was skipped, or one of its methods raised or timed out).
        """
        details: dict[str, dict[str, str]] = {}
        injections = [_Injection(event, name, node) for node, (name, _) in impact.custom.items()]
        results = await asyncio.gather(
            *(self._inject(injection, impact.custom[injection.node][1]) for injection in injections)
        )
        for injection, (outcome, message) in zip(injections, results, strict=True):
            details.setdefault(outcome, {})[injection.node] = message
        return details

    async def _inject(self, injection: _Injection, arguments: dict[str, Any]) -> tuple[str, str]:
        """Inject a fault on one node, and return the outcome and its message."""
        # Skip it if the same fault is still active on this node, or its undo is being retried on any node (rule 2).
        if any(
            other.name == injection.name and (other.node == injection.node or other in self._retries)
            for other in self._active
        ):
            return "refused", f"an earlier {injection.name} has not been undone yet"
        self._active[injection] = arguments
        result = await self._call_and_probe(injection)
        if self._target.custom_traits(injection.name).stops:
            await self._hold(injection.node)
        return result

    async def _call_and_probe(self, injection: _Injection) -> tuple[str, str]:
        traits, arguments = self._target.custom_traits(injection.name), self._active[injection]
        try:
            await self._target.call_custom(injection.name, "inject", injection.node, arguments)
            outcome, message = (
                await self._probe(injection) if traits.has_probe else ("done", f"{injection.name} returned")
            )
        except Exception as error:  # noqa: BLE001 - rule 1
            outcome, message = "refused", f"{injection.name} raised {error}"
        if traits.wipes and outcome != "done":
            self._unsafe_wipes[injection] = message
        else:
            self._unsafe_wipes.pop(injection, None)
        return outcome, message

    async def _probe(self, injection: _Injection) -> tuple[str, str]:
        """Probe until the fault is confirmed, which may take an election; otherwise the last attempt decides."""
        result = "refused", f"the probe of {injection.name} did not return"
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PROBING_S_MAX):
                for _ in range(PROBES_MAX):
                    try:
                        if await self._target.call_custom(
                            injection.name, "probe", injection.node, self._active[injection]
                        ):
                            return "done", f"the probe of {injection.name} confirmed it"
                        result = "refuted", f"{injection.name} returned, but its probe finds no effect"
                    except Exception as error:  # noqa: BLE001 - a probe that fails proves nothing
                        result = "refused", f"the probe of {injection.name} raised {error}"
                    await asyncio.sleep(PROBE_PAUSE_S)
        return result

    async def heal(self, event: str | None = None) -> None:
        """Try once to undo the faults of an event, or all faults; retry failures in the background."""
        injections = [
            injection
            for injection in self._active
            if event in (None, injection.event) and injection not in self._retries
        ]
        for injection, is_undone in zip(
            injections, await asyncio.gather(*map(self._undo, injections)), strict=True
        ):
            if not is_undone:
                self._retries[injection] = asyncio.create_task(self._retry(injection))

    async def _undo(self, injection: _Injection) -> bool:
        traits = self._target.custom_traits(injection.name)
        try:
            if traits.has_undo:
                await self._target.call_custom(
                    injection.name, "undo", injection.node, self._active[injection]
                )
        except Exception as error:  # noqa: BLE001 - rule 2
            self._errors[injection] = str(error)
            return False
        why_unsafe = self._unsafe_wipes.get(injection)
        if why_unsafe and traits.has_undo:
            self._errors[injection] = f"the node cannot be wiped, because {why_unsafe}"
            return False
        if traits.stops:
            await self._release(injection.node, traits.wipes and not why_unsafe)
        del self._active[injection]
        return True

    async def _retry(self, injection: _Injection) -> None:
        while True:  # `settle` cancels this task at the end of the run
            await asyncio.sleep(RETRY_PAUSE_S)
            if injection in self._unsafe_wipes:
                await self._call_and_probe(injection)
            if await self._undo(injection):
                del self._retries[injection]
                return

    async def settle(self) -> list[tuple[str, str]]:
        """Undo everything, now that all other faults are healed; return the node and a message for each failure."""
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SETTLE_S_MAX):
                    await self.heal()
                    await asyncio.gather(*self._retries.values())
        finally:
            for task in self._retries.values():
                task.cancel()
            self._retries.clear()
            remaining, self._active = list(self._active), {}
        # Restart the nodes whose undo never succeeded, without wiping them (rule 4).
        for injection in remaining:
            if self._target.custom_traits(injection.name).stops:
                await self._release(injection.node, False)
        return [
            (
                injection.node,
                (
                    f"{injection.name} was not undone within {SETTLE_S_MAX:g} s: "
                    f"{self._errors.get(injection, 'no answer')}"
                ),
            )
            for injection in remaining
        ]
