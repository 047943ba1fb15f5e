"""A protocol for each group of optional methods of an adapter. `capabilities` decides whether sweeps call them.

An *adapter* is the user's class that sends requests to a system, on the connection `db`. A *sweep* is a series of test
runs. A *register* is a key with one value, a *watch* is a stream of changes, and a *revision* is the server's number
for a change. A *voter* is a member of the cluster that counts towards its majority.

An adapter need not inherit from these. If it does, a type checker compares the signatures, and the adapter cannot be
created while it lacks a method. Results are `Any`, because each method may also be a coroutine.
"""

from __future__ import annotations

from abc import abstractmethod
from typing import Any, Protocol

from splitbrain.harness.definition.drivers.contract import Node


class SupportsDelete(Protocol):
    """An adapter whose registers can be deleted; see docs/adapters.md."""

    @abstractmethod
    def delete(self, db: Any, key: str, /) -> Any:
        """Delete a key, which may be absent. The result is ignored, so raise on failure."""


class SupportsScan(Protocol):
    """An adapter whose registers can be listed; see docs/adapters.md."""

    @abstractmethod
    def scan(self, db: Any, prefix: str, /) -> Any:
        """Return a mapping from each key with this prefix to its value, which must be as current as a read."""


class SupportsWatchedDelete(Protocol):
    """An adapter whose watches report deletes; see docs/adapters.md."""

    @abstractmethod
    def delete_watched(self, db: Any, key: str, /) -> Any:
        """Delete a key, and return the revision of that change, or False if the key was absent."""


class SupportsSettling(Protocol):
    """An adapter that knows when delayed effects are over; see docs/applications.md."""

    @abstractmethod
    def is_settled(self, db: Any, /) -> Any:
        """Return whether no work is pending."""


class SupportsMembership(Protocol):
    """An adapter that changes the members of its cluster; see docs/membership.md."""

    @abstractmethod
    def add_member(self, node: Node, via: Node) -> Any:
        """Ask `via`, which claims to lead, to add the node. It is repeated until the node is a voter."""

    @abstractmethod
    def remove_member(self, node: Node, via: Node) -> Any:
        """Ask `via` to remove the node, and return only when that is committed."""

    @abstractmethod
    def voters(self, node: Node) -> Any:
        """Return the names of the voters as this node sees them, committed or not."""


class SupportsLeadershipTransfer(Protocol):
    """An adapter that makes a leader hand over; see docs/membership.md."""

    @abstractmethod
    def transfer_leadership(self, node: Node, via: Node) -> Any:
        """Ask `via`, which claims to lead, to hand over to the node. It need not wait for the election."""
