"""Exceptions in a node's log are noted, and different panics get different signatures.

`runtime_logs` holds what the real runtimes printed for small programs, without the folders of their paths.
"""

import re
from pathlib import Path

import pytest

from splitbrain.harness.clusters import logged_exceptions
from splitbrain.harness.clusters.real.log_patterns import LogPatterns
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.sweep_display import SweepDisplay
from splitbrain.harness.definition.drivers.contract import PANICS
from splitbrain.harness.run.checks.nodes.logs import check_node_logs
from splitbrain.harness.search.nightly.settings import Settings
from splitbrain.harness.search.reproduce.corpus import VERSION, FailureRecord
from splitbrain.harness.search.subjects.base import result_of
from splitbrain.harness.search.sweep.tally import Tally
from splitbrain.harness.store.facts import RunRecord

LOGS = Path(__file__).with_name("runtime_logs")
RUST = (LOGS / "rust.txt").read_text()


def check(folder, text, patterns):
    node = RealNode("n1", folder / "n1.log")
    node.begin_incarnation()
    node.log.write_text(text)
    search = LogPatterns(patterns, {"n1": node})
    return check_node_logs(RunRecord(log_matches=search.search(), node_errors=search.other_exceptions()))[0]


@pytest.mark.parametrize(
    ("runtime", "message", "line"),
    [
        ("python", "KeyError: 'term'", 10),
        ("python", "ValueError: no vote", 24),
        ("java", "java.lang.RuntimeException: late", 1),
        ("java", "java.lang.IllegalStateException: no term", 10),
        ("go", "panic: assignment to entry in nil map", 1),
        ("rust", "panicked at a.rs:1:38: gap in log", 2),
        ("node", "TypeError: Cannot read properties of null (reading 'term')", 1),
        ("node", "RangeError: no vote", 7),
    ],
)
def test_an_exception_is_a_note(tmp_path, runtime, message, line):
    logs = check(tmp_path, (LOGS / f"{runtime}.txt").read_text() * 2, ["corrupt"])
    assert logs.valid == "valid"
    assert f'{message}" (2 times, see line {line} of nodes/n1.log)' in logs.lines[0]


def test_ordinary_errors_are_no_exceptions(tmp_path):
    assert check(tmp_path, "Error: peer is down\nretrying at 3\n", PANICS).lines == ()


def test_a_secret_is_masked_before_the_message_is_cut(tmp_path, monkeypatch):
    secret = "hunter" * 50
    monkeypatch.setattr(logged_exceptions, "mask", lambda text: text.replace(secret, "***"))
    assert "hunter" not in check(tmp_path, RUST.replace("gap", secret), ()).lines[0]


def test_each_panic_has_a_signature_and_released_ones_still_match(tmp_path):
    result = result_of(7, [check(tmp_path, RUST + RUST.replace("gap", "cycle"), PANICS)], "db")
    start = "logs: thread '<unnamed>' (#) panicked at a.rs:#:#:"
    released, gap, cycle = (f"{start}{message} (db)" for message in ("", " gap in log", " cycle in log"))
    assert result.signatures == (gap, cycle)
    for saved, found in ((released, gap), (cycle, cycle)):
        record = FailureRecord(suite="s", signature=saved, since="", found_by="", version=VERSION)
        assert record.signature_in(result) == found
    for key, reason in ((released, "known"), (cycle, None), (f"{start} (other)", None)):
        settings = Settings(
            suites=(),
            budget_s=1,
            failures=tmp_path,
            artifacts=tmp_path,
            artifacts_size=1,
            accepted={key: "known"},
        )
        assert settings.accepted.get(settings.entry_for(gap)) == reason
    display = SweepDisplay(Tally(), 1, console := Console())
    display.tally.add(result)
    with console.capture() as screen:
        display.print_failures()
    assert re.search("also in seed 7: .*cycle in log", screen.get())
    assert display.to_json()["groups"][0]["other_signatures"] == [{"signature": cycle, "seeds": [7]}]
