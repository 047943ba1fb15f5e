"""Every recorded cell is checked or named, and none that could explain a violation is passed over."""

import re

import pytest

from splitbrain import HistoryError
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.interpret.files import parse_history
from splitbrain.checkers.interpret.statements import with_transactions
from splitbrain.checkers.judge.advice import notes_on_missed_commits
from splitbrain.checkers.judge.targets import Request
from splitbrain.harness.cli import main
from tests.support.layouts import LAYOUTS, text_of, verdict_of

pytestmark = [pytest.mark.filterwarnings("ignore:weak pass"), pytest.mark.parametrize("layout", LAYOUTS)]


def op(f, key=None, value=None, **fields):
    given = {"key": key, "value": value}
    return {"f": f} | {name: cell for name, cell in given.items() if cell is not None} | fields


def txn(*statements, end="commit", process=0, **fields):
    return [record | {"process": process} for record in (op("begin"), *statements, op(end, **fields))]


def select(key, result, **fields):
    return op("select", key, result=result, **fields)


SETUP = txn(op("insert", 1, 10), op("insert", 2, 20))

# -- one spoiled column ---------------------------------------------------------------------------------------------

#: Correct logs in which each column matters.
VALID_LOGS = {
    "counts": [
        *SETUP,
        select(2, 20),
        *txn(op("update", 1, 11, rows=1), op("update", 9, 90, rows=0), op("delete", 2, rows=1), result="ok"),
        *txn(select(1, 11), select(2, None), op("scan", result=[[1, 11]])),
    ],
    "a count of 0": [*txn(op("insert", 1, 10), select(1, 10)), *txn(op("update", 9, 90, rows=0))],
    "a count of 1": [
        *txn(op("put", 1, 10), select(1, 10)),
        *txn(op("update", 1, 11, rows=1), op("update", 1, 12, rows=1), select(1, 12)),
    ],
    "results": [
        *txn(op("insert", 1, 10), select(1, 10), result=0),
        *txn(op("delete", 1, result=1), op("delete", 1, result=0), result=0),
    ],
    "a delete that finds nothing": [
        *txn(op("insert", 1, 10), select(1, 10)),
        *txn(op("delete", 5, result=0)),
    ],
    "a rollback": [
        *txn(op("insert", 1, 10), op("scan", result=[[1, 10]])),
        *txn(select(1, 10), end="rollback"),
    ],
    "single operations": [
        op("put", "k", "a"),
        op("cas", "k", ["a", "b"], result=True),
        op("get", "k", result="b"),
        op("delete", "k", result=1),
        op("delete", "k", result=0),
    ],
}

#: These statements find no row, so they are just as correct with another absent key, or another value.
HARMLESS = {
    "a count of 0": {("update", "key"), ("update", "value")},
    "a delete that finds nothing": {("delete", "key")},
}


def spoiled(cell):
    if isinstance(cell, bool):
        return not cell
    if isinstance(cell, int):
        return 1 - cell if cell in (0, 1) else cell + 1000
    return [spoiled(member) for member in cell] if isinstance(cell, list) else cell and "spoiled"


def output_of(log, layout):
    """Return the lines of a pass; None for any other end."""
    try:
        verdict = verdict_of(log, layout)
    except HistoryError:
        return None
    return verdict.lines() if verdict else None


@pytest.mark.integration
@pytest.mark.parametrize("name", VALID_LOGS)
def test_a_spoiled_column_changes_the_verdict_or_is_named(layout, name):
    log = VALID_LOGS[name]
    assert output_of(log, layout) is not None
    columns = {(record["f"], column) for record in log for column in record if column not in ("f", "process")}
    unnoticed = []
    for f, column in sorted(columns - HARMLESS.get(name, set())):
        changed = [
            record | {column: spoiled(record[column])} if record["f"] == f and column in record else record
            for record in log
        ]
        lines = output_of(changed, layout)
        if lines is not None and not any("ignored" in line and column in line for line in lines):
            try:  # a strict check may name it instead
                verdict_of(changed, layout, strict=True)
            except HistoryError as error:
                if column in str(error) or re.search("count of (0 )?rows", str(error)):
                    continue
            unnoticed.append((f, column))
    assert unnoticed == []


