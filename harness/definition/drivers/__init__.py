"""Drivers of systems under test. A *driver* (`base.Driver`) starts a system's nodes and creates its clients.

raft             the reference system: this project's own Raft key-value store
adapter_driver   a database that an *adapter* describes: a subclass of `contract.System`, built in or the user's
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, cast

from splitbrain.harness import parts

if TYPE_CHECKING:
    from splitbrain.harness.definition.drivers.base import Driver

RAFT = "raft"


@cache
def by_name(name: str) -> Driver:
    """Return the driver for a known name, FILE.py:CLASS or an optional part's prefix, or raise `ConfigError`."""
    # Drivers are imported on demand: the clients' process does not need the reference system.
    if name == RAFT:
        from splitbrain.harness.definition.drivers.raft.driver import RaftDriver  # noqa: PLC0415

        return RaftDriver()
    if part := parts.of_name(name, "driver"):
        return cast("Driver", part.by_name(name))
    from splitbrain.harness.definition.drivers.adapter_driver import ExternalDriver  # noqa: PLC0415
    from splitbrain.harness.definition.drivers.loading import system_at  # noqa: PLC0415

    return ExternalDriver(system_at(name), name)


def is_reference(name: str) -> bool:
    """Whether a system is the reference system, whose code is part of splitbrain and also runs in the simulator."""
    return name == RAFT


def names() -> tuple[str, ...]:
    """Return the names of all known systems."""
    return RAFT, *parts.load("built-in adapters").names()
