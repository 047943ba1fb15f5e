"""`splitbrain.simulate`: a decorator that runs an async test once for each seed.

The decorated test is a plain function, so pytest needs no event loop and no other plugin for it. It runs a campaign (a
loop over seeds with one verdict), and turns a failure into an exception. The failing run is first shrunk. If the test
raised an exception in the shrunk run, that exception is raised again, together with the run's timeline.

There are two kinds of test. A scenario adds its own nodes to the simulator. A test with a `system` sends requests to a
cluster of that system instead. For each kind, a "subject" (`harness.search.subjects`) runs, shrinks and stores a seed.

`harness.addons.asyncio.plugin` passes the seeds to run through `session`, and takes the timeline for its report.
Without the plugin, as under unittest, the timeline is a note of the exception.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import sys
import warnings
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, overload

from msgspec.structs import replace

from splitbrain.checkers.verdict.strength import WeakPassWarning
from splitbrain.harness.addons.asyncio.declaration import Declaration, configure
from splitbrain.harness.addons.asyncio.scenario import blind_assertions
from splitbrain.harness.addons.asyncio.scenario.checks import is_pytest_outcome
from splitbrain.harness.addons.asyncio.scenario_failure import SHRINK_S
from splitbrain.harness.addons.asyncio.sim.isolation.import_effects import remember_imports
from splitbrain.harness.addons.asyncio.sim.isolation.modules import is_user_file
from splitbrain.harness.addons.asyncio.sim.isolation.usage import Tripwire
from splitbrain.harness.addons.asyncio.subject import ScenarioSubject
from splitbrain.harness.definition.config import overlay
from splitbrain.harness.errors import ConfigError, Interrupted, SetupError, SplitbrainError
from splitbrain.harness.process.command_cache import begin_command
from splitbrain.harness.run.checks.coverage import gaps
from splitbrain.harness.run.checks.nodes.completion import Exits
from splitbrain.harness.run.checks.nodes.disk import DiskLimits
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.prepare import Prepared, prepare
from splitbrain.harness.search.sweep.loop import Campaign, Work

if TYPE_CHECKING:
    from splitbrain.harness.addons.asyncio.fixtures import PytestFixtures
    from splitbrain.harness.definition.drivers.contract import System

SEEDS = 100  # the default number of seeds
SEARCH_S = 60.0  # the CPU time that a schedule search may take
COMMON_SETTINGS = ("strict", "fields", "require_effect")  # of tests with and without a `system`

AsyncTest = Callable[..., Coroutine[Any, Any, Any]]


class SimulationFailed(AssertionError):
    """A simulated test failed without an exception of its own, or there was no verdict."""


@dataclass(slots=True)
class Session:
    """Pytest's options for the current test, and the test's failure for the report.

    Attributes:
        seed: run this one only, and show what its programs print.
        seeds: how many to run, instead of the decorator's number.
        saved_seeds: seeds that failed before, which run first.
        watch: variables whose values the timeline shows.
        store: where a failure of a scenario gets its run directory; None for nowhere.
        fixtures: sets up the test's fixtures for each run; None if they are set up once.
        failed_seed: the seed that failed.
        report_lines: the timeline of that seed, and notes about it.
        limits: what a pass has left out.
        on_progress: called with the number of seeds that have run, and their total.
        make_error: makes the exception for a message that needs no traceback.
    """

    seed: int | None = None
    seeds: int | None = None
    saved_seeds: Sequence[int] = ()
    watch: tuple[str, ...] = ()
    store: Path | None = None
    fixtures: PytestFixtures | None = None
    failed_seed: int | None = None
    report_lines: list[str] | None = None
    on_progress: Callable[[int, int], None] = lambda _done, _total: None
    make_error: Callable[[str], BaseException] = SimulationFailed
    limits: Sequence[str] = ()


session: ContextVar[Session | None] = ContextVar("splitbrain_session", default=None)


@overload
def simulate(test: AsyncTest, /) -> Callable[..., None]: ...


@overload
def simulate(
    *, seeds: int | None = None, faults: Sequence[str] = (), time_limit_s: float | None = None,
    search: int | None = None, system: type[System] | str | None = None, **settings: Any,
) -> Callable[[AsyncTest], Callable[..., None]]: ...  # fmt: skip


def simulate(
    test: AsyncTest | None = None, /, *, seeds: int | None = None, faults: Sequence[str] = (),
    time_limit_s: float | None = None, search: int | None = None, system: type[System] | str | None = None,
    **settings: Any,
) -> Any:  # fmt: skip
    """Run an async test in the simulator, once for each seed. The test receives a `Sim` as its argument `sim`.

    Args:
        test: the test. It must add its nodes with `sim.node` before it first awaits; they start immediately.
        seeds: the number of seeds to run; by default 100, or 1 with a `system`.
        faults: kinds of fault, as in `splitbrain sim run --fault`. Each must be injected in at least one seed.
        time_limit_s: the period during which faults are injected; by default it is fitted to the duration of the test,
            or is 20 with a `system`.
        search: instead of many seeds, run every schedule of one seed in which at most this many events are delayed.
            The test fails if it is too long for the search to finish.
        system: a class or a name, as in `splitbrain run --system`. The test then adds no nodes, and sends requests to a
            cluster of this system with `sim.ask(f, key, value)`; see docs/own-system.md.
        settings: `Config` fields for a test with a `system`, such as ``cluster="docker"`` or ``nodes=5``. Any
            test takes `strict`, `fields` and `require_effect`.
    """
    if system is None and (unknown := [name for name in settings if name not in COMMON_SETTINGS]):
        raise ConfigError(
            f"splitbrain.simulate: {', '.join(unknown)}: only a test with a `system` has such settings"
        )
    if "seed" in settings:
        raise ConfigError("splitbrain.simulate: a test runs many seeds; leave `seed` out, or give `seeds`")
    if system is not None:
        if search is not None:
            warnings.warn(
                "splitbrain.simulate: `search` has no effect with a `system`; use `seeds`", stacklevel=2
            )
        settings = _with_system(system, settings)
        seeds = seeds or 1
    elif search is not None:
        settings |= {"search": search, "search_time_s": SEARCH_S}
        seeds = 1
    settings |= {"faults": tuple(faults)} | ({"time_limit_s": time_limit_s} if time_limit_s else {})
    decorate = functools.partial(_decorate, seeds=SEEDS if seeds is None else seeds, settings=settings)
    return decorate if test is None else decorate(test)


def _with_system(system: type[System] | str, settings: dict[str, Any]) -> dict[str, Any]:
    """Add the system's name or import spec to the settings, and leave out `cas` operations if its class has none."""
    if isinstance(system, str):
        return {**settings, "system": system}
    if not hasattr(system, "cas") and "workload" not in settings:
        settings = overlay({"workload_options": {"cas": False}}, settings)
    return {**settings, "system": f"{Path(inspect.getfile(system)).resolve()}:{system.__qualname__}"}


