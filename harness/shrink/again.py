"""The search for a smaller plan where runs do not repeat themselves: on real nodes, by running plans several times.

Theory of operation
    A run of real nodes goes another way each time, and takes as long as its plan. So there are some dozen tries, not
    thousands, and a plan that did not fail may have been unlucky. The search therefore goes in rounds. In each, every
    plan that would be smaller runs once, the boldest first: the few operations that the report names (`guesses`), those
    of the same keys, halves of what is left, faults, time. Where one of them fails, the run itself is the result, with
    its history: it need not happen once more. The next round gives each plan that did not fail another try.

Rules of this module
    1. Same kind of violation: the same model or checker. Which key it is may change.
    2. How often each plan was run, and in which try the result failed, is told.
    3. Operations and faults keep their distance in time: what mattered may be which came first, and how long before.
    4. After the violation some time is left: the next run may come to it later.
    5. The store has the result, and nothing of the other runs.
"""

from __future__ import annotations

import hashlib
import itertools
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers import Op, read_history
from splitbrain.harness import plan as plans
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import store
from splitbrain.harness.run.execute import Execution, execute
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.shrink import edits
from splitbrain.harness.shrink.attempt import Violation, violations_of
from splitbrain.harness.shrink.ddmin import ddmin
from splitbrain.harness.shrink.guesses import guesses, written

SLACK_MS = 1_000
SLACK = 1.25
START_WINDOWS_MS = (4_000, 8_000, 16_000, 32_000)
GAP_MS_MIN = 2_000  # shorter ones save too little
CONFIGURATIONS_MAX = 200_000


class SearchOver(Exception):
    """The budget is spent, or somebody ended the search."""


@dataclass(slots=True)
class Smallest:
    """The outcome.

    Attributes:
        plan: the smallest plan that failed.
        execution: the run in which it did, stored; None where nothing failed again.
        lines: its history, or that of the run that is to be made smaller.
        result: the results of that run.
        violation: where it went wrong.
        tried: in which of its tries the plan failed.
    """

    plan: Plan
    lines: Sequence[Op] = field(repr=False)
    result: dict[str, Any] = field(repr=False)
    violation: Violation
    execution: Execution | None = None
    tried: int = 0


