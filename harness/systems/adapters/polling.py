"""Connections that stay open between the polls of a node. Opening one costs several times as much as the poll."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Generic, Protocol, TypeVar


class Closable(Protocol):
    """A driver's connection."""

    def close(self) -> None: ...


Connection = TypeVar("Connection", bound=Closable)
Result = TypeVar("Result")


class PollConnections(Generic[Connection]):
    """Keeps at most one idle connection for each address."""

    def __init__(self, connect: Callable[[str, float], Connection]) -> None:
        self._connect = connect
        self._idle: dict[str, Connection] = {}

    def poll(self, address: str, timeout_s: float, query: Callable[[Connection], Result]) -> Result:
        """Run a query without side effects. If an old connection fails at once, as after a restart, use a new one."""
        started_s, idle = time.monotonic(), self._idle.pop(address, None)
        connection = self._connect(address, timeout_s) if idle is None else idle
        try:
            result = query(connection)
        except Exception:
            connection.close()
            if idle is None or time.monotonic() - started_s >= timeout_s:
                raise
            return self.poll(address, timeout_s, query)
        self._idle[address] = connection
        return result
