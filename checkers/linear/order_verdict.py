"""Turns a search with `checkers.linear.process_order` into a verdict and a shrunk counterexample.

A counterexample is shrunk by *weakening* operations (`give_up`), which discards their results.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace

import msgspec

from splitbrain.checkers.budget import OVERTIME_S, Budget, OverBudget, guarded, now_s
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import KEY_CHARS, show
from splitbrain.checkers.linear.explain import explain_told
from splitbrain.checkers.linear.explain.weakening import give_up
from splitbrain.checkers.linear.problem import Exhausted, Meter
from splitbrain.checkers.linear.process_order import OrderSearch
from splitbrain.checkers.models import Model, effect_of
from splitbrain.checkers.models.descriptions import described
from splitbrain.checkers.models.effects import Effect
from splitbrain.checkers.models.validation import look_back, remarks_of
from splitbrain.checkers.verdict import Verdict

ALGORITHM = "process-order"
#: The search steps for shrinking a counterexample: in total, and for one candidate beyond its number of operations.
_SHRINK_STEPS, _CANDIDATE_STEPS = 300_000, 3_000
_OPTIONS = {"configurations": "--configurations", "bytes": "--mib", "seconds": "--seconds"}

Groups = Mapping[Hashable, Sequence[Operation]]


class OrderCheck:
    """A check of whether the objects of a history have one legal order; the arguments are those of `OrderSearch`.

    Attributes:
        stuck: the operation that the last search did not get past, if it is known.
    """

    def __init__(self, groups: Groups, model: Model, *, real_time: bool, hints: Groups | None = None) -> None:
        self.stuck: Operation | None = None
        self._groups, self._model, self._real_time, self._hints = groups, model, real_time, hints
        self._conflict: list[Hashable] = []

    def decide(self, budget: Budget) -> Verdict:
        """Return the verdict, without a counterexample."""
        meter = Meter(budget.configurations, budget.bytes_max, now_s() + budget.seconds_left())
        search = OrderSearch(self._groups, self._model, meter, real_time=self._real_time, hints=self._hints)
        count, cause = sum(map(len, self._groups.values())), None
        try:
            with guarded(budget, 2 * count):
                search.run()
        except OverBudget as error:
            cause = str(error)
        except Exhausted as error:
            cause = (
                "the search for an order that keeps each client's operations in sequence reached its limit; "
                f"raise it with {_OPTIONS[str(error)]}, or "
                + ("record times with a finer clock" if self._real_time else "check a shorter history")
            )
        look_back(self._model)
        self.stuck, self._conflict = search.stuck, search.conflict
        return Verdict(
            valid="unknown" if cause else "invalid" if search.conflict else "valid",
            model=self._model.name,
            algorithm=ALGORITHM,
            operations=count,
            keys=len(self._groups),
            configurations=meter.used,
            cause=cause,
            failing_keys=tuple(show(key, KEY_CHARS) for key in search.conflict),
            notes=remarks_of(self._model),
        )

    def explained(self, verdict: Verdict, budget: Budget) -> Verdict:
        """Add the counterexample to an invalid verdict of `decide`."""
        deadline_s = now_s() + max(0.0, budget.seconds_left()) + OVERTIME_S
        core = self._one_process({key: self._groups[key] for key in self._conflict}, deadline_s)
        core = self._shrunk(core, deadline_s)
        shown = [
            msgspec.structs.replace(op, f=f"{show(key, KEY_CHARS)}: {op.f}") if len(core) > 1 else op
            for key, operations in core.items()
            for op in (described(op, self._model) for op in operations if op.ret is not None)
        ]
        why = "no order explains these results and keeps each process's operations in sequence" + (
            ", even if different processes are concurrent at equal times" if self._real_time else ""
        )
        key = None if len(core) > 1 else self._conflict[0]
        explanation = explain_told(shown, self._model, key, verdict.operations, [why], summary=why)
        return replace(verdict, evidence=explanation.lines, figure=explanation.figure)

    def _shrunk(self, core: Groups, deadline_s: float) -> Groups:
        """Weaken ever smaller chunks of operations, reads and late ones first, while the rest has no order."""
        completed = [op for operations in core.values() for op in operations if op.ret is not None]
        completed.sort(key=lambda op: (effect_of(self._model, op) is Effect.PURE, op.call))
        size, steps_left = len(completed), _SHRINK_STEPS
        while size > 1:
            size = (size + 1) // 2
            for start in reversed(range(0, len(completed), size)):
                if steps_left <= 0 or now_s() > deadline_s:
                    return core
                chunk = {op.invoke_index for op in completed[start : start + size]}
                candidate = {key: give_up(operations, chunk, self._model) for key, operations in core.items()}
                count = sum(map(len, candidate.values()))
                meter = Meter(_CANDIDATE_STEPS + 4 * count, Budget().bytes_max, deadline_s)
                if self._has_no_order(candidate, meter):
                    core = candidate
                    del completed[start : start + size]
                steps_left -= count + meter.used
        return core

    def _one_process(self, core: Groups, deadline_s: float) -> Groups:
        """Weaken all processes but one, if that one contradicts itself. Such a search is short."""
        all_operations = [op for operations in core.values() for op in operations]
        for process in list(dict.fromkeys(op.process for op in all_operations))[
            : _SHRINK_STEPS // len(all_operations) // 4
        ]:
            others = {op.invoke_index for op in all_operations if op.process != process}
            candidate = {key: give_up(operations, others, self._model) for key, operations in core.items()}
            if self._has_no_order(candidate, Meter(_CANDIDATE_STEPS, Budget().bytes_max, deadline_s)):
                return candidate
        return core

    def _has_no_order(self, groups: Groups, meter: Meter) -> bool:
        try:
            return OrderSearch(groups, self._model, meter, real_time=self._real_time).run() is None
        except Exhausted:
            return False
