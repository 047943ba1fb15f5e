"""The data of a page, and how it is read from the directory of a run of any version."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.formats.unpack import open_lines, stored
from splitbrain.checkers.verdict.drawing import Figure
from splitbrain.harness.config.own_code import MAELSTROM, short
from splitbrain.harness.config.paths import map_name
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.plan.documents import PLAN_BYTES_MAX, read_json
from splitbrain.harness.record import files, inevitability, node_logs
from splitbrain.harness.record.events import Message, Trace
from splitbrain.harness.record.failure import Failure
from splitbrain.harness.record.inevitability import Inevitability
from splitbrain.harness.record.legacy import deaths_of, upgraded
from splitbrain.harness.record.results import Results, StoredCheck, StoredFault, find_results
from splitbrain.harness.report.axes import Band, bands_of
from splitbrain.harness.report.page import judged, nodes, operations
from splitbrain.harness.report.page.nodes import Downtime, Reign
from splitbrain.harness.report.page.operations import (
    ANSWER,
    ASKED,
    CALL,
    FROM,
    NODE,
    OUTCOME,
    TOOK,
    UNKNOWN,
    F,
    Operations,
    called,
)
from splitbrain.harness.report.page.words import CAUSE, Known, mentioned
from splitbrain.harness.report.timeline import excerpt
from splitbrain.harness.report.timeline.excerpt import Excerpt

LINE_BYTES = 100  # of a history, about
MESSAGES_LOOKED_AT = 100
LOG_LINES_MAX = 5_000
#: The time between two events of a history that has no times.
EVENT_US = 1000


class _Config(msgspec.Struct):
    """What a page needs of `harness.config.Config`."""

    system: str = ""
    workload: str = ""
    cluster: str = "sim"
    bug: str | None = None
    concurrency: int = 0
    time_limit_s: float = 0.0
    scenario: dict[str, Any] | None = None


class _Plan(msgspec.Struct):
    """What a page needs of `harness.plan.Plan`."""

    seed: int
    config: _Config
    nodes: tuple[str, ...] = ()


@dataclass(frozen=True)
class Source:
    """A run, or a history that was checked by itself (`harness.report.page.imported`).

    Attributes:
        path: where it is.
        title: what was run or checked.
        results: None if the run is not over; for a history, those fields of `results.json` that it has.
        operations: its history.
        bands: the faults that were injected, each described in a sentence.
        commands: what to do next: a purpose and a command line each.
        nodes: the names of the nodes, if they are known.
        clients: how many clients there were; 0 if that is not known.
        reigns: the terms of the leaders.
        figures: pictures of counterexamples, by check.
        story: the timeline that `shrink` wrote.
        notes: how the history was read, and how its checker was chosen.
        wrong_us: the time of the failure, if that is known.
        messages: the last ones before that: sent, arrived, from, to, kind, text, whether it was lost.
        is_changed: whether the history was modified after it was checked; the results say nothing about it.
        is_timed: whether times are real. If not, each event takes `EVENT_US`.
        downtimes: when nodes had no process.
        log_lines: the lines of real nodes that are nearest to the failure's events, or else to the end.
        failure: the failure that the signature names.
        excerpt: its events, from cause to symptom.
        inevitability: the result of `splitbrain bisect`.
    """

    path: Path
    title: str
    results: Results | Mapping[str, Any] | None
    operations: Operations
    bands: list[Band]
    commands: Sequence[tuple[str, Sequence[str]]]
    nodes: Sequence[str] = ()
    clients: int = 0
    reigns: Sequence[Reign] = ()
    figures: Mapping[str, Figure] = field(default_factory=dict)
    story: str = ""
    notes: Sequence[str] = ()
    wrong_us: int | None = None
    messages: Sequence[Message] = ()
    is_changed: bool = False
    is_timed: bool = True
    downtimes: Sequence[Downtime] = ()
    log_lines: Sequence[node_logs.LogLine] = ()
    failure: Failure | None = None
    excerpt: Excerpt | None = None
    inevitability: Inevitability | None = None

    @cached_property
    def outcome(self) -> Results | None:
        """`results` as a typed value."""
        if isinstance(self.results, Mapping):
            return msgspec.convert({"seed": 0, **self.results}, Results)
        return self.results

    @property
    def verdict(self) -> str:
        """In a word."""
        if self.outcome is None:
            return "running"
        return "unknown" if self.is_changed else self.outcome.verdict

    @property
    def faults(self) -> Sequence[StoredFault]:
        """What became of them."""
        return self.outcome.fault_events if self.outcome else ()

    @property
    def end_us(self) -> int:
        """How long the run was."""
        return max(self.operations.end_us, int(self.outcome.sim_seconds * 1e6) if self.outcome else 0)

    def mentioned(self) -> dict[int, Known]:
        """The operations that speak against the run, and those that its other checks name."""
        lines = [
            line for valid in (False, True) for _, check in self.checks(valid=valid) for line in check.lines
        ]
        wanted = mentioned(lines) | self.marked()
        words = list(self.operations.words)
        found = {}
        for row in self.operations.rows:
            if row[FROM] in wanted:
                f, asked, answer = (words[row[column]] for column in (F, ASKED, ANSWER))
                found[row[FROM]] = Known(
                    called(f, asked, answer), words[row[NODE]], _times(row) if self.is_timed else ""
                )
        return found

    def marked(self) -> set[int]:
        """Return the operations that prove the failure; for an old run or a history, those in its evidence."""
        boxes = {box.index for figure in self.figures.values() for box in figure.boxes}
        if self.failure is not None:
            boxes = {*self.failure.operations}
        lines = [line for _, check in self.checks(valid=False) for line in check.lines]
        return boxes | mentioned(
            line for line in lines if (CAUSE in line if boxes or self.failure else "note:" not in line)
        )

    @property
    def has_clients_messages(self) -> bool:
        """Whether those of clients are among the messages."""
        known = {*self.nodes}
        return any(
            src not in known and dst in known for _, _, src, dst, *_ in self.messages[:MESSAGES_LOOKED_AT]
        )

    def checks(self, *, valid: bool) -> Iterator[tuple[str, StoredCheck]]:
        """Yield the checks that passed, or the others, the worst first.

        A run stores no lines for a check that only confirms another, so its evidence takes their place.
        """
        found = [
            (
                name,
                replace(
                    check, lines=check.lines or check.evidence or ((check.cause,) if check.cause else ())
                ),
            )
            for name, check in (self.outcome.checks if self.outcome else {}).items()
            if (check.valid is True) == valid
        ]
        return iter(sorted(found, key=lambda one: one[1].valid is not False))

    def figures_told(self) -> Iterator[tuple[str, str]]:
        """The main figures."""
        found = self.outcome
        if not found:
            yield "operations so far", f"{self.operations.total:,}"
            return
        yield "operations", f"{found.ops:,}"
        yield "ok", f"{found.ok:,}"
        yield "failed", f"{found.fail:,}"
        yield "indeterminate", f"{found.info:,}"
        if found.faults or found.run_dir:
            yield "faults injected", f"{found.faults:,}"
        if self.is_timed:
            yield "duration", f"{found.sim_seconds:g} s"
        if there := found.availability:
            yield "availability", f"{there['share_ok']:.1%}"
            for kind, own in there.get("by_kind", {}).items():
                yield f"successful {kind}s", f"{own['share_ok']:.1%}"
            yield "longest outage", f"{there['longest_outage_s']:.2f} s"
        exercised = found.details.get("exercised", {})
        if "leader_changes" in exercised:
            yield "leader changes", f"{exercised['leader_changes']:,}"
        if pairs := exercised.get("concurrent_pairs"):
            yield "restarts", f"{exercised.get('restarts', 0):,}"
            yield "concurrent pairs on one key", f"{exercised.get('contending_pairs', 0) / pairs:.0%}"
        if version := found.facts.get("server_version"):
            yield "server version", version
        if "is_exact" in found.facts:
            yield "second run", "identical" if found.facts["is_exact"] else "different"


def _times(row: Sequence[int]) -> str:
    end = "never returned" if row[OUTCOME] == UNKNOWN else f"{(row[CALL] + row[TOOK]) / 1e6:.6f} s"
    return f"{row[CALL] / 1e6:.6f} s .. {end}"


def _title(plan: _Plan) -> str:
    config = plan.config
    if config.scenario is not None and not config.scenario.get("on_cluster"):
        return f"scenario {short(config.system)}, seed {plan.seed}"
    bug = f" with the seeded bug {config.bug}" if config.bug else ""
    system, workload = (
        short(one) if one.startswith(MAELSTROM) else map_name(one, lambda path: Path(path.name))
        for one in (config.system, config.workload)
    )
    return f"{system}{bug} on {config.cluster}, workload {workload}, seed {plan.seed}"


def _commands(run_dir: Path, *, is_invalid: bool) -> Iterator[tuple[str, list[str]]]:
    if is_invalid:
        yield "Shrink the failure and print its timeline", ["splitbrain", "shrink", str(run_dir)]
    yield "Replay the run", ["splitbrain", "replay", str(run_dir)]
    yield "Check the history again", ["splitbrain", "check", str(run_dir)]


def read(run_dir: Path) -> Source:
    """Everything about a run.

    Raises:
        ConfigError: the directory holds no run.
    """
    results = find_results(run_dir)
    plan = _decoded(run_dir / files.PLAN, _Plan)
    trace = _decoded(run_dir / files.TRACE, Trace) if stored(run_dir / files.TRACE).exists() else Trace()
    if results is not None:
        results = upgraded(replace(results, details=results.details | trace.checks), run_dir)
    figures = _figures(results) if results else {}
    wrong_s = trace.wrong_s if results is None or results.wrong_s is msgspec.UNSET else results.wrong_s
    failure = (results and results.failure) or trace.failure
    wrong_us = failure.time_ns // 1000 if failure else None if wrong_s is None else int(wrong_s * 1e6)
    history = run_dir / files.HISTORY
    length_us = int((results.sim_seconds if results else plan.config.time_limit_s) * 1e6)
    try:
        about = (results.ops if results else 0) or stored(history).stat().st_size // (2 * LINE_BYTES)
        found = operations.read(history, about, middle_us=wrong_us, length_us=length_us)
        is_changed = judged.is_another(run_dir, results)
    except OSError as error:
        raise ConfigError(f"history {history}: {error.strerror}; give the directory of a run") from None
    end_us = max(length_us if results else 0, found.end_us)
    faults = results.fault_events if results else ()
    bisected = inevitability.read(run_dir) if failure else None
    events = (
        None
        if failure is None
        else excerpt.read(run_dir, failure, inevitable_s=bisected.interval_s if bisected else None)
    )
    return Source(
        path=run_dir,
        title=_title(plan),
        commands=list(
            _commands(run_dir, is_invalid=results is not None and results.valid is False and not is_changed)
        ),
        nodes=plan.nodes,
        clients=plan.config.concurrency,
        results=results,
        operations=found,
        reigns=nodes.reigns_of(run_dir / files.EVENTS, end_us, deaths_of(faults, plan.nodes)),
        bands=bands_of(faults, end_us / 1e6),
        figures=figures,
        story=_text(run_dir / files.STORY),
        wrong_us=wrong_us,
        messages=trace.messages,
        is_changed=is_changed,
        downtimes=nodes.downtimes_of(run_dir / files.EVENTS, end_us),
        log_lines=node_logs.nearest(
            node_logs.read(run_dir), moments_s(events, wrong_us or end_us), LOG_LINES_MAX
        ),
        failure=failure,
        excerpt=events,
        inevitability=bisected,
    )


def moments_s(events: Excerpt | None, default_us: int) -> list[float]:
    """Return the times around which log lines are shown."""
    return [event.time_ns / 1e9 for event in events.events] if events else [default_us / 1e6]


def _figures(results: Results) -> dict[str, Figure]:
    found = {}
    for name, check in results.checks.items():
        if check.figure:
            figure = msgspec.convert(check.figure, Figure)
            named = mentioned(check.lines)
            # Earlier releases could store the figure of another cycle than the one in the text.
            if not named or any(box.index in named for box in figure.boxes):
                found[name] = figure
    return found


def _decoded(file: Path, kind: Any) -> Any:
    try:
        return msgspec.json.decode(read_json(file, "file", PLAN_BYTES_MAX), type=kind, strict=False)
    except OSError as error:
        raise ConfigError(f"{file}: {error.strerror}; give the directory of a run") from None
    except msgspec.MsgspecError as error:
        raise ConfigError(f"{file}: {error}; the file does not belong to a run") from None


def _text(file: Path) -> str:
    try:
        with open_lines(file) as lines:
            return lines.read(1 << 20).decode(errors="replace")
    except OSError:
        return ""
