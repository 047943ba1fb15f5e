"""The interface of a workload: which operations clients perform, and how the resulting history is checked.

A workload has these parts:

    plan        the operations, each with its time and worker, and the final operations, which run after all faults
                are healed (`Workload.plan`)
    contract    how each operation translates into requests. The system under test supplies one contract for each
                workload that it supports, keyed by the workload's name
                (`harness.definition.drivers.base.Driver.contracts`)
    model       the sequential specification against which histories must be linearizable, if any
    checkers    other properties to check: names from `checkers.judge.catalogue`, with their options
    options     the settings that a user can give with `--option NAME=VALUE` or `[workload_options]`

The history's header names the model and the checkers, so `splitbrain check` gives a stored history the same verdict as
the run did.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.definition.config import Config
from splitbrain.harness.seeds import Streams

# A planned operation: (time in microseconds, client thread, name of the operation, key, value).
OpTuple = tuple[int, int, str, Any, Any]
Request = tuple[str, Any, Any]  # an operation without its time and its client thread
Settings = Mapping[str, Any]  # the value of each option, by name


def own_key(worker: int) -> str:
    """Return a worker's key, in workloads that give each worker its own."""
    return f"w{worker}"


@dataclass(frozen=True, slots=True)
class Option:
    """A workload option. Its type is that of its default.

    Attributes:
        default: the value if the user sets none.
        help: a description, including the unit.
        low, high: the inclusive range of a numeric option.
    """

    default: bool | int | float | str
    help: str
    low: float = 0
    high: float = 1_000_000


def defaults_of(options: Mapping[str, Option]) -> dict[str, Any]:
    """Return the default value of each option.

    >>> defaults_of({"keys": Option(5, "how many")})
    {'keys': 5}
    """
    return {name: option.default for name, option in options.items()}


class Workload(Protocol):
    """The interface that every workload implements. The built-in ones inherit its defaults.

    Attributes:
        name: the value of `--workload`.
        summary: a one-line description of the operations and the anomalies that they detect.
        model: the name of the model for the linearizability check; "" to run only `checkers`.
        faults: kinds of fault that are always injected, in addition to the requested ones.
    """

    name: str
    summary: str
    model: str = ""
    faults: tuple[str, ...] = ()

    @property
    def options(self) -> Mapping[str, Option]:
        """The options that a user may set, by name."""
        return {}

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Return the operations in time order, and the final operations. `settings` has a value for every option."""

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """Return the checkers to run in addition to the model. Without a model, the default is that of its own name."""
        del settings
        return () if self.model else (CheckerCall(self.name),)


class Rereadable(Protocol):
    """A workload whose keys a run can read again after a kill (`harness.run.rereading_load`)."""

    name: str

    def read_of(self, key: str, settings: Settings) -> Request:
        """Return the operation that reads all of one key."""
