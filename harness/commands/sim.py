"""`splitbrain sim run`: a user's own asyncio program in the simulator, under faults, one seed after the other."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple, NoReturn, TextIO

from splitbrain.checkers.text import shell_command
from splitbrain.checkers.words import counted
from splitbrain.harness import scenario as scenarios
from splitbrain.harness.errors import EXIT_CODES, JSON_VALID, ConfigError, Valid
from splitbrain.harness.scenario import Ran, Scenario
from splitbrain.harness.scenario.conduct import Events
from splitbrain.harness.scenario.failure import SHRINK_S, Failure, Settings, explain
from splitbrain.harness.scenario.many import Outcome, load_scenario, outcome, outcomes
from splitbrain.harness.scenario.struck import missing
from splitbrain.harness.scenario.watch import Watcher
from splitbrain.harness.seeds import seed_range
from splitbrain.harness.verdict.signature import normalize
from splitbrain.nemesis.plan.schedule import encode

TIME_LIMIT_S_MAX = 1e6
SEEDS_SHOWN = 10
LATE_MAX = 10


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options."""
    commands = parser.add_subparsers(dest="sim_command", metavar="COMMAND", required=True)
    add = commands.add_parser("run", help="run a scenario under faults until a seed fails").add_argument
    add("scenario", metavar="MODULE:FACTORY", help="where the scenario is; FILE.py:FACTORY works too")
    add("--seeds", default="0:20", metavar="A:B", help="seeds from A to B - 1, or a number (default 0:20)")
    add("--seed", type=int, metavar="N", help="this seed only")
    add("--jobs", type=int, default=1, metavar="N", help="worker processes (default 1; 0: one for each core)")
    add("--keep-going", action="store_true", help="run all seeds, and explain one failure of each kind")
    add(
        "--fault",
        action="append",
        default=[],
        metavar="NAME",
        help="a kind of fault, repeatable (default none)",
    )
    add(
        "--time-limit",
        type=float,
        metavar="S",
        help="virtual seconds of faults (default: fitted to the time that the test takes)",
    )
    add(
        "--fault-plan",
        type=Path,
        metavar="FILE",
        help="the faults of a failure that was stored, in place of drawn ones",
    )
    add(
        "--search",
        type=int,
        metavar="N",
        help="run every order of events of one seed in which at most N events are late",
    )
    add(
        "--search-time",
        type=float,
        default=60.0,
        metavar="S",
        help="processor time of the search, after which the verdict is unknown (default 60)",
    )
    add(
        "--late",
        type=_numbers,
        default=(),
        metavar="N,N",
        help="the events that were late in a failure of --search",
    )
    add(
        "--watch",
        action="append",
        default=[],
        metavar="NAME",
        help="tell every value of this variable or attribute, repeatable; with --seed also of a run that is valid",
    )
    add("--arg", metavar="TEXT", help="handed to the scenario as sim.arg")
    add(
        "--budget",
        type=float,
        default=SHRINK_S,
        metavar="S",
        help=f"seconds to look for fewer faults with which a seed fails (default {SHRINK_S:g})",
    )
    add(
        "--store",
        default="store",
        metavar="DIR",
        help="where the history of a failure is stored (default store)",
    )
    add("--json", action="store_true", help="one JSON object as the last line of standard output")


def _numbers(text: str) -> tuple[int, ...]:
    """For argparse, which names the option."""
    numbers = tuple(map(int, text.split(",")))
    if min(numbers) < 0:
        raise ValueError(text)
    return numbers


def _names(watch: Sequence[str]) -> tuple[str, ...]:
    """Variables are known by their last names."""
    for name in watch:
        if not all(part.isidentifier() for part in name.split(".")):
            raise ConfigError(f"watch is {name!r}; give the name of a variable or an attribute, as balance")
    return tuple(name.rpartition(".")[2] for name in watch)


def main(args: argparse.Namespace) -> int:
    """Run seeds, or all orders of one."""
    seeds = _seeds(args)
    scenario = load_scenario(args.scenario)
    events = _read_faults(args.fault_plan) if args.fault_plan is not None else None
    kinds_of_fault = tuple(kind for kind in args.fault if kind != "none")
    settings = Settings(kinds_of_fault, args.time_limit, args.arg, args.late, _names(args.watch))
    console = _Console(sys.stderr if args.json else sys.stdout)
    if args.search is not None:
        return _search(scenario, seeds[0], settings, events, args, console)
    return _run_seeds(scenario, seeds, settings, events, args, console)


