"""`check --online` never gives the opposite verdict of `check`, nor a verdict where `check` gives none."""

from __future__ import annotations

import io
import random

import pytest

from splitbrain import HistoryError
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
