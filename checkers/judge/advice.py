"""Notes on *rivals*: weaker or stricter guarantees than the chosen one. These notes never change a verdict.

A rival is an `Alternative` of an `Assumption` that has `is_advice` set; `checkers.judge.choice` proposes them.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from contextlib import suppress
from dataclasses import replace

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.history import (
    WRITES,
    CheckerCall,
    History,
)
from splitbrain.checkers.history.assumptions import Alternative, Assumption
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.judge.targets import Request, by_target
from splitbrain.checkers.models import Model, by_key
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.note import Note

#: Longer histories are not checked a second time for the sake of a note.
RIVAL_LINES_MAX = 50_000
_RIVAL_SECONDS = 5.0  # for all rivals together
#: Transactions have many weaker models. Together they get this share of the verdict's time, but at least the minimum.
_ISOLATION_SHARE, _ISOLATION_SECONDS_MIN = 0.25, 1.0


def advice_on(
    history: History, assumptions: Sequence[Assumption], verdict: Verdict, request: Request
) -> list[str]:
    """Return notes on the first rival that gives another verdict, and on the first undecided one before it."""
    seconds_max = _RIVAL_SECONDS
    if verdict.checker in ("rw-register", "list-append"):
        spent_s = 0.0 if request.budget.started_s is None else now_s() - request.budget.started_s
        seconds_max = min(seconds_max, max(_ISOLATION_SECONDS_MIN, _ISOLATION_SHARE * spent_s))
    deadline_s = now_s() + min(request.budget.seconds_left(), seconds_max)
    relevant = (
        assumption
        for assumption in assumptions
        if assumption.is_advice and verdict.valid in assumption.overturns
    )
    notes: list[str] = []
    for rival in (
        rival
        for assumption in relevant
        for rival in assumption.alternatives
        if not _is_ruled_out(rival, verdict)
    ):
        # Each rival gets half of the remaining time, so that some is left for the others.
        seconds, validity = (deadline_s - now_s()) / 2, "unknown"
        if seconds > 0 and len(history) <= RIVAL_LINES_MAX:
            budget = replace(request.budget, seconds=seconds, started_s=now_s())
            try:
                validity = (
                    by_target(history, rival.target, replace(request.brief(), budget=budget))
                    .verdicts[0]
                    .valid
                )
            except ValueError:  # the operations or the initial value do not fit it
                continue
        if validity == "unknown":
            doubt = "The verdict may differ with that option; a quick trial was inconclusive"
            # Only the first undecided rival gets a note.
            notes = notes or [f"use {rival.option} {rival.meaning}. {doubt}"]
        elif validity != verdict.valid:
            return [*notes, f"the history is {validity} with {rival.option}; use that option {rival.meaning}"]
    return notes


def notes_on_missed_commits(history: History, verdict: Verdict, request: Request) -> list[str]:
    """Return a note if a log of statements passes only because its level ignores sessions or real time."""
    if verdict.valid != "valid" or not history.origin.has_statements or len(history) > RIVAL_LINES_MAX:
        return []
    if verdict.checker not in ("rw-register", "list-append"):
        return []
    from splitbrain.checkers.transactions.isolation import MODELS, canonical  # noqa: PLC0415 - only for transactions

    level = canonical(verdict.model)
    base = level.removeprefix("strong-session-")
    if f"strong-{base}" not in MODELS:  # it has real time already, or no such form
        return []
    rivals = {f"strong-{base}": "a transaction missed a commit that had finished before it began"}
    if level == base and history.names_processes:
        own = "a client missed its own earlier commit, or one that it had already seen"
        rivals = {f"strong-session-{base}": own, **rivals}
    for model, finding in rivals.items():
        seconds = min(request.budget.seconds_left(), _RIVAL_SECONDS) / 2
        if seconds <= 0:
            break
        trial = replace(request.brief(), budget=replace(request.budget, seconds=seconds, started_s=now_s()))
        call = CheckerCall(verdict.checker, {"model": model})
        with suppress(ValueError):  # the history lacks what that model needs
            if by_target(history, call, trial).verdicts[0].valid == "invalid":
                return [f"{finding}. {verdict.model} permits that; --model {model} forbids it"]
    return []


def notes_on_shared_revision(history: History, model: Model | None) -> list[str]:
    """Return a note if writes of two keys have the same revision, which a model that checks each key cannot see."""
    if model is None or not by_key(model) or "revisions" in history.ignored or not history.has_revisions():
        return []
    keys: dict[int | str, Hashable] = {}  # of the pending operations, by process
    writes: dict[int, tuple[Hashable, int]] = {}  # the key and the index of the first, by revision
    for op in map(history.lines.__getitem__, range(min(len(history), RIVAL_LINES_MAX))):
        if op.type == "invoke":
            keys[op.process] = hashable(op.key)
        elif op.type == "ok" and op.f in WRITES and op.revision:
            key, index = writes.setdefault(op.revision, (keys.get(op.process), op.index))
            if key != keys.get(op.process):
                return [
                    Note(
                        f"the writes at index {index} and {op.index} have different keys and the same revision "
                        f"{op.revision}; use --model revision-kv if revisions count the writes of the whole store",
                        code="shared revision",
                    )
                ]
    return []


def _is_ruled_out(rival: Alternative, verdict: Verdict) -> bool:
    """Whether the anomalies that were found already violate the rival's isolation level."""
    level = rival.target.options.get("model") if isinstance(rival.target, CheckerCall) else None
    return level in (*verdict.violated, *verdict.also_violated)
