"""The volume with the control files of a run's shims, which all nodes mount at `SHIM_FILES`.

A *shim* is a library that is preloaded into a server, and fakes clock or disk faults as its control files say.

The harness edits those files through a persistent shell in an extra container. So a change takes milliseconds,
and does not depend on a node's container, which may have stopped or be at its limits.
"""

from __future__ import annotations

from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.node import SHIM_FILES
from splitbrain.harness.clusters.docker.run_containers import IDLE, RunContainers
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux.reach import NetworkError
from splitbrain.nemesis.linux.shells import ShellReach

NAME = "shims"  # of the volume, and of the extra container


class ShimVolume:
    """The volume of one run, which is removed with the run's containers.

    Attributes:
        mounts: what a container needs as the Docker SDK's option `volumes`; empty until `create`.
    """

    def __init__(self, containers: RunContainers) -> None:
        self._containers = containers
        self._shell = ShellReach(containers.exec_command)  # keeps a `docker exec` shell open between scripts
        self.mounts: list[str] = []

    def create(self) -> None:
        self.mounts = [f"{self._containers.make_volume(NAME)}:{SHIM_FILES}"]

    def start(self) -> None:
        """Start the extra container, which only sleeps."""
        self._containers.create(NAME, images.node_image(), IDLE, volumes=self.mounts)
        self._containers.start(NAME)

    async def run(self, node: str, script: str) -> str:
        """Run a shell script in the volume, and return its output. `node` is used only in the error message."""
        try:
            return await self._shell.run(NAME, ["sh"], f"cd {SHIM_FILES} && {script}")
        except NetworkError as error:
            raise SetupError(
                f"cluster 'docker': cannot reach the clock and disk of {node}: {error}"
            ) from None

    async def close(self) -> None:
        """End the persistent shell."""
        await self._shell.leave_all()
