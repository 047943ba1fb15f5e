"""Conditions, ranges and transactions have one verdict as events, as records and as CSV."""

import pytest

from splitbrain import HistoryError
from tests.support.layouts import LAYOUTS, verdict_of

pytestmark = [pytest.mark.filterwarnings("ignore:weak pass"), pytest.mark.parametrize("layout", LAYOUTS)]


def op(f, key=None, **fields):
    return {"f": f} | ({} if key is None else {"key": key}) | fields


def put(key, value, **fields):
    return op("put", key, value=value, **fields)


def get(key, result, **fields):
    return op("get", key, result=result, **fields)


ABC = [put("a", 11), put("b", 12), put("c", 13)]
NUMBERS = [put(-1, 11), put(0, 12), put(9, 13), put(10, 14)]
BEGIN, COMMIT = op("begin"), op("commit")
OTHER = {"process": 1}


@pytest.mark.parametrize(
    "condition",
    [
        {"nx": True},
    ],
)
def test_writes_of_absent_keys(layout, condition):
    first, refused = put("k", "a", result="OK", **condition), put("k", "b", result=None, **condition)
    assert verdict_of([first, refused, get("k", "a")], layout, "kv", strict=True)
    assert verdict_of([first, op("delete", "k"), refused], layout).valid == "invalid"
    assert verdict_of([first, refused | {"result": "OK"}, get("k", "b")], layout).valid == "invalid"


@pytest.mark.parametrize(
    ("before", "last", "right", "wrong"),
    [
        ([put("a", 1), op("cas", "a", value=[1, 2], result="OK")], op("cas", "a", value=[2, 3]), "OK", False),
        ([*ABC, op("delete", "a", range_end="c")], op("get", "b"), None, 12),
        ([*ABC, op("delete", "a", range_end="c")], op("get", "c"), 13, None),
        ([put("ab", 1), op("delete", prefix="a")], op("get", "ab"), None, 1),
        ([*NUMBERS, op("delete_range", gt=0, lte=10)], op("scan"), {"-1": 11, "0": 12}, {"0": 12}),
        (NUMBERS, op("scan", gte=0, limit=2), [[0, 12], [9, 13]], [[0, 12], [10, 14]]),
        (NUMBERS, op("scan", lt=0), [-1], [-1, 0]),
        (ABC, op("scan", start_after="a", max_keys=2, is_truncated=False), ["b", "c"], ["b"]),
        (
            ABC,
            op("scan", limit=2),
            {"entries": ["a", "b"], "more": True},
            {"entries": ["a", "b"], "more": False},
        ),
        (ABC, op("scan", prefix="a"), [{"key": "a", "value": 11, "mod_revision": 2}], None),
        (ABC, op("scan", prefix="x"), None, [{"Key": "x", "ETag": "7", "Size": 2}]),
        (ABC, op("scan", value={"start": "x"}), None, ["x"]),
        (
            [*ABC, put("ab", 1), op("range", "b", range_end="c", result=["b"])],
            op("range", "a", range_end=""),
            ["a"],
            [],
        ),
        ([op("txn", value=[["w", "a", 1], ["w", "b", 1]])], op("scan"), ["a", "b"], ["a"]),
        (
            [put("k", 1, txn=1), get("k", 1, txn=2, **OTHER), put("k", 9, txn=3)],
            op("get", "k", txn=2, **OTHER),
            1,
            9,
        ),
        ([put("k", 5), COMMIT], op("get", "k"), 5, None),
        ([op("begin", txn=1), op("commit", txn=1), put("k", 5, txn=2)], op("get", "k", txn=3), 5, None),
        ([BEGIN, put(1, 5), COMMIT], op("select"), [[1, 5]], []),
        ([BEGIN, put("k", 5), op("commit", result="40001")], op("get", "k"), None, 5),
        ([op("BEGIN"), op("INSERT", "k", value=5), op("ROLLBACK")], op("SELECT", "k"), None, 5),
        ([put("k", 5), op("rollback"), put("k", 6), COMMIT], op("get", "k", **OTHER), 6, 5),
        ([BEGIN, put("k", 5), op("commit", result="ROLLBACK")], op("get", "k"), None, 5),
        (
            [BEGIN, put("k", 5), op("commit", end=None), get("k", 5, **OTHER)],
            op("get", "k", **OTHER),
            5,
            None,
        ),
        ([BEGIN, op("get", "j", status="info"), put("k", 5), COMMIT], op("get", "k"), 5, None),
        ([BEGIN, op("update", "k", value=5, rows=0), put("j", 5, rows=1), COMMIT], op("get", "k"), None, 5),
    ],
)
def test_the_last_result_decides(layout, before, last, right, wrong):
    verdicts = [verdict_of([*before, last | {"result": result}], layout).valid for result in (right, wrong)]
    assert verdicts == ["valid", "invalid"]


def test_a_last_page_must_be_complete(layout):
    for is_truncated in (True, False):
        page = op("list_objects", max_keys=2, is_truncated=is_truncated, result=["a", "b"])
        assert bool(verdict_of([*ABC, page], layout)) == is_truncated


def test_an_atomic_scan_sees_all_of_a_range_delete_or_none(layout):
    records = [
        *ABC,
        op("delete_range", gte="a", lt="c", end=90, **OTHER),
        op("scan", result={"b": 12, "c": 13}),
    ]
    assert verdict_of(records, layout, fields=["assume=non-atomic-scans"])
    assert verdict_of(records, layout, fields=["assume=atomic-scans"]).valid == "invalid"


