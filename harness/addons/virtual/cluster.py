"""A cluster of real processes on the simulator's event loop, with the simulator's network and clock faults.

`RealCluster` supervises the nodes as on any real cluster, and `VirtualMachines` runs their processes under a tracer.
This module adds what only virtual time allows: a replay can stop at a given moment (`Plan.until_s`) and open a node in
gdb, and a fault can be injected just before a chosen system call (a *site*; see `nemesis.sites`), or hit a single
request (`nemesis.requests`).
"""

from __future__ import annotations

import asyncio
import dataclasses
import functools
import hashlib
import platform
import re
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, TypeVar

from splitbrain.harness.addons.virtual import cpu
from splitbrain.harness.addons.virtual.debugger import debug
from splitbrain.harness.addons.virtual.environment import fingerprints
from splitbrain.harness.addons.virtual.machines import VirtualMachines
from splitbrain.harness.addons.virtual.net.taps import Taps
from splitbrain.harness.addons.virtual.stacks import describe_threads
from splitbrain.harness.clusters.base import Observations
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.run_loop import RunLoop
from splitbrain.harness.definition.config.credentials.masking import read_tail
from splitbrain.harness.errors import CutShort, Interrupted, RefusedCall, SetupError
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.store.divergence import CPU_FEATURES, KERNEL
from splitbrain.harness.store.facts import LogMatch
from splitbrain.harness.store.files import HISTORY
from splitbrain.harness.store.refused_calls import explanation, quoted_in
from splitbrain.harness.store.version import is_own
from splitbrain.nemesis.requests import RequestListener
from splitbrain.nemesis.sites import SiteListener, Visit
from splitbrain.nemesis.target import ClockRule, Ruleset

T = TypeVar("T")
TAIL_BYTES = 16_384  # how much of the end of each log is searched for `CERTIFICATE_ERROR`
#: Matches the errors of OpenSSL, Go, Java, rustls and GnuTLS for a certificate that is expired or not yet valid.
CERTIFICATE_ERROR = re.compile(
    r"not.?(yet.?(valid|activated)|valid.?yet)|cert(ificate)?(.has)?.{0,2}expired|validity check failed",
    re.IGNORECASE,
)


class _VirtualRunLoop(RunLoop):
    """The runner of the main coroutine, on virtual time.

    It needs no cleanup after a run that ends early: the nodes are simply never resumed.
    """

    def __init__(self, loop: sim_loop.SimLoop) -> None:
        self._sim = loop
        super().__init__()

    def monotonic_ns(self) -> int:
        return self._sim.now_us * 1000

    def _drive(
        self, main: Callable[[], Coroutine[Any, Any, T]], _close: Callable[[], Awaitable[None]], /
    ) -> T:
        try:
            return sim_loop.run(main(), self._sim)
        except Interrupted:  # `RunLoop.run` expects an interrupt to arrive as a cancellation
            raise asyncio.CancelledError from None

    def interrupt(self) -> None:
        self._sim.interrupt()

    def raise_if_interrupted(self) -> None:
        self._sim.raise_if_halted()


