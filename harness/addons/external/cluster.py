"""A cluster of running servers, which the harness reaches only through the *adapter*, the class that sends requests.

Such nodes belong to the user, so the only faults are the adapter's own: a method that *injects* one, and a method that
*undoes* it. Both run in the *clients' process*, the child of the harness that calls all of the adapter's methods. Most
of this module makes sure that the undo happens. For a fault `cut` on n1:

    1. A guard starts: a shell that waits on a pipe from this process.
    2. The adapter injects `cut`.
    3. Later, the adapter undoes it.
    4. The guard is dismissed. Had this process died after step 1, the pipe would have closed, and the guard would have
       run the undo.

Invariants
    1. Each run has a random prefix for its keys and tables, so it neither sees nor changes other data.
    2. The adapter's methods for the whole cluster are not called: `form`, `digests`, `recover_from_total_outage`, and
       those for members.
    3. A fault has a guard from before its injection until its undo has returned. The guard has a Unix session of its
       own, and runs the program `undo` unless it is dismissed. So the fault is undone even if this process is killed.
    4. An injection may leave a process running. That may be the fault itself, so the undo is called on time. But it may
       also apply the fault later, so the undo is called again after it has exited. Failing that, the user is warned.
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
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn, TypeVar

from splitbrain.harness.clusters.base import RefusedError
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.host import watcher
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.real.machines import Launch, Machines, PipedProcess
from splitbrain.harness.definition.config import addresses
from splitbrain.harness.definition.config.credentials.settings import concealed
from splitbrain.harness.definition.drivers.adapter_errors import is_timeout
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.injection_marks import VARIABLE, Injection, mark_of
from splitbrain.harness.definition.drivers.node_commands import CommandResult
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.store import left_behind
from splitbrain.harness.systems.adapters.http import url_host
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.target import CustomStep, ProcessState

T = TypeVar("T")

UNDO_STARTUP_S = 20.0  # in addition to the fault's own timeouts
POLL_S = 0.2  # for the exit of an injection's processes


def report(message: str) -> None:
    """Print a message. A closed terminal must not prevent an undo."""
    with contextlib.suppress(OSError):
        sys.stderr.write(f"{message}\n")


def warn(fault: str, node: str, reason: str) -> None:
    report(f"warning: {fault} may still be active on {node}: {reason}; check by hand")


def endpoints_of(hosts: Sequence[str], default_port: int) -> dict[str, tuple[str, int]]:
    """Return the host and the port of each node, by name; or raise `ConfigError`.

    >>> endpoints_of(["db1:5433", "db2"], default_port=5432)
    {'n1': ('db1', 5433), 'n2': ('db2', 5432)}
    """
    endpoints = {}
    for number, text in enumerate(hosts, start=1):
        host, port = addresses.parse(text)
        port = port or default_port
        if not port:
            raise ConfigError(f"node is {text!r}, and the adapter has no port; give {text}:PORT")
        endpoints[f"n{number}"] = host, port
    return endpoints


class ExternalMachines(Machines):
    """Nodes of which only the addresses are known. They count as running throughout."""

    poll_s_min = 0.25
    start_s_max = 15.0  # they run already, so an error is one of the address or the login
    clients_pid = 0  # of the clients' process, once it has started

    def __init__(self, plan: Plan, system: Driver, directory: Path) -> None:
        assert system.service is not None, "the registry has checked the driver"
        # Turn off all that would act on the whole cluster (invariant 2), or needs a node's output or processes.
        service = copy.copy(system.service)  # the harness's description of the adapter
        service.tells_digests = False
        service.has_operator_step = False
        service.log_patterns = ()
        service.supervised_roles = ()
        service.keep = None
        service.member_traits = None  # so no member is added or removed
        no_network_faults = Backend(blocked=None, rate=None, shapes=None, reasons={})
        super().__init__(plan, service, directory, no_network_faults)
        self.prefix = f"splitbrain_{uuid.uuid4().hex[:12]}_"
        self._endpoints = endpoints_of(plan.config.hosts, service.client_port)
        self._addresses = {node: host for node, (host, _) in self._endpoints.items()}
        self._left_behind = self._own_data(system.adapter)

    def _own_data(self, adapter: object) -> left_behind.Entry:
        """Describe the data that this run leaves behind, and how to remove it, from the adapter's templates."""
        data_template = getattr(adapter, "_external_data", "the keys that start with {prefix}")
        removal_template = getattr(adapter, "_external_removal", "")
        hosts = tuple(f"{url_host(host)}:{port}" for host, port in self._endpoints.values())
        fields = {"prefix": self.prefix, "hosts": shlex.quote(",".join(hosts))}

        # A removal with `{host}` differs for each node, and so is repeated. Any other is given once.
        removals = []
        for host, port in self._endpoints.values():
            removal = removal_template.format(host=host, port=port, **fields)
            if removal not in removals:
                removals.append(removal)
        return left_behind.Entry(self.prefix, hosts, data_template.format(**fields), "; ".join(removals))

    async def open(self, launch: Launch) -> None:
        left_behind.record(self._left_behind, self.directory)
        sys.stderr.write(f"cluster 'external': this run uses and leaves behind {self._left_behind.data}\n")
        for node in self._names:
            await launch(node)

    def remove(self) -> None:
        """Remove nothing: the run's data is evidence, and not every adapter can delete."""

    def facts(self) -> dict[str, Any]:
        return {
            "network_backend": None,
            "key_prefix": self.prefix,
            "left_behind": self._left_behind.data,
            "removal": self._left_behind.removal,
        }

    def client_port(self, node: str) -> int:
        return self._endpoints[node][1]

    def client_command(self, argv: Sequence[str]) -> Sequence[str]:
        """Return the command of the clients' process, with the run's prefix and the nodes' ports as arguments.

        It also sets `VARIABLE`, in which an injection leaves a *mark* that the processes which it starts inherit.
        """
        ports = json.dumps({node: self.client_port(node) for node in self._names})
        return ["env", f"{VARIABLE}=", *argv, self.prefix, ports]

    async def start_clients(self, argv: Sequence[str]) -> PipedProcess:
        process = await super().start_clients(argv)
        self.clients_pid = process.pid
        return process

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
        if number != signal.SIGCONT:  # the end of a run sends SIGCONT to every node, paused or not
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


