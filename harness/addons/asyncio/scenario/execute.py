"""Runs one seed of a scenario, and judges it with `harness.addons.asyncio.scenario.checks`.

A scenario is a user's function that adds nodes to a `World` (simulated hosts, network and time) and returns the test.

All nodes run in this interpreter, so their global variables must be swapped whenever another node runs. The world's
`memory` learns which variables need that by seeing them change. So one seed can take several attempts: an attempt is
discarded if it reveals state that the nodes shared, or if it was only a trial of the user's import-time statements
(`harness.addons.asyncio.scenario.setup`).

If a program used something that is not simulated, it would have behaved differently on a real machine, so its failure
is unknown rather than invalid.
"""

from __future__ import annotations

import contextlib
import functools
import inspect
import sys
import traceback
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from splitbrain.checkers.history import Op
from splitbrain.checkers.validity import Judged, Validity
from splitbrain.harness.addons.asyncio.scenario import blind_assertions
from splitbrain.harness.addons.asyncio.scenario.capture import Capture
from splitbrain.harness.addons.asyncio.scenario.checks import check_test
from splitbrain.harness.addons.asyncio.scenario.context import Scenario, Sim, Test
from splitbrain.harness.addons.asyncio.scenario.crashes import check_nodes, exits_of
from splitbrain.harness.addons.asyncio.scenario.differences import clock_hint, missing_attribute
from splitbrain.harness.addons.asyncio.scenario.faults import (
    LIMIT_S,
    FaultPlan,
    Injection,
    ScenarioFaults,
    check_kinds,
    draw_faults,
    fit_faults,
)
from splitbrain.harness.addons.asyncio.scenario.observer import ScenarioObserver
from splitbrain.harness.addons.asyncio.scenario.setup import (
    TRIAL,
    Setup,
    fixtures_of,
    needs_trials,
    run_trials,
)
from splitbrain.harness.addons.asyncio.scenario.variables import Location
from splitbrain.harness.addons.asyncio.sim.isolation.memory import expect_rerun
from splitbrain.harness.addons.asyncio.sim.isolation.usage import Tripwire
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.errors import ConfigError, InternalError, Interrupted, SplitbrainError, Valid
from splitbrain.harness.process.interrupts import interruptible
from splitbrain.harness.run.checks.base import Check, merged, weak_passes
from splitbrain.harness.run.checks.coverage.effect import check_faults, without_effect
from splitbrain.harness.run.checks.nodes.completion import check_harness
from splitbrain.harness.run.checks.nodes.properties import check_properties
from splitbrain.harness.seeds import Reseed
from splitbrain.harness.sim.kernel.delay_bounding import DelaySchedule
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.node_exits import NodeExit
from splitbrain.nemesis.plan.composition import kinds_in, parse
from splitbrain.nemesis.plan.kinds import kind
from splitbrain.nemesis.plan.schedule import kind_of

if TYPE_CHECKING:
    from splitbrain.checkers.models import Model

LINES_MAX = 30  # of a result's reasons, and of its notes
TEST_LIMIT_FACTOR = 20.0  # a test counts as stuck after this many times the period of its faults
ATTEMPTS_MAX = 20  # runs of one seed; each isolates more of the global state that hosts would share
LENGTH_SEED = 0  # the seed with which `length` measures a test
LENGTH_S_MIN = 0.01


