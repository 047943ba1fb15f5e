"""A `RealCluster` on nodes that the harness reaches only through an adapter.

Invariants
    1. Each run has a random prefix for its keys and tables, so it neither sees nor changes other data.
    2. The adapter's methods for the whole cluster are not called: `form`, `digests`, `recover_from_total_outage`, and
       those for members.
    3. From before its injection until its undo has returned, a fault has a *guard*: a shell in a session of its own,
       which runs the program `undo` unless it is dismissed. So the fault is undone even if this process is killed.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import json
import os
import shlex
import signal
import subprocess
import sys
import uuid
from collections.abc import Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, NoReturn, TypeVar

from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.host import watcher
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.real.machines import Launch, Machines, PipedProcess
from splitbrain.harness.config import addresses
from splitbrain.harness.config.credentials.settings import concealed
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.plan import Plan
from splitbrain.harness.systems.base import Driver
from splitbrain.harness.systems.node_commands import CommandResult
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.target import CustomStep, ProcessState

T = TypeVar("T")

UNDO_STARTUP_S = 20.0  # in addition to the fault's own timeout


def endpoints_of(hosts: Sequence[str], default_port: int) -> dict[str, tuple[str, int]]:
    """Return the host and the port of each node, by name; or raise `ConfigError`."""
    endpoints = {}
    for number, text in enumerate(hosts, start=1):
        host, port = addresses.parse(text)
        if not (port or default_port):
            raise ConfigError(f"node is {text!r}, and the adapter has no port; give {text}:PORT")
        endpoints[f"n{number}"] = host, port or default_port
    return endpoints


class ExternalMachines(Machines):
    """Nodes of which only the addresses are known. They count as running throughout."""

    poll_s_min = 0.25
    start_s_max = 15.0  # they run already, so an error is one of the address or the login

    def __init__(self, plan: Plan, system: Driver, directory: Path) -> None:
        assert system.service is not None, "the registry has checked the driver"
        service = copy.copy(system.service)
        service.tells_digests = service.has_operator_step = False
        service.log_patterns = service.supervised_roles = ()
        service.keep = service.member_traits = None
        super().__init__(plan, service, directory, Backend(None, None, None, {}))
        self.prefix = f"splitbrain_{uuid.uuid4().hex[:12]}_"
        own_data = getattr(system.adapter, "_external_data", "the keys that start with {prefix}")
        self._own_data = own_data.format(prefix=self.prefix)
        self._endpoints = endpoints_of(plan.config.hosts, service.client_port)
        self._addresses = {node: host for node, (host, _) in self._endpoints.items()}

    async def open(self, launch: Launch) -> None:
        sys.stderr.write(f"cluster 'external': this run uses and leaves behind {self._own_data}\n")
        for node in self._names:
            await launch(node)

    def remove(self) -> None:
        """Remove nothing: the run's data is evidence, and not every adapter can delete."""

    def facts(self) -> dict[str, Any]:
        return {"network_backend": None, "key_prefix": self.prefix, "left_behind": self._own_data}

    def client_port(self, node: str) -> int:
        return self._endpoints[node][1]

    def client_command(self, argv: Sequence[str]) -> Sequence[str]:
        return [*argv, self.prefix, json.dumps({node: self.client_port(node) for node in self._names})]

    def kill_clients(self, process: PipedProcess) -> None:
        """Spare the process's children: an undo method may have started a server or a tunnel."""
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, signal.SIGKILL)

    async def dial(self, node: str) -> Connection:
        return Connection(*await asyncio.open_connection(*self._endpoints[node]))

    async def start(self, node: str) -> None:
        """Do nothing, since the node runs already."""

    async def kill(self, node: str) -> None:
        _refuse(node)

    async def send_signal(self, node: str, number: signal.Signals) -> None:
        if number != signal.SIGCONT:  # the last heal resumes every node
            _refuse(node)

    async def run_command(self, node: str, command: Sequence[str], timeout_s: float) -> CommandResult:
        del command, timeout_s
        return CommandResult(
            failure=f"{node} is external; run the command on this machine, with subprocess.run"
        )

    async def exit_status(self, node: str) -> str | None:
        del node
        return None

    async def state(self, node: str) -> ProcessState:
        del node
        return "running"


def _refuse(node: str) -> NoReturn:
    raise SetupError(f"cluster 'external' has no control over {node}; see docs/external.md")


class _Guard(NamedTuple):
    process: subprocess.Popen[bytes]
    command: list[str]


class ExternalCluster(RealCluster):
    """Adds the guards of faults."""

    def __init__(self, machines: ExternalMachines) -> None:
        super().__init__(machines)
        self._prefix = machines.prefix
        self._guards: dict[tuple[str, str], _Guard] = {}  # by fault and node

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        try:
            return super().run(main)
        finally:
            self._undo_remaining()

    async def call_custom(self, name: str, step: CustomStep, node: str, arguments: Mapping[str, Any]) -> bool:
        if step == "inject" and self.custom_traits(name).has_undo and (name, node) not in self._guards:
            config = concealed(self.machines.plan.config)
            program = [sys.executable, "-m", f"{__package__}.undo"]
            command = [*program, config.system, self._prefix, name, node, *config.hosts]
            for flag, values in (("--arguments", arguments), ("--options", config.system_options)):
                command += [flag, json.dumps(dict(values))] if values else []
            self._guards[name, node] = _Guard(watcher.guard(command, shows_errors=True), command)
        result = await super().call_custom(name, step, node, arguments)
        if step == "undo" and (guard := self._guards.pop((name, node), None)):
            watcher.dismiss(guard.process)
        return result

    def _undo_remaining(self) -> None:
        """Let the guards make a last attempt, and report each that fails."""
        for (name, node), guard in self._guards.items():
            with contextlib.suppress(subprocess.TimeoutExpired):
                guard.process.communicate(
                    timeout=self.machines.service.faults[name].timeout_s + UNDO_STARTUP_S
                )
            if guard.process.returncode != 0:
                self._loop.problems.append(
                    f"{name} may still be active on {node}; undo it by hand: {shlex.join(guard.command)}"
                )
        self._guards.clear()