def _run_seeds(
    scenario: Scenario, seeds: range, settings: Settings, events: Events | None, args: argparse.Namespace,
    console: _Console,
) -> int:  # fmt: skip
    """Run seeds until one fails, or all."""
    started_s = time.monotonic()
    total = _Total()
    last = settings.run(scenario, seeds[0], events, _unheard(args))
    _check_repeats(last, settings.run(scenario, last.seed, events, Watcher()), console)
    total.add(outcome(last))
    if not total.failed or args.keep_going:
        last = _run_others(last, seeds[1:], scenario, settings, events, args, total)
    for note in total.quiet(settings.kinds):
        console.print(f"note: {note}")
    kinds = total.kinds() if args.keep_going else total.kinds()[:1]
    with contextlib.ExitStack() as afterwards:
        reports: list[_Report] = []
        for failing in kinds:
            ran = last
            if ran.seed != failing[0]:
                ran = settings.run(scenario, failing[0], events, Watcher())
            if ran.seed != seeds[0]:
                _check_repeats(ran, settings.run(scenario, ran.seed, events, Watcher()), console)
            failure = explain(scenario, ran, settings, budget_s=args.budget / len(kinds), is_fixed=True)
            headline = str(total) if len(kinds) == 1 else _listed(failing)
            reports.append(_report(failure.ran, failure, headline, args, console, afterwards))
        if not reports:
            judged = _judged(last, total, args)
            is_told = args.watch and args.seed is not None
            told = explain(scenario, last, settings, budget_s=0, is_fixed=True) if is_told else None
            reports.append(_report(judged, told, str(total), args, console, afterwards))
    valids = {report.ran.valid for report in reports}
    valid: Valid = "invalid" if "invalid" in valids else "unknown" if "unknown" in valids else "valid"
    if len(kinds) > 1:
        failed = f"{counted(len(total.failed), 'seed')} failed in {len(kinds)} ways"
        console.print(f"{valid.upper()}  {total}; {failed}")
    if args.json:
        first = next(report for report in reports if report.ran.valid == valid)
        summary: dict[str, Any] = {"valid": JSON_VALID[valid], "seed": first.ran.seed, **total.to_json()}
        summary |= {"wall_seconds": round(time.monotonic() - started_s, 3), **first.to_json()}
        if args.keep_going:
            summary["failures"] = [
                {"seeds": failing, "valid": JSON_VALID[report.ran.valid], **report.to_json()}
                for failing, report in zip(kinds, reports, strict=False)
            ]
        sys.stdout.write(json.dumps(summary) + "\n")
    return EXIT_CODES[valid]


def _search(
    scenario: Scenario, seed: int, settings: Settings, events: Events | None, args: argparse.Namespace,
    console: _Console,
) -> int:  # fmt: skip
    """Run every order of one seed."""
    from splitbrain.harness.scenario.orders import search  # noqa: PLC0415 - seldom

    with _status() as status:
        found = search(
            lambda lateness: settings.run(scenario, seed, events, Watcher(), lateness), args.search, args.search_time,
            lambda runs: status.update(f"{runs} orders"),
        )  # fmt: skip
    ran, failure = found.ran, None
    args.late = found.late  # for the line that repeats it
    most = f"at most {counted(args.search, 'late event')}"
    if ran.valid != "valid":
        failure = explain(scenario, ran, replace(settings, late=found.late), budget_s=0)
        headline = f"in order {found.runs} with {most}"
    elif found.is_whole:
        headline = f"in all {found.runs} orders with {most}"
    else:
        spent = f"--search-time is over after {args.search_time:g} s; make it longer, the test shorter or --search less"
        ran = replace(ran, valid="unknown", lines=(f"not covered: {spent}",))
        headline = f"{found.runs} orders with {most}"
    with contextlib.ExitStack() as afterwards:
        report = _report(
            failure.ran if failure is not None else ran, failure, headline, args, console, afterwards
        )
    if args.json:
        summary = {
            "valid": JSON_VALID[ran.valid],
            "seed": seed,
            "orders": found.runs,
            "late": list(found.late),
        }
        sys.stdout.write(json.dumps(summary | report.to_json()) + "\n")
    return EXIT_CODES[ran.valid]


def _judged(last: Ran, total: _Total, args: argparse.Namespace) -> Ran:
    """The last run, where none failed: what should sometimes hold has to."""
    missed = total.missed() if args.seed is None else None
    return replace(last, valid="unknown", lines=(missed,)) if missed else last


