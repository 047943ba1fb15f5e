"""Following the advice of `check` never changes what a history means."""

import json
import re
import shlex

import pytest

import splitbrain
from splitbrain import Inconsistent
from splitbrain.checkers.history import AmbiguousHistoryError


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
    assert "setnx" in names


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
def test_any_other_condition_withholds_the_verdict(tmp_path, update):
    path = saved(tmp_path, [put("a"), get("a"), update, get(update.get("value"))])
    with pytest.raises(AmbiguousHistoryError):
        splitbrain.check(path)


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
        roles = ["--field", "old=if_match"] * any("if_match" in record for record in records)
        refusal = cli("check", path, *roles)
        assert refusal.returncode == 254
        message, _, skeleton = refusal.stderr.replace("\n  | ", "\n").partition("\n\n")
        (option,) = re.findall(r"--(?:field|model) \S+", message.partition("(this reads")[0])
        (tmp_path / "model.py").write_text(skeleton)
        assert option.startswith("--field") == is_plain
        # A skeleton runs, and gives no verdict until it is completed.
        assert cli("check", path, *roles, *shlex.split(option), cwd=tmp_path).returncode == (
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


@pytest.mark.parametrize(("revision", "valid"), [(3, "valid"), (2, "invalid")])
def test_a_pass_names_the_model_that_checks_one_revision_on_two_keys(tmp_path, revision, valid):
    path = saved(tmp_path, [put("a", revision=2), put("b", key="j", revision=revision), get("a")])
    verdict = splitbrain.check(path, strict=True)
    assert verdict.valid == "valid"
    assert any("--model revision-kv" in note for note in verdict.notes) == (valid == "invalid")
    assert splitbrain.check(path, "revision-kv").valid == valid
