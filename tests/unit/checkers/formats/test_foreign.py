"""Histories of Jepsen, Knossos and Porcupine: EDN, logs of every age, and values that carry their key."""

import json

import pytest

from splitbrain.checkers import HistoryError, check_linearizable, parse_history
from splitbrain.checkers.formats.jepsen import parse_log
from splitbrain.checkers.interpret.detection import format_of_head
from splitbrain.checkers.judge.choice import default_model

PREFIXES = {
    "that Porcupine keeps": "INFO  jepsen.util - ",
    "of the console": "INFO [2021-02-23 10:31:11,243] jepsen worker 3 - jepsen.util ",
    "of jepsen.log": "2021-02-26 23:39:01,300{GMT}\tINFO\t[jepsen worker 1] jepsen.util: ",
    "of jepsen.log since 0.3.12": "2026-02-26 23:39:01,300{GMT}\tINFO\t[jepsen worker 1] jepsen.print: ",
    "of the console since 0.3.12": "INFO\t[jepsen worker 1] jepsen.print: ",
    "of another layout": "INFO [2026-02-23 10:31:11,243] jepsen worker 3 - my-test.ops ",
    "of a logger without a namespace": "ops: ",
    "of history.txt": "",
}


def log(*rows, prefix="INFO  jepsen.util - ", end="\n"):
    """A log of rows of cells."""
    return "".join(prefix + "\t".join(row) + end for row in rows).encode()


CAS = (("0", ":invoke", ":cas", "[1 2]"), ("0", ":fail", ":cas", "[1 2]"))
STALE = (
    ("0", ":invoke", ":write", "3"),
    ("0", ":ok", ":write", "3"),
    (":nemesis", ":info", ":start", ":n1"),
    ("1", ":invoke", ":read", "nil"),
    ("1", ":ok", ":read", "nil"),
)


@pytest.mark.parametrize("prefix", PREFIXES.values(), ids=PREFIXES)
@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_logs_of_every_age(prefix, end):
    """The words before the operation differ, and so may the ends of lines."""
    other = b"2021-02-26 23:39:01,300{GMT}\tWARN\t[main] jepsen.core: Test crashed!\n"
    history = parse_history(other + log(*STALE, prefix=prefix, end=end) + other)
    assert (history.format, len(history.lines)) == ("jepsen-log", 5)
    assert check_linearizable(history, "etcd-register").valid == "invalid"
    assert check_linearizable(history, "cas-register").valid == "valid"


PRINT, CLIENT = "INFO\t[jepsen worker 1] jepsen.print: ", "INFO\t[jepsen worker 1] my.client: "


@pytest.mark.parametrize("prefix", PREFIXES.values(), ids=PREFIXES)
def test_a_folder_with_only_a_log(cli, tmp_path, prefix):
    (tmp_path / "jepsen.log").write_bytes(log(*STALE[:-1], ("1", ":ok", ":read", "4"), prefix=prefix))
    assert cli("check", tmp_path).returncode == 1


@pytest.mark.parametrize("position", [0, 2, 5])
@pytest.mark.parametrize(
    "other",
    [
        CLIENT + "2\t:invoke\t:write\tnil\n",
        CLIENT + "2 :invoke :write nil\n",
        CLIENT + "retrying 2\t:invoke\t:write\tnil\n",
        PRINT + "saw 2\t:invoke\t:write\tnil\n",
        "2\t:invoke\t:write\tnil\n",
    ],
)
def test_an_operation_of_a_second_logger_is_neither_read_nor_dropped_without_a_question(other, position):
    """As an operation, that write would excuse the stale read."""
    data = log(*STALE[:position], prefix=PRINT) + other.encode() + log(*STALE[position:], prefix=PRINT)

    with pytest.raises(HistoryError, match=f"line {position + 1}, which looks like an operation"):
        parse_history(data)
    history = parse_history(data, fields=["ignore=lines"])
    assert len(history.lines) == len(STALE)


@pytest.mark.parametrize("position", [0, 2, 5])
def test_an_unknown_type_is_an_error_only_for_the_logger_of_the_operations(position):
    def with_line_of(prefix):
        other = log(("3", ":nodes", ":up"), prefix=prefix)
        return log(*STALE[:position], prefix=PRINT) + other + log(*STALE[position:], prefix=PRINT)

    assert len(parse_history(with_line_of(CLIENT)).lines) == len(STALE)
    with pytest.raises(HistoryError, match=f"line {position + 1} has the type ':nodes'"):
        parse_history(with_line_of(PRINT))


@pytest.mark.parametrize("cut", ["", "1", "1\t:o", "1\t:ok\t:read"])
def test_a_log_that_ends_after_the_name_of_its_logger_is_truncated(cut):
    assert parse_log(log(*STALE, prefix=PRINT) + (PRINT + cut).encode(), "log").truncation


