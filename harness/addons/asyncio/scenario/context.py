"""`Sim`, the argument of a scenario: it adds hosts, controls the network and records operations.

A scenario is a user's function that adds nodes to a simulation and returns the test, an async function. `Sim` is the
user's interface to the `World`, which holds the simulated hosts, the network and the virtual clock.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import heapq
import inspect
import math
import os
import random
import sys
import types
from asyncio import sleep  # by name, since tests often patch `asyncio.sleep`
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping, Sequence
from typing import Any

import msgspec

from splitbrain.checkers.history import Op, is_transaction
from splitbrain.harness.addons.asyncio.scenario.assertions import Assertions
from splitbrain.harness.addons.asyncio.scenario.capture import Capture
from splitbrain.harness.addons.asyncio.scenario.crashes import ExpectedCrash
from splitbrain.harness.addons.asyncio.scenario.programs import check_spec, run_program
from splitbrain.harness.addons.asyncio.scenario.variables import location_of_function
from splitbrain.harness.addons.asyncio.sim.isolation.modules import Switch
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.addons.asyncio.sim.world.host import Host
from splitbrain.harness.definition.drivers.decoder_errors import with_origin
from splitbrain.harness.errors import ConfigError

Test = Callable[[], Coroutine[Any, Any, Any]]
"""The async function that a scenario returns. The run ends when it returns."""
Scenario = Callable[["Sim"], Test]

OPS_MAX = 1_000_000  # events in the history; an operation has two


class Operation:
    """An operation in flight; see `Sim.operation`."""

    def __init__(self) -> None:
        self.outcome: tuple[str, Any, str | None] | None = None  # "ok" or "fail", the result, the node

    def done(self, value: Any = None, *, ok: bool = True, node: str | None = None) -> None:
        """Record the response: it succeeded with this result, or (`ok=False`) it definitely had no effect."""
        self.outcome = ("ok" if ok else "fail", value, node)


class Sim:
    """The argument of a scenario, used to add nodes, control the network and record operations.

    Attributes:
        world: the hosts and the network.
        arg: the value of `--arg`, or None.
        model: the name of the model that recorded operations are checked against; with None, they are checked
            as `splitbrain check` would.
        strict, fields: the settings of those names, for that check.
        ops: the history so far.
        claims: the results of the assertions `always` and `sometimes`.
        capture: the router for the printed and logged output of the processes.
        expected_crashes, conditions: the arguments passed to `expect_crash` and to `always`.
        programs: the programs that were passed to `node` as strings.
    """

    def __init__(self, world: World, arg: str | None = None) -> None:
        self.world = world
        self.arg = arg
        self.model: str | None = None
        self.strict = False
        self.fields: Sequence[str] = ()
        self.ops: list[Op] = []
        self.claims = Assertions(world)
        self.capture = Capture(world, None)
        self.expected_crashes: list[ExpectedCrash] = []
        self.conditions: list[Callable[[], Any]] = []
        self.programs: set[str] = set()
        # A heap of the history's process numbers that can be reused. As in Jepsen, a process whose operation had an
        # unknown outcome is never reused.
        self._idle_processes: list[int] = []
        self._process_count = 0

    def node(
        self, name: str, program: Callable[[Host], Coroutine[Any, Any, Any]] | str, *, args: Sequence[str] = (),
        env: Mapping[str, str] | None = None,
    ) -> Host:  # fmt: skip
        """Add a host that runs a program each time it starts.

        Args:
            name: the host name.
            program: an async function that takes the `Host`, or the entry point used in production:
                ``"package.module:main"``, ``"package.module"`` (as with ``python -m``) or ``"script.py"``.
            args: the command-line arguments, `sys.argv[1:]`.
            env: environment variables in addition to the test's.
        """
        if isinstance(program, str):
            check_spec(name, program)
            self.programs.add(program)
        elif not callable(program):
            raise ConfigError(
                f"the program of node {name!r} is {program!r}; give an async function of one host, or MODULE:FUNCTION"
            )
        variables = dict(env or {})
        if isinstance(args, str) or not all(
            isinstance(word, str) for word in (*args, *variables, *variables.values())
        ):
            raise ConfigError(
                f"node {name!r} has args={args!r} and env={env!r}; give a list and a dict of strings"
            )

        def start() -> Coroutine[Any, Any, Any]:
            sys.argv = [program.partition(":")[0] if isinstance(program, str) else name, *args]
            os.environ.update(variables)
            self.capture.open_streams()
            if isinstance(program, str):
                return run_program(self.world, program, args)
            self.world.prepare_process()  # repeats the import-time statements that depend on the process
            # If `isolate` named the program's package, the process has imported its own copy: call that one.
            return self._switch.own_version(program)(host)

        host = self.world.host(name, start)
        return host

    def expect_crash(self, *errors: type[BaseException], node: str | None = None) -> None:
        """Allow nodes to raise these exceptions without failing the test.

        Args:
            errors: exception classes; `SystemExit` matches a nonzero exit code.
            node: the only node that may raise them; by default any node.
        """
        unchecked_errors: tuple[Any, ...] = errors
        if not unchecked_errors or not all(
            isinstance(error, type) and issubclass(error, BaseException) for error in unchecked_errors
        ):
            raise ConfigError(f"sim.expect_crash{errors!r}: give one or more classes of exceptions")
        self.expected_crashes.append(ExpectedCrash(errors, node))

    def isolate(self, *packages: str) -> None:
        """Make each process of each node import its own copy of these packages, with separate classes.

        Raises:
            ConfigError: one of the packages has not been imported.
        """
        for package in packages:
            if package not in sys.modules:
                raise ConfigError(
                    f"sim.isolate({package!r}): no such package is imported; import it in the scenario"
                )
        self._switch.isolate(packages)

    @property
    def _switch(self) -> Switch:
        """The object that swaps in the running process's own copies of the packages that `isolate` named."""
        assert self.world.switch is not None, "set before the factory is called"
        return self.world.switch

    def stream(self, name: str) -> random.Random:
        """Return a random number generator for the test's own choices, derived from the seed and `name`."""
        return self.world.streams.stream(f"test/{name}")

    def partition(self, *groups: str | Collection[str], one_way: bool = False) -> None:
        """Block the links between hosts or groups of hosts until `heal` is called. The test's own host is ``"test"``.

        Args:
            groups: two or more host names, or collections of host names.
            one_way: block only the traffic from each group to the groups listed after it.
        """
        links = self._links("partition", groups, one_way=one_way)
        self.world.network.control.cut.update(links)
        self.world.note_fault()
        self._emit("partition", groups)

    def heal(self) -> None:
        """Restore all links that `partition` has blocked."""
        self.world.network.control.cut.clear()
        self._emit("heal")

    def hold(self, *groups: str | Collection[str], one_way: bool = False) -> None:
        """Delay all messages between hosts until `release` is called. The arguments are those of `partition`."""
        self.world.network.control.hold(self._links("hold", groups, one_way=one_way))
        self.world.note_fault()
        self._emit("hold", groups)

    def release(self, *groups: str | Collection[str]) -> None:
        """Deliver in order the messages that `hold` has delayed: those between the given hosts, or by default all."""
        control = self.world.network.control
        control.release(self._links("release", groups) if groups else list(control.held))
        self._emit("release", groups)

    def _links(
        self, method: str, groups: Sequence[str | Collection[str]], *, one_way: bool = False
    ) -> list[tuple[str, str]]:
        """Return the (source, destination) pairs between different groups; with `one_way`, only to later groups."""
        sides = [(group,) if isinstance(group, str) else tuple(group) for group in groups]
        unknown = [name for side in sides for name in side if name not in self.world.hosts]
        if unknown or len(sides) < 2:
            known = ", ".join(self.world.hosts)
            reason = (
                f"there is no host {unknown[0]!r}" if unknown else "it takes two hosts or groups of hosts"
            )
            raise ConfigError(f"sim.{method}: {reason}; the hosts are {known}")
        pairs = [
            (a, b)
            for index, side in enumerate(sides)
            for other in sides[index + 1 :]
            for a in side
            for b in other
        ]
        return pairs if one_way else [*pairs, *((b, a) for a, b in pairs)]

    def _emit(self, action: str, groups: Sequence[str | Collection[str]] = ()) -> None:
        """Add a network action of the test to the timeline."""
        sides = (group if isinstance(group, str) else " ".join(group) for group in groups)
        self.world.emit("test", f"{action} {' | '.join(sides)}".rstrip())

    def always(self, condition: Callable[[], Any], what: str) -> None:
        """Assert that a condition holds from now on, after every step of every program; `what` names the assertion.

        The condition must be a plain function without arguments or side effects, such as
        ``lambda: sum(node.leads for node in nodes) <= 1``.
        """
        if not isinstance(condition, types.FunctionType) or inspect.iscoroutinefunction(condition):
            raise ConfigError(f"sim.always({condition!r}): give a plain function without arguments")
        world = self.world
        self.conditions.append(condition)

        def check() -> None:
            details = {}
            try:
                holds = bool(condition())
            except Exception as error:  # noqa: BLE001 - a condition that raises does not hold
                holds, details["it"] = False, f"raised {error!r}"
            if not holds:
                world.checks = tuple(other for other in world.checks if other is not check)
                # Report the variables that the condition captures, and its exception if it raised one.
                details = {**inspect.getclosurevars(condition).nonlocals, **details}
                self.claims.always(False, what, details, location_of_function(condition))

        # The world calls its `checks` after each step. A failed one removes itself, so that it is reported once.
        world.checks = (*world.checks, check)

    async def eventually(self, condition: Callable[[], Any], *, within: float, every: float = 0.01) -> Any:
        """Wait until a condition returns a true value, and return that value.

        Args:
            condition: a plain or async function, which is polled. An exception counts as a false result.
            within: the timeout, in virtual seconds.
            every: the polling interval, in virtual seconds.

        Raises:
            AssertionError: the condition did not hold before the timeout.
        """
        return await eventually(condition, within=within, every=every)

    @contextlib.contextmanager
    def operation(self, f: str, key: Any = None, value: Any = None) -> Iterator[Operation]:
        """Record an operation in the history, with the block as its body.

        As in Jepsen, `f` names the operation, such as ``"read"``, and `value` is its argument.

        The outcome is `ok` or `fail` if the block calls `Operation.done`, and otherwise `info` (indeterminate). An
        `OSError` or `IncompleteReadError` from the block is suppressed.
        """
        for part in (key, value):
            _check_json(f, part)
        process = heapq.heappop(self._idle_processes) if self._idle_processes else self._new_process()
        self._record(process, "invoke", f, key=key, value=value)
        operation = Operation()
        error: str | None = None
        try:
            yield operation
        except OSError as raised:  # TimeoutError and every broken connection
            error = type(raised).__name__
        except asyncio.IncompleteReadError as raised:
            error = type(raised).__name__
        except Exception as raised:  # the test may catch it, and a strict check must still see it
            error = with_origin(type(raised).__name__, raised)
            if raised.__cause__ is not None:
                error = with_origin(error, raised.__cause__)
            raise
        finally:
            if operation.outcome is None:
                self._record(process, "info", f, key=key, value=value, error=error or "unknown")
            else:
                outcome_type, result, node = operation.outcome
                _check_json(f, result)
                heapq.heappush(self._idle_processes, process)
                recorded = _recorded_value(value, result) if outcome_type == "ok" else value
                self._record(process, outcome_type, f, key=key, value=recorded, node=node)

    def _new_process(self) -> int:
        self._process_count += 1
        return self._process_count - 1

    def _record(self, process: int | str, type_: Any, f: str, **fields: Any) -> None:
        if len(self.ops) >= OPS_MAX:
            raise ConfigError(f"the scenario recorded {OPS_MAX} lines; let it end earlier")
        now_ns = self.world.loop.now_us * 1000
        if self.ops:  # events with equal times would count as concurrent, even those of one client
            now_ns = max(now_ns, self.ops[-1].time_ns + 1)
        snapshot = copy.deepcopy(fields)  # the program may mutate these values later
        self.ops.append(Op(index=len(self.ops), time_ns=now_ns, process=process, type=type_, f=f, **snapshot))


