"""The interface through which clients send requests to nodes.

A transport never retries. It reports whether a failed request may have arrived, and the client decides what to do,
by the outcome rule (`harness.definition.drivers.base`).
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any, Protocol, runtime_checkable


class NotSent(Exception):
    """The request certainly never reached the process (connection refused): it did not and will not happen."""


class Lost(Exception):
    """The connection broke after the request was sent: it may have happened, or may still happen."""


class Transport(Protocol):
    """A way to send requests to nodes, of any kind of cluster."""

    def request(self, node: str, request: Any, timeout_s: float) -> Awaitable[Any]:
        """Send the request to the node, and wait for its response.

        Raises:
            NotSent: it never reached the process.
            Lost: the connection broke, and the outcome is unknown.
            TimeoutError: there was no response within `timeout_s`; the outcome is unknown too.
        """

    async def close(self) -> None:
        """Close all connections; late responses are discarded."""


@runtime_checkable
class HasKeyPrefix(Protocol):
    """A transport to nodes that may hold other data than the run's. A client puts `key_prefix` before its keys."""

    key_prefix: str
