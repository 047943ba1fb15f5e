"""`splitbrain sweep`: one configuration under many seeds, on all cores."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from rich.live import Live

from splitbrain.checkers.text import shell_command
from splitbrain.harness import clusters, systems
from splitbrain.harness import plan as plans
from splitbrain.harness.commands import run
from splitbrain.harness.config import seconds
from splitbrain.harness.console import Console
from splitbrain.harness.errors import EXIT_CODES, EXIT_INTERNAL, JSON_VALID, ConfigError, SetupError
from splitbrain.harness.seeds import seed_range
from splitbrain.harness.sweep import pool, remote, results
from splitbrain.harness.sweep.board import Board
from splitbrain.harness.sweep.one import DISAGREEMENT, Result, Task, failed, run_one
from splitbrain.harness.sweep.results import Header, ResultsFile

SEEDS_DEFAULT = "0:100"
SEEDS_UNTIL = f"0:{10**9}"
UNTIL_UNKNOWN_S = 60.0
UNTIL_UNKNOWN = (
    f"the results file does not say how long the sweep was to run; it goes on for {UNTIL_UNKNOWN_S:g} seconds, or as "
    "long as --until says"
)
PLAIN_INTERVAL_S = 5.0
GUIDED = "--guided has no effect any more: it found bugs no sooner than the default search, which runs now"
KEPT_MAX = 100  # run directories of one sweep; later failures are listed with their seeds
replace = msgspec.structs.replace


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The options of a run, and those of a sweep."""
    run.add_arguments(parser)
    add = parser.add_argument
    add(
        "--seeds",
        metavar="A:B",
        help=f"seeds from A to B - 1, or a number of seeds (default {SEEDS_DEFAULT})",
    )
    add("--until", metavar="TIME", help="stop after this time, as in 90s, 10m, 2h")
    add(
        "--jobs",
        type=int,
        metavar="N",
        help="worker processes (default: one for each core; with real nodes one)",
    )
    add(
        "--as-stated", action="store_true",
        help="run the configuration as it stands (default: each seed draws what no option sets, see docs/sweeps.md)",
    )  # fmt: skip
    add("--swarm", action="store_true", help="each seed draws its own mix of faults and rates, and no more")
    add(
        "--guided",
        action="store_true",
        help="has no effect any more: it found bugs no sooner than the default",
    )
    add(
        "--resume",
        type=Path,
        metavar="FILE",
        help="continue the sweep of this results file, with its options",
    )
    add(
        "--dask",
        metavar="ADDRESS",
        help="run on the Dask cluster with this scheduler instead of local processes",
    )


def main(args: argparse.Namespace) -> int:
    """Sweep until the seeds or the time are used up."""
    until_s = seconds(args.until, "--until") if args.until is not None else None
    if args.jobs is not None and not 1 <= args.jobs <= 10_000:
        raise ConfigError(f"jobs is {args.jobs}; give a number of worker processes from 1 to 10000")
    console = Console(stderr=args.json)
    if args.guided:
        console.print(GUIDED, highlight=False, markup=False, soft_wrap=True)
    with contextlib.ExitStack() as stack:
        file = stack.enter_context(_open(args, until_s))
        if until_s is None:
            until_s = _kept_until_s(file.header, console)
        # Clusters of real nodes want the machine for themselves, or time-outs tell more of it than of the system.
        by_default = (os.cpu_count() or 1) if file.header.config.cluster == "sim" else 1
        workers = _workers(stack, args, args.jobs or by_default)
        started_s = time.monotonic()
        board = _sweep(file, workers, until_s, console)
        if board.interrupted:
            again = ["splitbrain", "sweep", "--resume", str(file.path)]
            if args.resume is not None and args.until is not None:  # which the file does not have
                again += ["--until", args.until]
            said = f"interrupted; go on with: {shell_command(*again)}"
            console.print(said, highlight=False, markup=False, soft_wrap=True)
        elapsed_s = time.monotonic() - started_s
        for line in (*board.group_lines(), board.line(elapsed_s), f"results in {file.path}"):
            console.print(line, highlight=False, markup=False, soft_wrap=True)
        if args.json:
            sys.stdout.write(json.dumps(_summary(board, file, elapsed_s)) + "\n")
    return EXIT_INTERNAL if board.disagreements else EXIT_CODES[board.worst]


def _kept_until_s(header: Header, console: Console) -> float | None:
    """The time limit that the results file has; without one the seeds of `--until` would never end."""
    if header.until_s is not msgspec.UNSET:
        return header.until_s
    if (header.first, header.last) != seed_range(SEEDS_UNTIL):
        return None
    console.print(UNTIL_UNKNOWN, highlight=False, markup=False, soft_wrap=True)
    return UNTIL_UNKNOWN_S


