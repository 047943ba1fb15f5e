"""What each workload finds: a table of real runs, workload by seeded bug, or by system where there are no such bugs.

Theory of operation
    For each pair of a workload and a bug, runs with the seeds 0, 1, ... until the workload's own checks say that a
    history is invalid. What else a run may find (a broken invariant of the protocol, a node that died) does not
    count: the table is to say what a user sees who has only the history. The row of no bug is the control: every
    seed must be valid.

    Of other systems than the reference each column is one, such as a database and its variants that promise less. A
    workload that a system does not serve is left out there.

Rules of this module
    1. A cell is what was measured: the first seed that found the bug, or how many found nothing; never an estimate.
    2. Each run is told of when it is over: one on real nodes takes as long as its time limit, a cell several of these.
    3. Runs end with whoever asked for them.
    4. Real nodes that did not get ready, as on a machine that is busy for a moment, are tried once more: a table takes
       too long to be lost for that. The second time it is an error.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Generator, Iterable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from pathlib import Path

import msgspec

from splitbrain.checkers.judge.catalogue import CheckerCall
from splitbrain.harness import plan as plans
from splitbrain.harness import systems, workloads
from splitbrain.harness.campaign import pool
from splitbrain.harness.campaign.loop import Campaign
from splitbrain.harness.config import Config, changed_settings
from splitbrain.harness.config.own_code import short
from splitbrain.harness.errors import Interrupted, SetupError
from splitbrain.harness.run.execute import execute
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.subjects.base import Result, Task
from splitbrain.harness.subjects.cluster import summarize
from splitbrain.harness.subjects.fitting import fitted
from splitbrain.harness.systems.contract import OPERATIONS

Say = Callable[[str], object]

NONE = "none"
CELLS_EACH = 8  # that a worker process measures before a fresh one takes its place
#: Bugs of the reference system, one or two of each kind; of those that clients can see.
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
    """What became of one pair.

    Attributes:
        found_by: the seed whose history was found invalid; None for none of them.
        seeds: how many were tried.
        of_system: the column is a system, and not a bug.
        not_valid: of these, how many were neither valid nor found invalid by the workload.
    """

    workload: str
    bug: str
    found_by: int | None
    seeds: int
    not_valid: int = 0
    of_system: bool = False

    @property
    def text(self) -> str:
        """As it stands in the table."""
        if not self.seeds:
            return "-"
        if self.bug == NONE or (self.of_system and self.found_by is None):
            bad = self.not_valid + (self.found_by is not None)
            return f"{self.seeds - bad}/{self.seeds} valid"
        return "·" if self.found_by is None else f"**{self.found_by}**"


def measure(
    base: Config,
    workload: str,
    bug: str,
    seeds: int,
    say: Say = lambda _: None,
    *,
    by_system: bool | None = None,
) -> Cell:
    """Run one pair until the bug is found; `say` is told of each run.

    With `by_system` the bug is the name of a system; without it, it is where `base` has another one than the reference.

    Raises:
        Interrupted: somebody wants it to end.
    """
    of_system = not systems.by_name(base.system).bugs if by_system is None else by_system
    if of_system:
        config = msgspec.structs.replace(base, workload=workload, system=bug)
        if not is_served(config):
            return Cell(workload, bug, None, 0, of_system=True)
        config = fitted(config, changed_settings(config), say)
    else:
        config = msgspec.structs.replace(base, workload=workload, bug=None if bug == NONE else bug)
    own = {"linearizable", *(short(call.name) for call in _calls(config))}
    campaign = Campaign(Task(config, 0))
    for result in campaign.run(range(seeds), work=lambda task: _run(task, say)):
        say(
            f"  {Path(workload).name} {Path(bug).name} seed {result.seed}: {result.answered} of {result.ops} "
            f"operations ok, {result.wall_seconds:.0f} s"
        )
        if own.intersection(result.broken):
            not_valid = result.seed - campaign.tally.by_verdict["valid"]
            return Cell(workload, bug, result.seed, result.seed + 1, not_valid, of_system)
    return Cell(workload, bug, None, seeds, seeds - campaign.tally.by_verdict["valid"], of_system)


def is_served(config: Config) -> bool:
    """Whether the system does what the workload asks, which may be one of a user's own."""
    system, contract = systems.by_name(config.system), workloads.contract_of(config.workload)
    if contract in OPERATIONS or system.adapter is None:
        return contract in system.contracts
    plan = plans.draw(config, 0)
    return not system.why_not(contract, {op.f: None for op in (*plan.ops, *plan.final)})


