"""Linearizability bounded by the system's committed log: a second, narrower verdict, which trusts that log.

Rules of this module
    1. This verdict is reported as ``linearizable-with-log``, beside the ordinary one. If it alone is invalid, the
       clients' observations contradict the system's log.
    2. The log must have every entry that was committed up to the end of the history. A system that cannot guarantee
       this exports no log.
    3. The history is only made narrower, so what is invalid without the log stays invalid.

Theory of operation
    An ``info`` operation may take effect at any later time or never, and a long run has many. A replicated log settles
    most of them: it gives the position of each request that an operation made (`LoggedRequest`).

    - *None of them is in the log*: the operation never happened, for only what is committed is applied. It is left out.
    - *A blind write of a register whose one request is in the log* counts as ``ok`` at the time when its entry was
      first known to be committed, since every later request must see it.
    - *Any other operation in the log*, such as a cas or one with several requests, stays ``info``. Knowing that it
      happened adds no constraint, because it could always be the last operation.
    - *An operation with one request that was answered ``ok``, and whose request is not in the log*: a lost update,
      whatever the model says. *A blind write that was answered ``fail``, and whose request is in it*: a definite answer
      that was wrong.

    An operation without requests (a read) is left as it is.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import msgspec

from splitbrain.checkers.history import History, HistoryError, Op
from splitbrain.checkers.linear import Budget, check_linearizable
from splitbrain.checkers.models import Model, Register
from splitbrain.checkers.verdict import ConfirmationScope, Verdict
from splitbrain.checkers.verdict.words import counted

CHECKER = "linearizable-with-log"
_BLIND = frozenset({"write", "put"})
_SHOWN = 8


class LoggedRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """A request that needs an entry of the log.

    Attributes:
        op: `Op.index` of the invocation of the operation that made it.
        client: the sender's name in the system.
        seq: the request's sequence number.
        index: of its first entry in the committed log; None where it is not in it.
        time_ns: when that entry was first known to be committed, on the clock of the history; None where unknown.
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
    """A history as the log bounds it.

    Attributes:
        history: the narrower one.
        left_out: how many operations never happened.
        bounded: how many became ``ok`` at their commit times.
        lost: indexes of the invocations of operations that were answered ``ok`` and are not in the log.
        denied: of writes that were answered ``fail`` and are in it.
    """

    history: History
    left_out: int
    bounded: int
    lost: tuple[int, ...]
    denied: tuple[int, ...]


def narrowed(history: History, requests: Iterable[LoggedRequest], *, bounds_writes: bool = True) -> Narrowed:
    """Settle the indeterminate operations of a history by the committed log.

    Args:
        history: of which every operation that needs the log has its requests in `requests`.
        requests: of the whole run.
        bounds_writes: whether ``write`` and ``put`` have an effect whenever they are applied.

    Raises:
        HistoryError: a request belongs to no invocation of the history, so the log is not of this run.
    """
    by_op: dict[int, list[LoggedRequest]] = {}
    for request in requests:
        by_op.setdefault(request.op, []).append(request)
    ends = _completions(history, by_op)
    found: dict[str, list[int]] = {"left out": [], "lost": [], "denied": []}
    drop: set[int] = set()
    happened: list[Op] = []
    for op, mine in by_op.items():
        call_place, end_place = ends[op]
        call, end = history.lines[call_place], None if end_place is None else history.lines[end_place]
        is_blind = bounds_writes and call.f in _BLIND and len(mine) == 1
        what = _classify(end, mine, is_blind=is_blind)
        if what in found:
            found[what].append(op)
        if what == "left out":
            drop |= {call_place} if end_place is None else {call_place, end_place}
        elif what == "bounded" and history.timed and mine[0].time_ns is not None:
            drop |= set() if end_place is None else {end_place}
            happened.append(_completion_at(call, end, max(mine[0].time_ns, call.time_ns)))
    kept = [line for place, line in enumerate(history.lines) if place not in drop]
    narrower = History(
        sorted(kept + happened, key=lambda line: line.time_ns) if happened else kept,
        source=history.source,
        timed=history.timed,
        bare_mismatch=history.bare_mismatch,
        model=history.model,
        initial=history.initial,
        notes=history.notes,
        truncated=history.truncated,
    )
    lost, denied = (tuple(sorted(found[name])) for name in ("lost", "denied"))
    return Narrowed(narrower, len(found["left out"]), len(happened), lost, denied)


