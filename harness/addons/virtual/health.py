"""The health of a container, on the schedule of Docker's engine.

A *probe* is one run of the check's command. It may have side effects, such as creating a file that the server needs to
own, so it must not run earlier than it would under Docker.

    starting  -- a probe passes -->  healthy  <-- a probe passes --  unhealthy
        +-------------------------------+-- `retries` failures in a row --^

While a container is starting and within its start period, failures do not count, and `start_interval` is the interval.

A field that the Compose file leaves out comes from the image's `HEALTHCHECK`, or has the default of Docker 25. The
schedule begins again at each start. The calls of a probe are not sites for failpoints.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Literal, Protocol

from splitbrain.harness.clusters.deployment import HEALTH_CHARS, HealthCheck
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.drivers.node_commands import CommandResult


class HostState(Protocol):
    """The state of the host on which the probes run."""

    is_paused: bool

    @property
    def is_running(self) -> bool: ...


class HealthMonitor:
    """Probes one incarnation of a container, from now until it exits."""

    def __init__(
        self, check: HealthCheck, host: HostState, probe: Callable[[], Awaitable[CommandResult]]
    ) -> None:
        self.status: Literal["starting", "healthy", "unhealthy"] = "starting"
        self._check, self._host, self._probe = check, host, probe
        self._loop = asyncio.get_running_loop()
        self._start_period_end_s = self._loop.time() + check.start_period_s
        self._last_failure, self._failure_count = "", 0
        self._is_expired = False
        self._task = asyncio.create_task(self._run())

    @property
    def problem(self) -> str:
        """Why the container does not count as healthy, or ""."""
        if not self._host.is_running or self._host.is_paused:
            return "it is not running"
        if self.status == "healthy" and not self._is_expired:
            return ""
        if self._last_failure:
            return f"its health check failed with {self._last_failure}"
        return "its health check is not due yet"

    def expire(self) -> None:
        """Report a problem until another probe has passed."""
        self._is_expired = True

    def cancel(self) -> None:
        self._task.cancel()

    @property
    def _is_in_start_period(self) -> bool:
        return self.status == "starting" and self._loop.time() < self._start_period_end_s

    async def _run(self) -> None:
        check = self._check
        while True:
            await asyncio.sleep(check.start_interval_s if self._is_in_start_period else check.interval_s)
            if not self._host.is_running:
                return
            if self._host.is_paused:
                self.expire()
            else:
                await self._probe_once()

    async def _probe_once(self) -> None:
        counts_failure = not self._is_in_start_period
        try:
            async with asyncio.timeout(self._check.timeout_s):
                failure = (await self._probe()).failure
        except TimeoutError:
            failure = f"no result within {self._check.timeout_s:g} s"
        self._last_failure = " ".join(mask(failure).split())[:HEALTH_CHARS]
        if not failure:
            self.status, self._failure_count, self._is_expired = "healthy", 0, False
        elif counts_failure:
            self._failure_count += 1
            if self._failure_count >= self._check.retries:
                self.status = "unhealthy"
