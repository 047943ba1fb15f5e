"""Readers of histories: both sides of each limit, damaged archives, and generated documents."""

import bz2
import gzip
import io
import json
import lzma
import re
import tracemalloc
import zipfile

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.checkers import HistoryError, read_history
from splitbrain.checkers.formats import archives, nesting, unpack
from splitbrain.checkers.interpret.detection import FORMATS
from splitbrain.checkers.interpret.files import DIGITS_MAX, parse_history
from splitbrain.checkers.interpret.options import NO_MAPPING
from splitbrain.checkers.interpret.stream import LineReader
from splitbrain.checkers.judge.decision import judge

PAIR = (
    b'{"process":0,"type":"invoke","f":"write","value":1}\n{"process":0,"type":"ok","f":"write","value":1}\n'
)
FORMATS_WITH_VALUES = [form for form in FORMATS if form != "plume"]  # which holds only integers
EVENTS = (("invoke", "write"), ("ok", "write"), ("invoke", "read"), ("ok", "read"))


def document(form, values):
    """A write and a read whose four events have these values, given as text."""
    events = [(kind, f, value) for (kind, f), value in zip(EVENTS, values, strict=True)]
    objects = [f'{{"process":0,"type":"{kind}","f":"{f}","value":{value}}}' for kind, f, value in events]
    quoted = [(kind, f, value.replace('"', '""')) for kind, f, value in events]
    lines = {
        "jsonl": objects,
        "json": ["[" + ",\n".join(objects) + "]"],
        "edn": [f"{{:process 0 :type :{kind} :f :{f} :value {value}}}" for kind, f, value in events],
        "jepsen-log": [f"0 :{kind} :{f} {value}" for kind, f, value in events],
        "csv": ["process,type,f,value", *(f'0,{kind},{f},"{value}"' for kind, f, value in quoted)],
    }[form]
    return "".join(f"{line}\n" for line in lines).encode()


@pytest.mark.integration
@pytest.mark.parametrize("shape", ["list", "object"])
@pytest.mark.parametrize(
    ("form", "around"), [("jsonl", 1), ("json", 2), ("edn", 1), ("jepsen-log", 0), ("csv", 0)]
)
def test_the_deepest_value_gets_a_verdict_and_a_deeper_one_is_rejected_with_its_line(form, around, shape):
    key = '{"a" ' if form in ("edn", "jepsen-log") else '{"a":'
    opener, closer = ("[", "]") if shape == "list" else (key, "}")

    def nested(depth, inner):
        return opener * depth + inner + closer * depth

    depth = nesting.DEPTH_MAX - around
    for read, verdict in (("1", "valid"), ("2", "invalid")):
        history = parse_history(document(form, [nested(depth, "1")] * 2 + ["1", nested(depth, read)]), form)
        assert judge(history, "register").verdict(history).valid == verdict
    for beyond in (depth + 1, 5_000):
        with pytest.raises(HistoryError, match=rf"line {5 if form == 'csv' else 4}\b.*deeper than 200"):
            parse_history(document(form, ["1", "1", "1", nested(beyond, "1")]), form)


def test_brackets_in_strings_neither_count_nor_hide_depth():
    assert parse_history(document("jsonl", [json.dumps('\\"' + "[" * 500)] * 4)).lines[0].value.endswith("[")
    hidden = '["]\\"]",' * 300 + "1" + "]" * 300
    with pytest.raises(HistoryError, match="line 7 is nested deeper"):
        LineReader("h", NO_MAPPING).read(7, document("jsonl", [hidden] * 4).splitlines()[0])


def zipped(members):
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in members.items():
            archive.writestr(name, content)
    return data.getvalue()


@pytest.mark.parametrize(
    "compress", [gzip.compress, bz2.compress, lzma.compress, lambda data: zipped({"history.jsonl": data})]
)
def test_a_file_expands_only_so_far(compress, tmp_path, monkeypatch):
    monkeypatch.setattr(unpack, "EXPANSION_FREE_BYTES", 1_000 * len(PAIR))
    monkeypatch.setattr(unpack, "_ONE_PASS_BYTES", 1_000)
    file = tmp_path / "h"
    file.write_bytes(compress(PAIR * 1_000))
    assert len(read_history(file)) == 2_000
    file.write_bytes(compress(PAIR * 1_001))
    with pytest.raises(HistoryError, match="more than 100 times its size"):
        read_history(file)
    monkeypatch.setattr(unpack, "EXPANSION_MAX", 10_000)
    assert len(read_history(file)) == 2_002


def test_a_text_that_is_too_long_is_rejected_without_being_kept(monkeypatch):
    monkeypatch.setattr(unpack, "TEXT_BYTES_MAX", 20 << 20)
    monkeypatch.setattr(unpack, "_ONE_PASS_BYTES", 1 << 20)
    data = gzip.compress(PAIR * 10_000) * 25
    tracemalloc.start()
    try:
        with pytest.raises(HistoryError, match="is larger than"):
            unpack.unpack(io.BytesIO(data), "h")
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()


