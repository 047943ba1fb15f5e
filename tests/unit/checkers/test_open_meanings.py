"""A pass holds under every meaning that the user has not ruled out. Each broken history has a correct twin."""

from __future__ import annotations

import io
import json
import shlex

import pytest

from splitbrain import Inconsistent, Recorder, check
from splitbrain.checkers import Op
from splitbrain.checkers.history import AmbiguousHistoryError, CheckerCall, HistoryError
from splitbrain.checkers.judge.stream import check_stream
from splitbrain.checkers.models import model_by_name
from splitbrain.harness.run.checks.history.linearizable import check_model

pytestmark = pytest.mark.filterwarnings("ignore::splitbrain.checkers.WeakPassWarning")


def op(f, argument=None, result=None, *, key="x", process=0, **completion):
    both = {"process": process, "f": f, "key": key}
    return [both | {"type": "invoke", "value": argument}, both | {"type": "ok", "value": result} | completion]


def failed(f, argument=None, error=None):
    return op(f, argument, argument, type="fail", error=error)


def events(operations):
    return [event for operation in operations for event in operation]


def as_ops(operations):
    return [Op(index=index, time_ns=index + 1, **event) for index, event in enumerate(events(operations))]


def question(history, model=None, **options):
    with pytest.raises(AmbiguousHistoryError) as asked:
        check(history, model, **options)
    return str(asked.value)


def torn(second):
    invocation, completion = op("scan", None, {"k1": 1, "k2": second}, key="k", process=1)
    before = [op("write", 1, key="k1"), op("write", 2, key="k2")]
    return [*before, [invocation], op("write", 3, key="k1"), op("write", 4, key="k2"), [completion]]


def sums(*results):
    return [op("add", 2, result) for result in results]


def tokens(first, second):
    return [op("acquire", None, first), op("release"), op("acquire", None, second, process=1)]


def swaps(previous):
    return [op("put", 11), op("put", 12, 11), op("put", 13, previous), op("get", None, 13)]


def revised(last):
    return [op("write", 1, revision=5), op("write", 2, revision=last), op("read", None, 2, revision=last)]


