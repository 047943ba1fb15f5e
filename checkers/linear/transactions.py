"""Decides linearizability of multi-register transactions by their dependency graph, when the search is too slow.

The general search is slow here: it cannot use later reads to rule out an order early, and several registers together
have a state for every combination of their values. But if each value is written once, a read identifies its writer, and
the dependency graph (`checkers.transactions.rw_register`) decides directly: a history of transactions is linearizable
iff it is strictly serializable.

The graph assumes that registers start as null, and that a read of null saw that initial value. If the model is more
lenient, only a valid verdict of the graph counts.
"""

from __future__ import annotations

from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.models import ANYTHING, MultiRegister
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
    except HistoryError:
        return None
    # The model is as strict as the graph only if registers start as null and a read of null must match the state.
    is_exact = model.strict_nil and model.default is None
    return verdict if verdict.valid == "valid" or (verdict.valid == "invalid" and is_exact) else None
