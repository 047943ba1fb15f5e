"""The reader gives a field its role by an option or by its name. Otherwise it asks, once, and an answer settles it."""

import io
import json
import random
import re
import shlex
from collections import Counter
from decimal import Decimal

import pytest

from splitbrain import HistoryError, Inconsistent, Op, check
from splitbrain.checkers.history import AmbiguousHistoryError
from splitbrain.checkers.history import events as columns
from splitbrain.checkers.interpret import in_memory, scanning
from tests.support.history_files import as_csv, as_json_lines

pytestmark = pytest.mark.filterwarnings("ignore::splitbrain.checkers.WeakPassWarning")


@pytest.fixture(params=["scanned", "parsed"])
def _both_readers(request, monkeypatch):
    if request.param == "parsed":
        monkeypatch.setattr(scanning, "scan", lambda *_: None)


def op(f, value=None, **fields):
    return {"op": f, "key": "x"} | ({} if value is None else {"value": value}) | fields


def in_turn(*operations):
    return [{"client": 0, "start": 2 * n + 1, "end": 2 * n + 2} | one for n, one in enumerate(operations)]


def validity(history, *arguments, **options):
    return check(history, *arguments, **options).valid


def options_of(answer):
    """Turn the options of a message into the arguments of `check`."""
    words = shlex.split(answer)
    pairs = list(zip(words[::2], words[1::2], strict=True))
    fields = [text if flag == "--field" else f"assume={text}" for flag, text in pairs if flag != "--order"]
    return {"fields": fields, "order": dict(pairs).get("--order", "auto")}


