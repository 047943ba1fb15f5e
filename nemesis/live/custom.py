"""Injects, probes and undoes user-defined faults.

1. An injection that raises may still have taken effect. It proves nothing, and is undone like any other.
2. An undo that raises is retried in the background, since it may need a quorum that another fault has taken away.
   Until it succeeds, that fault is not injected again.
3. A node that the fault stops stays down until the undo has succeeded, and is wiped only then.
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


class _Call(NamedTuple):
    """One injection on one node."""

    event: str
    name: str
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
        self._active: dict[_Call, dict[str, Any]] = {}  # with their arguments
        self._retries: dict[_Call, asyncio.Task[None]] = {}
        self._errors: dict[_Call, str] = {}  # the error of the last failed undo

    async def inject(self, event: str, impact: Impact) -> dict[str, dict[str, str]]:
        """Call the fault for each node; return a line for each under `done`, `refused` or `refuted`."""
        details: dict[str, dict[str, str]] = {}
        calls = [_Call(event, name, node) for node, (name, _) in impact.custom.items()]
        results = await asyncio.gather(*(self._inject(call, impact.custom[call.node][1]) for call in calls))
        for call, (outcome, line) in zip(calls, results, strict=True):
            details.setdefault(outcome, {})[call.node] = line
        return details

    async def _inject(self, call: _Call, arguments: dict[str, Any]) -> tuple[str, str]:
        if any(
            other.name == call.name and (other.node == call.node or other in self._retries)
            for other in self._active
        ):
            return "refused", f"an earlier {call.name} has not been undone yet"
        traits = self._target.custom_traits(call.name)
        self._active[call] = arguments
        try:
            await self._target.call_custom(call.name, "inject", call.node, arguments)
            result = await self._probe(call) if traits.has_probe else ("done", f"{call.name} returned")
        except Exception as error:  # noqa: BLE001 - rule 1
            result = "refused", f"{call.name} raised {error}"
        if traits.stops:
            await self._hold(call.node)
        return result

    async def _probe(self, call: _Call) -> tuple[str, str]:
        """Probe until the fault is confirmed, which may take an election; otherwise the last attempt decides."""
        result = "refused", f"the probe of {call.name} did not return"
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PROBING_S_MAX):
                for _ in range(PROBES_MAX):
                    try:
                        if await self._target.call_custom(call.name, "probe", call.node, self._active[call]):
                            return "done", f"the probe of {call.name} confirmed it"
                        result = "refuted", f"{call.name} returned, but its probe finds no effect"
                    except Exception as error:  # noqa: BLE001 - a probe that fails proves nothing
                        result = "refused", f"the probe of {call.name} raised {error}"
                    await asyncio.sleep(PROBE_PAUSE_S)
        return result

    async def heal(self, event: str | None = None) -> None:
        """Try once to undo the faults of an event, or all faults; retry failures in the background."""
        calls = [call for call in self._active if event in (None, call.event) and call not in self._retries]
        for call, is_undone in zip(calls, await asyncio.gather(*map(self._undo, calls)), strict=True):
            if not is_undone:
                self._retries[call] = asyncio.create_task(self._retry(call))

    async def _undo(self, call: _Call) -> bool:
        traits = self._target.custom_traits(call.name)
        try:
            if traits.has_undo:
                await self._target.call_custom(call.name, "undo", call.node, self._active[call])
        except Exception as error:  # noqa: BLE001 - rule 2
            self._errors[call] = str(error)
            return False
        if traits.stops:
            await self._release(call.node, traits.wipes)
        del self._active[call]
        return True

    async def _retry(self, call: _Call) -> None:
        while True:  # until `settle`
            await asyncio.sleep(RETRY_PAUSE_S)
            if await self._undo(call):
                del self._retries[call]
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
        for call in remaining:
            if self._target.custom_traits(call.name).stops:
                await self._release(call.node, False)
        return [
            (
                call.node,
                f"{call.name} was not undone within {SETTLE_S_MAX:g} s: {self._errors.get(call, 'no answer')}",
            )
            for call in remaining
        ]
