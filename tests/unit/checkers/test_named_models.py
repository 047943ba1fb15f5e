"""What a named model leaves out is asked about, unless it is declared or another model checks it."""

from __future__ import annotations

import io
import pickle
import random
from pathlib import Path

import pytest

from splitbrain import History, HistoryError, Inconsistent, check, read_history, write_history
from splitbrain.checkers import parse_history
from splitbrain.checkers.history.assumptions import NAMED_ASSUMPTIONS
from splitbrain.checkers.interpret.options import mapping_of
from splitbrain.checkers.judge.stream import check_stream
from tests.support.history_files import LAYOUTS, Timed, as_edn, as_json_lines, outcome_of
from tests.tiers import cases


def events(*operations):
    """Return the events of operations ``(f, argument, result)``; a fourth element is the error of a failure."""
    rows = []
    for f, argument, result, *error in operations:
        both = {"process": 0, "f": f, "key": "k"}
        ending = {"type": "fail", "error": error[0]} if error else {"type": "ok", "value": result}
        rows += [both | {"type": "invoke", "value": argument}, both | ending]
    return [row | {"time_ns": n} for n, row in enumerate(rows, 1)]


def recorded(operations, model="kv", **header):
    rows = [{"splitbrain": "history", "model": model} | header, *events(*operations)]
    return io.BytesIO(as_json_lines(rows).encode())


def online(file, **options):
    return check_stream(file, "h", is_finite=True, **options)


def correct_operations(rng, model, length):
    """Yield the name, argument and result of each operation; the result of an update is ``...``."""
    value, items = None, []
    for turn in range(length):
        new, removes = rng.randint(1, 4), rng.random() < 0.4
        if model == "mutex":
            yield ("acquire", "release")[turn % 2], None, ...
        elif model == "counter":
            items.append(new)
            yield from (("add", new, ...), ("read", None, sum(items)))
        elif model == "set":
            items = sorted(set(items) - {new} if removes else {*items, new})
            yield from (("remove" if removes else "add", new, ...), ("read", None, items))
        elif model == "fifo-queue":
            items.append(new)
            yield "enqueue", new, ...
            if removes:
                yield "dequeue", None, items.pop(0)
        else:
            other = ("delete", None) if model == "kv" else ("cas", [value, new])
            f, argument = other if removes and turn else ("write", new)
            value = None if f == "delete" else new
            yield from ((f, argument, ...), ("read", None, value))


RESULTS = {
    "true": lambda _rng, _turn: True,
    "revisions": lambda _rng, turn: turn + 2,
    "versions": lambda rng, _turn: rng.randint(1, 3),
    "counts": lambda rng, _turn: rng.randint(0, 1),
    "IDs": lambda rng, _turn: f"id{rng.randrange(9)}",
    "maps": lambda _rng, turn: {"rev": turn, "created": True},
    "anything": lambda rng, _turn: rng.choice([None, 7, -1, "x", [9], 1.5]),
}


@pytest.mark.parametrize("seeds", cases([1, 30], default=[1]))
@pytest.mark.parametrize("results", RESULTS)
@pytest.mark.parametrize("model", ["etcd-register", "kv", "set", "counter", "fifo-queue", "mutex"])
def test_a_correct_history_is_never_invalid_whatever_its_updates_return(model, results, seeds):
    for seed, length in ((seed, length) for seed in range(seeds) for length in (1, 2, 3, 4, 7, 40)):
        rng = random.Random(f"{model} {results} {seed} {length}")
        operations = [
            (f, argument, RESULTS[results](rng, turn) if checked is ... else checked)
            for turn, (f, argument, checked) in enumerate(correct_operations(rng, model, length))
        ]
        in_memory = list(parse_history(recorded(operations).read()).lines)
        outcome = outcome_of(recorded(operations, model))
        is_plain = results == "true" and model != "set"  # from a set, true may mean "changed"
        assert outcome in (["valid"] if is_plain else ["valid", "rejected"]), (seed, length)
        assert outcome_of(events(*operations), model) == outcome, (seed, length)
        assert outcome_of(in_memory, model) == outcome, (seed, length)
        assert check(recorded(operations, model, fields=["ignore=results"]), strict=True).valid == "valid"


@pytest.mark.parametrize("results", ["true", "revisions", "versions", "IDs"])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_layout_does_not_matter(layout, results):
    rows_of, write = LAYOUTS[layout]
    for length in (1, 2, 3, 5, 20):
        rng = random.Random(length)
        operations = [
            Timed(
                0, 10 * n, 10 * n + 5, f, "k", argument, RESULTS[results](rng, n) if result is ... else result
            )
            for n, (f, argument, result) in enumerate(correct_operations(rng, "kv", length), 1)
        ]
        assert (
            check(io.StringIO(write(rows_of(operations))), "kv", fields=["assume=irrelevant-results"]).valid
            == "valid"
        ), length


@pytest.mark.parametrize(
    ("results", "expected"),
    [
        ((101, 102, 1, 0), "rejected"),
        ((101, 102, 1, 1), "invalid"),
        ((None, 5, 103, 104), "rejected"),
        ((None, 5, 104, 103), "invalid"),
        ((999, 5, 1, 0), "invalid"),
        ((False, False, 1, 0), "invalid"),
    ],
)
def test_one_kind_of_update_may_return_revisions_while_another_is_checked(results, expected):
    operations = zip(("put", "put", "delete", "delete"), (5, 6, None, None), results, strict=True)
    assert outcome_of(recorded(operations, "kv-with-results")) == expected


REVISIONS = [("put", 1, 2), ("put", 2, 3), ("get", None, 2)]
STORED = [("put", 1, None), ("get", None, 1)]
LOST = [*STORED, ("get", None, None, "KeyError: 'k'")]


