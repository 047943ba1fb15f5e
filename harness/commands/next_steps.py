"""The next steps that end a pass of `run`, `verify`, `sweep` or `nightly`, made from its gaps (`verdict.gaps`).

A step is a whole command for the system that was tested, or lines for a named file. After `run --config db.toml`:

    next, look for bugs, to reach pauses: splitbrain sweep --config db.toml --budget 5m
    next, to test deletes, add `def delete(self, db, key)` to the class Db in db.py
    next, to test clock faults, if the system must survive them: splitbrain sweep --config db.toml --add-fault clock ...

Rules
    1. The first step runs more seeds. Each further one closes the gaps that need the same change.
    2. A gap gets no step if it means nothing for this kind of system, if its remedy is neither flags nor lines, or if
       `sweep` would reject those flags.
"""

from __future__ import annotations

import argparse
import contextlib
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from splitbrain.checkers.verdict.text import shell_command
from splitbrain.checkers.verdict.words import counted, listed
from splitbrain.harness.config import Config, flags, obstacles, read_toml
from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.config.obstacles import Cause
from splitbrain.harness.config.paths import from_here
from splitbrain.harness.config.resolve import resolve
from splitbrain.harness.config.situations import Situation
from splitbrain.harness.config.system_profiles import APPLICATION
from splitbrain.harness.config.table import SETTINGS
from splitbrain.harness.errors import ConfigError, SplitbrainError
from splitbrain.harness.subjects import settings
from splitbrain.harness.verdict.exercise import Exercise
from splitbrain.harness.verdict.gaps import Gap, gaps_of

STEPS_MAX = 3
SUBJECTS_MAX = 4  # a step names at most so many subjects, and so many lines of an adapter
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

    def sweep_command(self, gives: Sequence[str] = (), omits: Collection[str] = ()) -> str:
        """Return the command that sweeps this system, with the words `gives` and without the flags `omits`."""
        switches = [flag for flag in self.switches if flag not in omits]
        words = [*self._setting_words(gives, omits), *switches, *self.options, *self.length]
        return mask(shell_command("splitbrain", "sweep", *words))

    def accepts(self, gives: Sequence[str], omits: Collection[str]) -> bool:
        """Whether `sweep` accepts the settings of that command."""
        parser = argparse.ArgumentParser(exit_on_error=False)
        flags.add_run_flags(parser)
        try:
            args, _ = parser.parse_known_args(self._setting_words(gives, omits))
            settings.load(args.config, flags.options_of(args))
        except (SplitbrainError, argparse.ArgumentError):
            return False
        return True

    def names_in_file(self) -> Collection[str]:
        """Return the names of the settings that `--config` would take from the file."""
        return self._file_settings().keys()

    def _file_settings(self) -> dict[str, object]:
        if self.file is not None:
            with contextlib.suppress(ConfigError):  # it has only suites, or is incomplete without flags
                config, names = resolve(self.file, {})
                return {name: getattr(config, name, None) for name in names}
        return {}

    def _setting_words(self, gives: Sequence[str], omits: Collection[str]) -> list[str]:
        cluster = gives[gives.index("--cluster") + 1] if "--cluster" in gives else self.config.cluster
        kept = []
        for name in self.given:
            row = SETTINGS[name]
            fits_cluster = not row.clusters or cluster in row.clusters  # `virtual` takes no --node
            if fits_cluster and row.flag not in omits:
                kept.append(name)

        # No flag undoes a line of the file. So if one must go, the command spells out all the others.
        words, in_file = [], self._file_settings()
        if self.file is not None and in_file and in_file.keys() - {"seed", "store"} <= set(kept):
            words += ["--config", str(from_here(self.file))]
            kept = [name for name in kept if name not in in_file or self._differs(name, in_file[name])]
        elif self.file is not None and read_toml(self.file).get("accept"):
            words += ["--accept", str(from_here(self.file))]

        if "scenario" in kept and self.config.scenario is not None:
            words += ["--scenario", self.config.scenario.test]
        spelled_out = []
        for name in kept:
            row = SETTINGS[name]
            is_replaced = row.flag in gives and row.type not in (tuple, dict)  # those flags add up
            if name not in ("scenario", "seed", "fault_plan") and row.scope != "scenario" and not is_replaced:
                spelled_out.append(name)
        return [*words, *flags.words_of(self.config, spelled_out), *gives]

    def _differs(self, name: str, value: object) -> bool:
        return bool(getattr(self.config, name, None) != value)


