"""Finds and removes what killed runs left on this machine and in its Docker engine.

Only resources that carry our label or name, and whose owning process is gone, are removed. A failure to search or to
remove is reported too, in a message that begins with `could not`.

`splitbrain doctor --heal` calls `sweep`. The watcher (`clusters.real.host.watcher`) runs this module as a program when
a run was killed. The engine may then still be creating a container, or be restarting, so the program sweeps several
times, and for longer if a removal failed.
"""

from __future__ import annotations

import time

from splitbrain.harness.addons.compose import provider as compose
from splitbrain.harness.clusters import log_masking
from splitbrain.harness.clusters.docker import leftovers as docker
from splitbrain.harness.clusters.real.host import cgroups, scratch
from splitbrain.nemesis.linux import netns

COULD_NOT = "could not "
PAUSES_S = (0.5, 1.0, 2.0, 4.0, 8.0)  # after each of the sweeps that are always made
RETRY_S = 15.0  # between further sweeps, while a removal keeps failing
GIVE_UP_S = 600.0


def sweep() -> list[str]:
    """Remove all leftovers, and return a message for each."""
    # The order matters. Our containers must go before a Compose project, whose networks they keep in use. Secrets in
    # logs are masked after the nodes have ended, and before the scratch directories go, which list those secrets.
    modules = (netns, docker, compose, log_masking, scratch, cgroups)
    return [message for module in modules for message in module.sweep()]


def sweep_containers_of(owner: str) -> list[str]:
    """Like `sweep`, for the containers of one process, with their networks, volumes and directories."""
    return [message for module in (docker, compose, scratch) for message in module.sweep(owner)]


def main() -> None:
    """Sweep until nothing can be left."""
    began_s = time.monotonic()
    for pause_s in PAUSES_S:
        messages = sweep()
        time.sleep(pause_s)
    while any(line.startswith(COULD_NOT) for line in messages) and time.monotonic() - began_s < GIVE_UP_S:
        messages = sweep()
        time.sleep(RETRY_S)


if __name__ == "__main__":
    main()
