"""Correct logs that look odd are not blamed, and their faulty twins still are."""

import pytest

from splitbrain import HistoryError, check
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.interpret.files import parse_history
from tests.support.layouts import LAYOUTS, text_of, verdict_of

pytestmark = pytest.mark.filterwarnings("ignore:weak pass")
layouts = pytest.mark.parametrize("layout", LAYOUTS)


# -- the choice of a checker ----------------------------------------------------------------------------------------


@layouts
@pytest.mark.parametrize(
    "log",
    [
        [{"f": "offer", "value": 1}, {"f": "poll", "result": 1}, {"f": "is_empty", "result": True}],
        [{"f": "insert", "key": 1, "value": 5}, {"f": "insert", "key": 1, "value": 6}],
        [{"f": "transfer", "value": 5}, {"f": "balance", "result": 5}],
    ],
)
def test_one_name_selects_no_checker(layout, log):
    with pytest.raises(HistoryError, match=r"(?s)no model fits.*class Model"):
        verdict_of(log, layout)


@layouts
def test_the_inserts_of_jepsens_test_select_g2(layout):
    log = [{"f": "insert", "key": 1, "value": pair} for pair in ([None, 1], [2, None])]
    assert verdict_of(log, layout).checker == "g2"


def test_the_inserts_of_jepsens_test_may_hold_their_keys():
    events = [
        f"{{:process 0 :type :{kind} :f :insert :value [7 {pair}]}}\n"
        for pair in ("[nil 1]", "[2 nil]")
        for kind in ("invoke", "ok")
    ]
    verdict = check(parse_history("".join(events).encode()))
    assert (verdict.checker, verdict.valid) == ("g2", "invalid")


# -- results that are objects ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("layout", ["records", "array"])
@pytest.mark.parametrize("field", ["doc", "output"])
def test_a_document_that_a_read_returns_is_no_null(layout, field):
    document = {"n": 1, "by": "x"}
    log = [{"f": "write", "key": "a", "value": document}, {"f": "read", "key": "a", field: document}]
    with pytest.raises(HistoryError, match=rf"--field result={field}\b"):
        verdict_of(log, layout, "kv")
    assert verdict_of(log, layout, "kv", fields=[f"result={field}"], strict=True)


@pytest.mark.parametrize("options", [{}, {"total": 0}])
def test_balances_in_an_object_do_not_add_up_to_0(options):
    log = [{"f": "read", "balances": {"a": 9, "b": 11}}, {"f": "read", "balances": {"a": 9, "b": 10}}]
    with pytest.raises(HistoryError, match="--field result=balances"):
        verdict_of(log, "records", checkers=[CheckerCall("bank", options)])


def test_polls_in_an_object_are_not_passed_over():
    log = [{"f": "send", "key": "k", "value": 5, "output": [1, 5]}, {"f": "poll", "output": {"k": [[1, 6]]}}]
    with pytest.raises(HistoryError, match=r"--field result=output\b"):
        verdict_of(log, "records")


def test_a_skipped_poll_needs_to_know_the_consumer():
    rows = ["op,key,value,result,start,end", 'send,k,5,"[1, 5]",1,2']
    rows += [f'poll,,,"{{""k"": [[1, 5]]}}",{start},{start + 1}' for start in (3, 5)]
    with pytest.raises(HistoryError, match="needs the process"):
        check(parse_history("\n".join(rows).encode()))


# -- the end of a file ----------------------------------------------------------------------------------------------

#: The write ends last, so it is logged after the read that saw it.
LATE_WRITE = [
    {"process": 1, "f": "write", "value": 1, "start": 10, "end": 20},
    {"process": 2, "f": "read", "value": 12, "start": 32, "end": 38},
    {"process": 1, "f": "write", "start": 30, "end": 40, "value": 12},
]


@pytest.mark.parametrize("layout", [*LAYOUTS, "tsv", "events-csv", "edn"])
def test_a_file_needs_no_final_newline(layout):
    text = text_of(LATE_WRITE, layout)
    clean = check(parse_history(text.encode()))
    assert clean.valid == "valid"
    assert check(parse_history(text.rstrip("\r\n").encode())).lines() == clean.lines()


def cut(records, layout):
    return parse_history(text_of(records, layout).encode()[:-12])


@pytest.mark.parametrize("layout", ["records", "csv"])
def test_the_missing_operation_of_a_cut_file_may_explain_a_read(layout):
    assert check(cut(LATE_WRITE, layout)).code == "truncated-history"


@pytest.mark.parametrize("layout", ["records", "csv"])
def test_a_violation_stands_if_every_client_went_on_before_the_cut(layout):
    steps = [("write", 1), ("write", 2), ("read", 1), ("read", 2), ("read", 2), ("read", 2), ("read", 2)]
    log = [{"process": n % 2, "f": f, "value": value} for n, (f, value) in enumerate(steps)]
    verdict = check(cut(log, layout))
    assert verdict.valid == "invalid"
    assert "only if every client appears before the cut" in str(verdict.notes)


def test_a_cut_file_with_one_log_after_another_blames_nothing():
    logs = [
        (0, "read", 7),
        (0, "read", 7),
        (0, "read", 7),
        (1, "read", None),
        (1, "read", 7),
        (2, "write", 7),
    ]
    starts = (20, 40, 60, 1, 50, 10)
    records = [
        {"process": process, "f": f, "value": value, "start": start, "end": start + 5}
        for (process, f, value), start in zip(logs, starts, strict=True)
    ]
    assert check(cut(records, "records")).code == "truncated-history"


# -- explanations and notes -----------------------------------------------------------------------------------------


@layouts
@pytest.mark.parametrize(("first", "model"), [(0, "get-and-add"), (1, "add-and-get")])
def test_the_convention_that_holds_longer_gives_the_counterexample(layout, first, model):
    log = [{"f": "add", "value": 1, "result": first + count} for count in (0, 1, 2, 3, 3)]
    verdict = verdict_of(log, layout)
    assert verdict.valid == "invalid"
    assert verdict.model == model


def test_a_refused_lock_is_no_error():
    log = [{"process": process, "f": "acquire", "result": process == 0} for process in (0, 1)]
    assert "error" not in str(verdict_of(log, "records").notes)