@pytest.mark.parametrize(
    ("form", "text"),
    [
        ("jsonl", '{"process": 0, "type": "info", "f": "read", "error": "in my.client: 0 :ok :read 1"}\n'),
        ("edn", '{:process 0 :type :info :f :read :error "in my.client: 0 :ok :read 1"}\n'),
        ("csv", "process,type,f,value,error\n0,info,read,,in my.client: 0 :ok :read 1\n"),
        ("csv", "node\tprocess\ttype\tf\tvalue\nn1.lan\t0\t:invoke\t:read\tnil\n"),
        ("jepsen-log", "{:name 1}\n" + PRINT + "0\t:invoke\t:read\tnil\n"),
        ("jepsen-log", PRINT + "0   :invoke :read   nil\n"),
    ],
)
def test_a_cell_that_resembles_a_logged_operation_does_not_make_a_log(form, text):
    assert format_of_head(text) == form


@pytest.mark.parametrize(
    "error", [":conn-closed", '[22 "expected 3, but had 4"]', "clojure.lang.ExceptionInfo: { unread"]
)
def test_the_column_of_errors(error):
    """What failed with an error was not refused for its value; without one it was."""
    (refused,) = parse_history(log(*CAS)).operations
    assert refused.status == "mismatch"
    history = parse_history(log(CAS[0], (*CAS[1], error)))
    assert history.operations == ()
    assert (history.lines[1].value, history.lines[1].error) == ([1, 2], error.removeprefix(":"))


def test_an_error_in_edn_may_be_a_keyword():
    """A mismatch that is said to be one is one."""
    text = "{:process 0 :type :invoke :f :cas :value [1 2]} {:process 0 :type :fail :f :cas :value [1 2] :error %s}"
    assert [o.status for o in parse_history((text % ":mismatch").encode()).operations] == ["mismatch"]
    assert parse_history((text % ":timeout").encode()).operations == ()


KEYED = (
    ("0", ":invoke", ":write", "[0 3]"),
    ("0", ":ok", ":write", "[0 3]"),
    ("0", ":invoke", ":write", "[1 5]"),
    ("0", ":ok", ":write", "[1 5]"),
    (":nemesis", ":info", ":start", "nil"),
    ("1", ":invoke", ":cas", "[1 [5 6]]"),
    ("1", ":info", ":cas", ":timed-out"),
    ("0", ":invoke", ":read", "[0 nil]"),
    ("0", ":ok", ":read", "[0 3]"),
)


def edn(*rows):
    """The same rows as maps."""
    return "".join(
        f"{{:process {process}, :type {kind}, :f {f}, :value {value}}}\n" for process, kind, f, value in rows
    ).encode()


@pytest.mark.parametrize("write", [edn, log])
def test_values_that_carry_their_key(write):
    """Jepsen's independent tests: a value is a key and what is asked of that key. Each key is an object of its own."""
    history = parse_history(write(*KEYED))
    assert [(o.key, o.argument, o.result) for o in history.operations] == [
        (0, 3, 3),
        (1, 5, 5),
        (1, (5, 6), None),
        (0, None, 3),
    ]
    verdict = check_linearizable(history, "cas-register")
    assert (verdict.valid, verdict.keys) == ("valid", 2)
    assert "a [key, value] pair" in verdict.lines()[-1]
    stale = parse_history(write(*KEYED[:-1], ("0", ":ok", ":read", "[0 4]")))
    assert check_linearizable(stale, "cas-register").failing_keys == ("0",)


@pytest.mark.parametrize(
    ("place", "value"),
    [
        (7, "nil"),  # a read of the one register
        (7, "[0 1]"),  # it asks for something
        (7, "[0 nil], :key 7"),  # the key stands elsewhere
        (5, "4"),
    ],
)
def test_pairs_that_are_values(place, value):
    """Where not every value is a pair, or a read asks for more than a key, pairs are values."""
    rows = list(KEYED)
    rows[place] = (*rows[place][:3], value)
    history = parse_history(edn(*rows))
    assert history.notes == ()
    assert history.lines[0].value == [0, 3]


def test_a_mark_at_the_start_of_a_file():
    """Editors of Windows put one there."""
    for data in (b'{"process":0,"type":"invoke","f":"read"}\n', edn(*KEYED), log(*STALE)):
        assert parse_history(b"\xef\xbb\xbf" + data).operations == parse_history(data).operations


def test_an_array_of_json_is_read():
    """It is what many programs write, on one line or on many."""
    lines = [
        {"process": 0, "type": "invoke", "f": "read"},
        {"process": 0, "type": "ok", "f": "read", "value": 1},
    ]
    for data in (
        json.dumps(lines),
        json.dumps(lines, indent=2),
        "\n".join(json.dumps(one, indent=1) for one in lines),
    ):
        history = parse_history(data.encode())
        assert (history.format, [op.result for op in history.operations]) == ("json", [1])


def test_transactions_of_elle_are_told_their_checker():
    """No model fits them, a checker does."""
    text = b"{:process 0, :type :invoke, :f :txn, :value [[:append 1 2] [:r 1 nil]]}"
    history = parse_history(text)
    with pytest.raises(HistoryError, match="--checker list-append"):
        check_linearizable(history, default_model(history)[0])
