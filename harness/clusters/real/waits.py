"""Watches a wait for the nodes: reports what it is waiting for, and notices a crash loop."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.clusters.real.restarts import Restarts
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.drivers import adapter_errors

FIRST_REPORT_S, REPORT_INTERVAL_S = 5.0, 15.0  # of wall time, which has no effect on a virtual run
CRASH_LOOP_RESTARTS = 3
#: A service may exit until another one has started. It is given up once the others have logged nothing for this
#: fraction of the timeout.
QUIET_SHARE = 0.25
#: A node that is still starting may give a response that the adapter trips over, but not the same one for this long.
ADAPTER_ERROR_S = 15.0


class Wait:
    """One wait of at most `timeout_s`."""

    def __init__(
        self, machines: Machines, restarts: Restarts, announce: Callable[[str], object], timeout_s: float
    ) -> None:
        self._machines, self._restarts, self._announce, self._timeout_s = (
            machines,
            restarts,
            announce,
            timeout_s,
        )
        self._next_report_s = time.monotonic() + FIRST_REPORT_S
        self._looping: dict[str, str] = {}  # the description of each node in a crash loop
        self._counts = restarts.counts.copy()
        self._log_bytes, self._last_output_s = -1, 0.0
        self._adapter_error, self._adapter_error_since_s = "", 0.0

    def report(self, problem: str) -> None:
        """Announce why the wait goes on, unless that was done recently."""
        if time.monotonic() >= self._next_report_s:
            self._next_report_s = time.monotonic() + REPORT_INTERVAL_S
            self._announce(mask(f"waiting for the nodes (at most {self._timeout_s:g} s): {problem}"))

    def is_adapter_broken(self, problem: str, now_s: float) -> bool:
        """Return whether the problem is a lasting programming error of the adapter."""
        if (error := adapter_errors.find(problem)) != self._adapter_error:
            self._adapter_error, self._adapter_error_since_s = error, now_s
        return adapter_errors.is_certain(error) and now_s - self._adapter_error_since_s >= ADAPTER_ERROR_S

    def hopeless_crash_loop(self) -> str:
        """Announce each new crash loop at startup. Describe one that no other node will end, or return ""."""
        nodes, now_s = self._machines.nodes, asyncio.get_running_loop().time()
        restarted, self._counts = self._restarts.counts - self._counts, self._restarts.counts.copy()
        for name in (name for name in restarted if self._counts[name] >= CRASH_LOOP_RESTARTS):
            if name not in self._looping:
                self._looping[name] = mask(f"{name} keeps restarting, last output: {nodes[name].log_tail()}")
                self._announce(f"{self._looping[name]}; its log is {self._machines.log_file(name)}")
            log_bytes = sum(node.log_size() for other, node in nodes.items() if other not in self._looping)
            if log_bytes != self._log_bytes:
                self._log_bytes, self._last_output_s = log_bytes, now_s
            if now_s - self._last_output_s >= QUIET_SHARE * self._timeout_s:
                return self._looping[name]
        return ""
