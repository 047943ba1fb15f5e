"""The registry of workloads, and the validation of their options and checkers.

A workload defines which operations clients perform, and which properties the history must satisfy; see `base`. Its
*settings* are the values of its options. Its *contract* is the part of a system's driver that translates the workload's
operations into requests. A `CheckerCall` is the name of a checker together with its options.
"""

from __future__ import annotations

import difflib
import json
from collections.abc import Mapping
from functools import cache
from typing import Any, cast

from splitbrain.checkers.check import call_of
from splitbrain.checkers.history import CheckerCall, CheckerCallError, History
from splitbrain.checkers.judge.catalogue import run_checker
from splitbrain.checkers.plugins.own_code import is_place
from splitbrain.harness import parts
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.masking import mask_value
from splitbrain.harness.definition.config.credentials.references import resolve
from splitbrain.harness.definition.config.own_code import made
from splitbrain.harness.definition.workloads.base import Option, Rereadable, Workload, defaults_of
from splitbrain.harness.definition.workloads.collections import QUEUE, SET, SET_FULL, TOTAL_QUEUE
from splitbrain.harness.definition.workloads.coordination import (
    LeaseWorkload,
    LockSetWorkload,
    LockWorkload,
    LogWorkload,
    MembershipWorkload,
    WatchWorkload,
)
from splitbrain.harness.definition.workloads.numbers import BankWorkload, CounterWorkload, UniqueIdsWorkload
from splitbrain.harness.definition.workloads.readers import (
    CausalReverseWorkload,
    CausalWorkload,
    G2Workload,
    LongForkWorkload,
    MultiRegisterWorkload,
    SessionWorkload,
)
from splitbrain.harness.definition.workloads.register import RegisterWorkload
from splitbrain.harness.definition.workloads.transactions import APPEND, WR
from splitbrain.harness.definition.workloads.vetted import MANUAL, ValidatedWorkload, require_checker
from splitbrain.harness.errors import TYPE_NAMES, ConfigError, unknown_name

_ALL: tuple[Workload, ...] = (
    RegisterWorkload(),
    SET,
    SET_FULL,
    APPEND,
    WR,
    BankWorkload(),
    CounterWorkload(),
    UniqueIdsWorkload(),
    QUEUE,
    TOTAL_QUEUE,
    LogWorkload(),
    LockWorkload(),
    LockSetWorkload(),
    LeaseWorkload(),
    WatchWorkload(),
    SessionWorkload(),
    CausalWorkload(),
    CausalReverseWorkload(),
    LongForkWorkload(),
    G2Workload(),
    MultiRegisterWorkload(),
    MembershipWorkload(),
)
# In these workloads a client holds a lease, a lock or a position in a log between its operations.
_STATEFUL = (LeaseWorkload, LockWorkload, LogWorkload, WatchWorkload)
WORKLOADS: Mapping[str, Workload] = {workload.name: workload for workload in _ALL}
# In these workloads a later update can hide the loss of a write, and a read in between shows it to the checker.
# The update overwrites the value; or, in a counter, its outcome is unknown and widens the bounds of later reads.
_REREADABLE: tuple[Rereadable, ...] = (
    RegisterWorkload(),
    MembershipWorkload(),
    MultiRegisterWorkload(),
    WR,
    CounterWorkload(),
)
REREADABLE: Mapping[str, Rereadable] = {workload.name: workload for workload in _REREADABLE}
#: Our counterpart of workloads that Jepsen or Maelstrom names differently.
OTHER_NAMES = {
    "list-append": "append",
    "txn-list-append": "append",
    "lin-kv": "register",
    "cas-register": "register",
}


def by_name(name: str) -> Workload:
    """Return a built-in workload, one of an optional part (``PREFIX:NAME``) or a user-defined one (``FILE.py:CLASS``).

    Raises:
        ConfigError: there is no such workload.
    """
    if part := parts.of_name(name, "workloads"):
        return cast("Workload", part.by_name(name))
    if is_place(name):  # the name has the form FILE.py:CLASS or MODULE:CLASS
        return _load_user_workload(name)
    try:
        return WORKLOADS[name]
    except KeyError:
        if name in OTHER_NAMES:
            raise ConfigError(f"unknown workload {name!r}; here it is {OTHER_NAMES[name]!r}") from None
        raise ConfigError(
            f"{unknown_name('workload', name, WORKLOADS)}, or give your own as FILE.py:CLASS"
        ) from None


