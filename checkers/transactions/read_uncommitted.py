"""The versions that count under read-uncommitted: only the writes of committed transactions.

Theory of operation
    Reads may be dirty at this level, so they prove only the order of versions. In a list that was read, only the
    elements of committed transactions count, since others may have been rolled back. Contradictory reads of a key prove
    nothing, because one of them may show a state that was rolled back.

    Registers may have any version order. Every model still forbids a cycle of versions in which each writer had first
    read the previous version.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable
from dataclasses import replace

from splitbrain.checkers.compiled.passes import FREE, OK, READ
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import WR, find_cycle
from splitbrain.checkers.transactions.parts import Step
from splitbrain.checkers.transactions.versions import Versions


def acknowledged(versions: Versions) -> Versions:
    """The versions of lists that acknowledged transactions made, without any reads."""
    c = versions.columns
    doubtful = _keys_read_by(versions, [t for t, anomalous in enumerate(versions.anomalous) if anomalous])
    shown = _longest(versions, doubtful)
    count = len(versions.of)
    place, row_start, row = [0] * count, [0], []
    for key in range(len(c.keys)):
        known = (
            shown[key]
            if key in doubtful
            else versions.row[versions.row_start[key] : versions.row_start[key + 1]]
        )
        for n, version in enumerate([v for v in known or () if c.status[c.by[v]] == OK], 1):
            place[version] = n
            row.append(version)
        row_start.append(len(row))
    free: list[list[int]] = [[] for _ in c.keys]
    writes: list[int] = []
    write_start = [0]
    for t, status in enumerate(c.status):
        mine: dict[int, int] = {}
        for op in range(c.op_start[t], c.op_start[t + 1]) if status == OK else ():
            key, version = c.op_key[op], c.op_at[op]
            if c.op_kind[op] == READ or (key in doubtful and shown[key] is None):
                continue
            if place[version]:
                writes.append(version)
            elif key not in mine:
                mine[key] = version
        for key, version in mine.items():
            place[version] = FREE
            free[key].append(version)
            writes.append(version)
        write_start.append(len(writes))
    free_start = [0]
    for some in free:
        free_start.append(free_start[-1] + len(some))
    return replace(
        versions,
        there=array("q", (status == OK for status in c.status)),
        place=array("q", place),
        row_start=array("q", row_start),
        row=array("q", row),
        free_start=array("q", free_start),
        free=array("q", (version for some in free for version in some)),
        read_start=array("q", [0] * (len(c.status) + 1)),
        reads=array("q"),
        write_start=array("q", write_start),
        writes=array("q", writes),
        rank=versions.rank[:],
        forced=1,
    )


def _keys_read_by(versions: Versions, places: Iterable[int]) -> set[int]:
    c = versions.columns
    return {
        c.op_key[op]
        for t in places
        for op in range(c.op_start[t], c.op_start[t + 1])
        if c.op_kind[op] == READ
    }


def _longest(versions: Versions, keys: set[int]) -> dict[int, list[int] | None]:
    """The longest list that was read of each of some keys, None where two contradict each other."""
    c = versions.columns
    reads: dict[int, list[list[int]]] = {key: [] for key in keys}
    for t, status in enumerate(c.status):
        for op in range(c.op_start[t], c.op_start[t + 1]) if status == OK and keys else ():
            if c.op_kind[op] == READ and c.op_key[op] in keys:
                elements = c.elements[c.op_at[op] : c.op_at[op] + c.op_size[op]]
                reads[c.op_key[op]].append([e for e in elements if e >= 0 and c.status[c.by[e]] == OK])
    found: dict[int, list[int] | None] = {}
    for key, lists in reads.items():
        longest = max(lists, key=len, default=[])
        found[key] = longest if all(longest[: len(one)] == one for one in lists) else None
    return found


def version_cycles(versions: Versions, members: Iterable[int]) -> list[tuple[list[int], list[Step]]]:
    """Find a cycle of transactions in which each read the previous one's version of a register, and overwrote it."""
    c = versions.columns
    after: dict[int, list[int]] = {}
    for t in members:
        had: dict[int, list[int]] = {}
        for op in range(c.op_start[t], c.op_start[t + 1]) if c.status[t] == OK else ():
            key, version = c.op_key[op], c.op_at[op]
            if c.op_kind[op] == READ:
                had.setdefault(key, []).append(version)
                continue
            for one in had.get(key, ()):
                if one >= 0 and one != version:
                    after.setdefault(one, []).append(version)
                    after.setdefault(version, [])
    cycle = find_cycle(after)
    if not cycle:
        return []
    writers = [c.by[version] for version in cycle]
    steps = tuple(
        Edge(one, other, WR, c.of[cycle[0]])
        for one, other in zip(writers, writers[1:] + writers[:1], strict=True)
    )
    return [(sorted(set(writers)), [Step(None, steps)])]
