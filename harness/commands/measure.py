"""`splitbrain workloads --measure`: a table of which workload detects which seeded bug, measured by running each pair.

For each pair, the seeds 0, 1, ... run until one of the workload's own checks finds the history invalid. Other findings,
such as a violated protocol invariant or a crashed node, do not count: the table shows what a user sees who has only the
history. The column without a bug is the control, where every seed must be valid.

For systems other than the reference Raft, each column is a system instead of a bug, such as a database and its variants
with weaker guarantees. A workload that a system does not support is skipped.

Rules of this module

1. A cell is a measurement and never an estimate: the first seed that found the bug, or the number that found nothing.
2. Each run is reported when it ends, since a run on real nodes takes its whole time limit and a cell needs several.
3. Runs end when the calling process does.
4. A run whose nodes fail to become ready, as on a briefly busy machine, is retried once, so that a long measurement is
   not lost. A second failure is an error.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Generator, Iterable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from pathlib import Path

import msgspec

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.definition import drivers, workloads
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.definition.config.resolve import resolve_object
from splitbrain.harness.definition.drivers.contract import OPERATIONS
from splitbrain.harness.definition.plan import components
from splitbrain.harness.errors import Interrupted, SetupError
from splitbrain.harness.run.execute import execute
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.cluster import summarize
from splitbrain.harness.search.subjects.prepare import Prepared, prepare
from splitbrain.harness.search.sweep import pool
from splitbrain.harness.search.sweep.loop import Campaign
from splitbrain.harness.store.check_kinds import check_kind

Log = Callable[[str], object]  # takes a line of progress

NONE = "none"  # the column without a bug
CELLS_PER_WORKER = 8  # the cells that a worker process measures before it is replaced
#: The default bugs: one or two of each kind that clients can observe.
BUGS = (
    "stale-read",
    "ack-before-majority",
    "retry-not-deduped",
    "definite-error-for-maybe",
    "guards-unchecked",
    "txn-in-two-parts",
    "lease-expired-locally",
    "keep-alive-not-replicated",
    "watch-gap",
)


class Cell(msgspec.Struct, frozen=True):
    """The result for one pair of a workload and a bug or system.

    Attributes:
        bug: the column: a seeded bug, `NONE`, or a system.
        found_by: the first seed whose history was found invalid; None if there was none.
        seeds: the number of seeds tried; 0 if the system does not support the workload.
        of_system: whether `bug` is the name of a system.
        not_valid: the number of seeds that were neither valid nor found invalid by the workload.
    """

    workload: str
    bug: str
    found_by: int | None
    seeds: int
    not_valid: int = 0
    of_system: bool = False

    @property
    def text(self) -> str:
        """The cell's text in the table."""
        if not self.seeds:
            return "-"
        if self.bug == NONE or (self.of_system and self.found_by is None):
            # Show how many seeds were valid. `not_valid` does not count the seed that was found invalid.
            found_invalid = 0 if self.found_by is None else 1
            return f"{self.seeds - self.not_valid - found_invalid}/{self.seeds} valid"
        return "·" if self.found_by is None else f"**{self.found_by}**"


def measure(
    base: Config,
    workload: str,
    bug: str,
    seeds: int,
    log: Log = lambda _: None,
    *,
    by_system: bool | None = None,
) -> Cell:
    """Run up to `seeds` seeds of one pair, until the bug is found; report each run through `log`.

    If `by_system` is true, `bug` names a system. By default it is true if the system of `base` has no seeded bugs.

    Raises:
        Interrupted: the user interrupted a run.
    """
    of_system = not drivers.by_name(base.system).bugs if by_system is None else by_system
    if of_system:
        config = msgspec.structs.replace(base, workload=workload, system=bug)
        if not is_served(config):
            return Cell(workload, bug, None, 0, of_system=True)
        prepared = prepare(resolve_object(config), "draft", times="measured", log=log)
    else:
        config = msgspec.structs.replace(base, workload=workload, bug=None if bug == NONE else bug)
        prepared = Prepared(config, purpose="draft")
    checkers = {short(call.name) for call in _checker_calls(prepared.config)}
    campaign = Campaign(Task(prepared, 0))
    for result in campaign.run(range(seeds), work=lambda task: _run(task, log)):
        log(
            f"  {Path(workload).name} {Path(bug).name} seed {result.seed}: {result.totals.answered} of "
            f"{result.totals.ops} operations ok, {result.wall_seconds:.0f} s"
        )
        if any(name in checkers or check_kind(name).has_model for name in result.broken):
            earlier_seeds = result.seed  # they start at 0
            not_valid = earlier_seeds - campaign.tally.by_verdict["valid"]
            return Cell(workload, bug, result.seed, result.seed + 1, not_valid, of_system)
    return Cell(workload, bug, None, seeds, seeds - campaign.tally.by_verdict["valid"], of_system)


