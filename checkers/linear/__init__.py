"""Linearizability: the check as a whole, from a history to a verdict.

Rules of this module
    1. Objects that are independent by the model (keys) are checked apart: a history is linearizable iff
       each of its objects is (Herlihy and Wing 1990, locality).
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

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from splitbrain.checkers.address_space import OUT_OF_MEMORY
from splitbrain.checkers.compiled import jit
from splitbrain.checkers.etcd import schema as etcd
from splitbrain.checkers.history import History, HistoryError, Op, collector_paused, nobody_asked
from splitbrain.checkers.linear import transactions
from splitbrain.checkers.linear.check import Check
from splitbrain.checkers.linear.problem import Budget
from splitbrain.checkers.models import Model, MultiRegister, Register, StringKv, model_by_name
from splitbrain.checkers.models.objects import Counter
from splitbrain.checkers.models.vetted import ModelError, ProcessUsedError, remarks_of, returning, vetted
from splitbrain.checkers.values import show
from splitbrain.checkers.verdict import KEY_CHARS, ConfirmationScope, Verdict

#: From that many lines on the compiled search of all keys is loaded: where it must be compiled first, where it must be
#: loaded, where other compiled code is loaded already, and where it was used before.
_ALL_LINES, _ALL_LINES_USED = (400_000, 60_000, 1_000), 10
#: Longer histories of registers go through the zones first, which need no search: of one or two keys, and of more.
_ZONES_FIRST_ALONE, _ZONES_FIRST = 4_000, 400_000

#: Configurations of transactions that are searched before their dependencies are looked at.
_TRANSACTIONS_FIRST = 5_000

#: Models that it knows.
_KNOWN = frozenset({Register, StringKv, Counter})

__all__ = ["ALGORITHMS", "Budget", "check_linearizable"]

#: What ``algorithm`` may be, beside ``auto``: which of them may decide.
ALGORITHMS = ("auto", "zones", "containers", "revisions", "search", "wgl-dfs", "jit-bfs", "graph")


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
    budget = budget or Budget()
    if etcd.stands_for_checker(model.name, history):
        from splitbrain.checkers.etcd.check import check_etcd  # noqa: PLC0415 - it imports this package

        return check_etcd(history, seconds=budget.seconds)
    nothing = nobody_asked(history)
    if nothing is not None:
        return Verdict(
            valid="unknown", model=model.name, algorithm="none", cause=nothing, notes=history.notes
        )
    try:
        verdict = _decide(history, model, budget, algorithm, explain=explain)
        is_wanted = verdict.valid == "invalid" or (
            confirm == "all" and verdict.keys > len(verdict.unknown_keys)
        )
        if confirm == "none" or algorithm == "graph" or not is_wanted:
            return verdict
        from splitbrain.checkers.linear.confirmation import confirmed  # noqa: PLC0415 - imports networkx

        with collector_paused(), returning(model, budget.seconds):
            return confirmed(verdict, history, model, confirm)
    except HistoryError:
        raise
    except ProcessUsedError:  # at most once: the model remembers it
        return check_linearizable(
            history, model, budget=budget, algorithm=algorithm, explain=explain, confirm=confirm
        )
    except Exception as error:  # noqa: BLE001  (rule 3: a crash is never a pass)
        return _crashed(history, model, error)


def _model_of(model: Model | str, history: History) -> Model:
    if isinstance(model, str):
        return model_by_name(model, history.initial)
    return model if type(model) in _KNOWN else vetted(model)


def _decide(history: History, model: Model, budget: Budget, algorithm: str, *, explain: bool) -> Verdict:
    found = _all_at_once(history, model, budget, explain=explain) if algorithm == "auto" else None
    if found is None and algorithm == "auto" and type(model) is MultiRegister:
        found = _of_transactions(history, model, budget, explain=explain)
    if found is not None:
        return found
    with collector_paused(), returning(model, budget.seconds):
        return Check(history, model, budget, algorithm, explain=explain).run()


def _all_at_once(history: History, model: Model, budget: Budget, *, explain: bool) -> Verdict | None:
    """The verdict of a history whose keys are all easy (see `checkers.linear.table`), or None.

    Where only some are, the rest is a history of its own.
    """
    if type(model) not in _KNOWN or not _ready_for_all(history, model):
        return None
    from splitbrain.checkers.linear import table as tables  # noqa: PLC0415  (imports numba)

    if tables.most_configurations(history, model) > budget.configurations:
        return None
    found = tables.check(history, model)
    if found is None or not found.count:
        return None
    status = found.status
    worst = max(status)
    if worst == tables.UNDECIDED or (explain and worst == tables.NO):
        if min(status) != tables.YES:
            return None
        with collector_paused():
            rest = Check(tables.part(history, found), model, budget, explain=explain).run()
        algorithms = dict.fromkeys((tables.NAME, *filter(None, rest.algorithm.split("+"))))
        return replace(
            rest,
            algorithm="+".join(algorithms),
            operations=found.count,
            keys=len(status),
            configurations=rest.configurations + found.configurations,
            notes=(*history.notes, *rest.notes),
        )
    wrong = [name for name, one in zip(found.names, status, strict=True) if one == tables.NO] if worst else ()
    return Verdict(
        valid="invalid" if wrong else "valid",
        model=model.name,
        algorithm=tables.NAME,
        operations=found.count,
        keys=len(status),
        configurations=found.configurations,
        failing_keys=tuple(show(name, KEY_CHARS) for name in wrong),
        notes=(*history.notes, *remarks_of(model)),
    )


def _of_transactions(
    history: History, model: MultiRegister, budget: Budget, *, explain: bool
) -> Verdict | None:
    """What a short search finds, or else the dependencies of the transactions, or None."""
    short = replace(budget, configurations=min(budget.configurations, _TRANSACTIONS_FIRST))
    with collector_paused():
        found = Check(history, model, short, explain=explain).run()
        if found.valid != "unknown":
            return found
        graph = transactions.decide(history, model)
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


def _ready_for_all(history: History, model: Model) -> bool:
    """Whether the compiled search of all keys knows the model, and is worth loading for this history."""
    count = len(history.lines)
    if hasattr(history.lines, "columns") or (type(model) is Register and _for_zones(history.lines)):
        return False
    if jit.used("keys"):
        return count >= _ALL_LINES_USED
    if count < min(_ALL_LINES) or not jit.installed() or count < jit.by_readiness("keys", *_ALL_LINES):
        return False
    jit.prepare("keys")
    return True


def _for_zones(lines: Sequence[Op]) -> bool:
    """Whether a history of registers is long for its keys, by some of its lines."""
    if len(lines) <= _ZONES_FIRST_ALONE or not jit.used("zones"):
        return False
    few = len({str(op.key) for op in lines[:: len(lines) // 16]}) <= 2
    return few or len(lines) > _ZONES_FIRST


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
        operations=sum(op.type == "invoke" for op in history.lines),
        cause=str(error)
        if isinstance(error, ModelError)
        else OUT_OF_MEMORY
        if isinstance(error, MemoryError)
        else f"the check failed with {type(error).__name__}: {error}; a bug in the model or in splitbrain",
        notes=history.notes,
    )
