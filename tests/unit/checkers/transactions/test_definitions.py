"""Sessions and causes: the quick checks against definitions that look at all pairs, or try all orders."""

from __future__ import annotations

import itertools
import random

import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.judge.catalogue import run_checker
from splitbrain.checkers.workloads.sessions import GUARANTEES


def history(ops):
    """Operations ``process, f, key, argument, answer``, one after another."""
    lines = []
    for process, f, key, argument, answer in ops:
        lines.append(Op(len(lines), 0, process, "invoke", f, key=key, value=argument))
        lines.append(Op(len(lines), 0, process, "ok", f, key=key, value=answer))
    return History(lines)


# -- sessions --------------------------------------------------------------------------------------------------


def broken(ops):
    """The guarantees that do not hold, by looking at all pairs of operations of each session."""
    found = set()
    for one, other in itertools.combinations(ops, 2):
        if one[0] != other[0] or one[2] != other[2]:
            continue
        lists = [op[4] for op in ops if op[1] == "read" and op[2] == one[2]]
        if one[1] == "append" and other[1] == "read" and one[3] not in other[4]:
            found.add("read-your-writes")
        if one[1] == other[1] == "read" and other[4][: len(one[4])] != one[4]:
            found.add("monotonic-reads")
        if one[1] == other[1] == "append" and not all(behind(seen, other[3], [one[3]]) for seen in lists):
            found.add("monotonic-writes")
        if (
            one[1] == "read"
            and other[1] == "append"
            and not all(behind(seen, other[3], one[4]) for seen in lists)
        ):
            found.add("writes-follow-reads")
    return found


def behind(seen, value, others):
    return value not in seen or all(one in seen[: seen.index(value)] for one in others)


def sessions(rng):
    """Appends and reads of two keys, with lists that are mostly right."""
    ops, lists = [], {"x": [], "y": []}
    for n in range(rng.randint(3, 9)):
        process, key = rng.randrange(3), rng.choice("xxy")
        if rng.random() < 0.5:
            ops.append((process, "append", key, n, n))
            lists[key].append(n)
        else:
            seen = lists[key][: rng.randint(0, len(lists[key]))] if rng.random() < 0.3 else [*lists[key]]
            if seen and rng.random() < 0.25:
                seen.pop(rng.randrange(len(seen)))
            if len(seen) > 1 and rng.random() < 0.15:
                rng.shuffle(seen)
            ops.append((process, "read", key, None, seen))
    return ops


@pytest.mark.integration
def test_sessions_have_the_guarantees_of_the_definitions():
    found = set()
    for seed in range(1500):
        ops = sessions(random.Random(seed))
        if not any(op[1] == "read" for op in ops):
            continue
        wrong = broken(ops)
        for name in GUARANTEES:
            verdict = run_checker(CheckerCall("session", {"guarantees": name}), history(ops))
            assert (verdict.valid == "invalid") == (name in wrong), (seed, name, ops, verdict.lines())
        found |= wrong
    assert found == set(GUARANTEES)


@pytest.mark.parametrize("kind", ["fail", None])
def test_sessions_read_only_what_was_appended(kind):
    lines = (
        [Op(0, 0, 0, "invoke", "append", key="x", value=1), Op(1, 0, 0, kind, "append", key="x", value=1)]
        if kind
        else []
    )
    lines += [Op(2, 0, 1, "invoke", "read", key="x"), Op(3, 0, 1, "ok", "read", key="x", value=[1])]
    verdict = run_checker(CheckerCall("session", {"guarantees": "monotonic-reads"}), History(lines))
    assert verdict.anomalies == {"unexpected": 1}


# -- causes ----------------------------------------------------------------------------------------------------


def causal(ops, *, convergence):
    """Whether every read is explained by an order of its causes; with convergence, by one order of all writes."""
    writes = {(op[2], op[3]): n for n, op in enumerate(ops) if op[1] == "write"}
    before = {n: set() for n in range(len(ops))}
    for n, op in enumerate(ops):
        before[n] |= {m for m in range(n) if ops[m][0] == op[0]}
        if op[1] == "read" and op[4] is not None:
            if (op[2], op[4]) not in writes:
                return False
            before[n].add(writes[op[2], op[4]])
    for middle, first in itertools.product(before, before):
        if middle in before[first]:
            before[first] |= before[middle]
    if any(n in before[n] for n in before):
        return False
    reads = [n for n, op in enumerate(ops) if op[1] == "read"]
    if convergence:
        return any(
            all(last(ops, order, before[n], n) for n in reads) for order in orders(writes.values(), before)
        )
    return all(
        any(last(ops, order, before[n], n) for order in orders(before[n] & {*writes.values()}, before))
        for n in reads
    )