STORED = [op("write", 1), op("read", None, 1)]
LOCKED = op("acquire", "alice")
#: The model, a broken history, its correct twin, and the declaration that lets the former pass.
CASES = {
    "new sums": ("counter", sums(2, 4, 4), sums(2, 4, 6), "irrelevant-results"),
    "old sums": ("counter", sums(0, 0), sums(0, 2), "irrelevant-results"),
    "previous values": ("kv", swaps(11), swaps(12), "irrelevant-results"),
    "tokens": ("mutex", tokens(5, 4), tokens(5, 6), "irrelevant-results"),
    "one token twice": ("mutex", tokens(1, 1), tokens(1, 2), "irrelevant-results"),
    "owners": (
        "mutex",
        [LOCKED, op("release", "bob")],
        [LOCKED, op("release", "alice")],
        "irrelevant-arguments",
    ),
    "changes of a set": (
        "set",
        [op("add", 1, True), op("add", 2, False)],
        [op("add", 1, True), op("add", 1, False)],
        "irrelevant-results",
    ),
    "found by a delete": (
        "kv",
        [*STORED, op("delete", None, 0)],
        [*STORED, op("delete", None, 1), op("delete", None, 0)],
        "irrelevant-results",
    ),
    "results beside scans": (
        "kv",
        [*swaps(11), op("scan", None, {"x": 13})],
        [*swaps(12), op("scan", None, {"x": 13})],
        "irrelevant-results",
    ),
    "lengths of a queue": (
        "fifo-queue",
        [op("enqueue", "a", 1), op("enqueue", "b", 1), op("dequeue", None, "a")],
        [op("enqueue", "a", "OK"), op("enqueue", "b", True), op("dequeue", None, "a")],
        "irrelevant-results",
    ),
    "null beside OK": (
        "kv",
        [op("write", 1, "OK"), op("write", 2), op("read", None, 2)],
        [op("write", 1, "OK"), op("write", 2, 2), op("read", None, 2)],
        "irrelevant-results",
    ),
    "nulls": ("cas-register", [*STORED, op("read")], [op("read"), *STORED], "harmless-nulls"),
    "mismatches": (
        "cas-register",
        [*STORED, failed("cas", [1, 2], "mismatch")],
        [*STORED, failed("cas", [3, 2], "mismatch")],
        "harmless-errors",
    ),
    "errors of a cas": (
        "kv",
        [*STORED, failed("cas", [1, 2], "ConditionalCheckFailed")],
        [*STORED, failed("cas", [3, 2], "ConditionalCheckFailed"), failed("cas", [1, 2], "timeout")],
        "harmless-errors",
    ),
    "errors of a read": (
        "kv",
        [*STORED, failed("read", error="KeyError: 'x'")],
        [failed("read", error="KeyError: 'x'"), *STORED, failed("read", error="leader not found")],
        "harmless-errors",
    ),
    "an error that becomes an excused null": (
        "register",
        [*STORED, failed("read", error="no such key")],
        [failed("read", error="no such key"), *STORED],
        "harmless-nulls",
    ),
    "revisions": ("kv", revised(5), revised(6), "irrelevant-revisions"),
    "scans": ("kv", torn(4), torn(2), "non-atomic-scans"),
}
#: A run has its own check of decoding, and its clients name every mismatch.
OUTSIDE_RUNS = {
    "a cas without an error": (
        "kv",
        [*STORED, failed("cas", [1, 2])],
        [*STORED, failed("cas", [3, 2])],
        "harmless-errors",
    ),
    "decoding": (
        "kv",
        [*STORED, failed("read", error="JSONDecodeError: Expecting value")],
        [*STORED, failed("read", error="ConnectionError: reset")],
        "harmless-errors",
    ),
    "programming errors": (
        "kv",
        [*STORED, failed("read", error="TypeError: 'NoneType' object is not subscriptable")],
        [*STORED, failed("write", 2, "TypeError: bad argument")],
        "harmless-errors",
    ),
}


def cases(table):
    return pytest.mark.parametrize(("model", "broken", "correct", "declaration"), table.values(), ids=table)


@pytest.mark.parametrize("form", [events, as_ops])
@cases(CASES | OUTSIDE_RUNS)
def test_naming_a_model_hides_nothing(form, model, broken, correct, declaration):
    assert f"--assume {declaration}" in question(form(broken), model)
    assert check(form(broken), model, fields=[f"assume={declaration}"]).valid == "valid"
    assert check(form(correct), model).valid == "valid"


@cases(CASES)
def test_a_run_is_unknown_and_names_the_declaration(model, broken, correct, declaration):
    found = check_model(as_ops(broken), model_by_name(model))
    assert found.valid == "unknown"
    assert found.details["code"] == "ambiguous-history"
    if "depends on the error" in found.details["cause"]:
        assert "from the adapter's" in found.details["cause"]
        assert "--" not in found.details["cause"]
    else:
        assert f"--field assume={declaration}" in found.details["cause"]
    assert (
        check_model(as_ops(broken), model_by_name(model), fields=[f"assume={declaration}"]).valid == "valid"
    )
    assert check_model(as_ops(correct), model_by_name(model)).valid == "valid"


@cases(CASES | OUTSIDE_RUNS)
def test_the_offered_option_shows_the_violation(cli, tmp_path, model, broken, correct, declaration):
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(event) + "\n" for event in events(broken)))
    _, is_offered, offer = question(path, model).partition(" invalid with ")
    if is_offered and "without its scans" not in offer:
        option = offer.split(" (")[0].split(";")[0].split(". Pass")[0]
        assert cli("check", path, "--model", model, *shlex.split(option)).returncode == 1
    assert cli("check", path, "--model", model).returncode == 254