PUT, GET = op("put", 1), op("get", result=1)
#: By name: a history, and for each answer that its question offers, the verdict.
QUESTIONS = {
    "a code of refusal": (
        [op("put", 1, errno=0), op("put", 2, errno=7), op("get", result=2)],
        {"--field 'outcome=errno:0=ok,*=fail'": "invalid", "--field ignore=errno": "valid"},
    ),
    "a space of keys": (
        [op("put", 1, tenant="a"), op("get", result=None, tenant="b")],
        {"--field key=tenant": "valid", "--field ignore=tenant": "invalid"},
    ),
    "returned beside end": (
        [op("add", 1, returned=1), op("add", 1, returned=1), op("read", returned=1)],
        {"--field result=returned": "invalid"},
    ),
    "a document": (
        [op("put", {"n": 1}), op("put", {"n": 2}), op("get", doc={"n": 1})],
        {"--field result=doc": "invalid"},
    ),
    "a violated constraint": (
        [PUT, op("put", 2, error="UniqueViolation"), op("get", result=2)],
        {"--field mismatch=UniqueViolation": "invalid", "--assume harmless-errors": "valid"},
    ),
    "an unknown status": (
        [PUT, op("put", 2, status="meh"), op("get", result=2)],
        {"--field outcome=status:meh=info": "valid"},
    ),
    "a false flag": (
        [op("put", 1, ok=True), op("put", 2, ok=False), op("get", result=2, ok=True)],
        {"--field outcome=ok:false=fail": "invalid", "--field outcome=ok:false=info": "valid"},
    ),
    "an omitted flag": (
        [op("put", 1, ok=True), op("put", 2), op("get", result=2, ok=True)],
        {"--field outcome=ok:false=fail": "invalid", "--field outcome=ok:false=info": "valid"},
    ),
    "a read that is not ok": (
        [op("put", 1, ok=True), op("get", result=1, ok=True), op("get", ok=False)],
        {"--field outcome=ok:false=fail": "valid"},
    ),
    "the error of a read": (
        [PUT, GET, op("get", error="E17")],
        {"--field absent=E17": "invalid", "--assume harmless-errors": "valid"},
    ),
    "the error of a cas": (
        [PUT, GET, op("cas", [1, 2], error="E17")],
        {"--field mismatch=E17": "invalid", "--assume harmless-errors": "valid"},
    ),
    "a word as the result of a lock": (
        [op("acquire", result="OK"), op("acquire", result="LockTimeout", client=1)],
        {"--field 'outcome=result:locktimeout=fail,*=ok'": "valid"},
    ),
    "a number as the result of a put": (
        [op("put", 1, result=0), op("put", 2, result=-1), GET],
        {"--field 'outcome=result:_1=fail,*=ok'": "valid", "--assume irrelevant-results": "invalid"},
    ),
    "a write without a value": (
        [PUT, op("put"), op("get", result=0)],
        {"--assume zero-is-absent": "valid"},
    ),
    "a read without its zero": (
        [PUT, GET, op("put", 0), op("get", output={})],
        {"--assume zero-is-absent": "valid"},
    ),
    "the lone value of an increment": (
        [op("incr", 1), op("incr", 2), op("read", 3)],
        {"--field argument=value": "valid", "--field result=value": "invalid"},
    ),
    "an end that may be inclusive": (
        [op("put", 1, key="a"), op("put", 2, key="b"), op("scan", key="a", end_key="b", result={"a": 1})],
        {"--field scan_end=end_key": "valid", "--field scan_last=end_key": "invalid"},
    ),
    "a delete with an end": (
        [op("put", 1, key="b"), op("delete", key="a", to="c"), op("get", key="b", result=None)],
        {"--field scan_end=to": "valid"},
    ),
    "a reverse scan": (
        [
            op("put", 1, key="a"),
            op("put", 2, key="b"),
            op("scan", key=None, start_key="b", reverse=True, result=["b"]),
        ],
        {"--assume descending-bounds": "invalid", "--field scan_start=start_key": "valid"},
    ),
    "an expiry": ([op("put", 1, ttl=5), op("get", result=None)], {"--field ignore=ttl": "invalid"}),
    "an ETag": ([PUT, op("put", 2, if_match="9f"), op("get", result=2)], {"--field old=if_match": "invalid"}),
    "increments that return their amount": (
        [op("incr", 1, result=1), op("incr", 1, result=1)],
        {"--assume irrelevant-results": "valid"},
    ),
}


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize(("operations", "verdicts"), QUESTIONS.values(), ids=QUESTIONS)
def test_a_question_offers_the_options_that_answer_it(operations, verdicts):
    with pytest.raises(AmbiguousHistoryError) as question:
        check(in_turn(*operations))
    for answer, verdict in verdicts.items():
        assert answer in str(question.value)
        assert validity(in_turn(*operations), **options_of(answer)) == verdict


SWAP = op("cas", [1, 2], swapped=True)
#: By name: the operations before the last, and a correct and a wrong last one.
ORDINARY = {
    "annotations": ([op("put", 1, host="a", trace_id="t", latency_ms=3, thread=7)], GET, op("get", result=2)),
    "a status": ([op("put", 1, status=200), op("put", 2, status="rejected")], GET, op("get", result=2)),
    "a timeout": ([PUT, op("put", 2, ok=False, error="timeout")], op("get", result=2), op("get", result=3)),
    "an absent key": ([PUT, op("delete")], op("get", error="key not found"), GET),
    "an omitted swapped": ([PUT, SWAP], op("cas", [1, 3]), op("cas", [2, 3])),
    "an ok that only a cas has": ([PUT, op("cas", [1, 2], ok=True)], op("cas", [1, 3]), op("cas", [2, 3])),
    "an omitted found": ([op("get"), PUT], op("get", 1, found=True), op("get", 2, found=True)),
    "a delete that finds its key": ([PUT], op("delete", found=True), op("delete", found=False)),
    "setnx": ([op("setnx", "a", result=1)], op("setnx", "b", result=0), op("setnx", "b", result=1)),
    "the nil of SET NX": (
        [op("put", "a", nx=True, result=True), op("delete")],
        op("put", "b", nx=True, result=True),
        op("put", "b", nx=True, result=None),
    ),
    "a key that exists": ([op("setnx", "a")], op("setnx", "b", error="already exists"), op("setnx", "b")),
    "a range of negative keys": (
        [op("put", 5, key=-1), op("delete", key=-2, range_end=0)],
        op("get", key=-1, result=None),
        op("get", key=-1, result=5),
    ),
    "a written word": (
        [op("put", "done"), op("put", "failed")],
        op("get", result="failed"),
        op("get", result="done"),
    ),
}


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize("write", [as_json_lines, as_csv])
@pytest.mark.parametrize(("before", "right", "wrong"), ORDINARY.values(), ids=ORDINARY)
def test_usual_names_need_no_answer(write, before, right, wrong):
    assert (
        validity(io.StringIO(write(in_turn(*before, right))), "kv-with-results" if "found" in wrong else None)
        == "valid"
    )
    assert validity(io.StringIO(write(in_turn(*before, wrong)))) == "invalid"


