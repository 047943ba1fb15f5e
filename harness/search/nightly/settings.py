"""The settings of a nightly run, read from `splitbrain.toml`.

A suite is one configuration to test. With `--shard I/N`, N parallel CI jobs (shards) divide the suites among them.

budget = "2h"                # how long the nightly run may take
runs = 1000                  # the most runs for each suite; by default, as many as there is time for
failures = "failures"        # where failures are saved; put it under version control
artifacts = "nightly"        # where reports and failing runs go
artifacts_size = "100MB"     # the size limit of that folder; one run of each failure is kept even above it

[accept]                     # failures that do not fail the nightly run, by signature or folder name
"linearizable: stale read (raft)" = "known, see issue 12"

[suites.registers]           # any setting of `splitbrain run --config`, and:
share = 2                    # the suite's weight when the time is divided among the suites
renamed_from = "kv"          # its earlier name or names, whose saved failures it keeps
workload = "register"
faults = ["partition", "kill"]

[suites.pg.versions]         # one suite for each entry: pg-12.3 and pg-13.2
"12.3" = { binaries = "/opt/pg12/bin" }
"13.2" = { binaries = "/opt/pg13/bin" }

[suites.election]
scenario = "test_election.py:test_one_leader"    # an asyncio test, with the settings of its decorator
"""

from __future__ import annotations

import contextlib
import re
import zlib
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.harness.clusters.registry import check_settings
from splitbrain.harness.definition import config as configs
from splitbrain.harness.definition.choices import Fit
from splitbrain.harness.definition.config import Config, Resolved, paths
from splitbrain.harness.definition.config.credentials.settings import with_secrets_of
from splitbrain.harness.definition.config.resolve import (
    ACCEPT_KEYS,
    NIGHTLY_KEYS,
    SUITE_KEYS,
    expand_versions,
)
from splitbrain.harness.definition.config.spellings import canonical
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.definition.config.toml_files import line_of
from splitbrain.harness.definition.config.validation import setting_in
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.report.archive.prune import bytes_of
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.search.subjects import settings as subject_settings
from splitbrain.harness.search.subjects import subject_of
from splitbrain.harness.search.subjects.prepare import prepare

DEFAULT_FILE = Path("splitbrain.toml")
_FILES_MAX = 100  # TOML files of one folder that are searched for suites
BUDGET = "10m"
FAILURES = "failures"
ARTIFACTS_SIZE = "100MB"  # the default limit on artifacts of a self-hosted GitLab
TIME_LIMIT_S = 20.0  # of one run, unless the suite sets another
SUITE_NAME_CHARS_MAX = 60
_NAME = re.compile(rf"[A-Za-z0-9][A-Za-z0-9._-]{{0,{SUITE_NAME_CHARS_MAX - 1}}}")


class Suite(msgspec.Struct, frozen=True):
    """One configuration to be tested.

    Attributes:
        share: its weight when the time is divided among the suites.
        config: the settings of its runs.
        explicit: the names of the settings in the file; each seed draws the others (`harness.definition.plan.search`).
        part, parts: `parts` shards run this suite, and this shard is number `part` of them, counted from 0.
        former_names: from `renamed_from`.
    """

    name: str
    share: float
    config: Config
    explicit: tuple[str, ...] = ()
    part: int = 0
    parts: int = 1
    former_names: tuple[str, ...] = ()
    fit: Fit = Fit()

    @property
    def is_simulated(self) -> bool:
        """Whether its runs are deterministic."""
        return self.config.repeatability == "exact"

    @property
    def stream_name(self) -> str:
        """The name of the random stream of its seeds; it differs between shards that share a suite."""
        return f"nightly/{self.name}" + (f"/{self.part}" if self.part else "")

    def rechecks(self, failure: str) -> bool:
        """Whether this shard rechecks the saved failure of that name."""
        return zlib.crc32(failure.encode(errors="replace")) % self.parts == self.part

    def applied_to(self, plan: Plan) -> Plan:
        """Adapt a saved failure's plan to the system, the user's code and the machines that the suite names today.

        Each setting has an `owner`. Those that describe the test keep their saved values; those that describe the
        system or the machine take today's.
        """
        today, saved = self.config, plan.config
        # Settings that name files are left to `with_files_of` below.
        values = {
            name: getattr(today, name)
            for name, row in SETTINGS.items()
            if row.owner != "test" and not row.path
        }
        # Keep the system options that the seed drew. Take the others from today.
        if saved.repeatability == "exact" or plan.keeps_drawn_options:
            drawn = {
                name: value for name, value in saved.system_options.items() if name not in plan.suite_options
            }
            values["system_options"] = drawn | today.system_options
        kinds = (saved.cluster_kind, today.cluster_kind)
        if saved.cluster != today.cluster and any(
            kind.is_simulated or kind.names_nodes or kind.is_external for kind in kinds
        ):
            # The plan's faults and node names may exist only on its saved kind of cluster, so it stays on that kind.
            values |= {name: getattr(saved, name) for kind in kinds for name in ("cluster", *kind.settings)}
        config = replace(with_secrets_of(paths.with_files_of(saved, today), today), **values)
        return replace(
            plan,
            config=config,
            suite_options=tuple(today.system_options),
        )


