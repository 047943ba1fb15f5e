"""`Embedded`: the adapter of a store that is a library."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.definition.drivers.contract import PANICS, Node, System
from splitbrain.harness.definition.drivers.embedded.connection import HostConnection

PROCESSES_MAX = 16
#: How the host's log introduces the traceback of an error that ends it.
CANNOT_OPEN, FATAL_ERROR = "the store could not be opened", "the store reported a fatal error"
_connection_numbers = itertools.count()


class Embedded(System):
    """The base class of adapters for a library that stores data in a directory; see docs/embedded.md.

    A subclass needs only `open` and the operations of a workload. They run in the node's process, with a thread for
    each client, so faults hit the library itself. Arguments and results must be JSON values, or bytes of ASCII text.

    Attributes:
        processes: how many processes open the directory. Connections take turns among them.
        fatal_errors: the exceptions after which the store must be reopened. They end the node, which is a failure
            unless its disk has returned an error.
    """

    port = 7000
    node_count = 1
    _why_not_external = "it is a library without a server; give --cluster local"
    failover_s: float | None = 0.0
    restart_s: float | None = 0.5
    system_profile = "database"
    log_patterns: Sequence[str] = (*PANICS, f"^{CANNOT_OPEN}", f"^{FATAL_ERROR}")
    processes: int = 1
    fatal_errors: tuple[type[BaseException], ...] = ()

    def open(self, directory: Path) -> Any:
        """Open or create the store, and return it. Each process calls this at each start; an error is a failure."""
        raise NotImplementedError(f"{type(self).__name__} must define open(directory)")

    def session(self, store: Any) -> Any:
        """Return the `db` of one client's operations, on that client's thread. By default all share the store."""
        return store

    def end_session(self, session: Any) -> None:
        """Close a session that is not the store itself. By default, call its `close` method if it has one."""
        System.close(self, session)

    def connect(self, node: Node, timeout_s: float) -> HostConnection:
        """Start a session from another process. Its `call(name, *arguments)` calls a method with that session."""
        return HostConnection(node.address, self.port + next(_connection_numbers) % self.processes, timeout_s)

    def close(self, connection: HostConnection) -> None:
        """End such a session."""
        connection.close()


def host_commands(system: Embedded, place: str, node: Node) -> list[list[str]]:
    """Return the command lines of a node; `place` names the adapter and its options."""
    if not 1 <= system.processes <= PROCESSES_MAX:
        raise ValueError(f"processes is {system.processes}; give a number from 1 to {PROCESSES_MAX}")
    return [
        [node.python, "-Pm", f"{__package__}.host", place, node.address, str(index)]
        for index in range(system.processes)
    ]