@pytest.mark.usefixtures("_both_readers")
def test_all_questions_come_in_one_message():
    log = in_turn(op("put", 1, pod="a", lane=1), op("put", pod="b", lane=2), op("get", error="E17"))
    with pytest.raises(AmbiguousHistoryError, match="leaves 3 things open") as question:
        check(log)
    assert "--field ignore=pod,lane" in str(question.value)
    assert validity(log, fields=["ignore=pod,lane", "assume=zero-is-absent", "absent=E17"]) == "valid"


@pytest.mark.parametrize(("seen", "verdict"), [(1, "valid"), (2, "invalid")])
def test_the_rows_of_a_scan_in_its_output_are_offered_as_its_result(seen, verdict):
    log = in_turn(op("put", 1, key="k1", pod="a"), op("scan", key="k", output={"k1": seen}, pod="b"))
    with pytest.raises(AmbiguousHistoryError, match="--field result=output if") as question:
        check(log)
    assert "scan_end" not in str(question.value)
    assert validity(log, fields=["ignore=pod", "result=output"]) == verdict


def test_a_timestamp_beside_a_duration_may_be_either_end():
    log = [
        {"client": 0, "op": "put", "value": 1, "timestamp_ms": 10, "duration_ms": 5},
        {"client": 1, "op": "get", "value": None, "timestamp_ms": 20, "duration_ms": 19},
    ]
    with pytest.raises(
        AmbiguousHistoryError, match="--field call=timestamp_ms or --field return=timestamp_ms"
    ):
        check(log)
    assert validity(log, fields=["call=timestamp_ms"]) == "invalid"
    assert validity(log, fields=["return=timestamp_ms"]) == "valid"


@pytest.mark.usefixtures("_both_readers")
def test_times_that_contradict_the_lines_or_order_nothing():
    rows = [
        (1, "invoke", "read", None),
        (1, "ok", "read", 7),
        (0, "invoke", "write", 7),
        (0, "ok", "write", 7),
    ]

    def events(*times):
        return [
            dict(zip(("time", "process", "type", "f", "value"), (time, *row), strict=True))
            for time, row in zip(times, rows, strict=True)
        ]

    with pytest.raises(AmbiguousHistoryError, match="contradict the order of the lines"):
        check(events(30, 40, 10, 20))
    assert validity(events(30, 40, 10, 20), order="time") == "valid"
    assert validity(events(30, 40, 10, 20), order="lines") == "invalid"
    with pytest.raises(AmbiguousHistoryError, match="all times are equal"):
        check(events(5, 5, 5, 5))


def table(*rows, end="\n"):
    return io.StringIO("\n".join(["start,end,client,op,key,value", *rows]) + end)


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize(
    ("first", "second"), [("1.1", "1.10"), ("0e12", "0e34"), ("7", "007"), ("1000", "1e3"), ("0", "-0")]
)
def test_cells_that_differ_and_are_the_same_number(first, second):
    values = (f"1,2,0,put,x,{first}", f"3,4,0,put,x,{second}", f"5,6,0,get,x,{first}")
    keys = (f"1,2,0,put,{first},a", f"3,4,0,put,{second},b", f"5,6,0,get,{first},b")
    for rows in (values, keys):
        with pytest.raises(AmbiguousHistoryError, match=r"--assume distinct-texts .* --assume equal-numbers"):
            check(table(*rows))
        assert validity(table(*rows), fields=["assume=distinct-texts"]) == "invalid"
        assert validity(table(*rows), fields=["assume=equal-numbers"]) == "valid"


