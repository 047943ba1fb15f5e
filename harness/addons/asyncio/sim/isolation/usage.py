"""Find the packages that a simulation uses.

`harness.addons.asyncio.sim.isolation.memory` gives each simulated process its own copy of the global state of packages.
Searching a package for such state is slow, so only the packages that the scenario (the test function) can reach are
searched. Each of the user's own modules counts as a package here, since a suite of tests uses few of them at a time.

Theory of operation
    Simulated code reaches the state of a package in one of two ways.

    Through a module object: an import, `sys.modules`, or an attribute of a module that was imported earlier. For the
    length of a run, `Tripwire` changes the class of every unused module to one that reports the first attribute access.
    The report comes before the access, so the package is still unchanged. Such a class, or module, is "guarded".

    Through a function, class or object that was taken from the package earlier, as by `from package import name`.
    `packages_reachable_from` follows such references from the scenario, and from each package that is in use.
"""

# ruff: noqa: SLF001 - class methods use the private attributes of their own instances

from __future__ import annotations

import collections
import contextlib
import functools
import gc
import itertools
import operator
import sys
import types
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any

from splitbrain.harness.addons.asyncio.sim import SIMULATOR
from splitbrain.harness.addons.asyncio.sim.isolation.global_state import (
    ATOMIC_TYPES,
    CODE_TYPES,
    OBJECTS_MAX,
    is_constant,
    is_cython_function,
    is_stdlib_or_tool,
)
from splitbrain.harness.addons.asyncio.sim.isolation.modules import (
    Bookmark,
    file_of,
    is_installed_file,
    is_user_module,
    tracking_unit_of,
    user_modules,
)
from splitbrain.harness.sim.kernel import cpython

#: Attributes that the import system, `inspect` and `warnings` read from modules that they do not use.
_METADATA = frozenset((
    "__class__", "__file__", "__loader__", "__name__", "__package__", "__path__", "__spec__", "__warningregistry__",
))  # fmt: skip
_OWNER_DEPTH = 3  # references from a variable of a module: a class, its dictionary, an attribute


class ModuleIndex:
    """An index of `sys.modules` by top-level package, without the standard library and test tools.

    Attributes:
        modules: for each package, its modules by name.
        end: the end of `sys.modules` when the index was built.
        tracked: the packages whose state is isolated once they are used: installed ones, and the user's modules.
        unguarded: the tracked packages on whose top-level module no tripwire can be set. They always count as used.
    """

    _latest: ModuleIndex | None = None

    def __init__(self) -> None:
        self._all, self.end = [*sys.modules.values()], Bookmark()
        self.modules: dict[str, dict[str, Any]] = {}
        self.tracked: set[str] = set()
        modules: dict[str, Any] = sys.modules.copy()
        for name, module in modules.items():
            if module is None or is_stdlib_or_tool(name):
                continue
            is_module = issubclass(type(module), types.ModuleType)
            if is_module and _is_alias(name, module):
                continue
            is_user_code = is_module and is_user_module(name, file_of(module))
            if is_user_code:
                user_modules.add(name)
            else:
                user_modules.discard(name)
            package = tracking_unit_of(name)
            self.modules.setdefault(package, {})[name] = module
            if is_user_code or (package not in self.tracked and is_installed_file(file_of(module))):
                self.tracked.add(package)
        # `self.modules[package][package]` is the package's top-level module.
        self.unguarded = {
            package
            for package in self.tracked
            if package in self.modules[package] and not _can_be_guarded(self.modules[package][package])
        }

    @classmethod
    def now(cls) -> ModuleIndex:
        """Return the current index, which is rebuilt only if `sys.modules` has changed."""
        latest = cls._latest
        if latest is None or not latest._is_current():
            latest = cls._latest = cls()
        return latest

    def _is_current(self) -> bool:
        return len(self._all) == len(sys.modules) and self._all == [*sys.modules.values()]

    def imported_by(self, name: str) -> Iterator[str]:
        """Yield the user's modules that the user's module `name` holds in variables, apart from its own submodules."""
        for module in self.modules.get(name, {}).values():
            for value in cpython.module_dict(module).values():
                other = (
                    cpython.module_dict(value).get("__name__")
                    if issubclass(type(value), types.ModuleType)
                    else None
                )
                if other in user_modules and not other.startswith(f"{name}."):
                    yield other

    def load_lazy_modules(self, package: str) -> None:
        """Run the lazy modules of a package now: what they define later would count as a change by one host."""
        for module in self.modules.get(package, {}).values():
            if type(module) is not types.ModuleType:
                getattr(module, "__file__", None)  # reading an attribute makes a lazy module load

    @functools.cached_property
    def owners(self) -> dict[int, str]:
        """The package of each container that is a variable of a module, or an attribute of such a variable, by `id`.

        A plain list or dictionary does not show which package it came from.
        """
        owners: dict[int, str] = {}
        for package in sorted(self.tracked):
            # Search breadth first, starting from the package's variables. The first package to reach an object owns it.
            level = [
                value
                for module in self.modules[package].values()
                if issubclass(type(module), types.ModuleType)
                for name, value in cpython.module_dict(module).items()
                if type(value) not in _WITHOUT_STATE and name[:2] != "__"
            ]
            for _ in range(_OWNER_DEPTH):
                candidates = {id(obj): obj for obj in level if type(obj) not in _WITHOUT_STATE}
                level = [obj for key, obj in candidates.items() if key not in owners]
                owners |= dict.fromkeys(map(id, level), package)
                level = gc.get_referents(*level)
        return owners


