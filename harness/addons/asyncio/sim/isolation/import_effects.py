"""Repeat, in each process, those statements of the user's modules whose results depend on the process.

Theory of operation
    Real processes would each import the user's module. Simulated processes share one interpreter, in which the module
    is loaded once, before the simulation. Most top-level statements would give every process the same result, but not
    all:

        NODE_ID = secrets.token_hex()   # uses the process: each draws its own, from the seed
        NAME = f"node-{NODE_ID}"        # reads a variable that has changed
        class Refused(Exception): ...   # neither, so it stays the same class everywhere

    A trial finds these statements: `run_trials` executes each statement that has a call once more, in a simulation that
    is thrown away. A statement "uses the process" if it calls a simulated function of the standard library, such as a
    clock. The trial also notes the environment variables that it reads. Each process starts by executing the statements
    that use the process or the environment, and then those that read a module variable that has changed as a result.
    `harness.addons.asyncio.sim.isolation.memory` keeps the results of different processes apart.

Rules of this module
    1. A statement that only reads environment variables is repeated only in a process in which they differ.
    2. The test's patches (monkeypatches) survive. A variable that the test has assigned keeps that value, and an object
       that is made again gets the attributes or items that the test has set on it. `lost_patch` finds the exceptions.
    3. A statement that raises an exception in its trial, as a second registration may, is not repeated.
"""

from __future__ import annotations

import contextlib
import logging
import os
import sys
import types
import weakref
from asyncio import AbstractEventLoop
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any

from splitbrain.harness.addons.asyncio.sim.isolation.global_state import MISSING, GlobalState, is_constant
from splitbrain.harness.addons.asyncio.sim.isolation.modules import file_of, is_user_module
from splitbrain.harness.addons.asyncio.sim.isolation.statements import Statement, Variable, statements_of
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

ALL_VARIABLES = "*"  # stands for all environment variables, for a statement that iterates over them
_IGNORED_VARIABLES = ("PYTEST_CURRENT_TEST", "TZ")  # pytest and the simulator change these themselves


@dataclass(slots=True)
class _Analysis:
    """The results of the trials for one module.

    Attributes:
        is_complete: whether the trials have been run, or none is needed.
        using_process: the statements that every process repeats.
        using_environment: the names of the environment variables that each of the others reads.
    """

    statements: list[Statement]
    is_complete: bool
    using_process: set[Statement] = field(default_factory=set)
    using_environment: dict[Statement, set[str]] = field(default_factory=dict)


_analyses: dict[types.ModuleType, _Analysis] = {}
# The variables of each user's module before the test could patch them, and the names of all modules seen so far.
_as_imported: weakref.WeakKeyDictionary[types.ModuleType, dict[str, Any]] = weakref.WeakKeyDictionary()
_seen_modules: set[str] = set()


def _analysis_of(module: types.ModuleType) -> _Analysis:
    if module not in _analyses:
        statements = statements_of(module)
        _analyses[module] = _Analysis(
            statements, not any(statement.may_use_process for statement in statements)
        )
    return _analyses[module]


def remember_imports(importing: str) -> None:
    """Note the variables of the user's modules, before fixtures can replace them; `importing` is still loading."""
    for name in sys.modules.keys() - _seen_modules - {importing}:
        module = sys.modules.get(name)
        if type(module) is types.ModuleType and is_user_module(name, file_of(module)):
            if getattr(module.__spec__, "_initializing", False):
                continue
            _as_imported[module] = dict(vars(module))
        _seen_modules.add(name)


def not_from_imports(objects: Iterable[Any]) -> list[Any]:
    """Return those objects that were no variable of a user's module when `remember_imports` saw it."""
    remaining = {id(obj): obj for obj in objects if not is_constant(obj)}
    if not remaining:
        return []
    for variables in _as_imported.values():
        for key in remaining.keys() & map(id, variables.values()):
            del remaining[key]
    return [*remaining.values()]


def needs_trials(modules: Iterable[types.ModuleType]) -> bool:
    """Whether `run_trials` has yet to see one of these modules."""
    return not all(_analysis_of(module).is_complete for module in modules)


def run_trials(
    modules: Iterable[types.ModuleType], recording: Callable[[], AbstractContextManager[list[str]]]
) -> None:
    """Run the trials of these modules, and store the results in `_analyses`.

    `recording()` is a context manager. It yields a list, to which it adds each simulated feature that its block uses.
    """
    for module in modules:
        analysis = _analysis_of(module)
        if analysis.is_complete:
            continue
        analysis.is_complete = True
        variables = dict(vars(module))
        for statement in analysis.statements:
            if not statement.may_use_process:
                continue
            with recording() as uses, _recording_environment() as names:
                try:
                    results = _execute(statement, variables)
                except (Exception, SystemExit):  # noqa: BLE001, S112 - rule 3
                    continue
            has_loop = any(isinstance(results.get(name), AbstractEventLoop) for name in statement.writes)
            if uses or has_loop or statement.mentions("argv"):
                analysis.using_process.add(statement)
            elif names:
                analysis.using_environment[statement] = names