async def eventually(condition: Callable[[], Any], *, within: float, every: float) -> Any:
    """Wait until a condition holds, on any event loop; see `Sim.eventually`."""
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + within
    while True:
        try:
            result = condition()
            result = await result if inspect.isawaitable(result) else result
            outcome = f"it returned {result!r}"
        except Exception as error:  # noqa: BLE001 - a node that does not answer yet
            result, outcome = None, f"it raised {error!r}"
        if result:
            return result
        if loop.time() >= deadline_s:
            name = getattr(condition, "__qualname__", repr(condition))
            raise AssertionError(f"{name} did not hold within {within:g} s; in the end {outcome}")
        await sleep(every)


def _recorded_value(argument: Any, result: Any) -> Any:
    """Return the value to record for a successful operation.

    That is its result, or its argument if the result is None or if only the argument is a transaction.
    """
    is_mismatch = is_transaction(argument) and not is_transaction(result)
    return argument if result is None or is_mismatch else result


def _check_json(f: str, value: Any) -> None:
    """Reject a value that cannot be stored as JSON."""
    if value is None or isinstance(value, (bool, int, str)):
        return
    try:
        msgspec.json.encode(value)
        _check_numbers(value)
    except (TypeError, ValueError, OverflowError) as error:
        raise ConfigError(
            f"the scenario recorded {f} of {value!r}, which is not valid JSON: {error}"
        ) from None


def _check_numbers(value: Any) -> None:
    """Raise `ValueError` for NaN or infinity at any depth, which the JSON encoder would write as null."""
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError(f"{value} is not a JSON number")
    if isinstance(value, (list, tuple)):
        for item in value:
            _check_numbers(item)
    elif isinstance(value, dict):
        _check_numbers(list(value.values()))