def _decorate(test: AsyncTest, *, seeds: int, settings: Mapping[str, Any]) -> Callable[..., None]:
    """Wrap an async test in a plain function that runs its seeds and raises the failure."""
    if not inspect.iscoroutinefunction(test):
        raise ConfigError(f"splitbrain.simulate: {test!r} is not an async function; write `async def`")
    signature = inspect.signature(test)
    if "sim" not in signature.parameters:
        raise ConfigError(f"splitbrain.simulate: {test.__name__} has no argument `sim`; add it")
    other_parameters = [parameter for name, parameter in signature.parameters.items() if name != "sim"]
    # Before fixtures patch the user's modules, so that patches can be recognized.
    remember_imports(test.__module__)

    @functools.wraps(test)
    def run_test(*args: Any, **kwargs: Any) -> None:
        __tracebackhide__ = True
        if asyncio._get_running_loop() is not None:  # noqa: SLF001 - the public function raises if there is none
            raise ConfigError(
                f"{test.__name__} runs its own event loop, but was called inside a running one; call it from a "
                "plain function"
            )
        begin_command()
        test_call = _TestCall(test, args, kwargs, (session.get() or Session()).fixtures)
        try:
            prepared = _prepare_test(test, settings, has_arguments=bool(other_parameters))
            run_seeds = _run_scenario if prepared.config.is_scenario else _run_on_cluster
            error = run_seeds(test_call, prepared, seeds)
        except Interrupted as interrupted:
            raise KeyboardInterrupt(str(interrupted)) from None
        except SplitbrainError as rejected:  # its message needs no traceback
            error = _make_error(str(rejected)) if session.get() is not None else rejected.with_traceback(None)
        if error is not None:
            __tracebackhide__ = error.__traceback__ is not None  # pytest complains if all frames are hidden
            raise error from None

    vars(run_test).update(
        __signature__=signature.replace(parameters=other_parameters),  # without `sim`, which is no fixture
        scenario=test,
        declaration=Declaration(test, seeds, settings),  # for the commands that take FILE.py:TEST
    )
    return run_test


