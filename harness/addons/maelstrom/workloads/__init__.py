"""The registry of Maelstrom workloads. `base` defines their interface."""

from __future__ import annotations

import difflib
from collections.abc import Mapping

from splitbrain.harness.addons.maelstrom import MAELSTROM
from splitbrain.harness.addons.maelstrom.workloads.base import Workload
from splitbrain.harness.addons.maelstrom.workloads.broadcast import Broadcast
from splitbrain.harness.addons.maelstrom.workloads.converging import GCounter, GSet, PnCounter
from splitbrain.harness.addons.maelstrom.workloads.echo import Echo
from splitbrain.harness.addons.maelstrom.workloads.kafka import Kafka
from splitbrain.harness.addons.maelstrom.workloads.lin_kv import LinKv
from splitbrain.harness.addons.maelstrom.workloads.lin_mutex import LinMutex
from splitbrain.harness.addons.maelstrom.workloads.transactions import TxnListAppend, TxnRwRegister
from splitbrain.harness.addons.maelstrom.workloads.unique_ids import UniqueIds
from splitbrain.harness.errors import ConfigError

_ALL: tuple[Workload, ...] = (
    Echo(),
    Broadcast(),
    GSet(),
    GCounter(),
    PnCounter(),
    UniqueIds(),
    LinKv(),
    LinMutex(),
    TxnListAppend(),
    TxnRwRegister(),
    Kafka(),
)
WORKLOADS: Mapping[str, Workload] = {workload.name: workload for workload in _ALL}


def by_name(name: str) -> Workload:
    """Return the workload with this name; the prefix ``maelstrom:`` is optional.

    Raises:
        ConfigError: there is no such workload.
    """
    short = name.removeprefix(MAELSTROM)
    try:
        return WORKLOADS[short]
    except KeyError:
        close = difflib.get_close_matches(short, WORKLOADS, n=1)
        hint = f"did you mean {close[0]}? There are" if close else "there are"
        raise ConfigError(f"unknown workload {short!r} of Maelstrom; {hint} {', '.join(WORKLOADS)}") from None
