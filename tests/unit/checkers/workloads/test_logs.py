"""Logs: the checker against a machine that performs small histories, and what it tells."""

from __future__ import annotations

import itertools
import random

import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.judge.catalogue import run_checker

# -- the machine -----------------------------------------------------------------------------------------------
#
# An operation is (process, kind, steps), one after another; kind is ok, fail or info. Steps are ("send", key, value,
# offset or None) and ("poll", {key: [(offset, value), ...]}). ("assign", process, keys) is an operation too.


def possible(ops):
    """Whether some run of the machine in the checker's docstring gives these operations: all runs are tried."""
    lost = [n for n, op in enumerate(ops) if op[1] == "info"]
    for happened in itertools.product((False, True), repeat=len(lost)):
        done = {n for n, op in enumerate(ops) if op[1] == "ok"} | {
            n for n, yes in zip(lost, happened, strict=True) if yes
        }
        if any(fits(ops, done, log) for log in logs_of(ops, done)):
            return True
    return False


def logs_of(ops, done):
    """All logs in which the messages can stand: key -> {offset: (value, operation)}."""
    known = {}
    for op in ops:
        if op[0] != "assign":
            for step in op[2]:
                if step[0] == "poll":
                    for key, messages in step[1].items():
                        known |= {(key, value): offset for offset, value in messages}
    sent = [(step, n) for n in sorted(done) for step in sends(ops[n])]
    open_ends = [
        (key, value) for (_, key, value, offset), _ in sent if offset is None and (key, value) not in known
    ]
    offsets = set(known.values()) | {step[3] for step, _ in sent if step[3] is not None}
    gaps = [-5.0, *(offset + 5.0 for offset in sorted(offsets))]
    places = [gap + n / 10 for gap in gaps for n in range(len(open_ends))]
    for chosen in itertools.permutations(places, len(open_ends)):
        where = known | dict(zip(open_ends, chosen, strict=True))
        log = {}
        for (_, key, value, offset), n in sent:
            place = offset if offset is not None else where[key, value]
            if place in log.setdefault(key, {}):
                break
            log[key][place] = (value, n)
        else:
            yield log


def sends(op):
    return [step for step in op[2] if step[0] == "send"] if op[0] != "assign" else []


def fits(ops, done, log):
    seen = {}
    for op in ops:
        for step in op[2] if op[0] != "assign" else ():
            if step[0] == "poll":
                for key, messages in step[1].items():
                    for offset, value in messages:
                        if log.get(key, {}).get(offset, (None,))[0] != value:
                            return False
                        seen.setdefault(key, set()).add(offset)
    complete = all(offset in seen[key] for key in seen for offset in log[key] if offset <= max(seen[key]))
    return complete and all(goes_on(ops, process, log, done) for process in range(3)) and runs(ops, done, log)


def goes_on(ops, process, log, done, places=None, sent=None):
    """Whether the polls of a process leave nothing out, and its sends rise."""
    places, sent = dict(places or {}), dict(sent or {})
    for n, op in enumerate(ops):
        if op[0] == "assign":
            if op[1] == process:
                places = {key: place for key, place in places.items() if key in op[2]}
                sent = {key: place for key, place in sent.items() if key in op[2]}
            continue
        if op[0] != process:
            continue
        now, out = dict(places), dict(sent)
        for step in op[2]:
            if step[0] == "send" and n in done:
                offset = next(
                    offset for offset, (value, by) in log[step[1]].items() if value == step[2] and by == n
                )
                if offset <= out.get(step[1], -99):
                    return False
                out[step[1]] = offset
            elif step[0] == "poll":
                for key, messages in step[1].items():
                    for offset, _ in messages:
                        if key in now and offset != min((o for o in log[key] if o > now[key]), default=None):
                            return False
                        now[key] = offset
        if op[1] == "ok":
            places, sent = now, out
        elif op[1] == "info":
            fresh = {key: place for key, place in now.items() if key in places}
            rest = ops[n + 1 :]
            later = {m - n - 1 for m in done if m > n}
            moved = {key: {o: (v, by - n - 1) for o, (v, by) in found.items()} for key, found in log.items()}
            return any(goes_on(rest, process, moved, later, where, sent) for where in (places, fresh))
    return True