def is_served(config: Config) -> bool:
    """Whether the system supports all operations of the workload, which may be user-defined."""
    # A workload's contract names the set of operations that a system must implement for it.
    system, contract = drivers.by_name(config.system), workloads.contract_of(config.workload)
    if contract in OPERATIONS or system.adapter is None:
        return contract in system.contracts
    plan = plans.draw(config, 0)  # not a standard contract: see which operations a plan really uses
    obstacle = system.why_not(contract, {op.f: None for op in (*plan.ops, *plan.final)})
    return not obstacle


def _run(task: Task, log: Log) -> Result:
    """Run one seed in a temporary directory, and retry it once if its cluster cannot be set up."""
    config, seed = task.config, task.seed
    for is_last_attempt in (False, True):
        try:
            with tempfile.TemporaryDirectory() as directory:
                plan = task.draw()
                execution = execute(plan, components.resolve(plan.config), Path(directory), QuietProgress())
        except SetupError as error:
            if is_last_attempt:
                raise
            log(f"  {config.workload} {config.bug or NONE} seed {seed}: {error}; trying again")
            continue
        if execution.results.interrupted:
            raise Interrupted("interrupted")
        return msgspec.structs.replace(summarize(execution), wall_seconds=execution.results.wall_seconds)
    raise AssertionError("the last attempt returns or raises")


def _checker_calls(config: Config) -> Iterable[CheckerCall]:
    return workloads.by_name(config.workload).checkers(workloads.settings_of(config))


def table(
    base: Config,
    names: Sequence[str],
    bugs: Sequence[str],
    seeds: int,
    jobs: int,
    log: Log = lambda _: None,
    *,
    by_system: bool | None = None,
) -> str:
    """Measure all pairs, and return the Markdown table with a caption. `log` is called here and in the workers.

    If `by_system` is true, `bugs` names systems. By default it is true if the system of `base` has no seeded bugs.
    """
    by_system = not drivers.by_name(base.system).bugs if by_system is None else by_system
    columns = tuple(bugs) if by_system else (NONE, *bugs)
    pairs = [(name, bug) for name in names for bug in columns]
    cells: dict[tuple[str, str], Cell] = {}
    for start in range(0, len(pairs), CELLS_PER_WORKER * jobs):
        for cell in _measure_cells(
            base, pairs[start : start + CELLS_PER_WORKER * jobs], seeds, jobs, log, by_system=by_system
        ):
            cells[cell.workload, cell.bug] = cell
            log(f"{Path(cell.workload).name} {Path(cell.bug).name}: {cell.text}")
    caption = (
        f"Measured on `{base.cluster}` with {base.nodes} nodes, {base.concurrency} clients, {base.rate_hz:g} "
        f"operations per second for {base.time_limit_s:g} s, faults {', '.join(base.faults) or 'none'}, seeds 0 to "
        f"{seeds - 1}. Bold numbers are the first seed that the workload's own checkers found invalid; · means none."
    )
    headings = " | ".join(f"`{Path(bug).name}`" if bug != NONE else "no bug" for bug in columns)
    lines = [caption, "", f"| workload | {headings} |", "|---" * (len(columns) + 1) + "|"]
    for name in names:
        row = " | ".join(cells[name, bug].text for bug in columns)
        lines.append(f"| `{Path(name).name}` | {row} |")
    return "\n".join(lines) + "\n"


def _measure_cells(
    base: Config, pairs: Sequence[tuple[str, str]], seeds: int, jobs: int, log: Log, *, by_system: bool
) -> Generator[Cell, None, None]:
    """Yield cells as they finish, from a new pool of workers, since long-lived ones grow large.

    A pair is submitted only when a worker is free, because a queued task could not be recalled.
    """
    new_executor = pool.local(jobs)
    executor = new_executor()
    waiting = list(pairs)
    in_flight: set[Future[Cell]] = set()
    try:
        while waiting or in_flight:
            while waiting and len(in_flight) < jobs:
                in_flight.add(
                    executor.submit(measure, base, *waiting.pop(0), seeds, log, by_system=by_system)
                )
            done, in_flight = wait(in_flight, return_when=FIRST_COMPLETED)
            yield from (future.result() for future in done)
    finally:
        executor.shutdown()
