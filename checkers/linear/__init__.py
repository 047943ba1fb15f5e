"""The entry point of the linearizability check: from a history and a model to a verdict.

A *verdict* is ``valid``, ``invalid`` or ``unknown``. An operation's *interval* lasts from its invocation to its
completion. A *tie* occurs when a client invokes an operation at the very timestamp at which its previous one completed:
the two intervals then look concurrent, although the client ran the operations in order (`checkers.history.ties`).

Invariants
    1. Objects that the model treats as independent (keys) are checked separately: a history is linearizable iff each
       of its objects is (Herlihy and Wing 1990, locality). Locality does not hold for a history with ties, which may
       need a search of all keys together (`checkers.linear.tied`), nor for atomic scans (`atomic_scans`).
    2. Every linearization that an algorithm finds is verified (`checkers.linear.witness`), and every violation is
       explained (`checkers.linear.explain`). For transactions, the verdict may rest on the dependency graph instead
       (`checkers.linear.transactions`).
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
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, cast

from splitbrain.checkers.budget import OUT_OF_MEMORY, Budget, OverBudget, guarded, now_s
from splitbrain.checkers.etcd import schema as etcd
from splitbrain.checkers.history import History, HistoryError, Op, collector_paused, why_empty
from splitbrain.checkers.history.events import part_with_keys
from splitbrain.checkers.history.synonyms import with_invoked_writes
from splitbrain.checkers.history.ties import has_ties, in_line_order
from splitbrain.checkers.history.values import thaw
from splitbrain.checkers.linear import scans, transactions
from splitbrain.checkers.linear.check import USER_MODEL_PATIENCE_S, Check
from splitbrain.checkers.linear.columns import as_register
from splitbrain.checkers.linear.problem import Meter
from splitbrain.checkers.models import Model, MultiRegister, Register, StringKv, by_key, model_by_name
from splitbrain.checkers.models.objects import Counter
from splitbrain.checkers.models.revisions import KeyModel, RevisionKv
from splitbrain.checkers.models.validation import (
    ModelError,
    NewTraitError,
    UserModel,
    as_recorded,
    check_purity,
    interrupting_hung_calls,
    remarks_of,
    validate_model,
)
from splitbrain.checkers.verdict import ConfirmationScope, Verdict
from splitbrain.checkers.verdict.tracebacks import traceback_of

#: For transactions, the number of search steps to try before falling back on the dependency graph.
_TRANSACTION_SEARCH_STEPS = 5_000

#: Built-in models that have a columnar form (`checkers.linear.columns`). They skip `validate_model`.
_COLUMNAR_MODELS = frozenset({Register, StringKv, Counter})


#: The values of the parameter ``algorithm``. ``auto`` uses all, and each other value restricts the check to one.
ALGORITHMS = ("auto", "zones", "containers", "revisions", "search", "wgl-dfs", "jit-bfs", "graph")
#: In a history with ties, keys that fail are rechecked. If at most this fraction of the keys fails, extracting those
#: keys is faster than checking all keys again.
_RECHECKED_FRACTION_MAX = 0.05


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
        confirm: which keys an independent checker decides a second time: ``none``, those found invalid
            (``counterexample``), or ``all``. See `checkers.linear.confirmation`.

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
    # For transactions, fill in writes that only the invocation records. For a user's model, undo the translations that
    # the file reader made for the built-in models.
    history = with_invoked_writes(history) if type(model) is MultiRegister else as_recorded(history, model)
    history, model = as_register(history, model)  # a plain register is checked fastest, if one is equivalent
    budget = (budget or Budget()).started()
    # A report from etcd's own robustness tests has a checker of its own.
    if etcd.stands_for_checker(model.name, history):
        return _check_etcd_report(history, budget)
    if scans.has_scans(history, model):
        return _check_scans(history, model, budget, algorithm, confirm, explain=explain)
    empty_reason = why_empty(history)
    if empty_reason is not None:
        return Verdict(
            valid="unknown",
            code="nothing-to-check",
            model=model.name,
            algorithm="none",
            cause=empty_reason,
            notes=history.notes,
        )
    try:
        verdict = _decide(history, model, budget, algorithm, explain=explain)
        needs_confirmation = verdict.valid == "invalid" or (
            confirm == "all" and verdict.keys > len(verdict.unknown_keys)
        )
        # The confirmation takes one key at a time, so it cannot see a violation that involves several keys together.
        spans_keys = verdict.algorithm == "process-order" and len(verdict.failing_keys) > 1
        if confirm == "none" or algorithm == "graph" or not needs_confirmation or spans_keys:
            # `core` is input for the confirmation. It holds states of the model, which may not survive pickling.
            return replace(verdict, core=None)
        from splitbrain.checkers.linear.confirmation import confirmed  # noqa: PLC0415 - imports networkx

        with collector_paused(), interrupting_hung_calls(model, budget.seconds):
            return replace(confirmed(verdict, history, model, confirm, budget), core=None)
    except HistoryError:
        raise
    except NewTraitError:
        # A user's model turned out to read a field of `Operation` that the search had ignored, so start over. The model
        # remembers the field, so this happens at most once for each field.
        return check_linearizable(
            history, model, budget=budget, algorithm=algorithm, explain=explain, confirm=confirm
        )
    except Exception as error:  # noqa: BLE001  (invariant 3: a crash is never a pass)
        return _crash_verdict(history, model, error)


def _check_scans(
    history: History,
    model: Model,
    budget: Budget,
    algorithm: str,
    confirm: ConfirmationScope,
    *,
    explain: bool,
) -> Verdict:
    """Check each key by itself. Then check all together, if scans are atomic or the keys share their revisions."""
    check = partial(check_linearizable, model=scans.key_model(model), algorithm=algorithm, confirm=confirm)
    is_atomic = bool(scans.declared_atomicity(history, model))
    start = getattr(model, "start", None)
    if history.initial is None and start is not None and not isinstance(model, RevisionKv):
        history = history.with_lines(history.lines)
        history.initial = thaw(start)  # so a scan must list the keys that have yet to be written
    with collector_paused():
        reads = scans.ScanReads(history)
        if is_atomic:
            reads.expect_no_range_deletes()
        verdict = scans.check_by_key(
            reads, check, budget, explain=explain, is_atomic=is_atomic and bool(reads.scans)
        )
        if is_atomic and reads.scans and verdict.valid == "valid":
            from splitbrain.checkers.linear.atomic_scans import check_atomic_scans  # noqa: PLC0415 - few histories need it

            # For a whole store, this only serves to find a torn scan quickly, and with a short proof.
            of_key = (
                replace(cast("Register", model_by_name("kv")), name=model.name)
                if isinstance(model, RevisionKv)
                else cast("KeyModel", model)
            )
            try:
                verdict = check_atomic_scans(
                    verdict, reads, of_key, budget, algorithm=algorithm, explain=explain, confirm=confirm
                )
            except Exception as error:  # noqa: BLE001  (invariant 3)
                return _crash_verdict(history, model, error)
        if not isinstance(model, RevisionKv) or verdict.valid == "invalid" or verdict.has_disagreement:
            return verdict
        from splitbrain.checkers.linear.store_scans import StoreScans  # noqa: PLC0415 - few histories need it

        store = StoreScans(history, model, is_atomic=is_atomic)
        whole = store.in_recorded_terms(
            check(store.history, model=store.model, budget=budget, explain=explain)
        )
        notes = tuple(dict.fromkeys((*verdict.notes, *whole.notes)))
        return replace(whole, operations=verdict.operations, notes=notes)


def _check_etcd_report(history: History, budget: Budget) -> Verdict:
    from splitbrain.checkers.etcd.check import check_etcd  # noqa: PLC0415 - only etcd reports need it

    try:
        with guarded(budget, len(history)):
            return check_etcd(history, seconds=budget.seconds_left())
    except OverBudget as error:
        return Verdict(valid="unknown", code="over-budget", checker=etcd.CHECKER, cause=str(error))


def _model_of(model: Model | str, history: History) -> Model:
    if isinstance(model, str):
        return model_by_name(model, history.initial)
    return model if type(model) in _COLUMNAR_MODELS else validate_model(model)


def _decide(history: History, model: Model, budget: Budget, algorithm: str, *, explain: bool) -> Verdict:
    """Check the history by its intervals. If it has ties, also respect each client's own order.

    That takes up to three attempts: the recorded order of ties, then ties as concurrent, and then the exact check.
    """
    by_intervals = partial(_by_intervals, model=model, budget=budget, algorithm=algorithm, explain=explain)
    # Pause the garbage collector for speed, and interrupt a user's model if one of its calls hangs.
    with collector_paused(), interrupting_hung_calls(model, budget.seconds):
        if not has_ties(history):
            return by_intervals(history)
        # First assume that events with equal timestamps happened in the order in which they were recorded. That is
        # stricter than necessary, so a pass is final but a failure is not: keep half the time for other orders.
        half_budget = replace(budget, seconds=budget.seconds - max(0.0, budget.seconds_left()) / 2)
        recorded_order_verdict = by_intervals(in_line_order(history), budget=half_budget, explain=False)
        if recorded_order_verdict.valid == "valid":
            return recorded_order_verdict
        verdict = (
            _recheck_failing_keys(history, recorded_order_verdict, by_intervals) if by_key(model) else None
        )
        if verdict is None:
            from splitbrain.checkers.linear import tied  # noqa: PLC0415 - few histories need it

            verdict = tied.decide(history, model, budget, by_intervals, explain=explain)
    if verdict.valid == "valid":
        return verdict
    # A key that did not pass in the recorded order has not been proved valid, so it is unknown unless it failed.
    unproved_keys = dict.fromkeys(
        (*verdict.unknown_keys, *recorded_order_verdict.unknown_keys, *recorded_order_verdict.failing_keys)
    )
    return replace(
        verdict, unknown_keys=tuple(key for key in unproved_keys if key not in verdict.failing_keys)
    )


def _recheck_failing_keys(
    history: History, recorded_order_verdict: Verdict, by_intervals: Callable[[History], Verdict]
) -> Verdict | None:
    """Recheck only the keys that failed in the recorded order of ties, now treating tied operations as concurrent.

    That is more lenient than the true order, so a failure is final. Return None if the keys pass, or are too many.
    """
    if (
        recorded_order_verdict.unknown_keys
        or len(recorded_order_verdict.failing_keys) > _RECHECKED_FRACTION_MAX * recorded_order_verdict.keys
    ):
        return None
    failing_part = part_with_keys(history, recorded_order_verdict.failing_keys)
    # `part_with_keys` returns the history itself if that is short, or cannot be split.
    if failing_part is history or (verdict := by_intervals(failing_part)).valid != "invalid":
        return None
    return replace(verdict, operations=recorded_order_verdict.operations, keys=recorded_order_verdict.keys)


def _by_intervals(
    history: History, model: Model, budget: Budget, algorithm: str, *, explain: bool
) -> Verdict:
    """Check the history using only the real-time order of its operations."""
    if algorithm == "auto" and type(model) is MultiRegister:
        verdict = _decide_transactions(history, model, budget, explain=explain)
        if verdict is not None:
            return verdict
    if algorithm == "auto" and isinstance(model, UserModel):
        return _by_users_model(history, model, budget, explain=explain)
    return Check(history, model, budget, algorithm, explain=explain).run()


def _by_users_model(history: History, model: UserModel, budget: Budget, *, explain: bool) -> Verdict:
    """Prove the easy keys on columns, and check the others."""
    from splitbrain.checkers.linear.shared_steps import prove  # noqa: PLC0415 - only for these models

    meter = Meter(budget.configurations // 2, budget.bytes_max, now_s() + budget.seconds_left())
    proved = None
    # If the budget runs out, the check of the whole history reports that.
    with suppress(OverBudget), guarded(budget, len(history), USER_MODEL_PATIENCE_S):
        proved = prove(history, model, meter)
    if proved is None:
        return Check(history, model, budget, explain=explain).run()
    if len(proved.rest):
        left = replace(budget, configurations=max(1, budget.configurations - meter.used))
        verdict = Check(proved.rest, model, left, explain=explain).run()
    else:
        check_purity(model)
        notes = (*history.notes, *remarks_of(model))
        verdict = Verdict(valid="valid", model=model.name, algorithm="wgl-dfs", notes=notes)
    return replace(
        verdict,
        operations=verdict.operations + proved.operations,
        keys=verdict.keys + proved.keys,
        configurations=verdict.configurations + meter.used,
    )


def _decide_transactions(
    history: History, model: MultiRegister, budget: Budget, *, explain: bool
) -> Verdict | None:
    """Try a short search, then the dependency graph; return None if neither decides."""
    short_budget = replace(budget, configurations=min(budget.configurations, _TRANSACTION_SEARCH_STEPS))
    with collector_paused():
        search_verdict = Check(history, model, short_budget, explain=explain).run()
        if search_verdict.valid != "unknown":
            return search_verdict
        try:
            with guarded(budget, len(history)):
                graph_verdict = transactions.decide(history, model)
        except OverBudget as error:
            return replace(search_verdict, cause=str(error))
    if graph_verdict is None:
        return None
    return replace(
        search_verdict,
        valid=graph_verdict.valid,
        algorithm=graph_verdict.algorithm,
        cause=None,
        unknown_keys=(),
        evidence=graph_verdict.evidence,
        # Name only the anomalies for which the evidence has an example.
        anomaly_names=tuple(
            name
            for name in graph_verdict.anomalies
            if any(line.startswith(f"{name}: ") for line in graph_verdict.evidence)
        ),
        at=graph_verdict.at,
        figure=graph_verdict.figure,
    )


def _history_of(lines: Any) -> History:
    events = list(lines) if isinstance(lines, Iterable) else [lines]
    if isinstance(lines, str | bytes) or not all(isinstance(op, Op) for op in events):
        raise TypeError(
            f"{repr(lines)[:60]} is not a history: give its lines (`checkers.Op`), or read_history(path)"
        )
    return History.of(events)


def _crash_verdict(history: History, model: Model, error: Exception) -> Verdict:
    """Return the verdict ``unknown`` for a check that raised this error."""
    traceback: tuple[str, ...] = ()
    if isinstance(error, ModelError):
        cause = error.args[0]
        if error.__cause__ is not None:  # the model has raised
            traceback = traceback_of(error.__cause__)
    elif isinstance(error, MemoryError):
        cause = OUT_OF_MEMORY
    else:
        cause = f"the check failed with {type(error).__name__}: {error}; a bug in the model or in splitbrain"
    return Verdict(
        valid="unknown",
        code="over-budget" if isinstance(error, MemoryError) else "checker-error",
        model=model.name,
        algorithm="none",
        operations=0 if isinstance(error, MemoryError) else sum(op.type == "invoke" for op in history.lines),
        cause=cause,
        evidence=traceback,
        notes=history.notes,
    )
