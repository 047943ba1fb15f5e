"""Consistency models by brute force, straight from their definitions, for a few transactions: what tests compare with.

Rules of this module
    1. Slow and obvious. It shares nothing with the checkers, not even how a history is read.
    2. A history is allowed by a model if *some* choice of what clients cannot see makes it a history of the model:
       which of the transactions of unknown outcome happened, and in which order the versions of each key came.

Theory of operation
    There are two families of definitions.

    *Cerone, Bernardi and Gotsman (2015)*: transactions are placed one after another in the order in which they take
    effect. Each sees some of those before it, and what it reads of a key is what the last of those has written, and
    then what it wrote itself. Which sets can be seen makes the model:

    read-atomic                  any
    parallel-snapshot-isolation  with each all that it saw, and everybody before who wrote a key that this one writes
    snapshot-isolation           everybody up to some moment, and who wrote a key that this one writes
    serializable                 everybody before

    *Adya (1999)*: versions of each key are in a total order, and three relations follow from it: who wrote the next
    version (ww), who read a version of whom (wr), who wrote a later version than one has read (rw). The model says
    which circles there must not be:

    read-committed    of ww and wr; and nobody reads what was aborted, or overwritten by its own writer
    monotonic-atomic-view
                      and who has read of a transaction reads no version from before its writes any more
    cursor-stability  and nobody writes over a version of which it has read an earlier one
    consistent-view   and none with exactly one rw
    repeatable-read   and none at all

    In a ``strong-session`` model a transaction sees all earlier ones of its process, and in a ``strong`` model all that
    ended before it began; in Adya's terms these are relations that count in circles as ww does.

    ``read-uncommitted`` rules out circles of ww. For a register any order of versions will do, so it asks only that
    values were written by somebody, and that no versions were each written by who had read another of them. Lists show
    their order to whoever reads them, and so does a read of something that was rolled back: of each list count the
    elements of acknowledged transactions. Reads of a key that contradict each other tell nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise, permutations, product
from typing import Any

PLAIN = (
    "read-uncommitted",
    "read-committed",
    "monotonic-atomic-view",
    "read-atomic",
    "cursor-stability",
    "consistent-view",
    "parallel-snapshot-isolation",
    "snapshot-isolation",
    "repeatable-read",
    "serializable",
)
_VISIBLE = ("read-atomic", "parallel-snapshot-isolation", "snapshot-isolation", "serializable")
PREFIXES = ("", "strong-session-", "strong-")


@dataclass(frozen=True)
class Txn:
    """A transaction: ``ops`` are (``r`` or ``w``, key, value); of a list, a read has a tuple and a write an element.

    Attributes:
        status: ``ok``, ``fail`` or ``info``; of the last two, what was read does not count.
        call, ret: when it began and ended.
    """

    process: int
    call: int
    ret: int
    status: str
    ops: tuple[tuple[str, str, Any], ...]
    wrote: dict[str, tuple[Any, ...]] = field(default_factory=dict, init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        for f, key, value in self.ops:
            if f == "w":
                self.wrote[key] = (*self.wrote.get(key, ()), value)

    def writes(self, key: str) -> tuple[Any, ...]:
        """What it writes to the key, in its order."""
        return self.wrote.get(key, ())


def allowed(txns: Sequence[Txn], *, lists: bool) -> frozenset[str]:
    """The models of which this is a history; see the module."""
    if not _from_somebody(txns, lists=lists):
        return frozenset()
    # Transactions that were performed one after another, in real time, are a history of every model.
    if any(
        _placed(happened, _before(happened, "strong-"), "serializable", lists, [], [])
        for happened in _choices(txns)
    ):
        return frozenset(prefix + kind for prefix in PREFIXES for kind in PLAIN)
    return by_definition(txns, lists=lists)


def by_definition(txns: Sequence[Txn], *, lists: bool) -> frozenset[str]:
    """The same, of reads of what somebody wrote, with each model tried by itself."""
    found = set()
    known: dict[Any, set[str]] = {}
    for prefix in PREFIXES:
        if _uncommitted(txns, prefix, lists=lists):
            found.add(prefix + "read-uncommitted")
        for happened in _choices(txns):
            before = _before(happened, prefix)
            same = (tuple(map(id, happened)), frozenset(before))
            if same not in known:
                known[same] = _by_circles(happened, before, lists=lists)
                for place, kind in reversed([*enumerate(_VISIBLE, 1)]):
                    if _placed(happened, before, kind, lists, [], []):
                        known[same].update(_VISIBLE[:place])  # the weaker ones let see more
                        break
            found.update(prefix + kind for kind in known[same])
    return frozenset(found)


def _before(txns: list[Txn], prefix: str) -> set[tuple[int, int]]:
    return {
        (a, b)
        for a, one in enumerate(txns)
        for b, other in enumerate(txns)
        if a != b and one.status == "ok" and _sees(prefix, one, other)
    }


def _sees(prefix: str, one: Txn, other: Txn) -> bool:
    if prefix == "strong-" and one.ret < other.call:
        return True
    return bool(prefix) and one.process == other.process and one.call < other.call


def _choices(txns: Sequence[Txn]) -> Iterator[list[Txn]]:
    """All ways in which the transactions of unknown outcome may have ended."""
    unknown = [one for one in txns if one.status == "info"]
    for chosen in product((False, True), repeat=len(unknown)):
        kept = {id(one) for one, there in zip(unknown, chosen, strict=True) if there}
        yield [one for one in txns if one.status == "ok" or id(one) in kept]


def _keys(txns: Iterable[Txn]) -> list[str]:
    return sorted({key for one in txns for _, key, _ in one.ops})


# -- Cerone, Bernardi and Gotsman ---------------------------------------------------------------------------


def _placed(
    txns: list[Txn],
    before: set[tuple[int, int]],
    kind: str,
    lists: bool,
    order: list[int],
    sees: list[frozenset[int]],
) -> bool:
    """Whether the transactions that are left can follow those in `order`, of which each sees a set of earlier ones."""
    if len(order) == len(txns):
        return True
    for n, one in enumerate(txns):
        if n in order or any(b == n and a not in order for a, b in before):
            continue
        must = {a for a, b in before if b == n}
        if kind != "read-atomic":
            must |= {a for a in order if not one.wrote.keys().isdisjoint(txns[a].wrote)}
        for seen in _visible(order, sees, kind):
            if (
                must <= seen
                and _reads_fit(txns, one, order, seen, lists=lists)
                and _placed(txns, before, kind, lists, [*order, n], [*sees, seen])
            ):
                return True
    return False


def _visible(order: list[int], sees: list[frozenset[int]], kind: str) -> Iterator[frozenset[int]]:
    if kind == "serializable":
        yield frozenset(order)
    elif kind == "snapshot-isolation":
        for length in range(len(order) + 1):
            yield frozenset(order[:length])
    else:
        for chosen in product((False, True), repeat=len(order)):
            seen = frozenset(n for n, there in zip(order, chosen, strict=True) if there)
            if kind == "read-atomic" or all(
                sees[place] <= seen for place, n in enumerate(order) if n in seen
            ):
                yield seen


def _reads_fit(txns: list[Txn], one: Txn, order: list[int], seen: frozenset[int], *, lists: bool) -> bool:
    """Whether it reads what the last one seen has left of each key, and what it wrote itself."""
    if one.status != "ok":  # it is not known what it read
        return True
    state: dict[str, Any] = {}
    before: dict[str, Any] = {}
    for key in {key for f, key, _ in one.ops if f == "r"}:
        state[key] = before[key] = () if lists else None
        for n in order:
            if key in txns[n].wrote:
                before[key] = (*before[key], *txns[n].wrote[key]) if lists else txns[n].wrote[key][-1]
                if n in seen:
                    state[key] = before[key]
    made = set()
    for f, key, value in one.ops:
        if f == "w":
            made.add(key)
            if key in state:
                state[key] = (*state[key], value) if lists else value
            continue
        # Who reads a list to which it has appended sees the version that it makes, with all that is before it.
        whole = not lists or key not in made or value[: len(before[key])] == before[key]
        if state[key] != value or not whole:
            return False
    return True


# -- Adya ---------------------------------------------------------------------------------------------------


def _by_circles(txns: list[Txn], before: set[tuple[int, int]], *, lists: bool) -> set[str]:
    """Which of Adya's models some order of versions allows."""
    found: set[str] = set()
    keys = _keys(txns)
    writers = [[n for n, one in enumerate(txns) if one.writes(key)] for key in keys]
    for orders in product(*(permutations(of) for of in writers)):
        order = dict(zip(keys, orders, strict=True))
        seen = _versions_read(txns, order, lists=lists)
        if seen is None:
            continue
        depends = set(before)
        for of in order.values():
            depends |= {(a, b) for place, a in enumerate(of) for b in of[place + 1 :]}
        depends |= {(of[version], reader) for reader, _, of, version in seen if version >= 0}
        if _circular(depends):
            continue
        found.add("read-committed")
        if not any(_goes_back(txns, reader, before, order) for reader in range(len(txns))):
            found.add("monotonic-atomic-view")
        anti = {
            (reader, later)
            for reader, _, of, version in seen
            for later in of[version + 1 :]
            if later != reader
        }
        # Between what was read and what was written over it there is the version of somebody else.
        if not any(
            reader in of and any(other != reader for other in of[version + 1 : of.index(reader)])
            for reader, _, of, version in seen
        ):
            found.add("cursor-stability")
        reach = _closure(depends)
        if not any((b, a) in reach for a, b in anti):
            found.add("consistent-view")
        if not _circular(depends | anti):
            found.add("repeatable-read")
    return found