@dataclass(frozen=True, slots=True)
class Ran(Judged):
    """The verdict, history and injected faults of one seed. It is true only if it is valid.

    Attributes:
        valid: the verdict: "valid", "invalid" or "unknown".
        lines: the reasons why the verdict is not "valid".
        ops: the recorded history.
        faults: the number of injected faults.
        notes: abnormal exits of programs, uncaught exceptions of their tasks, and warnings.
        trace: a digest of all callbacks that ran.
        events: the planned faults.
        error: the unexpected exception of a node, or else the exception of the test.
        crashed_at_us: the time at which the node raised that exception.
        model: the name of the model for the history.
        reached: for each `splitbrain.sometimes` that the program reached, whether it ever held.
        broken_at: the source location of the first `splitbrain.always` that failed.
        checks: the checks from which `valid` and `lines` are derived.
        nodes: the names of the nodes.
        injections: the faults that were injected.
        late: the sequence numbers of the simulator's events that a search delayed
            (`harness.addons.asyncio.scenario.runner`).
        orders: the number of schedules (orders of events) that this search ran, including this one.
        record: the faults and the exits of nodes, as a run on a cluster has them.
    """

    seed: int
    valid: Valid
    lines: tuple[str, ...]
    ops: Sequence[Op]
    faults: int
    sim_seconds: float
    notes: tuple[str, ...] = field(default=())
    trace: str = ""
    events: FaultPlan = ()
    error: BaseException | None = field(default=None, repr=False, compare=False)
    model: str | None = None
    reached: Mapping[str, bool] = field(default_factory=dict)
    broken_at: Location | None = field(default=None, repr=False, compare=False)
    checks: tuple[Check, ...] = field(default=(), repr=False, compare=False)
    nodes: tuple[str, ...] = ()
    injections: tuple[Injection, ...] = field(default=(), repr=False, compare=False)
    late: tuple[int, ...] = ()
    orders: int = 1
    crashed_at_us: int | None = field(default=None, repr=False, compare=False)
    record: RunRecord = field(default_factory=RunRecord, repr=False, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "valid", Validity(self.valid))

    def _reasons(self) -> list[str]:
        return [f"seed {self.seed} is {self.valid}", *self.lines]

    def with_checks(self, checks: Sequence[Check]) -> Ran:
        """Return a copy whose verdict and lines are derived from these checks."""
        valid = merged(checks)
        # Once a run has failed, a lack of operations or of faults is not worth reporting.
        shown = [
            check
            for check in checks
            if check.valid != "valid" and not (valid == "invalid" and check_kind(check.name).shows_no_bug)
        ]
        lines = tuple(line for check in shown for line in check.lines)
        return replace(self, valid=valid, lines=lines[:LINES_MAX], checks=tuple(checks))


def run(  # noqa: PLR0913 - a released signature
    scenario: Scenario, seed: int, *, kinds: Sequence[str] = (), limit_s: float | None = None,
    arg: str | None = None, events: FaultPlan | Callable[[Sequence[str]], FaultPlan] | None = None,
    watcher: ScenarioObserver | None = None,
    lateness: DelaySchedule | None = None, require_effect: bool = True, require_each: bool = False,
    crash_model: str = "strict", reseed: Reseed | None = None, strict: bool = False, fields: Sequence[str] = (),
) -> Ran:  # fmt: skip
    """Run and check one seed of a scenario.

    Args:
        scenario: a function that takes a `Sim`, adds nodes and returns the test; or an async function that is the test.
        seed: the seed of all random choices.
        kinds: the kinds of fault, as in `splitbrain sim run --fault`.
        limit_s: the period during which faults are injected; by default it is fitted to the duration of the test.
        arg: the value of `Sim.arg`.
        events: faults to inject instead of random ones, or a function that returns them for the scenario's nodes.
        watcher: an observer that records the run and captures its output.
        lateness: a schedule that chooses the events to delay.
        require_effect: whether the verdict is unknown if `kinds` is given and no fault had an effect.
        require_each: whether it is unknown if any kind was injected without effect. A test may end before a kind is
            due.
        crash_model: `strict`, `ext4` or `ordered`, as in `--crash-model`.
        reseed: a time from which the run draws other random numbers.
        strict: whether the verdict is unknown if the model ignores anything that was recorded.
        fields: what errors and results mean, as in `--field`.

    Raises:
        NotSimulated: a program used a feature that the simulator does not support.
        ConfigError: a kind of fault is unknown.
    """
    check_kinds(kinds)
    length_s = length(scenario, arg) if kinds and limit_s is None else None

    def choose_faults(world: World) -> FaultPlan:
        if events is not None:
            return events(tuple(world.nodes)) if callable(events) else events
        return (
            draw_faults(world, kinds, limit_s or LIMIT_S)
            if length_s is None
            else fit_faults(world, kinds, length_s)
        )

    timeout_s = TEST_LIMIT_FACTOR * max(limit_s or LIMIT_S, length_s or 0.0)
    for _ in range(ATTEMPTS_MAX):
        world = World(seed, inline_executor=False, crash_model=crash_model)
        world.streams.schedule(reseed, world.loop.post)
        if lateness is not None:
            world.loop.use_delays(lateness)
        faults = ScenarioFaults(
            world, functools.partial(choose_faults, world), watcher.emit if watcher is not None else None
        )
        sim = Sim(world, arg)
        sim.strict, sim.fields = strict, fields
        result = _run_isolated(scenario, sim, faults, timeout_s, watcher)
        if result is not None:
            return (
                _with_faults(result, kinds, require_effect=require_effect, require_each=require_each)
                if kinds
                else result
            )
        # The attempt was discarded. `run_trials` leaves a host named `TRIAL`; without one, the nodes shared state.
        was_trial = TRIAL in world.hosts
        if watcher is None and not was_trial:  # the user saw this attempt's output, and will see it again
            sys.stderr.write(
                "note: hosts shared global state of a module; rerunning the seed with that state isolated\n"
            )
        for stateful in (watcher, lateness):
            if stateful is not None:
                stateful.forget()  # drop what it recorded during the discarded attempt
        expect_rerun()  # tells the isolation of variables that the next run repeats this one
    raise InternalError(
        f"in each of {ATTEMPTS_MAX} runs of seed {seed}, hosts shared more global state of modules"
    )