def _run_others(
    last: Ran, seeds: range, scenario: Scenario, settings: Settings, events: Events | None,
    args: argparse.Namespace, total: _Total,
) -> Ran:  # fmt: skip
    """Run the seeds after the first; the last of them whose programs were heard."""
    if args.jobs == 1:
        is_seen = sys.stderr.isatty() and args.seed is None
        with _status(is_seen=is_seen) as status:
            for seed in seeds:
                status.update(str(total))
                last = settings.run(scenario, seed, events, _unheard(args))
                total.add(outcome(last))
                if total.failed and not args.keep_going:
                    break
        return last
    jobs = args.jobs or os.cpu_count() or 1
    with _status() as status:
        found = outcomes(
            args.scenario, settings, events, seeds, jobs=jobs, goes_on=args.keep_going,
            idle=lambda: status.update(f"{total}; {counted(len(total.failed), 'seed')} failed"),
        )  # fmt: skip
        for one in found:
            total.add(one)
    return replace(last, seed=seeds[-1]) if seeds and not total.failed else last


def _unheard(args: argparse.Namespace) -> Watcher | None:
    """What programs print is shown where one seed was asked for; of a failure among many the story has it."""
    return Watcher() if args.seed is None else None


class _Report(NamedTuple):
    """What was said of one run."""

    ran: Ran
    story: Sequence[str]
    history: Path | None

    def to_json(self) -> dict[str, Any]:
        history = str(self.history) if self.history is not None else None
        return {"explanation": list(self.ran.lines), "history": history, "story": list(self.story)}


def _report(
    ran: Ran, failure: Failure | None, headline: str, args: argparse.Namespace, console: _Console,
    afterwards: contextlib.ExitStack,
) -> _Report:  # fmt: skip
    history, faults = _store(Path(args.store), args.scenario, ran, afterwards)
    _say(ran, failure, headline, args, console)
    for what, path in (("history", history), ("faults, for --fault-plan,", faults)):
        if path is not None:
            console.print(f"{what} in {path}")
    console.print(f"seed {ran.seed}")
    return _Report(ran, failure.story if failure is not None else (), history)


def _listed(seeds: Sequence[int]) -> str:
    """All seeds that fail in one way, or the first of them."""
    shown = ", ".join(map(str, seeds[:SEEDS_SHOWN]))
    more = f" and {len(seeds) - SEEDS_SHOWN} more" if len(seeds) > SEEDS_SHOWN else ""
    return f"{counted(len(seeds), 'seed')}: {shown}{more}"


@dataclass(slots=True)
class _Total:
    """Of all seeds so far."""

    seeds: int = 0
    ops: int = 0
    faults: int = 0
    sim_seconds: float = 0.0
    unstruck: int = 0
    reached: dict[str, bool] = field(default_factory=dict)
    struck: set[str] = field(default_factory=set)
    failed: list[Outcome] = field(default_factory=list)

    def add(self, one: Outcome) -> None:
        self.seeds += 1
        self.ops += one.ops
        self.faults += one.faults
        self.sim_seconds += one.sim_seconds
        self.unstruck += not one.faults
        self.struck.update(one.struck)
        for what, did in one.reached.items():
            self.reached[what] = self.reached.get(what, False) or did
        if one.valid != "valid":
            self.failed.append(one)

    def kinds(self) -> list[list[int]]:
        """The seeds that failed, those of one kind together; the kind with the lowest seed first."""
        found: dict[tuple[str, str], list[int]] = {}
        for one in sorted(self.failed, key=lambda one: one.seed):
            found.setdefault((one.valid, normalize(one.why)), []).append(one.seed)
        return list(found.values())

    def quiet(self, asked: Sequence[str]) -> Iterator[str]:
        """What faults did not do."""
        if asked and self.unstruck:
            yield f"no fault struck in {self.unstruck} of {self.seeds} seeds"
        never = missing(asked, self.struck)
        if self.struck and never:
            yield f"the fault {' and the fault '.join(never)} struck in none of {counted(self.seeds, 'seed')}"

    def missed(self) -> str | None:
        """What should sometimes hold, and never did."""
        never = [what for what, did in self.reached.items() if not did]
        return (
            f"in none of {counted(self.seeds, 'seed')} did this hold: {', '.join(never)}" if never else None
        )

    def to_json(self) -> dict[str, float]:
        return {"seeds": self.seeds, "ops": self.ops, "faults": self.faults, "sim_seconds": self.sim_seconds}

    def __str__(self) -> str:
        said = [
            counted(*one) for one in ((self.seeds, "seed"), (self.ops, "operation"), (self.faults, "fault"))
        ]
        return ", ".join([*said, f"{self.sim_seconds:.1f} virtual seconds"])


class _Console(NamedTuple):
    """Where the report goes."""

    file: TextIO

    def print(self, line: str) -> None:
        """Write a line."""
        self.file.write(f"{line}\n")


class _Quiet:
    """The status line where nobody would see one."""

    def update(self, _line: str) -> None:
        """Nothing."""


