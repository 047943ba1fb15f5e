"""The version order under read-uncommitted, where only the writes of committed transactions count.

Reads may be dirty at this level, so they prove only the order of versions. In a list that was read, only the elements
of committed transactions count, since others may have been rolled back. Contradictory reads of a key prove nothing,
because one of them may show a state that was rolled back.

Registers may have any version order. Every model still forbids a cycle of versions in which each writer had first read
the previous version.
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
    """Return the list versions that committed transactions wrote, in their known order, and without any reads."""
    c = versions.columns
    doubtful = _keys_read_by(versions, [t for t, anomalous in enumerate(versions.anomalous) if anomalous])
    longest = _longest(versions, doubtful)
    count = len(versions.of)
    place, row_start, row = [0] * count, [0], []
    for key in range(len(c.keys)):
        ordered = (
            longest[key]
            if key in doubtful
            else versions.row[versions.row_start[key] : versions.row_start[key + 1]]
        )
        for n, version in enumerate([v for v in ordered or () if c.status[c.by[v]] == OK], 1):
            place[version] = n
            row.append(version)
        row_start.append(len(row))
    free: list[list[int]] = [[] for _ in c.keys]
    writes: list[int] = []
    write_start = [0]
    for t, status in enumerate(c.status):
        unordered: dict[int, int] = {}
        for op in range(c.op_start[t], c.op_start[t + 1]) if status == OK else ():
            key, version = c.op_key[op], c.op_at[op]
            if c.op_kind[op] == READ or (key in doubtful and longest[key] is None):
                continue
            if place[version]:
                writes.append(version)
            elif key not in unordered:
                unordered[key] = version
        for key, version in unordered.items():
            place[version] = FREE
            free[key].append(version)
            writes.append(version)
        write_start.append(len(writes))
    free_start = [0]
    for key_versions in free:
        free_start.append(free_start[-1] + len(key_versions))
    return replace(
        versions,
        there=array("q", (status == OK for status in c.status)),
        place=array("q", place),
        row_start=array("q", row_start),
        row=array("q", row),
        free_start=array("q", free_start),
        free=array("q", (version for key_versions in free for version in key_versions)),
        read_start=array("q", [0] * (len(c.status) + 1)),
        reads=array("q"),
        write_start=array("q", write_start),
        writes=array("q", writes),
        rank=versions.rank[:],
        forced=1,
    )


def _keys_read_by(versions: Versions, transactions: Iterable[int]) -> set[int]:
    c = versions.columns
    return {
        c.op_key[op]
        for t in transactions
        for op in range(c.op_start[t], c.op_start[t + 1])
        if c.op_kind[op] == READ
    }


def _longest(versions: Versions, keys: set[int]) -> dict[int, list[int] | None]:
    """Return the committed elements of the longest list read from each key; None if two reads contradict."""
    c = versions.columns
    reads: dict[int, list[list[int]]] = {key: [] for key in keys}
    for t, status in enumerate(c.status):
        for op in range(c.op_start[t], c.op_start[t + 1]) if status == OK and keys else ():
            if c.op_kind[op] == READ and c.op_key[op] in keys:
                elements = c.elements[c.op_at[op] : c.op_at[op] + c.op_size[op]]
                reads[c.op_key[op]].append([e for e in elements if e >= 0 and c.status[c.by[e]] == OK])
    by_key: dict[int, list[int] | None] = {}
    for key, lists in reads.items():
        longest = max(lists, key=len, default=[])
        by_key[key] = longest if all(longest[: len(read)] == read for read in lists) else None
    return by_key


def version_cycles(versions: Versions, members: Iterable[int]) -> list[tuple[list[int], list[Step]]]:
    """Find a cycle of transactions in which each read the previous one's version of a register, and overwrote it."""
    c = versions.columns
    successors: dict[int, list[int]] = {}
    for t in members:
        read_versions: dict[int, list[int]] = {}
        for op in range(c.op_start[t], c.op_start[t + 1]) if c.status[t] == OK else ():
            key, version = c.op_key[op], c.op_at[op]
            if c.op_kind[op] == READ:
                read_versions.setdefault(key, []).append(version)
                continue
            for earlier in read_versions.get(key, ()):
                if earlier >= 0 and earlier != version:
                    successors.setdefault(earlier, []).append(version)
                    successors.setdefault(version, [])
    cycle = find_cycle(successors)
    if not cycle:
        return []
    writers = [c.by[version] for version in cycle]
    edges = tuple(
        Edge(first, second, WR, c.of[cycle[0]])
        for first, second in zip(writers, writers[1:] + writers[:1], strict=True)
    )
    return [(sorted(set(writers)), [Step(None, edges)])]