@dataclass(slots=True)
class Search:
    """See the module.

    Args:
        directory: where the run that is the result is stored.
        until_s: when the budget is spent, on the monotonic clock.
        tries: how often a plan is run before it is given up.
        report: is told of each run: what was tried, its plan, its number, and whether it failed.

    Attributes:
        runs: how many runs there were.
        complete: nothing that was tried makes the plan smaller any more.
        interrupted: somebody ended the search.
    """

    directory: Path
    until_s: float
    tries: int
    report: Callable[[str, Plan, int, bool], None]
    runs: int = 0
    complete: bool = False
    interrupted: bool = False
    _best: Smallest = field(init=False)
    _round: int = 1
    _tried: Counter[bytes] = field(default_factory=Counter)

    def run(self, start: Smallest) -> Smallest:
        """Search from a run that went wrong."""
        self._best = start
        try:
            for number in range(1, self.tries + 1):
                self._round = number
                while self._make_smaller():
                    pass
            self.complete = self._best.execution is not None
        except (SearchOver, KeyboardInterrupt) as ended:
            self.interrupted = isinstance(ended, KeyboardInterrupt)
        return self._best

    def _make_smaller(self) -> bool:
        """One pass over all that may be left out; whether something was."""
        if self._guess() or self._cut_end():
            return True
        if self._best.execution is None:  # nothing smaller fails: does it fail at all?
            return self._fails("all of it", self._best.plan)
        passes = (self._keep_faults, self._keep_ops, self._cut_start, self._close_gaps, self._simplify)
        return sum(one() for one in passes) > 0  # each of them, whatever came of the one before

    # -- passes -----------------------------------------------------------------------------------------------------

    def _guess(self) -> bool:
        best = self._best
        found = guesses(best.plan, best.lines, best.result, best.violation)
        return any(self._fails(what, plan) for what, plan in found if _size(plan) < _size(best.plan))

    def _cut_end(self) -> bool:
        """Without what was to happen long after the violation; see rule 4."""
        plan = self._best.plan
        limit_ms = round(self._best.violation.time_ns / 1_000_000 * SLACK) + SLACK_MS
        if limit_ms >= plan.config.time_limit_s * 1000:
            return False
        ops = tuple(op for op in plan.ops if op.at_us < limit_ms * 1000)
        faults = tuple(
            msgspec.structs.replace(event, stop_ms=min(event.stop_ms, max(limit_ms, event.start_ms + 1)))
            for event in plan.faults
            if event.start_ms < limit_ms
        )
        shorter = edits.with_limit_ms(msgspec.structs.replace(plan, ops=ops, faults=faults), limit_ms)
        return self._fails("without the end", shorter)

    def _cut_start(self) -> bool:
        at_ms = self._best.violation.time_ns // 1_000_000
        cuts = (at_ms - window for window in START_WINDOWS_MS if at_ms - window > SLACK_MS)
        return any(
            self._fails("without the start", edits.cut_off_start(self._best.plan, cut)) for cut in cuts
        )

    def _keep_faults(self) -> bool:
        ids = [event.id for event in self._best.plan.faults]
        return self._reduce("fewer faults", ids, edits.keep_faults)

    def _keep_ops(self) -> bool:
        plan = self._best.plan

        def keep(_: Plan, kept: Sequence[int]) -> Plan:
            return msgspec.structs.replace(plan, ops=tuple(plan.ops[at] for at in kept))

        done = len(plan.ops) > 1 and self._reduce("fewer operations", range(len(plan.ops)), keep)
        final = self._best.plan.final

        def keep_final(plan: Plan, kept: Sequence[int]) -> Plan:
            return msgspec.structs.replace(plan, final=tuple(final[at] for at in kept))

        return self._reduce("fewer final operations", range(len(final)), keep_final) or done

    def _reduce(self, what: str, items: Sequence[Any], keep: Callable[[Plan, Sequence[Any]], Plan]) -> bool:
        def fails(some: Sequence[Any]) -> bool:
            plan = keep(self._best.plan, some)
            return bool(plan.ops or plan.final) and self._fails(what, plan)  # who asks nothing sees nothing

        kept = ddmin(items, fails)
        return len(kept) < len(items)

    def _close_gaps(self) -> bool:
        """Let what follows a long time without anything follow sooner: each run is shorter then."""
        times = edits.instants_ms(self._best.plan)
        gaps = sorted(((end - at, at) for at, end in itertools.pairwise(times)), reverse=True)
        return any(
            self._fails("a shorter wait", edits.shorten_gap(self._best.plan, at_ms, length_ms // 2))
            for length_ms, at_ms in gaps
            if length_ms >= GAP_MS_MIN
        )

    def _simplify(self) -> bool:
        """Writes in the place of compare-and-sets, and no clients that do nothing."""
        plan = edits.pack_workers(written(self._best.plan), keep_homes=True)
        return plan != self._best.plan and self._fails("simpler operations", plan)

    # -- trying -----------------------------------------------------------------------------------------------------

    def _fails(self, what: str, plan: Plan) -> bool:
        """Whether a run of the plan goes wrong as wanted, if it may be run once more; then it is the best one."""
        digest = hashlib.sha256(plans.encode(plan)).digest()
        if self._tried[digest] >= self._round:
            return False
        if time.monotonic() > self.until_s:
            raise SearchOver
        self._tried[digest] += 1
        self.runs += 1
        run_dir = store.create(self.directory, plan)
        try:
            execution = execute(plan, run_dir, QuietProgress())
            if execution.result["interrupted"]:
                raise KeyboardInterrupt  # noqa: TRY301 - the run took it for its own
            lines = read_history(run_dir / store.HISTORY).lines
            violation = next(self._found(execution, lines), None)
        except BaseException:
            store.discard(run_dir)
            raise
        self.report(what, plan, self.runs, violation is not None)
        if violation is None:
            store.discard(run_dir)
            return False
        if self._best.execution is not None:
            store.discard(self._best.execution.run_dir)
        self._best = Smallest(plan, lines, execution.result, violation, execution, self._tried[digest])
        return True

    def _found(self, execution: Execution, lines: Sequence[Op]) -> Iterator[Violation]:
        if execution.result["valid"] is False:
            found = violations_of(lines, execution.plan.config, configurations=CONFIGURATIONS_MAX)
            yield from (
                one
                for one in found
                if (one.what, one.anomaly) == (self._best.violation.what, self._best.violation.anomaly)
            )


def _size(plan: Plan) -> int:
    return len(plan.ops) + len(plan.final) + len(plan.faults)
