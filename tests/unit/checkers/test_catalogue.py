"""Each checker of the catalogue with the histories of all others: what it does not know is never a pass."""

from __future__ import annotations

import csv
import re

import msgspec
import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.check import call_of
from splitbrain.checkers.history import CheckerCall, CheckerCallError, HistoryError
from splitbrain.checkers.interpret.files import read_history
from splitbrain.checkers.judge.catalogue import CHECKERS, checkers_that_know, run_checker


def history(*asked):
    """Operations one after another: process, f, key, argument, answer, and the type, which is ok if left out."""
    lines = [Op(0, 0, "nemesis", "info", "start-partition", value="n1")]
    for process, f, key, argument, answer, *kind in asked:
        lines.append(Op(len(lines), 1_000_000 * len(lines), process, "invoke", f, key=key, value=argument))
        last = (kind or ["ok"])[0]
        revision = answer["revision"] if isinstance(answer, dict) and "revision" in answer else None
        told = {"key": key, "value": answer, "revision": revision}
        lines.append(Op(len(lines), 1_000_000 * len(lines), process, last, f, **told))
    return History.of(lines)


APPENDS = [["append", "x", 1]], [["r", "x", None]], [["r", "x", [1]]]
WRITES = [["w", "x", 1]], [["r", "x", None]], [["r", "x", 1]]
RIGHT = {
    "list-append": history(
        (0, "txn", None, APPENDS[0], APPENDS[0]), (1, "txn", None, APPENDS[1], APPENDS[2])
    ),
    "rw-register": history((0, "txn", None, WRITES[0], WRITES[0]), (1, "txn", None, WRITES[1], WRITES[2])),
    "set": history((0, "add", "s", 1, 1), (1, "read", "s", None, [1])),
    "set-full": history((0, "broadcast", None, 1, 1), (1, "read", None, None, [1])),
    "bank": history(
        (0, "transfer", None, {"from": 0, "to": 1, "amount": 5}, None),
        (0, "read", None, None, {"0": 95, "1": 5}),
    ),
    "counter": history((0, "add", "c", 2, 2), (0, "subtract", "c", 1, 1), (1, "read", "c", None, 1)),
    "eventual-set": history((0, "add", None, 1, 1), (1, "final-read", None, None, [1])),
    "eventual-register": history((0, "write", None, 1, 1), (1, "final-read", None, None, 1)),
    "eventual-counter": history((0, "subtract", None, 1, 1), (1, "final-read", None, None, -1)),
    "answered": history((0, "jump", None, 1, 1)),
    "echo": history((0, "echo", None, "hello", "hello")),
    "unique-ids": history((0, "generate", None, None, 7), (1, "generate", None, None, 8)),
    "queue": history((0, "enqueue", "q", 1, 1), (1, "dequeue", "q", None, 1)),
    "total-queue": history((0, "enqueue", "q", 1, 1), (1, "drain", "q", None, [1])),
    "log": history(
        (0, "send", "x", 1, [0, 1]),
        (1, "subscribe", None, ["x"], ["x"]),
        (1, "poll", None, None, {"x": [[0, 1]]}),
    ),
    "watch": history(
        (0, "write", "x", 1, [1, 1]), (1, "watch", None, 0, {"from": 0, "to": 1, "events": [[1, "x", 1]]})
    ),
    "lease": history((0, "hold", "k", None, "a"), (1, "look", "k", None, "a")),
    "session": history((0, "append", "x", 1, 1), (1, "read", "x", None, [1])),
    "causal": history((0, "write", "x", 1, 1), (1, "read", "x", None, 1)),
    "sequential": history((0, "put", "x", "a", "a"), (1, "get", "x", None, None)),
    "monotonic": history((0, "inc", None, "x", {"x": 1}), (1, "read", None, None, {"x": 1})),
    "causal-reverse": history((0, "write", "g", 1, 1), (1, "read", "g", None, [1])),
    "long-fork": history(
        (0, "txn", None, [["w", 1, 1]], [["w", 1, 1]]),
        *[(1, "txn", None, [["r", 1, None], ["r", 2, None]], [["r", 1, 1], ["r", 2, None]])] * 2,
    ),
    "g2": history((0, "insert", "k", 1, 1), (1, "insert", "k", 2, None, "fail")),
    "revisions": history((0, "put", "k", 1, {"revision": 1}), (1, "get", "k", None, {"revision": 1})),
    "etcd": history(
        (0, "range", None, {"Type": "range", "Range": {"Start": "k"}}, {"Range": {}, "Revision": 1})
    ),
    "multi-register": history((0, "txn", "g", WRITES[0], WRITES[0]), (1, "txn", "g", WRITES[1], WRITES[2])),
}


ALSO = {
    ("set", "set-full"),
    ("set-full", "set"),
    ("queue", "total-queue"),
    ("total-queue", "queue"),
    ("session", "list-append"),  # single operations are transactions of one
    ("causal", "rw-register"),
    ("causal", "sequential"),
    ("sequential", "causal"),
    ("causal", "monotonic"),
    ("eventual-register", "monotonic"),
    ("unique-ids", "monotonic"),
    ("revisions", "monotonic"),
    ("rw-register", "multi-register"),
    ("multi-register", "rw-register"),
    ("long-fork", "rw-register"),
    ("long-fork", "multi-register"),
    ("sequential", "queue"),
}


