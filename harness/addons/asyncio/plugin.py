"""The pytest plugin for `splitbrain.simulate`, which `harness.testing.plugin` loads.

It adds the command-line options, sets up fixtures for each run, saves failing seeds in a file so that they run first
next time, and adds the timeline of a failure to pytest's report.

The decorator marks a simulated test with two attributes: `scenario`, the original async function, and `declaration`,
the decorator's arguments. The plugin and the decorator exchange options and results through a `Session`.

Rules of this module
    1. pytest loads it wherever splitbrain is installed. So it imports almost nothing until a simulated test runs, and
       uses no hook that an old pytest lacks.
    2. The seeds file belongs to the user: a malformed line is a warning, and an unwritable file changes no test's
       outcome.
"""

from __future__ import annotations

import contextlib
import time
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from splitbrain.harness.process.workflow_commands import disarmed

if TYPE_CHECKING:
    from splitbrain.harness.addons.asyncio.simulate import Session

SEEDS_FILE = "splitbrain-seeds.txt"
HEADER = (
    "# Seeds that failed, with their tests. pytest runs them first; keep this file under version control.\n"
)
LIMIT_PROPERTY = "splitbrain_limit"
PROGRESS_DELAY_S = 2.0  # how long a test runs before its progress is shown
SAVED_SEEDS_MAX = 50  # how many of a test's saved seeds are run, the latest first


def pytest_addoption(parser: Any) -> None:
    """Add the `--splitbrain-*` options."""
    group = parser.getgroup("splitbrain", "tests in splitbrain's simulator")
    group.addoption(
        "--splitbrain-seed", type=int, metavar="N", help="run only this seed, and show its output"
    )
    group.addoption("--splitbrain-seeds", type=int, metavar="N", help="how many seeds each test runs")
    group.addoption(
        "--splitbrain-watch", action="append", default=[], metavar="NAME",
        help="show every value of this variable or attribute in a failing seed, repeatable",
    )  # fmt: skip


def pytest_configure(config: Any) -> None:
    """Reject invalid option values before any test runs."""
    for name, minimum in (("seed", 0), ("seeds", 1)):
        value = config.getoption(f"--splitbrain-{name}")
        if value is not None and value < minimum:
            raise pytest.UsageError(f"--splitbrain-{name} is {value}; give a number from {minimum} on")


@pytest.hookimpl(tryfirst=True)  # type: ignore[untyped-decorator, unused-ignore]
def pytest_runtest_setup(item: Any) -> None:
    """Defer the function-scoped fixtures of a simulated test, so that each run sets them up again."""
    declaration: Any = getattr(getattr(item, "function", None), "declaration", None)
    # Recognize the decorator's `Declaration` by its module, without importing it (rule 1).
    # A test with a `system` runs against a cluster, and keeps pytest's normal fixtures.
    is_simulated = (
        type(declaration).__module__.startswith("splitbrain.") and "system" not in declaration.settings
    )
    # Leave alone the items that have a `setup` of their own, such as the tests of a `unittest.TestCase`.
    if is_simulated and type(item).setup is pytest.Function.setup:
        if int(pytest.__version__.partition(".")[0]) < 7:
            raise pytest.UsageError(
                f"a simulated test needs pytest 7, and this is {pytest.__version__}; upgrade it"
            )
        from splitbrain.harness.addons.asyncio.fixtures import PytestFixtures  # noqa: PLC0415 - see rule 1

        item.splitbrain_fixtures = PytestFixtures(item)
        item.setup = item.splitbrain_fixtures.set_up_wider_scopes


@pytest.hookimpl(tryfirst=True)  # type: ignore[untyped-decorator, unused-ignore]
def pytest_fixture_setup(fixturedef: Any, request: Any) -> Any:
    """Take over the async fixtures of a simulated test."""
    fixtures = getattr(request.node, "splitbrain_fixtures", None)
    return fixtures.postpone(fixturedef, request) if fixtures is not None and fixtures.is_setting_up else None


