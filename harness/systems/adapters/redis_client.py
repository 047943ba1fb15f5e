"""Connections of redis-py that never retry.

A hidden retry could apply a write twice, and the server would be blamed. An *operation* is one call of an adapter's
method, and may send several commands. It counts as refused only if none of them may have had an effect, which
`operation_effects().has_written` tracks for the current one.
"""

from __future__ import annotations

import re
from typing import Any

import redis

from splitbrain.harness.definition.drivers.contract import operation_effects

#: A replica, a server that is loading its data, and one that redirects, reject a command before they perform it.
REFUSALS: tuple[type[BaseException], ...] = (
    redis.ReadOnlyError,
    redis.BusyLoadingError,
    redis.exceptions.MovedError,
    redis.exceptions.AskError,
)
#: The plain client of redis-py 5.2 raises `ResponseError` for these.
_CLUSTER_ERRORS: dict[str, type[Exception]] = {
    "MOVED": redis.exceptions.MovedError,
    "ASK": redis.exceptions.AskError,
    "CLUSTERDOWN": redis.exceptions.ClusterDownError,
}
#: The commands that are known to change no data. Any other may.
_WITHOUT_EFFECT = re.compile(
    r"(?i)[HM]?GET|HGETALL|[LXZ]RANGE|LLEN|LINDEX|SMEMBERS|EXISTS|SCAN|WATCH|ASKING|PING|ROLE|INFO|SELECT"
)
#: Clients reconnect often, and the driver's default handshake costs more than an operation.
NO_HANDSHAKE: dict[str, Any] = {"protocol": 2, "socket_keepalive": False}
# With None for these options, the driver does not send its name and version.
if hasattr(redis, "DriverInfo"):  # newer versions have one option in place of two
    NO_HANDSHAKE.update(driver_info=None)
else:
    NO_HANDSHAKE.update(lib_name=None, lib_version=None)


class _Client(redis.Redis):
    """Notes each command that may have had an effect, which a later error of the operation does not take back."""

    def parse_response(self, connection: Any, command_name: Any, **options: Any) -> Any:
        try:
            reply = super().parse_response(connection, command_name, **options)  # type: ignore[no-untyped-call]
        except redis.ResponseError as error:
            code, _, detail = str(error).partition(" ")
            if code in _CLUSTER_ERRORS:
                typed = _CLUSTER_ERRORS[code](detail)
                typed.args = error.args  # keep the whole text, which an adapter may match with a pattern
                raise typed from error
            raise
        if not _WITHOUT_EFFECT.fullmatch(str(command_name)):
            operation_effects().has_written = True
        return reply

    def pipeline(self, transaction: Any = True, shard_hint: Any = None) -> Any:  # noqa: FBT002 - the driver's signature
        # Without MULTI, the server performs the other commands even if it rejects one.
        if not transaction:
            operation_effects().has_written = True
        return super().pipeline(transaction, shard_hint)


def is_part_of_cluster(db: Any) -> bool:
    """Return whether a connection reaches only one node of a Redis Cluster that has several."""
    if isinstance(db, redis.RedisCluster):  # this client reaches all nodes
        return False
    try:
        cluster_info = str(db.execute_command("CLUSTER", "INFO"))
    except redis.ResponseError:  # the server is not in cluster mode
        return False
    node_count = re.search(r"cluster_known_nodes\W+(\d+)", cluster_info)
    return node_count is not None and int(node_count[1]) > 1


def connection_to(
    address: str,
    timeout_s: float,
    port: int = 6379,
    password: str | None = None,
    tls_ca_file: str = "",
    user: str = "",
) -> redis.Redis:
    """Connect to a server, with the driver's retries turned off."""
    no_retries = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
    return _Client(
        address,
        port,
        username=user or None,
        password=password,
        socket_timeout=timeout_s,
        retry=no_retries,
        single_connection_client=True,
        ssl=bool(tls_ca_file),
        ssl_ca_certs=tls_ca_file or None,
        ssl_check_hostname=True,
        **NO_HANDSHAKE,
    )
