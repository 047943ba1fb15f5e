"""Turns a search with `checkers.linear.process_order` into a verdict and a shrunk counterexample.

That search looks for one order of all keys' operations that the model allows and that keeps each process's operations
in sequence. If there is none, the counterexample starts as all operations of the conflicting keys. It is shrunk by
*weakening* operations (`weaken_selected`): a read is removed, and any other operation becomes optional, with a ``ret``
of None. If the weakened history still has no order, those operations were not needed to show the violation.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace

import msgspec

from splitbrain.checkers.budget import OVERTIME_S, Budget, OverBudget, guarded, now_s
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import KEY_CHARS, show
from splitbrain.checkers.linear.chunks import remove_chunks
from splitbrain.checkers.linear.explain import explain_with_reason
from splitbrain.checkers.linear.explain.weakening import weaken_selected
from splitbrain.checkers.linear.problem import Exhausted, Meter
from splitbrain.checkers.linear.process_order import OrderSearch
from splitbrain.checkers.models import Model, effect_of
from splitbrain.checkers.models.descriptions import described
from splitbrain.checkers.models.effects import Effect
from splitbrain.checkers.models.validation import check_purity, remarks_of
from splitbrain.checkers.verdict import Verdict

ALGORITHM = "process-order"
#: The search steps for shrinking a counterexample: in total, and for one candidate beyond its number of operations.
_SHRINK_STEPS, _CANDIDATE_STEPS = 300_000, 3_000
#: For each limit of a search, the command-line option that raises it.
_OPTIONS = {"configurations": "--configurations", "bytes": "--mib", "seconds": "--seconds"}

#: The operations of each key.
Groups = Mapping[Hashable, Sequence[Operation]]


class OrderCheck:
    """A check of whether the objects of a history have one legal order; the arguments are those of `OrderSearch`.

    Attributes:
        stuck: the operation that the last search did not get past, if it is known.
    """

    def __init__(self, groups: Groups, model: Model, *, real_time: bool, hints: Groups | None = None) -> None:
        self.stuck: Operation | None = None
        self._groups, self._model, self._real_time, self._hints = groups, model, real_time, hints
        self._conflicting_keys: list[Hashable] = []  # the keys that together have no order

    def decide(self, budget: Budget) -> Verdict:
        """Return the verdict, without a counterexample."""
        meter = Meter(budget.configurations, budget.bytes_max, now_s() + budget.seconds_left())
        search = OrderSearch(self._groups, self._model, meter, real_time=self._real_time, hints=self._hints)
        count, cause = sum(map(len, self._groups.values())), None
        try:
            with guarded(budget, 2 * count):  # each operation has two events
                search.run()
        except OverBudget as error:
            cause = str(error)
        except Exhausted as error:
            cause = (
                "the search for an order that keeps each client's operations in sequence reached its limit; "
                f"raise it with {_OPTIONS[str(error)]}, or "
                + ("record times with a finer clock" if self._real_time else "check a shorter history")
            )
        check_purity(self._model)
        self.stuck, self._conflicting_keys = search.stuck, search.conflict
        return Verdict(
            valid="unknown" if cause else "invalid" if search.conflict else "valid",
            code="over-budget",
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
        counterexample = self._reduce_to_one_process(
            {key: self._groups[key] for key in self._conflicting_keys}, deadline_s
        )
        counterexample = self._shrink(counterexample, deadline_s)
        # Show the operations that were not weakened. With several keys, prefix each operation's name with its key.
        shown = [
            msgspec.structs.replace(op, f=f"{show(key, KEY_CHARS)}: {op.f}")
            if len(counterexample) > 1
            else op
            for key, operations in counterexample.items()
            for op in (described(op, self._model) for op in operations if op.ret is not None)
        ]
        why = "no order explains these results and keeps each process's operations in sequence" + (
            ", even if different processes are concurrent at equal times" if self._real_time else ""
        )
        key = None if len(counterexample) > 1 else self._conflicting_keys[0]
        explanation = explain_with_reason(shown, self._model, key, verdict.operations, [why], summary=why)
        return replace(
            verdict, evidence=explanation.lines, figure=explanation.figure, proof=explanation.proof
        )

    def _shrink(self, counterexample: Groups, deadline_s: float) -> Groups:
        """Weaken ever smaller chunks of operations, reads and late ones first, while the rest has no order."""
        completed = [op for operations in counterexample.values() for op in operations if op.ret is not None]
        completed.sort(key=lambda op: (effect_of(self._model, op) is Effect.PURE, op.call), reverse=True)
        steps_left = _SHRINK_STEPS

        def try_weakening(chunk: set[int]) -> bool:
            nonlocal counterexample, steps_left
            candidate = {
                key: weaken_selected(operations, chunk, self._model)
                for key, operations in counterexample.items()
            }
            count = sum(map(len, candidate.values()))
            meter = Meter(_CANDIDATE_STEPS + 4 * count, Budget().bytes_max, deadline_s)
            if self._has_no_order(candidate, meter):
                counterexample = candidate
            steps_left -= count + meter.used
            return counterexample is candidate

        indexes = [op.invoke_index for op in completed]
        remove_chunks(indexes, try_weakening, lambda: steps_left <= 0 or now_s() > deadline_s)
        return counterexample

    def _reduce_to_one_process(self, counterexample: Groups, deadline_s: float) -> Groups:
        """Weaken all processes but one, if that one contradicts itself. Such a search is short."""
        all_operations = [op for operations in counterexample.values() for op in operations]
        processes = list(dict.fromkeys(op.process for op in all_operations))
        # Each attempt passes over all operations. Limit the attempts to about a quarter of the shrinking budget.
        attempts_max = _SHRINK_STEPS // len(all_operations) // 4
        for process in processes[:attempts_max]:
            others = {op.invoke_index for op in all_operations if op.process != process}
            candidate = {
                key: weaken_selected(operations, others, self._model)
                for key, operations in counterexample.items()
            }
            if self._has_no_order(candidate, Meter(_CANDIDATE_STEPS, Budget().bytes_max, deadline_s)):
                return candidate
        return counterexample

    def _has_no_order(self, groups: Groups, meter: Meter) -> bool:
        try:
            return OrderSearch(groups, self._model, meter, real_time=self._real_time).run() is None
        except Exhausted:
            return False
