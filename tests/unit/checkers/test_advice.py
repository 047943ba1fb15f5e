"""Following the advice of `check` never changes what a history means."""

import json
import re
import shlex

import pytest

import splitbrain
from splitbrain import Inconsistent
from splitbrain.checkers import HistoryError, read_history
from splitbrain.checkers.judge.stream import check_stream


def saved(tmp_path, records, *, as_events=False):
    """Write operations that follow each other, as whole records or as events."""
    rows = []
    for place, record in enumerate(records):
        fields = {"process": place, "key": "k", **record}
        if as_events:
            request = {name: fields[name] for name in fields.keys() - {"result", "ok", "type", "error"}}
            rows += [{**request, "type": "invoke"}, {"type": "ok", **fields, "value": fields.get("result")}]
            rows[-1].pop("result", None)
        else:
            rows.append({**fields, "start": 10 * place + 1, "end": 10 * place + 5})
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return path


def put(value, **fields):
    return {"f": "put", "value": value, **fields}


def get(result):
    return {"f": "get", "result": result}


CREATIONS = [
    {"f": "setnx"},
    {"f": "put_if_absent"},
    {"f": "putIfAbsent"},
    {"f": "put", "nx": True},
    {"f": "put", "if_none_match": "*"},
]
#: How a file says that a condition held, and that it did not.
ANSWERS = [
    ({"result": True}, {"result": False}),
    ({"result": 1}, {"result": 0}),
    ({"ok": True}, {"ok": False}),
    ({}, {"type": "fail"}),
    ({}, {"type": "fail", "error": "already exists"}),
    ({}, {"type": "fail", "error": "PreconditionFailed"}),
]


@pytest.mark.parametrize("as_events", [False, True])
@pytest.mark.parametrize(
    ("creation", "answers"),
    [*((one, ANSWERS[0]) for one in CREATIONS), *((CREATIONS[0], pair) for pair in ANSWERS[1:])],
)
def test_a_write_if_absent_is_a_cas_from_null(tmp_path, creation, answers, as_events):
    def validity(*records):
        return splitbrain.check(saved(tmp_path, records, as_events=as_events)).valid

    applied, refused = answers
    first, second = {**creation, "value": "a"}, {**creation, "value": "b"}
    assert validity(first | applied, second | refused, get("a")) == "valid"
    assert validity(first | applied, second | applied, get("b")) == "invalid"
    assert validity(first | refused, second | applied, get("b")) == "invalid"


@pytest.mark.parametrize("fields", [(), ["old=if_match"]])
@pytest.mark.parametrize(("update", "after"), [(put("c"), "c"), ({"f": "delete"}, None)])
@pytest.mark.parametrize(("expected", "valid"), [("b", "valid"), ("a", "invalid")])
def test_if_match_is_a_cas(tmp_path, fields, update, after, expected, valid):
    path = saved(tmp_path, [put("a"), get("a"), put("b"), update | {"if_match": expected}, get(after)])
    assert splitbrain.check(path, fields=fields).valid == valid


def test_a_conditional_write_that_timed_out_may_have_happened(tmp_path):
    timeout = {"f": "setnx", "value": "b", "type": "info", "error": "timeout"}
    assert splitbrain.check(saved(tmp_path, [timeout, get("b")])).valid == "valid"
    assert splitbrain.check(saved(tmp_path, [put("a"), timeout, get("b")])).valid == "invalid"


def test_user_code_gets_conditional_writes_as_recorded(tmp_path):
    names = set()

    class Names:
        name = "names"

        def initial(self):
            return 0

        def step(self, state, operation):
            names.add(str(operation.f))
            return state

    path = saved(tmp_path, [{"f": "setnx", "value": "a", "result": True}])
    splitbrain.check(path, Names())
    assert "cas" not in names
    assert "setnx" in names & read_history(path).client_fs()


@pytest.mark.parametrize(
    "update",
    [
        put("b", if_match="etag-1"),
        put("b", if_match="a", etag="b"),
        put("b", if_match="*"),
        put("b", if_none_match="a"),
        put("b", xx=True),
        put("b", nx=True, if_match="a"),
        put("b", ConditionExpression="attribute_not_exists(k)"),
        {"f": "delete", "expected": "x"},
        {"f": "delete", "if_generation_match": 0},
    ],
)
def test_any_other_condition_withholds_the_verdict_and_no_mapping_is_proposed(tmp_path, update):
    path = saved(tmp_path, [put("a"), get("a"), update, get(update.get("value"))])
    with pytest.raises(HistoryError, match="--convert") as refusal:
        splitbrain.check(path)
    assert "--field" not in str(refusal.value)


def objects(expected, field="op"):
    return [
        {field: "PutObject", "value": "a", "status": 200},
        {field: "PutObject", "value": "b", "status": 200},
        {field: "GetObject", "value": "b", "status": 200},
        {field: "DeleteObject", "if_match": expected, "status": 204},
        {field: "GetObject", "value": None, "status": 404},
    ]


