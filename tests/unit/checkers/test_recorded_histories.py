"""Single histories whose verdict depends on reading them as they were recorded."""

import base64
import json
import re
import runpy
import zlib
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from splitbrain import AnyOf, Budget, Effect, HistoryError, Inconsistent, check, read_history

EXAMPLE = Path(__file__).parents[3] / "examples" / "porcupine_model.py"
NO = Inconsistent("does not fit")
FAILS = object()


def events(*rows, **fields):
    """Operations ``(f, argument, result)`` one after another, of process 0 unless a fourth element names another."""
    lines = []
    for f, argument, result, *process in rows:
        both = {"process": sum(process), "f": f}
        ending = {"type": "fail"} if result is FAILS else {"type": "ok", "value": result}
        lines += [both | {"type": "invoke", "value": argument}, both | ending | fields]
    return lines


def spans(*rows):
    return [{"process": 0, "start": 10 * n, "end": 10 * n + 5} | row for n, row in enumerate(rows)]


def coded(*rows):
    return spans(
        *({"Input": {"Op": op, "Key": "k", "Value": a}, "Output": {"Value": b}} for op, a, b in rows)
    )


def at_once(lines):
    return [line | {"time_ns": 7} for line in lines]


SHORTHANDS = ["assume=intended-shorthands"]


def recorded(model):
    model.as_recorded = True
    return model


def outcome(history, model=None, **options):
    try:
        return check(history, model, **options).valid
    except HistoryError as error:
        return f"rejected: {error}"


@pytest.mark.parametrize(
    ("model", "update", "stale"),
    [
        ("kv", ("write", 1, 1), ("read", None, None)),
        ("counter", ("add", 1, 1), ("read", None, 0)),
        ("set-full", ("add", 1, 1), ("read", None, [])),
        ("fifo-queue", ("enqueue", 1, 1), ("dequeue", None, None)),
        ("strong-read-atomic", ("txn", *[[["w", 0, 1]]] * 2), ("txn", *[[["r", 0, None]]] * 2)),
        (
            "strong-session-snapshot-isolation",
            ("txn", *[[["w", 0, 1]]] * 2),
            ("txn", *[[["r", 0, None]]] * 2),
        ),
    ],
)
def test_equal_times_keep_a_clients_order_and_add_none(model, update, stale):
    assert outcome(at_once(events(stale, stale, (*update, 1), (*stale, 1))), model, order="time") == "invalid"
    assert outcome(at_once(events(stale, update, (*stale, 1), (*stale, 1))), model, order="time") in {
        "valid",
        "unknown",
    }


def test_a_violation_of_client_order_through_two_keys():
    rows = [(0, "write", "x", 1), (0, "read", "y", None), (1, "write", "y", 1), (1, "read", "x", None)]
    history = [{"process": p, "f": f, "key": k, "value": v, "start": 5, "end": 5} for p, f, k, v in rows]
    for verdict in (check(history, order="time"), check(history, checkers="sequential", order="time")):
        assert (verdict.valid, verdict.failing_keys, len(verdict.figure.boxes)) == (
            "invalid",
            ('"x"', '"y"'),
            4,
        )
    assert (
        "--configurations"
        in check(history, checkers="sequential", order="time", budget=Budget(configurations=2)).cause
    )


@pytest.mark.parametrize("client", [{}, {"client": 0}])
def test_threads_that_share_a_name_or_have_none_get_no_order(client):
    rows = [("write", 1, 1, 5), ("read", None, 2, 5), ("read", None, 5, 6)]
    assert outcome([client | {"f": f, "value": v, "start": a, "end": b} for f, v, a, b in rows]) == "valid"


class Expiring:
    name = "expiring"

    def initial(self):
        return 0

    def step(self, until, operation):
        if operation.f == "put":
            return operation.ret_ns + 25
        return until if bool(operation.result) == (operation.call_ns < until) else NO


