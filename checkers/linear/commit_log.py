"""A second, stricter linearizability verdict, which uses the system's committed log to resolve unknown outcomes.

Invariants
    1. This verdict is reported as ``linearizable-with-log``, beside the ordinary one. If it alone is invalid, the
       clients' observations contradict the system's log.
    2. The log must have every entry that was committed up to the end of the history. A system that cannot guarantee
       this exports no log.
    3. The log only adds constraints, so a history that is invalid without it stays invalid.

Theory of operation
    An indeterminate (``info``) operation may take effect at any later time or never, and a long run has many. A
    replicated log resolves most of them: it gives the position of each request of an operation (`LoggedRequest`).

    - *No request is in the log*: the operation never happened, since only committed entries are applied. It is dropped.
    - *A blind write of a register whose only request is in the log* counts as ``ok`` at the time when its entry was
      first known to be committed, since every later request must see it. A write is *blind* if it takes effect
      whatever the register holds, unlike a cas.
    - *Any other operation in the log*, such as a cas or one with several requests, stays ``info``. Knowing that it
      happened adds no constraint, because it could always be the last operation.

    Two cases are violations under any model: an ``ok`` operation whose only request is not in the log (a lost update),
    and a blind write that completed as ``fail`` although its request is in the log.

    An operation without requests, such as a read, is unchanged.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import msgspec

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History, HistoryError, Op
from splitbrain.checkers.linear import check_linearizable
from splitbrain.checkers.models import Model, Register
from splitbrain.checkers.verdict import ConfirmationScope, Verdict
from splitbrain.checkers.verdict.note import Note
from splitbrain.checkers.verdict.words import counted

CHECKER = "linearizable-with-log"
_BLIND_WRITES = frozenset({"write", "put"})
_LISTED_MAX = 8  # the most operations or keys that a report lists


class LoggedRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A client request that takes effect only through a log entry.

    Attributes:
        op: the `Op.index` of the invocation of the operation that sent it.
        client: the sender's name in the system.
        seq: the request's sequence number.
        index: the index of its first entry in the committed log; None if it has none.
        time_ns: when that entry was first known to be committed, on the history's clock; None if unknown.
    """

    op: int
    client: str
    seq: int
    index: int | None = None
    time_ns: int | None = None


_encode = msgspec.json.Encoder().encode


def encode_log(requests: Iterable[LoggedRequest]) -> bytes:
    """Encode requests as JSON lines."""
    return b"".join(_encode(request) + b"\n" for request in requests)


class Narrowed(NamedTuple):
    """A history whose indeterminate operations were resolved by the log.

    Attributes:
        history: the resulting history.
        left_out: the number of indeterminate operations that were dropped, because they never happened.
        bounded: the number of indeterminate writes that became ``ok``, with their commit times as completion times.
        lost: the invocation indexes of ``ok`` operations that are not in the log.
        denied: the invocation indexes of writes that were reported as ``fail``, but are in the log.
    """

    history: History
    left_out: int
    bounded: int
    lost: tuple[int, ...]
    denied: tuple[int, ...]


def narrowed(history: History, requests: Iterable[LoggedRequest], *, bounds_writes: bool = True) -> Narrowed:
    """Resolve the indeterminate operations of a history by the committed log.

    Args:
        history: the history of the run.
        requests: all requests of the run's operations that need a log entry.
        bounds_writes: whether ``write`` and ``put`` are blind writes in this model. Only then may an indeterminate one
            become ``ok`` at its commit time.

    Raises:
        HistoryError: a request belongs to no invocation of the history, so the log is from another run.
    """
    requests_by_op: dict[int, list[LoggedRequest]] = {}
    for request in requests:
        requests_by_op.setdefault(request.op, []).append(request)
    positions = _event_positions(history, requests_by_op)
    # Classify each operation. Drop the events of one that never happened, and give a bounded write a new completion.
    ops_by_fate: dict[str, list[int]] = {"left out": [], "lost": [], "denied": []}
    dropped_positions: set[int] = set()
    new_completions: list[Op] = []
    for op_index, op_requests in requests_by_op.items():
        invocation_position, completion_position = positions[op_index]
        invocation, completion = (
            history.lines[invocation_position],
            None if completion_position is None else history.lines[completion_position],
        )
        is_blind = bounds_writes and invocation.f in _BLIND_WRITES and len(op_requests) == 1
        fate = _classify(completion, op_requests, is_blind=is_blind)
        if fate in ops_by_fate:
            ops_by_fate[fate].append(op_index)
        if fate == "left out":
            dropped_positions |= (
                {invocation_position}
                if completion_position is None
                else {invocation_position, completion_position}
            )
        elif fate == "bounded" and history.timed and op_requests[0].time_ns is not None:
            dropped_positions |= set() if completion_position is None else {completion_position}
            new_completions.append(
                _completion_at(invocation, completion, max(op_requests[0].time_ns, invocation.time_ns))
            )
    kept_events = [line for position, line in enumerate(history.lines) if position not in dropped_positions]
    narrowed_history = History(
        sorted(kept_events + new_completions, key=lambda line: line.time_ns)
        if new_completions
        else kept_events,
        source=history.source,
        timed=history.timed,
        bare_mismatch=history.bare_mismatch,
        model=history.model,
        initial=history.initial,
        notes=history.notes,
        truncated=history.truncated,
    )
    lost, denied = (tuple(sorted(ops_by_fate[name])) for name in ("lost", "denied"))
    return Narrowed(narrowed_history, len(ops_by_fate["left out"]), len(new_completions), lost, denied)