@pytest.mark.parametrize("judge", [check, online])
@pytest.mark.parametrize(
    ("error", "pattern"),
    [
        ("KeyError", "KeyError"),
        ("KeyError: 'author'", "KeyError*"),
        ("key 'limit' is missing", "key * is missing"),
    ],
)
def test_a_read_that_may_have_lost_its_key_is_asked_about(judge, error, pattern):
    operations = [*STORED, *[("get", None, None, error)] * 2]
    with pytest.raises(HistoryError, match="--assume harmless-errors") as asked:
        judge(recorded(operations))
    assert judge is online or f"absent={pattern}" in str(asked.value)
    assert judge(recorded(operations), fields=[f"absent={pattern}"]).valid == "invalid"
    assert judge(recorded(operations, fields=[f"absent={pattern}"])).valid == "invalid"
    assert judge(recorded(operations, fields=["ignore=reasons"]), strict=True).valid == "valid"


@pytest.mark.parametrize("judge", [check, online])
@pytest.mark.parametrize(
    "error", ["TimeoutError: timed out", "RuntimeError: leader not found", "ValueError: 7"]
)
def test_other_errors_pass_a_strict_check(judge, error):
    assert judge(recorded([*STORED, ("get", None, None, error)]), strict=True).valid == "valid"


@pytest.mark.parametrize("judge", [check, online])
def test_strict_rejects_any_assumption(judge):
    data = as_json_lines([row | {"latency": 3} for row in events(*STORED)]).encode()
    with pytest.raises(HistoryError, match='"latency" is not used'):
        judge(io.BytesIO(data), strict=True)
    assert judge(io.BytesIO(data), strict=True, fields=["ignore=latency"]).valid == "valid"


def test_the_command_line_wins_over_the_header():
    assert check(recorded(LOST, fields=["absent=Key*"]), fields=["ignore=reasons"]).valid == "valid"
    assert check(recorded(LOST, fields=["ignore=reasons"]), fields=["absent=Key*"]).valid == "invalid"
    assert check(recorded(REVISIONS, fields=["ignore=results"]), "kv-with-results").valid == "invalid"


@pytest.mark.parametrize(("word", "assumption"), NAMED_ASSUMPTIONS.items())
def test_an_assumption_equals_its_released_spelling(word, assumption):
    assert mapping_of([f"assume={assumption.name}"]) == mapping_of([f"ignore={word}"])
    page = (Path(__file__).parents[3] / "docs/history-rules.md").read_text()
    table = page.partition("### Named assumptions")[2]
    names = [line.split("|")[1] for line in table.splitlines() if line.startswith("|")]
    assert f"`{assumption.name}`" in "".join(names)


@pytest.mark.parametrize("judge", [check, online])
def test_a_header_declares_an_assumption(judge):
    assert judge(recorded(REVISIONS, fields=["assume=irrelevant-results"]), strict=True).valid == "valid"


def test_a_header_declares_a_mismatch():
    operations = [*STORED, ("cas", [1, 2], None, "E17")]
    assert [outcome_of(recorded(operations, fields=fields)) for fields in ([], ["mismatch=E17"])] == [
        "valid",
        "invalid",
    ]


@pytest.mark.parametrize("judge", [check, online])
@pytest.mark.parametrize(
    "fields",
    [
        ["key=path"],
        ["convert=a.py:f"],
        ["ignore=value"],
        ["assume=zero-is-absent"],
        ["assume=results"],
        ["absent="],
        [1],
        "absent=x",
    ],
)
def test_a_header_declares_nothing_else(judge, fields):
    with pytest.raises(HistoryError, match="header"):
        judge(recorded(STORED, fields=fields))


def test_declarations_survive_writing_and_pickling(tmp_path):
    write_history(tmp_path / "h", parse_history(recorded(REVISIONS, fields=["ignore=results"]).read()))
    history = pickle.loads(pickle.dumps(read_history(tmp_path / "h")))
    assert (history.fields, check(history, strict=True).valid) == (("ignore=results",), "valid")


def test_declarations_apply_to_histories_in_memory():
    history = parse_history(recorded(LOST).read())
    for given in (history, list(history.lines), History.of(history.lines)):
        assert check(given, "kv", fields=["absent=Key*"]).valid == "invalid"
        assert check(given, "kv", fields=["ignore=reasons"], strict=True).valid == "valid"


def test_results_that_a_users_model_never_reads_are_asked_about():
    class Cell:
        name = "cell"

        def initial(self):
            return 0

        def step(self, state, operation):
            if operation.f == "put":
                return operation.argument
            return state if operation.result == state else Inconsistent("another value")

    with pytest.raises(HistoryError, match="the result of each put"):
        check(recorded(REVISIONS), Cell())
    assert check(recorded([("put", 1, "OK"), ("get", None, 1)]), Cell(), strict=True).valid == "valid"


def test_an_initial_value_that_is_written_later_is_suggested(cli, tmp_path):
    (tmp_path / "h").write_text(as_edn(events(("read", None, 0), ("write", 3, 3), ("write", 0, 0))))
    done = cli("check", tmp_path / "h")
    assert (done.returncode, "--initial 0" in done.stdout) == (1, True)


@pytest.mark.integration
def test_late_evidence_counts_like_early_evidence():
    busy = [step for n in range(1, 300) for step in (("enqueue", n, None), ("dequeue", None, n))]
    with pytest.raises(HistoryError, match="absent=-1"):
        check(events(*busy, ("dequeue", None, -1)))
    steps = [*(("put", n) for n in range(1, 600)), ("delete", 7)]
    with pytest.raises(HistoryError, match="argument=value"):
        check(
            [{"f": f, "value": value, "start": 2 * n, "end": 2 * n + 1} for n, (f, value) in enumerate(steps)]
        )