def stores(result):
    return [{"f": "store", "value": 1}, {"f": "store", "value": 2}, {"f": "load", "result": result}]


def after_put(f, results, **fields):
    return [[put("a"), get("a"), {"f": f, "result": result, **fields}] for result in results]


#: A correct history, its faulty twin, and whether a renaming keeps their meaning.
TWINS = {
    "objects": (objects("b"), objects("a"), True),
    "objects-by-method": (objects("b", "method"), objects("a", "method"), True),
    "objects-with-etags": (objects("etag-b"), objects("etag-a"), False),
    "stores": (stores(2), stores(1), True),
    "listing": (*after_put("ls", (["k"], [])), False),
    "swap": (*after_put("getset", ("a", "x"), value="b"), False),
    "replace": (*after_put("setxx", (True, False), value="b"), False),
    "create": (*after_put("create", (False, True), value="b"), False),
    "exists": (*after_put("head", (True, False)), False),
}


@pytest.mark.parametrize(("correct", "faulty", "is_plain"), TWINS.values(), ids=TWINS)
def test_advice_on_unknown_operations_is_accepted_and_keeps_the_verdict(
    tmp_path, cli, correct, faulty, is_plain
):
    for records, exit_code in (correct, 0), (faulty, 1):
        path = saved(tmp_path, records)
        refusal = cli("check", path)
        assert refusal.returncode == 254
        message, _, skeleton = refusal.stderr.replace("\n  | ", "\n").partition("\n\n")
        (option,) = re.findall(r"--(?:field|model) \S+", message)
        (tmp_path / "model.py").write_text(skeleton)
        assert option.startswith("--field") == is_plain
        # A skeleton runs, and gives no verdict until it is completed.
        assert cli("check", path, *shlex.split(option), cwd=tmp_path).returncode == (
            exit_code if is_plain else 2
        )


class ExpiringLock:
    """The model of docs/own-model.md."""

    name = "expiring-lock"
    by_key = True

    def initial(self):
        return 0

    def step(self, free_ns, operation):
        if operation.f == "release":
            return 0
        if operation.status == "ok" and operation.ret_ns < free_ns:
            return Inconsistent("the lock had not expired")
        return operation.call_ns + operation.argument["ttl"] * 10**9


@pytest.mark.parametrize(("ttl", "valid"), [(3, "valid"), (30, "invalid")])
def test_a_violation_that_expiry_may_explain_needs_a_model(tmp_path, ttl, valid):
    rows = [
        {"client": t, "op": "acquire", "key": "k", "ttl": ttl, "start": t + 0.1, "end": t + 0.2}
        for t in (0, 25)
    ]
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    with pytest.raises(HistoryError, match=r'"ttl".*own-model.md#expiry'):
        splitbrain.check(path)
    assert splitbrain.check(path, ExpiringLock()).valid == valid
    assert splitbrain.check(path, fields=["ignore=ttl"]).valid == "invalid"
    assert splitbrain.check(path, "mutex").valid == "invalid"


@pytest.mark.parametrize("as_events", [False, True])
@pytest.mark.parametrize("name", ["ttl", "ttl_ms", "expires_in", "px"])
def test_a_pass_names_the_expiry_that_it_ignored(tmp_path, name, as_events):
    verdict = splitbrain.check(saved(tmp_path, [put("a", **{name: 5}), get("a")], as_events=as_events))
    assert verdict.valid == "valid"
    assert any(f'"{name}"' in note and "#expiry" in note for note in verdict.notes)


@pytest.mark.parametrize(("revision", "valid"), [(3, "valid"), (2, "invalid")])
def test_a_pass_names_the_model_that_checks_one_revision_on_two_keys(tmp_path, revision, valid):
    path = saved(tmp_path, [put("a", revision=2), put("b", key="j", revision=revision), get("a")])
    verdict = splitbrain.check(path, strict=True)
    assert verdict.valid == "valid"
    assert any("--model revision-kv" in note for note in verdict.notes) == (valid == "invalid")
    assert splitbrain.check(path, "revision-kv").valid == valid


@pytest.mark.parametrize("creation", [*CREATIONS, {"f": "put", "if_match": "c"}])
def test_an_online_check_hands_conditional_writes_to_the_whole_check(tmp_path, cli, creation):
    start = [put("c")] * ("if_match" in creation)
    first, second = ({**creation, "value": value} for value in "ab")
    for records, exit_code in ([first, get("a")], 0), ([first, second, get("b")], 1):
        path = saved(tmp_path, [*start, *records], as_events=True)
        assert cli("check", path, "--online").returncode == exit_code
    with pytest.raises(HistoryError, match=r"without --online$"):
        check_stream(path.read_bytes().splitlines(keepends=True), "a pipe")
