"""Transactional causal consistency, allowed anomalies, and Plume's format."""

from __future__ import annotations

import itertools
import random
from collections import Counter

import pytest

from splitbrain.checkers import Budget, HistoryError, Op, parse_history
from splitbrain.checkers.check import check
from splitbrain.checkers.history import CheckerCallError


def plume(transactions):
    """The text of ``(session, steps)``, where a step is ``(f, key, value)``."""
    events = (
        f"{f}({key},{value},{session},{number})\n"
        for number, (session, steps) in enumerate(transactions)
        for f, key, value in steps
    )
    return parse_history("".join(events).encode())


def random_transactions(rng):
    """Each transaction reads recent versions of some keys, and then writes others."""
    versions, transactions = {0: [0], 1: [0]}, []
    for number in range(1, rng.randint(4, 6) + 1):
        reads = [
            ("r", key, rng.choice(versions[key][-3:])) for key in rng.choices([0, 1], k=rng.randint(0, 2))
        ]
        writes = [("w", key, number) for key in rng.sample([0, 1], rng.randint(not reads, 1))]
        for _, key, value in writes:
            versions[key].append(value)
        transactions.append((rng.randrange(3), reads + writes))
    return transactions


def is_causal(transactions):
    """The definition, by trying every commit order. Transaction 0 wrote the initial values."""
    everyone = range(len(transactions) + 1)
    steps = [[("w", 0, 0), ("w", 1, 0)], *(steps for _, steps in transactions)]
    reads = [(reader, key, writer) for reader in everyone for f, key, writer in steps[reader] if f == "r"]
    before = {(0, later) for later in everyone if later} | {(writer, reader) for reader, _, writer in reads}
    before |= {
        (a, b)
        for a, b in itertools.combinations(everyone[1:], 2)
        if transactions[a - 1][0] == transactions[b - 1][0]
    }
    for middle in everyone:
        before |= {(a, b) for a in everyone for b in everyone if {(a, middle), (middle, b)} <= before}
    required = before | {
        (other, writer)
        for reader, key, writer in reads
        for other in everyone
        if other != writer
        and (other, reader) in before
        and any(step[:2] == ("w", key) for step in steps[other])
    }
    return any(
        all(rank[a] < rank[b] for a, b in required)
        for rank in ((0, *rest) for rest in itertools.permutations(everyone[1:]))
    )


@pytest.mark.integration
@pytest.mark.parametrize("count", [200, pytest.param(5000, marks=pytest.mark.long)])
def test_causal_consistency_is_that_of_the_definition(count):
    seen = Counter()
    for seed in range(count):
        transactions = random_transactions(random.Random(seed))
        verdict = check(plume(transactions), "causal")
        assert verdict.valid == ("valid" if is_causal(transactions) else "invalid"), (seed, verdict.lines())
        if verdict.valid == "valid":  # the search agrees that the weaker model holds
            assert (
                check(
                    plume(transactions).lines,
                    checkers="rw-register:model=strong-session-read-atomic",
                    initial=0,
                ).valid
                == "valid"
            )
        seen[verdict.valid, "causality-violation" in verdict.anomalies] += 1
    assert len(seen) == 3, seen


def overlapping(*transactions):
    """Transactions of different processes that are all concurrent."""
    lines = [Op(n, 0, n, "invoke", "txn", None, steps) for n, steps in enumerate(transactions)]
    return lines + [
        Op(len(lines) + n, 0, n, "ok", "txn", None, steps) for n, steps in enumerate(transactions)
    ]


@pytest.mark.parametrize(("seen", "valid"), [([1], "valid"), ([], "invalid")])
def test_causal_consistency_of_lists(seen, valid):
    chain = [["append", "x", 1]], [["r", "x", [1]], ["append", "y", 1]], [["r", "y", [1]], ["r", "x", seen]]
    assert check(overlapping(*chain), "strong-session-read-atomic").valid == "valid"
    assert check(overlapping(*chain), "causal").valid == valid


INTERNAL = [["w", "a", 1], ["r", "a", None]]
WRITE_SKEW = [["r", "x", None], ["w", "y", 1]], [["r", "y", None], ["w", "x", 1]]
LOST_UPDATE = [["r", "z", None], ["w", "z", 1]], [["r", "z", None], ["w", "z", 2]]


@pytest.mark.parametrize(
    ("transactions", "option", "valid"),
    [
        ([INTERNAL], "allow=G1a", "invalid"),
        ([INTERNAL], "allow=internal", "valid"),
        ([INTERNAL], "ignore=internal", "valid"),
        ([INTERNAL, *WRITE_SKEW], "allow=internal", "invalid"),
        ([INTERNAL, *WRITE_SKEW], "allow=internal+G2-item", "valid"),
        ([*LOST_UPDATE, *WRITE_SKEW], "allow=G2-item", "invalid"),
        (LOST_UPDATE, "allow=lost-update+G-single", "unknown"),
        ([*LOST_UPDATE, *WRITE_SKEW], "allow=lost-update+G-single", "invalid"),
        (LOST_UPDATE, "allow=lost-update,model=cursor-stability", "valid"),
    ],
)
def test_an_allowed_anomaly_hides_no_other(transactions, option, valid):
    verdict = check(overlapping(*transactions), checkers=f"rw-register:{option}")
    assert verdict.valid == valid
    assert valid != "valid" or "are permitted by the allow option" in str(verdict.notes)


def test_a_name_that_is_no_anomaly():
    with pytest.raises(CheckerCallError, match="unknown anomaly 'intern'"):
        check(overlapping(INTERNAL), checkers="rw-register:allow=intern")
    assert (
        "ignore=intern has no effect"
        in check(overlapping(INTERNAL), checkers="rw-register:ignore=intern").notes[0]
    )


@pytest.mark.usefixtures("ticking_clock")
def test_the_search_for_an_order_ends_with_its_budget():
    verdict = check(overlapping(*WRITE_SKEW), "serializable", budget=Budget(seconds=1e-12))
    assert (verdict.valid, "--seconds" in verdict.cause) == ("unknown", True)


def test_plumes_format_has_sessions_and_aborted_writes_but_no_real_time():
    stale = plume([(0, [("w", 1, 5)]), (1, [("r", 1, 0)])])
    assert (check(stale).valid, check(stale, "strict-serializable").valid) == ("valid", "unknown")
    assert check(plume([(0, [("w", 1, 5)]), (0, [("r", 1, 0)])])).valid == "invalid"
    assert "G1a" in check(parse_history(b"w(1,5,0,-1)\nr(1,5,1,0)\n")).anomalies
    with pytest.raises(HistoryError, match=r"line 2 is 'r\(1,5'"):
        parse_history(b"w(1,5,0,0)\nr(1,5")
