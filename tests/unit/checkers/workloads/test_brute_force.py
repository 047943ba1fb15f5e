"""Small checks against brute force: what each promises, tried over all that clients cannot see."""

import itertools
import random

import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.judge.catalogue import run_checker


class Rows:
    """Operations ``(call, ret, status, f, argument, answer)`` of a few clients at overlapping times."""

    def __init__(self, rng):
        self.rng = rng
        self.free = [0] * rng.choice((1, 2, 3))
        self.rows = []

    def add(self, f, argument, answer, *, after=0, failing=0.25):
        """One more, whose effect is at a moment between its call and its return; `answer` is asked then."""
        rng = self.rng
        process = rng.randrange(len(self.free))
        call = max(self.free[process], after) + rng.randrange(1, 8)
        ret = self.free[process] = call + rng.randrange(2, 12)
        status = "ok" if rng.random() > failing else rng.choice(("info", "fail"))
        self.rows.append([call, ret, status, f, argument, answer, rng.randrange(call, ret), process])

    def perform(self, store, *, wrong=0.0, spoil=None):
        """Have a store answer all in the order of their moments."""
        for row in sorted(self.rows, key=lambda row: row[6]):
            if row[2] == "ok" or (row[2] == "info" and self.rng.random() < 0.5):
                row[5] = store(row[3], row[4])
                if spoil is not None and self.rng.random() < wrong:
                    row[5] = spoil(row[3], row[5])
        return [tuple(row[:6]) for row in self.rows]

    def history(self, rows=None):
        events = []
        for row, (call, ret, status, f, argument, answer) in zip(self.rows, rows or self.rows, strict=True):
            events.append((call, 1, row[7], "invoke", f, argument))
            events.append((ret, 0, row[7], status, f, answer if status == "ok" else argument))
        # What ends when something else begins is concurrent with it.
        events.sort(key=lambda event: (event[0], -event[1]))
        return History.of(
            Op(n, time, process, kind, f, value=value)
            for n, (time, _, process, kind, f, value) in enumerate(events)
        )


def subsets(items):
    return itertools.chain.from_iterable(itertools.combinations(items, n) for n in range(len(items) + 1))


def possible(rows, read, fs):
    """What may have happened by the end of a read: all that had ended before it, and any of what had begun."""
    must = [row for row in rows if row[3] in fs and row[2] == "ok" and row[1] < read[0]]
    may = [row for row in rows if row[3] in fs and row[2] != "fail" and row[0] <= read[1] and row not in must]
    return ([*must, *some] for some in subsets(may))


def sets(rng):
    made, there = Rows(rng), set()
    for element in range(rng.randrange(1, 6)):
        made.add("add", element, None)
    made.add("read", None, None, after=rng.choice((0, 60)), failing=0)

    def store(f, argument):
        if f == "add":
            there.add(argument)
            return argument
        return sorted(there)

    def spoil(f, answer):
        if f != "read":
            return answer
        return rng.choice((answer[1:], [*answer, rng.randrange(7)], [*answer[1:], *answer[:1]]))

    rows = made.perform(store, wrong=0.6, spoil=spoil)
    read = rows[-1]
    fits = any(
        sorted(row[4] for row in happened) == sorted(read[5]) for happened in possible(rows, read, ("add",))
    )
    return made.history(rows), fits


def counters(rng):
    made, held = Rows(rng), [0]
    for _ in range(rng.randrange(1, 6)):
        made.add(rng.choice(("add", "subtract")), rng.randrange(1, 5), None)
    for _ in range(2):
        made.add("read", None, None, failing=0)

    def store(f, argument):
        if f != "read":
            held[0] += argument if f == "add" else -argument
        return held[0] if f == "read" else argument

    rows = made.perform(store, wrong=0.4, spoil=lambda f, n: n + rng.randrange(-4, 5) if f == "read" else n)
    fits = True
    for read in (row for row in rows if row[3] == "read"):
        sums = [
            sum(row[4] if row[3] == "add" else -row[4] for row in happened)
            for happened in possible(rows, read, ("add", "subtract"))
        ]
        fits &= min(sums) <= read[5] <= max(sums)
    return made.history(rows), fits


def total_queues(rng):
    """All is drained after everything else, so the order does not count but for what comes out before it goes in."""
    made, inside = Rows(rng), []
    for _ in range(rng.randrange(1, 5)):
        made.add("enqueue", rng.randrange(4), None)
    for _ in range(rng.randrange(3)):
        made.add(rng.choice(("dequeue", "dequeue", "drain")), None, None)
    made.add("drain", None, None, after=max(made.free), failing=0)

    def store(f, argument):
        if f == "enqueue":
            inside.append(argument)
            return argument
        if f == "dequeue":
            return inside.pop(0) if inside else None
        taken = list(inside)
        inside.clear()
        return taken

    def spoil(f, answer):
        if f == "drain":
            return rng.choice((answer[1:], [*answer, rng.randrange(5)]))
        return rng.randrange(5) if f == "dequeue" else answer

    rows = made.perform(store, wrong=0.25, spoil=spoil)
    puts = [row for row in rows if row[3] == "enqueue" and row[2] != "fail"]
    out = [(row[5], row[1]) for row in rows if row[3] == "dequeue" and row[2] == "ok" and row[5] is not None]
    out += [(element, row[1]) for row in rows if row[3] == "drain" and row[2] == "ok" for element in row[5]]
    lost = sum({"dequeue": 1, "drain": len(puts)}.get(row[3], 0) for row in rows if row[2] == "info")

    def fits(left, todo):
        """Whether all that came out can be what was put in before, and the rest may be gone or not be there."""
        if not todo:
            return sum(row[2] == "ok" for row in left) <= lost
        element, by = todo[0]
        return any(
            fits([*left[:n], *left[n + 1 :]], todo[1:])
            for n, row in enumerate(left)
            if row[4] == element and row[0] <= by
        )

    return made.history(rows), fits(puts, out)


