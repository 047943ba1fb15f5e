"""The global state of the standard library that each simulated process has to itself.

All simulated processes run in one interpreter. This module lists the state, and
`harness.addons.asyncio.sim.isolation.memory` swaps it when another process runs. Whole standard modules cannot be
swapped, because the simulator and the test runner use them too. There are three lists:

    VARIABLES           variables of modules, such as `sys.path`
    SETTINGS            state that only functions can read and write, such as the recursion limit
    LOGGER_ATTRIBUTES   attributes of loggers. All processes share the logger objects, but not their configuration.

The root logger's handlers are swapped by `harness.addons.asyncio.sim.isolation.environment` instead.
"""

from __future__ import annotations

import functools
import gc
import logging
import sys
from collections.abc import Callable
from typing import Any

from splitbrain.harness.addons.asyncio.sim.isolation.modules import file_of, is_installed_file
from splitbrain.harness.sim.kernel import cpython

#: By module, the variables to isolate.
VARIABLES = {
    "sys": ("path", "excepthook", "displayhook", "unraisablehook", "path_hooks", "dont_write_bytecode"),
    "threading": ("excepthook",),
    "warnings": ("filters", "defaultaction", "showwarning", "formatwarning"),
    "logging": (
        "_levelToName", "_nameToLevel", "_logRecordFactory", "_loggerClass", "_warnings_showwarning", "raiseExceptions",
        "lastResort",
    ),
    "copyreg": ("dispatch_table",),
    "mimetypes": (
        "_db", "inited", "suffix_map", "encodings_map", "types_map", "common_types", "knownfiles",
    ),
    "email.charset": ("CHARSETS", "ALIASES", "CODEC_MAP"),
    "urllib.request": ("_opener",),
    "gettext": ("_localedirs", "_current_domain", "_translations"),
    "tempfile": ("tempdir",),
    "xml.etree.ElementTree": ("_namespace_map",),
    "shutil": ("_ARCHIVE_FORMATS", "_UNPACK_FORMATS"),
    "sqlite3.dbapi2": ("converters", "adapters"),
    "asyncio.events": ("_event_loop_policy",),
}  # fmt: skip


def is_passive_registry(holder: Any, name: str) -> bool:
    """Whether the variable `name` of a module or logger is a registry whose entries are no sign that a package is used.

    Normally, a package whose function is stored in a standard variable counts as used by the simulation, and its state
    is tracked. But warning filters, pickle reducers, path hooks and the configuration of an installed package's own
    logger matter only to programs that use that package anyway.
    """
    if isinstance(holder, logging.Logger):
        return is_installed_file(file_of(sys.modules.get(holder.name.partition(".")[0])))
    return name in ("filters", "dispatch_table", "path_hooks")


class Attribute:
    """A descriptor for a named attribute, so that it can be treated like a slot."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __get__(self, holder: Any, _owner: Any = None) -> Any:
        return getattr(holder, self.name)

    def __set__(self, holder: Any, value: Any) -> None:
        setattr(holder, self.name, value)
        if self.name == "level":
            cpython.clear_log_level_cache()

    def __delete__(self, holder: Any) -> None:
        delattr(holder, self.name)


#: Returns the one `Attribute` for a name. `memory` identifies a variable by its descriptor, which compares by identity.
attribute = functools.cache(Attribute)


class Accessors:
    """A getter and a setter for a piece of state, under the method names that `random.Random` has for its state."""

    def __init__(self, get: Callable[[], Any], restore: Callable[[Any], Any]) -> None:
        self.getstate, self.setstate = get, restore


def _sys_settings() -> tuple[Accessors, ...]:
    return (
        Accessors(sys.getrecursionlimit, sys.setrecursionlimit),
        Accessors(sys.getswitchinterval, sys.setswitchinterval),
        Accessors(sys.get_int_max_str_digits, sys.set_int_max_str_digits),
        Accessors(gc.get_threshold, lambda saved: gc.set_threshold(*saved)),
        Accessors(lambda: logging.root.manager.disable, logging.disable),
    )


def _csv_settings() -> tuple[Accessors, ...]:
    import csv  # noqa: PLC0415 - few programs load it

    def restore(saved: dict[str, Any]) -> None:
        for name in csv.list_dialects():
            csv.unregister_dialect(name)
        for name, dialect in saved.items():
            csv.register_dialect(name, dialect)

    return (
        Accessors(csv.field_size_limit, csv.field_size_limit),
        Accessors(lambda: {name: csv.get_dialect(name) for name in csv.list_dialects()}, restore),
    )


def _decimal_settings() -> tuple[Accessors, ...]:
    import decimal  # noqa: PLC0415 - as above

    names = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp")

    def restore(saved: tuple[Any, ...]) -> None:
        for name, value in zip(names, saved, strict=True):
            setattr(decimal.DefaultContext, name, value)

    return (Accessors(lambda: tuple(getattr(decimal.DefaultContext, name) for name in names), restore),)


def _locale_settings() -> tuple[Accessors, ...]:
    import locale  # noqa: PLC0415 - as above

    return (
        Accessors(
            lambda: locale.setlocale(locale.LC_ALL), lambda saved: locale.setlocale(locale.LC_ALL, saved)
        ),
    )


#: By module, a function that returns the accessors for state that has no variable of its own.
SETTINGS = {
    "sys": _sys_settings,
    "csv": _csv_settings,
    "decimal": _decimal_settings,
    "locale": _locale_settings,
}
#: The attributes of a logger to isolate, with their initial values; None stands for an empty list.
LOGGER_ATTRIBUTES = {
    "level": logging.NOTSET,
    "propagate": True,
    "disabled": False,
    "handlers": None,
    "filters": None,
}


class StdlibState:
    """An incremental finder of the standard library's state: each call returns only what is new."""

    def __init__(self) -> None:
        # Finished modules: "NAME" for the variables, "NAME in C" for the settings.
        self._known: set[str] = set()
        self._loggers: dict[str, Any] = {}  # by name, as of the last call of `loggers`
        self._has_root = False

    def variables(self) -> list[tuple[Any, Attribute]]:
        """Return the variables of newly loaded modules."""
        names = [name for name in VARIABLES if name not in self._known and name in sys.modules]
        self._known.update(names)
        return [(sys.modules[name], attribute(variable)) for name in names for variable in VARIABLES[name]]

    def settings(self) -> list[Accessors]:
        """Return the settings of newly loaded modules."""
        names = [name for name in SETTINGS if name in sys.modules and f"{name} in C" not in self._known]
        self._known |= {f"{name} in C" for name in names}
        return [setting for name in names for setting in SETTINGS[name]()]

    def loggers(self) -> list[tuple[Any, Attribute]]:
        """Return the attributes of newly created loggers."""
        by_name: dict[str, Any] = logging.Logger.manager.loggerDict
        if self._has_root and len(by_name) == len(self._loggers):  # no new name since the last call
            return []
        new = {name: logger for name, logger in by_name.items() if self._loggers.get(name) is not logger}
        self._loggers = dict(by_name)
        loggers = [logger for logger in new.values() if isinstance(logger, logging.Logger)]
        root = (
            [(logging.root, attribute(name)) for name in ("filters", "level")] if not self._has_root else []
        )
        self._has_root = True
        return [*root, *((logger, attribute(name)) for logger in loggers for name in LOGGER_ATTRIBUTES)]
