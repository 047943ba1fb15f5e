"""Confines the faults that destroy synced data to one set of nodes.

No replicated system promises to survive the loss of its data on a majority. So all destructive faults of a plan share
one minority, whatever their kinds.

>>> from splitbrain.nemesis.plan.faults import LyingDisk
>>> faults = [LyingDisk(aim="one", nodes=(node,)) for node in ("n2", "n3", "n1")]
>>> [fault.nodes for fault in confined(faults, ("n1", "n2", "n3"))]
[('n2',), ('n2',), ('n2',)]
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Sequence

from msgspec.structs import replace

from splitbrain.nemesis.plan.faults import Custom, Disk, DiskDamage, Fault, LyingDisk
from splitbrain.nemesis.plan.grudges import majority


def is_destructive(fault: Fault, custom: Container[str] = ()) -> bool:
    """Whether a fault destroys data that was synced; `custom` names the user-defined faults that do."""
    if isinstance(fault, Custom):
        return fault.name in custom
    return isinstance(fault, DiskDamage | LyingDisk) or (isinstance(fault, Disk) and fault.misdirect > 0)


def confined(
    faults: Iterable[Fault], nodes: Sequence[str], count: int | None = None, custom: Container[str] = ()
) -> Iterator[Fault]:
    """Yield the faults, with the destructive ones redirected to a shared set of victims.

    The first nodes that destructive faults hit become the victims, until the set is full. After that, a fault that
    would hit another node is redirected to the victims in turn.

    By default the set holds the largest minority, but at least one node. With `count`, it is filled to that size as
    soon as possible, and all later faults hit the victims in turn. `custom` is as for `is_destructive`.
    """
    limit = count or max(1, len(nodes) - majority(len(nodes)))
    victims: list[str] = []
    turn = 0
    for fault in faults:
        if not is_destructive(fault, custom):
            yield fault
            continue
        hit = []
        for planned_node in fault.nodes:
            candidates = (planned_node, *nodes) if count else (planned_node,)
            new_victim = next((node for node in candidates if node not in victims), None)
            if new_victim is not None and len(victims) < limit:
                victims.append(new_victim)
                hit.append(new_victim)
            elif planned_node in victims and not count:
                hit.append(planned_node)
            else:
                hit.append(victims[turn % len(victims)])
                turn += 1
        yield replace(fault, nodes=tuple(dict.fromkeys(hit)))
