"""One seed of a scenario, run and judged by `harness.scenario.checks`.

An exception in a node's program ends that process, and is noted in the report. If a program used something that is not
simulated, it would have behaved differently on a real machine, so its failure is unknown rather than invalid.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import sys
import traceback
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from splitbrain.checkers.history import Op
from splitbrain.harness.errors import ConfigError, InternalError, Interrupted, SplitbrainError, Valid
from splitbrain.harness.interrupts import interruptible
from splitbrain.harness.scenario.checks import check_answers, check_faults, check_properties, check_test
from splitbrain.harness.scenario.conduct import (
    LIMIT_S,
    Conductor,
    Events,
    Injection,
    check_kinds,
    drawn,
    fitted,
)
from splitbrain.harness.scenario.given import Scenario, Sim, Test
from splitbrain.harness.scenario.values import Place
from splitbrain.harness.scenario.watch import Watcher
from splitbrain.harness.sim.isolation.memory import expect_rerun
from splitbrain.harness.sim.isolation.modules import rebind
from splitbrain.harness.sim.isolation.usage import Tripwire
from splitbrain.harness.sim.kernel.delay_bounding import DelaySchedule
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.world import World
from splitbrain.harness.verdict.checks import Check, merged
from splitbrain.nemesis.plan.composition import kinds_in, parse
from splitbrain.nemesis.plan.schedule import kind_of

if TYPE_CHECKING:
    from splitbrain.checkers.models import Model

LINES_MAX = 30
TEST_LIMIT_FACTOR = 20.0  # how much longer than the faults a test may take before it counts as stuck
ATTEMPTS_MAX = 20  # each finds more of what programs would share
LENGTH_SEED = 0
LENGTH_S_MIN = 0.01
STRICTER = {"register": "etcd-register", "cas-register": "etcd-register"}


@dataclass(frozen=True, slots=True)
class Ran:
    """What became of one seed.

    Attributes:
        lines: why it is not valid.
        ops: the recorded history.
        faults: how many were injected.
        notes: what programs ended with, beside being killed; what of their tasks nobody caught; that no fault struck.
        trace: a digest of all that ran.
        events: the faults that were drawn.
        error: what the test raised.
        model: what the operations had to fit.
        reached: for each `splitbrain.sometimes` that the program came to, whether it ever held.
        broken_at: where the first `splitbrain.always` did not hold.
        checks: what the verdict and the lines come from.
        nodes: the names of the nodes.
        injections: the faults that were injected.
        late: the numbers of the events that were late.
        orders: how many orders of events a search ran, this one included.
    """

    seed: int
    valid: Valid
    lines: tuple[str, ...]
    ops: Sequence[Op]
    faults: int
    sim_seconds: float
    notes: tuple[str, ...] = field(default=())
    trace: str = ""
    events: Events = ()
    error: BaseException | None = field(default=None, repr=False, compare=False)
    model: str | None = None
    reached: Mapping[str, bool] = field(default_factory=dict)
    broken_at: Place | None = field(default=None, repr=False, compare=False)
    checks: tuple[Check, ...] = field(default=(), repr=False, compare=False)
    nodes: tuple[str, ...] = ()
    injections: tuple[Injection, ...] = field(default=(), repr=False, compare=False)
    late: tuple[int, ...] = ()
    orders: int = 1

    def with_checks(self, checks: Sequence[Check]) -> Ran:
        """Return this run with the verdict and the lines of these checks."""
        valid = merged(checks)
        # Beside a failure, it does not matter what else the run missed.
        shown = [
            check
            for check in checks
            if check.valid != "valid" and (valid != "invalid" or check.name not in ("stats", "faults"))
        ]
        lines = tuple(line for check in shown for line in check.lines)
        return replace(self, valid=valid, lines=lines[:LINES_MAX], checks=tuple(checks))


def run(  # noqa: PLR0913 - a released signature
    scenario: Scenario, seed: int, *, kinds: Sequence[str] = (), limit_s: float | None = None,
    arg: str | None = None, events: Events | None = None, watcher: Watcher | None = None,
    lateness: DelaySchedule | None = None, require_effect: bool = True,
) -> Ran:  # fmt: skip
    """Run one seed of a scenario under faults of these kinds for about `limit_s`, or for as long as the test takes.

    Args:
        scenario: a function that is given a `Sim`, adds nodes and returns the test; or an async one that is the test.
        seed: fixes every choice of the run.
        kinds: of faults, as `splitbrain sim run --fault` takes them.
        limit_s: seconds of faults.
        arg: for the scenario, as `Sim.arg`.
        events: these faults in place of drawn ones.
        watcher: hears of everything that happens.
        lateness: chooses events that are late.
        require_effect: the run is unknown if kinds are named and no fault is injected. One seed need not have them all.

    Raises:
        NotSimulated: a program asked for something that is not simulated.
        ConfigError: unknown kinds of fault.
    """
    check_kinds(kinds)
    length_s = length(scenario, arg) if kinds and limit_s is None else None

    def choose(world: World) -> Events:
        if events is not None:
            return events
        return drawn(world, kinds, limit_s or LIMIT_S) if length_s is None else fitted(world, kinds, length_s)

    most_s = TEST_LIMIT_FACTOR * max(limit_s or LIMIT_S, length_s or 0.0)
    for _ in range(ATTEMPTS_MAX):
        world = World(seed, inline_executor=False)
        if lateness is not None:
            world.loop.use_delays(lateness)
        conductor = Conductor(
            world, functools.partial(choose, world), watcher.saw if watcher is not None else None
        )
        ran = _attempt(scenario, Sim(world, arg), conductor, most_s, watcher)
        if ran is not None:
            return _with_faults(ran, kinds, require_effect=require_effect) if kinds else ran
        if watcher is None:  # its output was shown
            sys.stderr.write(
                "note: hosts shared what an installed package keeps; the seed runs again without that\n"
            )
        for one in (watcher, lateness):
            if one is not None:
                one.forget()
        expect_rerun()
    raise InternalError(
        f"in each of {ATTEMPTS_MAX} runs of seed {seed}, hosts shared more of what installed packages keep in modules"
    )


def _with_faults(ran: Ran, kinds: Sequence[str], *, require_effect: bool) -> Ran:
    """Add the check of the named kinds of fault."""
    injected = {kind_of(injection.event) for injection in ran.injections}
    missing = [kind for kind in kinds_in(map(parse, kinds)) if kind not in injected]
    if not injected:
        ran = replace(
            ran, notes=(f"no fault was injected: the test was over after {ran.sim_seconds:g} s", *ran.notes)
        )
    return ran.with_checks((*ran.checks, check_faults(missing, is_required=require_effect and not injected)))


def _attempt(
    scenario: Scenario, sim: Sim, conductor: Conductor, most_s: float, watcher: Watcher | None
) -> Ran | None:
    """A run, or None if it has to be repeated, since its hosts shared memory."""
    world = sim.world
    ran = None
    try:
        with (
            watcher.watching(world) if watcher is not None else contextlib.nullcontext(),
            world.isolated(scenario),
        ):
            ran = _run(scenario, sim, conductor, most_s)
    except (NotSimulated, ConfigError):
        if world.memory is None or not world.memory.needs_rerun:
            raise
    assert world.memory is not None, "made with the modules"
    if ran is None or world.memory.needs_rerun:
        return None
    ran = replace(ran, notes=(*ran.notes, *world.memory.shared))
    if world.memory.mixed:  # another process would have gone another way
        ran = ran.with_checks(
            [*map(_doubted, ran.checks), Check("isolation", "unknown", tuple(world.memory.mixed))]
        )
    return ran


@functools.lru_cache(maxsize=16)
def length(scenario: Scenario, arg: str | None = None) -> float:
    """How many virtual seconds the test takes when nothing goes wrong."""
    ran = run(scenario, LENGTH_SEED, arg=arg, watcher=Watcher())
    return max(LENGTH_S_MIN, float(f"{ran.sim_seconds:.2g}"))


def _run(scenario: Scenario, sim: Sim, conductor: Conductor, most_s: float) -> Ran:
    world, claims = sim.world, sim.claims
    with world.patched():
        test = _test_of(rebind(scenario), sim)
    failure: BaseException | None = None
    try:
        # An exception in the midst of a program could be caught by it.
        with interruptible(world.loop.interrupt), claims.listening():
            world.run(lambda: conductor.conduct(test), limit_s=most_s)
    except (NotSimulated, ConfigError, Interrupted, KeyboardInterrupt):
        raise
    except BaseException as error:  # noqa: BLE001 - whatever the test raises is its verdict, `sys.exit` too
        failure = cause(error)
    checks = [check_test(failure), check_properties(claims.broken)]
    unsupported = [f"{host} was refused something and went on: {what}" for host, what in world.unsupported]
    if unsupported:
        checks = [_doubted(check) for check in checks]
    problems = (*unsupported, *conductor.problems())
    checks.append(Check("harness", "unknown" if problems else "valid", problems))
    if sim.model is not None:
        Tripwire.disarm()  # the checker uses numpy and numba
        from splitbrain.harness.verdict.linearizable import check_model  # noqa: PLC0415 - most tests have no model

        model = _model_of(sim.model)
        checks += [check_model(sim.ops, model, of_user=True)] if sim.ops else []
        checks.append(check_answers(sim.ops))
    return Ran(
        seed=world.streams.seed,
        valid="unknown",
        lines=(),
        ops=sim.ops,
        faults=len(conductor.injections),
        sim_seconds=world.loop.now_us / 1e6,
        notes=(*_notes(world), *_looseness(sim)),
        trace=world.loop.trace_sha256,
        events=conductor.events,
        error=failure,
        model=sim.model,
        reached=claims.reached,
        broken_at=claims.place,
        nodes=tuple(world.nodes),
        injections=tuple(conductor.injections.values()),
    ).with_checks(checks)


def _doubted(check: Check) -> Check:
    """Turn a failure that the simulator itself may have caused into unknown."""
    return Check(check.name, "unknown", check.lines) if check.valid == "invalid" else check


def _test_of(scenario: Any, sim: Sim) -> Test:
    """The test, if the factory is what it should be."""
    if inspect.iscoroutinefunction(scenario):
        return functools.partial(_whole_test, scenario, sim)
    try:
        test: Any = scenario(sim)
    except (SplitbrainError, KeyboardInterrupt):
        raise
    except (Exception, SystemExit) as error:
        raise ConfigError(f"the scenario raised {raised(error)}") from error
    if inspect.iscoroutine(test):
        test.close()
        raise ConfigError(
            "the scenario returned a coroutine; let it return the async function, not a call of it"
        )
    if not callable(test):
        raise ConfigError("the scenario returned no test; let it return an async function without arguments")
    if sim.model is not None:
        _model_of(sim.model)
    return test  # type: ignore[no-any-return]


async def _whole_test(scenario: Any, sim: Sim) -> None:
    returned = await scenario(sim)
    if callable(returned):
        raise ConfigError(
            "the async scenario returned a function, which nobody would run; make the scenario a plain function, "
            "or the test itself"
        )


def _model_of(model: object) -> Model:
    if not isinstance(model, str):
        raise ConfigError(f"sim.model is {model!r}; give the name of a model, see docs/models.md")
    from splitbrain.checkers.models import model_by_name  # noqa: PLC0415 - most tests have no model

    try:
        return model_by_name(model)
    except ValueError as error:
        raise ConfigError(f"sim.model: {error}") from None


def cause(error: BaseException) -> BaseException:
    """What went wrong: a group of one exception, as of a `TaskGroup`, says nothing that this one does not."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error