_WITHOUT_STATE = ATOMIC_TYPES | (frozenset(CODE_TYPES) - {type})


def _is_alias(name: str, module: types.ModuleType) -> bool:
    """Whether the module also has another name, as `requests.packages.urllib3` does."""
    real_name = cpython.module_dict(module).get("__name__", name)
    return real_name != name and isinstance(real_name, str) and sys.modules.get(real_name) is module


def _can_be_guarded(module: Any) -> bool:
    return issubclass(type(module), types.ModuleType) and _guarded_class(type(module)) is not None


class Tripwire:
    """A detector of attribute accesses to the modules of unused packages. At most one is armed at a time."""

    _armed: Tripwire | None = None
    _is_sweeping = False  # a sweep, which runs many seeds in a row, is in progress

    def __init__(self, loaded: ModuleIndex, used: Collection[str]) -> None:
        Tripwire.disarm()
        self.loaded, self.used = loaded, frozenset(used)
        self._on_access: Callable[[str], None] | None = None
        self._has_released = False
        self._package_of: dict[int, str] = {}
        # The modules to guard whose class is exactly `ModuleType`.
        self._ordinary_modules: list[types.ModuleType] = []
        self._subclassed_modules: list[types.ModuleType] = []  # those of a subclass, such as lazy modules
        for package, modules in loaded.modules.items():
            if package not in used:
                for module in modules.values():
                    self._package_of[id(module)] = package
                    if type(module) is types.ModuleType:
                        self._ordinary_modules.append(module)
                    elif _can_be_guarded(module):
                        self._subclassed_modules.append(module)

    def arm(self, on_access: Callable[[str], None]) -> None:
        """Call `on_access` with the name of the package before each access, until it is released."""
        self._on_access = on_access
        if Tripwire._armed is self and not self._has_released:
            return
        Tripwire.disarm()
        Tripwire._armed, self._has_released = self, False
        _set_classes(self._ordinary_modules, _guarded_class(types.ModuleType))
        for module in self._subclassed_modules:
            cpython.set_class(module, _guarded_class(type(module)) or type(module))

    def is_current(self, loaded: ModuleIndex, used: Collection[str], *, is_repeat: bool) -> bool:
        """Whether it can be armed again: the packages are the same, and no other code has changed a module's class.

        `is_repeat` says that only the simulator has run since the last time, so the classes need no check.
        """
        is_alike = self.loaded is loaded and self.used == used
        return is_alike and (
            is_repeat
            or set(map(type, self._ordinary_modules)) <= {types.ModuleType, _guarded_class(types.ModuleType)}
        )

    def release(self, package: str) -> None:
        """Give the modules of a package their own classes back."""
        _restore_classes(self.loaded.modules.get(package, {}).values())
        self._has_released = True

    def close(self) -> None:
        """Stop reporting, and disarm it unless another run of a sweep may follow."""
        self._on_access = None
        if not Tripwire._is_sweeping:
            Tripwire.disarm()

    @classmethod
    def disarm(cls) -> None:
        """Give all modules their own classes back."""
        tripwire, cls._armed = cls._armed, None
        if tripwire is None:
            return
        if tripwire._has_released:  # a package in use may have changed the class of a module
            _restore_classes(tripwire._ordinary_modules)
        else:
            _set_classes(tripwire._ordinary_modules, types.ModuleType)
        _restore_classes(tripwire._subclassed_modules)

    @classmethod
    @contextlib.contextmanager
    def sweeping(cls) -> Iterator[None]:
        """Stay armed between the runs in this block: arming takes time for each module."""
        cls._is_sweeping = True
        try:
            yield
        finally:
            cls._is_sweeping = False
            cls.disarm()

    @classmethod
    def report(cls, module: types.ModuleType) -> None:
        """Report an access to the module, unless the simulator itself makes it."""
        tripwire = cls._armed
        if tripwire is None or tripwire._on_access is None or id(module) not in tripwire._package_of:
            return
        caller = cpython.get_frame(1).f_back
        if caller is None or not str(caller.f_globals.get("__name__")).startswith(SIMULATOR):
            tripwire._on_access(tripwire._package_of[id(module)])


