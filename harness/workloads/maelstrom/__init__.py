"""The registry of Maelstrom workloads. `base` defines their interface."""

from __future__ import annotations

import difflib
from collections.abc import Mapping

from splitbrain.harness.config.own_code import MAELSTROM
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.workloads.maelstrom.base import Workload
from splitbrain.harness.workloads.maelstrom.broadcast import Broadcast
from splitbrain.harness.workloads.maelstrom.converging import GCounter, GSet, PnCounter
from splitbrain.harness.workloads.maelstrom.echo import Echo
from splitbrain.harness.workloads.maelstrom.kafka import Kafka
from splitbrain.harness.workloads.maelstrom.lin_kv import LinKv
from splitbrain.harness.workloads.maelstrom.lin_mutex import LinMutex
from splitbrain.harness.workloads.maelstrom.transactions import TxnListAppend, TxnRwRegister
from splitbrain.harness.workloads.maelstrom.unique_ids import UniqueIds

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
