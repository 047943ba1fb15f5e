"""Notice when the test patches something, so that the change can be made in all simulated processes.

Each simulated process, including the test, has its own copy of all global variables. A node's process starts with the
values that the test had when the first host started. Later changes by the test normally stay in its own copy: a client
library that the test calls must not share its connection pool with the nodes.

Two kinds of change are meant for the nodes, and do reach them: those made with a patching tool such as `monkeypatch`
(`watching_tools`), and assignments written in the test function itself (`assigned_names`).
"""

from __future__ import annotations

import contextlib
import dis
import functools
import sys
import types
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import Any

#: By module and class: the methods that patch or undo a patch.
PATCHING_METHODS = {
    ("_pytest.monkeypatch", "MonkeyPatch"): ("setattr", "delattr", "setitem", "delitem", "undo"),
    ("unittest.mock", "_patch"): ("__enter__", "__exit__"),
    ("unittest.mock", "_patch_dict"): ("_patch_dict", "_unpatch_dict"),
    ("logging", "Logger"): ("setLevel", "addHandler", "removeHandler"),
}
#: Returns the context manager that surrounds one call of a patching tool. Its argument is an empty list, which holds
#: the patched objects by the time the block ends.
Override = Callable[[list[Any]], AbstractContextManager[None]]


@contextlib.contextmanager
def watching_tools(override: Override) -> Iterator[None]:
    """Run each call of a patching tool inside `override(targets)`. The call adds the patched objects to `targets`."""
    originals = [
        (cls, name, vars(cls)[name])
        for (module, class_name), names in PATCHING_METHODS.items()
        if (cls := getattr(sys.modules.get(module), class_name, None)) is not None
        for name in names
        if name in vars(cls)
    ]
    for cls, name, method in originals:
        setattr(cls, name, _watched(method, override))
    try:
        yield
    finally:
        for cls, name, method in originals:
            setattr(cls, name, method)


def _watched(method: Callable[..., Any], override: Override) -> Callable[..., Any]:
    def call(tool: Any, *args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        targets: list[Any] = []
        with override(targets):
            result = method(tool, *args, **kwargs)
            targets += _targets_of(tool)
            return result

    return call


def _targets_of(tool: Any) -> list[Any]:
    """Return the objects that a tool has patched last."""
    variables = vars(tool)
    # pytest's `MonkeyPatch` keeps lists of (object, name, old value); the patchers of `unittest.mock` have one target.
    undo_logs = (variables.get(name) for name in ("_setattr", "_setitem"))
    monkeypatch_targets = [log[-1][0] for log in undo_logs if log]  # the object of each newest entry
    mock_targets = [variables[name] for name in ("target", "in_dict") if name in variables]
    return monkeypatch_targets + mock_targets


@functools.lru_cache(maxsize=256)
def assigned_names(code: types.CodeType) -> frozenset[Any]:
    """Return the attributes and constant keys that a function assigns: ``a`` of ``x.a = 1`` and of ``x["a"] = 1``."""
    names: set[Any] = set()
    previous = None
    for instruction in dis.get_instructions(code):
        if instruction.opname in ("STORE_ATTR", "DELETE_ATTR"):
            names.add(instruction.argval)
        elif (
            instruction.opname == "STORE_SUBSCR" and previous is not None and previous.opname == "LOAD_CONST"
        ):
            names.add(previous.argval)
        previous = instruction
    return frozenset(names)
