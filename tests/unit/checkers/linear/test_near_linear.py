"""Watches and leases: the quick checks against their definitions, which look at everything for each operation."""

from __future__ import annotations

import random
import sys

import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.history.calls import calls_of
from splitbrain.checkers.workloads import leases, logs, watches

TTL_NS = 100


def history(rows):
    """Rows ``process, begin, end, f, key, argument, type, answer``; no end where nobody knows."""
    events = []
    for process, begin, end, f, key, argument, kind, answer in rows:
        events.append((begin, 0, process, "invoke", f, key, argument))
        if end is not None:
            events.append((end, 1, process, kind, f, key, answer))
    events.sort(key=lambda event: event[:2])
    return History(
        [
            Op(n, time, process, kind, f, key, value)
            for n, (time, _, process, kind, f, key, value) in enumerate(events)
        ],
        timed=True,
    )


# -- watches ---------------------------------------------------------------------------------------------------


def missing(calls):
    """For each watch the revisions of its range that others know and it has not."""
    happened = {}
    for call in calls:
        if call.status == "ok":
            told = call.result["events"] if call.f == "watch" else [[call.result[1], call.key, call.argument]]
            for revision, key, _ in told:
                happened.setdefault(revision, set()).add(key)
    found = []
    for call in calls:
        if call.f == "watch" and call.status == "ok":
            there = {(revision, key) for revision, key, _ in call.result["events"]}
            first, last = call.result["from"], call.result["to"]
            gap = [
                r
                for r in sorted(happened)
                if first < r <= last and any((r, k) not in there for k in happened[r])
            ]
            if gap:
                found.append((call.complete.index, gap))
    return found


def watched(rng, size, *, wrong=0.1):
    """Writes, some of them two at one revision, and watches that follow them."""
    changes, rows, place = [], [], dict.fromkeys(range(4), 0)
    for n in range(size):
        process = rng.randrange(4)
        if rng.random() < 0.5:
            revision = len(changes) + 1 if rng.random() < 0.9 or not changes else changes[-1][0]
            changes.append([revision, f"k{n}", n])
            rows.append((process, 10 * n, 10 * n + 5, "write", f"k{n}", n, "ok", [n, revision]))
            continue
        last = changes[-1][0] if changes else 0
        first, upto = place[process], rng.randint(place[process], last)
        events = [change for change in changes if first < change[0] <= upto and rng.random() > wrong]
        rows.append(
            (
                process,
                10 * n,
                10 * n + 5,
                "watch",
                None,
                None,
                "ok",
                {"from": first, "to": upto, "events": events},
            )
        )
        place[process] = upto
    return history(rows)


@pytest.mark.integration
def test_gaps_of_watches_are_those_of_the_definition():
    found = 0
    for seed in range(500):
        recorded = watched(random.Random(seed), 30)
        gaps = missing(calls_of(recorded))
        verdict = watches.check_watch(recorded)
        assert verdict.anomalies == ({"gap": len(gaps)} if gaps else {}), seed
        assert verdict.at == tuple(at for at, _ in gaps)
        for _, revisions in gaps[:3]:
            more = f" and {len(revisions) - 8} more" if len(revisions) > 8 else ""
            shown = f"revisions that other clients saw: {', '.join(map(str, revisions[:8]))}{more}"
            assert any(line.endswith(shown) for line in verdict.evidence)
        found += len(gaps)
    assert found > 500


# -- leases ----------------------------------------------------------------------------------------------------


def judged(calls):
    """Looks that are wrong, by their completions, and how many fell into the time of a lease."""
    early, alive, times = [], [], 0
    for look in calls:
        if look.f != "look" or look.status != "ok":
            continue
        hold = held(calls, look)
        if hold is not None:
            kept = [
                one.invoke.time_ns
                for one in calls
                if one.f == "renew" and one.status == "ok" and one.result == hold.result
                if hold.call < one.call and one.ret < look.call
            ]
            if look.complete.time_ns < max([hold.invoke.time_ns, *kept]) + TTL_NS:
                times += 1
                early += [look.complete.index] if look.result is None else []
        if look.result is not None and any(
            one.f == "drop" and one.status == "ok" and one.ret < look.call and one.result == look.result
            for one in calls
        ):
            alive.append(look.complete.index)
    return early, alive, times


