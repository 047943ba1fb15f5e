"""The bank checker: clients transfer money between accounts, and the sum of all balances must never change.

This tests atomicity and snapshots: a read that sees half of a transfer has the wrong sum, and so does one after a lost
update.

Rules
    1. An ok ``read`` returns a map from account to balance, a list of ``[account, balance]``, or a list of balances.
    2. The anomalies are a sum other than `total` (wrong-total), an unknown account (unexpected-key), a null balance
       (null-balance), and a negative balance unless `negative` allows it (negative-value).
    3. Each key is a separate bank.
    4. If the option `total` is not given, the expected total is the sum of the history's initial balances. If the
       history has none either, reads with different sums are invalid, and reads that all sum to `USUAL_TOTAL` are
       valid. If all reads agree on another sum, the verdict is ``unknown``.
    5. If the reads never change, although the acknowledged transfers must have changed a balance between two of them,
       the verdict is ``unknown``: a store that drops every transfer keeps its total too.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Sequence
from typing import Any

from splitbrain.checkers.history import History
from splitbrain.checkers.history.amounts import Amount, exact, is_amount, rounding_error
from splitbrain.checkers.history.calls import Call, calls_of, hashable, unknown_form
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings, format_values, updates_behind

NAME = "bank"
#: The total of Jepsen's bank test.
USUAL_TOTAL = 100
NO_MONEY_MOVED = (
    "every read of a bank returned the same balances, so no transfer was seen; check that transfers reach "
    "the database"
)


def check_bank(
    history: History, *, total: float | Amount | None = None, accounts: int = 0, negative: bool = False
) -> Verdict:
    """Check that every read of a bank has the right total.

    Args:
        history: a history of ``read`` and ``transfer`` operations.
        total: the expected sum of a bank's balances; see rule 4 for None.
        accounts: the number of accounts, which are named from 0; 0 allows any names.
        negative: whether balances may be negative.

    Raises:
        HistoryError: the history is malformed.
    """
    calls = calls_of(history)
    findings = Findings()
    reads = [call for call in calls if call.f == "read" and call.status == "ok"]
    cause = "" if reads else "no read succeeded: there is nothing to check"
    notes = []
    if total is None and (initial := _parse_balances(history.initial)):
        total = _sum(initial)
    if total is None:
        sums = Counter(read_total for call in reads if (read_total := _sum(_balances_read(call))) is not None)
        # Assume the usual total if some read has it, and otherwise the most frequent sum.
        total = USUAL_TOTAL if USUAL_TOTAL in sums or not sums else sums.most_common(1)[0][0]
        notes.append(
            f"no expected total was given, so reads were compared with {total}; set it with --checker bank:total=N"
        )
        if total != USUAL_TOTAL:  # if the reads disagree, the verdict is invalid, and this cause is not used
            cause = (
                f"every read adds up to {total}, but the expected total was not given; if {total} is "
                f"correct, pass --checker bank:total={total}"
            )
    for call in reads:
        if anomaly := _anomaly_of(call, exact(total), accounts, negative=negative):
            name, message = anomaly
            findings.add(name, call.complete.index, message, proof=updates_behind(call, calls))
    if "negative-value" in findings.examples:
        notes.append("if balances may be negative, pass --checker bank:negative=true")
    code = "ambiguous-history" if reads else "nothing-to-check"
    banks: dict[Hashable, list[Call]] = defaultdict(list)
    for call in calls:
        banks[hashable(call.key)].append(call)
    if not cause and has_constant_reads(reads):
        if any(_must_have_changed(bank, _parse_balances(history.initial)) for bank in banks.values()):
            code, cause = "nothing-to-check", NO_MONEY_MOVED
    return findings.verdict(NAME, len(calls), len(banks), cause, notes, code=code)


def has_constant_reads(reads: Iterable[Call]) -> bool:
    """Whether all these reads of each bank have the same result."""
    results: dict[Hashable, Any] = {}
    return all(results.setdefault(hashable(call.key), call.result) == call.result for call in reads)


def _must_have_changed(bank: Sequence[Call], initial: dict[str, Any] | None) -> bool:
    """Whether the transfers of one bank rule out that some read still has the first balances (rule 5)."""
    reads = [call for call in bank if call.f == "read" and call.status == "ok"]
    if not reads:
        return False
    first = min(reads, key=lambda call: call.ret or 0)
    began, ended = first.call, first.ret or 0
    if initial and initial == _balances_read(first):
        began = ended = -1
    events: list[tuple[int, bool, Call]] = []  # the position, whether it is a completion, and the call
    for call in bank:
        if call.status != "fail" and (call.ret is None or call.ret > began):
            events.append((call.call, False, call))
            if call.ret is not None:
                events.append((call.ret, True, call))

    # Each balance has changed by an amount between these bounds. An invoked transfer may count, and one that ran wholly
    # between the two reads must.
    lowest: dict[Hashable, Amount] = defaultdict(int)
    highest: dict[Hashable, Amount] = defaultdict(int)
    pending: dict[int, list[dict[Hashable, Amount]]] = {}  # for each running read, its own copy of the bounds
    for _position, is_completion, call in sorted(events, key=lambda event: event[0]):
        if call.f == "read" and not is_completion and call.status == "ok":
            pending[call.call] = [lowest.copy(), highest.copy()]
        elif call.f == "read" and is_completion:
            low, high = pending.pop(call.call)
            if any(low[account] > 0 or high[account] < 0 for account in low.keys() | high.keys()):
                return True
        elif call.f == "transfer" and not is_completion:
            for account, change in _changes(call):
                for low, high in ([lowest, highest], *pending.values()):
                    (high if change > 0 else low)[account] += change
        elif call.f == "transfer" and call.call > ended:
            for account, change in _changes(call):
                (lowest if change > 0 else highest)[account] += change
    return False


def _changes(transfer: Call) -> list[tuple[Hashable, Amount]]:
    """Return how a transfer changes each account. One of an unknown form is taken to move money of its own."""
    parts = transfer.argument
    if isinstance(parts, dict):
        named = {str(name).removeprefix(":"): value for name, value in parts.items()}
        parts = [named.get("from"), named.get("to"), named.get("amount")]
    if not isinstance(parts, list | tuple) or len(parts) != 3 or None in parts or not is_amount(parts[2]):
        return [(transfer.span, 1)]
    payer, payee, amount = parts
    if payer == payee:
        return []
    return [(hashable(payer), -exact(amount)), (hashable(payee), exact(amount))]


def _parse_balances(value: Any) -> dict[str, Any] | None:
    """Return the balances by account; None if the value has none of the forms of rule 1."""
    if not isinstance(value, dict | list | tuple | set | frozenset | None):
        return None
    pairs: list[Any] = list(value.items() if isinstance(value, dict) else value or ())
    if not all(isinstance(pair, list | tuple) and len(pair) == 2 for pair in pairs):
        pairs = list(enumerate(pairs))  # a plain list of balances: the accounts are its positions
    is_numeric = all(balance is None or is_amount(balance) for _, balance in pairs)
    return {str(name): hashable(balance) for name, balance in pairs} if is_numeric else None


def _balances_read(call: Call) -> dict[str, Any]:
    balances = _parse_balances(call.result)
    if balances is None:
        raise unknown_form(call, "balances that are numbers, in a list or by account")
    return balances


def _sum(balances: dict[str, Any]) -> Amount | None:
    """Return the sum of the balances; None if a balance is null.

    If binary floats make the sum differ from a six-digit decimal by no more than rounding error, return that decimal.
    """
    if None in balances.values():
        return None
    total: Amount = sum(map(exact, balances.values()))
    rounded = exact(round(float(total), 6)) if (tolerance := _rounding_tolerance(balances)) else total
    return rounded if -tolerance <= rounded - total <= tolerance else total


def _rounding_tolerance(balances: dict[str, Any]) -> Amount:
    return sum(map(rounding_error, balances.values()))


def _anomaly_of(call: Call, total: Amount, accounts: int, *, negative: bool) -> tuple[str, str] | None:
    """Return the name and the message of a read's anomaly, if it has one."""
    balances = _balances_read(call)
    read_total, tolerance = _sum(balances), _rounding_tolerance(balances)
    read_text = f"the read {call.span} of process {call.process}" + (
        f" on key {call.key}" if call.key is not None else ""
    )
    unknown_accounts = [
        name for name in balances if accounts and name not in {str(n) for n in range(accounts)}
    ]
    if unknown_accounts:
        return (
            "unexpected-key",
            f"{read_text} returned accounts that do not exist: [{format_values(unknown_accounts)}]",
        )
    if read_total is None:
        return (
            "null-balance",
            f"{read_text} returned a balance that is not a number; balances by account: {_format_balances(balances)}",
        )
    if not -tolerance <= read_total - total <= tolerance:
        return (
            "wrong-total",
            (
                f"{read_text} returned balances that add up to {read_total}, not {total}; balances "
                f"by account: {_format_balances(balances)}"
            ),
        )
    if not negative and min(balances.values(), default=0) < -tolerance:
        return (
            "negative-value",
            f"{read_text} returned a negative balance; balances by account: {_format_balances(balances)}",
        )
    return None


def _format_balances(balances: dict[str, Any]) -> str:
    return ", ".join(f"{name}={format_values([balance])}" for name, balance in sorted(balances.items()))
