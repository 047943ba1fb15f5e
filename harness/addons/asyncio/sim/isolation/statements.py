"""The top-level statements of a user's module, with the variables that each reads and writes when it is imported.

`harness.addons.asyncio.sim.isolation.import_effects` uses this to repeat, in each simulated process, only the
statements whose results depend on the process.
"""

from __future__ import annotations
import __future__

import ast
import functools
import inspect
import operator
import tokenize
import types
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from splitbrain.harness.addons.asyncio.sim.isolation.modules import file_of, user_modules

#: The name of a module, and of one of its variables.
Variable = tuple[str, str]
FUNCTIONS_MAX = 200  # how many called functions are searched for the variables that one statement reads
_DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_IMPORTS = (ast.Import, ast.ImportFrom)
_ASSIGNMENTS = (ast.Assign, ast.AnnAssign)


@dataclass(eq=False)
class Statement:
    """A top-level statement of a module, or an assignment in the body of one of its classes.

    Attributes:
        class_name: the name of that class; None for a top-level statement.
    """

    module: types.ModuleType
    node: ast.stmt
    class_name: str | None = None

    def __str__(self) -> str:
        return f"line {self.node.lineno} of {file_of(self.module)}"

    @functools.cached_property
    def _evaluated_nodes(self) -> list[ast.AST]:
        return [*_walk_evaluated(self.node)]

    @functools.cached_property
    def may_use_process(self) -> bool:
        """Whether its result might depend on the process: on a clock, randomness, the environment or the command line.

        This is a guess from the syntax. `import_effects.run_trials` executes the statement to find out.
        """
        has_call = any(isinstance(node, ast.Call) for node in self._evaluated_nodes)
        return not isinstance(self.node, _DEFINITIONS) and (has_call or self.mentions("environ", "argv"))

    @property
    def is_empty_container(self) -> bool:
        """Whether it is like ``items = []``, which later statements fill."""
        return isinstance(self.node, _ASSIGNMENTS) and ast.unparse(self.node.value or ast.Constant(None)) in (
            "[]", "{}", "set()", "list()", "dict()",
        )  # fmt: skip

    def mentions(self, *names: str) -> bool:
        """Whether it evaluates a variable or an attribute with one of these names."""
        # An `ast.Name` has its name in `id`, and an `ast.Attribute` in `attr`.
        return any(
            getattr(node, "id", getattr(node, "attr", None)) in names for node in self._evaluated_nodes
        )

    @functools.cached_property
    def imported_packages(self) -> set[str]:
        """The top-level packages that it imports."""
        names = [
            alias.name
            for node in self._evaluated_nodes
            if isinstance(node, ast.Import)
            for alias in node.names
        ]
        names += [self._source_of(node) for node in self._evaluated_nodes if isinstance(node, ast.ImportFrom)]
        return {name.partition(".")[0] for name in names}

    @functools.cached_property
    def writes(self) -> set[str]:
        """The names that it binds."""
        names = {
            node.id
            for node in self._evaluated_nodes
            if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load)
        }
        names |= {node.name for node in self._evaluated_nodes if isinstance(node, _DEFINITIONS)}
        aliases = (
            alias for node in self._evaluated_nodes if isinstance(node, _IMPORTS) for alias in node.names
        )
        return names | {alias.asname or alias.name.partition(".")[0] for alias in aliases}

    @functools.cached_property
    def reads(self) -> set[Variable]:
        """The variables that it reads, also through the user's functions that it calls."""
        variables: set[Variable] = set()
        for node in self._evaluated_nodes:
            if isinstance(node, ast.Name):
                variables.add((self.module.__name__, node.id))
            elif isinstance(node, ast.Attribute) and isinstance(
                owner := self._value_of(node.value), types.ModuleType
            ):
                variables.add((owner.__name__, node.attr))
            elif isinstance(node, ast.ImportFrom):
                # `import *` may have bound any of this module's variables.
                names = (
                    vars(self.module) if node.names[0].name == "*" else [alias.name for alias in node.names]
                )
                variables |= {(self._source_of(node), name) for name in names}
        called = (self._value_of(node.func) for node in self._evaluated_nodes if isinstance(node, ast.Call))
        return variables | _globals_read_by(called)

    def _source_of(self, node: ast.ImportFrom) -> str:
        """Return the absolute name of the module that a `from ... import` names."""
        # `level` counts the leading dots of a relative import. In the package a.b, one dot means a.b, and two mean a.
        base_package = (self.module.__package__ or "").rsplit(".", node.level - 1)[:1] if node.level else []
        return ".".join([*base_package, *filter(None, [node.module])])  # `from . import x` names no module

    def _value_of(self, node: ast.AST) -> Any:
        """Return the current value of a name, or of a dotted name in a module or class; None for other expressions."""
        if isinstance(node, ast.Name):
            return vars(self.module).get(node.id)
        owner = self._value_of(node.value) if isinstance(node, ast.Attribute) else None
        return vars(owner).get(node.attr) if isinstance(owner, types.ModuleType | type) else None  # type: ignore[attr-defined]

    @functools.cached_property
    def code(self) -> types.CodeType:
        """The statement, compiled as in its module."""
        futures = (
            value for value in vars(self.module).values() if isinstance(value, type(__future__.annotations))
        )
        flags = functools.reduce(operator.or_, (future.compiler_flag for future in futures), 0)
        tree = ast.Module([self.node], [])
        code: types.CodeType = compile(tree, file_of(self.module) or "", "exec", flags, dont_inherit=True)
        return code


def statements_of(module: types.ModuleType) -> list[Statement]:
    """Parse a module; one without source has no statements."""
    try:
        with tokenize.open(file_of(module) or "") as file:
            tree = ast.parse(file.read())
    except (OSError, SyntaxError, ValueError):
        return []
    statements = []
    for node in tree.body:
        statements.append(Statement(module, node))
        if isinstance(node, ast.ClassDef):
            assignments = (inner for inner in node.body if isinstance(inner, _ASSIGNMENTS))
            statements += [Statement(module, inner, node.name) for inner in assignments]
    return statements


def _walk_evaluated(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the nodes that are evaluated with this one, without annotations and the bodies of definitions."""
    yield node
    children: Iterable[Any] = ast.iter_child_nodes(node)
    if isinstance(node, ast.ClassDef):
        children = (*node.decorator_list, *node.bases, *node.keywords)
    elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
        children = (*getattr(node, "decorator_list", ()), *node.args.defaults, *node.args.kw_defaults)
    elif isinstance(node, ast.AnnAssign):
        children = (node.target, node.value)
    elif isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'":
        children = node.orelse
    for child in filter(None, children):
        yield from _walk_evaluated(child)


def _globals_read_by(called: Iterable[Any]) -> set[Variable]:
    """Return the global variables that these callables mention, directly or through the functions that they name.

    Only functions of the user's modules are searched. A class stands for its `__init__`.
    """
    variables: set[Variable] = set()
    pending, seen = [*called], set[int]()
    while pending and len(seen) < FUNCTIONS_MAX:
        function = pending.pop()
        if issubclass(type(function), type):
            function = inspect.getattr_static(function, "__init__", None)
        if type(function) is not types.FunctionType or id(function) in seen:
            continue
        seen.add(id(function))
        if (module := function.__globals__.get("__name__")) in user_modules:
            variables |= {(module, name) for name in function.__code__.co_names}
            pending += map(function.__globals__.get, function.__code__.co_names)
    return variables