def _classify(completion: Op | None, requests: Sequence[LoggedRequest], *, is_blind: bool) -> str:
    """Return ``bounded``, ``left out``, ``lost`` or ``denied`` (see `Narrowed`), or "" to keep the operation."""
    is_logged = any(request.index is not None for request in requests)
    if completion is None or completion.type == "info":
        if not is_logged:
            return "left out"
        return "bounded" if is_blind else ""
    if completion.type == "ok":
        return "lost" if len(requests) == 1 and not is_logged else ""
    return "denied" if is_logged and is_blind else ""


def check_with_log(
    history: History,
    model: Model,
    requests: Iterable[LoggedRequest],
    *,
    budget: Budget | None = None,
    confirm: ConfirmationScope = "counterexample",
) -> Verdict:
    """Decide whether the history is linearizable, assuming that the system's log is correct.

    Raises:
        HistoryError: see `narrowed` and `check_linearizable`.
    """
    resolved = narrowed(history, requests, bounds_writes=isinstance(model, Register))
    verdict = check_linearizable(resolved.history, model, budget=budget, confirm=confirm)
    # The two linearizability checkers contradict each other. That is a bug in splitbrain, so add nothing to its report.
    if verdict.has_disagreement:
        return replace(verdict, checker=CHECKER)
    contradictions = (
        *_contradiction(resolved.lost, "completed as ok but are not in the committed log"),
        *_contradiction(resolved.denied, "completed as fail but are in the committed log"),
    )
    # Name the violations, such as "stale read".
    if verdict.valid == "invalid" and isinstance(model, Register):
        from splitbrain.checkers.linear import anomalies  # noqa: PLC0415 - only for invalid histories

        keys = verdict.failing_keys[:_LISTED_MAX] if verdict.keys > 1 else None
        named_anomalies = anomalies.find_anomalies(
            resolved.history, model, configurations=anomalies.CONFIGURATIONS_MAX, keys=keys
        )
        verdict = anomalies.with_names(verdict, named_anomalies)
    log_anomalies = (
        ("acknowledged request not in the log", resolved.lost),
        ("failed write in the log", resolved.denied),
    )
    return replace(
        verdict,
        anomaly_names=(*(name for name, ops in log_anomalies if ops), *verdict.anomaly_names),
        valid="invalid" if contradictions else verdict.valid,
        checker=CHECKER,
        cause=None if contradictions else verdict.cause,
        # If only the log makes the verdict invalid, the second checker's confirmation was of another verdict.
        confirmation=None if contradictions and verdict.valid != "invalid" else verdict.confirmation,
        evidence=(*contradictions, *verdict.evidence),
        notes=(
            *verdict.notes,
            Note(
                "the committed log settles some unknown outcomes: "
                f"{counted(resolved.left_out, 'operation')} never took effect, and "
                f"{counted(resolved.bounded, 'operation')} took effect at a known commit time or earlier",
                code="settled by the log",
            ),
        ),
    )


def _contradiction(ops: Sequence[int], description: str) -> tuple[str, ...]:
    """Return one line of evidence that lists these invocation indexes, or no line if there are none."""
    if not ops:
        return ()
    shown = ", ".join(map(str, ops[:_LISTED_MAX])) + (", ..." if len(ops) > _LISTED_MAX else "")
    return (f"operations that {description}: {len(ops)} (invoked at history index {shown})",)


def _completion_at(invocation: Op, completion: Op | None, at_ns: int) -> Op:
    """Return an ``ok`` completion, at this time, for a write that is in the log."""
    index = invocation.index if completion is None else completion.index
    return Op(index, at_ns, invocation.process, "ok", invocation.f, invocation.key, invocation.value)


def _event_positions(
    history: History, logged_indexes: Mapping[int, object]
) -> dict[int, tuple[int, int | None]]:
    """Map each invocation's `Op.index` to the positions of the invocation and its completion in the history.

    Raises:
        HistoryError: an index in `logged_indexes` is not that of an invocation.
    """
    positions: dict[int, tuple[int, int | None]] = {}
    # By process, the pending invocation's index and position.
    open_calls: dict[int | str, tuple[int, int]] = {}
    for position, line in enumerate(history.lines):
        if type(line.process) is not int:
            continue
        if line.type == "invoke":
            open_calls[line.process] = (line.index, position)
            positions[line.index] = (position, None)
        elif line.process in open_calls:
            index, call_position = open_calls.pop(line.process)
            positions[index] = (call_position, position)
    for op in logged_indexes:
        if op not in positions:
            raise HistoryError(
                f"the committed log refers to an operation invoked at index {op}, but "
                f"{history.source or 'the history'} has no invocation at that index; use the log and "
                "the history of the same run"
            )
    return positions