@cache
def _load_user_workload(spec: str) -> Workload:
    """Load and validate the user-defined workload at an import spec (``FILE.py:CLASS``)."""
    # `made` imports the class and creates an instance. Its errors name the option and the manual.
    return ValidatedWorkload(spec, made("--workload", spec, MANUAL))


def contract_of(name: str) -> str:
    """Return the name of the contract that translates the workload's operations; by default, the workload's name."""
    workload = by_name(name)
    return str(getattr(workload, "contract", "")) or workload.name


def has_interchangeable_clients(config: Config) -> bool:
    """Whether any client may perform any operation: none holds a lock, a lease, a position or a role of its own."""
    workload = WORKLOADS.get(config.workload)
    if workload is None or isinstance(workload, _STATEFUL):
        return False
    return not settings_of(config).get("readers")  # this option reserves some clients for reading


def has_leases(config: Config) -> bool:
    """Whether the workload takes leases.

    Its keys must then stay in use long enough for a fault to make a lease on one expire.
    """
    return "ttl_ms" in by_name(config.workload).options


def checkers_of(config: Config) -> tuple[CheckerCall, ...]:
    """Return the checkers to run in addition to the model: the workload's, then those given with ``--checker``.

    Raises:
        ConfigError: a checker does not exist, or there is neither a model nor a checker.
    """
    workload = by_name(config.workload)
    try:
        workload_calls = tuple(workload.checkers(settings_of(config)))
        extra_calls = tuple(map(call_of, config.checkers))
        for call in extra_calls:
            require_checker(call)
    except CheckerCallError as error:
        raise ConfigError(str(error)) from None
    calls = workload_calls + extra_calls
    if not calls and not workload.model:
        raise ConfigError(
            f"nothing checks the workload {workload.name}: it has neither a model nor checkers; give it one, or "
            "add --checker"
        )
    return calls


def settings_of(config: Config) -> dict[str, Any]:
    """Return a value for every option of the configured workload: the user's value, or else the default.

    Raises:
        ConfigError: an option is unknown, or its value is out of range.

    >>> settings_of(Config(workload_options={"keys": 3}))  # doctest: +ELLIPSIS
    Traceback (most recent call last):
    splitbrain.harness.errors.ConfigError: the workload register has no option 'keys'; its options: cas, reads, ...
    """
    workload = by_name(config.workload)
    settings = defaults_of(workload.options)
    for name, value in config.workload_options.items():
        if name not in settings:
            close = difflib.get_close_matches(name, settings, n=1)
            hint = f"did you mean {close[0]!r}?" if close else f"its options: {', '.join(settings) or 'none'}"
            raise ConfigError(f"the workload {workload.name} has no option {name!r}; {hint}")
        resolved = resolve(name, value, settings[name])  # a value may refer to an environment variable
        settings[name] = _validated_option(name, resolved, workload.options[name])
    if config.workload_options:
        _validate_checker_options(workload, settings)
    return settings


def _validate_checker_options(workload: Workload, settings: Mapping[str, Any]) -> None:
    """Run the checkers on an empty history, so that invalid checker options are reported before the run."""
    for call in workload.checkers(settings):
        try:
            run_checker(call, History(()))
        except CheckerCallError as error:
            raise ConfigError(f"workload {workload.name}: {error}") from None


def _validated_option(name: str, value: Any, option: Option) -> Any:
    """Check the type and range of an option's value and return it, converting an int where a float is expected."""
    kind = type(option.default)
    if kind is float and type(value) is int:
        value = float(value)
    if type(value) is not kind:
        raise ConfigError(
            f"workload option {name} is {json.dumps(mask_value(name, value))}; give {TYPE_NAMES[kind]}"
        )
    if isinstance(value, int | float) and kind is not bool and not option.low <= value <= option.high:
        raise ConfigError(f"workload option {name} is {value}; give {option.low:g} to {option.high:g}")
    return value
