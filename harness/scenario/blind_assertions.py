"""Find blind assertions: those on a global variable that only nodes change, so that the test cannot see the changes.

Each simulated process has its own copy of a module's variables, so this passes although two nodes have added
themselves:

    LEADERS = set()
    ...
    assert len(LEADERS) < 2         # the test's copy is empty

A variable in the test's own module exists to observe the nodes, so the verdict becomes unknown. A variable of another
module may be read for other reasons, so it only gets a note.
"""

from __future__ import annotations

import ast
import functools
import inspect
import linecache
import types
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from splitbrain.harness.sim.isolation.memory import Memory
from splitbrain.harness.sim.isolation.modules import user_modules

REMEDY = "each process has its own copy of it; report through host.storage, a fixture or a local variable of the test"


class BlindAssertion(NamedTuple):
    """An asserted variable that only nodes have changed."""

    message: str
    is_in_test_module: bool


def find(memory: Memory, test: Callable[..., Any] | None, conditions: Sequence[Any]) -> list[BlindAssertion]:
    """Return the blind assertions among the test's `assert` statements and the conditions passed to `Sim.always`."""
    changed_keys = memory.changed_by_nodes_only()
    if not changed_keys:
        return []
    # Each a function, and a global name that it reads: ("LEADERS",), or ("app", "LEADERS") for `app.LEADERS`.
    references: list[tuple[Any, tuple[str, ...]]]
    references = [(condition, (name,)) for condition in conditions for name in condition.__code__.co_names]
    if isinstance(test, types.FunctionType):
        references += [(test, path) for path in _asserted_globals(test.__code__)]
    blind_by_message = {}
    for function, (name, *attributes) in references:
        variables, function_module = function.__globals__, function.__globals__.get("__name__")
        if attributes and isinstance(owner := variables.get(name), types.ModuleType):
            variables, name = vars(owner), attributes[0]  # noqa: PLW2901 - the variable of an imported module
        is_user_variable = variables.get("__name__") in user_modules
        if is_user_variable and not changed_keys.isdisjoint(_keys_of(variables, name)):
            message = (
                f"the test asserts on {variables['__name__']}.{name}, which only nodes changed, but {REMEDY}"
            )
            blind_by_message[message] = BlindAssertion(message, variables["__name__"] == function_module)
    return [*blind_by_message.values()]


def _keys_of(variables: dict[str, Any], name: str) -> Iterator[tuple[int, Any]]:
    """Yield the keys under which `Memory` tracks a variable, its items and its attributes.

    A key is the `id` of a container, and a name in it or None for the whole container.
    """
    if name in variables:
        yield id(variables), name
        yield id(variables[name]), None
        if not isinstance(variables[name], type | types.ModuleType):
            yield id(getattr(variables[name], "__dict__", None)), None


@functools.lru_cache(maxsize=256)
def _asserted_globals(code: types.CodeType) -> list[tuple[str, ...]]:
    """Return the global names, each with its first attribute, in the function's own `assert` statements."""
    try:
        lines = inspect.getblock(linecache.getlines(code.co_filename)[code.co_firstlineno - 1 :])
        tree = ast.parse("if True:\n" + "".join(f" {line}" for line in lines))  # parses at any indentation
    except (SyntaxError, ValueError):
        return []
    function = next((syntax for syntax in ast.walk(tree) if isinstance(syntax, ast.AsyncFunctionDef)), None)
    paths: list[tuple[str, ...]] = []
    for statement in _asserts_in(function) if function is not None else ():
        lambdas = [syntax for syntax in ast.walk(statement.test) if isinstance(syntax, ast.Lambda)]
        # Skip the bodies of lambdas, which a simulated node may run with its own copy of the variables.
        in_lambdas = {inner for syntax in lambdas for inner in ast.walk(syntax)}
        for syntax in (syntax for syntax in ast.walk(statement.test) if syntax not in in_lambdas):
            if isinstance(syntax, ast.Attribute) and isinstance(syntax.value, ast.Name):
                paths.append((syntax.value.id, syntax.attr))
            elif isinstance(syntax, ast.Name):
                paths.append((syntax.id,))
    local_names = {*code.co_varnames, *code.co_cellvars, *code.co_freevars}
    return [path for path in paths if path[0] not in local_names]


def _asserts_in(node: ast.AST) -> Iterator[ast.Assert]:
    """Yield the assertions outside nested functions, which may be programs of nodes."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.Assert):
            yield child
        elif not isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield from _asserts_in(child)