@pytest.hookimpl(hookwrapper=True)  # type: ignore[untyped-decorator, unused-ignore]
def pytest_runtest_call(item: Any) -> Iterator[None]:
    """Pass pytest's options and the saved seeds to a simulated test, and report the seed that fails."""
    if not hasattr(getattr(item, "obj", None), "scenario"):
        yield
        return
    from splitbrain.harness.addons.asyncio.simulate import Session, session  # noqa: PLC0415 - see rule 1

    test_session = Session(
        seed=item.config.getoption("--splitbrain-seed"),
        seeds=item.config.getoption("--splitbrain-seeds"),
        saved_seeds=_load_seeds(item),
        fixtures=getattr(item, "splitbrain_fixtures", None),
        store=Path(str(item.config.rootdir)) / "store",
        on_progress=_Progress(item).show,
        make_error=lambda message: pytest.fail.Exception(message, pytrace=False),
        # Only the last part of a dotted name counts: `self.term` watches `term`.
        watch=tuple(name.rpartition(".")[2] for name in item.config.getoption("--splitbrain-watch")),
    )
    token = session.set(test_session)
    try:
        yield
    finally:
        session.reset(token)
    if test_session.failed_seed is not None:
        _report(item, test_session, test_session.failed_seed)
    # Properties also reach the controller of xdist, and a JUnit report.
    item.user_properties.extend((LIMIT_PROPERTY, limit) for limit in test_session.limits)


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Print what the tests that passed have left out, each limit once."""
    reports = terminalreporter.stats.get("passed", ())
    properties = (entry for report in reports for entry in getattr(report, "user_properties", ()))
    for limit in sorted({entry[1] for entry in properties if entry[0] == LIMIT_PROPERTY}):
        terminalreporter.write_line(f"splitbrain: {limit}")


class _Progress:
    """A progress line on the terminal that counts the seeds of a slow test."""

    def __init__(self, item: Any) -> None:
        self._name = item.name
        reporter = item.config.pluginmanager.getplugin("terminalreporter")  # None in workers of xdist
        is_terminal = reporter is not None and reporter.isatty
        self._writer = item.config.get_terminal_writer() if is_terminal else None
        self._capture = item.config.pluginmanager.getplugin("capturemanager")
        self._next_s = time.monotonic() + PROGRESS_DELAY_S

    def show(self, done: int, total: int) -> None:
        """Update the line, at most twice a second."""
        if self._writer is None or time.monotonic() < self._next_s:
            return
        self._next_s = time.monotonic() + 0.5
        with self._capture.global_and_fixture_disabled() if self._capture else contextlib.nullcontext():
            self._writer.write(f"\r{self._name}: {done} of {total} seeds\x1b[K\r", flush=True)


def _report(item: Any, test_session: Session, seed: int) -> None:
    """Add the failing seed and its timeline to pytest's report, and save the seed if it is new."""
    item.user_properties.append(("splitbrain_seed", seed))
    rerun_hint = f"to rerun this seed: pytest '{item.nodeid}' --splitbrain-seed={seed}"
    text = "\n".join([f"seed {seed}", *(test_session.report_lines or ()), rerun_hint])
    # `disarmed` keeps a CI service from taking a line of the program's output for one of its commands.
    item.add_report_section("call", "splitbrain", disarmed(text))
    if seed not in test_session.saved_seeds and test_session.seed is None:
        _save_seed(item, seed)


def _seeds_path(item: Any) -> Path:
    return Path(str(item.config.rootdir)) / SEEDS_FILE


def _load_seeds(item: Any) -> tuple[int, ...]:
    """Return the saved seeds of this test, the latest first."""
    path = _seeds_path(item)
    try:
        text = path.read_text("utf-8-sig")
    except FileNotFoundError:
        return ()
    except (OSError, ValueError) as error:
        warnings.warn(f"{path}: cannot be read ({error}); saved seeds are not run", stacklevel=1)
        return ()
    seeds = []
    for number, line in enumerate(text.splitlines(), 1):
        seed, _, test = line.strip().partition(" ")
        if not seed or seed.startswith("#"):
            continue
        if not (seed.isascii() and seed.isdigit() and test):
            warnings.warn(
                f"{path}, line {number}: {line!r} is not a seed followed by a test; fix or remove it",
                stacklevel=1,
            )
        elif test.strip() == item.nodeid:
            seeds.append(int(seed))
    return tuple(dict.fromkeys(reversed(seeds)))[:SAVED_SEEDS_MAX]


def _save_seed(item: Any, seed: int) -> None:
    path = _seeds_path(item)
    try:
        with path.open("a", encoding="utf-8") as file:  # appending whole lines is safe for xdist workers
            is_empty = not file.tell()
            file.write((HEADER if is_empty else "") + f"{seed} {item.nodeid}\n")
    except OSError as error:
        warnings.warn(f"{path}: cannot be written ({error}); seed {seed} is not saved", stacklevel=1)