@pytest.mark.parametrize("model", [None, "kv", "etcd-register", "serializable", "causal", "read-committed"])
def test_initial_rows(layout, model):
    for result, valid in ((20, "valid"), (10, "invalid"), (None, "invalid")):
        records = [get("x", 10), put("x", 11), get("z", None), get("y", result)]
        assert verdict_of(records, layout, model, initial={"x": 10, "y": 20}).valid == valid


def test_only_repeatable_read_permits_a_phantom(layout):
    records = [BEGIN, op("scan", result=[]), put("a", 1, **OTHER), op("scan", result={"a": 1}), COMMIT]
    assert verdict_of(records, layout, "repeatable-read")
    assert verdict_of(records, layout, "snapshot-isolation").valid == "invalid"


def test_a_statement_that_is_not_understood_is_refused(layout):
    with pytest.raises(HistoryError, match="savepoint"):
        verdict_of([BEGIN, op("savepoint", "s"), put("k", 1), COMMIT], layout)
    with pytest.raises(HistoryError, match="another ID"):
        verdict_of([op("begin", txn=1), get("k", 7, txn="#REF!"), op("commit", txn=1)], layout)


def test_a_document_in_a_field_of_another_name_is_named(layout):
    with pytest.raises(HistoryError, match="--field argument=body "):
        verdict_of([op("put", "k", body={"a": 1, "b": 2}), op("get", "k", body={"a": 1})], layout)


def test_a_write_may_be_read_before_its_failure_is_reported(layout):
    verdict = verdict_of([put("k", 1), put("k", 2, status="fail", end=90), get("k", 2, **OTHER)], layout)
    assert verdict.anomaly_names == ("read of a failed write",)


@pytest.mark.parametrize("model", ["register", "cas-register", "kv-with-results", "string-kv"])
@pytest.mark.parametrize("second_read", ["a", "b"])
def test_a_model_of_single_operations_does_not_contradict_the_transactions(layout, model, second_read):
    log = [
        put("k", "a", txn=1),
        get("k", "a", txn=2, **OTHER),
        put("k", "b", txn=3),
        get("k", second_read, txn=2, **OTHER),
    ]
    grouped = verdict_of(log, layout, "kv").valid
    alone = verdict_of(log, layout, model, fields=["ignore=txn"]).valid
    assert grouped == ("valid" if second_read == "a" else "invalid")
    assert alone in ("valid", "invalid")
    with pytest.raises(HistoryError, match="--model kv or an isolation level, or --field ignore=txn"):
        verdict_of(log, layout, model)


@pytest.mark.parametrize(
    ("model", "update", "look", "initial", "right", "wrong"),
    [
        ("fifo-queue", "enqueue", "dequeue", [7], (7, 1), 1),
        ("set", "add", "read", [7], ([7, 1], [1]), [1]),
        ("append-list", "append", "read", [7], ([7, 1], [1]), [1, 7]),
        ("counter", "add", "read", 7, (8, 1), 1),
    ],
)
def test_each_object_has_its_own_initial_value(layout, model, update, look, initial, right, wrong):
    def valid(of_a, of_b):
        log = [
            op(update, "a", value=1),
            op(update, "b", value=1),
            op(look, "a", result=of_a),
            op(look, "b", result=of_b),
        ]
        return verdict_of(log, layout, model, initial={"a": initial}).valid

    assert [valid(*right), valid(wrong, right[1]), valid(right[0], right[0])] == [
        "valid",
        "invalid",
        "invalid",
    ]


@pytest.mark.parametrize(
    ("seen", "valid"), [([7, 1], "valid"), ([7], "valid"), ([1], "invalid"), ([], "invalid")]
)
def test_a_list_of_transactions_begins_with_its_initial_elements(layout, seen, valid):
    log = [BEGIN, op("append", "x", value=1), COMMIT, get("x", seen, **OTHER)]
    assert verdict_of(log, layout, "serializable", initial={"x": [7]}).valid == valid


@pytest.mark.parametrize(("seen", "valid"), [(None, "valid"), (12, "invalid")])
def test_a_failed_cas_shows_that_an_atomic_delete_has_happened(layout, seen, valid):
    clear = op("delete", "a", range_end="c", end=100, **OTHER)
    log = [*ABC, clear, op("cas", "a", value=[11, 5], result=False), get("b", seen)]
    assert verdict_of(log, layout, "kv", fields=["assume=atomic-scans"]).valid == valid


@pytest.mark.parametrize(("order", "valid"), [("DESC", "valid"), ("asc", "invalid")])
def test_the_direction_of_a_scan_may_be_a_word(layout, order, valid):
    assert verdict_of([*ABC, op("scan", "", order=order, limit=1, result={"c": 13})], layout).valid == valid


@pytest.mark.parametrize(
    ("seen", "valid"), [({"a": 5, "c": 13}, "valid"), ({"a": 5, "b": 12, "c": 13}, "invalid")]
)
def test_a_batch_may_have_puts(layout, seen, valid):
    batch = op("batch", value=[["put", "a", 5], ["delete", "b"]], end=100, **OTHER)
    assert (
        verdict_of([*ABC, batch, op("scan", "", result=seen)], layout, fields=["assume=atomic-scans"]).valid
        == valid
    )