def test_a_long_text_that_is_cut_off_is_read_up_to_the_cut(monkeypatch):
    monkeypatch.setattr(unpack, "_ONE_PASS_BYTES", 100)
    assert unpack.unpack(io.BytesIO(gzip.compress(PAIR * 100)[:-4]), "h") == (PAIR * 100, True)


def test_a_compressed_file_of_a_run_has_no_endless_line(tmp_path, monkeypatch):
    monkeypatch.setattr(unpack, "LINE_BYTES_MAX", 100_000)
    (tmp_path / "log.gz").write_bytes(gzip.compress(b"a" * 100_000 + b"\n" + b"a" * 200_000))
    with unpack.open_lines(tmp_path / "log") as lines:
        assert len(lines.readline()) == 100_001
        with pytest.raises(HistoryError, match="a line is longer than"):
            lines.readline()


def test_limits_of_archives(tmp_path, monkeypatch):
    monkeypatch.setattr(archives, "MEMBERS_MAX", 2)
    file, deepest = tmp_path / "h.zip", "a/" * archives.FOLDER_DEPTH_MAX + "h.jsonl"
    file.write_bytes(zipped({deepest: PAIR, "b": b""}))
    assert len(read_history(file)) == 2
    for members, message in (
        ({"a/" + deepest: PAIR}, "deeper than 100"),
        ({"h.jsonl": PAIR, "b": b"", "c": b""}, "the limit is 2"),
    ):
        file.write_bytes(zipped(members))
        with pytest.raises(HistoryError, match=message):
            read_history(file)


@pytest.mark.long
def test_the_most_members_of_an_archive(tmp_path):
    file = tmp_path / "h.zip"
    file.write_bytes(
        zipped({"h.jsonl": PAIR} | dict.fromkeys(map(str, range(archives.MEMBERS_MAX - 1)), b""))
    )
    assert len(read_history(file)) == 2
    with zipfile.ZipFile(file, "a") as archive:
        archive.writestr("one more", b"")
    with pytest.raises(HistoryError, match="the limit is 200000"):
        read_history(file)


@pytest.mark.parametrize("form", FORMATS_WITH_VALUES)
def test_the_most_digits_of_a_process(form):
    def with_digits(count):
        return re.sub(rb"\b0\b", b"1" * count, document(form, "1111"))

    assert len(parse_history(with_digits(DIGITS_MAX), form).operations) == 2
    with pytest.raises(HistoryError, match=r"line \d has a number of more than 4300 digits"):
        assert parse_history(with_digits(DIGITS_MAX + 1), form).operations


@pytest.mark.integration
def test_no_damage_to_an_archive_gives_another_history_or_a_traceback(tmp_path):
    data, file = zipped({"run/history.jsonl": PAIR}), tmp_path / "h.zip"
    rejected = 0
    for at in range(len(data)):
        for bit in (1, 0x80):
            file.write_bytes(data[:at] + bytes([data[at] ^ bit]) + data[at + 1 :])
            try:
                assert len(read_history(file)) == 2
            except HistoryError:
                rejected += 1
    assert rejected > 100


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"[[0 :invoke :cas 2] 2]", "has the type '2'"),
        (b"{:process 0 :type :invoke :f :read :time 1e999999999999}" * 2, "has the time .* too large"),
        (
            b"\n{:process " + b"9" * 4_301 + b" :type :invoke :f :read}",
            "line 2 has a number of more than 4300 digits",
        ),
    ],
    ids=["vector beside a number", "time", "process"],
)
def test_findings_of_fuzzing(data, message):
    with pytest.raises(HistoryError, match=message):
        parse_history(data, "edn")


FRAGMENTS = st.sampled_from(
    [
        *"[]{}(),:\"'#^;\n\\ ", "1", "-", "1e999", "1e99999999999999999999", "9" * 5_000, "NaN", "null", "nil", "true",
        '"\\ud800"', '{"a":1}', "#{", "#_", "\0", "\N{SUPERSCRIPT TWO}", "[" * 300,
    ]
)  # fmt: skip
TEXTS = st.lists(FRAGMENTS, min_size=1, max_size=3).map("".join)


@pytest.mark.integration
@pytest.mark.parametrize("form", FORMATS_WITH_VALUES)
@settings(max_examples=150)
@given(TEXTS, st.sampled_from(["77", "0", "write", "ok", "value"]))
def test_a_generated_document_is_read_or_rejected_with_its_name(form, text, replaced):
    data = document(form, ["77"] * 4).replace(replaced.encode(), text.encode())
    try:
        history = parse_history(data, form, "the file")
        assert len(history.operations) <= len(history)
    except HistoryError as error:
        message = str(error)
    else:
        return
    assert message.startswith("the file")
