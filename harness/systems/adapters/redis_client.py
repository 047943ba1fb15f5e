"""Connections of redis-py that never retry."""

from __future__ import annotations

from typing import Any

import redis

#: A replica, and a server that is loading its data, reject a command before they perform it.
REFUSALS: tuple[type[BaseException], ...] = (redis.ReadOnlyError, redis.BusyLoadingError)
#: Clients reconnect often, and the driver's default handshake costs more than an operation.
NO_HANDSHAKE: dict[str, Any] = {
    "protocol": 2,
    "socket_keepalive": False,
    # With None for these, the driver does not send its name. Newer versions have one option in place of two.
    **dict.fromkeys(["driver_info"] if hasattr(redis, "DriverInfo") else ["lib_name", "lib_version"]),
}


def connection_to(
    address: str, timeout_s: float, port: int = 6379, password: str | None = None, tls_ca_file: str = ""
) -> redis.Redis:
    """Connect to a server, with the driver's retries turned off."""
    no_retries = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
    return redis.Redis(
        address,
        port,
        password=password,
        socket_timeout=timeout_s,
        retry=no_retries,
        single_connection_client=True,
        ssl=bool(tls_ca_file),
        ssl_ca_certs=tls_ca_file or None,
        ssl_check_hostname=True,
        **NO_HANDSHAKE,
    )