@cases(CASES | OUTSIDE_RUNS)
def test_a_stream_passes_no_broken_history(model, broken, correct, declaration):
    lines = [json.dumps(event).encode() + b"\n" for event in events(broken)]
    try:
        validity = check_stream(lines, "pipe", model).valid
    except HistoryError:
        validity = "refused"
    assert validity != "valid"


def test_one_message_has_all_questions():
    history = [*swaps(11), op("write", 1, key="y", revision=2), op("write", 2, key="y", revision=1)]
    asked = question(events([*history, failed("read", error="UnicodeDecodeError: bad byte")]), "kv")
    assert "--assume irrelevant-results" in asked
    assert "--assume irrelevant-revisions" in asked
    assert "--assume harmless-errors" in asked


@pytest.mark.parametrize("result", [None, True, "OK", "echo", {"ok": True, "error": None}])
def test_an_acknowledgment_is_no_result(result):
    writes = [op("put", value, value if result == "echo" else result) for value in (1, 2)]
    deletes = [op("delete", None, None if result == "echo" else result)] * 2
    assert check(as_ops([*writes, op("get", None, 2), *deletes]), "kv", strict=True).valid == "valid"


def test_a_checker_hides_no_result_either():
    assert "--model add-and-get" in question(
        events([*sums(2, 4, 4), op("read", None, 6)]), checkers="counter"
    )
    assert (
        check(events([*sums(2, 4, 6), op("read", None, 6)]), checkers=CheckerCall("counter")).valid == "valid"
    )


def test_revisions_of_reads_may_be_those_of_the_store():
    writes = [op("write", 1, revision=5), op("write", 2, key="y", revision=6)]
    assert check(events([*writes, op("read", None, 1, revision=6)]), "kv").valid == "valid"
    assert "revision" in question(events([*writes, op("read", None, 1, revision=4)]), "kv")


def test_a_recorder_fails_on_a_torn_scan(tmp_path):
    recorder = Recorder(tmp_path / "history.jsonl", "kv")

    def write(key, value):
        with recorder.operation("write", key=key, value=value, client="writer"):
            pass

    write("k1", 1)
    with recorder.operation("scan", key="k", client="scanner") as scan:
        write("k1", 3)
        write("k2", 4)
        scan.result = {"k1": 1, "k2": 4}
    with pytest.raises(HistoryError, match="non-atomic-scans"):
        recorder.check()


def table(*rows):
    """A log of statements, each as "session,op,key,value,result,rows_affected", and optionally its times."""
    lines = ["session,op,key,value,result,rows_affected,start,end"]
    for number, row in enumerate(rows):
        lines.append(row if row.count(",") == 7 else f"{row},{10 * number},{10 * number + 5}")
    return io.StringIO("\n".join(lines) + "\n")


@pytest.mark.parametrize(
    ("second", "correct", "stricter", "weaker"),
    [
        ("a,insert,1,20,,1", "a,insert,2,20,,1", "unique-inserts", "replacing-inserts"),
        ("a,update,1,20,,0", "a,update,2,20,,0", "exact-counts", "hidden-conditions"),
        ("a,delete,1,,,0", "a,delete,2,,,0", "exact-counts", "hidden-conditions"),
        ("a,insert,2,20,,0", "a,insert,1,20,,0", "exact-counts", "hidden-conditions"),
    ],
)
def test_counts_of_rows(second, correct, stricter, weaker):
    def outcome(row, *assumed):
        fields = [f"assume={name}" for name in assumed]
        log = table("a,insert,1,10,,1", row, "a,select,9,,,")
        return check(log, "strict-serializable", initial={}, fields=fields).valid

    with pytest.raises(AmbiguousHistoryError, match=f"invalid with --assume {stricter}.*--assume {weaker}"):
        outcome(second)
    assert outcome(second, stricter) == "invalid"
    assert outcome(second, weaker) == "valid"
    assert outcome(correct) == "valid"


def test_an_update_that_finds_a_missing_row():
    log = table("a,update,1,20,,1", "a,select,1,,20,")
    assert "invalid with --assume exact-counts" in question(log, "serializable", initial={})


