"""A container of a virtual cluster: it runs the programs of an image as Docker would, but without Docker.

A container combines a `Host` (the simulated machine, whose tracer runs the programs), a `ContainerView` (its mounts),
and a `Blueprint` (its settings, such as the user and the health check).

The server is not process 1, although without `init` it ignores signals as process 1 does. Links, sockets and files of
bind mounts seem to belong to whichever user looks at them, and `/proc` shows every process as root.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from splitbrain.harness.addons.virtual import container_view
from splitbrain.harness.addons.virtual.blueprints import Blueprint
from splitbrain.harness.addons.virtual.container_view import ContainerView
from splitbrain.harness.addons.virtual.health import HealthMonitor
from splitbrain.harness.addons.virtual.host import Host
from splitbrain.harness.addons.virtual.images import tree
from splitbrain.nemesis.linux.programs import PREPARE_TIMEOUT_S, RETRY_PAUSE_S
from splitbrain.nemesis.linux.tracer.control import Command, CommandKind
from splitbrain.nemesis.sites import SiteListener


class Container:
    """The programs of one container. When any of them exits, the container exits.

    Attributes:
        variables: the environment variables of its programs; the harness may add defaults.
        on_prepared: called when the `preparations` of a start have succeeded.
        health: that of its latest start; None without a health check.
    """

    def __init__(self, host: Host, view: ContainerView, blueprint: Blueprint) -> None:
        self.host, self.view, self.blueprint = host, view, blueprint
        host.hostname, host.preload = blueprint.spec.hostname or host.name, container_view.PRELOAD
        self.variables = blueprint.variables(host.hostname)
        self.on_prepared: Callable[[], None] = lambda: None
        self._program_numbers: list[int] = []  # the numbers that `Host.commands` gave the main programs
        self._task: asyncio.Task[None] | None = None
        self.health: HealthMonitor | None = None

    def command(
        self, argv: Sequence[str], directory: str = "", variables: Mapping[str, str] | None = None
    ) -> Command:
        """Return a command that runs as the container's user; by default also in its directory, with its variables."""
        blueprint = self.blueprint
        return Command(
            argv,
            self.variables | dict(variables or {}),
            directory or blueprint.directory,
            blueprint.account.identity,
        )

    def start(
        self,
        programs: Sequence[Command],
        options: Sequence[str],
        on_site: SiteListener | None,
        preparations: Sequence[Command] = (),
    ) -> None:
        """Start the container.

        Args:
            programs: the main programs, which run side by side.
            options: further command-line options for the tracer.
            on_site: called before each system call at which a fault can be injected (`nemesis.sites`).
            preparations: setup commands that run first, in order. Each is retried until it succeeds or time runs out.
        """
        read_only_options = ["--read-only", "/"] if self.blueprint.spec.is_read_only else []
        mounts = [*self.view.prepare_start(), "--create", self.blueprint.directory, *read_only_options]
        self.host.start((), {}, [*mounts, *options], on_site=on_site)
        self._program_numbers = []
        self._task = asyncio.create_task(self._run(programs, preparations))
        if self.health is not None:
            self.health.cancel()
        if check := self.blueprint.health_check:
            self.health = HealthMonitor(
                check, self.host, lambda: self.host.commands.run(self.command(check.command))
            )

    async def _run(self, programs: Sequence[Command], preparations: Sequence[Command]) -> None:
        commands, loop = self.host.commands, asyncio.get_running_loop()
        deadline_s = loop.time() + PREPARE_TIMEOUT_S
        for command in preparations:
            # `commands.start` returns the command's number and a future of its exit code. Retry until that is 0.
            while code := await commands.start(command)[1]:
                if loop.time() > deadline_s:
                    return self.host.exit(code)
                await asyncio.sleep(RETRY_PAUSE_S)
        self.on_prepared()
        # Without an init process, a program is treated like PID 1 of a container, the kind "first".
        kind: CommandKind = "server" if self.blueprint.spec.has_init else "first"
        exit_codes = dict(commands.start(command._replace(kind=kind)) for command in programs)
        self._program_numbers = list(exit_codes)
        await asyncio.wait(exit_codes.values(), return_when=asyncio.FIRST_COMPLETED)
        code = next(exit_code.result() for exit_code in exit_codes.values() if exit_code.done())
        # If one of several programs exits, the container has failed, even if that program's code is 0.
        return self.host.exit(code if len(exit_codes) == 1 else code or 1)

    def kill(self) -> None:
        """Kill all its programs."""
        if self._task is not None:
            self._task.cancel()
        self.host.kill()

    def stop(self) -> None:
        """Send the stop signal to the main programs, as `docker stop` does."""
        for number in self._program_numbers:
            self.host.commands.send_signal(number, self.blueprint.stop_signal)

    def give_to_user(self, path: Path) -> None:
        """Make the container's user the owner of a file that the harness has created."""
        tree.set_owner(path, self.blueprint.account.user, self.blueprint.account.group)
        path.chmod(0o755 if path.is_dir() else 0o644)