class VirtualCluster(RealCluster):
    """A `harness.clusters.base.Cluster` for one run.

    Args:
        programs: the files of the code under test. Their digests are stored, so that a replay can report a change.
        digests: further digests to store, such as those of images, by the name to use in that report.
    """

    machines: VirtualMachines

    def __init__(
        self,
        machines: VirtualMachines,
        programs: Sequence[Path] = (),
        digests: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(machines, _VirtualRunLoop(machines.loop))
        tested = [program for program in programs if not is_own(program)]
        self._digests = {program.name: _digest(program, program.stat().st_ctime_ns) for program in tested}
        self._digests |= digests or {}
        self._environment = {
            KERNEL: platform.release(),
            **fingerprints(programs, machines.project),
            "Python": platform.python_version(),
            CPU_FEATURES: cpu.visible_features(machines.plan.cpu_model),
        }
        self._is_open = False
        self._is_cut_short = False  # the simulation could not continue, as after an unsupported system call
        self._until_us = sim_loop.NEVER_US  # the loop's time at which `Plan.until_s` stops the run
        self._debugger_messages: list[str] = []

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        machines = self.machines
        try:
            return super().run(main)
        except CutShort:
            self._is_cut_short = True
            raise
        finally:
            # Save the record of the packets. `self._loop` is the `RunLoop`, which knows when the cluster was opened.
            self._loop.final_step(
                lambda: machines.traffic.save(machines.directory, self._loop.opened_ns // 1000)
            )

    async def open(self) -> None:
        try:
            await super().open()
        except SetupError as error:
            if calls := quoted_in(str(error), self.machines.refused_calls()):
                raise RefusedCall(f"{error}\n{explanation(calls)}") from None
            if advice := self._advice_on_date(str(error)):
                raise SetupError(f"{error}\n{advice}") from None
            raise
        self._is_open = True
        has_secrets = bool(self.machines.secret_sources())
        if (capture := self.machines.traffic.capture) is not None:
            capture.opened_us = self._loop.opened_ns // 1000
            capture.has_secrets = has_secrets
        if (taps := self.machines.internet.taps) is not None:
            taps.has_secrets = has_secrets
        # Read a node's log whenever the node has run. Polling would give the lines of different nodes the same time.
        for name in self.machines.nodes:
            self.machines.hosts[name].on_output = functools.partial(self._note_output, name)
            self._note_output(name)
        self.machines.finish_installation()
        # A plan may switch to another random seed at a given time, to explore variations of a run.
        self.machines.links.streams.schedule(self.machines.plan.reseed, self.machines.loop.post)
        if (until_s := self.machines.plan.until_s) is not None:
            loop = self.machines.loop
            self._until_us = loop.now_us + round(until_s * 1e6)
            # One microsecond later, so that everything that is due at `until_s` still happens.
            loop.post(self._until_us + 1 - loop.now_us, self._stop)

    def work(self) -> int:
        return sum(host.work for host in self.machines.hosts.values())

    def _note_output(self, node: str) -> None:
        while self.events.note_output(node):
            pass

    def _stop(self) -> None:
        """End the run at `Plan.until_s`. If the plan names a node to debug, first hand that node to gdb."""
        machines, self._until_us = self.machines, sim_loop.NEVER_US
        if (node := machines.plan.debugged_node) is not None:
            folder = machines.directory / "nodes"
            has_secrets = bool(machines.secret_sources())
            self._debugger_messages = debug(machines.hosts[node], folder, has_secrets=has_secrets)
        self.interrupt()

    async def kill(self, node: str) -> None:
        # If the run is to stop at the time of a kill, stop before the kill, so that the node can still be debugged.
        if self.machines.loop.now_us >= self._until_us:
            self._stop()
            await asyncio.Future()  # waits until the interrupt cancels this task
        await super().kill(node)

    def _advice_on_date(self, message: str = "") -> str:
        """Return advice to set `--date` if a certificate was rejected for its validity period, and otherwise "".

        The cluster's simulated date may be outside that period. The error is looked for in `message`, and at the ends
        of the logs and the history.
        """
        machines = self.machines
        files = [*map(machines.log_file, machines.hosts), machines.directory / HISTORY]
        lines = (line for file in files if file.exists() for line in read_tail(file, TAIL_BYTES))
        if not any(map(CERTIFICATE_ERROR.search, (message, *lines))):
            return ""
        date = datetime.fromtimestamp(machines.epoch_s, UTC)
        return (
            f"a certificate is not valid on the virtual cluster's date, {date:%Y-%m-%d %H:%M} UTC; "
            "give --date today, or a date on which it is valid"
        )

    def describe_threads(self, nodes: Sequence[str]) -> Sequence[str]:
        return describe_threads(
            (self.machines.hosts[node] for node in nodes), self.machines.directory / "nodes"
        )

    def discard_data(self) -> None:
        if not self.machines.keeps_all_data:
            super().discard_data()

    def observations(self) -> Observations:
        return dataclasses.replace(
            super().observations(), steps=self.machines.traffic.steps(self._loop.opened_ns // 1000)
        )

    def facts(self) -> dict[str, Any]:
        return super().facts() | {
            "programs": self._digests,
            "environment": self._environment,
            "date_advice": self._advice_on_date(),
            **({"debugger": self._debugger_messages} if self._debugger_messages else {}),
        }

    def log_matches(self) -> Sequence[LogMatch] | str | None:
        """Return the panics in the logs; None if the run was cut short, as the simulation may have caused them."""
        return None if self._is_cut_short else super().log_matches()

    def watch_sites(self, listener: SiteListener) -> None:
        follows_events = any(event.when and event.when.after for event in self.machines.plan.faults)

        def on_visit(visit: Visit) -> asyncio.Future[None] | None:
            if not self._is_open:
                return None
            if follows_events:  # the node may have logged the event in this very step
                self._note_output(visit.node)
            return listener(visit)

        self.machines.site_listener = on_visit

    def watch_requests(self, listener: RequestListener) -> None:
        self.machines.internet.taps = Taps(
            self.machines.loop,
            listener=lambda request: listener(request) if self._is_open else None,
            on_activity=lambda is_active: self.supervisor.restarts.note_fault("request", is_active=is_active),
        )

    async def set_network(self, rules: Ruleset) -> None:
        self.machines.links.set_rules(rules)
        await super().set_network(rules)

    async def set_clock(self, node: str, rule: ClockRule) -> None:
        self.machines.hosts[node].clock.set_rule(rule)
        self.machines.hosts[node].wake(0)
        await super().set_clock(node, rule)

    async def probe_clock(self, node: str) -> float:
        return (self.machines.hosts[node].clock.wall_us() - self.machines.loop.now_us) / 1000


@functools.lru_cache(maxsize=64)
def _digest(program: Path, _changed_ns: int) -> str:
    """Return a short hash of a file. `_changed_ns` is only part of the cache key."""
    with program.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:12]