# -- counts of rows, and inserts ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("before", "statement", "column", "right"),
    [
        ([], op("update", 1, 11), "rows", 1),
        ([], op("delete", 1), "rows", 1),
        (txn(op("delete", 1)), op("update", 1, 11), "rows", 0),
        (txn(op("delete", 1)), op("insert", 1, 11), "rows", 1),
        (txn(op("delete", 1, result=1)), op("delete", 1), "result", 0),
        (txn(op("delete", 1, result=True)), op("delete", 2), "result", True),
    ],
)
def test_a_count_says_whether_the_row_was_there(layout, before, statement, column, right):
    logs = [[*SETUP, *before, *txn(statement | {column: count})] for count in (right, spoiled(right))]
    verdicts = [verdict_of(log, layout, fields=["assume=exact-counts"]).valid for log in logs]
    assert verdicts == ["valid", "invalid"]


def test_a_count_of_0_that_fits_the_table_needs_no_declaration(layout):
    statements = txn(op("delete", 1, rows=1), op("delete", 1, rows=0), op("update", 1, 11, rows=0))
    assert verdict_of([*SETUP, *statements, *txn(op("insert", 2, 21, rows=0))], layout, strict=True)


def answers_to(log, layout, **options):
    """Return the verdict under each assumption that the question about this log offers."""
    with pytest.raises(HistoryError) as error:
        verdict_of(log, layout, **options)
    names = re.findall(r"--assume ([\w-]+)", str(error.value))
    return {name: verdict_of(log, layout, fields=[f"assume={name}"], **options).valid for name in names}


@pytest.mark.parametrize(
    "statements",
    [
        txn(op("update", 1, 11, rows=0)),  # as in optimistic locking
        [op("update", 1, 11, rows=0)],
        txn(op("delete_range", gte=1, lt=5, rows=0)),
        txn(op("update", 1, 10, rows=0)),  # MySQL counts only the rows that change
        txn(op("delete", 2), op("insert", 2, 21, rows=0)),
    ],
)
def test_a_condition_that_the_log_omits_may_explain_a_count_of_0(layout, statements):
    log = [*SETUP, *statements, *txn(select(1, 10))]
    assert answers_to(log, layout) == {"exact-counts": "invalid", "hidden-conditions": "valid"}


@pytest.mark.parametrize("cells", [{"rows": 0}, {"result": False}, {"result": 0}])
def test_a_delete_that_misses_its_row_is_asked_about(layout, cells):
    found = {name: spoiled(cell) for name, cell in cells.items()}
    log = [*SETUP, *txn(op("delete", 2, **found), op("delete", 1, **cells)), *txn(select(1, 10))]
    assert answers_to(log, layout, strict=True) == {"exact-counts": "invalid", "hidden-conditions": "valid"}


def test_a_delete_outside_a_transaction_that_misses_its_row_is_asked_about(layout):
    log = [*SETUP, op("delete", 1, result=False), select(1, 10)]
    assert answers_to(log, layout) == {"exact-counts": "invalid", "hidden-conditions": "valid"}


@pytest.mark.parametrize("f", ["delete", "delete_range"])
def test_the_count_of_a_range_is_named_and_leaves_the_other_counts_checked(layout, f):
    log = [*SETUP, *txn(op(f, gte=1, lt=5, rows=2)), select(1, None)]
    assert answers_to(log, layout, strict=True) == {"irrelevant-results": "valid"}
    verdict = verdict_of([*log, op("update", 1, 11, rows=1)], layout, fields=["assume=exact-counts"])
    assert verdict.valid == "invalid"