def runs(ops, done, log):
    """Whether the events have an order: sends at the ends of logs, polls of what was committed, ends of operations."""
    events = []  # (operation, kind, what)
    needs = []  # numbers of events that come before
    polls = {}
    for n, op in enumerate(ops):
        if op[0] == "assign":
            continue
        mine = []
        for step in op[2]:
            before = [polls[op[0]]] if op[0] in polls else []
            if step[0] == "poll":
                polls[op[0]] = len(events)
            elif n not in done:
                continue
            mine.append(len(events))
            events.append((n, *step))
            needs.append(before)
        if n in done:
            events.append((n, "end"))
            needs.append(mine)

    tried = set()

    def step(past, ended, ends):
        if len(past) == len(events):
            return True
        if past in tried:
            return False
        tried.add(past)
        for number, event in enumerate(events):
            if number in past or not past.issuperset(needs[number]):
                continue
            n, kind = event[:2]
            if kind == "end":
                if step(past | {number}, ended | {n}, ends):
                    return True
            elif kind == "send":
                offset = next(o for o, (value, by) in log[event[2]].items() if value == event[3] and by == n)
                first = min((o for o in log[event[2]] if o > ends.get(event[2], -99)), default=None)
                if offset == first and step(past | {number}, ended, {**ends, event[2]: offset}):
                    return True
            elif all(
                by in ended
                for key, messages in event[2].items()
                for offset, (_, by) in log.get(key, {}).items()
                if messages and offset <= max(o for o, _ in messages)
            ):
                # Nothing is gained by waiting: what a poll may see it may see later too, and nobody waits for it less.
                return step(past | {number}, ended, ends)
        return False

    return step(frozenset(), frozenset(), {})


def history_of(ops):
    lines = []

    def add(process, kind, f, value):
        lines.append(Op(len(lines), 0, process, kind, f, value=value))

    for op in ops:
        if op[0] == "assign":
            add(op[1], "invoke", "assign", list(op[2]))
            add(op[1], "ok", "assign", list(op[2]))
            continue
        process, kind, steps = op
        add(process, "invoke", "txn", [["poll"] if s[0] == "poll" else ["send", s[1], s[2]] for s in steps])
        told = [
            ["poll", {key: [list(one) for one in found] for key, found in s[1].items()}]
            if s[0] == "poll"
            else ["send", s[1], s[2] if s[3] is None else [s[3], s[2]]]
            for s in steps
        ]
        add(process, kind, "txn", told)
    return History(lines)


def drawn(rng):
    """A small history of a machine that is right, then perhaps changed in one or two places."""
    log, ops, places, value = {"x": [], "y": []}, [], {}, itertools.count(1)
    if (
        rng.random() < 0.4
    ):  # a log that somebody has polled as a whole, so that others can be compared with it
        log["x"] = [(10 * n, next(value)) for n in (1, 2, 3, 4)]
        ops.append((1, "ok", [("send", "x", message, offset) for offset, message in log["x"]]))
        ops.append((2, "ok", [("poll", {"x": log["x"]})]))
        places[2, "x"] = 40
    for _ in range(rng.randint(2, 5)):
        process = rng.randrange(3)
        if rng.random() < 0.1:
            ops.append(("assign", process, rng.choice((("x",), ("y",), ("x", "y")))))
            places = {p: o for p, o in places.items() if p[0] != process or p[1] in ops[-1][2]}
            continue
        steps, kind = [], rng.choice(("ok", "ok", "ok", "ok", "fail", "info"))
        here, fresh = dict(places), []
        for _ in range(rng.randint(1, 2)):
            if rng.random() < 0.5:
                key = rng.choice("xy")
                message = next(value)
                offset = 10 * (len(log[key]) + 1 + sum(k == key for k, _, _ in fresh))
                fresh.append((key, offset, message))
                steps.append(("send", key, message, offset if rng.random() < 0.75 else None))
            else:
                polled = {}
                for key in rng.sample("xy", rng.randint(1, 2)):
                    if rng.random() < 0.1:
                        here[process, key] = 10 * rng.randrange(4)
                    found = [one for one in log[key] if one[0] > here.get((process, key), 0)][
                        : rng.randint(0, 3)
                    ]
                    if found:
                        polled[key] = found
                        here[process, key] = found[-1][0]
                steps.append(("poll", polled))
        if kind != "fail":
            for key, offset, message in fresh:
                log[key].append((offset, message))
        if kind == "ok":
            places = here
        ops.append((process, kind, steps))
    for _ in range(rng.choice((0, 1, 1, 2, 3))):
        ops = changed(rng, ops)
    return ops


