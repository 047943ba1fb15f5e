"""A pytest plugin that runs a tier in parts, and resumes it: `make test-long PART=2/4 RESUME=1`."""

import argparse
import re
import zlib
from pathlib import Path

import pytest


def part_of(text):
    """Parse `I/N`."""
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"{text!r} is no part; give I/N with I from 1 to N, as in 2/4")
    return int(match[1]), int(match[2])


def pytest_addoption(parser):
    add = parser.addoption
    add("--part", type=part_of, default=(1, 1), metavar="I/N", help="run only the I-th of N parts")
    add("--journal", type=Path, metavar="FILE", help="append the outcome and duration of each test to FILE")
    add("--resume", action="store_true", help="leave out the tests that last passed, according to --journal")


def pytest_configure(config):
    if config.option.resume and config.option.journal is None:
        raise pytest.UsageError("--resume needs --journal FILE")
    config.pluginmanager.register(Selection(config))
    if config.option.journal is not None and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Journal(config.option.journal))


def passed_in(journal):
    """The tests whose most recent line in the journal says that they passed."""
    lines = journal.read_text(encoding="utf-8").split("\n")[:-1] if journal.exists() else []
    outcomes = {line.split("\t", 2)[-1]: line.partition("\t")[0] for line in lines}
    return {test for test, outcome in outcomes.items() if outcome == "passed"}


class Selection:
    """Leaves out the tests of other parts, and with `--resume` those that have passed."""

    def __init__(self, config):
        self.part, self.parts = config.option.part
        self.passed = passed_in(config.option.journal) if config.option.resume else set()
        self.has_left_out = False

    def is_wanted(self, item):
        is_in_part = zlib.crc32(item.nodeid.encode()) % self.parts == self.part - 1
        return is_in_part and item.nodeid not in self.passed

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config, items):
        left_out = [item for item in items if not self.is_wanted(item)]
        config.hook.pytest_deselected(items=left_out)
        items[:] = filter(self.is_wanted, items)
        self.has_left_out = getattr(config, "workeroutput", {})["has_left_out"] = bool(left_out)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        """With xdist, only the workers collect."""
        self.has_left_out |= getattr(node, "workeroutput", {}).get("has_left_out", False)

    def pytest_sessionfinish(self, session):
        """Having nothing left to run is a success, unlike a selection that never matched a test."""
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.has_left_out:
            session.exitstatus = pytest.ExitCode.OK


class Journal:
    """Writes a line for each test as soon as it has ended, so that a killed run keeps its progress."""

    def __init__(self, file):
        file.parent.mkdir(parents=True, exist_ok=True)
        self.file = file.absolute()
        self.reports = {}

    def pytest_runtest_logreport(self, report):
        self.reports.setdefault(report.nodeid, []).append(report)
        if report.when in ("setup", "call"):
            return
        reports = self.reports.pop(report.nodeid)
        outcome = next((one.outcome for one in reports if not one.passed), "passed")
        with self.file.open("a", encoding="utf-8") as file:
            file.write(f"{outcome}\t{sum(one.duration for one in reports):.1f}\t{report.nodeid}\n")