def _goes_back(
    txns: list[Txn], reader: int, before: set[tuple[int, int]], order: dict[str, tuple[int, ...]]
) -> bool:
    """Whether it reads a version that somebody had written over of whom it has read before, or must know."""
    seen = {a for a, b in before if b == reader}
    for f, key, value in txns[reader].ops if txns[reader].status == "ok" else ():
        if f == "w":
            continue
        read = value if isinstance(value, tuple) else (value,)
        if not isinstance(value, tuple) and value in txns[reader].writes(key):
            continue
        of = [n for n in order[key] if n != reader]
        writers = [place for place, n in enumerate(of) if any(one in read for one in txns[n].writes(key))]
        if any(n in seen for n in of[max(writers, default=-1) + 1 :]):
            return True
        seen.update(of[place] for place in writers[-1:])
    return False


def _versions_read(
    txns: list[Txn], order: dict[str, tuple[int, ...]], *, lists: bool
) -> list[tuple[int, str, tuple[int, ...], int]] | None:
    """(reader, key, writers of the key, place among them or -1) of each read of others; None if one cannot be."""
    found = []
    for reader, one in enumerate(txns):
        if one.status != "ok":
            continue
        for at, (f, key, value) in enumerate(one.ops):
            if f == "w":
                continue
            of = order[key]
            ahead = [what for g, k, what in one.ops[at:] if g == "w" and k == key]
            if any(element in ahead for element in (value if lists else (value,))):
                return None
            if not lists and value in [what for g, k, what in one.ops[:at] if g == "w" and k == key]:
                continue
            place = (_place_of_list if lists else _place_of_value)(txns, reader, key, of, value)
            if place is None:
                return None
            if place < 0 or of[place] != reader:
                found.append((reader, key, of, place))
    return found