def changed(rng, ops):
    """The history with one thing that is not as it was."""
    ops = [(*op[:2], [*op[2]]) if op[0] != "assign" else op for op in ops]
    n = rng.randrange(len(ops))
    if ops[n][0] == "assign" or rng.random() < 0.2:
        rng.shuffle(ops)
        return ops
    process, kind, steps = ops[n]
    place = rng.randrange(len(steps))
    step = steps[place]
    what = rng.random()
    if what < 0.25:
        ops[n] = (process, rng.choice(("ok", "fail", "info")), steps)
    elif what < 0.35:
        ops[n] = (rng.randrange(3), kind, steps)
    elif step[0] == "send":
        steps[place] = (*step[:3], rng.choice((None, 10, 20, 30)))
    else:
        everything = [
            (o, v, s[1])
            for op in ops
            if op[0] != "assign"
            for s in sends(op)
            for v in [s[2]]
            for o in [s[3] or 10]
        ]
        polled = {key: list(found) for key, found in step[1].items()}
        if polled and rng.random() < 0.5:
            key = rng.choice(sorted(polled))
            polled[key].pop(rng.randrange(len(polled[key])))
            polled = {key: found for key, found in polled.items() if found}
        elif everything:
            offset, value, key = rng.choice(everything)
            polled.setdefault(key, []).insert(rng.randrange(len(polled.get(key, [])) + 1), (offset, value))
        steps[place] = ("poll", polled)
    return ops


def compare(seed):
    """Whether the history of this seed is right; None where it leaves too much open to try all runs."""
    ops = drawn(random.Random(seed))
    if sum(step[3] is None for op in ops for step in sends(op)) > 2:
        return None
    verdict = run_checker(CheckerCall("log"), history_of(ops))
    right = possible(ops)
    assert (verdict.valid != "invalid") == right, (seed, ops, verdict.lines())
    return right


@pytest.mark.integration
def test_the_checker_agrees_with_a_machine_that_tries_all_runs():
    right = [compare(seed) for seed in range(1500)]
    assert right.count(True) > 300
    assert right.count(False) > 300


# -- forms and messages ----------------------------------------------------------------------------------------


def judged(*lines):
    """Lines ``process, type, f, value``."""
    return run_checker(
        CheckerCall("log"),
        History([Op(n, 0, p, kind, f, value=v) for n, (p, kind, f, v) in enumerate(lines)]),
    )


def both(process, f, asked, told):
    return (process, "invoke", f, asked), (process, "ok", f, told)


@pytest.mark.parametrize("colon", ["", ":"])
@pytest.mark.parametrize("key", ["x", ":x", 11])
@pytest.mark.parametrize("f", ["txn", "one"])
def test_steps_of_jepsen_and_maelstrom_are_read(colon, key, f):
    """Keywords of EDN, keys of any kind, and sends and polls that have a list of steps too."""
    send, poll = (f, f) if f == "txn" else ("send", "poll")
    sent = both(0, send, [[colon + "send", key, 5]], [[colon + "send", key, [0, 5]]])
    polled = both(1, poll, [[colon + "poll"]], [[colon + "poll", {key: [[0, 5]]}]])
    assert judged(*sent, *polled).valid == "valid"
    assert (
        judged(*sent, *both(1, poll, [[colon + "poll"]], [[colon + "poll", {key: [[0, 6]]}]])).valid
        == "invalid"
    )


def test_what_a_transaction_polled_counts_although_it_failed():
    sent = both(0, "txn", [["send", "x", n] for n in range(3)], [["send", "x", [n, n]] for n in range(3)])
    first = both(1, "txn", [["poll"]], [["poll", {"x": [[0, 0]]}]])

    def failed(offset):
        return (1, "invoke", "txn", [["poll"]]), (1, "fail", "txn", [["poll", {"x": [[offset, offset]]}]])

    assert judged(*sent, *first, *failed(1), *failed(1)).valid == "valid"
    verdict = judged(*sent, *first, *failed(1), *failed(2))
    assert verdict.anomalies == {"poll-skip": 1}
    assert (
        "[6..7] of process 1 polled offset 2 of key x right after offset 0 "
        "(polled in operation [2..3]), skipping the message at offset 1" in verdict.evidence[0]
    )


