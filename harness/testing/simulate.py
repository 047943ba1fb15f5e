"""`splitbrain.simulate`: an async test that runs in the simulator, once for each seed.

Theory of operation
    The decorated test is a plain function for whoever runs it, so pytest needs no event loop and no other plugin for
    it. It runs one seed after the other; the first that fails is run with fewer faults for a while, and what the
    smallest run raised is raised again, with the story of that run.

    With a `system` the test asks a cluster of real nodes, or of simulated ones (`harness.testing.on_cluster`).

    `harness.testing.plugin` tells through `session` which seeds to run, and takes the story for the report. Without
    it, as with unittest, the story is a note of the exception.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import warnings
from collections.abc import Callable, Coroutine, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, overload

from splitbrain.checkers.words import counted
from splitbrain.harness.errors import ConfigError, Interrupted, SplitbrainError
from splitbrain.harness.scenario.failure import Failure, Settings, explain
from splitbrain.harness.scenario.struck import missing, struck
from splitbrain.harness.scenario.watch import Watcher
from splitbrain.harness.sim.isolation.modules import is_user_file, rebind
from splitbrain.harness.sim.isolation.usage import Tripwire

if TYPE_CHECKING:
    from splitbrain.harness.config import Config
    from splitbrain.harness.systems.contract import System
    from splitbrain.harness.verdict.results import Run

SEEDS = 100
SEARCH_S = 60.0  # of processor time

AsyncTest = Callable[..., Coroutine[Any, Any, Any]]


class SimulationFailed(AssertionError):
    """A simulated test failed without an exception of its own, or there was no verdict."""


@dataclass(slots=True)
class Session:
    """What is wanted of the test that runs now, and what came of it.

    Attributes:
        seed: run this one only, and show what its programs print.
        seeds: how many to run in place of what the test says.
        first: seeds that failed before.
        watch: variables whose values the story has.
        failed: the seed that failed.
        story: what to say of it; None where nobody asks and it goes into the exception.
        tell: is told how many seeds of how many have run.
        refuse: makes the exception of a sentence that needs no traceback.
    """

    seed: int | None = None
    seeds: int | None = None
    first: Sequence[int] = ()
    watch: tuple[str, ...] = ()
    failed: int | None = None
    story: list[str] | None = None
    tell: Callable[[int, int], None] = lambda _done, _of: None
    refuse: Callable[[str], BaseException] = SimulationFailed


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
    """Run an async test in the simulator, once for each seed; it is given a `Sim` as the argument `sim`.

    Args:
        test: the test; it adds nodes with `sim.node` before it first waits, and they start at once.
        seeds: how many seeds to run; by default 100, and 1 with a `system`.
        faults: kinds of faults that strike the nodes meanwhile, as `splitbrain sim run --fault` takes them.
        time_limit_s: seconds of faults; by default they fit the time that the test takes, or with a `system` 20.
        search: run every order of events in which at most so many are late, of one seed instead of many; a test that
            is too long for that fails.
        system: a class or a name, as `splitbrain run --system` takes it: the test asks a cluster of this system
            instead of adding nodes. `sim` is a `harness.testing.on_cluster.Running`.
        settings: of that run, as ``cluster="docker"`` or ``nodes=5``; see `Config`.
    """
    if system is not None:
        from splitbrain.harness.testing.on_cluster import configure  # noqa: PLC0415 - slow to load

        config = configure(system, faults, time_limit_s, settings)
        run_all: Any = functools.partial(_all_on_cluster, config, seeds or 1)
    elif settings:
        unknown = ", ".join(settings)
        raise ConfigError(f"splitbrain.simulate: {unknown}: only a test with a `system` has such settings")
    elif search is not None:
        run_all = functools.partial(_all_orders, Settings(tuple(faults), time_limit_s), search)
    else:
        run_all = functools.partial(
            _all_simulated, Settings(tuple(faults), time_limit_s), SEEDS if seeds is None else seeds
        )
    decorate = functools.partial(_decorated, run_all=run_all)
    return decorate if test is None else decorate(test)


def _decorated(test: AsyncTest, *, run_all: Callable[[Any], BaseException | None]) -> Callable[..., None]:
    if not inspect.iscoroutinefunction(test):
        raise ConfigError(f"splitbrain.simulate: {test!r} is no async function; write `async def`")
    signature = inspect.signature(test)
    if "sim" not in signature.parameters:
        raise ConfigError(f"splitbrain.simulate: {test.__name__} has no argument `sim`; add it")

    @functools.wraps(test)
    def run_it(*args: Any, **kwargs: Any) -> None:
        __tracebackhide__ = True
        if asyncio._get_running_loop() is not None:  # noqa: SLF001 - asyncio offers no question that does not raise
            raise ConfigError(
                f"{test.__name__} has an event loop of its own, and was called in one that runs; call it from a plain "
                "function"
            )
        try:
            error = run_all(functools.partial(_body, test, args, tuple(kwargs.items())))
        except Interrupted as interrupted:
            raise KeyboardInterrupt(str(interrupted)) from None
        except SplitbrainError as refused:  # the sentence says it all
            error = _refused(str(refused)) if session.get() is not None else refused.with_traceback(None)
        if error is not None:
            __tracebackhide__ = error.__traceback__ is not None  # pytest remarks on it where no frame is left
            raise error from None

    others = [parameter for name, parameter in signature.parameters.items() if name != "sim"]
    run_it.__signature__ = signature.replace(parameters=others)  # type: ignore[attr-defined]  # what pytest looks at
    run_it.scenario = test  # type: ignore[attr-defined]  # for `splitbrain sim run FILE.py:TEST`
    return run_it


def _body(test: AsyncTest, args: Sequence[Any], kwargs: Sequence[tuple[str, Any]], sim: Any) -> Any:
    return functools.partial(rebind(test), *args, sim=sim, **dict(kwargs))


def _order(asked: Session, seeds: int) -> tuple[int, ...]:
    """Which seeds to run: those that failed before come first."""
    wanted = range(asked.seeds or seeds)
    return (asked.seed,) if asked.seed is not None else tuple(dict.fromkeys([*asked.first, *wanted]))


@Tripwire.sweeping()
def _all_simulated(settings: Settings, seeds: int, scenario: Any) -> BaseException | None:
    asked = session.get() or Session()
    settings = replace(settings, watch=asked.watch)
    reached: dict[str, bool] = {}
    seen: set[str] = set()
    order = _order(asked, seeds)
    for done, seed in enumerate(order):
        asked.tell(done, len(order))
        ran = settings.run(scenario, seed, watcher=None if asked.seed is not None else Watcher())
        seen.update(struck(ran))
        for what, did in ran.reached.items():
            reached[what] = reached.get(what, False) or did
        if ran.valid == "valid":
            continue
        if _is_outcome(ran.error):
            return ran.error
        asked.failed = seed
        return _to_raise(explain(scenario, ran, settings))
    if (missed := [what for what, did in reached.items() if not did]) and asked.seed is None:
        return _refused(f"in none of {len(order)} seeds did this hold: {', '.join(missed)}")
    if never := missing(settings.kinds, seen):
        _warn(
            f"no fault struck in any seed ({', '.join(never)}): the test was over before; let it last longer"
        )
    return None


@Tripwire.sweeping()
def _all_orders(settings: Settings, late_max: int, scenario: Any) -> BaseException | None:
    from splitbrain.harness.scenario.orders import search  # noqa: PLC0415 - seldom

    asked = session.get() or Session()
    settings, seed = replace(settings, watch=asked.watch), asked.seed or 0
    found = search(
        lambda lateness: settings.run(scenario, seed, None, Watcher(), lateness),
        late_max,
        SEARCH_S,
        lambda _: None,
    )
    if found.ran.valid != "valid":
        if _is_outcome(found.ran.error):
            return found.ran.error
        asked.failed = seed
        return _to_raise(explain(scenario, found.ran, replace(settings, late=found.late), budget_s=0))
    if not found.is_whole:
        return _refused(
            f"not covered: {counted(found.runs, 'order')} with at most {late_max} late events took {SEARCH_S:g} s, and "
            "there are more; make the test shorter or `search` less"
        )
    return None


def _warn(sentence: str) -> None:
    """A test that passes because a fault did nothing is to be seen."""
    warnings.warn(sentence, stacklevel=2)


def _all_on_cluster(config: Config, seeds: int, test: Any) -> BaseException | None:
    from splitbrain.harness.testing.on_cluster import idle, run_on_cluster  # noqa: PLC0415 - slow to load

    asked = session.get() or Session()
    why_idle: list[dict[str, str]] = []
    for seed in _order(asked, seeds):
        ran, error = run_on_cluster(config, seed, lambda sim: test(sim)())
        if ran.interrupted:
            raise Interrupted(f"interrupted; the run is stored in {ran.directory}")
        if _is_outcome(error):
            return error
        if error is not None or ran.valid != "valid":
            asked.failed = seed
            lines = [*ran.report.splitlines(), f"stored in {ran.directory}"]
            return _told(error or _refused(f"{ran.valid}: {_why(ran)}"), seed, lines)
        why_idle.append(idle(config.faults, ran))
    for kind, why in why_idle[-1].items():
        if all(kind in one for one in why_idle):
            _warn(f"the fault {kind} had no effect: {why}")
    return None


def _why(ran: Run) -> str:
    """The first reason that a run gives."""
    return next(
        (line for check in ran.checks if check.valid == ran.valid for line in check.lines), "see the report"
    )


def _is_outcome(error: BaseException | None) -> bool:
    """Whether the test said `pytest.skip` or the like, which is no failure."""
    names = {kind.__name__ for kind in type(error).__mro__}
    return "OutcomeException" in names and "Failed" not in names


def _to_raise(failure: Failure) -> BaseException:
    """The test's own exception, or one that says what was wrong."""
    ran = failure.ran
    lines = [*failure.story, *([failure.note] if failure.note else []), *ran.notes]
    return _told(ran.error or _refused("\n".join([*ran.lines, *failure.place])), ran.seed, lines)


def _refused(sentence: str) -> BaseException:
    """What is raised where the test itself raised nothing."""
    return (session.get() or Session()).refuse(sentence)


def _told(error: BaseException, seed: int, lines: list[str]) -> BaseException:
    """The exception with the frames of the test alone; its story goes to whoever asks, or into a note."""
    asked, first = session.get(), _own_frames(error)
    if first is not None:
        error = error.with_traceback(first)
    elif isinstance(error, SplitbrainError):  # as of a deadlock, whose message names the lines that wait
        error = asked.refuse(str(error)) if asked is not None else error.with_traceback(None)
    if asked is not None:
        asked.story = lines
    else:
        error.add_note("\n".join([f"seed {seed}", *lines]))
    return error


def _own_frames(error: BaseException) -> Any:
    """The traceback from the first line of the user on, and not further than into a function of ours."""
    step = error.__traceback__
    while step is not None and not is_user_file(step.tb_frame.f_code.co_filename):
        step = step.tb_next
    last = step
    while last is not None and last.tb_next is not None:
        if str(last.tb_next.tb_frame.f_globals.get("__name__")).startswith("splitbrain."):
            last.tb_next = None  # as `sim.eventually`, whose message says it all
            break
        last = last.tb_next
    return step