def _place_of_value(txns: list[Txn], _reader: int, key: str, of: tuple[int, ...], value: Any) -> int | None:
    """Who wrote the value of a register last."""
    if value is None:
        return -1
    return next((place for place, n in enumerate(of) if txns[n].writes(key)[-1] == value), None)


def _place_of_list(txns: list[Txn], reader: int, key: str, of: tuple[int, ...], value: Any) -> int | None:
    """After whose appends the list is as it was read; of its own, after any of them."""
    so_far: tuple[Any, ...] = ()
    if value == ():
        return -1
    for place, n in enumerate(of):
        for element in txns[n].writes(key):
            so_far = (*so_far, element)
            if so_far == value and (n == reader or element == txns[n].writes(key)[-1]):
                return place
    return None


def _closure(pairs: set[tuple[int, int]]) -> set[tuple[int, int]]:
    reach = set(pairs)
    nodes = {n for pair in pairs for n in pair}
    for middle in nodes:
        reach |= {(a, d) for a, b in reach if b == middle for c, d in reach if c == middle}
    return reach


def _circular(pairs: set[tuple[int, int]]) -> bool:
    return any(a == b for a, b in _closure(pairs))


# -- read-uncommitted ---------------------------------------------------------------------------------------


def _from_somebody(txns: Sequence[Txn], *, lists: bool) -> bool:
    """Whether all that was read was written, and of a list once."""
    wrote = {(key, value) for one in txns for f, key, value in one.ops if f == "w"}
    reads = [(key, value) for one in txns if one.status == "ok" for f, key, value in one.ops if f == "r"]
    if lists:
        return all(
            len(set(value)) == len(value) and all((key, element) in wrote for element in value)
            for key, value in reads
        )
    return all(value is None or (key, value) in wrote for key, value in reads)


def _uncommitted(txns: Sequence[Txn], prefix: str, *, lists: bool) -> bool:
    done = [one for one in txns if one.status == "ok"]
    if not lists:
        return not any(_circular(_written_over(done, key)) for key in _keys(done))
    before = _before(done, prefix)
    orders = []
    for key in _keys(done):
        by = {element: n for n, one in enumerate(done) for element in one.writes(key)}
        reads = [
            tuple(element for element in value if element in by)
            for one in done
            for f, of, value in one.ops
            if f == "r" and of == key
        ]
        shown = max(reads, key=len, default=())
        if any(shown[: len(read)] != read for read in reads):
            continue
        later = dict.fromkeys(n for element, n in by.items() if element not in shown)
        orders.append([[*(by[element] for element in shown), *rest] for rest in permutations(later)])
    return any(
        not _circular(before | {(a, b) for of in chosen for a, b in pairwise(of) if a != b})
        for chosen in product(*orders)
    )


def _written_over(done: list[Txn], key: str) -> set[tuple[Any, Any]]:
    """(version, other): somebody read the one, and then wrote the other."""
    return {
        (value, other)
        for one in done
        for at, (f, of, value) in enumerate(one.ops)
        if f == "r" and of == key and value is not None
        for g, k, other in one.ops[at:]
        if g == "w" and k == key and other != value
    }