def raised(error: BaseException) -> str:
    """An exception in a user's code, in half a sentence: what, and at which line."""
    what = f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
    if isinstance(error, SyntaxError):
        return what  # it names the line
    frames = traceback.extract_tb(error.__traceback__)
    return f"{what} (line {frames[-1].lineno} of {frames[-1].filename})" if frames else what


def _notes(world: World) -> tuple[str, ...]:
    """What a user wants to know of the programs: how they ended, and what nobody caught, each once and how often."""
    exits = [f"{host.name} {how}" for host in world.hosts.values() for how in host.exits if how != "killed"]
    uncaught = (f"{name}: {message}" for name, message in world.uncaught)
    counted = Counter([*exits, *uncaught])
    notes = [note if count == 1 else f"{note} ({count} times)" for note, count in counted.items()]
    return tuple(notes[:LINES_MAX])


def _looseness(sim: Sim) -> Iterator[str]:
    """What passes although a user may not expect it."""
    if sim.model is None and sim.ops:
        yield "no model has checked the recorded operations; set sim.model, see docs/models.md"
    strict = STRICTER.get(sim.model or "")
    empty = sum(op.type == "ok" and op.f == "read" and op.value is None for op in sim.ops) if strict else 0
    if empty:
        yield (
            f"to the model {sim.model} a read that finds nothing says nothing ({empty} did), and so a lost write can "
            f"pass; {strict} takes it to say that the key is absent"
        )
