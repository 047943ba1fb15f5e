"""Finds and removes what killed runs left on this machine and in its Docker engine.

Only resources that carry our label or name, and whose owning process is gone, are removed. A failure to search or to
remove is reported too, in a message that begins with `could not`.

`splitbrain doctor --heal` calls `sweep`. The watcher (`clusters.real.host.watcher`) runs this module as a program when
a run was killed. The engine may then still be creating a container, or be restarting, so the program sweeps several
times, and for longer if a removal failed.
"""

from __future__ import annotations

import time

from splitbrain.harness.clusters import log_masking
from splitbrain.harness.clusters.real.host import cgroups, scratch
from splitbrain.harness.clusters.registry import provider_of
from splitbrain.harness.definition.config.cluster_kinds import CLUSTER_KINDS
from splitbrain.nemesis.linux import netns

COULD_NOT = "could not "
PAUSES_S = (0.5, 1.0, 2.0, 4.0, 8.0)  # after each of the sweeps that are always made
RETRY_S = 15.0  # between further sweeps, while a removal keeps failing
GIVE_UP_S = 600.0


def sweep() -> list[str]:
    """Remove all leftovers, and return a message for each."""
    # The order matters. Our containers must go before a Compose project, whose networks they keep in use. Secrets in
    # logs are masked after the nodes have ended, and before the scratch directories go, which list those secrets.
    modules = (log_masking, scratch, cgroups)
    return [
        *netns.sweep(),
        *_sweep_containers(),
        *(message for module in modules for message in module.sweep()),
    ]


def sweep_containers_of(owner: str) -> list[str]:
    """Like `sweep`, for the containers of one process, with their networks, volumes and directories."""
    return [*_sweep_containers(owner), *scratch.sweep(owner)]


def _sweep_containers(owner: str = "") -> list[str]:
    kinds = (kind for kind in CLUSTER_KINDS.values() if kind.can_leave_running)
    return [message for kind in kinds for message in provider_of(kind.name).sweep(owner)]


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
