"""Every checker is held to its budget, whether or not it looks at it."""

import importlib
import itertools
import json
import signal
import threading
import time
from dataclasses import replace

import pytest

from splitbrain.checkers import Budget, History, Op, budget
from splitbrain.checkers.check import check
from splitbrain.checkers.interpret import scanning
from splitbrain.checkers.interpret.files import write_history
from splitbrain.checkers.judge import catalogue
from splitbrain.checkers.linear.check import Check
from splitbrain.checkers.verdict import Verdict

LINES = [Op(0, 1, 0, "invoke", "write", "x", 1), Op(1, 2, 0, "ok", "write", "x", 1)]
STALE = [*LINES, Op(2, 3, 0, "invoke", "read", "x"), Op(3, 4, 0, "ok", "read", "x", 2)]


def spin(*_arguments, **_options):
    for _ in range(10**9):
        try:  # noqa: SIM105 - as a careless checker would
            sum(range(100))
        except Exception:  # noqa: BLE001
            pass
    raise AssertionError("was not interrupted")


def hoard(*_arguments, **_options):
    held = []
    for _ in range(4_000):
        held.append(b"x" * 100_000)
        sum(range(5_000))
    raise AssertionError("was not interrupted")


OVERRUNS = pytest.mark.parametrize(
    ("work", "limit", "option"),
    [(spin, Budget(seconds=0.01), "--seconds"), (hoard, Budget(bytes_max=1 << 20), "--mib")],
    ids=["seconds", "bytes"],
)


@pytest.fixture(autouse=True)
def _no_margin(monkeypatch):
    monkeypatch.setattr(budget, "_MARGIN_S", 0.0)


@pytest.mark.integration
@pytest.mark.parametrize(
    "name",
    [name for name, entry in catalogue.CHECKERS.items() if not (entry.is_linearizability or entry.is_search)],
)
def test_each_checker_is_interrupted(monkeypatch, name):
    entry = replace(catalogue.CHECKERS[name], check=spin, any_name=True)
    monkeypatch.setattr(catalogue, "CHECKERS", {name: entry})
    verdict = check(LINES, checkers=name, budget=Budget(seconds=0.001))
    assert (verdict.valid, verdict.cause) == (
        "unknown",
        "ran out of its budget of 0.001 s: raise it with --seconds",
    )


@OVERRUNS
def test_a_users_checker_is_interrupted(work, limit, option):
    verdict = check(LINES, checkers=lambda history: work(history), budget=limit)  # noqa: PLW0108
    assert (verdict.valid, option in verdict.cause) == ("unknown", True)


@pytest.mark.integration
@OVERRUNS
@pytest.mark.parametrize("named", [{"model": "register"}, {"checkers": "multi-register"}])
def test_a_linearizability_check_is_interrupted_outside_its_search(monkeypatch, work, limit, option, named):
    monkeypatch.setattr(Check, "_decide", work)
    verdict = check(LINES, budget=limit, initial={"x": 0}, **named)
    assert (verdict.valid, option in verdict.cause) == ("unknown", True)


@OVERRUNS
def test_reading_is_interrupted(cli, monkeypatch, tmp_path, work, limit, option):
    path = tmp_path / "history.jsonl"
    write_history(path, LINES)
    monkeypatch.setattr(scanning, "scan", work)
    verdict = check(path, budget=limit)
    assert (verdict.valid, verdict.checker, option in verdict.cause) == ("unknown", "reader", True)
    arguments = ["check", str(path), option, "0.01" if option == "--seconds" else "1", "--json", "--report"]
    result = cli(*arguments)
    assert result.returncode == 2
    assert option in json.loads(result.stdout)["cause"]


def test_reading_counts_only_toward_limits_that_are_set(monkeypatch):
    def read_slowly(*_arguments):
        monkeypatch.setattr(budget, "now_s", lambda: time.process_time() + 100)
        monkeypatch.setattr(budget, "_resident_bytes", lambda: 1 << 40)
        return History.of(LINES)

    def checker(_history):
        signal.raise_signal(signal.SIGPROF)  # the guard's poll
        return Verdict(valid="valid")

    def validity(limit):
        monkeypatch.setattr(budget, "now_s", time.process_time)
        monkeypatch.setattr(budget, "_resident_bytes", lambda: 1)
        return check("file", checkers=checker, budget=limit).valid

    monkeypatch.setattr(importlib.import_module("splitbrain.checkers.check"), "_history_of", read_slowly)
    monkeypatch.setattr(budget, "_MARGIN_S", -1.0)  # a spent budget ends at the first poll
    limits = (Budget(), Budget(seconds=60), Budget(bytes_max=1 << 29))
    assert list(map(validity, limits)) == ["valid", "unknown", "unknown"]


def test_a_violation_that_was_found_before_stands(monkeypatch):
    def overrun(*_arguments, **_options):
        monkeypatch.setattr(time, "process_time", lambda: 1.0)
        spin()

    monkeypatch.setattr(time, "process_time", lambda: 0.0)
    monkeypatch.setattr(Check, "search_all", overrun)
    assert check(STALE, "register", budget=Budget(seconds=0.1)).valid == "invalid"


def test_only_the_default_limit_on_memory_grows_with_the_history(monkeypatch):
    def cause(limit, events):
        readings = itertools.chain([0], itertools.repeat(1 << 40))
        monkeypatch.setattr(budget, "_resident_bytes", lambda: next(readings))
        with pytest.raises(budget.OverBudget) as caught, budget.guarded(limit, events):
            spin()
        return str(caught.value)

    assert "of 1536 MiB" in cause(replace(Budget(), seconds=9), 1 << 20)
    assert "of 512 MiB" in cause(Budget(bytes_max=512 << 20), 1 << 20)


def test_the_timer_is_given_back_and_other_threads_can_check():
    check(LINES, checkers=lambda history: spin(history), budget=Budget(seconds=0.001))  # noqa: PLW0108
    assert signal.getsignal(signal.SIGPROF) is signal.SIG_DFL
    assert signal.getitimer(signal.ITIMER_PROF) == (0, 0)
    verdicts = []
    thread = threading.Thread(target=lambda: verdicts.append(check(History.of(STALE), "register").valid))
    thread.start()
    thread.join()
    assert verdicts == ["invalid"]