def orders(nodes, before):
    """All orders of the nodes with causes first."""
    for order in itertools.permutations(sorted(nodes)):
        if not any(later in before[one] for one, later in itertools.combinations(order, 2)):
            yield order


def last(ops, order, causes, read):
    """Whether the read has the last write to its key among its causes."""
    there = [ops[n][3] for n in order if n in causes and ops[n][2] == ops[read][2]]
    return (there[-1] if there else None) == ops[read][4]


def registers(rng):
    """Writes of values that differ, at most five, and reads of any of them, in any order."""
    ops = []
    for n in range(rng.randint(3, 8)):
        process, key = rng.randrange(3), rng.choice("xxy")
        if rng.random() < 0.5 and sum(op[1] == "write" for op in ops) < 5:
            ops.append((process, "write", key, n, n))
        else:
            ops.append((process, "read", key, None, "?"))
    there = {key: [None, *(op[3] for op in ops if op[1] == "write" and op[2] == key)] for key in "xy"}
    return [(*op[:4], rng.choice(there[op[2]])) if op[1] == "read" else op for op in ops]


@pytest.mark.integration
@pytest.mark.parametrize("convergence", [True, False])
def test_registers_are_causal_if_an_order_explains_each_read(convergence):
    wrong = 0
    for seed in range(1500):
        ops = registers(random.Random(seed))
        if not any(op[1] == "read" for op in ops):
            continue
        verdict = run_checker(CheckerCall("causal", {"convergence": convergence}), history(ops))
        right = causal(ops, convergence=convergence)
        assert (verdict.valid == "valid") == right, (seed, ops, verdict.lines())
        wrong += not right
    assert 200 < wrong < 1300


# -- sets, and reads of what there is --------------------------------------------------------------------------


def overlapping(rng, write):
    """Operations of three processes at the same time, in the order of their calls: writes, and reads of any of them."""
    rows, free, elements = [], [0, 0, 0], []
    for _ in range(rng.randint(3, 8)):
        process = rng.randrange(3)
        begin = free[process] + rng.randint(1, 8)
        free[process] = end = begin + rng.randint(1, 12)
        if rng.random() < 0.5:
            elements.append(len(elements))
            rows.append(
                [begin, end, process, write, elements[-1], rng.choice(("ok", "ok", "ok", "fail", "info"))]
            )
        else:
            rows.append([begin, end, process, "read", None, "ok"])
    for row in rows:
        if row[3] == "read":
            early = [one[4] for one in rows if one[3] == write and one[0] < row[1] and one[5] != "fail"]
            row[4] = [e for e in (early if rng.random() < 0.9 else elements) if rng.random() < 0.85]
    return sorted(rows)


def recorded(rows):
    events = []
    for begin, end, process, f, value, kind in rows:
        events.append((begin, 0, process, "invoke", f, None if f == "read" else value))
        events.append((end, 1, process, kind, f, value))
    events.sort(key=lambda event: event[:3])
    return History.of(Op(n, e[0], e[2], e[3], e[4], value=e[5]) for n, e in enumerate(events))


def stays(rows):
    """Whether each element is in every read that began after it was acknowledged or seen, and none is of nobody."""
    reads = [row for row in rows if row[3] == "read"]
    for begin, end, _, _, there, _ in reads:
        for element in there:
            if not any(r[3] == "add" and r[4] == element and r[5] != "fail" and r[0] <= end for r in rows):
                return False
        known = {r[4] for r in rows if r[3] == "add" and r[5] == "ok" and r[1] < begin}
        known |= {element for r in reads if r[1] < begin for element in r[4]}
        if not known.issubset(there):
            return False
    return True


def forward(rows):
    """Whether no read has a write without one that had ended before that began."""
    writes = [row for row in rows if row[3] == "write"]
    return not any(
        second[4] in read[4] and first[4] not in read[4]
        for read in rows if read[3] == "read"
        for first in writes if first[5] == "ok"
        for second in writes if second[5] != "fail" and first[1] < second[0]
    )  # fmt: skip


@pytest.mark.integration
@pytest.mark.parametrize(
    ("name", "write", "definition"), [("set-full", "add", stays), ("causal-reverse", "write", forward)]
)
def test_reads_have_what_was_there_before(name, write, definition):
    wrong = 0
    for seed in range(3000):
        rows = overlapping(random.Random(seed), write)
        verdict = run_checker(CheckerCall(name), recorded(rows))
        right = definition(rows)
        assert (verdict.valid != "invalid") == right, (seed, rows, verdict.lines())
        wrong += not right
    assert 100 < wrong < 2900
