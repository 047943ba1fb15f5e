"""The entry point of the linearizability check: from a history and a model to a verdict.

Invariants
    1. Objects that the model treats as independent (keys) are checked separately: a history is linearizable iff each
       of its objects is (Herlihy and Wing 1990, locality). The exception is a history with *ties*, where consecutive
       operations of one client share a timestamp (`checkers.linear.tied`).
    2. Every linearization from a search or the zones algorithm is verified (`checkers.linear.witness`), and every
       violation is explained (`checkers.linear.explain`). For transactions, either verdict may rest on the dependency
       graph instead (`checkers.linear.transactions`).
    3. A bug in a checker or in a user's model gives ``unknown`` with the error, never a pass. A history whose events
       cannot be paired, or that has operations unknown to the model, raises `HistoryError`.
    4. A check that exhausts its budget gives ``unknown``, and reports how far it got.

>>> from splitbrain.checkers.history import Op
>>> history = History.of([
...     Op(0, 10, 0, "invoke", "write", value=1), Op(1, 20, 0, "ok", "write", value=1),
...     Op(2, 30, 1, "invoke", "read"), Op(3, 40, 1, "ok", "read", value=2),
... ])
>>> check_linearizable(history, model_by_name("register", initial=0)).valid
'invalid'
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from typing import Any

from splitbrain.checkers.budget import OUT_OF_MEMORY, Budget, OverBudget, guarded
from splitbrain.checkers.etcd import schema as etcd
from splitbrain.checkers.history import History, HistoryError, Op, collector_paused, why_empty
from splitbrain.checkers.history.events import part_with_keys
from splitbrain.checkers.history.synonyms import with_invoked_writes
from splitbrain.checkers.history.ties import has_ties, in_line_order
from splitbrain.checkers.linear import transactions
from splitbrain.checkers.linear.check import Check
from splitbrain.checkers.linear.columns import as_register
from splitbrain.checkers.models import Model, MultiRegister, Register, StringKv, by_key, model_by_name
from splitbrain.checkers.models.objects import Counter
from splitbrain.checkers.models.validation import (
    ModelError,
    NewTraitError,
    as_recorded,
    returning,
    validate_model,
)
from splitbrain.checkers.verdict import ConfirmationScope, Verdict

#: For transactions, the configurations to search before falling back on the dependency graph.
_TRANSACTION_SEARCH_STEPS = 5_000

#: Built-in models that have a columnar form (`checkers.linear.columns`). They skip `validate_model`.
_COLUMNAR_MODELS = frozenset({Register, StringKv, Counter})

__all__ = ["ALGORITHMS", "Budget", "check_linearizable"]

#: The values of the parameter ``algorithm``. ``auto`` uses all, and each other value restricts the check to one.
ALGORITHMS = ("auto", "zones", "containers", "revisions", "search", "wgl-dfs", "jit-bfs", "graph")
#: If at most this fraction of the keys fails, extracting them is faster than checking all keys again.
_SUSPECTS_SHARE = 0.05


def check_linearizable(
    history: History | Iterable[Op],
    model: Model | str,
    *,
    budget: Budget | None = None,
    algorithm: str = "auto",
    explain: bool = True,
    confirm: ConfirmationScope = "none",
) -> Verdict:
    """Decide whether a single correct object, executing one operation at a time, could have produced the history.

    Args:
        history: a history, or its events.
        model: the sequential specification, or the name of a built-in one, which gets the history's initial value.
        budget: the limits on time, memory and search steps.
        algorithm: one of `ALGORITHMS`; a history that it cannot decide alone is ``unknown``.
        explain: whether to build a counterexample for an invalid history, which may take longer than the check.
        confirm: which results the graph checker decides a second time (`checkers.linear.confirmation`).

    Returns:
        A verdict that names the model and the algorithm; an invalid one holds a counterexample.

    Raises:
        HistoryError: the events cannot be paired, or the model does not know one of the operations.
        ValueError: the name of the model or the algorithm is unknown.
        TypeError: `history` or `model` has the wrong type.
    """
    if algorithm not in ALGORITHMS:
        raise ValueError(f"unknown algorithm {algorithm!r}: use one of {', '.join(ALGORITHMS)}")
    if not isinstance(history, History):
        history = _history_of(history)
    model = _model_of(model, history)
    history = with_invoked_writes(history) if type(model) is MultiRegister else as_recorded(history, model)
    history, model = as_register(history, model)
    budget = (budget or Budget()).started()
    if etcd.stands_for_checker(model.name, history):
        return _check_etcd_report(history, budget)
    empty_reason = why_empty(history)
    if empty_reason is not None:
        return Verdict(
            valid="unknown", model=model.name, algorithm="none", cause=empty_reason, notes=history.notes
        )
    try:
        verdict = _decide(history, model, budget, algorithm, explain=explain)
        needs_confirmation = verdict.valid == "invalid" or (
            confirm == "all" and verdict.keys > len(verdict.unknown_keys)
        )
        # The graph checker takes one key at a time, so it cannot see a cycle through several.
        spans_keys = verdict.algorithm == "process-order" and len(verdict.failing_keys) > 1
        if confirm == "none" or algorithm == "graph" or not needs_confirmation or spans_keys:
            return replace(verdict, core=None)  # a user's states may not survive pickling
        from splitbrain.checkers.linear.confirmation import confirmed  # noqa: PLC0415 - imports networkx

        with collector_paused(), returning(model, budget.seconds):
            return replace(confirmed(verdict, history, model, confirm, budget), core=None)
    except HistoryError:
        raise
    except NewTraitError:  # at most once for each trait: the model remembers it
        return check_linearizable(
            history, model, budget=budget, algorithm=algorithm, explain=explain, confirm=confirm
        )
    except Exception as error:  # noqa: BLE001  (rule 3: a crash is never a pass)
        return _crash_verdict(history, model, error)


def _check_etcd_report(history: History, budget: Budget) -> Verdict:
    from splitbrain.checkers.etcd.check import check_etcd  # noqa: PLC0415 - only for those

    try:
        with guarded(budget, len(history)):
            return check_etcd(history, seconds=budget.seconds_left())
    except OverBudget as error:
        return Verdict(valid="unknown", checker=etcd.CHECKER, cause=str(error))


def _model_of(model: Model | str, history: History) -> Model:
    if isinstance(model, str):
        return model_by_name(model, history.initial)
    return model if type(model) in _COLUMNAR_MODELS else validate_model(model)


def _decide(history: History, model: Model, budget: Budget, algorithm: str, *, explain: bool) -> Verdict:
    """Check the history by its intervals, and handle ties if it has any."""
    by_intervals = partial(_by_intervals, model=model, budget=budget, algorithm=algorithm, explain=explain)
    with collector_paused(), returning(model, budget.seconds):
        if not has_ties(history):
            return by_intervals(history)
        # First try the recorded order of tied events. It may be arbitrary, so keep half the time for other orders.
        half_budget = replace(budget, seconds=budget.seconds - max(0.0, budget.seconds_left()) / 2)
        strict = by_intervals(in_line_order(history), budget=half_budget, explain=False)
        if strict.valid == "valid":
            return strict
        verdict = _refute_suspects(history, strict, by_intervals) if by_key(model) else None
        if verdict is None:
            from splitbrain.checkers.linear import tied  # noqa: PLC0415 - few histories need it

            verdict = tied.decide(history, model, budget, by_intervals, explain=explain)
    if verdict.valid == "valid":
        return verdict
    unproved = dict.fromkeys((*verdict.unknown_keys, *strict.unknown_keys, *strict.failing_keys))
    return replace(verdict, unknown_keys=tuple(key for key in unproved if key not in verdict.failing_keys))


def _refute_suspects(
    history: History, strict: Verdict, by_intervals: Callable[[History], Verdict]
) -> Verdict | None:
    """Recheck the few keys that fail in the recorded order of ties; return None unless they also fail without it."""
    if strict.unknown_keys or len(strict.failing_keys) > _SUSPECTS_SHARE * strict.keys:
        return None
    part = part_with_keys(history, strict.failing_keys)
    if part is history or (verdict := by_intervals(part)).valid != "invalid":
        return None
    return replace(verdict, operations=strict.operations, keys=strict.keys)


def _by_intervals(
    history: History, model: Model, budget: Budget, algorithm: str, *, explain: bool
) -> Verdict:
    """Check the history using only the real-time order of its operations."""
    if algorithm == "auto" and type(model) is MultiRegister:
        verdict = _decide_transactions(history, model, budget, explain=explain)
        if verdict is not None:
            return verdict
    return Check(history, model, budget, algorithm, explain=explain).run()


def _decide_transactions(
    history: History, model: MultiRegister, budget: Budget, *, explain: bool
) -> Verdict | None:
    """Try a short search, then the dependency graph; return None if neither decides."""
    short_budget = replace(budget, configurations=min(budget.configurations, _TRANSACTION_SEARCH_STEPS))
    with collector_paused():
        searched = Check(history, model, short_budget, explain=explain).run()
        if searched.valid != "unknown":
            return searched
        try:
            with guarded(budget, len(history)):
                graph = transactions.decide(history, model)
        except OverBudget as error:
            return replace(searched, cause=str(error))
    if graph is None:
        return None
    return replace(
        searched,
        valid=graph.valid,
        algorithm=graph.algorithm,
        cause=None,
        unknown_keys=(),
        evidence=graph.evidence,
        anomaly_names=tuple(
            name for name in graph.anomalies if any(line.startswith(f"{name}: ") for line in graph.evidence)
        ),
        at=graph.at,
        figure=graph.figure,
    )


def _history_of(lines: Any) -> History:
    events = list(lines) if isinstance(lines, Iterable) else [lines]
    if isinstance(lines, str | bytes) or not all(isinstance(op, Op) for op in events):
        raise TypeError(
            f"{repr(lines)[:60]} is not a history: give its lines (`checkers.Op`), or read_history(path)"
        )
    return History.of(events)


def _crash_verdict(history: History, model: Model, error: Exception) -> Verdict:
    return Verdict(
        valid="unknown",
        model=model.name,
        algorithm="none",
        operations=0 if isinstance(error, MemoryError) else sum(op.type == "invoke" for op in history.lines),
        cause=error.args[0]  # `str` would drop the text that `reworded` attached
        if isinstance(error, ModelError)
        else OUT_OF_MEMORY
        if isinstance(error, MemoryError)
        else f"the check failed with {type(error).__name__}: {error}; a bug in the model or in splitbrain",
        notes=history.notes,
    )