def _execute(statement: Statement, variables: dict[str, Any]) -> dict[str, Any]:
    """Execute a statement with these globals; return the namespace that has its results."""
    namespace = variables if statement.class_name is None else dict(vars(variables[statement.class_name]))
    exec(statement.code, variables, namespace)  # noqa: S102 - as its import did
    return namespace


@contextlib.contextmanager
def _recording_environment() -> Iterator[set[str]]:
    """Collect the names of the environment variables that the block reads."""
    names: set[str] = set()
    cls: Any = type(os.environ)
    get, iterate = cls.__getitem__, cls.__iter__

    def get_recorded(environ: Any, name: Any) -> Any:
        names.add(os.fsdecode(name))
        return get(environ, name)

    def iterate_recorded(environ: Any) -> Any:
        names.add(ALL_VARIABLES)
        return iterate(environ)

    cls.__getitem__, cls.__iter__ = get_recorded, iterate_recorded
    try:
        yield names
    finally:
        cls.__getitem__, cls.__iter__ = get, iterate


class ImportEffects:
    """The import-time statements that the processes of one run must repeat.

    Create it before anything changes the environment variables, since it compares those of each process with these.
    """

    def __init__(self, modules: Sequence[types.ModuleType]) -> None:
        self._analyses = {module: _analysis_of(module) for module in modules}
        self.uses_process = any(analysis.using_process for analysis in self._analyses.values())
        self._uses_environment = any(analysis.using_environment for analysis in self._analyses.values())
        self._environment = dict(os.environ) if self._uses_environment else {}
        # By module: its variables without the test's patches. A value that differs from these is a patch.
        self._unpatched_variables = {module: _as_imported.get(module) for module in modules}
        # By `id` of each class or mutable object in those variables: the object, and its unpatched attributes or items.
        self._unpatched_contents: dict[int, tuple[Any, dict[Any, Any]]] = {}
        # By `id`: each object that a repeated statement has replaced, with that statement.
        self._replaced: dict[int, tuple[Any, Statement]] = {}

    def covers(self, modules: Iterable[types.ModuleType]) -> bool:
        """Whether these modules, which the run turned out to use, were all known at its start or need no repetition."""
        others = (_analysis_of(module) for module in modules if module not in self._analyses)
        return all(
            other.is_complete and not (other.using_process or other.using_environment) for other in others
        )

    def apply_to_test(self) -> None:
        """Repeat the statements in the test's process, before its fixtures are set up."""
        kept_patches = self._apply(self._directly_affected(())) if self.uses_process else {}
        self._replaced.clear()
        # The test's fixtures come next, so record the present values as the unpatched ones.
        for module in self._analyses:
            variables = self._unpatched_variables[module] = dict(vars(module))
            # A variable that is already patched is recorded as `MISSING`, so that its value still counts as a patch.
            variables.update((name, MISSING) for owner, name in kept_patches if owner == module.__name__)
            if self.uses_process or self._uses_environment:
                self._unpatched_contents |= {
                    id(cls): (cls, dict(vars(cls))) for cls in variables.values() if isinstance(cls, type)
                }
                values = (value for value in variables.values() if not is_constant(value))
                self._unpatched_contents |= {
                    id(value): (value, dict(_contents_of(value))) for value in values
                }

    def apply_to_node(self, isolated: Collection[str]) -> None:
        """Repeat the statements in a new process of a node.

        `isolated` names the packages of which each process loads its own copy; their imports are repeated too.
        """
        if self.uses_process or self._uses_environment or isolated:
            self._apply(self._directly_affected(isolated))

    def _directly_affected(self, isolated: Collection[str]) -> set[Statement]:
        """Return the statements that depend directly on the running process, its environment or an isolated package."""
        affected: set[Statement] = set()
        # The environment variables that this process has added, removed or changed.
        differing = (
            {name for name, _ in self._environment.items() ^ os.environ.items()}
            if self._environment
            else set()
        )
        differing.difference_update(_IGNORED_VARIABLES)
        if differing:
            differing.add(ALL_VARIABLES)
        for analysis in self._analyses.values():
            affected |= analysis.using_process
            affected |= {
                statement for statement, names in analysis.using_environment.items() if names & differing
            }
            if isolated:
                affected |= {
                    statement
                    for statement in analysis.statements
                    if not statement.imported_packages.isdisjoint(isolated)
                }
        return affected

    def _apply(self, affected: set[Statement]) -> set[Variable]:
        """Execute these statements and all that depend on them; return the variables that kept the test's values."""
        changed: set[Variable] = set()
        kept_patches: set[Variable] = set()
        if not affected:
            return kept_patches
        for module, analysis in self._analyses.items():
            name = module.__name__
            # A statement such as `items.append(...)` is repeated together with the `items = []` before it.
            filled_variables = {
                variable
                for direct_statement in affected
                if direct_statement.module is module and not direct_statement.writes
                for variable in direct_statement.reads
            }
            for statement in analysis.statements:
                written = {(name, variable) for variable in statement.writes if statement.class_name is None}
                is_refilled = not filled_variables.isdisjoint(written) and statement.is_empty_container
                if (
                    statement in affected
                    or is_refilled
                    or (changed and not changed.isdisjoint(statement.reads | written))
                ):
                    self._repeat(statement, changed, kept_patches)
        return kept_patches

    def _repeat(self, statement: Statement, changed: set[Variable], kept_patches: set[Variable]) -> None:
        """Execute a statement again, and add each variable that it rebinds to `changed`.

        A variable that the test has patched gets the test's value back, and is added to `kept_patches` instead.
        """
        module, variables = statement.module, vars(statement.module)
        before, unpatched = dict(variables), self._unpatched_variables[module] or {}
        try:
            results = _execute(statement, variables)
        except NotSimulated:
            raise
        except Exception as error:
            error.add_note(
                f"{statement} is executed again by each process, because its result depends on the process"
            )
            raise
        # An assignment in a class body: copy its results to the class, except where the test has patched that.
        if statement.class_name is not None:
            cls = variables[statement.class_name]
            _, unpatched = self._unpatched_contents.get(id(cls), (cls, vars(cls)))
            for name in (
                name for name in statement.writes & unpatched.keys() if vars(cls).get(name) is unpatched[name]
            ):
                with contextlib.suppress(AttributeError):  # a member of an enum
                    setattr(cls, name, results[name])
            return
        # A top-level statement: find the variables that it has rebound.
        for name, new in [*variables.items()]:
            old, variable = before.get(name, MISSING), (module.__name__, name)
            if new is old or (type(new) is type(old) and is_constant(new) and new == old):
                continue
            # The old value is a patch if it came neither from the import nor from an earlier repetition.
            if variable not in changed and old is not MISSING and unpatched.get(name, old) is not old:
                variables[name] = old
                kept_patches.add(variable)
                continue
            changed.add(variable)
            self._carry_over_patches(old, new, statement)

    def _carry_over_patches(self, old: Any, new: Any, statement: Statement) -> None:
        """Give a new object what the test has set on the one that it replaces."""
        if isinstance(old, logging.Handler):  # detach it, or it would log in addition to the new one
            for logger in (logging.root, *logging.Logger.manager.loggerDict.values()):
                if old in getattr(logger, "handlers", ()):
                    logger.handlers.remove(old)  # type: ignore[union-attr]
        if id(old) in self._unpatched_contents and type(new) is type(old) and not isinstance(old, type):
            _, unpatched = self._unpatched_contents[id(old)]
            current = _contents_of(old).items()
            _contents_of(new).update(
                (key, value) for key, value in current if unpatched.get(key, MISSING) is not value
            )
        if not is_constant(old):
            self._replaced.setdefault(id(old), (old, statement))

    def lost_patch(self, patched_early: Sequence[Any], patched_late: Sequence[Any]) -> Statement | None:
        """Return a statement whose repetition replaced an object with a patch that was not carried over, or None.

        The arguments are the objects that the test patched before and after the first node started.
        An early patch of the replaced object itself is carried over. A late one is not, nor is any patch of its parts.
        """
        if not patched_early and not patched_late:
            return None
        for old, statement in self._replaced.values():
            reachable = GlobalState()
            reachable.walk([old])
            not_carried_over = (*patched_late, *(target for target in patched_early if target is not old))
            if any(map(reachable.has_seen, not_carried_over)):
                return statement
        return None


def _contents_of(obj: Any) -> dict[Any, Any]:
    """Return the items of a dictionary or the attributes of an object, to be changed in place."""
    if issubclass(type(obj), dict):
        return obj  # type: ignore[no-any-return]
    try:
        attributes = object.__getattribute__(obj, "__dict__")
    except AttributeError:
        return {}
    return attributes if type(attributes) is dict else {}