def _with_faults(result: Ran, kinds: Sequence[str], *, require_effect: bool, require_each: bool) -> Ran:
    """Add the check `faults`: whether the requested kinds of fault were injected and had an effect."""
    injected = {kind_of(injection.event) for injection in result.injections}
    requested = kinds_in(map(parse, kinds))
    # The reason for each kind that had no effect. None stands for the overlaps of faults with operations, which a
    # scenario does not measure.
    ineffective = without_effect(requested, result.record.faults, None, is_test_driven=True)
    if result.record.facts.messages_sent and not require_each:
        # A network fault that met no message is only noted, provided that the run sent any. As on a cluster, a link can
        # be broken although its nodes talk only to clients.
        for name in [name for name in ineffective if name in injected and kind(name).category == "network"]:
            del ineffective[name]
            result = replace(result, notes=(*result.notes, f"fault {name} met no message"))
    none_had_effect = injected <= ineffective.keys()
    some_had_no_effect = not injected.isdisjoint(ineffective)
    lacks_required_effect = (require_effect and none_had_effect) or (require_each and some_had_no_effect)
    if not injected:
        result = replace(
            result,
            notes=(f"no fault was injected: the test was over after {result.sim_seconds:g} s", *result.notes),
        )
    return result.with_checks((*result.checks, check_faults(ineffective, is_required=lacks_required_effect)))


def _run_isolated(
    scenario: Scenario, sim: Sim, faults: ScenarioFaults, timeout_s: float, watcher: ScenarioObserver | None
) -> Ran | None:
    """Run the scenario; return None if it must be repeated because more global state must be isolated."""
    world = sim.world
    result, fixtures = None, fixtures_of(scenario)
    sim.capture = Capture(world, watcher)
    try:
        with (
            watcher.observing(world) if watcher is not None else contextlib.nullcontext(),
            sim.capture.installed(),
            world.isolated(scenario, fixtures.shared),
        ):
            if needs_trials(world):
                run_trials(world)
                return None
            setup = Setup(world, fixtures)
            with setup.done():  # the block runs with the processes prepared and the fixtures set up
                result = _run(scenario, sim, faults, timeout_s, setup)
            if not setup.is_complete():  # the run used a module that had not been prepared
                return None
            setup.check_patches(sim.programs)
    except (NotSimulated, ConfigError):
        # Shared state may have caused the error. If some was found, the next attempt decides.
        if world.memory is None or not world.memory.needs_rerun:
            raise
    assert world.memory is not None, "made with the modules"
    if result is None or world.memory.needs_rerun:
        return None
    result = replace(result, notes=(*result.notes, *world.memory.sharing_notes))
    if world.memory.interference:  # with truly separate processes, the run might have differed
        isolation = Check("isolation", "unknown", tuple(world.memory.interference), code="not-isolated")
        result = result.with_checks(
            [*(_as_unknown(check, isolation.code) for check in result.checks), isolation]
        )
    return result