@pytest.mark.parametrize("field", ["time_ns", "time"])
@pytest.mark.parametrize(("last", "expected"), [(False, "valid"), (True, "invalid")])
def test_a_model_reads_times(field, last, expected):
    lines = events(*[("put", 1, 1), ("get", None, True), ("get", None, last)] * 2)
    verdict = check([line | {field: 10 * n} for n, line in enumerate(lines)], Expiring())
    assert verdict.valid == expected
    assert "could not be built" not in str(verdict.evidence)


@dataclass(frozen=True)
class Held:
    value: object = ""


class Released:
    """Relies on what the readers of earlier releases did."""

    name = "released"

    def initial(self):
        return Held()

    def step(self, state, operation):
        if operation.f in ("put", "write"):
            return replace(state, value=operation.argument)
        if operation.f == "cas":
            return Held(operation.argument[1]) if operation.argument[0] == state.value else NO
        return state if operation.result == state.value else NO


@pytest.mark.parametrize(
    "history",
    [
        lambda seen: coded((1, "a", ""), (0, "", seen)),
        lambda seen: coded(("Put", "a", ""), ("Get", "", seen)),
        lambda seen: spans(
            {"input": {"op": "put", "value": "a"}}, {"input": {"op": "get"}, "output": {"value": seen}}
        ),
        lambda seen: spans(
            {"f": "set", "value": "a", "result": "ok"}, {"f": "get", "value": seen, "result": "ok"}
        ),
        lambda seen: spans({"f": "cas", "old": "", "new": "a"}, {"f": "get", "value": seen}),
        lambda seen: events(("write", "a", "a"), ("cas", ["c", "b"], False), ("read", None, seen)),
    ],
)
def test_a_model_gets_the_shorthands_that_are_intended(history):
    assert [outcome(history(seen), Released(), fields=SHORTHANDS) for seen in "ab"] == ["valid", "invalid"]


class Flagged(Released):
    def step(self, state, operation):
        return state if bool(operation.result) == (operation.argument[0] == state.value) else NO


@pytest.mark.parametrize(
    "record",
    [
        lambda flag: {"f": "cas", "value": ["", "a"], "swapped": flag},
        lambda flag: {"Input": {"Op": "cas", "Old": "", "New": "a"}, "Output": {"Swapped": flag}},
    ],
)
def test_the_flag_of_a_cas_reaches_the_model(record):
    assert [outcome(spans(record(flag)), Flagged(), fields=SHORTHANDS) for flag in (True, False)] == [
        "valid",
        "invalid",
    ]
    assert outcome(spans(record(False), {"f": "get", "result": ""}), Released(), fields=SHORTHANDS) == "valid"


class Account:
    name = "account"

    def initial(self):
        return 5

    def step(self, balance, operation):
        amount = operation.argument["Amount"]
        return (
            balance - amount * bool(operation.result) if bool(operation.result) == (amount <= balance) else NO
        )


@pytest.mark.parametrize(
    "history",
    [
        lambda flag: spans({"Input": {"Op": 2, "Amount": 3}, "Output": flag}),
        lambda flag: spans({"f": "acquire", "Amount": 3, "result": flag}),
        lambda flag: events(("acquire", {"Amount": 3}, flag)),
        lambda flag: [
            {"process": 0, "type": "invoke", "input": {"Amount": 3}},
            {"process": 0, "type": "ok", "output": flag},
        ],
    ],
)
def test_structured_inputs_reach_the_model(history):
    fields = ["input=Amount"] if "Amount" in history(True)[0] else []
    assert [outcome(history(flag), recorded(Account()), fields=fields) for flag in (True, False)] == [
        "valid",
        "invalid",
    ]


def test_a_history_that_was_read_before_its_model_was_known(tmp_path):
    file = tmp_path / "history.json"
    file.write_text(json.dumps(events(("acquire", {"Amount": 3}, False))))
    assert "give the path of the file with the model" in outcome(read_history(file), Account())
    assert outcome(file, Account()) == "invalid"


