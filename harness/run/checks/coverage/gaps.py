"""The one list of what a run or a campaign on real servers has not tested.

Most gaps are about an entry of the table `SUBJECTS`. For example:

    subject          obstacle
    pauses           too few seeds ran
    equal replicas   the adapter lacks the method `digests`
    deletes          the adapter lacks the method `delete`

`lines` lists all three, each with its remedy.

Rules
    1. A subject is listed once. If the subject "power losses" is a gap, then the skipped kind of run "power-losses" is
       not listed too. Neither is any kind of run whose obstacle has "power losses" as its `subject`.
    2. The most valuable gaps come first: code that could not run, then the subjects in the order of `SUBJECTS`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Annotated, Any, NamedTuple

import msgspec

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
from splitbrain.harness.run.checks.coverage.targets import ArmedFaults, Services, Sites
from splitbrain.harness.run.checks.figures import AllFigures, Figures, first
from splitbrain.harness.run.checks.nodes.completion import Exits
from splitbrain.harness.run.checks.progress.request_counts import Requests

_MORE_SEEDS = Obstacle(Cause.SEEDS, remedy="raise the budget, or the number of seeds")
_LABELS = {
    Cause.SEEDS: "needs more seeds",
    Cause.SETTING: "needs a setting",
    Cause.ADAPTER: "needs your adapter",
    Cause.CLUSTER: "needs another cluster",
}


class Variety(Figures, frozen=True):
    """What runs have tried. In the simulator, they have only `backgrounds`."""

    #: The profile of unmodified servers, with the reason for it.
    profile: Annotated[str, first] = ""
    #: For a replicated system, how often each `harness.definition.config.situations.Situation` arose.
    situations: dict[str, int] = {}
    #: The number of runs of each workload that the system supports.
    workloads: dict[str, int] = {}
    #: The number of runs under each background, and of seeds of each kind (`harness.definition.plan.run_table`).
    backgrounds: dict[str, int] = {}
    kinds: dict[str, int] = {}


class Coverage(msgspec.Struct, frozen=True, omit_defaults=True):
    """The figures of a run or a campaign, and why it has not tested more.

    Attributes:
        obstacles: that of each untested subject.
        switches: for each kind of operation with isolated errors, the setting that turns it off, if there is one.
        sweep_workloads: the workloads that a sweep draws.
        skipped: the kinds of run that a search skips, or of which no seed has run, each with the reason.
        narrowing: the setting that keeps a campaign from choosing its faults, if there is one.
    """

    figures: AllFigures = msgspec.field(default_factory=AllFigures)
    obstacles: dict[str, Obstacle] = {}
    switches: dict[str, str] = {}
    sweep_workloads: tuple[str, ...] = ()
    skipped: dict[str, Obstacle] = {}
    narrowing: Obstacle | None = None

    def to_json(self) -> dict[str, Any]:
        """Return the value of "exercised" in the JSON of a run or a campaign."""
        reasons: dict[str, Any] = msgspec.to_builtins(self, enc_hook=AllFigures.to_json)
        figures: dict[str, Any] = reasons.pop("figures")
        return dict(sorted((figures | reasons).items()))

    def broken_requests(self) -> Iterator[str]:
        """Yield a message for each kind of operation that never succeeded, although other kinds did meanwhile."""
        for f, error in self.figures[Requests].broken().items():
            switch = self.switches.get(f)
            remedy = (
                f"Fix that, or turn it off with {switch}"
                if switch
                else "Fix that in the adapter or the system"
            )
            yield (
                f"no {f} succeeded, although other requests did at the same times. Its commonest error: {error}. "
                f"{remedy}"
            )


class Gap(NamedTuple):
    """Something that was not tested.

    Attributes:
        title: its name in a short list, such as "pauses".
        description: its sentence in the whole list, such as "no node was paused".
        key: its key in `SUBJECTS` and `Coverage.obstacles`; "" if it is not one of those.
    """

    title: str
    description: str
    obstacle: Obstacle
    key: str = ""

    @property
    def is_closable(self) -> bool:
        """Whether the user can do anything about it; otherwise the system's design rules it out."""
        return self.obstacle.cause is not Cause.ADAPTER or bool(self.obstacle.instruction)


