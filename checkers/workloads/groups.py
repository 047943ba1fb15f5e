"""Groups of registers that are read and written together: linearizable, each group by itself."""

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
    """Whether the transactions of each key are linearizable as reads and writes of several registers.

    Registers are absent at first, which reads as null, unless the history says what they hold, each or all of them.

    Raises:
        HistoryError: the history is malformed.
    """
    groups: dict[Any, list[Op]] = {}
    asked: dict[int, Any] = {}  # a completion may leave out its key, and belongs to what was invoked
    for op in history.lines:
        if isinstance(op.process, int):
            if op.type == "invoke":
                asked[op.process] = op.key
            groups.setdefault(freeze(asked.get(op.process, op.key)), []).append(op)
    if not groups:
        return Verdict(
            valid="unknown",
            checker=NAME,
            cause="the history has no transactions: there is nothing to check",
        )
    apart = {
        show(key): History(lines, source=history.source, timed=history.timed, locate=history.locate)
        for key, lines in groups.items()
    }
    model = replace(_model(history.initial), strict_nil=True)
    verdicts = {
        key: check_linearizable(group, model, budget=budget, confirm=confirm) for key, group in apart.items()
    }
    bad = [(key, verdict) for key, verdict in verdicts.items() if verdict.valid != "valid"]
    if disputed := next((verdict for verdict in verdicts.values() if verdict.has_disagreement), None):
        return replace(disputed, checker=NAME)
    valid = worst(verdict.valid for verdict in verdicts.values())
    first = next((verdict for _, verdict in bad if verdict.valid == valid), Verdict(valid=valid))
    return replace(
        first,
        checker=NAME,
        operations=sum(verdict.operations for verdict in verdicts.values()),
        keys=len(groups),
        confirmation=_combined(first, verdicts.values()),
        failing_keys=tuple(key for key, verdict in bad if verdict.valid == "invalid"),
        unknown_keys=tuple(key for key, verdict in bad if verdict.valid == "unknown"),
        at=tuple(sorted(_last_line(groups, key) for key, verdict in bad if verdict.valid == "invalid")),
    )


def _combined(shown: Verdict, verdicts: Iterable[Verdict]) -> Confirmation | None:
    """The confirmations of all groups as one; the counterexample is that of the verdict that is shown."""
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
