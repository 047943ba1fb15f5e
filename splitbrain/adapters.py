"""Mixins that derive many workloads from a few requests, and protocols of optional methods; see docs/adapters.md."""

from splitbrain.harness.systems.adapters.guarded import Guarded, OneKey
from splitbrain.harness.systems.adapters.leases import Leases
from splitbrain.harness.systems.adapters.sql_table import SqlTable
from splitbrain.harness.systems.adapters.transactions import Transactions
from splitbrain.harness.systems.contract import PANICS, Aborted, client_state, time_left_s
from splitbrain.harness.systems.damaged_values import decode_value
from splitbrain.harness.systems.node_commands import CommandFailed
from splitbrain.harness.systems.optional_methods import (
    SupportsDelete,
    SupportsLeadershipTransfer,
    SupportsMembership,
    SupportsScan,
    SupportsSettling,
    SupportsWatchedDelete,
)

__all__ = [
    "PANICS",
    "Aborted",
    "CommandFailed",
    "Guarded",
    "Leases",
    "OneKey",
    "SqlTable",
    "SupportsDelete",
    "SupportsLeadershipTransfer",
    "SupportsMembership",
    "SupportsScan",
    "SupportsSettling",
    "SupportsWatchedDelete",
    "Transactions",
    "client_state",
    "decode_value",
    "time_left_s",
]
