"""The volume with the control files of a run's shims, which all nodes mount at `SHIM_FILES`.

The harness reaches the files through a persistent shell in a container of their own. So a change takes milliseconds,
and does not depend on a node's container, which may have stopped or be at its limits.
"""

from __future__ import annotations

from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.node import SHIM_FILES
from splitbrain.harness.clusters.docker.run_containers import IDLE, RunContainers
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux.network import NetworkError
from splitbrain.nemesis.linux.shells import ShellReach

NAME = "shims"


class ShimVolume:
    """The volume of one run, which is removed with its `RunContainers`; `mounts` is the SDK's option `volumes`."""

    def __init__(self, containers: RunContainers) -> None:
        self._containers, self._shell = containers, ShellReach(containers.exec_command)
        self.mounts: list[str] = []

    def create(self) -> None:
        self.mounts = [f"{self._containers.make_volume(NAME)}:{SHIM_FILES}"]

    def start(self) -> None:
        self._containers.create(NAME, images.node_image(), IDLE, volumes=self.mounts)
        self._containers.start(NAME)

    async def run(self, node: str, script: str) -> str:
        """Run a script on a node's files; a `shims.Shell`."""
        try:
            return await self._shell.run(NAME, ["sh"], f"cd {SHIM_FILES} && {script}")
        except NetworkError as error:
            raise SetupError(
                f"cluster 'docker': cannot reach the clock and disk of {node}: {error}"
            ) from None

    async def close(self) -> None:
        await self._shell.leave_all()
