"""The one list of what a run or a campaign on real servers has not tested.

A *campaign*, such as a sweep, is many runs, each with its own seed. The *adapter* is the user's class that drives the
servers. A *gap* is something that was not tested. Most gaps are about a *subject*, an entry of the table `SUBJECTS`.
Each has an *obstacle*, which says why it was not tested. For example:

    subject          obstacle
    pauses           too few seeds ran
    equal replicas   the adapter lacks the method `digests`
    deletes          the adapter lacks the method `delete`

`lines` lists all three, each with its remedy.

The seeds of a sweep have different patterns of faults, such as "leader-changes". Each pattern is a *kind of run*.

Rules
    1. A subject is listed once. If the subject "power losses" is a gap, then the skipped kind of run "power-losses" is
       not listed too. Neither is any kind of run whose obstacle has "power losses" as its `subject`.
    2. The most valuable gaps come first: code that could not run, then the subjects in the order of `SUBJECTS`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config.obstacles import (
    REWRITES,
    SUBJECTS,
    WORKLOADS,
    Cause,
    Obstacle,
    by_sweep,
    give,
    label_of,
    other_cluster,
)
from splitbrain.harness.run.checks.exercise import Exercise

_MORE_SEEDS = Obstacle(Cause.SEEDS, remedy="raise the budget, or the number of seeds")
_LABELS = {
    Cause.SEEDS: "needs more seeds",
    Cause.SETTING: "needs a setting",
    Cause.ADAPTER: "needs your adapter",
    Cause.CLUSTER: "needs another cluster",
}


class Gap(NamedTuple):
    """Something that was not tested.

    Attributes:
        title: its name in a short list, such as "pauses".
        description: its sentence in the whole list, such as "no node was paused".
        key: its key in `SUBJECTS` and `Exercise.obstacles`; "" if it is not one of those.
    """

    title: str
    description: str
    obstacle: Obstacle
    key: str = ""

    @property
    def is_closable(self) -> bool:
        """Whether the user can do anything about it; otherwise the system's design rules it out."""
        return self.obstacle.cause is not Cause.ADAPTER or bool(self.obstacle.instruction)


def gaps_of(exercise: Exercise, *, is_campaign: bool) -> list[Gap]:
    """Return what a run or a campaign has not tested, the most valuable first (rule 2).

    `exercise` counts what it did. `exercise.obstacles` maps the key of each untested subject to its obstacle.
    """
    untested = [key for key in SUBJECTS if key in exercise.obstacles]
    # A *site* is a place in a server's program at which the harness has seen a system call, and can crash the server.
    _, site_count = exercise.crashed_sites()
    # Only real servers have a profile. A simulated system, which is Python code inside the harness, has none.
    has_real_servers = bool(exercise.profile)
    if REWRITES in untested and has_real_servers and site_count == 0:
        # REWRITES counts as tested once a server is seen to truncate, rename or remove a file. Here the harness saw no
        # site at all, so it cannot tell whether a server did that. Therefore it does not report this gap.
        untested.remove(REWRITES)

    gaps = of_refused_calls(exercise.refused_calls)
    for key in untested:
        gaps.append(_of_subject(key, exercise))
    gaps += _of_skipped_kinds(exercise, untested)
    gaps += _of_missed_faults(exercise)
    gaps += _of_unused_workloads(exercise)

    if is_campaign:
        # The usual remedy for too few seeds is to run a sweep. A campaign already is one, so advise a longer one.
        for position, gap in enumerate(gaps):
            if gap.obstacle.cause is Cause.SEEDS:
                gaps[position] = gap._replace(obstacle=_MORE_SEEDS)
    return gaps


def _of_subject(key: str, exercise: Exercise) -> Gap:
    """Return the gap of an untested subject, with the obstacle that explains it best."""
    subject = SUBJECTS[key]
    obstacle = exercise.obstacles[key]
    # `subject.kinds` are the kinds of run that aim at this subject. `exercise.kinds` are the kinds that have run.
    # `exercise.skipped` maps each kind that was skipped to its obstacle.
    skipped_kinds = [kind for kind in subject.kinds if kind in exercise.skipped]
    has_any_kind_run = any(kind in exercise.kinds for kind in subject.kinds)
    if skipped_kinds and not has_any_kind_run:
        # No seed aimed at this subject, so report why the seeds that would have done so were skipped.
        obstacle = exercise.skipped[skipped_kinds[0]]
    elif obstacle.cause is Cause.SEEDS and exercise.narrowing:
        # The user has fixed the faults with a setting such as --fault, so more seeds would not help. Report that
        # setting instead: `narrowing` is its obstacle.
        obstacle = exercise.narrowing
    return Gap(subject.title, subject.description, obstacle, key)


