"""A user's own workload, with an eye on what is easily wrong in one.

Rules of this module
    1. A mistake in a workload ends in one sentence before the run: a `ConfigError` that names its place, the fault and
       the remedy. So does whatever its methods raise.
    2. What has one meaning only is taken: one name in the place of a list of names, and the default of an option in the
       place of an `Option`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from types import FunctionType
from typing import Any

import msgspec

from splitbrain.checkers.check import call_of
from splitbrain.checkers.history import CheckerCall, CheckerCallError, History
from splitbrain.checkers.judge.catalogue import run_checker
from splitbrain.checkers.models import model_by_name
from splitbrain.checkers.plugins.user_checker import check_at, is_own, line_of
from splitbrain.harness.config import Config
from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.errors import ConfigError, SplitbrainError
from splitbrain.harness.workloads.base import Option, OpTuple, Settings

MANUAL = "docs/own-workload.md"
_NEEDED = ("name", "model", "options", "faults", "plan", "checkers")
_SHOWN = 80


class VettedWorkload:
    """The workload that stands at a place; see the module."""

    def __init__(self, place: str, workload: Any) -> None:
        self._place = place
        self._workload = workload
        lacks = next((name for name in _NEEDED if not hasattr(workload, name)), None)
        if lacks is not None:
            raise self._wrong(f"it has no {lacks}", "give a subclass of splitbrain.Workload")
        self.name = str(workload.name)
        self.summary = str(getattr(workload, "summary", ""))
        self.contract = str(getattr(workload, "contract", "") or "")
        self.model = self._model(workload.model or "")
        self.options: Mapping[str, Option] = self._options(workload.options)
        self.faults = self._names("faults", workload.faults)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """See `harness.workloads.base.Workload`."""
        remedy = 'let operations(self, settings, random) yield operations such as ask("read", "x")'
        with self._told("its operations cannot be planned", remedy):
            planned = self._workload.plan(config, settings, streams)
        remedy = "return two lists of (at_us, worker, f, key, value): the operations, and those at the end"
        if not isinstance(planned, tuple | list) or len(planned) != 2:
            raise self._wrong(f"plan returned {_shown(planned)}", remedy)
        for op in (*planned[0], *planned[1]):
            if not isinstance(op, tuple | list) or not 3 <= len(op) <= 5:
                raise self._wrong(f"plan has the operation {_shown(op)}", remedy)
            if not isinstance(op[2], str):
                raise self._wrong(f"an operation is called {_shown(op[2])}", "give its name, such as 'read'")
        with self._told("its operations cannot be stored", "use JSON keys and values"):
            msgspec.to_builtins(planned)
        return planned[0], planned[1]

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """See `harness.workloads.base.Workload`."""
        given = self._workload.checkers
        if callable(given):
            with self._told(
                "its checkers cannot be loaded", "let checkers(self, settings) return their names"
            ):
                given = given(settings)
        given = [given] if isinstance(given, str | CheckerCall) else given
        if not isinstance(given, list | tuple) or not all(
            isinstance(one, str | CheckerCall) for one in given
        ):
            raise self._wrong(
                f"its checkers are {_shown(given)}", "give a list of names, such as 'set' or 'mine.py:Check'"
            )
        try:
            calls = tuple(map(call_of, given))
            for call in calls:
                require_checker(call)
        except CheckerCallError as error:
            raise ConfigError(f"--workload {self._place}: {error}") from None
        return calls

    def _model(self, model: Any) -> str:
        if not isinstance(model, str):
            raise self._wrong(f"its model is {_shown(model)}", "give the name of a model, such as 'register'")
        try:
            if model:
                model_by_name(model)
        except ValueError as error:
            raise ConfigError(f"--workload {self._place}: {error}") from None
        return model

    def _options(self, options: Any) -> dict[str, Option]:
        if not isinstance(options, Mapping):
            raise self._wrong(f"its options are {_shown(options)}", 'give their defaults, as {"keys": 3}')
        found = {}
        for name, option in options.items():
            if not isinstance(option, Option | bool | int | float | str):
                raise self._wrong(
                    f"its option {name} is {_shown(option)}",
                    "give its default: a number, a word, True or False",
                )
            found[str(name)] = option if isinstance(option, Option) else Option(option, "")
        return found

    def _names(self, what: str, names: Any) -> tuple[str, ...]:
        names = [names] if isinstance(names, str) else names
        if not isinstance(names, list | tuple | set | frozenset) or not all(
            isinstance(name, str) for name in names
        ):
            raise self._wrong(f"its {what} are {_shown(names)}", "give a list of names, such as 'kill'")
        return tuple(sorted(names) if isinstance(names, set | frozenset) else names)

    def _wrong(self, fault: str, remedy: str) -> ConfigError:
        return ConfigError(f"--workload {self._place}: {fault}; {remedy}, see {MANUAL}")

    @contextmanager
    def _told(self, fault: str, remedy: str) -> Iterator[None]:
        """Say in a sentence what the user's code raises, and in which line."""
        try:
            yield
        except SplitbrainError:
            raise
        except Exception as error:
            said = mask(f"{type(error).__name__}: {error}")
            if place := line_of(error, _files_of(type(self._workload))):
                raise self._wrong(f"{fault}, since {place} raises {said}", "fix that line") from error
            raise self._wrong(f"{fault} ({said})", remedy) from error


def require_checker(call: CheckerCall) -> None:
    """Refuse a checker that there is not, before the run.

    Raises:
        CheckerCallError: names what there is.
    """
    if is_own(call.name):
        check_at(call.name)
    else:
        run_checker(call, History(()))


def _files_of(kind: type) -> set[str]:
    """The files in which the user has written the class."""
    return {
        function.__code__.co_filename
        for base in kind.__mro__
        if not base.__module__.startswith("splitbrain.")
        for function in vars(base).values()
        if isinstance(function, FunctionType)
    }


def _shown(value: Any) -> str:
    text = repr(value)
    return text if len(text) <= _SHOWN else f"{text[:_SHOWN]}..."
