"""Adapter mixins that derive the operations of many workloads from a few requests; see docs/adapters.md."""

from splitbrain.harness.systems.adapters.guarded import Guarded, OneKey
from splitbrain.harness.systems.adapters.leases import Leases
from splitbrain.harness.systems.adapters.sql_table import SqlTable
from splitbrain.harness.systems.adapters.transactions import Transactions
from splitbrain.harness.systems.contract import PANICS, Aborted, client_state, time_left_s
from splitbrain.harness.systems.damaged_values import decode_value
from splitbrain.harness.systems.node_commands import CommandFailed

__all__ = [
    "PANICS",
    "Aborted",
    "CommandFailed",
    "Guarded",
    "Leases",
    "OneKey",
    "SqlTable",
    "Transactions",
    "client_state",
    "decode_value",
    "time_left_s",
]
