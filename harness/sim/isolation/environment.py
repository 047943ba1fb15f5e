"""What Python keeps for a process besides its modules: environment, root logger, standard files, and `memory`.

Each life of a host begins with those of the test, and what it changes there is its own. Arguments, the path of modules
and the main module are set for children (`children`) only: a node begins with those of the test.
"""

from __future__ import annotations

import contextlib
import io
import logging
import os
import sys
import types
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from splitbrain.harness.sim.isolation.memory import Memory
from splitbrain.harness.sim.kernel import cpython

LOGGER = ("level", "propagate", "disabled")
STANDARD = ("stdin", "stdout", "stderr")


class Environment:
    """See the module."""

    def __init__(
        self, like: Environment | None, argv: Sequence[str] | None = None, standard: Sequence[Any] = (),
        env: Mapping[Any, Any] | None = None,
    ) -> None:  # fmt: skip
        if env is not None:
            self.environ = {os.fsencode(name): os.fsencode(value) for name, value in env.items()}
        else:
            self.environ = dict(like.environ if like is not None else cpython.environ_data())
        # Of the root logger: handlers and level. A child sets up its own.
        self._logs: tuple[list[logging.Handler], int] = ([], logging.WARNING)
        if like is not None and argv is None:
            self._logs = [*like.first_logs[0]], like.first_logs[1]
        self.first_logs: tuple[list[logging.Handler], int] = ([*self._logs[0]], self._logs[1])
        self._memory: Memory | None = like._memory if like is not None else None  # noqa: SLF001 - one for the run
        self._kept: list[Any] | None = None  # of the memory, when another runs
        self._standard = list(standard)
        self._shown: tuple[Any, Any] = like._shown if like is not None else (sys.stdout, sys.stderr)  # noqa: SLF001 - where the test prints
        self._own: dict[str, Any] | None = None
        self._before: dict[str, Any] = {}
        if argv is not None:
            main = types.ModuleType("__main__")
            main.__dict__["__builtins__"] = __builtins__
            place = os.path.dirname(argv[0]) if not argv[0].startswith("-") else ""  # noqa: PTH120 - as Python itself
            self._own = {"argv": list(argv), "path": [os.path.abspath(place), *sys.path]}  # noqa: PTH100
            self._main = main

    @classmethod
    def outside(cls, memory: Memory) -> Environment:
        """Those of the test, which stay the real ones."""
        made = cls(None)
        made._memory, made._kept = memory, memory.of_test()
        made.environ = cpython.environ_data()
        made._logs = logging.root.handlers, logging.root.level
        made.first_logs = [*logging.root.handlers], logging.root.level
        return made

    def open_pipes(self) -> None:
        """Make files of what the parent gave; in the process itself."""
        assert self._own is not None, "of a child"
        for at, (name, given) in enumerate(zip(STANDARD, self._standard, strict=True)):
            file = given
            if hasattr(given, "makefile"):
                made = given.makefile("rb" if at == 0 else "wb")
                file = io.TextIOWrapper(made, "utf-8", line_buffering=at == 2, write_through=at == 2)
                file.mode = "r" if at == 0 else "w"  # type: ignore[misc]
            self._own[name] = file
            setattr(sys, name, file)

    def flush(self) -> None:
        """Write what is left in standard files, as Python at its end."""
        for name in STANDARD[1:]:
            file = (self._own or {}).get(name)
            if file is not None:
                with contextlib.suppress(OSError, ValueError):
                    file.flush()

    def enter(self) -> None:
        """From now on these are Python's."""
        if self._memory is not None:
            self._kept = self._memory.enter(self._kept)
        handlers, level = self._logs
        logging.root.handlers = handlers
        if logging.root.level != level:
            logging.root.setLevel(level)
        cpython.set_environ_data(self.environ)
        sys.stdout, sys.stderr = self._shown
        if self._own is not None:
            self._before = {name: getattr(sys, name) for name in ("argv", "path", *STANDARD)}
            self._before["main"] = sys.modules["__main__"]
            for name, value in self._own.items():
                setattr(sys, name, value)
            sys.modules["__main__"] = self._main

    def leave(self) -> None:
        """As before `enter`."""
        if self._memory is not None:
            assert self._kept is not None, "entered before"
            self._memory.leave(self._kept)
        self._logs = logging.root.handlers, logging.root.level
        if self._own is not None and self._before:
            for name in self._own:
                self._own[name] = getattr(sys, name)
            sys.modules["__main__"] = self._before.pop("main")
            for name, value in self._before.items():
                setattr(sys, name, value)
            self._before = {}
        self._shown = sys.stdout, sys.stderr


@contextlib.contextmanager
def kept() -> Iterator[None]:
    """What programs set up in `logging` ends with the run."""
    manager = logging.Logger.manager
    before = {
        name: _state(one) for name, one in manager.loggerDict.items() if isinstance(one, logging.Logger)
    }
    root = _state(logging.root)
    try:
        yield
    finally:
        logging.root.__dict__.update(root)
        for name, one in manager.loggerDict.items():
            if isinstance(one, logging.Logger):
                one.__dict__.update(before.get(name) or _fresh())
        cpython.clear_log_level_cache()


def _state(logger: logging.Logger) -> dict[str, Any]:
    here = logger.__dict__
    return {
        **{name: here[name] for name in LOGGER},
        "handlers": [*logger.handlers],
        "filters": [*logger.filters],
    }


def _fresh() -> dict[str, Any]:
    return {"level": logging.NOTSET, "propagate": True, "disabled": False, "handlers": [], "filters": []}