class Settings(msgspec.Struct, frozen=True):
    """The settings of a nightly run; the module's docstring describes the file.

    Attributes:
        suites: the suites that this job runs.
        runs_max: the most runs for each suite; None for as many as there is time for.
        folder: the folder of the settings file.
        other_suites: the names of suites that other jobs run; their failures are left alone.
        accepted: the reason for each accepted failure, by its signature or name.
    """

    suites: tuple[Suite, ...]
    budget_s: float
    failures: Path
    artifacts: Path
    artifacts_size: int
    runs_max: int | None = None
    folder: Path = Path()
    other_suites: frozenset[str] = frozenset()
    accepted: dict[str, str] = {}

    def suite_named(self, name: str) -> Suite | None:
        """Return this job's suite that has, or else had, the name in a saved failure."""
        named = [suite for suite in self.suites if suite.name == name]
        return next(iter(named or [suite for suite in self.suites if name in suite.former_names]), None)

    def entry_for(self, signature: str, *, of_any_system: bool = False) -> str | None:
        """Return the key of `[accept]` that covers this signature."""
        if signature in self.accepted:
            return signature
        found = Signature.parse(signature)
        for key in self.accepted:
            listed = Signature.parse(key)
            if of_any_system:
                listed = listed._replace(system=found.system)
            if listed.covers(found):
                return key
        return None