@pytest.mark.parametrize(
    ("key", "error", "is_asked"),
    [
        (1, "JSONDecodeError: bad", True),
        (1, "no rows found", True),
        (2, "no rows found", False),
        (1, "timeout", False),
    ],
)
def test_a_commit_does_not_hide_the_error_of_a_statement(key, error, is_asked):
    failure = {"op": "select", "key": key, "status": "fail", "error": error}
    statements = [{"op": "insert", "key": 1, "value": 10}, {"op": "begin"}, failure, {"op": "commit"}]
    log = [
        {"session": "a", "status": "ok", "start": 2 * n, "end": 2 * n + 1} | one
        for n, one in enumerate(statements)
    ]
    log.append(
        {"session": "a", "status": "ok", "op": "select", "key": 1, "result": 10, "start": 20, "end": 21}
    )
    if is_asked:
        assert "--assume harmless-errors" in question(log, "strict-serializable")
    else:
        assert check(log, "strict-serializable").valid == "valid"


def increments(read, seen, *, commit_of_a="15,16"):
    """Two transactions lock a row and increment it. The second waits for the lock, and then reads `seen`."""
    return table(
        "a,begin,,,,,0,1",
        "b,begin,,,,,2,3",
        f"a,{read},1,,0,,8,9",
        "a,update,1,1,,,13,14",
        f"a,commit,,,,,{commit_of_a}",
        f"b,{read},1,,{seen},,10,17",
        "b,update,1,2,,,20,21",
        "b,commit,,,,,22,23",
    )


@pytest.mark.parametrize(
    "read", ["select_for_update", "SELECT FOR UPDATE", "get_for_update", "select_for_share"]
)
@pytest.mark.parametrize("initial", [0, {"1": 0}])
@pytest.mark.parametrize("commit", ["15,16", "15,30"])
def test_a_locking_read_sees_the_latest_commit(read, initial, commit):
    stale = check(increments(read, 0, commit_of_a=commit), "read-committed", initial=initial)
    assert stale.valid == "invalid"
    assert "lost-update" in stale.anomalies
    assert check(increments(read, 1, commit_of_a=commit), "read-committed", initial=initial).valid == "valid"
    assert (
        check(increments("select", 0, commit_of_a=commit), "read-committed", initial=initial).valid == "valid"
    )


def test_a_locking_read_without_a_write_is_checked_too():
    def outcome(seen):
        log = table(
            "a,insert,1,10,,",
            "a,update,1,20,,",
            "b,begin,,,,",
            f"b,select_for_update,1,,{seen},",
            "b,commit,,,,",
        )
        return check(log, "read-committed").valid

    assert outcome(10) == "invalid"
    assert outcome(20) == "valid"


def test_the_advice_on_an_unknown_statement_offers_a_locking_read():
    with pytest.raises(HistoryError, match="f=op:grab=select_for_update"):
        check(increments("grab", 0), "read-committed", initial=0)
    mapped = check(increments("grab", 0), "read-committed", initial=0, fields=["f=op:grab=select_for_update"])
    assert mapped.valid == "invalid"


class Items:
    def __init__(self, items=()):
        self.items = items

    def __eq__(self, other):
        return self.items == other.items

    def __hash__(self):
        return hash(self.items)


class Pure:
    name = "pure"

    def initial(self):
        return Items()

    def step(self, state, operation):
        if operation.f == "push":
            return Items((*state.items, operation.argument))
        return state if state.items == operation.result else Inconsistent("other items")


class OnSelf:
    name = "on-self"

    def __init__(self, summary):
        self.items = []
        self.summary = summary

    def initial(self):
        return None

    def step(self, state, operation):
        if operation.f == "push":
            self.items.append(operation.argument)
            return state
        return state if self.summary(self.items) == operation.result else Inconsistent("other items")


def pushes(result):
    first, second = op("push", "a"), op("push", "b", process=1)
    return events([first[:1], second, first[1:], op("all", None, result)])


