"""The base classes of faults, and helpers to validate their fields.

A fault validates itself on construction. So a mistake in a plan that was edited by hand is rejected with a message that
names the field, its value and the remedy. In the helpers, `label` names the fault and `name` the field in that message.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Literal

import msgspec

#: A target selector: how the nodes of a fault are chosen. Plans store these values.
Aim = Literal[
    # These only record how `Aimed.nodes` was chosen when the plan was made.
    "named",  # specific nodes
    "one",  # one random node
    "minority-third",  # fewer than a third of the nodes, but at least one
    "minority",  # one node fewer than a majority, but at least one
    "majority",  # a bare majority
    "all",
    # These are resolved at injection. `Aimed.nodes` is used unchanged if the node in question is unknown then.
    "leader",  # the current leader replaces the first of the nodes
    "primaries",  # all nodes that claim to be leader
    "trigger",  # the node whose event triggered the fault replaces the first of the nodes
    "others",  # all nodes except the one whose event triggered the fault
    "follower",  # another node replaces the current leader, if that is among the nodes
]


PORT_MAX = 65_535
DAY_MS = 86_400_000
CENTURY_MS = 36_525 * DAY_MS


class FaultError(ValueError):
    """A fault is invalid, in itself or for this cluster. The message names the field, its value and the remedy."""


class AnyFault(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The base of all faults: an immutable, tagged struct that rejects unknown fields."""


class Aimed(AnyFault, frozen=True, kw_only=True):
    """A fault that hits a set of nodes.

    Attributes:
        aim: how the nodes are selected; see `Aim`.
        nodes: the names of the nodes to hit.
    """

    aim: Aim
    nodes: tuple[str, ...]

    def __post_init__(self) -> None:
        require_nodes(name_of(self), self.nodes)


def name_of(fault: Any) -> str:
    """Return the tag of a fault or fault class, as it appears in JSON."""
    return str(fault.__struct_config__.tag)


def check_names(label: str, names: Iterable[str], cluster: Sequence[str]) -> None:
    """Raise `FaultError` if a name is not a node of the cluster."""
    for name in names:
        if name not in cluster:
            raise FaultError(
                f"{label} names node {name!r}, which the cluster does not have; "
                f"its nodes are {', '.join(cluster)}"
            )


def require_nodes(label: str, nodes: Sequence[str]) -> None:
    """Raise `FaultError` if the list of nodes is empty or has a duplicate."""
    if not nodes:
        raise FaultError(f"{label} names no node; list at least one in 'nodes'")
    if len(frozenset(nodes)) != len(nodes):
        raise FaultError(f"{label} names a node twice: {', '.join(nodes)}; list each once")


def require_ports(label: str, ports: Iterable[int]) -> None:
    """Raise `FaultError` unless each value is the number of a port."""
    for port in ports:
        if type(port) is not int or not 1 <= port <= PORT_MAX:
            raise FaultError(f"{label}: the port is {port!r}; it must be a number from 1 to {PORT_MAX}")


def require_not_negative(label: str, name: str, value: float) -> None:
    """Raise `FaultError` unless the value is a duration in milliseconds, from 0 to one day."""
    if not 0 <= value <= DAY_MS:
        raise FaultError(
            f"{label}: {name} is {value:g}; it must be a number of milliseconds, from 0 to {DAY_MS}, a day"
        )


def require_above_zero(label: str, name: str, value: float) -> None:
    """Raise `FaultError` unless the value is positive and finite."""
    if not 0 < value < float("inf"):
        raise FaultError(f"{label}: {name} is {value:g}; it must be a number above 0")


def require_probability(label: str, value: float, name: str = "probability") -> None:
    """Raise `FaultError` unless the value is between 0 and 1."""
    if not 0 <= value <= 1:
        raise FaultError(f"{label}: {name} is {value:g}; it must lie between 0 and 1")


def require_number(label: str, name: str, value: float) -> None:
    """Raise `FaultError` unless the value is a clock offset of at most a century, which fits 64-bit nanoseconds."""
    if not abs(value) <= CENTURY_MS:
        raise FaultError(
            f"{label}: {name} is {value:g}; it must be a number of milliseconds, positive or negative, at most "
            f"{CENTURY_MS}, a century"
        )