@pytest.mark.usefixtures("_both_readers")
@pytest.mark.parametrize(
    ("written", "read"), [("1", "1.0"), ("true", "TRUE"), ("1.50", "1.50"), ("9e99", "9e99")]
)
def test_cells_that_are_equal_without_a_question(written, read):
    assert validity(table(f"1,2,0,put,x,{written}", f"3,4,0,get,x,{read}")) == "valid"


@pytest.mark.usefixtures("_both_readers")
def test_times_that_a_spreadsheet_has_rounded():
    with pytest.raises(HistoryError, match="a spreadsheet has dropped"):
        check(table("1.77236E+12,1.77236E+12,0,put,x,1", "1.77236E+12,1.77237E+12,1,get,x,1"))


@pytest.mark.usefixtures("_both_readers")
def test_a_violation_that_a_cut_could_explain():
    rows = ["1,2,0,put,x,1", "3,4,0,put,x,12", "5,6,0,get,x,1"]
    with pytest.raises(AmbiguousHistoryError, match="may be cut"):
        check(table(*rows, end=""))
    assert validity(table(*rows)) == "invalid"
    assert validity(table(rows[0], "3,4,0,put,x,2", rows[2], end="")) == "invalid"
    log = "0\t:invoke\t:write\t12\n0\t:ok\t:write\t12\n0\t:invoke\t:read\tnil\n0\t:ok\t:read\t1"
    with pytest.raises(AmbiguousHistoryError, match="may be cut"):
        check(io.StringIO(log))


class Cell:
    name = "cell"

    def initial(self):
        return 0

    def step(self, state, operation):
        if operation.f == "put":
            return operation.argument
        return state if operation.result == state else Inconsistent(f"it holds {state}")


def test_a_model_that_declares_nothing_is_asked_about_shorthands():
    log = in_turn(op("Put", 1), op("Get", result=1))
    with pytest.raises(AmbiguousHistoryError, match=r"--assume intended-shorthands .* as_recorded = True"):
        check(log, Cell())
    assert validity(log, Cell(), fields=["assume=intended-shorthands"]) == "valid"
    assert validity(in_turn(PUT, GET), Cell()) == "valid"


#: Names that the reader does not know, and those that it does.
NAMES = re.findall(
    r"\w+",
    "errno code rc reason tenant table space cl level mode via x returned ret state version from to old id limit order "
    "ttl rows txn session found status ok error result response type kind expected prefix",
)


def drawn_log(rng, meaning, name):
    """Return a log with one more column, its truth, and the option that says what the column is."""
    is_faulty = rng.random() < 0.5
    state, rows = {}, []
    labels = rng.choice([(0, 7), ("a", "b"), ("eu", "us")])
    for number in range(101, 101 + rng.choice((12, 40))):
        row = {"client": rng.randrange(3), "op": rng.choice(["get", "put"]), "key": rng.choice("pq")}
        label = labels[0] if number == 101 else labels[1] if number == 102 else rng.choice(labels)
        if number <= 102:
            row["op"] = "put"
        key = (label if meaning == "scope" else None, row["key"])
        if meaning != "refusal" or row["op"] == "put":
            row[name] = label
        if row["op"] == "put":
            row["value"] = number
            if meaning != "refusal" or label == labels[0]:
                state[key] = number
        else:
            row["value"] = state.get(key)
        rows.append(row | {"start": 10 * number, "end": 10 * number + 5})
    if is_faulty:  # a read of the refused write, or else a lost write
        read = rows[1] if meaning == "refusal" else rows[0] | {"value": None}
        rows.append(read | {"op": "get", "start": 10_000, "end": 10_001})
        if meaning == "refusal":
            del rows[-1][name]
    answers = {
        "label": f"ignore={name}",
        "scope": f"key={name}",
        "refusal": f"outcome={name}:{labels[0]}=ok,*=fail",
    }
    return rows, "invalid" if is_faulty else "valid", answers[meaning]