def identifiers(rng):
    made = Rows(rng)
    for _ in range(rng.randrange(1, 6)):
        made.add("generate", None, None)
    rows = made.perform(lambda _f, _argument: rng.randrange(12))
    given = [row[5] for row in rows if row[2] == "ok"]
    return made.history(rows), all(one != other for one, other in itertools.combinations(given, 2))


def banks(rng):
    made, held = Rows(rng), {"a": 50, "b": 50}
    torn = rng.random() < 0.4
    for _ in range(rng.randrange(1, 5)):
        made.add("transfer", {"from": "a", "to": "b", "amount": rng.randrange(1, 40)}, None)
        made.add("read", None, None)

    def store(f, argument):
        if f == "transfer":
            held["a"] -= argument["amount"]
            held["b"] += argument["amount"] - (torn and rng.randrange(2))
        return dict(held) if f == "read" else argument

    rows = made.perform(store)
    reads = [row[5] for row in rows if row[3] == "read" and row[2] == "ok"]
    return made.history(rows), all(read["a"] + read["b"] == 100 and read["a"] >= 0 for read in reads)


def forks(rng):
    """Reads of a group are explained by some order in which its members were written."""
    made, there = Rows(rng), []
    members = range(rng.randrange(1, 4))
    for member in members:
        made.add("write", member, None)
    for _ in range(rng.randrange(2, 5)):
        made.add("read", None, None, failing=0)

    def store(f, argument):
        if f == "write":
            there.append(argument)
            return argument
        return list(there)

    def spoil(f, answer):
        return [m for m in members if rng.random() < 0.5] if f == "read" else answer

    rows = made.perform(store, wrong=0.3, spoil=spoil)
    reads = [set(row[5]) for row in rows if row[3] == "read"]
    orders = itertools.permutations(members)
    fits = any(all(read == set(order[: len(read)]) for read in reads) for order in orders)
    return made.history(rows), fits


def inserts(rng):
    made, there = Rows(rng), set()
    for _ in range(rng.randrange(1, 5)):
        made.add("insert", [rng.randrange(3), [rng.randrange(9), None]], None)
    rows = made.perform(lambda _f, argument: there.add(argument[0]) or argument)
    done = [row[4][0] for row in rows if row[2] == "ok"]
    return made.history(rows), len(done) == len(set(done))


def registers(rng):
    made, held = Rows(rng), {}
    for _ in range(rng.randrange(2, 6)):
        ops = [[rng.choice("rw"), key, rng.randrange(3)] for key in rng.sample("xy", rng.randrange(1, 3))]
        f = ops[0][0]
        ops = [[f, key, None if f == "r" else value] for _, key, value in ops]
        made.add("txn", ops, None)

    def store(_f, argument):
        answer = [[f, key, held.get(key) if f == "r" else value] for f, key, value in argument]
        held.update((key, value) for f, key, value in argument if f == "w")
        return answer

    def spoil(_f, answer):
        return [[f, key, rng.choice((None, 0, 1, 2)) if f == "r" else value] for f, key, value in answer]

    rows = made.perform(store, wrong=0.2, spoil=spoil)
    done = [row for row in rows if row[2] != "fail"]
    known = [row for row in done if row[2] == "ok"]
    unknown = [row for row in done if row[2] == "info"]
    fits = any(
        explains(order) for some in subsets(unknown) for order in itertools.permutations([*known, *some])
    )
    return made.history(rows), fits


def explains(order):
    held = {}
    for n, (call, _, status, _, argument, answer) in enumerate(order):
        if any(later[2] == "ok" and later[1] < call for later in order[n + 1 :]):
            return False
        for f, key, value in answer if status == "ok" else argument:
            if f == "w":
                held[key] = value
            elif status == "ok" and held.get(key) != value:
                return False
    return True


CHECKERS = {
    "set": sets,
    "counter": counters,
    "total-queue": total_queues,
    "unique-ids": identifiers,
    "bank": banks,
    "long-fork": forks,
    "g2": inserts,
    "multi-register": registers,
}


def disagreements(name, seeds):
    """The histories about which the checker and brute force disagree, and how often each said what."""
    wrong, seen = [], dict.fromkeys(("valid", "invalid", "unknown"), 0)
    for seed in seeds:
        history, fits = CHECKERS[name](random.Random(seed))
        verdict = run_checker(CheckerCall(name, {"total": 100} if name == "bank" else {}), history)
        seen[verdict.valid] += 1
        if verdict.valid not in ("valid" if fits else "invalid", "unknown"):
            wrong.append((seed, fits, verdict.lines(), history.lines))
    return wrong, seen


@pytest.mark.integration
@pytest.mark.parametrize("name", CHECKERS)
def test_answers_are_those_of_brute_force(name):
    wrong, seen = disagreements(name, range(400))
    assert not wrong, wrong[0]
    assert min(seen["valid"], seen["invalid"]) > 30
    assert seen["unknown"] < 60
