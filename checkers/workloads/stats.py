r"""Count the outcomes of each kind of operation, and find the kinds that never succeeded.

A history in which some kind of operation never succeeded proves little, even if it is valid.

>>> from splitbrain.checkers.history import History, Op
>>> history = History.of([Op(0, 1, 0, "invoke", "read"), Op(1, 2, 0, "info", "read", error="timeout")])
>>> print(explain_no_success(history, counts(history)))
no read ever succeeded (0 ok, 0 fail, 1 info); errors of the clients: "timeout" (1 time); run for longer
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from splitbrain.checkers.history import History
from splitbrain.checkers.verdict.error_counts import ErrorCounts

#: Fewer attempts than this may all fail by chance.
ATTEMPTS_MIN = 3


def counts(history: History) -> dict[str, dict[str, int]]:
    """Return the numbers of ``ok``, ``fail`` and ``info`` outcomes for each ``f``, sorted by ``f``.

    An invocation without a completion counts as ``info``.
    """
    by_f: dict[str, dict[str, int]] = {}
    for op in history.lines:
        if type(op.process) is not int:
            continue
        outcomes = by_f.setdefault(op.f, {"ok": 0, "fail": 0, "info": 0, "invoke": 0})
        outcomes[op.type] += 1
    return {
        f: {
            "ok": outcomes["ok"],
            "fail": outcomes["fail"],
            "info": outcomes["invoke"] - outcomes["ok"] - outcomes["fail"],
        }
        for f, outcomes in sorted(by_f.items())
    }


def never_succeeded(by_f: Mapping[str, Mapping[str, int]]) -> dict[str, int]:
    """Return the number of attempts of each kind of operation that never succeeded, given the `counts`."""
    return {f: sum(outcomes.values()) for f, outcomes in by_f.items() if not outcomes["ok"]}


def explain_no_success(
    history: History,
    by_f: Mapping[str, Mapping[str, int]],
    node_errors: str = "",
    mask: Callable[[str], str] = str,
) -> str:
    """Name the kinds of operation that never succeeded, with their errors and a remedy; "" if there are none."""
    if not by_f:
        return "the history has no client operations; run for longer"
    attempts = never_succeeded(by_f)
    if not attempts:
        return ""
    clauses = [
        f"no {f} ever succeeded (0 ok, {by_f[f]['fail']} fail, {by_f[f]['info']} info)" for f in attempts
    ]
    errors = client_errors(history, attempts, mask) + (
        node_errors and f"; exceptions of the nodes: {node_errors}"
    )
    if max(attempts.values()) < ATTEMPTS_MIN and not node_errors:
        advice = "run for longer"
    else:
        advice = "look for the cause of these errors" if errors else "record the clients' errors to see why"
    return f"{'; '.join(clauses)}{errors}; {advice}"


def client_errors(history: History, fs: Collection[str] = (), mask: Callable[[str], str] = str) -> str:
    """Return a clause to append, with the commonest errors of these kinds of operation, or of all; "" if none."""
    ops = (op for op in history.lines if type(op.process) is int and (not fs or op.f in fs))
    errors = str(ErrorCounts(mask(str(op.error)) for op in ops if op.error))
    return errors and f"; errors of the clients: {errors}"