def as_events(rows):
    events = []
    for row in rows:
        request = {name: value for name, value in row.items() if name not in ("start", "end")}
        events.append(request | {"event": "invoke"} | ({"value": None} if row["op"] == "get" else {}))
        events.append(request | {"event": "ok"})
    return as_json_lines(events)


@pytest.mark.integration
@pytest.mark.parametrize("count", [400, pytest.param(10_000, marks=pytest.mark.long)])
def test_any_column_gives_the_right_verdict_or_a_question_that_one_option_answers(count):
    """A usual name is taken to have its usual meaning, so `error`, for example, is drawn only as a refusal."""
    outcomes = Counter()
    for seed in range(count):
        rng = random.Random(f"columns {seed}")
        meaning, name = rng.choice(["label", "scope", "refusal"]), rng.choice(NAMES)
        if name in ("id", "session", "error", "txn", "type", "found", "order", "rows"):
            name = f"{name}_{rng.choice(['a', 'of_call'])}"
        rows, truth, answer = drawn_log(rng, meaning, name)
        text = rng.choice([as_json_lines, as_csv, as_events])(rows)
        try:
            outcome = validity(io.StringIO(text), "kv")
        except HistoryError:
            outcome = "question"
        assert outcome in (truth, "question"), (seed, meaning, text)
        assert validity(io.StringIO(text), "kv", fields=[answer]) == truth, (seed, answer, text)
        outcomes[outcome, truth] += 1
    assert min(outcomes["question", "valid"], outcomes["question", "invalid"]) > count / 4, outcomes


VALUES = [
    0,
    1,
    True,
    False,
    1.0,
    2.5,
    "1",
    "é",
    "",
    None,
    1 << 61,
    1 << 64,
    (1 << 64) + 1,
    [1, 2],
    [1, True],
    {"a": 1},
]
ODD_VALUES = [float("nan"), float("inf"), b"1", Decimal(1), (1, 2), frozenset([1]), {1: 2}, "\ud800"]


def outcome_of(history):
    try:
        return json.dumps(check(history, "etcd-register").valid)
    except (HistoryError, TypeError) as error:
        return type(error).__name__


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["dicts", "ops"])
def test_the_fast_way_from_memory_changes_no_value(kind, monkeypatch):
    """Each pair of values is written and read, once by way of columns or msgspec, and once without."""
    pairs = [(written, read) for written in VALUES + ODD_VALUES for read in VALUES + ODD_VALUES]

    def outcomes():
        for written, read in pairs:
            values = [("invoke", "write", 9), ("ok", "write", 9)] * 8
            values += [
                ("invoke", "write", written),
                ("ok", "write", written),
                ("invoke", "read", None),
                ("ok", "read", read),
            ]
            if kind == "ops":
                yield outcome_of(
                    [Op(n, n + 1, 0, type_, f, "x", value) for n, (type_, f, value) in enumerate(values)]
                )
            else:
                yield outcome_of(
                    [{"process": 0, "type": type_, "f": f, "value": value} for type_, f, value in values]
                )

    monkeypatch.setattr(columns, "PART_FROM", 1)
    fast = list(outcomes())
    monkeypatch.setattr(in_memory, "is_json", lambda _value, _depth: False)
    monkeypatch.setattr(in_memory, "in_columns", lambda lines: lines)
    assert [pair for pair, one, other in zip(pairs, fast, outcomes(), strict=True) if one != other] == []
    assert {'"valid"', '"invalid"'} <= set(fast)


