"""`check --online` never gives the opposite verdict of `check`, nor a verdict where `check` gives none."""

from __future__ import annotations

import io
import json
import random

import pytest

from splitbrain import HistoryError
from splitbrain.checkers.interpret.options import NO_MAPPING
from splitbrain.checkers.interpret.stream import LineReader
from splitbrain.checkers.judge.stream import check_stream
from tests.support.history_files import LAYOUTS, Timed, as_json_lines, outcome_of
from tests.tiers import cases
from tests.unit.checkers.test_ambiguous_files import PAIRS
from tests.unit.checkers.test_metamorphic import (
    BY_MODEL,
    ERRORS,
    random_steps,
    read,
    rearrangements,
    recordings,
    timed,
    update,
)

events_of = LAYOUTS["events in EDN"][0]


def online(rows, **options):
    try:
        return check_stream(io.BytesIO(as_json_lines(rows).encode()), "h", **options).valid
    except HistoryError:
        return "rejected"


def assert_agreement(rows):
    """A pipe ends at its first violation, so it need not see the lines that make `check` give no verdict."""
    whole = outcome_of(io.StringIO(as_json_lines(rows)))
    assert online(rows, is_finite=True) in {whole, "rejected", "unknown"}, as_json_lines(rows)
    assert {online(rows), whole} != {"valid", "invalid"}, as_json_lines(rows)
    assert online(rows) != "valid" or whole == "valid", as_json_lines(rows)


def untimed(rows):
    return [{name: value for name, value in row.items() if name != "time"} for row in rows]


def spellings(rows):
    """Yield the events as they are, with their times under other names or without them, and with indexes."""
    yield rows
    yield untimed(rows)
    yield [row | {"index": index} for index, row in enumerate(rows)]
    for name in ("time_ns", "t", "created_at"):
        yield [bare | {name: row["time"]} for bare, row in zip(untimed(rows), rows, strict=True)]


def in_turn(*steps):
    return events_of(
        [
            Timed(0, 10 * n + 1, 10 * n + 5, one.f, "k", one.argument, one.result)
            for n, one in enumerate(steps)
        ]
    )


@pytest.mark.integration
@pytest.mark.parametrize("seeds", cases([1, 6], default=[1]))
@pytest.mark.parametrize("is_correct", cases([True, False], default=[False]))
def test_rearranged_logs(is_correct, seeds):
    for seed in range(seeds):
        rng = random.Random(seed)
        operations = timed(rng, random_steps(rng, "register", is_correct=is_correct), reach=9)
        files = [files[0] for files, _ in rearrangements(rng, events_of(operations))]
        for rows in (*files, *(rows for _, rows in recordings(rng, operations))):
            for spelled in spellings(rows):
                assert_agreement(spelled)


@pytest.mark.integration
@pytest.mark.parametrize("model", BY_MODEL)
def test_impossible_results_and_reworded_errors(model):
    rng, steps = random.Random(model), BY_MODEL[model]
    for step in steps:
        changed = [step._replace(result=step.impossible) if one is step else one for one in steps]
        operations = [
            one._replace(error=one.error and rng.choice(ERRORS)) for one in timed(rng, changed, reach=4)
        ]
        assert_agreement(events_of(operations))


@pytest.mark.parametrize("name", PAIRS)
def test_ambiguous_files(name):
    correct, _ = PAIRS[name]
    rows = correct.record(correct.operations)
    assert online(rows, is_finite=True) == online(rows) == "rejected"


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["ok", "fail"])
@pytest.mark.parametrize(
    "name",
    ["revision", "previous", "created", "reason", "msg", "err", "code", "phase", "n", "latency", "error"],
)
def test_further_fields_of_completions(name, kind):
    rows = in_turn(update("write", 5), update("write", 6), read(6), read(6))
    rows[5] |= {"type": kind}
    for values in (
        [4, 3, 3, 3],
        [None, 9, None, None],
        [None, None, "not found", None],
        [True] * 4,
        [0, 1, 0, 0],
    ):
        fields = [field for value in values for field in ({}, {name: value})]
        assert_agreement([row | field for row, field in zip(rows, fields, strict=True)])


def test_the_revisions_checker_of_a_header_is_not_skipped():
    header = {"splitbrain": "history", "model": "etcd-register", "checkers": [{"name": "revisions"}]}
    rows = untimed(in_turn(update("write", 5), update("write", 6), read(6)))
    rows = [header, *(row | {"revision": 3} if row["type"] == "ok" else row for row in rows)]
    assert_agreement(rows)
    assert online(rows, model="etcd-register", fields=["assume=irrelevant-revisions"]) == "valid"


def test_a_parameter_is_asked_about_although_it_is_constant():
    rows = [
        {"process": 0, "type": kind, "f": "write", "value": 1, "ttl_ms": "5"} for kind in ("invoke", "ok")
    ]
    assert online(rows) == "rejected"


#: By name, the usual cell of a field and then odd ones.
CELLS = {
    "process": [0, "3", "alice", "nemesis", 1.0, True, None],
    "type": ["ok", "invoke", "info", ":ok", "OK"],
    "f": ["read", "write", ":read", "Read", 1],
    "key": ["x", ["a", 1], {"a": 1}, 1 << 70, None],
    "value": [1, True, 1.0, 0.1, float("nan"), 1 << 70, "é", {"host": "h"}, None],
    "error": [None, "timeout", ":timeout", "", 0],
    "node": ["n1", ":n1", " n1", 1, None],
    "revision": [None, 3, "3", 1 << 70],
    "final": [None, True, False, 1],
    "index": [None, 1, 1.5],
    "time": [1, 1.5, "2026-01-01T00:00:00Z", None],
    "time_ns": [None, 5, "5"],
    "result": [None, 1, "ok"],
    "host": ["a", {"b": [1]}, None],
    "team": ["a", "b", True, None],
    'a"b': [None, 1],
}


@pytest.mark.parametrize("fields", [(), ("ignore=team",), ("node=host", "ignore=node")])
def test_the_fast_way_through_a_line_changes_no_value(fields):
    def outcome(reader, line):
        try:
            return repr((reader.read(1, line), reader.assumptions()))
        except HistoryError as error:
            return str(error)

    rng, fast_count = random.Random(1), 0
    for _ in range(2000):
        names = [*list(CELLS)[:3], "host", *rng.sample(list(CELLS)[3:], rng.randrange(6))]
        fast, general = (LineReader("h", NO_MAPPING.extended(fields), is_in_order=True) for _ in range(2))
        fast.has_header = general.has_header = rng.random() < 0.3
        general._decode_usual = lambda _line: None
        for _ in range(12):
            row = {name: rng.choice(CELLS[name]) if rng.random() < 0.15 else CELLS[name][0] for name in names}
            line = json.dumps({name: cell for name, cell in row.items() if rng.random() < 0.95}).encode()
            fast_count += fast._decode_usual(line) is not None
            expected = outcome(general, line)
            assert outcome(fast, line) == expected, line
            if not expected.startswith("("):
                break
    assert fast_count > 2000
