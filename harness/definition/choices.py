"""The one place in which the settings of a run are decided, each with its reason.

Callers apply their values in a fixed order: the command, the adapter, the measured speed of the system, the *kind of
run* (a recipe such as "crashes"), and then the limits.
Here the user has given the number of nodes, so only the rate is left to choose:

>>> choices = Choices(Config(nodes=7), explicit=["nodes"])
>>> choices.propose("a small run", nodes=3, rate_hz=40.0)
>>> choices.limit("a slow system", rate_hz=50.0)
>>> choices.config.nodes, choices.config.rate_hz, choices.reasons
(7, 40.0, {'nodes': 'given', 'rate_hz': 'a small run'})

Rules
    1. A *proposal* replaces an earlier one, but never what the user gave. A setting that is a dictionary is the
       exception: it only gains new keys. Proposing {"a": 2, "b": 2} for {"a": 1} gives {"a": 1, "b": 2}.
    2. A *limit* is a proposal that can only lower a value.
    3. A *requirement* also replaces what the user gave, as when a fixed test run needs its own faults.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, Literal

import msgspec

from splitbrain.harness.definition.config.model import Config, changed_settings

if TYPE_CHECKING:
    from splitbrain.harness.definition.drivers.base import Driver

# The reasons for the settings with which `Choices` begins.
GIVEN = "given"
IMPLIED = "implied by the command or by another setting"
#: The settings from which the system is resolved.
_SYSTEM_SETTINGS = frozenset({"system", "system_options", "binaries", "image", "compose_file"})


class Fit(msgspec.Struct, frozen=True, omit_defaults=True):
    """How the settings of a *campaign*, a series of runs with one seed each, were fitted to the system under test.

    Attributes:
        reasons: by the name of a setting, why it has its value.
        limits: by the name of a setting, the highest value that the system can bear.
        without_restarts: if slow restarts have made the runs longer, the settings for a run that restarts no node.
    """

    reasons: dict[str, str] = {}
    limits: dict[str, float] = {}
    without_restarts: dict[str, Any] = {}


class Choices:
    """The settings that are decided so far.

    Attributes:
        config: their values.
        explicit: the names of those that the user gave.
        kind: the name of the kind of run.
        reasons: by the name of a setting, why it has its value.
        limits: by the name of a setting, the last limit that was asked for, even if it changed nothing.
    """

    def __init__(
        self, config: Config, explicit: Collection[str], reasons: Mapping[str, str] = {}, kind: str = ""
    ) -> None:
        self.config = config
        self.explicit = explicit
        self.kind = kind
        # `changed_settings` are those that differ from their defaults. A later line wins over an earlier one.
        self.reasons = dict.fromkeys(changed_settings(config), IMPLIED)
        self.reasons.update(dict.fromkeys(explicit, GIVEN))
        self.reasons.update(reasons)
        self.limits: dict[str, float] = {}

    @cached_property
    def system(self) -> Driver:
        """The system with the options that are decided so far. It is resolved again only if they change."""
        from splitbrain.harness.definition.drivers.tuning import system_of  # noqa: PLC0415 - slow to load

        return system_of(self.config)

    @property
    def by_kind(self) -> str:
        """The reason for a value that the kind of run has chosen."""
        return f"chosen for the kind of run {self.kind}"

    def propose(self, reason: str, **values: Any) -> None:
        """Set each value, unless the user gave that setting."""
        self._merge("proposal", reason, values)

    def limit(self, reason: str, **values: float) -> None:
        """Lower each setting to at most this value, unless the user gave it."""
        self.limits |= values
        self._merge("limit", reason, values)

    def require(self, reason: str, **values: Any) -> None:
        """Set each value, even if the user gave that setting."""
        self._merge("requirement", reason, values)

    def adopt(self, reason: str, config: Config) -> None:
        """Require all that differs in a configuration which was derived from the current one."""
        self.require(reason, **msgspec.structs.asdict(config))

    def _merge(
        self, rank: Literal["proposal", "limit", "requirement"], reason: str, values: Mapping[str, Any]
    ) -> None:
        """Apply the values as far as their rank allows, and record the reason for each setting that changes."""
        merged = {}
        for name, value in values.items():
            old = getattr(self.config, name)
            if rank == "requirement":
                merged[name] = value
            elif isinstance(old, dict):  # a table of options: the keys that it has keep their values
                merged[name] = value | old
            elif name in self.explicit:  # the user's value stays
                continue
            elif rank == "limit":
                merged[name] = min(old, value)
            else:
                merged[name] = value

        for name, value in merged.items():
            if value != getattr(self.config, name):
                self.reasons[name] = reason
                if name in _SYSTEM_SETTINGS:
                    vars(self).pop("system", None)
        self.config = msgspec.structs.replace(self.config, **merged)