def test_no_condition_explains_a_count_of_1(layout):
    log = [*SETUP, *txn(op("delete", 1)), *txn(op("update", 1, 11, rows=1))]
    assert verdict_of(log, layout, fields=["assume=hidden-conditions"]).valid == "invalid"
    with pytest.raises(HistoryError, match="--field f=f:update=upsert"):
        verdict_of(log, layout)
    assert verdict_of(log, layout, fields=["f=f:update=upsert"]).valid == "valid"


def test_a_row_that_the_log_never_inserts_may_be_older_or_made_by_its_update(layout):
    log = [*SETUP, *txn(op("update", 3, 30, rows=1)), *txn(select(3, 30))]
    with pytest.raises(HistoryError, match=r"--field f=f:update=upsert .* with --initial"):
        verdict_of(log, layout, strict=True)
    assert verdict_of(log, layout, fields=["f=f:update=upsert"], strict=True).valid == "valid"


@pytest.mark.parametrize(
    "log",
    [
        txn(op("update", 1, 11, rows=1)),
        [*SETUP, *txn(op("delete", 1)), *txn(op("update", 1, 11, rows=1))],
        [*txn(op("update", 1, 11, rows=1)), *txn(op("update", 1, 12, rows=0))],  # a condition has failed
    ],
)
def test_an_update_may_create_its_row(layout, log):
    log = [*log, select(1, 11)]
    assert answers_to(log, layout, initial={})["exact-counts"] == "invalid"


@pytest.mark.parametrize("missed", [txn(op("update", 9, 90, rows=0)), txn(op("update", 1, 10, rows=0))])
def test_an_update_that_leaves_a_missing_row_alone_shows_that_updates_create_none(layout, missed):
    log = [*SETUP, *txn(op("delete", 1)), *missed, *txn(op("update", 1, 11, rows=1))]
    assert verdict_of(log, layout).valid == "invalid"


@pytest.mark.parametrize("model", [None, "read-committed"])
@pytest.mark.parametrize("insert", [txn(op("insert", 1, 11)), [op("insert", 1, 11)]])
def test_an_insert_of_an_existing_row_has_both_answers(layout, insert, model):
    answers = answers_to([*SETUP, *insert], layout, model=model, strict=True)
    assert answers == {"unique-inserts": "invalid", "replacing-inserts": "valid"}
    after_delete = [*SETUP, *txn(op("delete", 1)), *insert]
    assert verdict_of(after_delete, layout, model, fields=["assume=unique-inserts"], strict=True)


@pytest.mark.parametrize("position", range(3))
def test_the_counts_of_queries_must_agree_with_their_results(layout, position):
    queries = [select(1, 10, rows=1), select(3, None, rows=0), op("scan", result=[[1, 10], [2, 20]], rows=2)]
    assert verdict_of([*SETUP, *txn(*queries, rows=-1)], layout, strict=True)
    queries[position]["rows"] = spoiled(queries[position]["rows"])
    with pytest.raises(HistoryError, match='"rows"'):
        verdict_of([*SETUP, *txn(*queries, rows=-1)], layout, strict=True)


@pytest.mark.parametrize(
    "log",
    [
        txn(op("update", 1, 11, rows=1)),  # the row is older than the log
        [*SETUP, op("begin", value="read committed"), op("commit")],
    ],
)
def test_only_a_strict_check_asks_about_what_may_be_correct(layout, log):
    assert verdict_of(log, layout)
    with pytest.raises(HistoryError, match="--strict rejects"):
        verdict_of(log, layout, strict=True)


def test_an_insert_is_no_doubt_after_a_delete_or_as_an_upsert(layout):
    assert verdict_of([*SETUP, *txn(op("delete", 1), op("insert", 1, 11))], layout, strict=True)
    assert verdict_of([*SETUP, *txn(op("insert", 1, 11))], layout, fields=["f=f:insert=upsert"], strict=True)


