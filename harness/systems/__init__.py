"""Drivers of systems under test: the reference system, known and user-defined databases, and Maelstrom nodes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from typing import TYPE_CHECKING

from splitbrain.harness.own_code import MAELSTROM

if TYPE_CHECKING:
    from splitbrain.harness.systems.base import Driver

RAFT = "raft"


@cache
def by_name(name: str) -> Driver:
    """Return the driver for a known name, for FILE.py:CLASS or for maelstrom:COMMAND.

    Raises:
        ConfigError: there is none.
    """
    # Each is imported when it is asked for: the process of the clients needs none of the reference system.
    if name == RAFT:
        from splitbrain.harness.systems.raft import RaftDriver  # noqa: PLC0415

        return RaftDriver()
    if name.startswith(MAELSTROM):
        from splitbrain.harness.systems.maelstrom import MaelstromDriver  # noqa: PLC0415

        return MaelstromDriver(name)
    from splitbrain.harness.systems.adapters import system_at  # noqa: PLC0415
    from splitbrain.harness.systems.external import ExternalDriver  # noqa: PLC0415

    return ExternalDriver(system_at(name), name)


class _Systems(Mapping[str, "Driver"]):
    """The drivers of all known systems, imported on first use."""

    def __getitem__(self, name: str) -> Driver:
        if name not in list(self):
            raise KeyError(name)
        return by_name(name)

    def __iter__(self) -> Iterator[str]:
        from splitbrain.harness.systems.adapters import names  # noqa: PLC0415

        return iter((RAFT, *names()))

    def __len__(self) -> int:
        return len(list(iter(self)))


SYSTEMS: Mapping[str, Driver] = _Systems()
