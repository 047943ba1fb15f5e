"""Refutes a history with repeated values by facts that hold in every order of its transactions.

Without real time, a read of a flag may have seen any of hundreds of writes, and no search can try them all. But a small
*group* of keys can be followed without knowing the order. Its *state* is the values of its keys, and each transaction
that writes one of them is a *move*: it *needs* the values that it read, and leaves those that it wrote.

Example. The flags a and b start as (1, 1). Each transaction reads both, and clears one only if both are set:

    moves     (1, 1) to (0, 1)     (1, 1) to (1, 0)     (0, 1) to (1, 1)     (1, 0) to (1, 1)

Rules
    1. A state cannot be left more often than it is entered. If 30 transactions change (1, 1), at least 29 restore it.
    2. If all moves keep the sum of the group, as transfers do, then every read of the whole group has that sum.
    3. A read sees a state to which some sequence of moves leads. Above, none leads to (0, 0).
    4. A transaction reads one state, so its reads of a key agree until it writes that key.

In a serial order, a move needs all that it read. Under snapshot isolation, it needs only the values that it overwrites:
other keys may change before it commits. A model that merely forbids lost updates has only rule 1, for single keys.

A transaction of unknown outcome is a move that needs nothing, and that may not have happened. The groups are the single
keys, and the keys of each transaction. The rules never prove a history valid.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterable, Sequence
from typing import Any

import msgspec

from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.scans import PRESENT
from splitbrain.checkers.transactions import Anomaly, Transaction, show_value, shown
from splitbrain.checkers.transactions.columns import unwritten_values

_STEPS_MAX = 1_000_000  # for all groups of several keys together
_STATES_MAX = 2_000  # rule 3 gives up on a group that has more
_SHOWN_MAX = 3  # transactions in an explanation
_KEYS_SHOWN_MAX = 8

#: The values of some keys of a group, by key.
_Values = dict[Any, Hashable]
#: The value of each key of a group, in the order of its keys.
_State = tuple[Hashable, ...]


class _Effect(msgspec.Struct, frozen=True, gc=False):
    """The values that a transaction has read from others, needs when it commits, and leaves."""

    transaction: Transaction
    reads: _Values
    needs: _Values
    writes: _Values


def broken_invariant(
    transactions: Sequence[Transaction], initial: Any, forbidden: Collection[str]
) -> Anomaly | None:
    """Return a proof that these transactions on registers have one of the `forbidden` anomalies, or None."""
    if "fractured-read" in forbidden:
        name = "internal" if "internal" in forbidden else "fractured-read"
        for transaction in transactions:
            if anomaly := _changed_read(name, transaction, initial):
                return anomaly
    if "lost-update" not in forbidden:
        return None
    is_serial = "G2-item" in forbidden
    effects = [
        _effect(one, initial, is_serial=is_serial) for one in transactions if one.call.status != "fail"
    ]

    by_key: dict[Any, list[int]] = defaultdict(list)  # the numbers of the effects that touch each key
    for number, effect in enumerate(effects):
        for key in effect.reads | effect.writes:
            by_key[key].append(number)
    if not is_serial:  # a blind delete may not have written, so what it leaves in its key is unknown
        for transaction in transactions:
            for step in transaction.blind_deletes:
                _, key, _ = transaction.ops[step]
                by_key.pop(key, None)

    for key, numbers in by_key.items():
        group = _Group([key], [effects[number] for number in numbers], initial)
        if anomaly := group.overused_state("lost-update"):
            return anomaly
    if "G-nonadjacent" not in forbidden:  # the model does not make transactions read one state
        return None

    # The most general cycle that the model forbids. The rules do not tell which special case it is.
    name = "G2-item" if is_serial else "G-nonadjacent"
    steps_left = _STEPS_MAX
    for keys in _groups(effects, by_key):
        numbers = sorted({number for key in keys for number in by_key[key]})
        group = _Group(keys, [effects[number] for number in numbers], initial)
        if anomaly := group.overused_state(name) or group.wrong_sum(name) or group.unreachable_state(name):
            return anomaly
        steps_left -= group.steps
        if steps_left < 0:
            break
    return None


def _changed_read(name: str, transaction: Transaction, initial: Any) -> Anomaly | None:
    """Find two reads of a key that differ, although the transaction has not written it (rule 4)."""
    if not transaction.committed:
        return None
    reads: _Values = {}
    written = set()
    for f, key, value in transaction.ops:
        if f != "r":
            written.add(key)
        elif key not in written and _is_clear(key, value, initial):
            first = reads.setdefault(key, hashable(value))
            if first != hashable(value):
                message = (
                    f"a transaction read key {key} as {show_value(first)}, and then as {show_value(value)}"
                )
                return _anomaly(name, message, [transaction])
    return None


def _is_clear(key: Any, result: Any, initial: Any) -> bool:
    """Whether the result of a read tells the value of its key."""
    if result is None:  # unless the history gives initial rows, null may stand for the initial value
        unwritten = unwritten_values(initial, key)
        return None not in unwritten or unwritten[-1] is None
    return result is not PRESENT


def _effect(transaction: Transaction, initial: Any, *, is_serial: bool) -> _Effect:
    """Summarize a transaction. Leaving out a read only removes a constraint, so unclear ones are left out."""
    reads: _Values = {}
    writes: _Values = {}
    for f, key, value in transaction.ops:
        if f != "r":
            writes[key] = hashable(value)
            continue
        if (
            transaction.committed
            and key not in reads
            and key not in writes
            and _is_clear(key, value, initial)
        ):
            reads[key] = hashable(value)
    if is_serial:
        return _Effect(transaction, reads, reads, writes)
    return _Effect(transaction, reads, _only(reads, writes), writes)


def _groups(effects: Sequence[_Effect], known_keys: Collection[Any]) -> list[list[Any]]:
    """Return the keys of each transaction that has several. The most frequent groups are first."""
    groups: dict[frozenset[Any], list[Any]] = {}
    counts: Counter[frozenset[Any]] = Counter()
    for effect in effects:
        keys = [key for key in effect.reads | effect.writes if key in known_keys]
        if len(keys) > 1:
            groups.setdefault(frozenset(keys), keys)
            counts[frozenset(keys)] += 1
    return [groups[members] for members, _ in counts.most_common()]


def _only(values: _Values, keys: Iterable[Any]) -> _Values:
    """Return the values of these keys, in their order."""
    return {key: values[key] for key in keys if key in values}


class _Group:
    """Some keys, and the effects of all transactions on them. Each rule returns the anomaly that it proves, or None.

    Attributes:
        steps: the work so far.
    """

    def __init__(self, keys: Sequence[Any], effects: Sequence[_Effect], initial: Any) -> None:
        self.steps = len(keys) * len(effects)
        self._keys = keys
        self._initial: _Values = {key: unwritten_values(initial, key)[-1] for key in keys}
        self._effects = [
            _Effect(one.transaction, _only(one.reads, keys), _only(one.needs, keys), _only(one.writes, keys))
            for one in effects
        ]
        self._moves = [effect for effect in self._effects if effect.writes]

    def overused_state(self, name: str) -> Anomaly | None:
        """Find a state that is left more often than it can be entered (rule 1)."""
        leavers: dict[_State, list[Transaction]] = defaultdict(list)
        # For each set of keys whose values are known after a move, how many moves leave which values in them.
        entries: dict[tuple[Any, ...], Counter[_State]] = defaultdict(Counter)
        entries[tuple(self._keys)][tuple(self._initial.values())] = 1
        for move in self._moves:
            if len(move.needs) == len(self._keys):
                leavers[tuple(move.needs.values())].append(move.transaction)
            after = _only(move.needs | move.writes, self._keys)
            entries[tuple(after)][tuple(after.values())] += 1

        for state, transactions in leavers.items():
            self.steps += len(entries)
            values = dict(zip(self._keys, state, strict=True))
            entered = sum(counts[tuple(values[key] for key in keys)] for keys, counts in entries.items())
            if len(transactions) > max(entered, 1):  # a single one is better explained by rule 3
                message = (
                    f"{len(transactions)} transactions read {_described(values)} and then changed that state, but "
                    f"the initial values and all writes can produce it at most {_times(entered)}"
                )
                return _anomaly(name, message, transactions)
        return None

    def wrong_sum(self, name: str) -> Anomaly | None:
        """Find a read of the whole group with another sum than the one that all moves keep (rule 2)."""
        # A key may start absent, if one transaction creates it. All other writers have read a number, so they follow.
        first_values = dict(self._initial)
        for move in self._moves:
            change = 0
            for key, new in move.writes.items():
                old = move.needs.get(key)
                if type(new) is int and type(old) is int:
                    change += new - old
                elif type(new) is int and old is None and first_values[key] is None:
                    first_values[key] = new
                else:
                    return None
            if change != 0:
                return None

        expected = self._sum(first_values)
        for effect in self._effects:
            found = self._sum(effect.reads)
            if expected is not None and found is not None and found != expected:
                message = (
                    f"a transaction read {_described(effect.reads)}, which add up to {found}, but these keys start "
                    f"with a sum of {expected}, and every transaction keeps their sum"
                )
                return _anomaly(name, message, [effect.transaction])
        return None

    def _sum(self, values: _Values) -> int | None:
        """Return the sum of the whole group; None unless each key has an integer."""
        integers = [value for value in values.values() if type(value) is int]
        return sum(integers) if len(integers) == len(self._keys) else None

    def unreachable_state(self, name: str) -> Anomaly | None:
        """Find a read of values that no sequence of moves leaves together (rule 3)."""
        states = self._reachable_states()
        if states is None:
            return None
        # For some keys, the values that they can have together.
        possible: dict[tuple[Any, ...], set[_State]] = {}
        for effect in self._effects:
            keys = tuple(effect.reads)
            if keys not in possible:
                self.steps += len(states)
                possible[keys] = {tuple(state[key] for key in keys) for state in states}
            if tuple(effect.reads.values()) not in possible[keys]:
                message = (
                    f"a transaction read {_described(effect.reads)}, but no order of the transactions produces that "
                    "state, given what each of them read before it wrote"
                )
                return _anomaly(name, message, [effect.transaction])
        return None

    def _reachable_states(self) -> list[_Values] | None:
        """Return the states to which moves lead if each may be used any number of times; None if they are too many."""
        # By the keys that a move needs and then by their values, its writes. The innermost map drops duplicates.
        index: dict[tuple[Any, ...], dict[_State, dict[Hashable, _Values]]] = {}
        for move in self._moves:
            by_values = index.setdefault(tuple(move.needs), {})
            by_values.setdefault(tuple(move.needs.values()), {})[tuple(move.writes.items())] = move.writes

        states = [self._initial]
        seen = {tuple(self._initial.values())}
        for state in states:  # the list grows meanwhile
            if len(states) > _STATES_MAX or self.steps > _STEPS_MAX:
                return None
            for keys, by_values in index.items():
                self.steps += 1 + len(keys)
                for writes in by_values.get(tuple(state[key] for key in keys), {}).values():
                    self.steps += len(state)
                    after = state | writes
                    if tuple(after.values()) not in seen:
                        seen.add(tuple(after.values()))
                        states.append(after)
        return states


def _described(values: _Values) -> str:
    parts = [f"key {key} as {show_value(value)}" for key, value in values.items()]
    if len(parts) > _KEYS_SHOWN_MAX:
        parts[_KEYS_SHOWN_MAX - 1 :] = [f"{len(parts) - _KEYS_SHOWN_MAX + 1} more keys"]
    if len(parts) == 1:
        return parts[0]
    return f"{', '.join(parts[:-1])} and {parts[-1]}"


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"


def _anomaly(name: str, message: str, transactions: Sequence[Transaction]) -> Anomaly:
    """Return an anomaly that shows a few of the transactions: those around the two that began closest together."""
    calls = [transaction.call.call for transaction in transactions]
    closest = min(range(len(calls) - 1), key=lambda n: calls[n + 1] - calls[n], default=0)
    examples = transactions[closest : closest + _SHOWN_MAX]
    lines = [message, *map(shown, examples)]
    if len(transactions) > len(examples):
        lines.append(f"and {len(transactions) - len(examples)} more")
    proof = tuple(transaction.call.invoke.index for transaction in examples)
    return Anomaly(name, examples[-1].call.complete.index, tuple(lines), proof=proof)
