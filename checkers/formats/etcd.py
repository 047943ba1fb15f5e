"""Operations as etcd's robustness tests store them, in the words of the model ``revision-kv``.

Rules of this module
    1. ``Input`` is a request, ``Output`` its response: of a range, or of a transaction with conditions.
    2. etcd begins at revision 1, and the model at 0: all revisions are one less here.
    3. Reads of an old revision, compactions, defragmentations and new leases change nothing that a model knows, and are
       left out with a note. A lease that is revoked deletes keys, of which no model knows the owner: it is refused.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from splitbrain.checkers.formats.positions import Position
from splitbrain.checkers.history import HistoryError, OpType

MODEL = "revision-kv"
_SKIPPED = frozenset({"leaseGrant", "defragment", "compact"})
_TYPES = _SKIPPED | {"range", "txn", "leaseRevoke"}


class Span(NamedTuple):
    """An operation and what came of it.

    Attributes:
        f: what was asked.
        key: of what.
        argument: as in an invocation.
        result: as in a completion.
        kind: how it ended.
        error: why, where it did not succeed.
        revision: see `Op`.
    """

    f: str
    key: Any = None
    argument: Any = None
    result: Any = None
    kind: OpType = "ok"
    error: str | None = None
    revision: int | None = None


def is_request(value: Any) -> bool:
    """Whether that is a request of etcd's tests."""
    return isinstance(value, Mapping) and value.get("Type") in _TYPES


def span_of(row: Mapping[str, Any], where: Position, notes: dict[str, None]) -> Span | None:
    """The operation, None where there is nothing to check in it.

    Raises:
        HistoryError: no model can speak of it.
    """
    request: Mapping[str, Any] = row.get("input") or {}
    if not is_request(request):
        raise HistoryError(f"{where} has no request of etcd, as those before it: correct or remove it")
    response: Mapping[str, Any] = row.get("output") or {}
    kind = request.get("Type")
    if kind in _SKIPPED:
        return None
    try:
        if kind == "range":
            return _range(request["Range"], response, notes)
        if kind == "txn":
            return _txn(request["Txn"], response)
    except (KeyError, TypeError, AttributeError) as error:
        raise HistoryError(
            f"{where} is no {kind} as etcd's robustness tests write it ({type(error).__name__}: {error})"
        ) from None
    lease = (request.get("LeaseRevoke") or {}).get("LeaseID")
    raise HistoryError(
        f"{where} revokes the lease {lease}, which deletes its keys, and no model knows leases: record without leases"
    )


def _ended(response: Mapping[str, Any]) -> tuple[OpType, str | None]:
    error = response.get("Error") or response.get("ClientError")
    known = not error and (response.get("Txn") is not None or response.get("Range") is not None)
    return ("ok" if known else "info"), str(error) if error else None


def _range(asked: Mapping[str, Any], response: Mapping[str, Any], notes: dict[str, None]) -> Span | None:
    if asked.get("Revision"):
        notes.setdefault("reads of an old revision were left out: no model looks back")
        return None
    kind, error = _ended(response)
    pairs = ((response.get("Range") or {}).get("KVs")) or []
    key = asked.get("Start")
    if not asked.get("End"):
        value = _value(pairs[0].get("Value")) if pairs else None
        revision = pairs[0]["ModRevision"] - 1 if pairs and pairs[0].get("ModRevision") else None
        return Span("get", key, None, value, kind, error, revision)
    notes.setdefault(
        "reads of a range of keys count for the keys that they found, not for those that they missed"
    )
    if kind != "ok" or not pairs:
        return None
    argument = {"compare": [], "then": [["get", pair["Key"]] for pair in pairs], "else": []}
    result = {"succeeded": True, "results": [_value(pair.get("Value")) for pair in pairs]}
    return Span("txn", None, argument, result, kind, error, _revision(response))


def _txn(asked: Mapping[str, Any], response: Mapping[str, Any]) -> Span:
    kind, error = _ended(response)
    then = [_command(one) for one in asked.get("OperationsOnSuccess") or ()]
    compare = [_condition(one) for one in asked.get("Conditions") or ()]
    other = [_command(one) for one in asked.get("OperationsOnFailure") or ()]
    argument = {"compare": compare, "then": then, "else": other}
    answer = response.get("Txn") or {}
    succeeded = not answer.get("Failure")
    results = [
        _result(command[0], one)
        for command, one in zip(then if succeeded else other, answer.get("Results") or (), strict=False)
    ]
    result = {"succeeded": succeeded, "results": results}
    return Span("txn", None, argument, result if kind == "ok" else None, kind, error, _revision(response))


def _revision(response: Mapping[str, Any]) -> int | None:
    revision = response.get("Revision") or 0
    return revision - 1 if revision > 0 else None


def _condition(one: Mapping[str, Any]) -> list[Any]:
    if one.get("ExpectedVersion"):
        return [one["Key"], "version", "=", one["ExpectedVersion"]]
    revision = one.get("ExpectedRevision") or 0
    return [one["Key"], "mod", "=", revision - 1 if revision else 0]


def _command(one: Mapping[str, Any]) -> list[Any]:
    if one["Type"] == "put-operation":
        return ["put", one["Put"]["Key"], _value(one["Put"].get("Value"))]
    if one["Type"] == "delete-operation":
        return ["delete", one["Delete"]["Key"]]
    if one["Range"].get("End"):
        raise KeyError("a range of several keys within a transaction")
    return ["get", one["Range"]["Start"]]


def _result(command: str, one: Mapping[str, Any]) -> Any:
    if command == "put":
        return None
    if command == "delete":
        return one.get("Deleted") or 0
    pairs = one.get("KVs") or []
    return _value(pairs[0].get("Value")) if pairs else None


def _value(value: Any) -> Any:
    """What a key holds; of long values the tests keep a number instead."""
    if not isinstance(value, Mapping):
        return value
    return f"hash:{value['Hash']}" if value.get("Hash") else value.get("Value", "")
