"""Changes to a file that keep its meaning never give the opposite verdict, and no impossible result is overlooked."""

from __future__ import annotations

import copy
import functools
import io
import random
from typing import Any, NamedTuple

import pytest

from splitbrain import check
from splitbrain.checkers.judge.catalogue import CHECKERS
from splitbrain.checkers.models import MODELS
from tests.support import etcd_reports
from tests.support.history_files import LAYOUTS, Timed, as_json_lines, outcome_of
from tests.tiers import cases

NEVER = 999
ERRORS = (
    "timeout",
    "leader not found",
    "term mismatch",
    "not found",
    "no such key",
    "precondition failed",
    "E17",
)


class Step(NamedTuple):
    """An operation of a correct object, and a result that it cannot have; ``...`` if any is possible.

    With a `revision`, that is the impossible part.
    """

    f: str
    argument: Any = None
    result: Any = None
    impossible: Any = NEVER
    key: Any = "k"
    revision: int | None = None


def update(f, argument=None, impossible=NEVER):
    return Step(f, argument, argument, impossible)


def read(result, impossible=NEVER, f="read"):
    return Step(f, None, result, impossible)


def transaction(*steps, impossible):
    return Step(
        "txn",
        [[f, key, None if f == "r" else value] for f, key, value in steps],
        list(steps),
        impossible,
        None,
    )


def collection(f, *reads):
    return [
        update(f, 5),
        read([5], [5, NEVER]),
        update(f, 6),
        *(read([5, 6], [5, 6, NEVER], one) for one in reads),
    ]


def container(put, take, first, second, *observers):
    return [update(put, 6), update(put, 5), *observers, read(first, f=take), read(second, f=take)]


def lock(first=None, second=None):
    return [
        update("acquire", first, "x"),
        update("release", first),
        update("acquire", second, "x"),
        update("release", second),
    ]


