"""A false or zero that Go's ``omitempty`` leaves out gives neither a false alarm nor a false pass."""

import io
import random
from collections import Counter

import pytest

from splitbrain import HistoryError, check
from splitbrain.checkers.interpret import scanning
from tests.support.history_files import as_csv, as_json_lines, outcome_of


@pytest.fixture(autouse=True, params=["fast", "general"])
def reader(request, monkeypatch):
    if request.param == "general":
        monkeypatch.setattr(scanning, "scan", lambda *_: None)


def step(f, argument=None, **output):
    return {"f": f, "key": "x"} | ({} if argument is None else {"value": argument}), output


def records(steps, group):
    return [
        {"process": 0, "start": 2 * n + 1, "end": 2 * n + 2}
        | request
        | ({group: output} if group else output)
        for n, (request, output) in enumerate(steps)
    ]


def events(steps):
    return [
        {"process": 0} | request | fields
        for request, output in steps
        for fields in ({"type": "invoke"}, {"type": "ok"} | output)
    ]


LAYOUTS = {
    "flat": lambda steps: records(steps, None),
    "table": lambda steps: io.StringIO(as_csv(records(steps, None))),
    "output": lambda steps: io.StringIO(as_json_lines(records(steps, "output"))),
    "response": lambda steps: records(steps, "response"),
    "events": events,
}
every_layout = pytest.mark.parametrize("layout", LAYOUTS.values(), ids=LAYOUTS)
nested = LAYOUTS["output"]


def swaps(flag, expected, seen):
    first = [step("put", "a"), step("cas", ["a", "b"], **{flag: True})]
    return [*first, step("cas", [expected, "c"]), step("get", value=seen)]


@every_layout
@pytest.mark.parametrize("flag", ["swapped", "ok", "success", "Succeeded"])
def test_a_cas_without_its_flag_was_refused(layout, flag):
    assert outcome_of(layout(swaps(flag, "a", "b"))) == "valid"
    assert outcome_of(layout(swaps(flag, "b", "c"))) == "invalid"


def test_a_flag_of_another_name_needs_its_role():
    for expected, seen, verdict in (("a", "b", "valid"), ("b", "c", "invalid")):
        steps = swaps("won", expected, seen)
        with pytest.raises(HistoryError, match=r"outcome=output\.won"):
            check(nested(steps))
        for words in ("", ":false=mismatch,*=ok", ":null=mismatch"):
            assert outcome_of(nested(steps), fields=[f"outcome=output.won{words}"]) == verdict


@every_layout
@pytest.mark.parametrize("flag", [{"ok": True}, {"success": True}], ids=str)
def test_a_write_without_its_flag_did_not_succeed(layout, flag):
    puts = [step("put", "a", **flag), step("put", "b")]
    assert outcome_of(layout([*puts, step("get", value="a", **flag)])) == "valid"
    assert outcome_of(layout([*puts, step("get", value="b", **flag)])) == "rejected", "it may have timed out"


FOUND = [step("put", 1), step("get", value=1, found=True)]


@every_layout
@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([step("get"), *FOUND], "valid"),
        ([*FOUND, step("get")], "invalid"),
        ([step("get", value=0), *FOUND], "valid"),
        ([*FOUND, step("put", 0), step("get", value=0)], "invalid"),
        ([*FOUND, step("put"), step("get", found=True)], "valid"),
        ([*FOUND, step("put"), step("get")], "invalid"),
        ([step("get", found=True), *FOUND, step("put")], "invalid"),
        ([*FOUND, step("delete", found=True), step("delete")], "valid"),
        ([*FOUND, step("delete", found=True), *FOUND, step("delete")], "invalid"),
        ([step("contains", 1), step("add", 1), step("contains", 1, found=True)], "valid"),
        ([step("add", 1), step("contains", 1, found=True), step("contains", 1)], "invalid"),
    ],
)
def test_a_lookup_without_its_flag_found_nothing(layout, steps, expected):
    assert outcome_of(layout(steps)) == expected


