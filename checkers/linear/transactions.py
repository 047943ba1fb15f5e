"""Decides linearizability of multi-register transactions by their dependency graph, when the search is too slow.

The general search is slow here: it cannot use later reads to rule out an order early, and several registers together
have a state for every combination of their values. But if each value is written once, a read identifies its writer, and
the dependency graph (`checkers.transactions.rw_register`) decides directly: a history of transactions is linearizable
iff it is strictly serializable.

The graph assumes that registers start as null, and that a read of null saw that initial value. If the model is more
lenient, a violation counts only if it remains without the reads that may not constrain that model: those of null, and
those that may have seen an unknown initial value.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

from splitbrain.checkers.history import History, HistoryError, is_transaction
from splitbrain.checkers.history.calls import calls_of, hashable, with_values
from splitbrain.checkers.linear.problem import NEVER
from splitbrain.checkers.models import MultiRegister
from splitbrain.checkers.models.registers import ANYTHING
from splitbrain.checkers.verdict import Verdict


def decide(history: History, model: MultiRegister) -> Verdict | None:
    """Return the verdict of the dependency graph, or None to leave the history to the search.

    The result is None if, for example, a value is written twice or the initial values are not null.
    """
    # `start` holds the initial values of particular registers, and `default` is the initial value of all others.
    if model.start or model.default not in (None, ANYTHING) or history.initial is not None:
        return None
    from splitbrain.checkers.transactions.rw_register import check_rw_register  # noqa: PLC0415  (needs this package)

    try:
        verdict = check_rw_register(history)
        is_lenient = not model.strict_nil or model.default is ANYTHING
        if verdict.valid == "invalid" and is_lenient:
            if (rest := _without_lenient_reads(history, model)) is not history:
                verdict = check_rw_register(rest)
            if verdict.valid == "valid" and model.default is ANYTHING:
                return None  # the reads of initial values may contradict each other
    except HistoryError:
        return None
    return None if verdict.valid == "unknown" else verdict


def _without_lenient_reads(history: History, model: MultiRegister) -> History:
    """Remove the reads that the model may accept, whichever transaction wrote their register last."""
    committed = [call for call in calls_of(history) if call.status == "ok" and is_transaction(call.result)]
    first_write_ret: dict[Hashable, int] = {}  # by group and register
    values: dict[int | None, list[Any]] = {}
    for call in sorted(committed, key=lambda call: call.ret or 0):
        kept = []
        for step in call.result:
            register = hashable(call.key), hashable(step[1])
            may_be_initial = model.default is ANYTHING and first_write_ret.get(register, NEVER) >= call.call
            if str(step[0]).removeprefix(":") not in {"r", "read"}:
                first_write_ret.setdefault(register, call.ret or 0)
            elif may_be_initial or (step[2] is None and not model.strict_nil):
                continue
            kept.append(step)
        if len(kept) < len(call.result):
            values[call.call] = values[call.ret] = kept
    return with_values(history, values)
