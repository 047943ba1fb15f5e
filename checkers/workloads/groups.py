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
        if isinstance(op.process, int):  # a client, rather than the nemesis
            if op.type == "invoke":
                invoked_keys[op.process] = op.key
            groups.setdefault(freeze(invoked_keys.get(op.process, op.key)), []).append(op)
    if not groups:
        return Verdict(
            valid="unknown",
            code="nothing-to-check",
            checker=NAME,
            cause="the history has no transactions: there is nothing to check",
        )
    histories = {
        show(key): History(lines, source=history.source, timed=history.timed, locate=history.locate)
        for key, lines in groups.items()
    }
    # With `strict_nil`, a read of null means absent, rather than unknown.
    model = replace(_model(history.initial), strict_nil=True)
    verdicts = {
        key: check_linearizable(group, model, budget=budget, confirm=confirm)
        for key, group in histories.items()
    }
    not_valid = [(key, verdict) for key, verdict in verdicts.items() if verdict.valid != "valid"]
    # A verdict that the independent second checker contradicted reveals a bug in splitbrain, and takes precedence.
    disputed = next((verdict for verdict in verdicts.values() if verdict.has_disagreement), None)
    if disputed is not None:
        return replace(disputed, checker=NAME)
    validity = worst(verdict.valid for verdict in verdicts.values())
    # Report the first group that has the worst validity; if all are valid, a blank verdict.
    reported = next(
        (verdict for _, verdict in not_valid if verdict.valid == validity), Verdict(valid=validity)
    )
    return replace(
        reported,
        checker=NAME,
        operations=sum(verdict.operations for verdict in verdicts.values()),
        keys=len(groups),
        confirmation=_combined_confirmation(reported, verdicts.values()),
        failing_keys=tuple(key for key, verdict in not_valid if verdict.valid == "invalid"),
        unknown_keys=tuple(key for key, verdict in not_valid if verdict.valid == "unknown"),
        at=tuple(
            sorted(_last_event_index(groups, key) for key, verdict in not_valid if verdict.valid == "invalid")
        ),
    )


def _combined_confirmation(reported: Verdict, verdicts: Iterable[Verdict]) -> Confirmation | None:
    """Add up how many keys the independent second checker confirmed in all groups; None if it did not run.

    The other fields come from `reported`, the verdict whose counterexample is printed.
    """
    confirmations = [verdict.confirmation for verdict in verdicts if verdict.confirmation is not None]
    if not confirmations:
        return None
    return replace(
        reported.confirmation or confirmations[0],
        keys=sum(confirmation.keys for confirmation in confirmations),
        confirmed_keys=sum(confirmation.confirmed_keys for confirmation in confirmations),
        reason=next((confirmation.reason for confirmation in confirmations if confirmation.reason), ""),
    )


def _model(initial: Any) -> MultiRegister:
    if initial is None:
        return MultiRegister()
    model = model_by_name(NAME, initial)
    assert isinstance(model, MultiRegister), "it has that name"
    return model


def _last_event_index(groups: dict[Any, list[Op]], name: str) -> int:
    """Return the index of the last event of the group whose key is printed as `name`."""
    return next(lines[-1].index for key, lines in groups.items() if show(key) == name)