def _set_classes(modules: list[types.ModuleType], cls: type | None) -> None:
    # A deque of length 0 consumes the iterator in C, which is faster than a loop.
    collections.deque(map(cpython.set_class, modules, itertools.repeat(cls)), maxlen=0)


def _restore_classes(modules: Iterable[Any]) -> None:
    for module in modules:
        if type(module) in _original_of:
            cpython.set_class(module, _original_of[type(module)])


_original_of: dict[type, type] = {}  # for each reporting subclass, the module class that it replaces


def _guarded_class(base: type) -> type | None:
    """Return a subclass of a module class that reports accesses, or None if there can be none."""
    return base if base in _original_of else _make_guarded_class(base)


@functools.cache
def _make_guarded_class(base: Any) -> type | None:
    def get_attribute(module: Any, name: str) -> Any:
        if name not in _METADATA:
            Tripwire.report(module)
        return base if name == "__class__" else base.__getattribute__(module, name)

    def set_attribute(module: Any, name: str, value: Any) -> None:
        Tripwire.report(module)
        base.__setattr__(module, name, value)

    def delete(module: Any, name: str) -> None:
        Tripwire.report(module)
        base.__delattr__(module, name)

    if base is not types.ModuleType and not cpython.is_heap_type(base):
        return None
    methods = {
        "__getattribute__": get_attribute,
        "__setattr__": set_attribute,
        "__delattr__": delete,
        "__slots__": (),
    }
    try:
        guarded = type(base)(base.__name__, (base,), methods)
    except TypeError:
        return None
    _original_of[guarded] = base
    return guarded  # type: ignore[no-any-return]


def packages_reachable_from(roots: Iterable[Any], loaded: ModuleIndex, seen: dict[int, Any]) -> set[str]:
    """Return the tracked packages whose functions, classes or objects are reachable from the roots.

    The search goes through untracked objects, and stops at anything that belongs to a package or to a test tool.

    Args:
        roots: where to start.
        loaded: the packages to look for.
        seen: objects to skip, by `id`; those that are visited are added.
    """
    packages: set[str] = set()
    stack = list(roots)
    while stack:
        obj = stack.pop()
        if type(obj) in ATOMIC_TYPES or id(obj) in seen:
            continue
        if len(seen) >= OBJECTS_MAX:
            return set(loaded.tracked)
        seen[id(obj)] = obj
        defining_packages = _defining_packages(obj)
        packages |= loaded.tracked.intersection(defining_packages)
        stack += _references(obj, defining_packages[0], loaded)
        # Three references are known: the object that led here, `seen` and `obj`. Only with a fourth can a package hold
        # the object too, so the index `loaded.owners`, which is slow to build, is often not needed.
        is_shared = cpython.reference_count(seen, id(obj)) > 3
        if is_shared and _is_anonymous(obj, defining_packages[0]) and id(obj) in loaded.owners:
            packages.add(loaded.owners[id(obj)])
    return packages