def _of_skipped_kinds(exercise: Exercise, untested: Sequence[str]) -> Iterator[Gap]:
    """Yield gaps for the kinds of run that were skipped. Kinds with the same obstacle share one gap.

    A kind is left out if it aims at an `untested` subject, or needs one, since that subject is listed already (rule 1).
    """
    aiming_at_untested: set[str] = set()
    for key in untested:
        aiming_at_untested.update(SUBJECTS[key].kinds)

    kinds_by_obstacle: dict[Obstacle, list[str]] = {}
    for kind, obstacle in exercise.skipped.items():
        depends_on_untested = obstacle.subject in untested  # the subject that this kind needs
        if kind not in aiming_at_untested and not depends_on_untested:
            kinds_by_obstacle.setdefault(obstacle, []).append(label_of(kind))
    for obstacle, kinds in kinds_by_obstacle.items():
        if len(kinds) == 1:
            title = f"the fault mix {kinds[0]}"
        else:
            title = f"{len(kinds)} fault mixes such as {kinds[0]}"
        yield Gap(title, f"no seed had these fault mixes: {', '.join(kinds)}", obstacle)


def _of_missed_faults(exercise: Exercise) -> Iterator[Gap]:
    """Yield gaps for the services and sites that no fault reached, and for the faults whose event never came."""
    needs_sweep = by_sweep()  # the obstacle of too few seeds, whose remedy is to run a sweep
    # A service is a named group of nodes, in a system that consists of several programs.
    for service, fault_count in exercise.services.items():
        if fault_count == 0:
            yield Gap(f"faults of {service}", f"no fault reached {service}", needs_sweep)

    crashed_count, site_count = exercise.crashed_sites()
    missed_count = site_count - crashed_count
    if missed_count > 0:
        yield Gap(
            f"crashes at {counted(missed_count, 'untried place')} in the servers' code",
            f"no node was crashed at {missed_count} of {counted(site_count, 'site')}",
            needs_sweep,
        )

    # Some faults wait for an event, such as an election. `awaited` maps the name of such a fault to two phrases: one
    # for the fault, and one for its event.
    for name, count in exercise.never_fired().items():
        fault, event = exercise.awaited.get(name, (name, "an event"))
        faults = counted(count, f"{fault} fault")
        if count == 1:
            description = f"{faults} was not injected: it waits for {event}, and none happened"
        else:
            description = f"{faults} were not injected: they wait for {event}, and none happened"
        yield Gap(f"{fault} at {event}", description, needs_sweep)


def _of_unused_workloads(exercise: Exercise) -> Iterator[Gap]:
    """Yield a gap for the unused workloads that a sweep draws by itself, and one for those that the user must name."""
    subject = SUBJECTS[WORKLOADS]
    unused = [name for name, run_count in exercise.workloads.items() if run_count == 0]
    drawn = [name for name in unused if name in exercise.sweep_workloads]
    on_request = [name for name in unused if name not in exercise.sweep_workloads]
    if drawn:
        yield Gap(subject.title, f"{subject.description}: {', '.join(drawn)}", by_sweep())
    if on_request:
        obstacle = give("", "--workload", on_request[0])
        title = f"the workload {on_request[0]}"
        yield Gap(title, f"{subject.description}: {', '.join(on_request)}", obstacle)


def of_refused_calls(refused_calls: Sequence[str]) -> list[Gap]:
    """Return a gap for the system calls that the virtual cluster refused and the nodes went on without, if any.

    The *virtual cluster* runs real servers, but simulates their network and clocks. It refuses the system calls that it
    cannot simulate, so the servers' code that needs them has not run.
    """
    if not refused_calls:
        return []
    title = f"the code that needs {', '.join(refused_calls)}"
    obstacle = other_cluster(reason="", name="local")  # its remedy is --cluster local
    return [Gap(title, f"{title}, which the virtual cluster refused", obstacle)]


def lines(gaps: Sequence[Gap], *, is_campaign: bool) -> list[str]:
    """Return a heading and one line for each gap, grouped by what the gap needs; [] without gaps."""
    if not gaps:
        return []
    lines_by_label: dict[str, list[str]] = {}
    for gap in gaps:
        cause = gap.obstacle.cause
        if not gap.is_closable:
            label = "not for this system"
        elif cause is Cause.SEEDS and not is_campaign:
            label = "needs a sweep"
        else:
            label = _LABELS[cause]
        lines_by_label.setdefault(label, []).append(f"  {label}: {gap.description}; {gap.obstacle}")
    text = ["not tested, most valuable first:"]
    for group in lines_by_label.values():
        text += group
    return text