class _File(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The schema of the TOML file."""

    suites: dict[str, dict[str, Any]]
    budget: str | int | float = BUDGET
    runs: int | None = None
    failures: str = FAILURES
    artifacts: str = "nightly"
    artifacts_size: str | int = ARTIFACTS_SIZE
    accept: dict[str, str] = {}


NO_SUITES = Settings(suites=(), budget_s=0, failures=Path(FAILURES), artifacts=Path(), artifacts_size=0)


def load_accepted(file: Path) -> Settings:
    """Read only `[accept]` and the folder of the saved failures, or raise `ConfigError`."""
    table = {key: value for key, value in configs.read_toml(file).items() if key in ACCEPT_KEYS}
    parsed = _parse(file, table | {"suites": {}})
    return replace(NO_SUITES, failures=file.resolve().parent / parsed.failures, accepted=parsed.accept)


def _parse(file: Path, table: Mapping[str, Any] | None = None) -> _File:
    try:
        parsed = msgspec.convert(table or _with_shared_settings(file), _File, strict=False)
    except msgspec.ValidationError as error:
        raise ConfigError(
            f"{file}: {error}; the valid keys are budget, runs, failures, artifacts, artifacts_size, [accept] "
            f"and [suites.NAME]{line_of(file, setting_in(str(error)))}"
        ) from None
    if unexplained := next((name for name, reason in parsed.accept.items() if not reason.strip()), None):
        raise ConfigError(
            f"{file}: [accept] gives no reason for {unexplained!r}; say why this failure is acceptable"
        )
    return parsed


def default_file() -> Path:
    """Return `splitbrain.toml`, or else the only TOML file with suites in the current folder, as `init` writes it.

    Raises:
        ConfigError: there are several such files.
    """
    files = [] if DEFAULT_FILE.exists() else list(_suites_by_file(Path()))
    files = [file for file in files if "suites" in configs.read_toml(file)] or files
    if len(files) > 1:
        raise ConfigError(
            f"there is no {DEFAULT_FILE}, and {', '.join(map(str, files))} have suites; name one of them"
        )
    return files[0] if files else DEFAULT_FILE


def _suites_by_file(folder: Path) -> dict[Path, list[str]]:
    """Return the suite names of each TOML file in a folder that has any."""
    names_by_file = {}
    for file in sorted(folder.glob("*.toml"))[:_FILES_MAX]:
        with contextlib.suppress(ConfigError):  # the file may belong to another tool
            table = configs.read_toml(file)
            is_one_suite = table.keys() >= {"system", "budget"}  # as `init` writes it
            suites = table.get("suites", {file.stem: {}} if is_one_suite else None)
            if isinstance(suites, dict) and suites:
                names_by_file[file] = list(suites)
                # If the versions are invalid, the names of the tables remain.
                names_by_file[file] += _all_names(file, expand_versions(file, suites))
    return names_by_file


def read(
    file: Path,
    *,
    budget: str | None = None,
    only: Sequence[str] = (),
    shard: str | None = None,
    saved_names: Collection[str] = (),
) -> Settings:
    """Read the settings of a nightly run; paths are relative to the file's folder.

    Args:
        file: the TOML file.
        budget: overrides the file's.
        only: the names of the suites to run; by default all.
        shard: `I/N`, to run the I-th of N parts.
        saved_names: the suite names in some saved failures. Other suites are left out, so their code need not import.

    Raises:
        ConfigError: the file cannot be read, or a setting is invalid.
    """
    parsed = _parse(file)
    if not parsed.suites:
        raise ConfigError(
            f'{file}: there is no suite; add one, as [suites.registers] with workload = "register"'
        )
    if parsed.runs is not None and parsed.runs < 1:
        raise ConfigError(
            f"{file}: runs is {parsed.runs}; give a number of at least 1, or remove it{line_of(file, 'runs')}"
        )
    folder = file.resolve().parent
    artifacts, failures = (folder / parsed.artifacts).resolve(), (folder / parsed.failures).resolve()
    if artifacts in (folder, *folder.parents) or failures.is_relative_to(artifacts):
        raise ConfigError(
            f"{file}: artifacts is {parsed.artifacts!r}, which holds other files; give a separate folder, since "
            "old runs are removed there"
        )
    suites = expand_versions(file, parsed.suites)
    if unknown := next((name for name in only if name not in parsed.suites and name not in suites), None):
        raise ConfigError(f"{file}: there is no suite {unknown!r}; it has {', '.join(suites)}")
    # `only` may name a suite, or the table that it comes from, which selects all versions.
    selected = [name for name, (table, _) in suites.items() if not only or name in only or table in only]
    if saved_names:
        selected = [name for name in selected if {*saved_names} & {*_all_names(file, {name: suites[name]})}]
    parts = _parts_of(selected, shard)
    return Settings(
        suites=tuple(
            replace(
                _suite(file, name, *suites[name], artifacts, keeps_going=bool(parsed.accept)),
                part=part,
                parts=count,
            )
            for name, (part, count) in parts.items()
        ),
        budget_s=configs.seconds(budget if budget is not None else str(parsed.budget), "budget"),
        failures=failures,
        artifacts=artifacts,
        artifacts_size=bytes_of(str(parsed.artifacts_size), f"{file}: artifacts_size"),
        runs_max=parsed.runs,
        folder=folder,
        other_suites=frozenset(_all_names(file, suites)).union(*_suites_by_file(folder).values()),
        accepted=parsed.accept,
    )


def _with_shared_settings(file: Path) -> dict[str, Any]:
    """Read the file. If it also describes a single run, move those settings into each suite, or into a new one."""
    table = configs.read_toml(file)
    if "system" not in table:
        return table
    shared = {key: table.pop(key) for key in list(table) if key not in NIGHTLY_KEYS}
    shared = canonical({key: value for key, value in shared.items() if key not in ("seed", "store")})
    suites = msgspec.convert(table.get("suites", {file.stem: {}}), dict[str, dict[str, Any]])
    return table | {"suites": {name: configs.overlay(shared, canonical(own)) for name, own in suites.items()}}


def _former_names(file: Path, name: str, table: str, given: Mapping[str, Any]) -> tuple[str, ...]:
    """Read `renamed_from`, which names earlier suites, or earlier tables with the same versions."""
    value = given.get("renamed_from", [])
    names = value if isinstance(value, list) else [value]
    if not all(isinstance(former, str) for former in names):
        raise ConfigError(
            f"{file}: suite {name!r}: renamed_from is {value!r}; give a suite's earlier name, or a list of names"
            f"{line_of(file, 'renamed_from', table)}"
        )
    return (*names, *(former + name.removeprefix(table) for former in names))


def _all_names(file: Path, suites: Mapping[str, tuple[str, Mapping[str, Any]]]) -> list[str]:
    return [*suites, *(former for name in suites for former in _former_names(file, name, *suites[name]))]


def _parts_of(suites: Sequence[str], shard: str | None) -> dict[str, tuple[int, int]]:
    """Return the suites of a shard, each with `Suite.part` and `Suite.parts`.

    Suites are dealt out to the shards. If there are more shards than suites, several share one.

    >>> _parts_of("abc", "2/2"), _parts_of("ab", "3/3")
    ({'b': (0, 1)}, {'a': (1, 2)})
    """
    match = re.fullmatch(r"(\d{1,6})/(\d{1,6})", shard or "1/1")
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise ConfigError(f"shard is {shard!r}; give I/N with I from 1 to N, as in 2/4")
    index, count = int(match[1]) - 1, int(match[2])
    if count <= len(suites) or not suites:
        return dict.fromkeys(suites[index::count], (0, 1))
    # This shard runs one suite, which it shares with every `len(suites)`-th shard.
    part, suite_index = divmod(index, len(suites))
    return {suites[suite_index]: (part, len(range(suite_index, count, len(suites))))}


def _suite(
    file: Path, name: str, table: str, given: Mapping[str, Any], artifacts: Path, *, keeps_going: bool
) -> Suite:
    """Validate and build one suite. `table` is the name of its TOML table, and `given` holds its settings."""
    where = f"{file}: suite {name!r}"
    if not _NAME.fullmatch(name):
        raise ConfigError(
            f"{where}: a name has 1 to {SUITE_NAME_CHARS_MAX} ASCII letters, digits, dots, dashes and underscores, and "
            f"begins with a letter or a digit; give another{line_of(file, None, table)}"
        )
    share = given.get("share", 1)
    if isinstance(share, bool) or not isinstance(share, int | float) or not 0 < share <= 1e6:
        raise ConfigError(
            f"{where}: share is {share!r}; give a number above 0, at most 1000000{line_of(file, 'share', table)}"
        )
    if "store" in given:
        raise ConfigError(f"{where}: nightly runs are stored in the artifacts folder; remove store")
    options = {**given, "store": str(paths.from_here(artifacts / "runs"))}
    former_names = _former_names(file, name, table, given)
    for key in SUITE_KEYS:
        options.pop(key, None)
    if "seed" in options:
        raise ConfigError(
            f"{where}: a nightly run draws new seeds; remove seed, and use --seed to repeat a run"
        )
    try:
        config, explicit = subject_settings.load(
            None, options, defaults={"time_limit_s": TIME_LIMIT_S}, beside=file.resolve().parent
        )
        # Pin the time limit, so that it is not scaled: only a slow system on real nodes gets longer runs.
        if config.cluster_kind.is_simulated:
            explicit = tuple(sorted({*explicit, "time_limit_s"}))
        elif keeps_going:  # a run that stopped at an accepted failure would hide all later ones
            config = replace(config, keep_going=True)
        suite = Suite(name, float(share), config, explicit, former_names=former_names)
        _validate(suite, subject_of(config).validate if config.cluster_kind.is_simulated else check_settings)
    except ConfigError as error:
        line = line_of(file, error.setting, table) if error.setting else ""
        raise ConfigError(f"{where}: {error}{line}") from None
    return suite


def prepare_clusters(suites: Sequence[Suite]) -> None:
    """Build what the suites need, which `read` does not; raise `ConfigError` if a cluster rejects one."""
    for suite in suites:
        if not suite.config.cluster_kind.is_simulated:
            try:
                _validate(suite, subject_of(suite.config).validate)
            except ConfigError as error:
                raise ConfigError(f"suite {suite.name!r}: {error}") from None


def _validate(suite: Suite, check: Callable[[Plan], object]) -> None:
    """Check a sample plan. If the machine lacks something, the suite's runs report that, and other suites can run."""
    with contextlib.suppress(SetupError):
        resolved = Resolved(suite.config, suite.explicit)
        check(prepare(resolved, "campaign", times="ignored", log=lambda _note: None).plan(0))