def _run(task: Task, say: Say) -> Result:
    config, seed = task.config, task.seed
    for is_last in (False, True):
        try:
            with tempfile.TemporaryDirectory() as directory:
                execution = execute(plans.draw(config, seed), Path(directory), QuietProgress())
        except SetupError as error:
            if is_last:
                raise
            say(f"  {config.workload} {config.bug or NONE} seed {seed}: {error}; trying again")
            continue
        if execution.results.interrupted:
            raise Interrupted("interrupted")
        return msgspec.structs.replace(summarize(execution), wall_seconds=execution.results.wall_seconds)
    raise AssertionError("the last attempt returns or raises")


def _calls(config: Config) -> Iterable[CheckerCall]:
    return workloads.by_name(config.workload).checkers(workloads.settings_of(config))


def table(
    base: Config,
    names: Sequence[str],
    bugs: Sequence[str],
    seeds: int,
    jobs: int,
    say: Say = lambda _: None,
    *,
    by_system: bool | None = None,
) -> str:
    """The table in Markdown, with a sentence on how it was made; `say` is called here and in the workers.

    With `by_system`, `bugs` are the systems that are to be measured; without it, they are where `base` has another
    system than the reference.
    """
    by_system = not systems.by_name(base.system).bugs if by_system is None else by_system
    columns = tuple(bugs) if by_system else (NONE, *bugs)
    pairs = [(name, bug) for name in names for bug in columns]
    cells: dict[tuple[str, str], Cell] = {}
    for start in range(0, len(pairs), CELLS_EACH * jobs):
        for cell in _cells(
            base, pairs[start : start + CELLS_EACH * jobs], seeds, jobs, say, by_system=by_system
        ):
            cells[cell.workload, cell.bug] = cell
            say(f"{Path(cell.workload).name} {Path(cell.bug).name}: {cell.text}")
    how = (
        f"Measured on `{base.cluster}` with {base.nodes} nodes, {base.concurrency} clients, {base.rate_hz:g} "
        f"operations per second for {base.time_limit_s:g} s, faults {', '.join(base.faults) or 'none'}, seeds 0 to "
        f"{seeds - 1}. Bold numbers are the first seed that the workload's own checkers found invalid; · means none."
    )
    heads = " | ".join(f"`{Path(bug).name}`" if bug != NONE else "no bug" for bug in columns)
    lines = [how, "", f"| workload | {heads} |", "|---" * (len(columns) + 1) + "|"]
    for name in names:
        row = " | ".join(cells[name, bug].text for bug in columns)
        lines.append(f"| `{Path(name).name}` | {row} |")
    return "\n".join(lines) + "\n"


def _cells(
    base: Config, pairs: Sequence[tuple[str, str]], seeds: int, jobs: int, say: Say, *, by_system: bool
) -> Generator[Cell, None, None]:
    """As they come, from fresh processes: long ones get large. None waits for a worker, where none could recall it."""
    executor = pool.local(jobs)()
    waiting = list(pairs)
    under_way: set[Future[Cell]] = set()
    try:
        while waiting or under_way:
            while waiting and len(under_way) < jobs:
                under_way.add(
                    executor.submit(measure, base, *waiting.pop(0), seeds, say, by_system=by_system)
                )
            done, under_way = wait(under_way, return_when=FIRST_COMPLETED)
            yield from (future.result() for future in done)
    finally:
        executor.shutdown()