REGISTER = [update("write", 5), read(5), update("write", 6), read(6, 5)]
CAS = [*REGISTER, update("cas", [6, 7]), read(7)]
KV = [*CAS, update("delete"), read(None)]
COUNTER = [update("add", 2), read(2), update("add", 3), read(5)]
FENCED = [Step("acquire", None, 5), update("release", 5), Step("acquire", None, 6, 5), update("release", 6)]
SIZE = read(2, f="size")
TRANSACTIONS = [
    transaction(["w", "x", 5], ["w", "y", 6], impossible=[["w", "x", NEVER], ["w", "y", 6]]),
    transaction(["r", "x", 5], impossible=[["r", "z", None]]),
    transaction(["r", "y", 6], ["w", "x", 7], impossible=[]),
    transaction(["r", "x", 7], impossible=[["r", "x", NEVER]]),
]
BY_MODEL = {
    "register": REGISTER,
    **dict.fromkeys(("cas-register", "etcd-register"), CAS),
    **dict.fromkeys(("kv", "revision-register", "revision-kv"), KV),
    "kv-with-results": [
        Step("put", 5),
        Step("put", 6, 5),
        read(6),
        Step("delete", None, True, False),
        Step("delete", None, False, True),
    ],
    "string-kv": [
        update("put", "a", "z"),
        read("a", "z", "get"),
        update("append", "b", "z"),
        read("ab", "a", "get"),
    ],
    "versioned-kv": [
        Step("versioned-put", ["a", 0], True, False),
        Step("versioned-put", ["b", 0], False, True),
        read(["a", 1], ["a", NEVER], "get"),
    ],
    **dict.fromkeys(("multi-register", "strict-multi-register"), TRANSACTIONS),
    "counter": COUNTER,
    "add-and-get": [Step("add", 2, 2), Step("add", 3, 5), Step("add", 1, 6, 1), read(6)],
    "get-and-add": [Step("add", 2, 0), Step("add", 3, 2), Step("add", 1, 5, 1), read(6)],
    "set": [*collection("add", "read"), SIZE, update("remove", 5), Step("contains", 5, False, True)],
    "set-with-results": [
        Step("add", 5, True, False),
        Step("add", 5, False, True),
        Step("remove", 5, True),
        read([], [5]),
    ],
    "append-list": collection("append", "read"),
    "fifo-queue": container("offer", "poll", 6, 5, SIZE, read(6, f="peek")),
    "priority-queue": container("enqueue", "dequeue", 5, 6, SIZE),
    "unordered-queue": container("enqueue", "dequeue", 5, 6, SIZE),
    "stack": container("push", "pop", 5, 6, SIZE),
    **dict.fromkeys(("mutex", "semaphore"), lock()),
    **dict.fromkeys(("owned-mutex", "reentrant-mutex"), lock("a", "b")),
    **dict.fromkeys(("fenced-mutex", "reentrant-fenced-mutex", "lease"), FENCED),
}
BY_CHECKER = {
    **dict.fromkeys(("rw-register", "multi-register"), TRANSACTIONS),
    "list-append": [
        transaction(["append", "x", 5], impossible=[["append", "x", NEVER]]),
        transaction(["r", "x", [5]], ["append", "x", 6], impossible=[]),
        transaction(["r", "x", [5, 6]], impossible=[["r", "x", [5]]]),
    ],
    **dict.fromkeys(("set", "set-full"), collection("add", "read")),
    "eventual-set": collection("add", "final-read"),
    "eventual-register": [update("write", 2), read(2, f="final-read")],
    "counter": COUNTER,
    "eventual-counter": [update("add", 2), update("add", 3), read(5, f="final-read")],
    "bank": [
        update("transfer", {"from": 0, "to": 1, "amount": 5}),
        read([45, 55], [45, NEVER]),
        read([45, 55], [45, 50]),
    ],
    "echo": [update("echo", "a"), update("echo", "b")],
    "unique-ids": [read(5, 6, "generate"), read(6, 5, "generate")],
    **dict.fromkeys(("queue", "total-queue"), container("enqueue", "dequeue", 6, 5)),
    "log": [
        Step("send", 5, [0, 5], [1, 5]),
        Step("send", 6, [1, 6], [1, NEVER]),
        Step("poll", None, {"k": [[0, 5], [1, 6]]}, {"k": [[0, 5], [1, NEVER]]}, None),
    ],
    "watch": [
        Step("write", 5, [5, 1], [NEVER, 1]),
        Step(
            "watch",
            0,
            {"from": 0, "to": 1, "events": [[1, "k", 5]]},
            {"from": 0, "to": 1, "events": []},
            None,
        ),
    ],
    "lease:ttl_ms=100000": [
        read("a", ..., "hold"),
        read("a", None, "look"),
        read("a", ..., "drop"),
        read(None, "a", "look"),
    ],
    "session": collection("append", "read"),
    **dict.fromkeys(("causal", "sequential"), (*REGISTER[:3], read(6))),
    "monotonic": [Step("incr", 1, 1), Step("incr", 1, 2, 1), read(2), Step("incr", 1, 3, 1)],
    **dict.fromkeys(("causal-reverse", "long-fork"), collection("write", "read")),
    "g2": [update("insert", "a"), update("insert", "b")._replace(key="other")],
    "revisions": [
        Step("write", 5, 5, NEVER, revision=2),
        Step("read", None, 5, 1, revision=2),
        Step("write", 6, 6, 2, "other", revision=3),
    ],
    "answered:share=0.5": [step._replace(impossible=...) for step in REGISTER],
}
#: Without an option, these operations would get a model that they do not fit.
NEEDS_ITS_NAME = {"priority-queue", "unordered-queue"}
TARGETS = {
    **{f"model {name}": (steps, {"model": name}) for name, steps in BY_MODEL.items()},
    **{f"detected {name}": (steps, {}) for name, steps in BY_MODEL.items() if name not in NEEDS_ITS_NAME},
    **{f"checker {name}": (steps, {"checkers": name}) for name, steps in BY_CHECKER.items()},
}


def test_every_model_and_checker_has_its_operations():
    assert BY_MODEL.keys() == MODELS.keys()
    # The reports of etcd have one layout, and their own test below.
    assert {name.partition(":")[0] for name in BY_CHECKER} == CHECKERS.keys() - {"etcd"}


def layouts_of(target):
    """A lease needs times of a known unit. In a record, the response of a watch would be taken for further fields."""
    if target.startswith("checker lease"):
        return ["events", "records in CSV", "durations"]
    return [name for name in LAYOUTS if name.startswith("events") or target != "checker watch"]