def _classify(end: Op | None, requests: Sequence[LoggedRequest], *, is_blind: bool) -> str:
    """Return ``bounded``, ``left out``, ``lost`` or ``denied`` (see `Narrowed`), or "" to keep the operation."""
    is_logged = any(request.index is not None for request in requests)
    if end is None or end.type == "info":
        return "bounded" if is_logged and is_blind else "" if is_logged else "left out"
    if end.type == "ok":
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
    """Whether the history is linearizable if the system's log is believed; see the module.

    Raises:
        HistoryError: see `narrowed` and `check_linearizable`.
    """
    narrower = narrowed(history, requests, bounds_writes=isinstance(model, Register))
    verdict = check_linearizable(narrower.history, model, budget=budget, confirm=confirm)
    if verdict.has_disagreement:
        return replace(verdict, checker=CHECKER)
    contradictions = (
        *_contradiction(narrower.lost, "completed as ok but are not in the committed log"),
        *_contradiction(narrower.denied, "completed as fail but are in the committed log"),
    )
    if verdict.valid == "invalid" and isinstance(model, Register):
        from splitbrain.checkers.linear import anomalies  # noqa: PLC0415 - only for invalid histories

        keys = verdict.failing_keys[:_SHOWN] if verdict.keys > 1 else None
        found = anomalies.find_anomalies(
            narrower.history, model, configurations=anomalies.CONFIGURATIONS_MAX, keys=keys
        )
        verdict = anomalies.with_names(verdict, found)
    mismatches = (
        ("acknowledged request not in the log", narrower.lost),
        ("failed write in the log", narrower.denied),
    )
    return replace(
        verdict,
        anomaly_names=(*(name for name, ops in mismatches if ops), *verdict.anomaly_names),
        valid="invalid" if contradictions else verdict.valid,
        checker=CHECKER,
        cause=None if contradictions else verdict.cause,
        confirmation=None if contradictions and verdict.valid != "invalid" else verdict.confirmation,
        evidence=(*contradictions, *verdict.evidence),
        notes=(
            *verdict.notes,
            (
                "the committed log settles some unknown outcomes: "
                f"{counted(narrower.left_out, 'operation')} never took effect, and "
                f"{counted(narrower.bounded, 'operation')} took effect at a known commit time or earlier"
            ),
        ),
    )


def _contradiction(ops: Sequence[int], what: str) -> tuple[str, ...]:
    if not ops:
        return ()
    shown = ", ".join(map(str, ops[:_SHOWN])) + (", ..." if len(ops) > _SHOWN else "")
    return (f"operations that {what}: {len(ops)} (invoked at history index {shown})",)


def _completion_at(call: Op, end: Op | None, at_ns: int) -> Op:
    """The completion of a write that is in the log."""
    index = call.index if end is None else end.index
    return Op(index, at_ns, call.process, "ok", call.f, call.key, call.value)


def _completions(history: History, wanted: Mapping[int, object]) -> dict[int, tuple[int, int | None]]:
    """Places of the invocation and of the completion, by the index of the invocation."""
    found: dict[int, tuple[int, int | None]] = {}
    open_calls: dict[int | str, tuple[int, int]] = {}
    for place, line in enumerate(history.lines):
        if type(line.process) is not int:
            continue
        if line.type == "invoke":
            open_calls[line.process] = (line.index, place)
            found[line.index] = (place, None)
        elif line.process in open_calls:
            index, call_place = open_calls.pop(line.process)
            found[index] = (call_place, place)
    for op in wanted:
        if op not in found:
            raise HistoryError(
                f"the committed log refers to an operation invoked at index {op}, but "
                f"{history.source or 'the history'} has no invocation at that index; use the log and "
                "the history of the same run"
            )
    return found