@functools.lru_cache(maxsize=16)
def length(scenario: Scenario, arg: str | None = None) -> float:
    """Return the test's duration in virtual seconds when no fault is injected."""
    result = run(scenario, LENGTH_SEED, arg=arg, watcher=ScenarioObserver())
    return max(LENGTH_S_MIN, float(f"{result.sim_seconds:.2g}"))


def _run(scenario: Scenario, sim: Sim, faults: ScenarioFaults, timeout_s: float, setup: Setup) -> Ran:
    """Build and run the test in the isolated world, then collect its checks, notes and faults."""
    world, assertions = sim.world, sim.claims
    # A scenario that is a plain function (a factory of the test) runs user code now, so the standard library must be
    # patched for it. Patching takes half the time of a short run, so it is skipped for an async scenario and for a
    # `splitbrain.simulate` test (which has `fixtures`): their code runs only later, in the world.
    is_async = inspect.iscoroutinefunction(scenario)
    if is_async or hasattr(scenario, "fixtures"):
        test = _test_of(scenario, sim)
    else:
        with world.patched():
            test = _test_of(scenario, sim)
    setup.note_test(scenario if is_async else test)

    async def main() -> None:
        async with fixtures_of(scenario).around_test():
            await faults.run_test(test)

    test_error: BaseException | None = None
    try:
        # Ctrl-C stops the loop between callbacks, since a program could catch a `KeyboardInterrupt`.
        with interruptible(world.loop.interrupt), assertions.listening():
            world.run(main, limit_s=timeout_s)
    except (NotSimulated, ConfigError, Interrupted, KeyboardInterrupt):
        raise
    except BaseException as error:  # noqa: BLE001 - whatever the test raises is its verdict, `sys.exit` too
        test_error = _unwrap(error)

    # Each exit of a node, paired with the exception that caused it.
    exits = list(exits_of(world.crashes, sim.expected_crashes))
    # The first exit that no fault explains takes precedence over the test's own exception.
    unexcused_crash = None
    cause = test_error
    crashed_at_us = None
    for node_exit, exit_error in exits:
        if node_exit.excuse is None:
            unexcused_crash = (node_exit, exit_error)
            cause = exit_error
            crashed_at_us = node_exit.at_ns // 1000
            break
    if cause is not None and (message := missing_attribute(cause)) is not None:
        raise ConfigError(f"{raised(cause)}: {message}")
    checks = [check_nodes(unexcused_crash), check_test(test_error), check_properties(assertions.broken)]

    # Calls that the simulator does not support make the failures so far unknown; see the module's docstring.
    unsupported = [
        f"{host} caught the error of an unsupported call and continued: {call}"
        for host, call in world.unsupported
    ]
    if unsupported:
        checks = [_as_unknown(check, code="not-simulated") for check in checks]

    assert world.memory is not None, "made with the modules"
    # Assertions on global variables that only nodes changed, which the test cannot see.
    blind = blind_assertions.find(world.memory, setup.test, sim.conditions)
    record = _record_of(world, faults, [node_exit for node_exit, _ in exits])
    record.add_problems(*unsupported, code="not-simulated")
    if faults.injector is not None:
        record.add_problems(*faults.injector.problems, code="fault-failed")
    hints = []
    if hint := clock_hint(cause):
        hints.append(hint)
    # A blind assertion in the test's own module makes the run unknown. One elsewhere only gets a hint.
    blind_in_test = []
    for assertion in blind:
        if assertion.is_in_test_module:
            blind_in_test.append(assertion.message)
        else:
            hints.append(assertion.message)
    record.add_problems(*blind_in_test, code="not-isolated")
    checks.append(check_harness(record))

    if sim.model is not None or sim.ops:
        Tripwire.disarm()  # stop watching for accesses to modules: the checker reads the clock and sets a timer
        from splitbrain.harness.addons.asyncio.scenario import recorded  # noqa: PLC0415 - most tests record nothing

        checks += recorded.checks_of(sim, _model_of(sim.model) if sim.model is not None else None, record)

    notes = list(_notes(world))
    for check in checks:
        notes += check.unchecked
    notes += weak_passes(checks)
    notes += hints
    injections = [
        Injection(fault.event, fault.description, fault.started_ns or 0, fault.stopped_ns)
        for fault in record.faults
    ]
    return Ran(
        seed=world.streams.seed,
        valid="unknown",  # `with_checks` below sets this and `lines`
        lines=(),
        ops=sim.ops,
        faults=len(record.faults),
        sim_seconds=world.loop.now_us / 1e6,
        notes=tuple(notes),
        trace=world.loop.trace_sha256,
        events=faults.events,
        error=cause,
        crashed_at_us=crashed_at_us,
        model=sim.model,
        reached=assertions.reached,
        broken_at=assertions.location,
        nodes=tuple(world.nodes),
        injections=tuple(injections),
        record=record,
    ).with_checks(checks)


