"""Set up a test's function-scoped pytest fixtures again for each run of the simulator.

pytest calls a `splitbrain.simulate` test once, but the test then runs once per seed, and each run needs fresh fixtures.
So pytest's own setup phase is limited to the fixtures of wider scopes, and `PytestFixtures` repeats the rest.

A synchronous fixture runs before the simulation starts, with simulated clocks and randomness but the real disk and
network. An async fixture, and any that needs it, must run inside the simulation, on the test's host. pytest gets a
placeholder for it, which is resolved before the test starts.

pytest has no public interface for this. The private names used here are those that plugins for rerunning tests use.
"""

# ruff: noqa: SLF001

from __future__ import annotations

import contextlib
import inspect
import logging
from collections.abc import AsyncIterator, Callable
from typing import Any

from _pytest.logging import caplog_handler_key

from splitbrain.harness.addons.asyncio.scenario.setup import Fixtures
from splitbrain.harness.addons.asyncio.sim.isolation.import_effects import not_from_imports


class _Pending:
    """A placeholder for a fixture that pytest has requested, and that will run later in the simulated world."""

    def __init__(self, name: str, function: Callable[..., Any], arguments: dict[str, Any]) -> None:
        self.name, self.function, self.arguments = name, function, arguments
        self.value: Any = None

    def __getattr__(self, attribute: str) -> Any:
        raise AttributeError(
            f"{attribute}: the async fixture {self.name} runs later, in the simulator; take it as an argument instead "
            "of calling getfixturevalue"
        )


class PytestFixtures(Fixtures):
    """The fixtures of one test item.

    Attributes:
        functions: the functions of all its fixtures, so that the simulator finds the packages that they use.
        is_setting_up: whether pytest is now running fixtures for a run.
        shared: the values of fixtures of wider scopes, which the simulator does not isolate between processes.
    """

    def __init__(self, item: Any) -> None:
        self._item = item
        self._definitions = {
            name: definitions[-1]  # the last definition overrides the others
            for name, definitions in item._fixtureinfo.name2fixturedefs.items()
            if definitions
        }
        self.functions = [definition.func for definition in self._definitions.values()]
        self.is_setting_up = False
        self._pending: list[_Pending] = []
        self._stash: dict[Any, Any] = {}  # a copy of the item's stash from before the run; see `tear_down`
        self._function_scoped = {name for name in item.fixturenames if self._scope_of(name) == "function"}

    def _scope_of(self, name: str) -> str:
        return self._definitions[name].scope if name in self._definitions else "function"

    def set_up_wider_scopes(self) -> None:
        """Replace the item's `setup`: set up the fixtures of wider scopes, and pass None for the others."""
        item = self._item
        if self.is_setting_up:  # called through `set_up` below: do what pytest's own `setup` does
            item._request._fillfixtures()
            return
        wider = [name for name in item.fixturenames if name not in self._function_scoped]
        item.funcargs.update((name, item._request.getfixturevalue(name)) for name in wider)
        # All simulated processes share these values. Variables of the user's modules are left out, and stay isolated.
        self.shared = not_from_imports(item.funcargs[name] for name in wider)
        item.funcargs.update(dict.fromkeys(self._function_scoped))

    def set_up(self) -> None:
        """Have pytest set up the item again, with a new request."""
        item = self._item
        self._stash = dict(item.stash._storage)
        item.session._setupstate.teardown_exact(item.parent)  # tears down the item, but not its parents
        if item.instance is not None:  # a method gets a new `self`
            vars(item).pop("_instance", None)
            item._obj = None
        item._initrequest()
        if (caplog_handler := item.stash.get(caplog_handler_key, None)) is not None:
            caplog_handler.clear()
            logging.root.addHandler(caplog_handler)
        self._pending, self.is_setting_up = [], True
        try:
            item.session._setupstate.setup(item)
        finally:
            self.is_setting_up = False

    def tear_down(self) -> None:
        """Have pytest tear down the item, and nothing of a wider scope."""
        item = self._item
        try:
            item.session._setupstate.teardown_exact(item.parent)
        finally:
            # The teardown of `tmp_path` removes a stash entry that its next teardown needs.
            item.stash._storage.update(self._stash)

    def arguments(
        self, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Replace `self` and the placeholders in the arguments with which pytest has called the test."""
        item = self._item
        if args and item.instance is not None and type(args[0]) is type(item.instance):
            args = (item.instance, *args[1:])
        fresh = {name: _resolved(item.funcargs[name]) for name in self._function_scoped & kwargs.keys()}
        return args, kwargs | fresh

    def postpone(self, definition: Any, request: Any) -> Any:
        """Return a placeholder if the fixture is async or needs one that is, else None."""
        arguments = {name: request.getfixturevalue(name) for name in definition.argnames}
        function = definition.func
        if (
            not _is_async(function)
            and _is_async(inspect.unwrap(function))
            and hasattr(function, "_loop_scope")
        ):
            function = inspect.unwrap(function)  # pytest-asyncio has wrapped it for a real event loop
        if not _is_async(function) and not any(isinstance(value, _Pending) for value in arguments.values()):
            return None
        # A fixture that is a method of the test's class must get this run's `self`.
        if inspect.ismethod(function) and isinstance(request.instance, type(function.__self__)):
            function = function.__func__.__get__(request.instance)
        placeholder = _Pending(definition.argname, function, arguments)
        self._pending.append(placeholder)
        # pytest caches a fixture as (value, cache key, exception).
        definition.cached_result = (placeholder, definition.cache_key(request), None)
        return placeholder

    @contextlib.asynccontextmanager
    async def around_test(self) -> AsyncIterator[None]:
        """Run the async fixtures in the order in which pytest has requested them."""
        async with contextlib.AsyncExitStack() as stack:
            for pending in self._pending:
                await _set_up(pending, stack)
            yield


async def _set_up(pending: _Pending, stack: contextlib.AsyncExitStack[Any]) -> None:
    """Run a postponed fixture, store its value, and push its teardown onto the stack."""
    result = pending.function(**{name: _resolved(value) for name, value in pending.arguments.items()})
    is_async = inspect.isasyncgenfunction(pending.function)

    async def finish(exception_type: Any, *_error: Any) -> None:
        """Run the part of a generator fixture after its `yield`."""
        if exception_type is not GeneratorExit:  # `GeneratorExit` means that the simulation has already ended
            _ = await anext(result, None) if is_async else next(result, None)

    if is_async or inspect.isgeneratorfunction(pending.function):
        pending.value = await anext(result) if is_async else next(result)
        stack.push_async_exit(finish)
    else:
        pending.value = await result if inspect.iscoroutinefunction(pending.function) else result


def _is_async(function: Any) -> bool:
    return inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)


def _resolved(value: Any) -> Any:
    """Return the fixture value behind a placeholder; any other value is returned as it is."""
    return _resolved(value.value) if isinstance(value, _Pending) else value
