"""The ``multi-register`` checker: each key is a group of registers, whose transactions must be linearizable."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History, Op
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.linear import check_linearizable
from splitbrain.checkers.models import MultiRegister, model_by_name
from splitbrain.checkers.verdict import Confirmation, ConfirmationScope, Verdict, worst

NAME = "multi-register"


def check_multi_register(
    history: History, *, confirm: ConfirmationScope = "none", budget: Budget | None = None
) -> Verdict:
    """Check each key's transactions for linearizability, as atomic reads and writes of several registers.

    Registers start absent, and read as null, unless the history gives an initial value for each or for all.

    Raises:
        HistoryError: the history is malformed.
    """
    groups: dict[Any, list[Op]] = {}
    invoked_keys: dict[int, Any] = {}  # each process's latest key, since a completion may omit it
    for op in history.lines:
        if isinstance(op.process, int):
            if op.type == "invoke":
                invoked_keys[op.process] = op.key
            groups.setdefault(freeze(invoked_keys.get(op.process, op.key)), []).append(op)
    if not groups:
        return Verdict(
            valid="unknown",
            checker=NAME,
            cause="the history has no transactions: there is nothing to check",
        )
    histories = {
        show(key): History(lines, source=history.source, timed=history.timed, locate=history.locate)
        for key, lines in groups.items()
    }
    model = replace(_model(history.initial), strict_nil=True)
    verdicts = {
        key: check_linearizable(group, model, budget=budget, confirm=confirm)
        for key, group in histories.items()
    }
    not_valid = [(key, verdict) for key, verdict in verdicts.items() if verdict.valid != "valid"]
    if disputed := next((verdict for verdict in verdicts.values() if verdict.has_disagreement), None):
        return replace(disputed, checker=NAME)
    valid = worst(verdict.valid for verdict in verdicts.values())
    first = next((verdict for _, verdict in not_valid if verdict.valid == valid), Verdict(valid=valid))
    return replace(
        first,
        checker=NAME,
        operations=sum(verdict.operations for verdict in verdicts.values()),
        keys=len(groups),
        confirmation=_combined(first, verdicts.values()),
        failing_keys=tuple(key for key, verdict in not_valid if verdict.valid == "invalid"),
        unknown_keys=tuple(key for key, verdict in not_valid if verdict.valid == "unknown"),
        at=tuple(sorted(_last_line(groups, key) for key, verdict in not_valid if verdict.valid == "invalid")),
    )


def _combined(shown: Verdict, verdicts: Iterable[Verdict]) -> Confirmation | None:
    """Merge the confirmations of all groups, keeping the counterexample of the verdict `shown`."""
    parts = [verdict.confirmation for verdict in verdicts if verdict.confirmation is not None]
    if not parts:
        return None
    return replace(
        shown.confirmation or parts[0],
        keys=sum(part.keys for part in parts),
        confirmed_keys=sum(part.confirmed_keys for part in parts),
        reason=next((part.reason for part in parts if part.reason), ""),
    )


def _model(initial: Any) -> MultiRegister:
    if initial is None:
        return MultiRegister()
    model = model_by_name(NAME, initial)
    assert isinstance(model, MultiRegister), "it has that name"
    return model


def _last_line(groups: dict[Any, list[Op]], name: str) -> int:
    return next(lines[-1].index for key, lines in groups.items() if show(key) == name)