def timed(rng, steps, *, reach):
    """Give each step an interval around its turn, and add failed operations. Beyond a reach of 4, intervals overlap."""
    operations, busy_until = [], [0] * 6
    for turn, step in enumerate(steps, 2):
        for outcome in ("ok", "fail")[: rng.choice((1, 1, 2))]:
            start, end = 10 * turn - rng.randint(1, reach), 10 * turn + rng.randint(1, reach)
            process = rng.choice([n for n, time in enumerate(busy_until) if time < start])
            busy_until[process] = end
            if outcome == "ok":
                operations.append(
                    Timed(
                        process,
                        start,
                        end,
                        step.f,
                        step.key,
                        step.argument,
                        step.result,
                        revision=step.revision,
                    )
                )
            elif step.f == "cas" or (step.argument is None and step.f != "final-read"):
                operations.append(
                    Timed(process, start, end, step.f, step.key, step.argument, None, outcome, "timeout")
                )
    return operations


def touch(operations):
    return not {one.start for one in operations}.isdisjoint(one.end for one in operations)


RENUMBERED = 3  # the arrangement in which both machines count their processes from 0


def rearrangements(rng, rows):
    """Yield the rows as one or several files, in other orders, and whether that must keep the verdict.

    Short logs of events that stand end to end may also be one log with several clocks; long ones are tested below.
    """
    are_records = "start" in rows[0] or "start_ms" in rows[0]
    machines = [[row for row in rows if row["process"] % 2 == machine] for machine in (1, 0)]
    renumbered = [row | {"process": row["process"] // 2} for machine in machines for row in machine]
    yield [part for part in machines if part], True
    yield [machines[0] + machines[1]], are_records
    yield [sorted(rows, key=lambda row: row["process"])], are_records
    yield [renumbered], False
    yield [rows[len(rows) // 2 :], rows[: len(rows) // 2]], False
    yield [rows[::-1]], False
    yield [rng.sample(rows, len(rows))], False


@pytest.mark.integration
@pytest.mark.parametrize("seeds", cases([1, 16], default=[1]))
@pytest.mark.parametrize("target", TARGETS)
def test_the_arrangement_of_a_log_and_the_wording_of_errors_do_not_matter(tmp_path, target, seeds):
    steps, options = TARGETS[target]

    def outcome(write, *files):
        return outcome_of_texts(*map(write, files))

    @functools.cache  # many rearrangements leave a short history as it is
    def outcome_of_texts(*texts):
        paths = [tmp_path / str(number) for number in range(len(texts))]
        for path, text in zip(paths, texts, strict=True):
            path.unlink(missing_ok=True)  # ext4 flushes a file that is overwritten
            path.write_text(text)
        return outcome_of(paths if paths[1:] else paths[0], **options)

    for seed in range(seeds):
        rng = random.Random(f"{target} {seed}")
        for is_correct in (True, False):
            layout = rng.choice(layouts_of(target))
            rows_of, write = LAYOUTS[layout]
            operations = timed(
                rng, steps if is_correct else rng.sample(steps, len(steps)), reach=rng.choice((4, 9))
            )
            expected = outcome(write, rows_of(operations))
            assert expected in {"valid", "unknown"} or not is_correct, (seed, layout)
            opposite = {"valid": "invalid", "invalid": "valid"}.get(expected)
            for number, (files, is_clear) in enumerate(rearrangements(rng, rows_of(operations))):
                if number == RENUMBERED and ("checkers" in options or touch(operations)):
                    continue  # then it matters which operations are of one process
                if expected == "invalid" and (len(files) > 1 or not is_clear) and touch(operations):
                    continue  # only the original lines order two events with the same time
                found = outcome(write, *files)
                assert found != opposite, (seed, layout, number)
                assert found == expected or not (is_clear and expected == "valid"), (seed, layout, number)
            for error in rng.sample(ERRORS, 3):
                reworded = [one._replace(error=one.error and error) for one in operations]
                assert outcome(write, rows_of(reworded)) != opposite, (seed, layout, error)


def random_steps(rng, kind, *, is_correct):
    """Return 60 steps of an object. Unless it is correct, one read in the second half returns an earlier state."""
    states, steps, stale = [{"counter": 0, "set": []}.get(kind)], [], rng.randrange(30, 60)
    for turn in range(1, 61):
        if turn == stale and not is_correct:
            steps.append(read(rng.choice(states[-4:-1])))
        elif turn > 3 and rng.random() < 0.5:
            steps.append(read(states[-1]))
        elif kind in {"counter", "set"}:
            steps.append(update("add", turn))
            states.append(states[-1] + (turn if kind == "counter" else [turn]))
        else:
            states.append(turn if kind == "register" else rng.randint(1, 3))
            steps.append(update("write", states[-1]))
    return steps


def recordings(rng, operations):
    """Yield the name of a way to record the operations on two machines, and the events of its file."""
    events, first = LAYOUTS["events in EDN"][0](operations), rng.randrange(2)

    def machine(event):
        return (event["process"] + first) % 2

    def skewed(rows, offset):
        return [row | {"time": 10**6 + row["time"] + offset * machine(row)} for row in rows]

    yield "joined", sorted(events, key=machine)
    yield "joined", sorted(events, key=lambda event: event["process"])
    yield "renumbered", [row | {"process": row["process"] // 2} for row in sorted(events, key=machine)]
    for offset in (-15, -150, -700, -90_000, rng.randint(1, 700)):
        yield "shared, with two clocks", skewed(events, offset)
        yield (
            "written late",
            sorted(events, key=lambda event: event["time"] + abs(offset) % 200 * machine(event)),
        )
    # The machines take turns. Their logs would look joined only if the second were set back by about its length.
    halves = [one._replace(process=2 * one.process + first + (one.start > 310)) for one in operations]
    for offset in (-15, -150, -700, -90_000):
        yield "consecutive, with two clocks", skewed(LAYOUTS["events in EDN"][0](halves), offset)


@pytest.mark.integration
@pytest.mark.parametrize("layouts", cases([1, len(LAYOUTS)], default=[1]))
@pytest.mark.parametrize("target", TARGETS)
def test_an_impossible_result_never_passes_uncounted(target, layouts):
    (steps, options), rng = TARGETS[target], random.Random(target)
    fitting = layouts_of(target)
    for layout in rng.sample(fitting, len(fitting))[:layouts]:
        rows_of, write = LAYOUTS[layout]
        assert outcome_of(io.StringIO(write(rows_of(timed(rng, steps, reach=4)))), **options) == "valid", (
            layout
        )
        for step in (step for step in steps if step.impossible is not ...):
            wrong = step._replace(**{"revision" if step.revision else "result": step.impossible})
            changed = [wrong if one is step else one for one in steps]
            text = write(rows_of(timed(rng, changed, reach=4)))
            is_acknowledgment = step.impossible is True or step.impossible == step.argument
            if outcome_of(io.StringIO(text), **options) == "valid" and not is_acknowledgment:
                assert step.result == step.argument or (not options and step.f == "put"), (
                    "only the result of a plain update may be left out"
                )
                assert check(io.StringIO(text), **options).unchecked, (layout, step)


@pytest.mark.parametrize("seeds", cases([2, 40], default=[2]))
def test_the_same_holds_for_reports_of_etcd(tmp_path, seeds):
    def outcome(*files):
        for number, rows in enumerate(files):
            (tmp_path / str(number)).write_text(as_json_lines(rows))
        paths = [tmp_path / str(number) for number in range(len(files))]
        return outcome_of(paths if paths[1:] else paths[0])

    for seed in range(seeds):
        rng, (correct, _) = random.Random(seed), etcd_reports.generate(seed, length=20, timeouts=0.3)
        answered = [n for n, row in enumerate(correct) if row["Output"].get("Revision", 0) > 0]
        reports = [(correct, "valid")]
        for place in rng.sample(answered, 3):
            wrong = copy.deepcopy(correct)
            wrong[place]["Output"]["Revision"] = NEVER
            reports.append((wrong, "invalid"))
        for rows, expected in reports:
            machines = [[row for row in rows if row["ClientId"] % 2 == machine] for machine in (1, 0)]
            reworded = [
                row | {"Output": {"Error": rng.choice(ERRORS)}} if row["Output"].get("Error") else row
                for row in rows
            ]
            for files in (machines, [machines[0] + machines[1]], [rng.sample(rows, len(rows))], [reworded]):
                assert outcome(*files) == expected, seed
