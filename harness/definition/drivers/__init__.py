"""Drivers of systems under test. A *driver* (`base.Driver`) starts a system's nodes and creates its clients.

raft        the reference system: this project's own Raft key-value store
external    a database that an *adapter* describes: a subclass of `contract.System`, built in (`adapters`) or the user's
maelstrom   a program that speaks Maelstrom's protocol
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

from splitbrain.harness.definition.config.own_code import MAELSTROM

if TYPE_CHECKING:
    from splitbrain.harness.definition.drivers.base import Driver

RAFT = "raft"


@cache
def by_name(name: str) -> Driver:
    """Return the driver for a known name, for FILE.py:CLASS or for maelstrom:COMMAND, or raise `ConfigError`."""
    # Drivers are imported on demand: the clients' process does not need the reference system.
    if name == RAFT:
        from splitbrain.harness.definition.drivers.raft.driver import RaftDriver  # noqa: PLC0415

        return RaftDriver()
    if name.startswith(MAELSTROM):
        from splitbrain.harness.addons.maelstrom.driver import MaelstromDriver  # noqa: PLC0415

        return MaelstromDriver(name)
    from splitbrain.harness.definition.drivers.adapter_driver import ExternalDriver  # noqa: PLC0415
    from splitbrain.harness.systems.adapters import system_at  # noqa: PLC0415

    return ExternalDriver(system_at(name), name)


def names() -> tuple[str, ...]:
    """Return the names of all known systems."""
    from splitbrain.harness.systems import adapters  # noqa: PLC0415

    return RAFT, *adapters.names()