def test_the_ported_porcupine_model(cli, tmp_path):
    records = runpy.run_path(str(EXAMPLE))["records"]
    for length, code, shown in (
        (3, 0, "(then: 2 records or 5 records)"),
        (6, 0, "append(3) -> ?"),
        (4, 1, "5 records"),
    ):
        (tmp_path / "h.json").write_text(json.dumps(records(length)))
        done = cli(
            "check", "h.json", "--model", f"{EXAMPLE}:Streams", "--show-order", "--report", cwd=tmp_path
        )
        assert (done.returncode, shown in done.stdout, f"append(1) -> {length}" in done.stdout) == (
            code,
            True,
            True,
        )
        packed = re.search(r"([\w+/=]{200,})", (tmp_path / "h.report.html").read_text())[1]
        assert b'"append(1) -> 1 (then: 1 records)"' in zlib.decompress(base64.b64decode(packed))


def test_a_read_narrows_the_possible_states_despite_a_hint():
    class Coin:
        name = "coin"

        def initial(self):
            return AnyOf([0, 1])

        def effect(self, _operation):
            return Effect.PURE

        def step(self, state, operation):
            return AnyOf([state] if operation.result == state else [])

    assert [outcome(events(("look", None, 1), ("look", None, n)), Coin()) for n in (1, 0)] == [
        "valid",
        "invalid",
    ]


@pytest.mark.parametrize(
    "rows",
    [
        [(1, "a", ""), (2, "", ""), (0, "", "a")],
        [(0, "a", ""), (1, "", "a")],
        [(1, 2, 0), (1, 3, 0), (0, 0, 5)],
    ],
)
def test_codes_of_another_meaning_need_a_mapping(rows):
    assert "--field f=input.op:0=NAME" in outcome(coded(*rows))


def test_mapped_codes():
    history = coded((1, "a", ""), (2, "", ""), (0, "", "a"))
    assert outcome(history, fields=["f=input.op:0=get,1=put,2=delete"]) == "invalid"


ADD = {"f": "add", "value": 1, "result": True}
NIL, WRITE = ("read", None, None), ("txn", [["r", 2, None], ["w", 1, 1]], [["r", 2, None]])
MISS = ("txn", [["r", 1, None]], [["r", 1, None]])
TENTHS = (("add", 0.1, 0.1), ("add", 0.2, 0.2))


@pytest.mark.parametrize(
    ("history", "model", "expected"),
    [
        (spans(ADD, ADD), "set-with-results", "invalid"),
        (spans(ADD, ADD | {"f": "contains"}), "set", "valid"),
        (spans(ADD, ADD | {"f": "remove", "result": False}), None, "invalid"),
        (events(("add", 5, 1), ("add", 5, 1)), "set-with-results", "invalid"),
        (events(("add", 5, 1), ("add", 5, 2)), "set-with-results", "rejected"),
        (events(("acquire", None, "t1")), "lease", "rejected"),
        (
            spans({"f": "put", "value": {"value": 1}}, {"f": "get", "result": {"value": 1}}),
            Released(),
            "valid",
        ),
        (events(WRITE, MISS), None, "invalid"),
        (events(WRITE, MISS), "strict-multi-register", "invalid"),
        (events(("txn", [["w", 1, 1]], [["w", 1, 2]])), None, "rejected"),
        (events(("add", 3, 3), ("read", None, "3")), "counter", "rejected"),
        (events(("add", 3, "4")), "add-and-get", "rejected"),
        (events(("add", 3, 3), ("read", None, "[3]")), "set", "rejected"),
        (events(("add", 3, 3), ("read", None, "[3]")), "set-full", "rejected"),
        (events(("write", 3, 3), ("read", None, {"value": 3})), None, "rejected"),
        (events(("write", 1, 1), ("read", None, FAILS)), None, "unknown"),
        (events(("write", 1, 1), ("look", None, FAILS)), Released(), "unknown"),
        (events(("txn", [["w", 1, 1]], [["w", 1, 1]]), (*MISS[:2], FAILS)), None, "unknown"),
        (events(NIL, ("add", 3, 3), ("read", None, 3)), None, "valid"),
        (events(("add", 3, 3), NIL), "counter", "invalid"),
        (events(("add", 3, 3), ("add", -3, -3), NIL), "counter", "invalid"),
        (events(*TENTHS, ("read", None, 0.3), ("read", None, 0.1 + 0.2)), None, "valid"),
        (events(*TENTHS, ("read", None, 0.3000001)), None, "invalid"),
        (events(*TENTHS, ("final-read", None, 0.3)), "eventual-counter", "valid"),
        (events(*TENTHS, ("final-read", None, 0.2)), "eventual-counter", "invalid"),
        (events(("read", None, [33.3, 33.4, 33.3]), ("read", None, [0.1 + 0.2, 99.7])), "bank", "valid"),
        (events(("read", None, [50, 50]), ("read", None, [50, 49.99])), "bank", "invalid"),
        (events(("read", None, ["50", "50"])), "bank", "rejected"),
        (
            events(("write", 20, 20), ("add", 1, 1), ("cas", [21, 5], [21, 5]), ("read", None, 5)),
            None,
            "valid",
        ),
        (events(("write", 20, 20), ("add", 1, 1), ("read", None, 20)), None, "invalid"),
        (events(("incr", None, 1), ("incr", None, 2)), None, "valid"),
        (events(("incr", None, 1), ("incr", None, 1)), None, "invalid"),
        (events(("txn", *[[1, [["w", 0, 5]]]] * 2), ("txn", *[[2, [["r", 0, None]]]] * 2)), None, "valid"),
        (events(WRITE, MISS), "PL-2+", "valid"),
        (events(WRITE, MISS), "strong-session-PL-2+", "invalid"),
    ],
)
def test_verdict(history, model, expected):
    assert outcome(history, model).partition(":")[0] == expected


