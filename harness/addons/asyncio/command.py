"""`splitbrain sim run`: run a user's asyncio test in the simulator, under faults, with one seed after another.

A scenario is such a test that starts its own nodes. The command also accepts a test that drives a cluster, for which
`Config.is_scenario` is false. A campaign is the run of many seeds, and its tally groups the failing seeds by signature,
the text that identifies a kind of failure. One seed of a group is explained: its faults are shrunk, and its timeline
(`story`) is printed and stored. A subject is the object that runs one seed of a test (`harness.search.subjects`).

With `--search N`, a seed is run under every schedule in which at most N events are delayed. `orders` counts those
schedules, and `late` identifies the delayed events of one of them.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple, TextIO

from msgspec.structs import replace

from splitbrain.checkers.verdict.text import one_line, shell_command
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.addons.asyncio.declaration import load_test
from splitbrain.harness.addons.asyncio.scenario_failure import SHRINK_S
from splitbrain.harness.addons.asyncio.subject import ScenarioSubject
from splitbrain.harness.definition.config import durations, flags
from splitbrain.harness.definition.config.requirements import for_campaign
from splitbrain.harness.definition.config.table import SCENARIO_S_MAX, SCENARIO_SETTINGS
from splitbrain.harness.errors import JSON_VALID, ConfigError, Interrupted, SetupError, Valid
from splitbrain.harness.search.subjects import settings, subject_of
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.harness.search.sweep import summary
from splitbrain.harness.search.sweep.loop import Campaign
from splitbrain.harness.search.sweep.tally import Group
from splitbrain.harness.seeds import seed_range
from splitbrain.harness.store import files

SEEDS_SHOWN = 10


def add_arguments(parser: argparse.ArgumentParser) -> None:
    commands = parser.add_subparsers(dest="sim_command", metavar="COMMAND", required=True)
    run = commands.add_parser(
        "run",
        help=(
            "run a scenario (an asyncio test that starts its own nodes) under faults, seed after seed, until "
            "one fails"
        ),
    )
    add = run.add_argument
    add(
        "scenario",
        metavar="MODULE:FUNCTION",
        help=(
            "the scenario to run: an async function that starts its own nodes, or a @splitbrain.simulate "
            "test; FILE.py:FUNCTION also works"
        ),
    )
    add(
        "--seeds",
        metavar="A:B",
        help=(
            "the seeds to run: a count such as 100, or a range such as 0:100; both examples run seeds 0 "
            "to 99 (default: as in the test's @splitbrain.simulate decorator, else 0:20)"
        ),
    )
    add("--seed", type=int, metavar="N", help="run only this seed")
    add(
        "--jobs",
        type=int,
        default=1,
        metavar="N",
        help="number of worker processes; 0 means one for each core (default 1)",
    )
    add(
        "--no-fail-fast",
        dest="keep_going",
        action="store_true",
        help="run all seeds even after a failure, and explain one failure of each kind",
    )
    add(
        "--watch",
        action="append",
        default=[],
        metavar="NAME",
        help=(
            "show every value of this variable or attribute in the timeline of a failure; repeatable. "
            "With --seed, the timeline is also printed if the run passes"
        ),
    )
    add(
        "--shrink-time",
        dest="budget",
        type=durations.in_seconds,
        default=SHRINK_S,
        metavar="TIME",
        help=f"CPU time to shrink the faults of a failing seed (default {SHRINK_S:g}s)",
    )
    rows = (row for name, row in SCENARIO_SETTINGS.items() if name not in ("scenario", "seed"))
    flags.add_flags(run, rows, {"faults": ("as in the test's decorator", "else none"), "time_limit_s": None})
    add("--json", action="store_true", help="print one JSON object as the last line of standard output")


def _watched_names(watch: Sequence[str]) -> tuple[str, ...]:
    """Validate the names given with `--watch`, and return the last part of each: `self.balance` becomes `balance`."""
    for name in watch:
        if not all(part.isidentifier() for part in name.split(".")):
            raise ConfigError(
                f"watch is {name!r}; give the name of a variable or an attribute, such as balance"
            )
    return tuple(name.rpartition(".")[2] for name in watch)


def main(args: argparse.Namespace) -> int:
    """Run seeds until one fails, or all of them, and explain one failure of each kind."""
    started_s = time.monotonic()
    _validate(args)
    prepared = prepare(settings.load(None, flags.options_of(args, SCENARIO_SETTINGS)), "campaign")
    config = prepared.config
    if not config.is_scenario:  # a test of a cluster, which may be unable to run here
        subject_of(config).validate(prepared.plan(config.seed or 0))
    assert config.scenario is not None, "the command names one"
    test = load_test(config.scenario.test)
    seeds = _seeds(args, 1 if config.scenario.search is not None else test.seeds)
    out = sys.stderr if args.json else sys.stdout
    # A test of a cluster stores a failure as it runs (`keep`); a scenario's is stored later, after shrinking.
    task = Task(prepared, seeds[0] if seeds else 0, keep=not config.is_scenario)
    campaign = Campaign(task, is_single_run=args.seed is not None, stops_at_failure=not args.keep_going)
    command = _Command(args, campaign, out)
    try:
        command.run(seeds)
    except (KeyboardInterrupt, Interrupted):
        if not campaign.tally.has_failure:
            raise
        campaign.tally.is_interrupted = True
    reports = command.report()
    tally = campaign.tally
    if args.json:
        first = reports[0]
        fields = summary.to_json(tally) | {
            "seed": first.seed,
            "seeds": tally.seeds,
            "sim_seconds": tally.totals.sim_seconds,
        }
        fields |= {"wall_seconds": round(time.monotonic() - started_s, 3), **first.to_json()}
        if config.scenario.search is not None:
            fields |= {"orders": first.orders, "late": list(first.late)}
        if args.keep_going:
            fields["failures"] = [
                {
                    "seeds": sorted(group.seeds),
                    "valid": JSON_VALID[report.valid],
                    "code": group.first.code,
                    **report.to_json(),
                }
                for group, report in zip(tally.failures(), reports, strict=False)
            ]
        sys.stdout.write(json.dumps(fields) + "\n")
    if command.store_error is not None:  # only now, so that the verdict is not lost
        raise command.store_error
    return tally.exit_code


def _validate(args: argparse.Namespace) -> None:
    if args.jobs < 0:
        raise ConfigError(f"jobs is {args.jobs}; give a number of processes, or 0 for one for each core")
    if not 0 <= args.budget <= SCENARIO_S_MAX:
        raise ConfigError(
            f"shrink time is {args.budget:g}; give a number of seconds from 0 to {SCENARIO_S_MAX:g}"
        )


def _seeds(args: argparse.Namespace, by_default: int) -> range:
    if args.seed is not None:
        return range(args.seed, args.seed + 1)
    return range(*seed_range(args.seeds)) if args.seeds is not None else range(by_default)


class _Report(NamedTuple):
    """The printed report of one run, or of a campaign in which no seed failed.

    Attributes:
        explanation: the reason for the verdict, for `--json`.
        lines: the full text to print.
        signature: empty if no seed failed.
    """

    seed: int
    valid: Valid
    explanation: Sequence[str]
    lines: Sequence[str]
    signature: str = ""
    story: Sequence[str] = ()
    run_dir: Path | None = None
    has_history: bool = False
    late: tuple[int, ...] = ()
    orders: int = 1

    def to_json(self) -> dict[str, Any]:
        return {
            "signature": self.signature,
            "explanation": list(self.explanation),
            "run_dir": str(self.run_dir) if self.run_dir else None,
            "history": str(self.run_dir / files.HISTORY) if self.run_dir and self.has_history else None,
            "story": list(self.story),
        }


class _Command:
    """Runs a campaign and prints it.

    Attributes:
        store_error: why a failure could not be stored.
    """

    def __init__(self, args: argparse.Namespace, campaign: Campaign, out: TextIO) -> None:
        self.store_error: SetupError | None = None
        self._args = args
        self._campaign = campaign
        self._config = campaign.task.config
        self._tally = campaign.tally
        self._out = out
        self._last_seed = campaign.task.seed
        # Runs and explains a scenario; None for a test of a cluster.
        self._subject: ScenarioSubject | None = None
        if self._config.scenario is not None and self._config.is_scenario:
            self._subject = ScenarioSubject(load_test(self._config.scenario.test).function)
            self._subject.watch = _watched_names(args.watch)
            self._subject.shows_output = args.seed is not None

    def run(self, seeds: range) -> None:
        """Run the seeds. The first runs in this process, where a mistake in the scenario ends the command."""
        with _status(is_shown=self._args.seed is None or self._args.search is not None) as show:
            if self._subject is not None:
                self._subject.on_order = lambda orders: show(f"{orders} schedules explored")
            local_seeds = seeds if self._args.jobs == 1 or self._subject is None else seeds[:1]
            for result in self._campaign.run(local_seeds, work=self._run_here):
                self._last_seed = result.seed
                show(self._totals())
            if worker_seeds := seeds[len(local_seeds) :]:
                from splitbrain.harness.search.sweep import pool  # noqa: PLC0415 - slow to load

                workers = pool.local_workers(pool.job_count(self._args.jobs or None))
                for result in self._campaign.run(worker_seeds, workers, idle=lambda: show(self._totals())):
                    self._last_seed = max(self._last_seed, result.seed)

    def _run_here(self, task: Task) -> Result:
        subject = self._subject or subject_of(task.config)
        return subject.run(task)

    def report(self) -> list[_Report]:
        """Explain and print the failures, or else the verdict of the whole campaign."""
        tally = self._tally
        if self._subject is not None and self._subject.warning:
            self._print(f"note: {self._subject.warning}")
        if self._config.faults and tally.without_faults:
            self._print(f"note: no fault was injected in {tally.without_faults} of {tally.seeds} seeds")
        groups = tally.failures()
        if not self._args.keep_going:
            # Report one group: workers may have found more, but which ones depends on timing. A real failure comes
            # before a thin run, which only tested too little.
            groups = sorted(groups, key=lambda group: (group.first.is_thin, group.first.seed))[:1]
        if groups:
            shrink_s = 0.0 if tally.is_interrupted else self._args.budget / len(groups)
            reports = [self._explain(group, shrink_s) for group in groups]
        else:
            reports = [self._overall()]
        for index, report in enumerate(reports):
            self._print_report(
                report, _describe_seeds(groups[index]) if len(groups) > 1 else self._headline(report)
            )
        if len(groups) > 1:
            failed = counted(sum(group.count for group in groups), "seed")
            self._print(
                f"{tally.valid.upper()}  {self._totals()}; {failed} failed, with {len(groups)} different "
                "kinds of failure"
            )
        return reports

    def _explain(self, group: Group, shrink_s: float) -> _Report:
        """Build the report of a group's first seed. A scenario is also shrunk for `shrink_s`, and stored."""
        result, subject = group.first, self._subject
        seed_report = _Report(
            result.seed,
            result.valid,
            explanation=result.evidence,
            lines=result.evidence,
            signature=result.signature,
        )
        if subject is None:
            return seed_report._replace(run_dir=Path(result.run_dir) if result.run_dir else None)
        config = for_campaign(self._config)  # the settings with which the campaign ran each seed
        run = subject.last  # the latest run in this process; any other seed must be run again
        if run is None or run.seed != result.seed:
            run = subject.simulate(config, result.seed)
        if run.valid == "valid":  # so its worker had died, or the scenario is nondeterministic
            return seed_report
        failure, run_dir = subject.explain(config, run, shrink_s=shrink_s), None
        try:
            run_dir = subject.store(config, failure)
        except SetupError as error:
            self.store_error = error
        return _Report(
            run.seed,
            run.valid,
            explanation=failure.ran.lines,
            lines=failure.lines(),
            signature=result.signature,
            story=failure.story,
            run_dir=run_dir,
            has_history=bool(run.ops),
            late=run.late,
            orders=run.orders,
        )

    def _overall(self) -> _Report:
        """Build the report of a campaign in which no seed failed; it lists what was not tested."""
        tally, subject = self._tally, self._subject
        report = _Report(
            self._last_seed, tally.valid, tally.gaps(), summary.lines(tally, is_verbose=subject is None)
        )
        if subject is None or subject.last is None:
            return report
        if self._args.watch and self._args.seed is not None:
            explained = subject.explain(self._config, subject.last)
            return report._replace(lines=[*report.lines, *explained.lines()], story=explained.story)
        notes = [f"note: {note}" for note in subject.last.notes if note not in summary.warnings_of(tally)]
        return report._replace(lines=[*report.lines, *notes], orders=subject.last.orders)

    def _headline(self, report: _Report) -> str:
        """Return the text after the verdict: the totals, or for `--search` with one seed, the number of schedules."""
        delays_max = self._config.scenario.search if self._config.scenario is not None else None
        if delays_max is None or self._tally.seeds > 1:
            return self._totals()
        template = {
            "valid": "in all {} schedules",
            "invalid": "in schedule number {} of those",
            "unknown": "after {} of the schedules",
        }[report.valid]
        return f"{template.format(report.orders)} with at most {counted(delays_max, 'delayed event')}"

    def _totals(self) -> str:
        tally = self._tally
        counts = (
            counted(tally.seeds, "seed"),
            counted(tally.totals.ops, "operation"),
            counted(tally.totals.faults, "fault"),
        )
        return f"{', '.join(counts)}, {tally.totals.sim_seconds:.1f} s simulated"

    def _print_report(self, report: _Report, headline: str) -> None:
        self._print(*report.lines, f"{report.valid.upper()}  {headline}")
        if report.signature:
            self._print(f"to rerun this seed: {self._command_for(report)}")
        if (run_dir := report.run_dir) is not None:
            self._print(one_line(f"stored in {run_dir}"))
            if report.has_history:
                self._print(one_line(f"history in {run_dir / files.HISTORY}"))
            if (run_dir / files.FAULTS).exists():
                self._print(
                    one_line(
                        f"to inject the faults of the stored run again, use --fault-plan {run_dir / files.FAULTS}"
                    )
                )
        self._print(f"{'this' if report.signature else 'the last'} run used seed {report.seed}")

    def _command_for(self, report: _Report) -> str:
        """Return the command that repeats a run."""
        assert self._config.scenario is not None, "the command names one"
        scenario = replace(self._config.scenario, late=report.late or self._config.scenario.late)
        watches = "".join(f" --watch {shell_command(name)}" for name in self._args.watch)
        return (
            settings.rerun_command(replace(for_campaign(self._config), scenario=scenario), report.seed)
            + watches
        )

    def _print(self, *lines: str) -> None:
        self._out.writelines(f"{line}\n" for line in lines)


def _describe_seeds(group: Group) -> str:
    """Describe a group of failing seeds by their number and the first `SEEDS_SHOWN` of them."""
    shown = ", ".join(map(str, sorted(group.seeds)[:SEEDS_SHOWN]))
    more = f" and {group.count - SEEDS_SHOWN} more" if group.count > SEEDS_SHOWN else ""
    return f"{counted(group.count, 'seed')}: {shown}{more}"


@contextlib.contextmanager
def _status(*, is_shown: bool) -> Iterator[Callable[[str], None]]:
    """Yield a function that updates a status line, if standard error is a terminal."""
    if not (is_shown and sys.stderr.isatty()):
        yield lambda _: None
        return
    from rich.status import Status  # noqa: PLC0415 - slow to load

    from splitbrain.harness.commands.console import Console  # noqa: PLC0415

    with Status("", console=Console(stderr=True)) as status:
        yield status.update
