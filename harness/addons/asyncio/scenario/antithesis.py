"""Redirects the assertions of the Antithesis SDK (`antithesis.assertions`) to `harness.sim.properties`.

Antithesis is a deterministic testing service. A program that has its assertions, such as `always` and `sometimes`, thus
gets them checked in our simulator without a change.

Programs import these functions by name, some before the run, so assigning to the module would miss them. Instead, the
code object of each function is replaced for the length of the run. No private part of the SDK is used. The SDK is slow
to import, so it is patched only once a program imports it. The handlers below have the signatures of the SDK's
functions, including parameters that they ignore.
"""

from __future__ import annotations

import contextlib
import functools
import importlib.util
import operator
import sys
import types
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from splitbrain.harness.sim import properties

MODULE = "antithesis.assertions"
# The name of a global that is added to that module, through which the patched code finds `_HANDLERS`.
HANDLERS_NAME = "_splitbrain_heard"
_RELATIONS: Mapping[str, Callable[[Any, Any], bool]] = {
    "greater_than": operator.gt, "greater_than_or_equal_to": operator.ge,
    "less_than": operator.lt, "less_than_or_equal_to": operator.le,
}  # fmt: skip


@contextlib.contextmanager
def redirected() -> Iterator[None]:
    """Redirect the SDK's assertions within this context."""
    if any(isinstance(hook, _Finder) for hook in sys.meta_path):  # a nested run
        yield
        return
    with contextlib.ExitStack() as patches:
        if (loaded := sys.modules.get(MODULE)) is not None:
            patches.enter_context(_patched(loaded))
        finder = _Finder(lambda module: patches.enter_context(_patched(module)))
        sys.meta_path.insert(0, finder)
        try:
            yield
        finally:
            sys.meta_path.remove(finder)


class _Finder:
    """An import hook that calls `patch` with the SDK's module once it has been imported."""

    def __init__(self, patch: Callable[[types.ModuleType], object]) -> None:
        self._patch = patch
        # Our own search calls this hook again, which must then defer to the other hooks.
        self._is_searching = False

    def find_spec(self, name: str, _path: Any = None, _target: Any = None) -> Any:
        """Find the module, and wrap its loader."""
        if name != MODULE or self._is_searching:
            return None
        self._is_searching = True
        try:
            spec = importlib.util.find_spec(name)
        finally:
            self._is_searching = False
        if spec is not None and spec.loader is not None:
            exec_module, patch = spec.loader.exec_module, self._patch

            def execute(module: types.ModuleType) -> None:
                exec_module(module)
                patch(module)

            spec.loader.exec_module = execute  # type: ignore[method-assign]
        return spec


@contextlib.contextmanager
def _patched(module: types.ModuleType) -> Iterator[None]:
    """Within the block, make the module's assertion functions call `_HANDLERS`."""
    functions = {
        name: value
        for name in _HANDLERS
        if isinstance(value := getattr(module, name, None), types.FunctionType)
    }
    original_codes = {name: function.__code__ for name, function in functions.items()}
    setattr(module, HANDLERS_NAME, _HANDLERS)
    try:
        for name, function in functions.items():
            function.__code__ = _forwarding_codes()[name]
        yield
    finally:
        for name, function in functions.items():
            function.__code__ = original_codes[name]
        delattr(module, HANDLERS_NAME)


@functools.cache
def _forwarding_codes() -> Mapping[str, types.CodeType]:
    """Compile, for each function, code that calls its handler."""
    namespace: dict[str, Any] = {}
    for name in _HANDLERS:
        exec(f"def {name}(*args, **kwargs): {HANDLERS_NAME}[{name!r}](*args, **kwargs)", namespace)  # noqa: S102 - constant names
    return {name: namespace[name].__code__ for name in _HANDLERS}


def _always(condition: Any, message: str, details: Mapping[str, Any] | None = None) -> None:
    properties.always(condition, message, **_as_keywords(details))


def _sometimes(condition: Any, message: str, details: Mapping[str, Any] | None = None) -> None:  # noqa: ARG001
    properties.sometimes(condition, message)


def _reachable(message: str, details: Mapping[str, Any] | None = None) -> None:  # noqa: ARG001
    properties.sometimes(True, message)


def _unreachable(message: str, details: Mapping[str, Any] | None = None) -> None:
    properties.always(False, message, **_as_keywords(details))


def _always_compared(
    relation: Callable[[Any, Any], bool], left: Any, right: Any, message: str, details: Any = None
) -> None:
    properties.always(
        relation(left, right), message, **{"left": left, "right": right, **_as_keywords(details)}
    )


def _sometimes_compared(
    relation: Callable[[Any, Any], bool],
    left: Any,
    right: Any,
    message: str,
    details: Any = None,  # noqa: ARG001
) -> None:
    properties.sometimes(relation(left, right), message)


def _always_some(named: Mapping[str, Any], message: str, details: Any = None) -> None:
    """Assert that at least one of the named conditions holds, each time."""
    properties.always(any(named.values()), message, **{**named, **_as_keywords(details)})


def _sometimes_all(named: Mapping[str, Any], message: str, details: Any = None) -> None:  # noqa: ARG001
    """Assert that all the named conditions hold together, at least once."""
    properties.sometimes(all(named.values()), message)


def _as_keywords(details: Any) -> dict[str, Any]:
    """Convert the `details` of an assertion to keyword arguments."""
    return {str(name): value for name, value in details.items()} if isinstance(details, Mapping) else {}


_HANDLERS: Mapping[str, Callable[..., None]] = {
    "always": _always,
    "always_or_unreachable": _always,
    "sometimes": _sometimes,
    "reachable": _reachable,
    "unreachable": _unreachable,
    "always_some": _always_some,
    "sometimes_all": _sometimes_all,
    **{
        f"always_{name}": functools.partial(_always_compared, relation)
        for name, relation in _RELATIONS.items()
    },
    **{
        f"sometimes_{name}": functools.partial(_sometimes_compared, relation)
        for name, relation in _RELATIONS.items()
    },
}