def test_logs_of_several_subscribers_may_be_handed_over():
    sent = both(0, "txn", [["send", "x", n] for n in range(4)], [["send", "x", [n, n]] for n in range(4)])

    def poll(process, *offsets):
        return both(process, "poll", [["poll"]], [["poll", {"x": [[n, n] for n in offsets]}]])

    alone = both(1, "subscribe", ["x"], ["x"])
    other = both(2, "subscribe", ["x"], ["x"])
    polls = (*poll(1, 0), *poll(2, 1, 2), *poll(1, 3), *poll(1, 2))
    assert judged(*sent, *alone, *polls).anomalies == {"nonmonotonic-poll": 1, "poll-skip": 1}
    verdict = judged(*sent, *alone, *other, *polls)
    assert verdict.valid == "valid"
    assert verdict.notes == (
        "1 case of poll-skip (permitted here); 1 case of nonmonotonic-poll (permitted here)",
    )
    assert judged(*sent, *alone, *other, *polls, *poll(2, 3, 2)).anomalies == {"int-nonmonotonic-poll": 1}


def test_a_message_that_is_sent_twice_cannot_be_judged_but_may_be_tried_again():
    once, again = (
        both(0, "send", [["send", "x", 5]], [["send", "x", [0, 5]]]),
        both(0, "send", [["send", "x", 5]], [["send", "x", [1, 5]]]),
    )
    assert (
        judged(*once, *again).cause
        == "message 5 was sent to key x in [0..1] and in [2..3]: messages must be unique"
    )
    failed = (once[0], (0, "fail", "send", [["send", "x", 5]]))
    polled = both(1, "poll", [["poll"]], [["poll", {"x": [[1, 5]]}]])
    assert judged(*failed, *again, *polled).valid == "valid"
    assert judged(*failed, *polled).anomalies == {"aborted-read": 1}


@pytest.mark.parametrize(
    "answer",
    [7, [["poll", 7]], [["poll", {"x": 7}]], [["poll", {"x": [7]}]], [["poll", {"x": [["a", 7]]}]], None],
)
def test_an_answer_that_is_none_is_told(answer):
    verdict = judged(*both(0, "txn", [["poll"]], answer))
    assert verdict.valid == "unknown"
    assert "the txn [0..1] of process 0 returned" in verdict.cause


def test_an_acknowledgement_of_another_message_is_told():
    assert judged(*both(0, "send", [["send", "x", 5]], [["send", "x", [0, 6]]])).valid == "unknown"


def test_the_order_of_operations_that_have_none_is_told():
    first = both(
        0, "txn", [["send", "x", "a"], ["send", "y", "c"]], [["send", "x", [0, "a"]], ["send", "y", [2, "c"]]]
    )
    second = both(
        1, "txn", [["poll"], ["send", "y", "b"]], [["poll", {"x": [[0, "a"]]}], ["send", "y", [1, "b"]]]
    )
    verdict = judged(first[0], second[0], first[1], second[1])
    (evidence,) = verdict.evidence
    assert evidence == (
        "G1c (1): these operations form a dependency cycle: T1 = [0..2], T2 = [1..3]. "
        "T1 precedes T2: T1 sent a message to key x, and T2 polled that message or a later one. "
        "T2 precedes T1: T2 wrote offset 1 of key y, and T1 wrote offset 2"
    )


@pytest.mark.parametrize(("following", "valid"), [(1, "valid"), (2, "valid"), (3, "invalid"), (0, "invalid")])
def test_a_poll_of_unknown_outcome_may_count_or_not(following, valid):
    sent = both(0, "txn", [["send", "x", n] for n in range(4)], [["send", "x", [n, n]] for n in range(4)])
    everything = both(2, "poll", [["poll"]], [["poll", {"x": [[n, n] for n in range(4)]}]])
    first = both(1, "poll", [["poll"]], [["poll", {"x": [[0, 0]]}]])
    lost = (1, "invoke", "poll", [["poll"]]), (1, "info", "poll", [["poll", {"x": [[1, 1]]}]])
    last = both(1, "poll", [["poll"]], [["poll", {"x": [[following, following]]}]])
    assert judged(*sent, *everything, *first, *lost, *last).valid == valid