def _defining_packages(obj: Any) -> list[str]:
    """Return the top-level package that defines the object, followed by others that it needs."""
    cls = type(obj)
    names: list[Any]
    if cls is types.FunctionType:
        names = [obj.__globals__.get("__name__"), obj.__module__]
    elif issubclass(cls, type):
        names = [base.__module__ for base in (*obj.__mro__, cls)]
    elif cls is types.BuiltinFunctionType or is_cython_function(cls):
        names = [getattr(obj, "__module__", None)]
    else:
        names = [cls.__module__]
    return [tracking_unit_of(str(name)) for name in names]


def _is_anonymous(obj: Any, defining_package: str) -> bool:
    """Whether it is a mutable object of a standard class, such as a list, whose type does not reveal its package."""
    is_code_or_wrapper = issubclass(type(obj), (*CODE_TYPES, *_WRAPPER_TYPES))
    return defining_package in sys.stdlib_module_names and not is_code_or_wrapper and not is_constant(obj)


_WRAPPER_TYPES = (tuple, frozenset, types.CellType, types.MethodType, functools.partial)


def _references(obj: Any, defining_package: str, loaded: ModuleIndex) -> Iterable[Any]:
    """Return the objects that code can reach from this one without a tripwire noticing.

    Only untracked code, which is neither of a tracked package nor of the standard library or a tool, is followed into
    its classes and globals. That of a tracked package is searched when the package is added.
    """
    cls = type(obj)
    is_untracked = defining_package not in loaded.tracked and not is_stdlib_or_tool(defining_package)
    if cls is types.FunctionType:
        return _used_by(obj, is_untracked=is_untracked)
    if issubclass(cls, type):
        return [*obj.__mro__, cls, *_non_dunder_values(vars(obj), keep=CODE_TYPES)] if is_untracked else ()
    if issubclass(cls, types.ModuleType):
        name = str(cpython.module_dict(obj).get("__name__"))
        is_untracked = tracking_unit_of(name) not in loaded.tracked and not is_stdlib_or_tool(name)
        return _non_dunder_values(cpython.module_dict(obj)) if is_untracked else ()
    if cls is functools.partial:
        return [obj.func, *obj.args, *obj.keywords.values()]
    is_tool = (
        is_stdlib_or_tool(defining_package)
        and defining_package not in sys.stdlib_module_names
        and defining_package != "splitbrain"
    )
    if (
        is_tool
        or defining_package == "logging"
        or cls is types.FrameType
        or (cls is dict and "__spec__" in obj)  # the globals of a module
    ):
        return ()
    return gc.get_referents(obj)


def _non_dunder_values(variables: Any, keep: tuple[type, ...] = ()) -> list[Any]:
    """Return the values, without the data that Python stores under names such as `__annotations__`."""
    return [
        value for name, value in variables.items() if str(name)[:2] != "__" or issubclass(type(value), keep)
    ]


def _used_by(function: types.FunctionType, *, is_untracked: bool) -> Iterator[Any]:
    """Yield a function's closure, defaults and attributes; for an untracked one, also the globals that it names."""
    yield from function.__closure__ or ()
    yield from function.__defaults__ or ()
    yield from (function.__kwdefaults__ or {}).values()
    yield from vars(function).values()
    if is_untracked:
        names = _mentioned_names(function.__code__)
        if names.isdisjoint(("globals", "eval", "exec")):
            yield from map(function.__globals__.get, names)
        else:
            yield from _non_dunder_values(function.__globals__)


def _mentioned_names(code: types.CodeType) -> set[str]:
    """Return the global names and attributes that the code and the functions in it mention."""
    inner = (
        _mentioned_names(constant) for constant in code.co_consts if isinstance(constant, types.CodeType)
    )
    return functools.reduce(operator.or_, inner, set(code.co_names))