def jepsen_events(times):
    steps = [
        (0, "invoke", "write", 1),
        (1, "invoke", "read", None),
        (0, "ok", "write", 1),
        (1, "ok", "read", 1),
    ]
    return [
        {"index": index, "time": time, "process": process, "type": kind, "f": f, "value": value}
        for index, (time, (process, kind, f, value)) in enumerate(zip(times, steps, strict=True))
    ]


def test_jepsens_export_as_json_is_read_without_a_question():
    events = jepsen_events([11, 10, 20, 30])
    events[2]["exception"] = {"cause": "slow"}
    assert check(io.StringIO(json.dumps(events))).valid == "valid"


@pytest.mark.parametrize(("times", "is_asked"), [([11, 10, 20, 30], False), ([25, 10, 30, 20], True)])
def test_a_jepsen_log_whose_times_go_back_is_checked_in_both_orders(times, is_asked):
    lines = [
        "{{:time {time}, :process {process}, :type :{type}, :f :{f}, :value {value}}}\n".format(**event)
        for event in jepsen_events(times)
    ]
    file = io.StringIO("".join(lines).replace("None", "nil"))
    if is_asked:
        with pytest.raises(AmbiguousHistoryError, match="invalid with --order time"):
            check(file)
    else:
        assert check(file).valid == "valid"


@pytest.mark.parametrize(
    ("column", "cell"),
    [("amount", 5), ("mode", "NX"), ("lock_mode", "shared"), ("ttl_ms", 50), ("permits", 2)],
)
def test_a_parameter_is_asked_about_although_it_is_the_same_on_every_line(column, cell):
    table = f"client,op,key,{column},start,end\na,lock,L,{cell},1,2\nb,lock,L,{cell},3,4\n"
    with pytest.raises(AmbiguousHistoryError, match=f'the field "{column}"'):
        check(io.StringIO(table))


def test_the_option_for_a_column_of_words_declares_no_outcome_that_the_user_has_not_seen():
    table = (
        "client,cmd,key,value,code,start,end\na,put,k,1,OK,1,2\na,get,k,1,OK,3,4\na,get,k,,NOT_FOUND,5,6\n"
    )
    with pytest.raises(AmbiguousHistoryError, match=r"(?m)add: --field outcome=code$"):
        check(io.StringIO(table))
    assert check(io.StringIO(table), fields=["outcome=code"]).valid == "invalid"


@pytest.mark.parametrize(
    ("taken", "as_queue", "as_register"), [("ab", "valid", "invalid"), ("bb", "invalid", "valid")]
)
def test_put_and_get_without_a_key_may_be_those_of_a_queue(taken, as_queue, as_register):
    steps = [{"op": "put", "value": one} for one in "ab"] + [{"op": "get", "value": one} for one in taken]
    with pytest.raises(AmbiguousHistoryError, match="--model fifo-queue"):
        check(in_turn(*steps))
    assert validity(in_turn(*steps), "fifo-queue") == as_queue
    assert validity(in_turn(*steps), "string-kv") == as_register


@pytest.mark.usefixtures("_both_readers")
def test_an_index_that_is_too_large_gets_a_message():
    with pytest.raises(HistoryError, match="give an integer of at most 18 digits"):
        check([event | {"index": event["index"] << 70} for event in jepsen_events([1, 2, 3, 4])])


@pytest.mark.parametrize("meaning", ["fail", "info"])
def test_a_missing_outcome_of_a_commit_says_nothing_about_statements(meaning):
    def transaction(statement, **outcome):
        return [{"op": "BEGIN"}, statement, {"op": "COMMIT", **outcome}]

    steps = [*transaction(op("write", 1), outcome="ok"), *transaction(op("read", result=7), outcome="ok")]
    steps += transaction(op("write", 2))
    with pytest.raises(AmbiguousHistoryError, match=f"outcome=outcome:null={meaning}"):
        check(in_turn(*steps), "serializable")
    assert validity(in_turn(*steps), "serializable", fields=[f"outcome=outcome:null={meaning}"]) == "invalid"