@pytest.mark.parametrize(
    "between",
    [
        txn(op("delete_range", gte=10, lt=20)),
        txn(op("delete_range", gte=1, lt=5), end="rollback"),
    ],
)
def test_only_a_delete_of_its_key_makes_room_for_an_insert(layout, between):
    log = [*SETUP, *between, *txn(op("insert", 1, 11))]
    answers = answers_to(log, layout, model="read-committed", strict=True)
    assert answers == {"unique-inserts": "invalid", "replacing-inserts": "valid"}
    covered = [*SETUP, *txn(op("delete_range", gte=1, lt=5)), *txn(op("insert", 1, 11))]
    assert verdict_of(covered, layout, "read-committed", fields=["assume=unique-inserts"], strict=True)


@pytest.mark.parametrize(
    "log",
    [
        [*SETUP, *txn(op("insert", 1, 11)), *txn(op("delete", 1))],
        [*txn(op("delete", 1)), *SETUP, *txn(op("insert", 1, 11))],
        [*txn(op("upsert", 1, 10)), *txn(op("insert", 1, 11))],
    ],
)
def test_in_real_time_a_delete_must_lie_between_two_inserts(layout, log):
    fields = ["assume=unique-inserts"]
    assert verdict_of(log, layout, "strong-read-committed", fields=fields).valid == "invalid"
    assert "already had a row" in str(verdict_of(log, layout, "read-committed", fields=fields).notes)
    with pytest.raises(HistoryError, match="already had a row"):
        verdict_of(log, layout, "strong-session-read-committed", fields=fields, strict=True)


@pytest.mark.parametrize(
    ("declaration", "statement"),
    [("exact-counts", op("delete", 1, rows=0)), ("unique-inserts", op("insert", 1, 11))],
)
def test_a_declaration_on_rows_needs_no_verb_of_sql(layout, declaration, statement):
    log = [op("write", 1, 10), op("read", 1, result=10), statement]
    verdict = verdict_of(log, layout, "strict-serializable", fields=[f"assume={declaration}"])
    assert verdict.valid == "invalid"


@pytest.mark.parametrize("statement", [op("update", 3, 30, rows=1), op("delete", 3, rows=1)])
def test_a_row_whose_value_is_null_can_be_counted(layout, statement):
    log = [*SETUP, *txn(op("insert", 3)), *txn(statement, select(1, 10))]
    assert verdict_of(log, layout)
    with pytest.raises(HistoryError, match="in place of a null"):
        verdict_of([*log, *txn(op("delete", 3)), *txn(statement)], layout, strict=True)
    assert verdict_of([*SETUP, *txn(statement, select(1, 10))], layout, initial={"3": None})


def test_an_update_without_a_count_may_have_found_no_row(layout):
    log = [*SETUP, *txn(op("update", 3, 30), select(3, None), select(1, 10))]
    assert verdict_of(log, layout, "read-committed", initial={}, strict=True)
    for present in (txn(op("insert", 3, 29)), txn(op("delete", 3), op("insert", 3, 29))):
        assert verdict_of([*present, *log], layout, "read-committed").valid == "invalid"


def test_a_row_may_be_inserted_after_an_update_has_missed_it(layout):
    begin, update, query, commit = txn(op("update", 3, 30), select(3, 29), process=1)
    log = [begin, update, *txn(op("insert", 3, 29)), query, commit]
    assert "which has no count of rows" in str(verdict_of(log, layout, "read-committed").notes)
    with pytest.raises(HistoryError, match="which has no count of rows"):
        verdict_of(log, layout, "read-committed", strict=True)


@pytest.mark.parametrize("statement", [op("insert", 3, 31), op("delete", 3, rows=0)])
def test_an_update_without_a_count_does_not_show_that_its_row_exists(layout, statement):
    log = [*SETUP, *txn(op("update", 3, 30)), *txn(statement, select(1, 10))]
    verdict = verdict_of(log, layout, fields=["assume=exact-counts", "assume=unique-inserts"])
    assert verdict.valid == "valid"
    assert "the check ignored" in str(verdict.notes)


