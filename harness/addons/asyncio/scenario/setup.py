"""Prepares the simulated processes of a run: the user's modules, the test's fixtures, and the test's monkeypatches.

The test and the nodes' programs are simulated processes that take turns in one interpreter. They share the user's
imported modules, but the world's `Memory` gives each its own copy of the modules' variables. Two things follow:

- Top-level statements that depend on the process, such as one that reads an environment variable, must be repeated in
  each process. A trial run finds them (`harness.addons.asyncio.sim.isolation.import_effects`).
- A monkeypatch by the test would change only the test's copy, so it is applied to all processes. The patched object is
  called its target. If a patch cannot reach the nodes, the user gets an error.
"""

from __future__ import annotations

import contextlib
import inspect
import logging
import sys
import types
from asyncio import sleep  # by name, since tests often patch `asyncio.sleep`
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any

from splitbrain.harness.addons.asyncio.sim.isolation import import_effects, overrides
from splitbrain.harness.addons.asyncio.sim.isolation.memory import Memory
from splitbrain.harness.addons.asyncio.sim.isolation.modules import file_of
from splitbrain.harness.addons.asyncio.sim.patches.base import Active
from splitbrain.harness.addons.asyncio.sim.world import TEST, World
from splitbrain.harness.addons.asyncio.sim.world.world import silenced
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.sim.kernel import cpython

TARGETS_MAX = 10_000  # patched objects that are remembered
TRIAL = "<trial>"  # the name of the host on which `run_trials` runs


class Fixtures:
    """The fixtures that a test runner sets up around each run; a scenario may have one as its attribute `fixtures`.

    Attributes:
        shared: values that outlive a run, and that all processes share.
    """

    shared: Sequence[Any] = ()

    def set_up(self) -> None:
        """Set up before the world runs."""

    def tear_down(self) -> None:
        """Undo `set_up`, even if that has failed."""

    def around_test(self) -> AbstractAsyncContextManager[None]:
        """Set up and tear down what needs the event loop."""
        return contextlib.nullcontext()


def fixtures_of(scenario: Any) -> Fixtures:
    """Return the fixtures of a scenario; those of a plain function do nothing."""
    fixtures = getattr(scenario, "fixtures", None)
    return fixtures if isinstance(fixtures, Fixtures) else _NO_FIXTURES


_NO_FIXTURES = Fixtures()


def needs_trials(world: World) -> bool:
    """Whether the world uses a module that `run_trials` has not seen."""
    return import_effects.needs_trials(_memory_of(world).user_modules())


def run_trials(world: World) -> None:
    """Find the top-level statements of the user's modules that depend on the process. The world cannot be reused."""

    @contextlib.contextmanager
    def recording() -> Iterator[list[str]]:
        """Collect the names of the simulated features that the block uses."""
        uses: list[str] = []
        socket_count, handler_count = len(world.sockets), len(logging.root.handlers)
        Active.on_call = uses.append  # each patched function of the standard library reports its name
        try:
            yield uses
        finally:
            Active.on_call = None
            if len(world.sockets) != socket_count:
                uses.append("socket")
            if len(logging.root.handlers) != handler_count:
                uses.append("log")

    async def program() -> None:
        import_effects.run_trials(_memory_of(world).user_modules(), recording)

    world.host(TRIAL, program)
    world.observer = None
    with silenced(), contextlib.suppress(ConfigError):
        world.run(lambda: sleep(0.001))  # a test that only gives the host time to start