def test_a_state_may_have_an_ordinary_eq():
    assert check(pushes(["b", "a"]), Pure()).valid == "valid"
    assert check(pushes(["b", "c"]), Pure()).valid == "invalid"


@pytest.mark.parametrize(("summary", "result"), [(tuple, ["b", "a"]), ("+".join, "b+a")])
def test_a_model_that_keeps_its_state_on_itself_decides_nothing(summary, result):
    verdict = check(pushes(result), OnSelf(summary))
    assert verdict.valid == "unknown"
    assert "self.items" in verdict.cause


def test_reads_that_succeed_only_before_the_first_update():
    history = events([op("read"), op("write", 1), failed("read", error="ServerError: 500")])
    assert check(history, "kv").code == "no-success"
    assert (
        check_stream([json.dumps(event).encode() + b"\n" for event in history], "pipe").code == "no-success"
    )
    queries = [op("all", None, []), op("push", "a"), failed("all", error="ServerError: 500")]
    assert check(events(queries), Pure()).code == "no-success"
    assert check(events([op("read"), op("write", 1)]), "kv").valid == "valid"


def transfer(payer, payee, amount=10, **completion):
    value = {"from": payer, "to": payee, "amount": amount}
    return op("transfer", value, value, process=1, **completion)


BALANCES = op("read", None, {"0": 50, "1": 50})


@pytest.mark.parametrize(
    ("operations", "code"),
    [
        ([BALANCES, transfer(0, 1), BALANCES], "nothing-to-check"),
        ([BALANCES, transfer(0, 1), transfer(1, 0, 3, type="info"), BALANCES], "nothing-to-check"),
        ([BALANCES, transfer(0, 1), BALANCES, transfer(1, 0), BALANCES], "nothing-to-check"),
        ([BALANCES, transfer(0, 1), transfer(1, 0), BALANCES], ""),
        ([BALANCES, transfer(0, 1), transfer(1, 0, type="info"), BALANCES], ""),
        ([BALANCES, transfer(0, 1, type="fail"), BALANCES], ""),
        ([transfer(0, 1), BALANCES, BALANCES, transfer(0, 1)], ""),
        ([BALANCES, BALANCES[:1], transfer(0, 1), BALANCES[1:]], ""),
    ],
)
def test_a_bank_whose_reads_never_change(operations, code):
    verdict = check(events(operations), checkers="bank")
    assert verdict.code == code
    assert verdict.valid == ("unknown" if code else "valid")


def test_the_refusal_of_a_log_shows_its_records():
    with pytest.raises(HistoryError, match="a poll that returns") as refused:
        check(events([op("send", "m1", "m1"), op("poll", None, "m1")]))
    shown = [json.JSONDecoder().raw_decode(text)[0] for text in str(refused.value).split("as in ")[1:]]
    records = [record | {"process": 0, "start": 2 * n, "end": 2 * n + 1} for n, record in enumerate(shown)]
    assert len(records) == 2
    assert check(records).valid == "valid"


def test_a_question_about_the_columns_of_a_log_shows_its_records_too(cli, tmp_path):
    rows = ["client,op,topic,offset,value,start,end", "a,send,orders,1,m1,1,2", "a,send,orders,2,m2,3,4"]
    (tmp_path / "log.csv").write_text("\n".join([*rows, "b,poll,orders,1,m1,5,6", ""]))
    result = cli("check", tmp_path / "log.csv")
    assert result.returncode == 254
    assert '{"f": "poll", "result"' in result.stderr


def test_an_empty_run_is_called_empty(cli, tmp_path):
    (tmp_path / "history.edn").write_text("")
    (tmp_path / "jepsen.log").write_text(
        "2022-01-02 03:04:05,006{GMT}\tINFO\t[runner] jepsen.core: Running test\n"
    )
    (tmp_path / "results.edn").write_text("{:valid? true}\n")
    result = cli("check", tmp_path)
    assert result.returncode == 254
    assert "is empty" in result.stderr