def test_an_undefined_isolation_level_names_its_neighbors():
    with pytest.raises(ValueError, match=r"satisfies serializable .* violates consistent-view"):
        check(events(MISS), "update-serializable")


@pytest.mark.parametrize(
    ("rows", "order", "expected"),
    [
        ([("read", None, {"x": 1, "y": 0}), ("read", None, {"x": 0, "y": 1}, 1)], "none", "invalid"),
        ([("read", None, {"x": 1, "y": None}), ("read", None, {"x": 1, "y": 1}, 1)], "realtime", "valid"),
        ([("next", None, 5), ("next", None, 4, 1)], "realtime", "invalid"),
        ([("next", None, 5), ("next", None, 4, 1)], "process", "valid"),
        ([("next", None, 5), ("next", None, 4)], "process", "invalid"),
        ([("next", None, 5), ("next", None, 5, 1)], "none", "invalid"),
        ([("next", None, 5), ("next", None, 5, 1)], "realtime,unique=false", "valid"),
        ([("read", None, 5), ("inc", None, 5, 1)], "realtime", "invalid"),
        ([("read", None, [10, 2]), ("read", None, [11, 1], 1)], "none", "invalid"),
        ([("read", None, [{"sts": 1, "val": 1}, {"sts": 2, "val": 2}])], "realtime", "valid"),
        ([("read", None, [{"sts": 2, "val": 1}, {"sts": 1, "val": 2}])], "realtime", "invalid"),
        ([("read", None, 5)], "realtime", "unknown"),
        ([("read", None, "5")], "realtime", "rejected"),
    ],
)
def test_monotonic(rows, order, expected):
    assert outcome(events(*rows), checkers=f"monotonic:order={order}").partition(":")[0] == expected


def test_repeated_values_under_a_weak_model_and_a_small_budget():
    writes = [("txn", *[[["w", "a", n], ["w", "b", n]]] * 2) for n in (1, 2, 1)]
    history = events(*writes, ("txn", *[[["r", "a", 1], ["r", "b", 2]]] * 2))
    assert [outcome(history, model) for model in ("read-committed", "read-atomic")] == ["valid", "invalid"]
    assert outcome(history, "read-atomic", budget=Budget(configurations=2)) == "unknown"