@dataclass(slots=True)
class _Guard:
    """The guard of one fault on one node.

    Attributes:
        injection: finds the processes that the injection has started.
        command: the undo, as the user would run it.
        process: the shell; None once it is dismissed.
        call: the task of the latest injection. The same fault may be injected on the node again.
        is_undone: an undo has returned since that call.
    """

    injection: Injection
    command: list[str]
    process: subprocess.Popen[bytes] | None = None
    call: asyncio.Task[bool] | None = None
    is_undone: bool = False

    def arm(self, *flags: str) -> None:
        """Start the shell, with these flags for the program `undo`. An earlier shell is dismissed only afterwards."""
        command = [*self.command, "--after", json.dumps(self.injection), *flags]
        process = watcher.guard(command, shows_errors=True)
        self.dismiss()
        self.process = process

    def dismiss(self) -> None:
        """End the shell without an undo."""
        process = self.process
        self.process = None
        if process is not None:
            watcher.dismiss(process)


class ExternalCluster(RealCluster):
    """Adds the guards of faults."""

    machines: ExternalMachines

    def __init__(self, machines: ExternalMachines) -> None:
        super().__init__(machines)
        self._guards: dict[tuple[str, str], _Guard] = {}  # by fault and node

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        try:
            return super().run(main)
        finally:
            self._undo_remaining()

    async def call_custom(self, name: str, step: CustomStep, node: str, arguments: Mapping[str, Any]) -> bool:
        """Inject or undo the adapter's fault `name` on a node, under a guard. The step "probe" needs none."""
        if step == "inject":
            guard = self._arm_guard(name, node, arguments)
            guard.call = asyncio.create_task(self._inject(guard, name, node, arguments))
            guard.call.add_done_callback(_retrieve_exception)
            return await asyncio.shield(guard.call)  # Ctrl-C does not stop the adapter's method
        if step == "undo" and (name, node) in self._guards:
            return await self._undo(self._guards[name, node], name, node, arguments)
        return await super().call_custom(name, step, node, arguments)

    def _arm_guard(self, name: str, node: str, arguments: Mapping[str, Any]) -> _Guard:
        """Return the armed guard for an injection that is about to begin.

        If an earlier injection of this fault on this node still has a guard, that guard is used again.
        """
        command = self._undo_command(name, node, arguments)
        injection = Injection(mark_of(self.machines.prefix, name, node), self.machines.clients_pid)
        # Ignore the processes that match already: the injection has not begun, so something else has started them.
        injection = injection._replace(earlier=list(injection.processes()))

        guard = self._guards.setdefault((name, node), _Guard(injection, command))
        # An earlier injection with other arguments still awaits its second undo. It will not get one now, so warn.
        if guard.command != command:
            warn(name, node, "it was injected again before the processes of its last injection had ended")
        guard.command = command
        guard.is_undone = False
        guard.arm("--unfinished")  # until the injection has returned
        return guard

    def _undo_command(self, name: str, node: str, arguments: Mapping[str, Any]) -> list[str]:
        """Return the command line of the program `undo`, with the secrets of the settings concealed."""
        config = concealed(self.machines.plan.config)
        command = [sys.executable, "-m", f"{__package__}.undo"]
        command += [config.system, self.machines.prefix, name, node, *config.hosts]
        if arguments:
            command += ["--arguments", json.dumps(dict(arguments))]
        if config.system_options:
            command += ["--options", json.dumps(dict(config.system_options))]
        return command

    async def _inject(self, guard: _Guard, name: str, node: str, arguments: Mapping[str, Any]) -> bool:
        try:
            result = await super().call_custom(name, "inject", node, arguments)
        except RefusedError as error:  # the method has failed, but may have had a part of its effect
            if is_timeout(str(error)):
                warn(name, node, "its injection timed out, and may yet take effect")
            self._note_return(guard, name, node)
            raise
        self._note_return(guard, name, node)
        return result

    def _note_return(self, guard: _Guard, name: str, node: str) -> None:
        """Update the guard after its injection has returned."""
        if self.custom_traits(name).has_undo:
            guard.arm()  # now without --unfinished
        else:
            self._release(guard, name, node)

    def _release(self, guard: _Guard, name: str, node: str) -> None:
        """Forget and dismiss the guard of a fault that needs no further undo."""
        current = self._guards.pop((name, node), guard)
        current.dismiss()

    async def _undo(self, guard: _Guard, name: str, node: str, arguments: Mapping[str, Any]) -> bool:
        """Call the adapter's undo, and release the guard unless another undo must follow (invariant 4)."""
        injection_call = guard.call
        if injection_call is not None and not injection_call.done():
            report(f"waiting for the injection of {name} on {node} to return, in order to undo it")
            await asyncio.wait([injection_call])  # it has the fault's timeout

        had_processes = bool(guard.injection.processes())
        result = await super().call_custom(name, "undo", node, arguments)
        # A new injection during the undo replaces `guard.call`. The fault then does not count as undone.
        guard.is_undone = guard.call is injection_call

        async def undo_again_after_exit() -> None:
            """Undo again once the processes have exited. A new injection, or closing the cluster, ends the wait."""
            while guard.call is injection_call:
                await asyncio.sleep(POLL_S)
                if guard.call is injection_call and not guard.injection.processes():
                    with contextlib.suppress(RefusedError):  # if it fails, the guard tries at the end
                        await self._undo(guard, name, node, arguments)
                    return

        if had_processes:  # they may yet apply the fault after this undo
            self._tasks.append(asyncio.create_task(undo_again_after_exit()))
        elif guard.is_undone:
            self._release(guard, name, node)
        return result

    def _undo_remaining(self) -> None:
        """Let the guards make a last attempt, and report each that fails."""
        processes = {key: guard.process for key, guard in self._guards.items() if guard.process}
        for process in processes.values():  # closing its pipe makes a guard undo, so they all begin at once
            assert process.stdin is not None, "a guard waits on a pipe"
            process.stdin.close()

        for (name, node), process in processes.items():
            guard = self._guards.pop((name, node))
            timeout_s = self.machines.service.faults[name].timeout_s
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(3 * timeout_s + UNDO_STARTUP_S)  # an undo, a wait, and another undo
            if process.returncode == 0:
                continue
            # If there is no undo, or one has succeeded before, the user has nothing to run.
            if self.custom_traits(name).has_undo and not guard.is_undone:
                self._loop.problems.append(  # reported when the run ends
                    f"{name} may still be active on {node}; undo it by hand: {shlex.join(guard.command)}"
                )


def _retrieve_exception(call: asyncio.Task[bool]) -> None:
    """Keep asyncio from logging the exception of a task whose caller was cancelled."""
    if not call.cancelled():
        call.exception()