def test_verbs_of_sql_need_no_begin(layout):
    logs = [[op("insert", 1, 10), op("update", 1, 11), select(1, result)] for result in (11, 10)]
    assert [verdict_of(log, layout).valid for log in logs] == ["valid", "invalid"]


# -- the reads of transactions --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("seen", "anomalies"),
    [
        (10, []),
        (12, []),
        (None, []),
        (30, []),
        (11, ["dirty-read"]),
        (13, ["dirty-read"]),
        (9, ["unexpected-element"]),
    ],
)
@pytest.mark.parametrize("is_scan", [False, True])
def test_a_transaction_that_rolls_back_reads_only_committed_or_own_values(layout, seen, anomalies, is_scan):
    read = op("scan", result={"1": seen}) if is_scan else select(1, seen)
    log = [
        *SETUP,
        *txn(op("update", 1, 11), op("update", 1, 12), select(1, 12)),
        *txn(op("update", 1, 13), end="rollback"),
        *txn(op("update", 1, 30), read, end="rollback"),
    ]
    assert list(verdict_of(log, layout).anomalies) == anomalies
    assert bool(verdict_of(log, layout, "read-uncommitted")) == (seen != 9)


def test_a_checker_that_allows_aborted_reads_allows_them_before_a_rollback_too(layout):
    log = [
        *SETUP,
        select(2, 20),
        *txn(op("update", 1, 13), end="rollback"),
        *txn(select(1, 13), end="rollback"),
    ]
    assert not verdict_of(log, layout, checkers=[CheckerCall("rw-register", {"allow": "G0"})])
    assert verdict_of(log, layout, checkers=[CheckerCall("rw-register", {"allow": "G1a"})])


@pytest.mark.parametrize("level", ["read-uncommitted", "read-committed", "repeatable-read"])
def test_no_level_of_sql_misses_an_own_write(layout, level):
    assert verdict_of([*SETUP, *txn(op("update", 1, 11), select(1, 11))], layout, level)
    assert verdict_of([*SETUP, *txn(op("update", 1, 11), select(1, 10))], layout, level).valid == "invalid"
    assert (
        verdict_of([*SETUP, *txn(op("insert", 3, 5), op("scan", gte=3, result=[]))], layout, level).valid
        == "invalid"
    )
    whole = [op("txn", value=[["w", 1, 10]]), op("txn", value=[["w", 1, 11], ["r", 1, 10]])]
    assert verdict_of(whole, layout, level)  # as in Elle


@pytest.mark.parametrize(
    "older",
    [
        txn(select(7, 70), end="rollback"),
        txn(op("delete", 7, result=1), op("delete", 8, result=0)),
        txn(op("update", 7, 71, rows=1), op("delete", 7, rows=1)),
        txn(op("delete", 7, result=1), op("insert", 7, 71)),
        txn(op("update", 7, 71, rows=1), op("write", 7, 72)),
        txn(op("scan", gte=7, result=[[7, 70]]), end="rollback"),
        [*txn(select(7, 70), end="rollback"), *txn(op("write", 7, 70), end="rollback")],
        [*txn(op("write", 7, 70), end="rollback"), *txn(select(7, 70), end="rollback")],
        [*txn(select(7, 70), end="rollback"), *txn(op("write", 7, 70), op("write", 7, 71))],
    ],
)
def test_a_row_that_is_older_than_the_log_is_no_violation(layout, older):
    log = [*SETUP, *txn(select(1, 10)), *older]
    assert verdict_of(log, layout).valid == "valid"
    with pytest.raises(HistoryError, match="with --initial"):
        verdict_of(log, layout, strict=True)
    assert verdict_of(log, layout, initial={}, fields=["assume=exact-counts"]).valid == "invalid"