def _record_of(world: World, faults: ScenarioFaults, exits: list[NodeExit]) -> RunRecord:
    record = RunRecord(exits=exits, is_test_driven=True, end_ns=world.now_ns(), nodes=tuple(world.nodes))
    record.stored_facts["messages_sent"] = world.network.sent
    if any(host.files.has_crashed_with_data for host in world.hosts.values()):
        record.stored_facts["disk_backend"] = "simulator"
    if faults.injector is not None:
        injected = (fault for fault in faults.injector.faults if fault.started_ns is not None)
        record.faults = sorted(injected, key=lambda fault: fault.event.start_ms)
    return record


def _as_unknown(check: Check, code: str) -> Check:
    """Turn a failure that the simulator itself may have caused into unknown."""
    return Check(check.name, "unknown", check.lines, code=code) if check.valid == "invalid" else check


def _test_of(scenario: Any, sim: Sim) -> Test:
    """Call the scenario, and validate the test that it returns."""
    if inspect.iscoroutinefunction(scenario):
        return functools.partial(_run_async_scenario, scenario, sim)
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


async def _run_async_scenario(scenario: Any, sim: Sim) -> None:
    """Run an async scenario, which is itself the test."""
    returned = await scenario(sim)
    if callable(returned):
        raise ConfigError(
            "the async scenario returned a function, which would never be called; make the scenario a plain "
            "function, or the test itself"
        )


def _model_of(model: object) -> Model:
    if not isinstance(model, str):
        raise ConfigError(f"sim.model is {model!r}; give the name of a model, see docs/models.md")
    from splitbrain.checkers.models import model_by_name  # noqa: PLC0415 - most tests have no model

    try:
        return model_by_name(model)
    except ValueError as error:
        raise ConfigError(f"sim.model: {error}") from None


def _unwrap(error: BaseException) -> BaseException:
    """Unwrap exception groups with a single member, such as those of a `TaskGroup`."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error


def raised(error: BaseException) -> str:
    """Describe an exception in user code, with its line."""
    summary = f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
    if isinstance(error, SyntaxError):
        return summary  # it names the line
    frames = traceback.extract_tb(error.__traceback__)
    return f"{summary} (line {frames[-1].lineno} of {frames[-1].filename})" if frames else summary


def _notes(world: World) -> tuple[str, ...]:
    """Summarize abnormal exits and uncaught exceptions, with counts."""
    exits = [
        f"{host.name} {description}"
        for host in world.hosts.values()
        for description in host.exits
        if description != "killed"
    ]
    uncaught = (f"{name}: {message}" for name, message in world.uncaught)
    counted = Counter([*exits, *uncaught])
    notes = [note if count == 1 else f"{note} ({count} times)" for note, count in counted.items()]
    return tuple(notes[:LINES_MAX])