def _prepare_test(test: AsyncTest, settings: Mapping[str, Any], *, has_arguments: bool) -> Prepared:
    """Build the test's configuration; for a test with a `system`, fit it to that system."""
    resolved = configure(
        f"{Path(inspect.unwrap(test).__code__.co_filename).absolute()}:{test.__qualname__}", settings
    )
    prepared = prepare(resolved, "campaign")
    # Only pytest can call a test that has fixtures, or is in a class or a package. A replay of such a test cannot run
    # its function, and repeats the recorded operations instead.
    needs_pytest = has_arguments or "." in test.__qualname__ or "." in test.__module__
    if needs_pytest and not prepared.config.is_scenario:
        return prepared.with_settings(scenario=None)
    return prepared


@dataclass(frozen=True, slots=True, eq=False)
class _TestCall:
    """A test with the arguments of its call.

    Calling it with a `Sim` returns a function without parameters, and calling that one returns the test's coroutine.
    """

    test: AsyncTest
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    fixtures: PytestFixtures | None

    def __call__(self, sim: Any) -> Any:
        @functools.wraps(self.test)
        def start() -> Any:
            args, kwargs = self.args, self.kwargs
            if (mock := sys.modules.get("unittest.mock")) is not None:
                for value in (*args, *kwargs.values()):
                    if isinstance(value, mock.NonCallableMock):  # from a decorator around all runs
                        value.reset_mock()
            if self.fixtures is not None:
                args, kwargs = self.fixtures.arguments(args, kwargs)
            return self.test(*args, sim=sim, **kwargs)

        return start


def _run_campaign(prepared: Prepared, seeds: int, work: Work) -> Campaign:
    """Run the seeds that failed before, then the others, until one fails."""
    test_session = session.get() or Session()
    seeds_to_run = (
        [test_session.seed]
        if test_session.seed is not None
        else [*dict.fromkeys([*test_session.saved_seeds, *range(test_session.seeds or seeds)])]
    )
    campaign = Campaign(
        Task(prepared, 0, keep=False),  # the template for each seed's task
        is_single_run=test_session.seed is not None,
        stops_at_failure=True,
    )
    for _ in campaign.run(seeds_to_run, work=work):
        test_session.on_progress(campaign.tally.seeds, len(seeds_to_run))
    if (tally := campaign.tally).valid == "valid":
        refused = gaps.of_refused_calls(tally.figures[Exits].refused_calls)
        test_session.limits = (
            *tally.figures[DiskLimits].disk_limits,
            *(f"not tested: {gap.description}" for gap in refused),
            *tally.starved.notes(),
        )
        for warning in tally.warnings:
            warnings.warn(warning, WeakPassWarning, stacklevel=1)
    return campaign


@Tripwire.sweeping()  # for speed, keep watching the unused modules between seeds
def _run_scenario(test_call: Any, prepared: Prepared, seeds: int) -> BaseException | None:
    """Run the seeds in the simulator, and shrink and store the first failure. Return the exception to raise, if any."""
    test_session = session.get() or Session()
    subject = ScenarioSubject(test_call)
    subject.watch = test_session.watch
    subject.shows_output = subject.is_debugged = test_session.seed is not None
    campaign = _run_campaign(prepared, seeds, subject.run)
    result = subject.last
    if result is None or not campaign.tally.has_failure:
        # Warn of assertions on global variables that only nodes changed, which the test cannot see.
        for note in result.notes if result is not None else ():
            if note.endswith(blind_assertions.REMEDY):
                warnings.warn(note, stacklevel=1)
        return _error_if_inconclusive(campaign)
    if is_pytest_outcome(result.error):  # such as `pytest.skip`
        return result.error
    config = campaign.task.config
    failure = subject.explain(config, result, shrink_s=SHRINK_S)
    shrunk = failure.ran  # the result of the shrunk run; `failure.story` is its timeline
    report_lines = [*failure.story, *filter(None, [failure.note]), *shrunk.notes]
    has_node_crashed = shrunk.crashed_at_us is not None
    # The traceback of a crash does not name the node, so add the verdict's reasons, `shrunk.lines`.
    if has_node_crashed:
        report_lines = [*shrunk.lines, *report_lines]
    if test_session.store is not None:
        try:
            report_lines.append(
                f"stored in {subject.store(replace(config, store=str(test_session.store)), failure)}"
            )
        except SetupError as error:
            report_lines.append(f"the run is not stored: {error}")
    test_error = shrunk.error
    # A node's `SystemExit` or the like must not be raised in pytest itself.
    if test_error is None or (has_node_crashed and not isinstance(test_error, Exception)):
        test_error = _make_error("\n".join([*shrunk.lines, *failure.source_lines]))
    return _attach_report(test_error, result.seed, report_lines)


