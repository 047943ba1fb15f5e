"""`--leave-running`: keeps the containers of a failed run.

The verdict is known only after the cluster is closed. So within `deferred`, a cluster hands over its last step, the
removal of its containers, and that step is skipped if the run turns out to have failed. The containers keep the
Docker labels that name this process as their owner, so `splitbrain doctor --heal` can remove them once it has exited.

    with deferred(is_on=True) as pending:
        ...                          # the run; its cluster calls `remove_or_defer` when it closes
        pending.is_kept = has_failed
    # The containers are gone now, unless they were kept. Then `pending.lines` tells the user how to reach them.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError
from splitbrain.nemesis.linux import owners


@dataclass(slots=True)
class Deferred:
    """The containers of one run, whose removal is pending. Set `is_kept` to leave them.

    Attributes:
        lines: the message for the user about the containers that stay.
        removals: the postponed steps; closing it runs them.
    """

    lines: list[str] = field(default_factory=list)
    removals: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)
    is_kept: bool = False


_current: ContextVar[Deferred | None] = ContextVar("left_running", default=None)


def check(plan: Plan) -> None:
    """Raise `ConfigError` if the nodes of this plan cannot outlive the command."""
    from splitbrain.harness.clusters.real.faults import fuse_disks  # noqa: PLC0415 - slow to load

    config = plan.config
    if not config.cluster_kind.can_leave_running:
        raise ConfigError(
            f"--leave-running is set, but cluster {config.cluster!r} does not support it; remove it, or use "
            "--cluster docker or compose"
        )
    # The user has named containers with --node, and there is no Compose file from which the run would start them.
    uses_existing_containers = config.cluster_kind.names_nodes and not config.compose_file
    if uses_existing_containers:
        raise ConfigError("--leave-running is set, but containers that ran before always stay; remove it")
    if fuse_disks.is_used(plan):
        raise ConfigError(
            "--leave-running is set, but the disk faults use FUSE disks, which end with this command; remove it, or "
            "run with --disk-backend shim"
        )


@contextlib.contextmanager
def deferred(*, is_on: bool) -> Iterator[Deferred]:
    """If `is_on`, postpone the removal of containers to the end of the block."""
    pending = Deferred()
    token = _current.set(pending if is_on else None)
    try:
        yield pending
    finally:
        _current.reset(token)
        if not pending.is_kept:
            pending.lines.clear()
            pending.removals.close()


def remove_or_defer(remove: Callable[[], None], nodes: Callable[[], Mapping[str, tuple[str, str]]]) -> None:
    """Call `remove`, unless it is deferred. `nodes` returns the address and the container of each node."""
    pending = _current.get()
    if pending is None:
        remove()
        return
    pending.removals.callback(remove)

    lines = ["the nodes are left running, with all faults healed:"]
    for node, (address, container) in nodes().items():
        lines.append(f"  {node} at {address}: docker exec -it {container} sh")
    lines.append(f"remove them: splitbrain doctor --heal --owner {owners.identity(os.getpid())}")
    pending.lines = lines