@pytest.mark.parametrize("flag", [{}, {"ok": True}], ids=str)
def test_a_flag_that_no_cas_has_needs_an_option(flag):
    steps = [step("put", "a", **flag), step("cas", ["z", "b"]), step("get", value="a", **flag)]
    option = f"outcome=output.{'ok' if flag else 'swapped'}:null="
    with pytest.raises(HistoryError, match=f"but valid with --field {option}mismatch"):
        check(nested(steps))
    assert outcome_of(nested(steps), fields=[f"{option}mismatch"]) == "valid"
    assert outcome_of(nested(steps), fields=[f"{option}ok"]) == "invalid"


@pytest.mark.parametrize("flag", [{}, {"found": True}], ids=str)
def test_a_zero_that_only_reads_omit_needs_an_option(flag):
    steps = [step("put", 1), step("put", 0), step("get", **flag)]
    with pytest.raises(HistoryError, match="but valid with --assume zero-is-absent"):
        check(nested(steps))
    assert outcome_of(nested(steps), fields=["assume=zero-is-absent"]) == "valid"
    assert outcome_of(nested([*steps, step("get", value=1, **flag)])) == "invalid"


@every_layout
def test_a_flag_that_only_reads_have_says_nothing_about_writes(layout):
    steps = [step("get"), step("put", 1), step("put", 2)]
    verdicts = [outcome_of(layout([*steps, step("get", value=seen, ok=True)])) for seen in (2, 1)]
    assert verdicts == ["valid", "invalid"]


@pytest.mark.parametrize("name", ["old_value", "cmp"])
def test_a_cas_without_a_pair_names_the_option(name):
    rows = records([step("put", "a"), step("cas", "b", **{name: "a"}), step("get", value="b")], None)
    with pytest.raises(HistoryError, match="--field old="):
        check(rows)
    assert check(rows, fields=[f"old={name}"]).valid == "valid"


#: A "response" with fields of unknown names is taken whole, as the result.
FIELD_LAYOUTS = {name: layout for name, layout in LAYOUTS.items() if name != "response"}
field_layouts = pytest.mark.parametrize("layout", FIELD_LAYOUTS.values(), ids=FIELD_LAYOUTS)


@field_layouts
@pytest.mark.parametrize("flag", ["found", "ok"])
@pytest.mark.parametrize("result", ["payload", "value"])
@pytest.mark.parametrize("seen", [1, 2], ids=["stale", "current"])
def test_values_in_a_field_of_another_name_are_not_omitted_zeros(layout, flag, result, seen):
    puts = [({"f": "put", "key": "x", "payload": value}, {}) for value in (1, 2)]
    with pytest.raises(HistoryError, match="payload"):
        check(layout([step("get"), *puts, step("get", **{result: seen, flag: True})]))


@field_layouts
@pytest.mark.parametrize("result", ["value", "observed"])
def test_a_zero_is_restored_in_results_of_any_name(layout, result):
    steps = [step("get"), step("put", 1), step("get", ok=True, **{result: 1})]
    assert outcome_of(layout([*steps, step("put"), step("get", ok=True)])) == "valid"
    assert outcome_of(layout([*steps, step("get", ok=True), step("put")])) != "valid"


@field_layouts
@pytest.mark.parametrize("result", ["value", "observed"])
@pytest.mark.parametrize("value", [3, 0, None])
def test_a_read_that_is_not_ok_may_have_missed_its_key(layout, result, value):
    steps = [step("put", 1), step("cas", [1, 2], ok=True), step("get", ok=True, **{result: 2})]
    steps += [step("put", value), step("get", ok=True, **{result: value})]
    with pytest.raises(HistoryError, match="invalid with --field found="):
        check(layout([*steps, step("get", ok=False)]))