def _run_on_cluster(test_call: Any, prepared: Prepared, seeds: int) -> BaseException | None:
    """Run and store the seeds of a test with a `system`. Return the exception to raise, if any."""
    from splitbrain.harness.addons.asyncio.cluster_test import ClusterTestSubject  # noqa: PLC0415
    from splitbrain.harness.run.progress import QuietProgress  # noqa: PLC0415
    from splitbrain.harness.search.subjects.cluster import summarize  # noqa: PLC0415
    from splitbrain.harness.store import store  # noqa: PLC0415 - slow to load

    subject = ClusterTestSubject(lambda sim: test_call(sim)())
    report: list[str] = []

    def run_stored(task: Task) -> Result:
        plan = replace(task.draw(), ops=(), final=())  # also for a test that the configuration does not name
        subject.validate(plan)
        execution = subject.execute(plan, store.create(Path(prepared.config.store), plan), QuietProgress())
        if execution.results.interrupted:
            result = summarize(execution)
            failure = f" after seed {result.seed} failed ({result.signature})" if result.is_failure else ""
            raise Interrupted(f"interrupted{failure}; the run is stored in {execution.run_dir}")
        report[:] = [*execution.report.splitlines(), f"stored in {execution.run_dir}"]
        return summarize(execution)

    campaign = _run_campaign(prepared, seeds, run_stored)
    if not campaign.tally.has_failure:
        return _error_if_inconclusive(campaign)
    result, error = campaign.tally.failures()[0].first, subject.error
    if is_pytest_outcome(error):
        if not result.must_be_kept:
            return error
        error = None  # a skip must not hide what the run had shown by then
    return _attach_report(error or _make_error(f"{result.valid}: {result.reason}"), result.seed, report)


def _error_if_inconclusive(campaign: Campaign) -> BaseException | None:
    """Return the error for a campaign without a failing seed that is still inconclusive; None if it passed.

    The gaps are what the seeds left untested, such as a kind of fault that never had an effect.
    """
    tally = campaign.tally
    if tally.valid == "valid":
        return None
    reasons = [group.first.reason for group in tally.failures()]
    return _make_error("\n".join([*reasons, *tally.gaps(), *tally.starved.notes()]))


def _make_error(message: str) -> BaseException:
    """Return the exception for a test that raised none itself."""
    return (session.get() or Session()).make_error(message)


def _attach_report(error: BaseException, seed: int, lines: list[str]) -> BaseException:
    """Cut an exception's traceback down to the user's frames, and attach the lines to the report or as a note."""
    test_session, user_traceback = session.get(), _user_traceback(error)
    if user_traceback is not None:
        error = error.with_traceback(user_traceback)
    elif isinstance(error, SplitbrainError):  # such as a deadlock, whose message names the waiting lines
        error = (
            test_session.make_error(str(error)) if test_session is not None else error.with_traceback(None)
        )
    if test_session is not None:
        test_session.failed_seed, test_session.report_lines = seed, lines
    else:
        error.add_note("\n".join([f"seed {seed}", *lines]))
    return error


def _user_traceback(error: BaseException) -> TracebackType | None:
    """Return the traceback from the first frame of user code, cut off where it enters splitbrain again."""
    first = error.__traceback__
    while first is not None and not is_user_file(first.tb_frame.f_code.co_filename):
        first = first.tb_next
    last = first
    while last is not None and last.tb_next is not None:
        if str(last.tb_next.tb_frame.f_globals.get("__name__")).startswith("splitbrain."):
            last.tb_next = None  # such as `sim.eventually`, whose message is enough
            break
        last = last.tb_next
    return first
