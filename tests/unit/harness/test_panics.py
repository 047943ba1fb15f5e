"""A panic is named by its file and function, and quoted with the lines of its own incarnation."""

import pytest
from msgspec.structs import replace

from splitbrain.harness.clusters.real.log_patterns import MATCHES_MAX, LogPatterns
from splitbrain.harness.clusters.real.node import Incarnation, RealNode
from splitbrain.harness.definition.drivers.contract import PANICS
from splitbrain.harness.run.checks import report
from splitbrain.harness.run.checks.failures import failures_of
from splitbrain.harness.run.checks.nodes.logs import check_node_logs
from splitbrain.harness.run.checks.signature import normalize
from splitbrain.harness.search.nightly.settings import NO_SUITES
from splitbrain.harness.search.reproduce.corpus import VERSION, FailureRecord
from splitbrain.harness.search.subjects.base import result_of
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.node_events import NodeEvent

C = "db: src/log.c:LINE: FUNCTION: Assertion `0' failed.\n"
#: Output, and the source in its signature.
FORMATS = [
    (C, "log.c: FUNCTION"),
    ("db: /a/log.cc:LINE: int db::FUNCTION(T&) [with T = int]: Assertion `0' failed.\n", "log.cc: db::FUNCTION"),
    (
        ('Traceback (most recent call last):\n  File "/a/main.py", line 3, in <module>\n    run()\n'
        '  File "/a/log.py", line LINE, in FUNCTION\n    assert x\n           ^\nAssertionError\n'),
        "log.py: FUNCTION",
    ),
    (
        ("panic: gap\n\ngoroutine 7 [running]:\ngo.uber.org/zap.(*SugaredLogger).Panicf(...)\n\t/a/sugar.go:1\n"
        "example.org/db/raft.(*log).FUNCTION(0xc0, {0x1, 0x2})\n\t/a/log.go:LINE +0x1d\n"),
        "log.go: raft.(*log).FUNCTION",
    ),
    (
        ("thread 'main' panicked at src/log.rs:LINE:5:\ngap\nstack backtrace:\n   0: core::panicking::panic\n"
        "             at /rustc/panicking.rs:1:5\n   1: db::FUNCTION\n             at ./src/log.rs:LINE:5\n"),
        "log.rs: db::FUNCTION",
    ),
    ("java.lang.AssertionError\n\tat org.db.Log.FUNCTION(Log.java:LINE)\n", "Log.java: Log.FUNCTION"),
    (
        ("==1==ERROR: AddressSanitizer: heap-use-after-free\n    #0 0x1f in __interceptor_memcpy /a/asan.cpp:1\n"
        "    #1 0x2f in FUNCTION /a/log.c:LINE\n"),
        "log.c: FUNCTION",
    ),
    ("=== ASSERTION FAILED ===\n1:M # ==> log.c:LINE 'FUNCTION' is not true\n", "log.c: FUNCTION"),
    (C.replace("`0'", f"`{'long && ' * 30}x'"), "log.c: FUNCTION"),
]  # fmt: skip


def panic(text, function, line=63):
    return text.replace("FUNCTION", function).replace("LINE", str(line))


@pytest.fixture
def record_of(tmp_path):
    """Return the record of a node whose incarnations have this output."""

    def search(*outputs):
        node = RealNode("n1", tmp_path / "n1.log")
        node.log.write_text("".join(outputs))
        node.incarnations = [Incarnation(len("".join(outputs[:count]))) for count in range(len(outputs))]
        matches = LogPatterns((*PANICS, "=== ASSERTION FAILED"), {"n1": node}).search()
        events = [
            NodeEvent(one.line_number, "n1", "panic", {"line_number": one.line_number}) for one in matches
        ]
        return RunRecord(log_matches=matches, events=events)

    return search


def result(record):
    return result_of(1, check_node_logs(record), "Db")


@pytest.mark.parametrize(("text", "source"), FORMATS)
def test_a_signature_keeps_the_file_and_the_function_but_not_the_line(record_of, text, source):
    record = record_of(panic(text, "append1"), panic(text, "append1", 99), panic(text, "append2"))
    sources = [signature.rpartition(" [")[2] for signature in result(record).signatures]
    assert sources == [f"{panic(source, function)}] (Db)" for function in ("append1", "append2")]
    first, second = failures_of(check_node_logs(record), [], record)
    assert not first.is_like(second)
    assert (first.nodes, first.time_ns < second.time_ns) == (("n1",), True)


@pytest.mark.parametrize("text", [text for text, _ in FORMATS])
def test_the_signature_of_an_earlier_release_matches_and_that_of_another_function_does_not(record_of, text):
    record = record_of(panic(text, "append"))
    found, old = result(record), f"logs: {normalize(record.log_matches[0].message)} (Db)"
    other = result(record_of(panic(text, "cutoff"))).signature
    for signature, matches in ((old, True), (found.signature, True), (other, False)):
        saved = FailureRecord(suite="", signature=signature, since="", found_by="", version=VERSION)
        assert bool(saved.signature_in(found)) == matches
        assert bool(replace(NO_SUITES, accepted={signature: "known"}).entry_for(found.signature)) == matches


def test_a_later_backtrace_does_not_name_a_panic(record_of):
    record = record_of("panic: gap\n" + "serving\n" * 10 + "\tat org.db.Log.other(Log.java:1)\n")
    assert result(record).signature == "logs: panic: gap (Db)"


def test_repeats_of_one_assertion_hide_no_other(record_of):
    assert len(result(record_of(panic(C, "one") * 3 * MATCHES_MAX, panic(C, "other"))).signatures) == 2


def test_only_the_lines_of_the_same_incarnation_are_quoted(record_of):
    assertion = panic(C, "append")
    (check,) = check_node_logs(record_of("old\n", f"truncated\n{assertion}aborting\n", "banner\n"))
    assert report.explanation(check)[1:] == ["| truncated", assertion.strip(), "| aborting"]