class Setup:
    """The preparation of one run, inside `World.isolated`."""

    def __init__(self, world: World, fixtures: Fixtures) -> None:
        self._world, self._fixtures = world, fixtures
        self._memory = _memory_of(world)
        self._effects = import_effects.ImportEffects(self._memory.user_modules())
        self.test: Callable[..., Any] | None = None  # the user's function
        self._has_started_nodes = False
        self._early_targets: list[Any] = []  # patched before the first node started
        self._late_targets: list[Any] = []  # patched after that

    @contextlib.contextmanager
    def done(self) -> Iterator[None]:
        """Run the block with the setup done: the test's process prepared, and the fixtures set up.

        Each node's process is prepared when it starts. The fixtures are torn down after the block.
        """
        world = self._world
        with world.patched() if self._effects.uses_process else contextlib.nullcontext():
            self._effects.apply_to_test()
        world.prepare_process = self._prepare_node
        # `watching_tools` calls `_override` around each patch that is made with a monkeypatching tool.
        if self._fixtures is _NO_FIXTURES:
            with overrides.watching_tools(self._override):
                yield
            return
        with overrides.watching_tools(self._override):
            try:
                with world.preparing():
                    self._fixtures.set_up()
                yield
            finally:
                with world.preparing():
                    self._fixtures.tear_down()

    def note_test(self, test: Callable[..., Any]) -> None:
        """Remember the test function, so that the attributes assigned in its source are changed in all processes."""
        # Unwrap `functools.partial` objects, and then decorators.
        while isinstance(inner := getattr(test, "func", None), types.FunctionType | types.MethodType):
            test = inner
        self.test = inspect.unwrap(test)
        if (code := getattr(self.test, "__code__", None)) is not None:
            self._memory.names_set_by_test = overrides.assigned_names(code)

    def is_complete(self) -> bool:
        """Whether every module that the run used was prepared; if not, the run must be repeated."""
        return self._effects.covers(self._memory.user_modules())

    def check_patches(self, programs: Collection[str]) -> None:
        """Raise `ConfigError` if a patch of the test did not reach the nodes. `programs` are those given as strings."""
        if not self._has_started_nodes:
            return
        assert self._world.switch is not None, "set with the memory"
        for target in (*self._early_targets, *self._late_targets):
            name = (
                target.__name__ if isinstance(target, types.ModuleType) else getattr(target, "__module__", "")
            )
            if _is_run_as_main(str(name), programs):
                raise ConfigError(
                    f"the test has patched {name}, but a node runs another copy of it as __main__; give the program as "
                    f"{name}:FUNCTION"
                )
            if self._world.switch.is_per_process(str(name)):
                raise ConfigError(
                    f"the test has patched {name}, but each node imports its own copy, without the patch; remove "
                    "sim.isolate, or patch it in the node's program"
                )
        if (statement := self._effects.lost_patch(self._early_targets, self._late_targets)) is not None:
            raise ConfigError(
                f"a patch does not reach the nodes: each makes the patched object again, by {statement}, since it "
                "depends on the process; patch the module's variable or the object's class instead"
            )

    def _prepare_node(self) -> None:
        assert self._world.switch is not None, "set with the memory"
        self._has_started_nodes = True
        self._effects.apply_to_node(self._world.switch.isolated)

    @contextlib.contextmanager
    def _override(self, targets: list[Any]) -> Iterator[None]:
        """Apply the patch that the block makes to `targets` in all processes, if the test is the one making it."""
        if self._world.current().host.name != TEST:
            yield
            return
        # The environment before the patch. It matters only if nodes are running, since they have their own copies.
        environment_before = dict(cpython.environ_data()) if self._has_started_nodes else None
        with self._memory.in_all_processes():
            yield
        patched = self._late_targets if self._has_started_nodes else self._early_targets
        if len(patched) < TARGETS_MAX:
            patched += targets
        if environment_before is not None and environment_before != cpython.environ_data():
            self._share_environment(environment_before, cpython.environ_data())

    def _share_environment(self, before: dict[bytes, bytes], after: dict[bytes, bytes]) -> None:
        """Repeat the test's changes of environment variables in all running nodes."""
        for host in self._world.hosts.values():
            if host.name != TEST and host.process is not None and host.process.environment is not None:
                variables = host.process.environment.environ
                for name in before.keys() - after.keys():
                    variables.pop(name, None)
                variables.update((name, value) for name, value in after.items() if before.get(name) != value)


def _is_run_as_main(name: str, programs: Collection[str]) -> bool:
    """Whether one of the programs runs the module `name` as `__main__`."""
    file = file_of(sys.modules.get(name))
    scripts = (Path(program).resolve() for program in programs if program.endswith(".py"))
    if file is None or file.endswith("__init__.py"):
        return False
    return name.removesuffix(".__main__") in programs or Path(file).resolve() in scripts


def _memory_of(world: World) -> Memory:
    assert world.memory is not None, "inside `World.isolated`"
    return world.memory
