"""The settings of a night, as `splitbrain.toml` has them.

budget = "2h"                # how long the night may take
runs = 1000                  # of each suite at most; without it, as many as there is time for
failures = "failures"        # where failures are kept; put it under version control
artifacts = "nightly"        # where reports and failing runs go
artifacts_size = "100MB"     # how large that folder may become; of each failure a run stays all the same

[suites.registers]           # any setting of `splitbrain run --config`, and:
share = 2                    # of the time, beside the other suites
workload = "register"
faults = ["partition", "kill"]

[suites.election]
scenario = "test_election.py:test_one_leader"    # an asyncio test, with the settings of its decorator
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import config as configs
from splitbrain.harness.archive.prune import bytes_of
from splitbrain.harness.config import Config
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.plan.search import stated_in
from splitbrain.harness.subjects import settings as subject_settings
from splitbrain.harness.subjects import subject_of
from splitbrain.harness.subjects.base import Task
from splitbrain.harness.toml_files import line_of

BUDGET = "10m"
ARTIFACTS_SIZE = "100MB"  # what a GitLab of one's own takes where nobody has changed it
TIME_LIMIT_S = 20.0  # of one run, where a suite does not say otherwise
SUITE_NAME_CHARS_MAX = 60
_NAME = re.compile(rf"[A-Za-z0-9][A-Za-z0-9._-]{{0,{SUITE_NAME_CHARS_MAX - 1}}}")


class Suite(msgspec.Struct, frozen=True):
    """One configuration to be tested.

    Attributes:
        share: of the time, beside the other suites.
        config: the settings of its runs.
        stated: which of them the file sets; each seed draws the others, see `harness.plan.search`.
    """

    name: str
    share: float
    config: Config
    stated: tuple[str, ...] = ()

    @property
    def is_simulated(self) -> bool:
        """Whether a seed fixes everything."""
        return self.config.repeats_itself


class Settings(msgspec.Struct, frozen=True):
    """What a night is to do; see the module.

    Attributes:
        runs_max: of each suite; None for as many as there is time for.
    """

    suites: tuple[Suite, ...]
    budget_s: float
    failures: Path
    artifacts: Path
    artifacts_size: int
    runs_max: int | None = None


class _File(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    suites: dict[str, dict[str, Any]]
    budget: str | int = BUDGET
    runs: int | None = None
    failures: str = "failures"
    artifacts: str = "nightly"
    artifacts_size: str | int = ARTIFACTS_SIZE


def read(file: Path, *, budget: str | None = None) -> Settings:
    """The settings in that file; paths are relative to its folder.

    Raises:
        ConfigError: it cannot be read, or asks for something that there is not; nothing has started then.
    """
    try:
        told = msgspec.convert(configs.read_toml(file), _File, strict=False)
    except msgspec.ValidationError as error:
        raise ConfigError(
            f"{file}: {error}; a night has budget, runs, failures, artifacts, artifacts_size and [suites.NAME]"
            f"{line_of(file, configs.setting_in(str(error)))}"
        ) from None
    if not told.suites:
        raise ConfigError(
            f'{file}: there is no suite; add one, as [suites.registers] with workload = "register"'
        )
    if told.runs is not None and told.runs < 1:
        raise ConfigError(
            f"{file}: runs is {told.runs}; give a number from 1 on, or leave it out{line_of(file, 'runs')}"
        )
    where = file.resolve().parent
    artifacts, failures = (where / told.artifacts).resolve(), (where / told.failures).resolve()
    if artifacts in (where, *where.parents) or failures.is_relative_to(artifacts):
        raise ConfigError(
            f"{file}: artifacts is {told.artifacts!r}, where other things are; give a folder of its own, since "
            "old runs are removed there"
        )
    return Settings(
        suites=tuple(_suite(file, name, given, artifacts) for name, given in told.suites.items()),
        budget_s=configs.seconds(budget if budget is not None else str(told.budget), "budget"),
        failures=failures,
        artifacts=artifacts,
        artifacts_size=bytes_of(str(told.artifacts_size), f"{file}: artifacts_size"),
        runs_max=told.runs,
    )


def _suite(file: Path, name: str, given: Mapping[str, Any], artifacts: Path) -> Suite:
    where = f"{file}: suite {name!r}"
    if not _NAME.fullmatch(name):
        raise ConfigError(
            f"{where}: a name has 1 to {SUITE_NAME_CHARS_MAX} ASCII letters, digits, dots, dashes and underscores, and "
            f"begins with a letter or a digit; give another{line_of(file, None, name)}"
        )
    share = given.get("share", 1)
    if isinstance(share, bool) or not isinstance(share, int | float) or not 0 < share <= 1e6:
        raise ConfigError(
            f"{where}: share is {share!r}; give a number above 0, at most 1000000{line_of(file, 'share', name)}"
        )
    if "store" in given:
        raise ConfigError(f"{where}: the runs of a night go into the folder of artifacts; leave store out")
    defaults = {} if "scenario" in given else {"time_limit_s": TIME_LIMIT_S}
    options = {**defaults, **given, "store": str(artifacts / "runs")}
    options.pop("share", None)
    if "seed" in options:
        raise ConfigError(f"{where}: a night takes fresh seeds; leave seed out; --seed repeats a night")
    try:
        config = subject_settings.load(None, options, beside=file.resolve().parent)
        # What the machine lacks is told by this suite's runs, and others go on.
        with contextlib.suppress(SetupError):
            subject = subject_of(config)
            subject.validate(subject.draw(Task(config, 0)))
        return Suite(name, float(share), config, stated_in(options))
    except ConfigError as error:
        line = line_of(file, error.setting, name) if error.setting else ""
        raise ConfigError(f"{where}: {error}{line}") from None