@contextlib.contextmanager
def _status(*, is_seen: bool = True) -> Iterator[Any]:
    """A line on the terminal that changes."""
    if not (is_seen and sys.stderr.isatty()):
        yield _Quiet()
        return
    from rich.status import Status  # noqa: PLC0415 - as above

    from splitbrain.harness.console import Console  # noqa: PLC0415 - slow to load

    with Status("", console=Console(stderr=True)) as status:
        yield status


def _seeds(args: argparse.Namespace) -> range:
    if args.jobs < 0:
        raise ConfigError(f"jobs is {args.jobs}; give a number of processes, or 0 for one for each core")
    if args.search is not None and not 0 <= args.search <= LATE_MAX:
        raise ConfigError(f"search is {args.search}; give a number of late events from 0 to {LATE_MAX}")
    if not 0 < args.search_time <= TIME_LIMIT_S_MAX:
        raise ConfigError(f"search time is {args.search_time:g}; give a number of seconds above 0")
    if args.time_limit is not None and not 0 < args.time_limit <= TIME_LIMIT_S_MAX:
        raise ConfigError(
            f"time limit is {args.time_limit:g}; give a number of seconds above 0, and at most {TIME_LIMIT_S_MAX:g}"
        )
    if not 0 <= args.budget <= TIME_LIMIT_S_MAX:
        raise ConfigError(
            f"budget is {args.budget:g}; give a number of seconds from 0 to {TIME_LIMIT_S_MAX:g}"
        )
    if args.seed is not None and args.seed < 0:
        raise ConfigError(f"seed is {args.seed}; give a number from 0 on")
    return range(args.seed, args.seed + 1) if args.seed is not None else range(*seed_range(args.seeds))


def _check_repeats(ran: Ran, again: Ran, console: _Console) -> None:
    """Two runs of a seed are the same, or the user must act."""
    parted = scenarios.difference(ran, again)
    if parted is not None:
        raise ConfigError(
            f"{parted}; the program takes something that no seed fixes: the order of a set, a file, or state "
            "that outlives a run"
        )
    if ran.trace != again.trace:
        note = f"note: two runs of seed {ran.seed} have the same history but took different steps"
        console.print(f"{note}: the seed does not control everything")


def _read_faults(path: Path) -> Events:
    from splitbrain.harness.plan.documents import read_faults  # noqa: PLC0415 - seldom, and slow to load

    return read_faults(path)


def _store(
    store: Path, name: str, ran: Ran, afterwards: contextlib.ExitStack
) -> tuple[Path | None, Path | None]:
    """Where history and faults of a failure are; what came in the way is raised once the verdict is told."""
    if ran.valid == "valid":
        return None, None
    factory = name.rpartition(":")[2]
    history = store / f"sim-{factory}-seed{ran.seed}.jsonl" if ran.ops else None
    faults = store / f"sim-{factory}-seed{ran.seed}.faults.json" if ran.events else None
    try:
        store.mkdir(parents=True, exist_ok=True)
        if history is not None:
            from splitbrain.checkers.formats import encode_header, encode_op  # noqa: PLC0415 - slow to load

            history.write_bytes(encode_header() + b"".join(encode_op(op) for op in ran.ops))
        if faults is not None:
            faults.write_text(encode(ran.events), encoding="utf-8")
    except OSError as error:
        from splitbrain.harness.record.store import unwritable  # noqa: PLC0415 - slow to load

        afterwards.callback(_raise, unwritable(store, error))
        return None, None
    return history, faults


def _raise(error: Exception) -> NoReturn:
    raise error


def _say(
    ran: Ran, failure: Failure | None, headline: str, args: argparse.Namespace, console: _Console
) -> None:
    def say(line: str) -> None:
        console.print(line)

    told: list[str] = []
    if failure is not None:
        told += failure.place
        told += ["", *failure.story] if failure.story else []
        told += [failure.note] if failure.note else []
    for line in (*ran.lines, *told, *(f"note: {note}" for note in ran.notes)):
        say(line)
    say(f"{ran.valid.upper()}  {headline}")
    if ran.valid != "valid":
        faults = "".join(f" --fault {shell_command(kind)}" for kind in args.fault)
        arg = f" --arg={shell_command(args.arg)}" if args.arg is not None else ""
        limit = f" --time-limit {args.time_limit:g}" if args.time_limit is not None else ""
        late = f" --late {','.join(map(str, args.late))}" if args.late else ""
        late += f" --search {args.search}" if args.search is not None and not args.late else ""
        late += "".join(f" --watch {name}" for name in args.watch)
        plan = f" --fault-plan {shell_command(str(args.fault_plan))}" if args.fault_plan is not None else ""
        say(
            f"again: splitbrain sim run {shell_command(args.scenario)} --seed {ran.seed}"
            f"{faults}{plan}{limit}{late}{arg}"
        )