class _Change(NamedTuple):
    """The change that all gaps of one step need. Their lines for the adapter may differ."""

    gives: tuple[str, ...]
    omits: tuple[str, ...]
    has_lines: bool
    condition: str


def after_pass(figures: Exercise, origin: Origin, action: str, command: str) -> list[str]:
    """Return the steps for the figures of a run or a campaign. The simulator reports no gaps."""
    gaps = gaps_of(figures, is_campaign=False) if figures.profile else []
    return for_gaps(gaps, origin, action, command)


def for_gaps(gaps: Sequence[Gap], origin: Origin, action: str, command: str) -> list[str]:
    """Return at most `STEPS_MAX` lines. `command` runs more seeds, and `action` says so: "test more seeds"."""
    needing_seeds = [gap.title for gap in gaps if gap.obstacle.cause is Cause.SEEDS][:SUBJECTS_MAX]
    unnamed_count = len(gaps) - len(needing_seeds)
    steps: list[str] = []
    for change, group in _grouped([gap for gap in gaps if _applies(gap, origin.config)]).items():
        if len(steps) == STEPS_MAX - 1:
            break
        if change.gives == ("--cluster", "local") and origin.config.compose_file:
            change = change._replace(gives=("--cluster", "compose"))  # noqa: PLW2901 - its counterpart on real time
        has_command = change.gives or change.omits
        if not has_command or origin.accepts(change.gives, change.omits):
            steps.append(_step(change, group, origin))
            unnamed_count -= len(group)

    first = f"next, {action}"
    if needing_seeds:
        first += f", to reach {listed(needing_seeds)}"
    if unnamed_count:
        first += f" (--verbose lists {counted(unnamed_count, 'more gap')})"
    return [f"{first}: {command}", *steps]


def _applies(gap: Gap, config: Config) -> bool:
    """Whether a gap means anything for this kind of system."""
    from splitbrain.harness.plan import model, replication  # noqa: PLC0415 - a scenario needs no plans
    from splitbrain.harness.systems.tuning import system_of  # noqa: PLC0415 - likewise

    # The roles count only with as many nodes as the adapter declares.
    config = config.replace(nodes=system_of(config).node_count or config.nodes)
    is_application = model.profile_of(config).name == APPLICATION.name
    adapter = system_of(config).adapter
    has_fixed_primary = adapter is not None and adapter.failover_s == 0
    if gap.key == Situation.LEADER_TRANSFER and has_fixed_primary:
        return False
    if gap.key in obstacles.OF_REPLICAS:
        return replication.is_replicated(config) and not is_application
    if gap.key == obstacles.REWRITES:  # an application compacts no files, only its database does
        return not is_application
    return True


def _grouped(gaps: Sequence[Gap]) -> dict[_Change, list[Gap]]:
    """Group the gaps that need the same change. One is left out if its step would get too long."""
    groups: dict[_Change, list[Gap]] = {}
    for gap in gaps:
        obstacle = gap.obstacle
        if not (obstacle.gives or obstacle.omits or obstacle.lines):
            continue
        change = _Change(obstacle.gives, obstacle.omits, bool(obstacle.lines), obstacle.condition)
        group = [*groups.get(change, ()), gap]
        if len(group) <= SUBJECTS_MAX and len(_adapter_lines(group)) <= SUBJECTS_MAX:
            groups[change] = group
    return groups


def _adapter_lines(group: Sequence[Gap]) -> list[str]:
    """Return the lines that the adapter needs to close these gaps, each once."""
    return list(dict.fromkeys(line for gap in group for line in gap.obstacle.lines))


def _step(change: _Change, group: Sequence[Gap], origin: Origin) -> str:
    step = f"next, to test {listed([gap.title for gap in group])}"
    if change.has_lines:
        _, system = flags.words_of(origin.config, ["system"])
        file, _, class_name = system.rpartition(":")
        lines = listed([f"`{line}`" for line in _adapter_lines(group)])
        step += f", add {lines} to the class {class_name} in {file}"
    if change.condition:  # such as "if the system must survive them"
        step += f", {change.condition}"
    if change.gives or change.omits:
        step += f": {origin.sweep_command(change.gives, change.omits)}"
    return step
