"""Finds out which statements of a log form one transaction.

    connection  ID  statement   belongs to
    1           7   begin       a new transaction, A
    2           7   begin       a new transaction, B: since two connections begin a 7, IDs count within each
    1           7   write x=1   A, by its ID
    2               commit      B, by its connection
    2               read x      no transaction, so it stands alone (autocommit)

A statement belongs to the open transaction with its ID, or else to that of its connection. A `Call` is an invocation
with its completion, and its `Tag` holds its connection and ID. A *control* is a begin, a commit or a rollback.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field

from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.history.calls import Call
from splitbrain.checkers.history.synonyms import BEGIN, COMMIT, CONTROLS, ROLLBACK
from splitbrain.checkers.interpret.statement_tags import Tag


@dataclass(slots=True, eq=False)
class Group:
    """The statements of a transaction with its begin and its end, or one operation that stands alone."""

    connection: Hashable
    txn: Hashable = None
    is_alone: bool = False
    calls: list[Call] = field(default_factory=list)


def groups_of(history: History, calls: Sequence[Call], tags: Sequence[Tag]) -> list[Group]:
    """Divide the calls into transactions, and return those in the order of their first calls.

    Raises:
        HistoryError: the connections and IDs do not say to which transaction a call belongs.
    """
    identified = list(_identified(calls, tags))
    # In a log without any begin, as with Python's DB-API, a connection that commits or rolls back opens each
    # transaction implicitly, with its first statement.
    implicit_connections = set()
    if all(call.f != BEGIN for call in calls):
        for call, connection, txn in identified:
            if call.f in CONTROLS and txn is None:
                implicit_connections.add(connection)

    groups = []
    open_by_id: dict[Hashable, Group] = {}
    open_by_connection: dict[Hashable, Group] = {}
    for call, connection, txn in identified:
        is_end = call.f in (COMMIT, ROLLBACK)
        group = open_by_id.get(txn)
        if group is None:
            group = _of_connection(history, call, connection, txn, open_by_connection.get(connection))
        if group is None and is_end:  # it ends nothing, such as a rollback after a commit that failed
            continue
        # A begin always starts a new transaction. One that is still open then stays without an end.
        if group is None or call.f == BEGIN:
            is_alone = call.f != BEGIN and txn is None and connection not in implicit_connections
            group = Group(connection, txn, is_alone)
            groups.append(group)
        group.calls.append(call)

        if is_end:
            open_by_id.pop(group.txn, None)
            if open_by_connection.get(group.connection) is group:
                del open_by_connection[group.connection]
        elif not group.is_alone:
            open_by_connection[group.connection] = group
            if group.txn is not None:
                open_by_id[group.txn] = group
    return groups


def _identified(calls: Sequence[Call], tags: Sequence[Tag]) -> Iterator[tuple[Call, Hashable, Hashable]]:
    """Yield each call with its connection, and with an ID of its transaction that is valid in the whole log.

    If two connections each begin a transaction 7, the IDs are (connection, 7). If no ID is reused like that, it
    is (None, 7), so that a transaction may span connections. A call without an ID gets None.
    """
    # The connections that have a control, by (its ID, whether it is a begin).
    controllers: dict[tuple[Hashable, bool], set[Hashable]] = defaultdict(set)
    for call, tag in zip(calls, tags, strict=True):
        if call.f in CONTROLS and tag.txn is not None:
            controllers[tag.txn, call.f == BEGIN].add(tag.connection)
    are_global = bool(controllers) and all(len(connections) == 1 for connections in controllers.values())
    # If the log has commits, but no control has the ID 0, then 0 only fills the field of a call without an ID.
    has_commits = any(call.f == COMMIT for call in calls)
    zero_means_none = has_commits and all(txn != 0 for txn, _is_begin in controllers)

    for call, (connection, txn, _changed, _verb) in zip(calls, tags, strict=True):
        if txn is None or (zero_means_none and txn == 0):
            yield call, connection, None
        elif are_global:
            yield call, connection, (None, txn)
        else:
            yield call, connection, (connection, txn)


def _of_connection(
    history: History, call: Call, connection: Hashable, txn: Hashable, current: Group | None
) -> Group | None:
    """Return `current`, the open transaction of the call's connection, if the call belongs to it; else None.

    No open transaction has the call's ID `txn`, which may be None.
    """
    if call.f in CONTROLS and connection is None and txn is None:
        raise error_at(
            history, call, "has no connection or ID; give --field process=FIELD or --field txn=FIELD"
        )
    if current is None or connection is None:
        return None
    if current.txn is None:  # it was opened without an ID, so only the connection counts
        return current
    if txn is None:
        # A commit or rollback need not repeat the ID. Any other call without one is outside the transaction.
        return current if call.f in (COMMIT, ROLLBACK) else None
    # The call has another ID. Between a begin and its end, that is a mistake in the log.
    opening = current.calls[0]
    if opening.f == BEGIN and call.f not in (BEGIN, ROLLBACK):
        index = opening.invoke.index
        raise error_at(
            history,
            call,
            f"has another ID than the begin at index {index}; correct one, or end that transaction",
        )
    return None


def error_at(history: History, call: Call, problem: str) -> HistoryError:
    """Return the error for a call that cannot be grouped. It names the call's line in the file."""
    return HistoryError(f"{history.where(call.invoke.index)}: the {call.f} {problem}")
