"""What killed runs have left on this machine and in its Docker engine, and its removal.

Rules of this module
    1. Only what carries a label or a name of ours, and whose owner is gone, is touched.
    2. What could not be removed, or not be looked for, is said as well; such sentences begin with `could not`.

Theory of operation
    `splitbrain doctor --heal` calls `sweep`. As a program this module is what `clusters.real.watcher` becomes when a
    run was killed. An engine may still be making a container for it then, or may be starting again itself: so it looks
    some times more, and for longer where something could not be removed.
"""

from __future__ import annotations

import time

from splitbrain.harness.clusters import log_masking
from splitbrain.harness.clusters.compose import provider as compose
from splitbrain.harness.clusters.docker import containers
from splitbrain.harness.clusters.real import cgroups, scratch
from splitbrain.nemesis.linux import netns

COULD_NOT = "could not "
PAUSES_S = (0.5, 1.0, 2.0, 4.0, 8.0)
RETRY_S = 15.0
GIVE_UP_S = 600.0


def sweep() -> list[str]:
    """Remove all of it; returns sentences on what was done."""
    # Our containers keep the networks of a compose project in use.
    # Logs are masked after their writers have ended, and before the scratch directories go.
    parts = (netns, containers, compose, log_masking, scratch, cgroups)
    return [line for part in parts for line in part.sweep()]


def main() -> None:
    """Sweep until nothing can be left."""
    began_s = time.monotonic()
    for pause_s in PAUSES_S:
        found = sweep()
        time.sleep(pause_s)
    while any(line.startswith(COULD_NOT) for line in found) and time.monotonic() - began_s < GIVE_UP_S:
        found = sweep()
        time.sleep(RETRY_S)


if __name__ == "__main__":
    main()
