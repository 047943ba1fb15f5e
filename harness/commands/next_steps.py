"""The one next step of a pass: a whole command for the system that was tested.

After `run --config db.toml`:

    next     try other kinds of run: splitbrain sweep --config db.toml --budget 5m

A step promises only what the planner would do with the words of that command.
"""

from __future__ import annotations

import argparse
import contextlib
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from splitbrain.checkers.verdict.text import shell_command
from splitbrain.harness.definition.config import Config, flags, read_toml
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.config.paths import from_here
from splitbrain.harness.definition.config.resolve import resolve
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.errors import ConfigError, SplitbrainError
from splitbrain.harness.rows import Row
from splitbrain.harness.search.subjects import settings
from splitbrain.harness.search.subjects.prepare import Prepared, prepare

BUDGET = ("--budget", "5m")


@dataclass(frozen=True)
class Origin:
    """The settings that a command has tested, from which the command of each proposed sweep is derived.

    Attributes:
        given: the names of the settings that the user gave, as flags or in `file`.
        file: the TOML file that the command has read, if any.
        switches: the flags without a value that only a sweep has, such as `--as-stated`.
        options: its other flags of that sort, with their values, such as `--jobs 2`.
        length: the flags that end a proposed sweep.
    """

    config: Config
    given: Collection[str]
    file: Path | None = None
    switches: Sequence[str] = ()
    options: Sequence[str] = ()
    length: Sequence[str] = BUDGET

    def without(self, names: Collection[str]) -> Origin:
        """Return the origin as if these settings had not been given."""
        return replace(self, given=[name for name in self.given if name not in names])

    def sweep_command(self) -> str:
        """Return the command that sweeps this system."""
        words = [*self._setting_words(), *self.switches, *self.options, *self.length]
        return mask(shell_command("splitbrain", "sweep", *words))

    def planned_sweep(self) -> Prepared | None:
        """Return what the planner makes of that command before any measurement; None if it rejects the command."""
        parser = argparse.ArgumentParser(exit_on_error=False)
        flags.add_run_flags(parser)
        try:
            args, _ = parser.parse_known_args(self._setting_words())
            resolved = settings.load(args.config, flags.options_of(args))
            return prepare(resolved, "campaign", variation="search", times="declared", log=lambda _note: None)
        except (SplitbrainError, argparse.ArgumentError):
            return None

    def names_in_file(self) -> Collection[str]:
        """Return the names of the settings that `--config` would take from the file."""
        return self._file_settings().keys()

    def _file_settings(self) -> dict[str, object]:
        if self.file is not None:
            with contextlib.suppress(ConfigError):  # it has several suites, or is incomplete without flags
                config, names = resolve(self.file, {})
                return {name: getattr(config, name, None) for name in names}
        return {}

    def _setting_words(self) -> list[str]:
        kept = list(self.given)
        # No flag undoes a line of the file. So if one must go, the command spells out all the others.
        words, in_file = [], self._file_settings()
        if self.file is not None and in_file and in_file.keys() - {"seed", "store"} <= set(kept):
            words += ["--config", str(from_here(self.file))]
            kept = [name for name in kept if name not in in_file or self._differs(name, in_file[name])]
        elif self.file is not None and read_toml(self.file).get("accept"):
            words += ["--accept", str(from_here(self.file))]

        spelled_out = []
        for name in kept:
            if name not in ("seed", "fault_plan") and SETTINGS[name].scope != "scenario":
                spelled_out.append(name)
        return [*words, *flags.words_of(self.config, spelled_out)]

    def _differs(self, name: str, value: object) -> bool:
        return bool(getattr(self.config, name, None) != value)


def first_sweep(origin: Origin) -> list[Row]:
    """Return the step from a run or `verify` to a sweep; none if the planner would reject that sweep."""
    sweep = origin.planned_sweep()
    if sweep is None:
        return []
    action = "try other kinds of run" if sweep.has_several_kinds() else "try more seeds"
    return [step(action, origin.sweep_command())]


def step(action: str, command: str) -> Row:
    return Row("next", f"{action}: {command}")
