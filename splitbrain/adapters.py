"""Base classes, mixins and protocols for adapters; see docs/adapters.md."""

from typing import TYPE_CHECKING

from splitbrain._lazily import found_at
from splitbrain.harness.definition.drivers.contract import PANICS, Aborted, client_state, time_left_s
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.definition.drivers.node_commands import CommandFailed
from splitbrain.harness.definition.drivers.optional_methods import (
    SupportsDelete,
    SupportsLeadershipTransfer,
    SupportsMembership,
    SupportsScan,
    SupportsSettling,
    SupportsWatchedDelete,
)
from splitbrain.harness.systems.adapters.guarded import Guarded, OneKey
from splitbrain.harness.systems.adapters.leases import Leases
from splitbrain.harness.systems.adapters.sql_table import SqlSystem, SqlTable
from splitbrain.harness.systems.adapters.transactions import Transactions

if TYPE_CHECKING:
    from splitbrain.harness.systems.adapters.command_line import CommandClient, CommandSystem
    from splitbrain.harness.systems.adapters.http import BadStatus, Http, HttpSystem, NotConnected
    from splitbrain.harness.systems.adapters.redis_protocol import RedisSystem

__all__ = [
    "PANICS",
    "Aborted",
    "BadStatus",
    "CommandClient",
    "CommandFailed",
    "CommandSystem",
    "Guarded",
    "Http",
    "HttpSystem",
    "Leases",
    "NotConnected",
    "OneKey",
    "RedisSystem",
    "SqlSystem",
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
#: These are imported on first use, because an embedded node imports this module at each start.
_PLACES = {
    name: f"harness.systems.adapters.{module}"
    for module, names in {
        "command_line": ("CommandClient", "CommandSystem"),
        "http": ("BadStatus", "Http", "HttpSystem", "NotConnected"),
        "redis_protocol": ("RedisSystem",),
    }.items()
    for name in names
}

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        return found_at(__name__, _PLACES, name)