@pytest.mark.parametrize(
    ("value", "query"),
    [
        ({"a": 1}, op("mget", keys=[3, 4], result=[{"a": 1}, None])),
        (3, op("mget", keys=[3, 4], result=[3, None])),
        (30, op("scan", gte=3, result=[3])),
    ],
)
@pytest.mark.parametrize(("end", "anomalies"), [("commit", []), ("rollback", ["dirty-read"])])
def test_a_dirty_read_is_found_in_each_form_of_result(layout, value, query, end, anomalies):
    log = [*SETUP, select(1, 10), *txn(op("insert", 3, value), end=end), *txn(query, end="rollback")]
    assert list(verdict_of(log, layout, "read-committed", initial={}).anomalies) == anomalies


def test_a_log_that_stops_before_its_commits_says_so(layout):
    assert "still open where the log stops" in verdict_of([*SETUP, op("begin"), select(1, 10)], layout).cause


# -- questions in place of blame ------------------------------------------------------------------------------------


def write_skew(first, second):
    one = txn(select(2, 20), op("update", 1, 11), process=1, **first)
    other = txn(select(1, 10), op("update", 2, 21), process=2, **second)
    return [*SETUP, *(record for pair in zip(one, other, strict=True) for record in pair)]


def stale_read_among_many():
    """Four clients take turns. The last read is stale, and belongs to the last client."""
    log = []
    for value in range(12):
        log += [op("write", "k", value), op("read", "k", result=value), op("read", "k", result=value)]
    log[-1]["result"] = 0
    return [record | {"process": n % 4} for n, record in enumerate(log)]


LABELS = {
    "of each client": lambda n: "abcd"[n % 4],
    "of one client": lambda n: "us" if n % 4 == 3 else "eu",
    "of a pool of threads": lambda n: "abcde"[n * n % 7 % 5],
    "of two threads": lambda n: "ab"[n // 5 % 2],
}


def test_previous_values_may_equal_the_new_ones(layout):
    log = [op("put", "k", 1, result=previous) for previous in (None, 1, 1)]
    assert verdict_of([*log, op("get", "k", result=1)], layout, "kv-with-results").valid == "valid"


@pytest.mark.parametrize(
    ("log", "message"),
    [
        ([*SETUP, *txn(op("insert", 1, 70, clash="do nothing")), select(1, 10)], '"clash"'),
        ([r | {"q": "a b"} for r in SETUP] + [select(None, [[2, 20]], q="where v > 15")], '"q"'),
        ([*SETUP, *txn(select(1, [[10]]), select(3, []))], "another form"),
    ],
)
def test_a_correct_log_is_not_blamed(layout, log, message):
    with pytest.raises(HistoryError, match=message):
        verdict_of(log, layout)


@pytest.mark.parametrize("results", [(1, 0), (True, False), ("OK", None)])
def test_each_kind_of_conditional_write_has_its_own_results(layout, results):
    log = [op("setnx", "k", value, result=result) for value, result in zip("ab", results, strict=True)]
    log.append(op("put", "k", "c", if_match="a"))
    verdicts = [verdict_of([*log, op("get", "k", result=seen)], layout).valid for seen in "ca"]
    assert verdicts == ["valid", "invalid"]


@pytest.mark.parametrize(
    ("log", "options", "note"),
    [
        (write_skew({}, {}), ["--model", "repeatable-read"], "what PostgreSQL means"),
        ([op("put", "k", 1250), op("get", "k", result="1,250")], [], "a number differs from its text"),
        ([*SETUP, *txn(op("select", 1), op("select", 2))], [], "no read has a result"),
    ],
)
def test_a_likely_cause_is_named(layout, log, options, note, tmp_path, capsys):
    (path := tmp_path / "history").write_text(text_of(log, layout))
    assert main(["check", str(path), *options]) == 1
    assert note in capsys.readouterr().out


def test_a_pass_needs_no_time_for_its_notes(layout):
    history = parse_history(text_of([*SETUP, *txn(select(1, 10))], layout).encode())
    grouped = with_transactions(history)
    verdict = verdict_of([*SETUP, *txn(select(1, 10))], layout, "serializable")
    spent = Budget(seconds=1, started_s=-1)
    assert notes_on_missed_commits(grouped, verdict, Request(None, (), spent, "auto", "all", "none")) == []
