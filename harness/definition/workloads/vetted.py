"""Validation of user-defined workloads.

Any mistake in the workload, and any exception from its methods, becomes a one-line `ConfigError` before the run. The
message names the workload, the problem and the remedy.

Unambiguous shorthands are accepted: a single name instead of a list of names, and a default value instead of an
`Option`.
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
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Settings
from splitbrain.harness.errors import ConfigError, SplitbrainError
from splitbrain.harness.seeds import Streams

MANUAL = "docs/own-workload.md"
_REQUIRED_ATTRIBUTES = ("name", "model", "options", "faults", "plan", "checkers")
_REPR_CHARS_MAX = 80


class ValidatedWorkload:
    """A validating wrapper around a user's workload. `spec` says where it was imported from (``FILE.py:CLASS``)."""

    def __init__(self, spec: str, workload: Any) -> None:
        self._spec = spec
        self._workload = workload
        missing = next((name for name in _REQUIRED_ATTRIBUTES if not hasattr(workload, name)), None)
        if missing is not None:
            raise self._error(f"it has no {missing}", "give a subclass of splitbrain.Workload")
        self.name = str(workload.name)
        self.summary = str(getattr(workload, "summary", ""))
        # The built-in workload whose operations this one uses, if any.
        self.contract = str(getattr(workload, "contract", "") or "")
        self.model = self._validated_model(workload.model or "")
        self.options: Mapping[str, Option] = self._validated_options(workload.options)
        self.faults = self._validated_names("faults", workload.faults)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Return the user's operations and final operations, after checking their shape and that they can be stored."""
        remedy = 'let operations(self, settings, random) yield operations such as ask("read", "x")'
        with self._user_errors("its operations cannot be planned", remedy):
            planned = self._workload.plan(config, settings, streams)
        remedy = "return two lists of (at_us, worker, f, key, value): the operations, and those at the end"
        if not isinstance(planned, tuple | list) or len(planned) != 2:
            raise self._error(f"plan returned {_short_repr(planned)}", remedy)
        ops, final_ops = planned
        for op in (*ops, *final_ops):
            # The key and the value are optional.
            if not isinstance(op, tuple | list) or not 3 <= len(op) <= 5:
                raise self._error(f"plan has the operation {_short_repr(op)}", remedy)
            f = op[2]
            if not isinstance(f, str):
                raise self._error(f"an operation is called {_short_repr(f)}", "give its name, such as 'read'")
        with self._user_errors("its operations cannot be stored", "use JSON keys and values"):
            msgspec.to_builtins(planned)
        return ops, final_ops

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """Return the user's checkers, given as an attribute or a method, after checking that they exist."""
        given = self._workload.checkers
        if callable(given):
            with self._user_errors(
                "its checkers cannot be loaded", "let checkers(self, settings) return their names"
            ):
                given = given(settings)
        given = [given] if isinstance(given, str | CheckerCall) else given
        if not isinstance(given, list | tuple) or not all(
            isinstance(item, str | CheckerCall) for item in given
        ):
            raise self._error(
                f"its checkers are {_short_repr(given)}",
                "give a list of names, such as 'set' or 'mine.py:Check'",
            )
        try:
            calls = tuple(map(call_of, given))  # a plain name becomes a `CheckerCall`
            for call in calls:
                require_checker(call)
        except CheckerCallError as error:
            raise ConfigError(f"--workload {self._spec}: {error}") from None
        return calls

    def _validated_model(self, model: Any) -> str:
        if not isinstance(model, str):
            raise self._error(
                f"its model is {_short_repr(model)}", "give the name of a model, such as 'register'"
            )
        try:
            if model:
                model_by_name(model)
        except ValueError as error:
            raise ConfigError(f"--workload {self._spec}: {error}") from None
        return model

    def _validated_options(self, options: Any) -> dict[str, Option]:
        if not isinstance(options, Mapping):
            raise self._error(
                f"its options are {_short_repr(options)}", 'give their defaults, as {"keys": 3}'
            )
        validated = {}
        for name, option in options.items():
            if not isinstance(option, Option | bool | int | float | str):
                raise self._error(
                    f"its option {name} is {_short_repr(option)}",
                    "give its default: a number, a word, True or False",
                )
            validated[str(name)] = option if isinstance(option, Option) else Option(option, "")
        return validated

    def _validated_names(self, attribute: str, names: Any) -> tuple[str, ...]:
        names = [names] if isinstance(names, str) else names
        if not isinstance(names, list | tuple | set | frozenset) or not all(
            isinstance(name, str) for name in names
        ):
            raise self._error(
                f"its {attribute} are {_short_repr(names)}", "give a list of names, such as 'kill'"
            )
        return tuple(sorted(names) if isinstance(names, set | frozenset) else names)

    def _error(self, problem: str, remedy: str) -> ConfigError:
        return ConfigError(f"--workload {self._spec}: {problem}; {remedy}, see {MANUAL}")

    @contextmanager
    def _user_errors(self, problem: str, remedy: str) -> Iterator[None]:
        """Convert an exception from the user's code into a `ConfigError` that names the line, if it is known."""
        try:
            yield
        except SplitbrainError:
            raise
        except Exception as error:
            description = mask(f"{type(error).__name__}: {error}")  # hides credentials
            if location := line_of(error, _source_files(type(self._workload))):
                raise self._error(
                    f"{problem}, since {location} raises {description}", "fix that line"
                ) from error
            raise self._error(f"{problem} ({description})", remedy) from error


def require_checker(call: CheckerCall) -> None:
    """Check before the run that a checker exists and accepts its options.

    Raises:
        CheckerCallError: it does not; the message lists the valid choices.
    """
    if is_own(call.name):  # a user-defined checker: importing it shows whether it exists
        check_at(call.name)
    else:  # a built-in checker validates its options when it runs, even on an empty history
        run_checker(call, History(()))


def _source_files(cls: type) -> set[str]:
    """Return the source files that define the user's class and its user-defined bases."""
    return {
        function.__code__.co_filename
        for base in cls.__mro__
        if not base.__module__.startswith("splitbrain.")
        for function in vars(base).values()
        if isinstance(function, FunctionType)
    }


def _short_repr(value: Any) -> str:
    text = repr(value)
    return text if len(text) <= _REPR_CHARS_MAX else f"{text[:_REPR_CHARS_MAX]}..."
