"""A bank: transfers between accounts, and reads of all balances, whose sum never changes.

Rules of this module
    1. An ok ``read`` has a map from account to balance, a list of ``[account, balance]``, or a list of balances.
    2. Wrong are: a sum other than `total` (wrong-total), an account that is not one of the accounts (unexpected-key),
       a balance that is null (null-balance) or, unless `negative` is allowed, below 0 (negative-value).
    3. Keys are banks of their own.
    4. Without `total`, the history's initial balances give it. Else reads with different sums are wrong whatever it is,
       and reads that all have `USUAL_TOTAL` are right. If they all have another sum, the verdict is ``unknown``.

A read of the sum is a check of atomicity and of snapshots: a transfer that is half seen changes the sum, and so do
two transfers of which one overwrites what the other did.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

from splitbrain.checkers.history import History
from splitbrain.checkers.history.amounts import Amount, exact, is_amount, rounding_error
from splitbrain.checkers.history.calls import Call, calls_of, hashable, unknown_form
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings, some

NAME = "bank"
#: The total of Jepsen's bank test.
USUAL_TOTAL = 100


def check_bank(
    history: History, *, total: float | Amount | None = None, accounts: int = 0, negative: bool = False
) -> Verdict:
    """Whether every read of a bank adds up.

    Args:
        history: with operations ``read`` and ``transfer``.
        total: what the balances of a bank sum up to; see rule 4 for None.
        accounts: how many accounts there are, named 0 to this; 0 for any.
        negative: whether balances may be below 0.

    Raises:
        HistoryError: the history is malformed.
    """
    calls = calls_of(history)
    findings = Findings()
    reads = [call for call in calls if call.f == "read" and call.status == "ok"]
    cause = "" if reads else "no read succeeded: there is nothing to check"
    notes = []
    if total is None and (initial := _balances(history.initial)):
        total = _sum(initial)
    if total is None:
        sums = Counter(found for call in reads if (found := _sum(_balances_read(call))) is not None)
        total = USUAL_TOTAL if USUAL_TOTAL in sums or not sums else sums.most_common(1)[0][0]
        notes.append(
            f"no expected total was given, so reads were compared with {total}; set it with --checker bank:total=N"
        )
        if total != USUAL_TOTAL:
            cause = (
                f"every read adds up to {total}, but the expected total was not given; if {total} is "
                f"correct, pass --checker bank:total={total}"
            )
    for call in reads:
        _judge(call, findings, exact(total), accounts, negative=negative)
    if "negative-value" in findings.wrong:
        notes.append("if balances may be negative, pass --checker bank:negative=true")
    keys = {hashable(call.key) for call in calls}
    return findings.verdict(NAME, len(calls), len(keys), cause, notes)


def _balances(value: Any) -> dict[str, Any] | None:
    """Return the balances by account; None if the value has none of the forms of rule 1."""
    if not isinstance(value, dict | list | tuple | set | frozenset | None):
        return None
    pairs: list[Any] = list(value.items() if isinstance(value, dict) else value or ())
    if not all(isinstance(pair, list | tuple) and len(pair) == 2 for pair in pairs):
        pairs = list(enumerate(pairs))
    is_numeric = all(balance is None or is_amount(balance) for _, balance in pairs)
    return {str(name): hashable(balance) for name, balance in pairs} if is_numeric else None


def _balances_read(call: Call) -> dict[str, Any]:
    balances = _balances(call.result)
    if balances is None:
        raise unknown_form(call, "balances that are numbers, in a list or by account")
    return balances


def _sum(balances: dict[str, Any]) -> Amount | None:
    """Return the sum, without the rounding errors of binary floats; None if a balance is null."""
    if None in balances.values():
        return None
    total: Amount = sum(map(exact, balances.values()))
    rounded = exact(round(float(total), 6)) if (error := _error(balances)) else total
    return rounded if -error <= rounded - total <= error else total


def _error(balances: dict[str, Any]) -> Amount:
    return sum(map(rounding_error, balances.values()))


def _judge(call: Call, findings: Findings, total: Amount, accounts: int, *, negative: bool) -> None:
    balances = _balances_read(call)
    found, error = _sum(balances), _error(balances)
    at = call.complete.index
    where = f"the read {call.span} of process {call.process}" + (
        f" on key {call.key}" if call.key is not None else ""
    )
    strange = [name for name in balances if accounts and name not in {str(n) for n in range(accounts)}]
    if strange:
        findings.add("unexpected-key", at, f"{where} returned accounts that do not exist: [{some(strange)}]")
    elif found is None:
        findings.add(
            "null-balance",
            at,
            f"{where} returned a balance that is not a number; balances by account: {_shown(balances)}",
        )
    elif not -error <= found - total <= error:
        findings.add(
            "wrong-total",
            at,
            f"{where} returned balances that add up to {found}, not {total}; balances "
            f"by account: {_shown(balances)}",
        )
    elif not negative and min(balances.values(), default=0) < -error:
        findings.add(
            "negative-value",
            at,
            f"{where} returned a negative balance; balances by account: {_shown(balances)}",
        )


def _shown(balances: dict[str, Any]) -> str:
    return ", ".join(f"{name}={some([balance])}" for name, balance in sorted(balances.items()))