def gaps_of(coverage: Coverage, *, is_campaign: bool) -> list[Gap]:
    """Return what a run or a campaign has not tested, the most valuable first (rule 2)."""
    untested = [key for key in SUBJECTS if key in coverage.obstacles]
    _, site_count = coverage.figures[Sites].crashed()
    # Only real servers have a profile. A simulated system, which is Python code inside the harness, has none.
    has_real_servers = bool(coverage.figures[Variety].profile)
    if REWRITES in untested and has_real_servers and site_count == 0:
        # REWRITES counts as tested once a server is seen to truncate, rename or remove a file. Here the harness saw no
        # site at all, so it cannot tell whether a server did that. Therefore it does not report this gap.
        untested.remove(REWRITES)

    gaps = of_refused_calls(coverage.figures[Exits].refused_calls)
    for key in untested:
        gaps.append(_of_subject(key, coverage))
    gaps += _of_skipped_kinds(coverage, untested)
    gaps += _of_missed_faults(coverage)
    gaps += _of_unused_workloads(coverage)

    if is_campaign:
        # The usual remedy for too few seeds is to run a sweep. A campaign already is one, so advise a longer one.
        for position, gap in enumerate(gaps):
            if gap.obstacle.cause is Cause.SEEDS:
                gaps[position] = gap._replace(obstacle=_MORE_SEEDS)
    return gaps


def _of_subject(key: str, coverage: Coverage) -> Gap:
    """Return the gap of an untested subject, with the obstacle that explains it best."""
    subject = SUBJECTS[key]
    obstacle = coverage.obstacles[key]
    # `subject.kinds` are the kinds of run that aim at this subject.
    skipped_kinds = [kind for kind in subject.kinds if kind in coverage.skipped]
    has_any_kind_run = any(kind in coverage.figures[Variety].kinds for kind in subject.kinds)
    if skipped_kinds and not has_any_kind_run:
        # No seed aimed at this subject, so report why the seeds that would have done so were skipped.
        obstacle = coverage.skipped[skipped_kinds[0]]
    elif obstacle.cause is Cause.SEEDS and coverage.narrowing:
        # The user has fixed the faults with a setting such as --fault, so more seeds would not help. Report that
        # setting instead: `narrowing` is its obstacle.
        obstacle = coverage.narrowing
    return Gap(subject.title, subject.description, obstacle, key)


def _of_skipped_kinds(coverage: Coverage, untested: Sequence[str]) -> Iterator[Gap]:
    """Yield gaps for the kinds of run that were skipped. Kinds with the same obstacle share one gap.

    A kind is left out if it aims at an `untested` subject, or needs one, since that subject is listed already (rule 1).
    """
    aiming_at_untested: set[str] = set()
    for key in untested:
        aiming_at_untested.update(SUBJECTS[key].kinds)

    kinds_by_obstacle: dict[Obstacle, list[str]] = {}
    for kind, obstacle in coverage.skipped.items():
        depends_on_untested = obstacle.subject in untested  # the subject that this kind needs
        if kind not in aiming_at_untested and not depends_on_untested:
            kinds_by_obstacle.setdefault(obstacle, []).append(label_of(kind))
    for obstacle, kinds in kinds_by_obstacle.items():
        if len(kinds) == 1:
            title = f"the kind of run {kinds[0]}"
        else:
            title = f"{len(kinds)} kinds of run such as {kinds[0]}"
        yield Gap(title, f"no seed had these kinds of run: {', '.join(kinds)}", obstacle)


def _of_missed_faults(coverage: Coverage) -> Iterator[Gap]:
    """Yield gaps for the services and sites that no fault reached, and for the faults whose event never came."""
    needs_sweep = by_sweep()  # the obstacle of too few seeds, whose remedy is to run a sweep
    # A service is a named group of nodes, in a system that consists of several programs.
    for service, fault_count in coverage.figures[Services].services.items():
        if fault_count == 0:
            yield Gap(f"faults of {service}", f"no fault reached {service}", needs_sweep)

    crashed_count, site_count = coverage.figures[Sites].crashed()
    missed_count = site_count - crashed_count
    if missed_count > 0:
        yield Gap(
            f"crashes at {counted(missed_count, 'untried place')} in the servers' code",
            f"no node was crashed at {missed_count} of {counted(site_count, 'site')}",
            needs_sweep,
        )

    armed = coverage.figures[ArmedFaults]
    for name, count in armed.never_fired().items():
        fault, event = armed.awaited.get(name, (name, "an event"))
        faults = counted(count, f"{fault} fault")
        if count == 1:
            description = f"{faults} was not injected: it waits for {event}, and none happened"
        else:
            description = f"{faults} were not injected: they wait for {event}, and none happened"
        yield Gap(f"{fault} at {event}", description, needs_sweep)


def _of_unused_workloads(coverage: Coverage) -> Iterator[Gap]:
    """Yield a gap for the unused workloads that a sweep draws by itself, and one for those that the user must name."""
    subject = SUBJECTS[WORKLOADS]
    unused = [name for name, run_count in coverage.figures[Variety].workloads.items() if run_count == 0]
    drawn = [name for name in unused if name in coverage.sweep_workloads]
    on_request = [name for name in unused if name not in coverage.sweep_workloads]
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
