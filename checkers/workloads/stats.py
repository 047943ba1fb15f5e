r"""Count the outcomes of each kind of operation, and check that every kind succeeded at least once.

A history in which some kind of operation never succeeded proves little, even if it is valid. Its verdict here is
``unknown``, which keeps the merged verdict from passing.

>>> from splitbrain.checkers.history import History, Op
>>> history = History.of([Op(0, 1, 0, "invoke", "read"), Op(1, 2, 0, "info", "read", error="timeout")])
>>> print(*check_stats(history).lines(), sep="\n")
unknown: outcomes of operations, 1 operation
  no read ever succeeded (0 ok, 0 fail, 1 info); check the clients' errors, or run for longer
"""

from __future__ import annotations

from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.verdict import Verdict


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


def check_stats(history: History) -> Verdict:
    """Return ``unknown`` if there are no operations, or some kind never succeeded; otherwise ``valid``.

    Raises:
        HistoryError: there are more completions than invocations.
    """
    by_f = counts(history)
    if any(outcomes["info"] < 0 for outcomes in by_f.values()):
        raise HistoryError(f"{history.source or 'history'}: there are more completions than invocations")
    problems = [
        f"no {f} ever succeeded ({outcomes['ok']} ok, {outcomes['fail']} fail, {outcomes['info']} info)"
        for f, outcomes in by_f.items()
        if outcomes["ok"] == 0
    ]
    if not by_f:
        problems = ["the history has no client operations"]
    return Verdict(
        valid="unknown" if problems else "valid",
        checker="outcomes of operations",
        operations=sum(sum(outcomes.values()) for outcomes in by_f.values()),
        cause="; ".join(problems) + "; check the clients' errors, or run for longer" if problems else None,
    )
