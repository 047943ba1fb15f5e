"""The one list of what a run or a campaign on real servers has not tested, and the next steps that follow from it.

Rules
    1. A subject is listed once. The kinds of run that would reach it, or that depend on it, are not listed beside it.
       If none of them ran, they decide its obstacle.
    2. A remedy loses no kind of run, unless it asks for a separate sweep. So it never adds `--fault` to a sweep.
    3. Code that could not run comes first, and then the order of `SUBJECTS`. The gaps that one instruction closes
       make one step, at the place of the first.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.verdict.words import counted, listed
from splitbrain.harness.config.obstacles import (
    REWRITES,
    SUBJECTS,
    WORKLOADS,
    Cause,
    Obstacle,
    by_sweep,
    other_cluster,
    setting,
)
from splitbrain.harness.verdict.exercise import Exercise

_MORE_SEEDS = Obstacle(Cause.SEEDS, remedy="raise the budget, or the number of seeds")
#: A pass ends with so many steps. Each names at most so many subjects, and lines of an adapter.
STEPS_MAX, SUBJECTS_MAX = 3, 4
_LABELS = {
    Cause.SEEDS: "needs more seeds",
    Cause.SETTING: "needs a setting",
    Cause.ADAPTER: "needs your adapter",
    Cause.CLUSTER: "needs another cluster",
}


class Gap(NamedTuple):
    """Something that was not tested. `key` is that of `Exercise.obstacles`, or "" for any other gap."""

    title: str
    description: str
    obstacle: Obstacle
    key: str = ""


def gaps_of(figures: Exercise, *, is_campaign: bool) -> list[Gap]:
    """Return the gaps in the order of rule 3."""
    # Without sites, nothing is known about the files.
    is_blind = bool(figures.profile) and not figures.crashed_sites()[1]
    keys = [key for key in SUBJECTS if key in figures.obstacles and not (key == REWRITES and is_blind)]
    gaps = [
        *of_refused_calls(figures.refused_calls),
        *(_of_subject(key, figures) for key in keys),
        *_of_kinds(figures, keys),
        *_others(figures),
    ]
    if is_campaign:
        return [
            gap._replace(obstacle=_MORE_SEEDS) if gap.obstacle.cause is Cause.SEEDS else gap for gap in gaps
        ]
    return gaps


def _of_subject(key: str, figures: Exercise) -> Gap:
    title, description, kinds = SUBJECTS[key]
    obstacle = figures.obstacles[key]
    skipped = [figures.skipped[kind] for kind in kinds if kind in figures.skipped]
    if skipped and figures.kinds.keys().isdisjoint(kinds):
        obstacle = skipped[0]
    elif obstacle.cause is Cause.SEEDS and figures.narrowing:
        obstacle = figures.narrowing
    return Gap(title, description, obstacle, key)


def _of_kinds(figures: Exercise, keys: Sequence[str]) -> Iterator[Gap]:
    explained = {kind for key in keys for kind in SUBJECTS[key].kinds}
    by_obstacle: dict[Obstacle, list[str]] = {}
    for kind, obstacle in figures.skipped.items():
        if kind not in explained and obstacle.subject not in keys:
            by_obstacle.setdefault(obstacle, []).append(kind)
    for obstacle, kinds in by_obstacle.items():
        title = f"{counted(len(kinds), 'more pattern')} of faults"
        yield Gap(title, f"no seed had these patterns of faults: {', '.join(kinds)}", obstacle)


def _others(figures: Exercise) -> Iterator[Gap]:
    for name, count in figures.services.items():
        if not count:
            yield Gap(f"faults of {name}", f"no fault reached {name}", by_sweep())
    crashed, seen = figures.crashed_sites()
    if crashed < seen:
        yield Gap(
            f"crashes at {counted(seen - crashed, 'more system call')}",
            f"no node was crashed at {seen - crashed} of {counted(seen, 'site')}",
            by_sweep(),
        )
    for name, count in figures.never_fired().items():
        fault, event = figures.awaited.get(name, (name, "an event"))
        verbs = ("was", "it waits") if count == 1 else ("were", "they wait")
        yield Gap(
            f"{fault} at {event}",
            f"{counted(count, f'{fault} fault')} {verbs[0]} not injected: {verbs[1]} for {event}, and none happened",
            by_sweep(),
        )
    unused = [name for name, count in figures.workloads.items() if not count]
    for is_drawn in (True, False):
        if names := [name for name in unused if (name in figures.sweep_workloads) == is_drawn]:
            title, description, _ = SUBJECTS[WORKLOADS]
            obstacle = by_sweep() if is_drawn else setting("", f"give --workload {names[0]}")
            yield Gap(
                title if is_drawn else "another workload", f"{description}: {', '.join(names)}", obstacle
            )


def of_refused_calls(refused_calls: Sequence[str]) -> list[Gap]:
    """Return a gap for the refused calls that the nodes went on without, if there are any."""
    title = f"the code that needs {', '.join(refused_calls)}"
    gap = Gap(title, f"{title}, which the virtual cluster refused", other_cluster("", "local"))
    return [gap] if refused_calls else []


def lines(gaps: Sequence[Gap], *, is_campaign: bool) -> list[str]:
    """Return the whole list, by cause."""
    labels = _LABELS if is_campaign else _LABELS | {Cause.SEEDS: "needs a sweep"}
    by_label: dict[str, list[str]] = {}
    for gap in gaps:
        is_inherent = gap.obstacle.cause is Cause.ADAPTER and not gap.obstacle.instruction
        label = "not for this system" if is_inherent else labels[gap.obstacle.cause]
        by_label.setdefault(label, []).append(f"  {label}: {gap.description}; {gap.obstacle}")
    text = [line for group in by_label.values() for line in group]
    return ["not tested, most valuable first:", *text] if gaps else []


def next_steps(gaps: Sequence[Gap], more_seeds: str) -> list[str]:
    """Return the lines that end a pass. The first has `more_seeds`, the instruction of the command."""
    unreached = [gap.title for gap in gaps if gap.obstacle.cause is Cause.SEEDS][:SUBJECTS_MAX]
    purpose = f"to reach {listed(unreached)}, " if unreached else ""
    groups = _by_instruction(gaps)[: STEPS_MAX - 1]
    steps = [f"next, {purpose}{more_seeds}", *map(_step, groups)]
    if groups and (omitted := len(gaps) - len(unreached) - sum(map(len, groups))):
        steps[-1] += f" (--verbose lists {counted(omitted, 'more gap')})"
    return steps


def _by_instruction(gaps: Sequence[Gap]) -> list[list[Gap]]:
    """Group the first gaps that the user can close, other than by more seeds."""
    groups: dict[Obstacle, list[Gap]] = {}
    for gap in gaps:
        if gap.obstacle.cause is not Cause.SEEDS and gap.obstacle.instruction:
            group = groups.setdefault(replace(gap.obstacle, reason="", lines=(), subject=""), [])
            if len(group) < SUBJECTS_MAX and len(_lines_of([*group, gap])) <= SUBJECTS_MAX:
                group.append(gap)
    return [*groups.values()]


def _lines_of(group: Sequence[Gap]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(line for gap in group for line in gap.obstacle.lines))


def _step(group: Sequence[Gap]) -> str:
    joined = replace(group[0].obstacle, lines=_lines_of(group))
    place, condition = " to the adapter" * bool(joined.lines), joined.condition and f", {joined.condition}"
    return f"next, to test {listed([gap.title for gap in group])}, {joined.instruction}{place}{condition}"
