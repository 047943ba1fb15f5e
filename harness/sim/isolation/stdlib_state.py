"""What programs change in the standard library, which belongs to one process: `places` of its modules.

Theory of operation
    Only these places are looked at, not whole modules: the simulator itself and the test runner use them, too. What C
    keeps is read and set by functions (`Setting`). Loggers are known by name to all processes, and each process has its
    own levels, handlers and filters; those of the root logger are in `surroundings`.
"""

from __future__ import annotations

import functools
import gc
import logging
import sys
from collections.abc import Callable
from typing import Any

from splitbrain.harness.sim.isolation.modules import file_of, is_installed_file
from splitbrain.harness.sim.kernel import cpython

VARIABLES = {
    "sys": ("path", "argv", "excepthook", "displayhook", "unraisablehook", "path_hooks", "dont_write_bytecode"),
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


def is_passive(holder: Any, name: str) -> bool:
    """Whether what a package registers there runs only for programs that use the package anyway."""
    if isinstance(holder, logging.Logger):
        return is_installed_file(file_of(sys.modules.get(holder.name.partition(".")[0])))
    return name in ("filters", "dispatch_table", "path_hooks")


class Attribute:
    """Of a module or an object; has the methods of a descriptor, which `places` calls."""

    def __init__(self, name: str) -> None:
        self.name = name

    def __get__(self, holder: Any, _owner: Any = None) -> Any:
        """What it is; AttributeError if there is none."""
        return getattr(holder, self.name)

    def __set__(self, holder: Any, value: Any) -> None:
        """Set it."""
        setattr(holder, self.name, value)
        if self.name == "level":
            cpython.clear_log_level_cache()

    def __delete__(self, holder: Any) -> None:
        """Delete it."""
        delattr(holder, self.name)


attribute = functools.cache(Attribute)


class Setting:
    """Something that C keeps."""

    def __init__(self, get: Callable[[], Any], put: Callable[[Any], Any]) -> None:
        self.getstate, self.setstate = get, put


def _of_python() -> tuple[Setting, ...]:
    return (
        Setting(sys.getrecursionlimit, sys.setrecursionlimit),
        Setting(sys.getswitchinterval, sys.setswitchinterval),
        Setting(sys.get_int_max_str_digits, sys.set_int_max_str_digits),
        Setting(gc.get_threshold, lambda kept: gc.set_threshold(*kept)),
        Setting(lambda: logging.root.manager.disable, logging.disable),
    )


def _of_csv() -> tuple[Setting, ...]:
    import csv  # noqa: PLC0415 - few programs load it

    def put(kept: dict[str, Any]) -> None:
        for name in csv.list_dialects():
            csv.unregister_dialect(name)
        for name, dialect in kept.items():
            csv.register_dialect(name, dialect)

    return (
        Setting(csv.field_size_limit, csv.field_size_limit),
        Setting(lambda: {name: csv.get_dialect(name) for name in csv.list_dialects()}, put),
    )


def _of_decimal() -> tuple[Setting, ...]:
    import decimal  # noqa: PLC0415 - as above

    names = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp")

    def put(kept: tuple[Any, ...]) -> None:
        for name, value in zip(names, kept, strict=True):
            setattr(decimal.DefaultContext, name, value)

    return (Setting(lambda: tuple(getattr(decimal.DefaultContext, name) for name in names), put),)


def _of_locale() -> tuple[Setting, ...]:
    import locale  # noqa: PLC0415 - as above

    return (
        Setting(lambda: locale.setlocale(locale.LC_ALL), lambda kept: locale.setlocale(locale.LC_ALL, kept)),
    )


SETTINGS = {"sys": _of_python, "csv": _of_csv, "decimal": _of_decimal, "locale": _of_locale}
LOGGER = {"level": logging.NOTSET, "propagate": True, "disabled": False, "handlers": None, "filters": None}


class Registries:
    """What there is, each found once."""

    def __init__(self) -> None:
        self._known: set[str] = set()
        self._loggers: dict[str, Any] = {}
        self._has_root = False

    def variables(self) -> list[tuple[Any, Attribute]]:
        """Of modules that have been loaded since the last call."""
        names = [name for name in VARIABLES if name not in self._known and name in sys.modules]
        self._known.update(names)
        return [(sys.modules[name], attribute(one)) for name in names for one in VARIABLES[name]]

    def settings(self) -> list[Setting]:
        """As above, of what C keeps."""
        names = [name for name in SETTINGS if name in sys.modules and f"{name} in C" not in self._known]
        self._known |= {f"{name} in C" for name in names}
        return [one for name in names for one in SETTINGS[name]()]

    def loggers(self) -> list[tuple[Any, Attribute]]:
        """Variables of loggers that were made since the last call."""
        by_name: dict[str, Any] = logging.Logger.manager.loggerDict
        if self._has_root and len(by_name) == len(self._loggers):
            return []
        new = {name: one for name, one in by_name.items() if self._loggers.get(name) is not one}
        self._loggers = dict(by_name)
        made = [one for one in new.values() if isinstance(one, logging.Logger)]
        root = [(logging.root, attribute("filters"))] if not self._has_root else []
        self._has_root = True
        return [*root, *((one, attribute(name)) for one in made for name in LOGGER)]
