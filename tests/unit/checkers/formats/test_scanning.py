"""Histories that are streamed into columns are the same as those of the general readers."""

import collections
import copy
import pickle
import subprocess
import sys
import tracemalloc
from pathlib import Path

import pytest

from splitbrain.checkers import HistoryError, Op, check_linearizable, encode_header, encode_op, read_history
from splitbrain.checkers.check import check
from splitbrain.checkers.compiled import fast
from splitbrain.checkers.history import CheckerCall, ModelTerms
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.interpret import scanning
from splitbrain.checkers.interpret.files import parse_history
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.scanning import buffers
from splitbrain.checkers.plugins.own_code import module_from_file
from tests.tiers import cases

FUZZ = Path(__file__).parents[4] / "benchmarks" / "reader_fuzz.py"
COMPILED = pytest.mark.skipif(not fast.installed(), reason="the kernels are not compiled")


def writes(count):
    return [Op(n, n + 1, 0, ("invoke", "ok")[n % 2], "write", None, n // 2) for n in range(2 * count)]


def as_edn(lines):
    return "".join(
        f"{{:index {op.index}, :process {op.process}, :type :{op.type}, :f :{op.f}, :value {op.value}"
        + (f", :error {op.error}}}\n" if op.error else "}\n")
        for op in lines
    ).encode()


def test_both_readers_give_a_users_model_the_same_word_for_null(monkeypatch):
    data = b"client,call,return,op,value,seq,result\n0,0,1,push,None,7,a\n0,2,3,push,b,8,None\n"
    mapping, fuzz = FieldMapping(terms=ModelTerms()), module_from_file(FUZZ)
    scanned, _ = fuzz.outcome(data, "csv", mapping, "auto")
    monkeypatch.setattr(scanning, "scan", lambda *_: None)
    assert scanned == fuzz.outcome(data, "csv", mapping, "auto")[0]


@pytest.mark.integration
@pytest.mark.parametrize("files", cases([200, 30_000], default=[200]))
def test_scanners_and_general_readers_agree(files):
    counts = collections.Counter(map(module_from_file(FUZZ).compare, range(files)))
    for form in ("edn", "plume", *["jsonl"] * fast.installed()):
        assert counts[form, "columns"] > files // 40
    assert counts["csv", "columns"] >= files // 100 or not fast.installed()
    assert counts["edn", "rejected"] > files // 100


@pytest.mark.long
@COMPILED
def test_the_sanitizers_find_nothing():
    argv = [sys.executable, str(FUZZ), "--sanitize", "--files", "5000"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    assert "5000 files, no difference" in done.stdout


@COMPILED
@pytest.mark.parametrize("start", [b"", b"\xef\xbb\xbf"], ids=["plain", "BOM"])
@pytest.mark.parametrize("end", [b"\n", b"\r\n", b"\n\n"])
def test_a_file_as_people_save_it_is_scanned(tmp_path, start, end):
    call = CheckerCall("stats", {})
    text = encode_header("register", 7, (call,)) + b"".join(map(encode_op, writes(3)))
    (tmp_path / "h").write_bytes(start + text.replace(b"\n", end))
    history = read_history(tmp_path / "h")
    assert isinstance(history.lines, Events)
    assert (history.lines, history.model, history.initial, history.checkers) == (
        writes(3),
        "register",
        7,
        (call,),
    )


@COMPILED
@pytest.mark.parametrize(
    "write", [as_edn, lambda lines: b"".join(map(encode_op, lines))], ids=["edn", "jsonl"]
)
def test_neither_the_text_nor_an_object_for_each_event_is_held(tmp_path, write):
    (tmp_path / "h").write_bytes(write(writes(30_000)))
    tracemalloc.start()
    try:
        history = read_history(tmp_path / "h")
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 60 * len(history) + 8 * buffers.BUFFER_BYTES
    assert check(history).valid == "valid"
    assert history.lines._decoded is None


def test_late_errors_in_edn_cost_one_general_record_each():
    """The reader before this one was quadratic in them."""
    lines = writes(500)
    lines[-1] = Op(999, 0, 0, "info", "write", None, 499, '[:timeout {:after "5 s"}]')
    history = parse_history(as_edn(lines))
    assert list(history.lines.encoded) == [999]
    assert history.lines[-1].type == "info"


def test_a_timeout_that_does_not_repeat_the_written_value_is_scanned():
    text = as_edn(writes(1)[:1]) + b"{:index 1, :process 0, :type :info, :f :write, :error :timeout}"
    assert isinstance(parse_history(text).lines, Events)


@COMPILED
@pytest.mark.parametrize("prefix", ["", "INFO  jepsen.util - ", "INFO\t[worker 1] jepsen.print: ", "ops: "])
def test_of_a_log_only_the_first_event_and_other_lines_are_parsed(prefix):
    events = f"{prefix}0\t:invoke\t:write\t1\n{prefix}0\t:ok\t:write\t1\n" * 50
    history = parse_history(f"INFO my.db: :node :n1 :up\n{events}".encode())
    assert isinstance(history.lines, Events)
    assert list(history.lines.encoded) == [0]


def test_events_behave_like_a_list():
    history = parse_history(as_edn(writes(3)))
    lines = history.lines
    assert (lines[-1].index, [op.index for op in lines[1:5:2]], len(lines)) == (5, [1, 3], 6)
    with pytest.raises(IndexError):
        lines[6]
    assert pickle.loads(pickle.dumps(history)).lines == copy.deepcopy(history).lines == list(lines)


def test_a_message_names_the_line_while_the_file_is_there(tmp_path):
    lines = writes(2)
    (tmp_path / "h").write_bytes(b"; a comment\n" + as_edn([lines[0], lines[2]]))
    first, second = read_history(tmp_path / "h"), read_history(tmp_path / "h")
    with pytest.raises(HistoryError, match="line 3, index 2: process 0 invokes"):
        check_linearizable(first, "register")
    (tmp_path / "h").unlink()
    with pytest.raises(HistoryError, match="operation 1, index 2: process 0 invokes"):
        check_linearizable(second, "register")


@pytest.mark.parametrize("name", ["kid", "valid", "name", "g", "a_revision", "xprocess", "revisions", ""])
def test_other_names_are_not_taken_for_ours(name):
    rows = [("invoke", "write", 1), ("ok", "write", 1), ("invoke", "read", None), ("ok", "read", 0)]
    body = b"".join(
        encode_op(Op(n, n + 1, 0, kind, f, None, value))[:-2] + f',"{name}":{n}}}\n'.encode()
        for n, (kind, f, value) in enumerate(rows)
    )
    history = parse_history(body, fields=[f"ignore={name}"] if name else [])
    assert [(op.process, op.key, op.revision) for op in history.lines] == [(0, None, None)] * 4


def test_another_order_is_not_ignored():
    lines = [Op(0, 9, 0, "invoke", "write", None, 1), Op(1, 5, 1, "invoke", "write", None, 2)]
    assert [op.process for op in parse_history(b"".join(map(encode_op, lines)), order="time").lines] == [1, 0]


@pytest.mark.parametrize("data", [b"a\rb\0\n", b"a,b\rc,d\n"])
def test_a_carriage_return_in_the_first_line_is_no_internal_error(tmp_path, data):
    (tmp_path / "h").write_bytes(data)
    with pytest.raises(HistoryError):
        read_history(tmp_path / "h")