def _open(args: argparse.Namespace, until_s: float | None) -> ResultsFile:
    if args.resume is not None:
        if args.seeds is not None or args.swarm or args.as_stated:
            raise ConfigError(
                "--resume takes seeds and options from the results file; leave out --seeds, --as-stated and --swarm"
            )
        file = results.resume(args.resume)
        _refuse_other_options(args, file)
        return file
    if args.swarm and args.as_stated:
        raise ConfigError(
            "--swarm draws faults and rates for each seed, and --as-stated draws nothing; leave one of them out"
        )
    if args.seed is not None:
        raise ConfigError(f"--seed {args.seed} is for one run; a sweep takes --seeds A:B")
    if args.fault_plan is not None:
        raise ConfigError(
            f"--fault-plan {args.fault_plan} fixes what a sweep searches for; take `splitbrain run --fault-plan`, or "
            "leave it out"
        )
    config = run.config_of(args)
    first, last = seed_range(args.seeds or (SEEDS_DEFAULT if args.until is None else SEEDS_UNTIL))
    stated = _stated(args)
    is_drawn = config.cluster == "sim" and config.system == systems.RAFT and stated is not None
    # What cannot be run is told once, and not for each seed. Faults that seeds draw fit the other settings.
    without = replace(config, faults=()) if is_drawn and "faults" not in (stated or ()) else config
    clusters.check(plans.draw(without, first))
    return results.create(
        Path(config.store),
        Header(config, first, last, swarm=args.swarm, stated=stated, until_s=until_s),
    )


def _refuse_other_options(args: argparse.Namespace, file: ResultsFile) -> None:
    """The rest of a sweep runs as its first part did; who gives the same options again means no harm."""
    if stated := run.stated_by(args):
        told, known = run.config_of(args), file.header.config
        for name in stated:
            if getattr(told, name) != getattr(known, name):
                raise ConfigError(
                    f"{name.replace('_', ' ')} is {getattr(told, name)}, and the sweep {file.path} has "
                    f"{getattr(known, name)}; leave it out, or begin another sweep"
                )


def _stated(args: argparse.Namespace) -> tuple[str, ...] | None:
    """The settings that the user has set; None where nothing is to be drawn beside them."""
    if args.swarm or args.as_stated:
        return None
    return run.stated_by(args)


class _Workers(NamedTuple):
    jobs: int
    make: pool.MakeExecutor


def _workers(stack: contextlib.ExitStack, args: argparse.Namespace, jobs: int) -> _Workers:
    if not args.dask:
        return _Workers(jobs, pool.local(jobs))
    executor, threads = stack.enter_context(remote.dask(args.dask))
    executors = iter([executor])

    def make() -> Executor:
        for executor in executors:
            return executor
        raise SetupError(
            "the Dask scheduler is gone; `splitbrain sweep --resume FILE` goes on where it ended"
        )

    return _Workers(threads, make)


class _Coverage:
    """What all runs have reached."""

    def __init__(self, file: ResultsFile) -> None:
        self._reached = {feature for result in file.done for feature in result.features}

    def count(self, result: Result) -> Result:
        """The result with its features that are new."""
        new = tuple(dict.fromkeys(feature for feature in result.features if feature not in self._reached))
        self._reached.update(new)
        return replace(result, features=new, new_features=len(new))


def _tasks(file: ResultsFile, board: Board, until_s: float | None) -> Iterator[Task]:
    done = {result.seed for result in file.done}
    started_s = time.monotonic()
    header = file.header
    for seed in range(header.first, header.last):
        if until_s is not None and time.monotonic() - started_s >= until_s:
            return
        if seed not in done:
            keep = board.stored < KEPT_MAX
            yield Task(header.config, seed, swarm=header.swarm, keep=keep, stated=header.stated)


def _sweep(file: ResultsFile, workers: _Workers, until_s: float | None, console: Console) -> Board:
    header = file.header
    board = Board(header.last - header.first if until_s is None else None)
    for result in file.done:
        board.add(result)
    board.resumed = board.count
    started_s = time.monotonic()
    with contextlib.ExitStack() as stack:
        show = _display(stack, board, started_s, console)
        coverage = _Coverage(file)
        tasks = _tasks(file, board, until_s)
        stream = stack.enter_context(
            contextlib.closing(pool.results(tasks, *workers, work=run_one, failed=failed, idle=show))
        )
        try:
            for found in stream:
                result = coverage.count(found)
                file.append(result)
                board.add(result)
                _announce(result, console)
                show()
                if result.signature == DISAGREEMENT:  # no further verdict could be trusted
                    break
        except KeyboardInterrupt:
            board.interrupted = True
    return board


def _announce(result: Result, console: Console) -> None:
    if result.valid == "invalid" and not console.is_terminal:
        where = f"  {result.run_dir}" if result.run_dir else ""
        console.print(
            f"seed {result.seed}: invalid, {result.signature}{where}",
            highlight=False, markup=False, soft_wrap=True,
        )  # fmt: skip


def _display(
    stack: contextlib.ExitStack, board: Board, started_s: float, console: Console
) -> Callable[[], None]:
    """A function that shows where the sweep is: a live table on a terminal, else a line now and then."""
    if console.is_terminal:
        live = stack.enter_context(Live(console=console, refresh_per_second=4, transient=True))
        return lambda: live.update(board.picture(time.monotonic() - started_s))
    last_s = [started_s]

    def show() -> None:
        now_s = time.monotonic()
        if now_s - last_s[0] >= PLAIN_INTERVAL_S:
            last_s[0] = now_s
            console.print(board.line(now_s - started_s), highlight=False, soft_wrap=True)

    return show


def _summary(board: Board, file: ResultsFile, elapsed_s: float) -> dict[str, Any]:
    return {
        "valid": JSON_VALID[board.worst],
        **board.to_json(),
        "resumed": board.resumed,
        "interrupted": board.interrupted,
        "seeds_per_minute": round(board.per_minute(elapsed_s), 1),
        "wall_seconds": round(elapsed_s, 3),
        "results_file": str(file.path),
    }