@every_layout
def test_a_zero_that_only_the_pair_of_a_cas_keeps(layout):
    steps = [step("put", 1), step("put"), step("cas", [0, 2], ok=True), step("cas", [2, 0], ok=True)]
    with pytest.raises(HistoryError, match="but valid with --assume zero-is-absent"):
        check(layout(steps))
    assert outcome_of(layout([*steps, step("get", found=True)])) == "valid"
    assert outcome_of(layout([*steps, step("get", found=True), step("get")])) == "invalid"


@every_layout
@pytest.mark.parametrize("flag", [{"found": True}, {"ok": True}], ids=str)
@pytest.mark.parametrize(("written", "result"), [(None, {"value": 0}), (0, {})], ids=["writes", "reads"])
def test_a_zero_that_only_one_side_omits_needs_an_option(layout, flag, written, result):
    steps = [
        step("put", 1),
        step("get", value=1, **flag),
        step("put", written),
        step("get", **result, **flag),
    ]
    with pytest.raises(HistoryError, match="but valid with --assume zero-is-absent"):
        check(layout(steps))
    assert outcome_of(layout(steps), fields=["ignore=zeros"]) == "valid"
    assert outcome_of(layout([*steps, step("get", value=1, **flag)])) == "invalid"


@every_layout
def test_a_cas_that_expects_nothing_does_not_hide_a_lost_zero(layout):
    swap = step("cas", [None, 2], swapped=True)
    assert outcome_of(layout([*FOUND, step("put"), step("get", found=True), swap])) == "valid"
    assert outcome_of(layout([*FOUND, step("put"), step("get"), swap])) == "rejected"
    creation = [swap, *FOUND, step("put"), step("get", found=True)]
    assert outcome_of(layout(creation), fields=["ignore=zeros"]) == "valid"


def test_null_and_zero_differ_in_the_standard_format():
    assert outcome_of(events([step("put", 1), step("put"), step("get", value=0)])) == "invalid"


def generated_steps(rng):
    """Return sequential steps as a random recorder writes them, and their verdict."""
    flag = rng.choice(["found", "ok"])
    argument, result = rng.choice(["value"] * 4 + ["payload"]), rng.choice(["value", "value", "payload"])
    has_pairs, omissions = rng.random() < 0.5, [rng.random() < 0.5 for _ in ("request", "output")]
    # The first steps show how the recorder writes an absent key and a zero.
    planned = [("get", None), ("put", 0), ("get", None)]
    planned += [(rng.choice(["get", "put", "cas"]), rng.randrange(4)) for _ in range(rng.randrange(10))]
    steps, state, verdict = [], None, "valid"
    for f, value in planned:
        request, output = {}, {}
        if f == "get":
            seen = state if value is None or rng.random() < 0.6 else rng.choice([None, value])
            verdict = verdict if seen == state else "invalid"
            output = {result: seen, flag: seen is not None}
        elif f == "put":
            request, state = {argument: value}, value
        else:
            request = {argument: [state, value]} if has_pairs else {"old": state, "new": value}
            output, state = {"ok" if flag == "ok" else "swapped": True}, value
        request, output = (
            {name: field for name, field in fields.items() if field or not omits}
            for fields, omits in zip((request, output), omissions, strict=True)
        )
        steps.append(({"f": f, "key": "x"} | request, output))
    return steps, verdict


@field_layouts
@pytest.mark.integration
@pytest.mark.parametrize("count", [60, pytest.param(400, marks=pytest.mark.long)])
def test_no_omission_reverses_a_verdict(layout, count):
    outcomes = Counter()
    for seed in range(count):
        steps, verdict = generated_steps(random.Random(seed))
        try:
            outcome = check(layout(steps)).valid
        except HistoryError:
            continue
        assert outcome == verdict, (seed, steps)
        outcomes[outcome] += 1
    assert min(outcomes["valid"], outcomes["invalid"]) >= count / 10, outcomes
