"""Linearizability: the check as a whole, from a history to a verdict.

Rules of this module
    1. Objects that are independent by the model (keys) are checked apart: a history is linearizable iff
       each of its objects is (Herlihy and Wing 1990, locality). Ties are the exception (`checkers.linear.tied`).
    2. Every yes of a search and of the zones is verified (`checkers.linear.witness`), every no is explained
       (`checkers.linear.explain`), and what runs out of its budget is ``unknown`` and says how far it got. Of
       transactions both may rest on their dependencies instead (`checkers.linear.transactions`).
    3. A fault in a checker or in a user's model is ``unknown`` with the error, never a pass. A history
       that cannot be paired, or has operations that the model does not know, is a `HistoryError`.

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

#: Configurations of transactions that are searched before their dependencies are looked at.
_TRANSACTIONS_FIRST = 5_000

#: Built-in models that have columns.
_KNOWN = frozenset({Register, StringKv, Counter})

__all__ = ["ALGORITHMS", "Budget", "check_linearizable"]

#: What ``algorithm`` may be, beside ``auto``: which of them may decide.
ALGORITHMS = ("auto", "zones", "containers", "revisions", "search", "wgl-dfs", "jit-bfs", "graph")
#: Up to this share of the keys, cutting them out is faster than checking all keys again.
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
    """Whether the history could have come from one correct object that does one thing at a time.

    Args:
        history: a history, or its lines.
        model: what a correct object does; a name stands for that model with the history's initial value.
        budget: what the check may use.
        algorithm: one of `ALGORITHMS`; what it alone cannot decide is ``unknown``.
        explain: whether an invalid history gets its counterexample, which may take longer than the check.
        confirm: what the graph checker decides a second time (`checkers.linear.confirmation`).

    Returns:
        A verdict that names the model and the algorithm; invalid ones hold a counterexample.

    Raises:
        HistoryError: where the lines do not pair, or hold operations that the model does not know.
        ValueError: for an unknown name of a model or an algorithm.
        TypeError: for what is no history, or no model.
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
    nothing = why_empty(history)
    if nothing is not None:
        return Verdict(
            valid="unknown", model=model.name, algorithm="none", cause=nothing, notes=history.notes
        )
    try:
        verdict = _decide(history, model, budget, algorithm, explain=explain)
        is_wanted = verdict.valid == "invalid" or (
            confirm == "all" and verdict.keys > len(verdict.unknown_keys)
        )
        # The graph checker takes one key at a time, so it cannot see a cycle through several.
        spans_keys = verdict.algorithm == "process-order" and len(verdict.failing_keys) > 1
        if confirm == "none" or algorithm == "graph" or not is_wanted or spans_keys:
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
        return _crashed(history, model, error)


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
    return model if type(model) in _KNOWN else validate_model(model)


def _decide(history: History, model: Model, budget: Budget, algorithm: str, *, explain: bool) -> Verdict:
    by_intervals = partial(_by_intervals, model=model, budget=budget, algorithm=algorithm, explain=explain)
    with collector_paused(), returning(model, budget.seconds):
        if not has_ties(history):
            return by_intervals(history)
        # Lines may be in any order within one time, so this attempt must leave enough for the others.
        share = replace(budget, seconds=budget.seconds - max(0.0, budget.seconds_left()) / 2)
        strict = by_intervals(in_line_order(history), budget=share, explain=False)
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
    """Check only the few keys that fail in the order of the lines; None unless they fail without that order too."""
    if strict.unknown_keys or len(strict.failing_keys) > _SUSPECTS_SHARE * strict.keys:
        return None
    part = part_with_keys(history, strict.failing_keys)
    if part is history or (verdict := by_intervals(part)).valid != "invalid":
        return None
    return replace(verdict, operations=strict.operations, keys=strict.keys)


def _by_intervals(
    history: History, model: Model, budget: Budget, algorithm: str, *, explain: bool
) -> Verdict:
    if algorithm == "auto" and type(model) is MultiRegister:
        found = _of_transactions(history, model, budget, explain=explain)
        if found is not None:
            return found
    return Check(history, model, budget, algorithm, explain=explain).run()


def _of_transactions(
    history: History, model: MultiRegister, budget: Budget, *, explain: bool
) -> Verdict | None:
    """What a short search finds, or else the dependencies of the transactions, or None."""
    short = replace(budget, configurations=min(budget.configurations, _TRANSACTIONS_FIRST))
    with collector_paused():
        found = Check(history, model, short, explain=explain).run()
        if found.valid != "unknown":
            return found
        try:
            with guarded(budget, len(history)):
                graph = transactions.decide(history, model)
        except OverBudget as error:
            return replace(found, cause=str(error))
    if graph is None:
        return None
    return replace(
        found,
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
    kept = list(lines) if isinstance(lines, Iterable) else [lines]
    if isinstance(lines, str | bytes) or not all(isinstance(op, Op) for op in kept):
        raise TypeError(
            f"{repr(lines)[:60]} is not a history: give its lines (`checkers.Op`), or read_history(path)"
        )
    return History.of(kept)


def _crashed(history: History, model: Model, error: Exception) -> Verdict:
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