@pytest.mark.parametrize("name", CHECKERS)
def test_a_checker_passes_its_own_histories_and_no_others(name):
    for other in CHECKERS:
        if other == "answered" != name:
            continue  # which looks at no answer
        try:
            valid = run_checker(CheckerCall(other), RIGHT[name]).valid
        except HistoryError:
            valid = "refused"
        assert (valid == "valid") == (name == other or (name, other) in ALSO), (other, valid)


def test_an_echo_that_was_altered():
    heard = history((0, "echo", None, "hello", "hello"), (1, "echo", None, "hello", "hullo"))
    verdict = run_checker(CheckerCall("echo"), heard)
    assert (verdict.valid, verdict.at, verdict.anomalies) == ("invalid", (4,), {"altered": 1})


def test_a_share_of_the_operations_must_succeed():
    half = history((0, "jump", None, 1, 1), (1, "jump", None, 1, 1, "info"))
    assert run_checker(CheckerCall("answered", {"share": 0.5}), half).valid == "valid"
    verdict = run_checker(CheckerCall("answered", {"share": 0.51}), half)
    assert (verdict.valid, verdict.at) == ("invalid", (4,))


def test_what_is_not_known_is_named_with_the_checkers_that_know_it():
    broadcast = history((0, "broadcast", None, 0, 0), (1, "read", None, None, []))
    assert run_checker(CheckerCall("set"), broadcast).anomalies == {"lost": 1}
    assert run_checker(CheckerCall("session"), broadcast).cause == (
        "checker session supports only these operations: append, read. Operation [1..2] is 'broadcast'. "
        "These checkers support all operations of the history: set, set-full. "
        "If 'broadcast' does not change the state, you can skip it with --checker session:ignore=broadcast"
    )
    assert checkers_that_know(["add", "subtract"]) == ("counter",)
    assert checkers_that_know(["fly"]) == checkers_that_know([]) == ()


@pytest.mark.parametrize(("kind", "valid"), [("ok", "unknown"), ("info", "unknown"), ("fail", "valid")])
def test_only_what_certainly_never_happened_may_be_unknown(kind, valid):
    mixed = history(
        (0, "add", None, 1, 1), (2, "clear", None, None, None, kind), (1, "read", None, None, [1])
    )
    assert run_checker(CheckerCall("set"), mixed).valid == valid
    assert run_checker(CheckerCall("set", {"ignore": "clear+compact"}), mixed).valid == "valid"


def test_names_to_ignore_are_words():
    with pytest.raises(
        CheckerCallError, match="option ignore of checker set is 5; give operation names joined by"
    ):
        run_checker(CheckerCall("set", {"ignore": 5}), RIGHT["set"])


def test_steps_that_a_log_does_not_know_are_refused():
    with pytest.raises(
        HistoryError, match=r'index 1: txn of \[\["w","x",1\]\] is not a list of \["send", key, value\]'
    ):
        run_checker(CheckerCall("log"), RIGHT["rw-register"])


ANSWERS = (None, 7, 1.5, "x", True, [], {}, [1], [None], [[1]], [[1, 2]], {"a": [1]}, [["r", "x"]], ["a", 1],
           {"from": 0},
           {"from": 0, "to": 1, "events": [[1]]}, frozenset({1, (2, 3)}), float("nan"), 1 << 70)  # fmt: skip


@pytest.mark.integration
@pytest.mark.parametrize("name", CHECKERS)
def test_no_value_brings_a_checker_down(name):
    """In an invocation it may be refused; whatever a system answers is judged."""
    lines = RIGHT[name].lines
    for place, op in enumerate(lines):
        for value in ANSWERS if type(op.process) is int else ():
            changed = [*lines[:place], msgspec.structs.replace(op, value=value), *lines[place + 1 :]]
            try:
                verdict = run_checker(CheckerCall(name), History(changed, timed=True))
            except HistoryError as error:
                assert "index" in str(error)  # noqa: PT017 - most are not refused
            else:
                assert verdict.lines()


OTHERWISE = {
    # Jepsen's own checker allows this cycle.
    "kafka-json/g0.jsonl": "valid",
    # A process sends to offset 3 and later to offset 1; Jepsen's test looks only at how far polls lag.
    "kafka/realtime-lag.edn": "invalid",
}


@pytest.mark.corpus
def test_cases_written_down_by_others(corpus):
    """Test cases of Jepsen and others, with the answers that follow from the definitions."""
    answers, wrong, seen = {"0": "valid", "1": "invalid", "2": "unknown"}, [], 0
    for row in csv.DictReader((corpus / "outside" / "CASES.tsv").read_text().splitlines(), delimiter="\t"):
        found = re.fullmatch(r"--checker (\S+)( --initial 0)?", row["options"])
        if (
            found is None
            or row["expected_exit"] not in answers
            or found[1].startswith(("list-append", "rw-register"))
        ):
            continue
        recorded = read_history(corpus / "outside" / row["file"])
        recorded.initial = 0 if found[2] else recorded.initial
        verdict = run_checker(call_of(found[1]), recorded)
        seen += 1
        if verdict.valid != OTHERWISE.get(row["file"], answers[row["expected_exit"]]):
            wrong.append((row["file"], row["options"], verdict.lines()))
    assert not wrong
    assert seen > 70