def held(calls, look):
    """The hold after which nobody else may have held or dropped the key until the look had ended."""
    tries = [
        one for one in calls if one.f in ("hold", "drop") and one.status != "fail" and one.call < look.ret
    ]
    if not tries or tries[-1].f != "hold" or tries[-1].ret is None or tries[-1].ret > look.call:
        return None
    hold = tries[-1]
    for one in tries[:-1]:
        if one.f != "hold":
            continue
        if one.ret is not None:
            late = one.ret > hold.call
        else:
            late = one.complete is one.invoke or one.complete.time_ns + 2 * TTL_NS >= hold.invoke.time_ns
        if late:
            return None
    return hold


def leased(rng, size, *, keys=1):
    """Operations of four processes, which may overlap, with answers that may be anything."""
    rows, free = [], dict.fromkeys(range(4), 0)
    time = 0
    for n in range(size):
        process = min(free, key=free.get)
        time = max(time, free[process]) + rng.randint(1, 20)
        f = rng.choice(("hold", "renew", "renew", "drop", "look", "look", "look", "look"))
        kind = rng.choice(("ok",) * 8 + ("fail", "info"))
        end = time + rng.randint(1, 40)
        lease = (
            f"l{n}" if f == "hold" else f"l{rng.randint(max(0, n - 8), n)}" if rng.random() < 0.6 else None
        )
        if kind != "ok":
            lease = None
        rows.append((process, time, end, f, f"k{n % keys}", None, kind, lease))
        free[process] = end + 1
    return history(rows)


@pytest.mark.integration
def test_leases_are_judged_by_their_definition():
    found = 0
    for seed in range(1500):
        recorded = leased(random.Random(seed), 20)
        early, alive, times = judged(calls_of(recorded))
        verdict = leases.check_lease(recorded, ttl_ms=TTL_NS / 1_000_000)
        wanted = {"expired-early": len(early), "alive-after-drop": len(alive)}
        assert verdict.anomalies == {name: count for name, count in sorted(wanted.items()) if count}, seed
        assert verdict.at == tuple(sorted({*early, *alive}))
        if not verdict.anomalies:
            assert verdict.valid == ("valid" if times else "unknown")
        found += len(early)
    assert found > 100


# -- growth ----------------------------------------------------------------------------------------------------


def steps(module, check, recorded):
    """How many steps of Python's machine the module takes for the check."""
    count = 0
    names = tuple(path for path in getattr(module, "__path__", [])) or (module.__file__,)

    def trace(frame, event, _):
        nonlocal count
        if not frame.f_code.co_filename.startswith(names):
            return None
        frame.f_trace_opcodes = True
        count += event == "opcode"
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        check(recorded)
    finally:
        sys.settrace(before)
    return count


def polled(rng, size):
    """Sends to one log, and polls that follow them."""
    rows, places = [], dict.fromkeys(range(4), 0)
    sent = 0
    for n in range(size):
        process = rng.randrange(4)
        if rng.random() < 0.5:
            rows.append((process, 10 * n, 10 * n + 5, "send", "x", sent, "ok", [sent, sent]))
            sent += 1
        else:
            found = [[m, m] for m in range(places[process], sent)]
            rows.append((process, 10 * n, 10 * n + 5, "poll", None, None, "ok", {"x": found}))
            places[process] = sent
    return history(rows)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("module", "check", "make"),
    [
        (watches, watches.check_watch, watched),
        (watches, watches.check_watch, lambda rng, size: watched(rng, size, wrong=1)),
        (leases, leases.check_lease, leased),
        (logs, logs.check_log, polled),
    ],
)
def test_twice_the_history_takes_about_twice_the_steps(module, check, make):
    once, twice = (steps(module, check, make(random.Random(1), size)) for size in (400, 800))
    assert 0 < once < twice < 2.5 * once
