"""The evidence that a key is not linearizable: one class for each algorithm, which also explains it.

Many checks need no explanation, and its imports take longer than the check of a small file. So they are made on use.
"""

# ruff: noqa: PLC0415 - see above

from __future__ import annotations

from array import array
from collections.abc import Hashable
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple, Protocol

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.compiled.arrays import Column
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import KEY_CHARS, show
from splitbrain.checkers.linear.intervals import Stale
from splitbrain.checkers.linear.problem import Meter, compile_problem
from splitbrain.checkers.linear.registers import OrderError
from splitbrain.checkers.linear.search import Outcome
from splitbrain.checkers.models import Model

if TYPE_CHECKING:
    from splitbrain.checkers.linear import column_shortcuts, containers, revisions
    from splitbrain.checkers.linear.check import Check
    from splitbrain.checkers.linear.explain import Explanation


class Refutation(Protocol):
    """Why one key is not linearizable."""

    def explain(self, check: Check, key: Hashable) -> Explanation:
        """Build the counterexample, from the operations and the model of the check."""


class BySearch(NamedTuple):
    """A search has failed. The quick search keeps no states, so its key is searched again."""

    outcome: Outcome

    def explain(self, check: Check, key: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import Explanation, explain

        operations, outcome = check.operations(key), self.outcome
        deadline_s = now_s() + check.budget.seconds
        for configurations, run_search in (
            check.first_search(key),
            (2 * check.budget.configurations, check.compiled),
        ):
            # `recent` holds the states just before the violation. Without them, search (again) to obtain them.
            if not outcome.recent:
                meter = Meter(configurations, check.budget.bytes_max, deadline_s)
                outcome = run_search(compile_problem(operations, check.model), meter)
            if outcome.valid:
                raise OrderError(f"two searches disagree on key {show(key, KEY_CHARS)}")
        if outcome.valid is None:
            return Explanation(
                (
                    "the operations have no linearization, but the budget ran out before a counterexample was built",
                )
            )
        return explain(operations, check.model, key, outcome)


class ByExcerpt(NamedTuple):
    """A part of a long key of strings is not linearizable by itself."""

    excerpt: list[Operation]

    def explain(self, check: Check, key: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import explain_part

        assert check.columns is not None, "found in columns"
        return explain_part(self.excerpt, check.model, key, check.columns.size(key))


class ByLenientModel(NamedTuple):
    """A search has failed even with a model that allows more."""

    model: Model
    outcome: Outcome

    def explain(self, check: Check, key: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import explain

        # Drop `core`, the input of the confirmation: it holds states of the lenient model.
        return replace(explain(check.operations(key), self.model, key, self.outcome), core=None)


class OfElement(NamedTuple):
    """The operations on one element of a set are not linearizable."""

    operations: list[Operation]

    def explain(self, check: Check, key: Hashable) -> Explanation:
        return check.explain_alone(key, self.operations)


class ByGraph(NamedTuple):
    """The graph checker could not pass a completion. Without a minimal counterexample, that prefix is shown."""

    blocked: Operation

    def explain(self, check: Check, key: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import explain, explain_with_reason
        from splitbrain.checkers.linear.explain.impossibility import failed_search

        operations, blocked = check.operations(key), self.blocked
        outcome = failed_search(operations, check.model)
        if outcome is not None:
            return explain(operations, check.model, key, outcome)
        why = (
            f"no order of the operations up to index {blocked.complete_index} explains the result of "
            f"operation [{blocked.invoke_index}]"
        )
        prefix = [operation for operation in operations if operation.call <= (blocked.ret or 0)]
        explanation = explain_with_reason(prefix, check.model, key, len(operations), [why], summary=why)
        return replace(explanation, failing_index=blocked.invoke_index)


class ByZones(NamedTuple):
    """The zones of two values clash. For a long key, only the operations on those values are decoded."""

    values: Column
    is_long: bool

    def explain(self, check: Check, key: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import explain_clash, explain_part

        columns = check.columns
        assert columns is not None, "found in columns"
        if not self.is_long:
            return explain_clash(check.operations(key), check.model, key)
        operations = check.operations_at(columns.operations_on(self.values))
        return explain_part(operations, check.model, key, columns.size(key))


class ByIntervals(NamedTuple):
    """A read is impossible by itself. A short history is searched, for more detail."""

    stale: Stale
    is_short: bool

    def explain(self, check: Check, key: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import explain, explain_with_reason
        from splitbrain.checkers.linear.explain.impossibility import failed_search
        from splitbrain.checkers.linear.explain.text import (
            seen_value,
            stale_arrows,
            stale_lines,
            stale_summary,
        )

        stale, columns = self.stale, check.columns
        assert columns is not None, "found in columns"
        if self.is_short:
            operations = check.operations(key)
            outcome = failed_search(operations, check.model)
            if outcome is not None:
                return explain(operations, check.model, key, outcome)
        # The fields of `stale` are rows of the columns, or -1 where there is no such operation.
        rows = sorted({row for row in stale if row >= 0})
        part, count = check.operations_at(array("q", rows)), columns.size(key)
        stale_read, writer, intervening = (part[rows.index(row)] if row >= 0 else None for row in stale)
        assert stale_read is not None, "it is what was found"
        if writer is None and seen_value(stale_read) != check.model.initial():
            part, intervening = [stale_read], None  # the value was never written
        why = stale_lines(stale_read, writer, intervening)
        summary, arrows = (
            stale_summary(stale_read, intervening),
            stale_arrows(stale_read, writer, intervening),
        )
        part = _proof(check, part, key)
        explanation = explain_with_reason(part, check.model, key, count, why, summary=summary, arrows=arrows)
        return replace(explanation, failing_index=stale_read.invoke_index)


class ByUnwritten(NamedTuple):
    """A collection returned an element that was never added to it."""

    found: containers.Unwritten

    def explain(self, check: Check, key: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import explain_with_reason
        from splitbrain.checkers.linear.explain.text import VALUE_CHARS, unwritten_summary

        reader, element = self.found
        summary = unwritten_summary(reader, element)
        why = (
            f"operation [{reader.invoke_index}] cannot have seen {show(element, VALUE_CHARS)}: it is not in the "
            "initial value, and no operation can have added it"
        )
        count = len(check.operations(key))
        explanation = explain_with_reason([reader], check.model, key, count, [why], summary=summary)
        return replace(
            explanation, failing_index=reader.invoke_index, core=([check.model.initial()], [reader])
        )


class ByContainers(NamedTuple):
    """The values of a queue, stack, set or list contradict each other."""

    found: containers.Found

    def explain(self, check: Check, key: Hashable) -> Explanation:
        from splitbrain.checkers.linear import containers
        from splitbrain.checkers.linear.explain import explain_part, explain_with_reason
        from splitbrain.checkers.linear.explain.impossibility import failed_search

        operations = check.operations(key)
        # A *take* is a dequeue or pop. `lacks_takes`: more values vanished than indeterminate takes can have removed.
        if self.found.lacks_takes:
            part, summary = containers.shortage(operations, check.model, self.found)
            return explain_with_reason(part, check.model, key, len(operations), [summary], summary=summary)
        part, values = containers.smallest(operations, check.model, self.found)
        # Indeterminate takes belong to the proof, but with many of them the search may not finish.
        with_takes = containers.with_open_takes(operations, part)
        if len(with_takes) > len(part) and failed_search(with_takes, check.model) is not None:
            part = with_takes
        # Only sets and lists have reads. `smallest` has cut their results down to `values`, and the text must say so.
        shown_values = values if any(operation.f == "read" for operation in part) else ()
        return explain_part(part, check.model, key, len(operations), values=shown_values, recorded=operations)


class ByCounts(NamedTuple):
    """A counter has lost an update, or gone backwards."""

    miscount: column_shortcuts.Miscount

    def explain(self, check: Check, key: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import explain_with_reason

        assert check.columns is not None, "found in columns"
        *rows, reason = self.miscount
        part = check.operations_at(array("q", sorted(rows)))
        earlier, later = sorted(part, key=lambda operation: operation.ret or 0)
        why = reason.format(earlier=earlier.invoke_index, later=later.invoke_index, result=show(later.result))
        part = _proof(check, part, key)
        explanation = explain_with_reason(part, check.model, key, check.columns.size(key), [why], summary=why)
        return replace(explanation, failing_index=later.invoke_index)


class ByRevisions(NamedTuple):
    """The revisions of some responses contradict each other."""

    found: revisions.Found

    def explain(self, check: Check, key: Hashable) -> Explanation:
        from splitbrain.checkers.linear.explain import explain_with_reason

        result = self.found
        indexes = {operation.invoke_index for operation in result.clash}
        part = _proof(check, [op for op in check.operations(key) if op.invoke_index in indexes], key)
        explanation = explain_with_reason(
            part, check.model, key, len(check.operations(key)), [result.why], summary=result.why
        )
        last = max(result.clash, key=lambda operation: operation.ret or 0)
        return replace(explanation, failing_index=last.invoke_index)


def _proof(check: Check, part: list[Operation], key: Hashable) -> list[Operation]:
    """Return the operations that a shortcut blames, with any others that they need to be invalid alone."""
    from splitbrain.checkers.linear.explain.impossibility import failed_search
    from splitbrain.checkers.linear.explain.proofs import completed_proof

    return (
        part
        if failed_search(part, check.model)
        else completed_proof(part, check.operations(key), check.model)
    )
