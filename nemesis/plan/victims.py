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
    """Yield the faults, with the destructive ones moved to the first nodes that any of them hits.

    These victims are at most a minority, but at least one node. With `count` there are that many, hit in turn.
    """
    limit = count or max(1, len(nodes) - majority(len(nodes)))
    victims: list[str] = []
    turn = 0
    for fault in faults:
        if not is_destructive(fault, custom):
            yield fault
            continue
        hit = []
        for drawn in fault.nodes:
            candidates = (drawn, *nodes) if count else (drawn,)
            new = next((node for node in candidates if node not in victims), None)
            if new is not None and len(victims) < limit:
                victims.append(new)
                hit.append(new)
            elif drawn in victims and not count:
                hit.append(drawn)
            else:
                hit.append(victims[turn % len(victims)])
                turn += 1
        yield replace(fault, nodes=tuple(dict.fromkeys(hit)))
