"""Finds blind assertions. An assertion is *blind* if it reads a global variable that only simulated nodes change.

Each simulated process has its own copy of a module's variables, so the test cannot see those changes. For example,
this assertion passes although two nodes have added themselves to the set:

    LEADERS = set()
    ...
    assert len(LEADERS) < 2         # the test's copy is empty

A variable in the test's own module exists to observe the nodes, so a blind assertion on it makes the verdict unknown.
A variable of another module may be read for other reasons, so a blind assertion on it only adds a note.
"""

from __future__ import annotations

import ast
import functools
import inspect
import linecache
import types
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from splitbrain.harness.addons.asyncio.sim.isolation.memory import Memory
from splitbrain.harness.addons.asyncio.sim.isolation.modules import user_modules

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
    # Each reference is a function and the path of a global name that the function reads. The path of `LEADERS` is
    # ("LEADERS",), and that of `app.LEADERS` is ("app", "LEADERS").
    references: list[tuple[Any, tuple[str, ...]]]
    references = [(condition, (name,)) for condition in conditions for name in condition.__code__.co_names]
    if isinstance(test, types.FunctionType):
        references += [(test, path) for path in _asserted_globals(test.__code__)]
    blind_by_message = {}
    for function, path in references:
        module_variables, name = _locate_variable(function, path)
        module_name = module_variables.get("__name__")
        if module_name in user_modules and not changed_keys.isdisjoint(_keys_of(module_variables, name)):
            message = f"the test asserts on {module_name}.{name}, which only nodes changed, but {REMEDY}"
            is_in_test_module = module_name == function.__globals__.get("__name__")
            blind_by_message[message] = BlindAssertion(message, is_in_test_module)
    return [*blind_by_message.values()]


def _locate_variable(function: Any, path: tuple[str, ...]) -> tuple[dict[str, Any], str]:
    """Return the globals of the module that holds the variable at this path, and the variable's name in that module."""
    name, *attributes = path
    if attributes and isinstance(imported_module := function.__globals__.get(name), types.ModuleType):
        return vars(imported_module), attributes[0]
    return function.__globals__, name


def _keys_of(variables: dict[str, Any], name: str) -> Iterator[tuple[int, Any]]:
    """Yield the keys under which `Memory` tracks a variable, its items and its attributes.

    A key is a pair. Its first part is the `id` of a container. Its second part is a name in that container, or None
    if the key stands for the whole container.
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
        # The function may be indented, so it is parsed as the body of an `if`.
        tree = ast.parse("if True:\n" + "".join(f" {line}" for line in lines))
    except (SyntaxError, ValueError):
        return []
    function = next(
        (ast_node for ast_node in ast.walk(tree) if isinstance(ast_node, ast.AsyncFunctionDef)), None
    )
    paths: list[tuple[str, ...]] = []
    for statement in _asserts_in(function) if function is not None else ():
        lambdas = [ast_node for ast_node in ast.walk(statement.test) if isinstance(ast_node, ast.Lambda)]
        # Skip the bodies of lambdas, which a simulated node may run with its own copy of the variables.
        in_lambdas = {inner for ast_node in lambdas for inner in ast.walk(ast_node)}
        for ast_node in (ast_node for ast_node in ast.walk(statement.test) if ast_node not in in_lambdas):
            if isinstance(ast_node, ast.Attribute) and isinstance(ast_node.value, ast.Name):
                paths.append((ast_node.value.id, ast_node.attr))
            elif isinstance(ast_node, ast.Name):
                paths.append((ast_node.id,))
    local_names = {*code.co_varnames, *code.co_cellvars, *code.co_freevars}
    return [path for path in paths if path[0] not in local_names]


def _asserts_in(node: ast.AST) -> Iterator[ast.Assert]:
    """Yield the assertions outside nested functions, which may be programs of nodes."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.Assert):
            yield child
        elif not isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield from _asserts_in(child)
