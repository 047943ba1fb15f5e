"""The result of judging a history, and the rules by which too little evidence makes a pass ``unknown``."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from splitbrain.checkers.history import (
    READS,
    SCAN,
    History,
    Op,
    is_transaction,
    step_name,
)
from splitbrain.checkers.history.assumptions import Doubt
from splitbrain.checkers.history.calls import calls_of
from splitbrain.checkers.history.values import same
from splitbrain.checkers.judge.errors import ErrorCounts
from splitbrain.checkers.judge.stored_verdict import verdicts_of_run
from splitbrain.checkers.judge.trials import Trial
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.validation import UserModel
from splitbrain.checkers.verdict import Verdict, merge
from splitbrain.checkers.verdict.unchecked import Unchecked
from splitbrain.checkers.workloads.stats import client_errors

NOTHING_ANSWERED = "no operation succeeded: there is nothing to check"
_READING_TRANSACTION = "transaction with a read"
#: The names of the operations whose results reveal the state.
OBSERVERS = READS | {
    SCAN,
    "final-read",
    "read-init",
    "contains",
    "contains?",
    "dequeue",
    "pop",
    "drain",
    "peek",
    "size",
}


@dataclass(frozen=True, slots=True)
class Judgement:
    """The verdicts on a history.

    Attributes:
        verdicts: that of the model, if there is one, and then those of the checkers.
        model: the model that was used.
        why: the reason for that choice, if the user did not name it.
        history: as the model saw it, with the model's names for the operations.
        is_requested: whether the user named the model or the checkers.
        unchecked: the data that the checks left out, each part with the doubt that it raises about a pass.
        doubts: the other doubts that the checks have raised.
        trials: the assumptions behind the verdicts, and how each was tested.
    """

    verdicts: list[Verdict]
    model: Model | None = None
    why: str = ""
    history: History | None = None
    is_requested: bool = False
    unchecked: Mapping[Unchecked, Doubt] = field(default_factory=dict)
    doubts: tuple[Doubt, ...] = ()
    trials: tuple[Trial, ...] = ()

    def noting(self, notes: Sequence[str]) -> Judgement:
        """Return a copy with these notes added to the first verdict."""
        first, *others = self.verdicts
        return replace(self, verdicts=[replace(first, notes=(*first.notes, *notes)), *others])

    def verdict(self, history: History) -> Verdict:
        """Merge the verdicts with those that the run stored. A pass with too little evidence becomes ``unknown``.

        That includes a history whose reads never succeeded.
        """
        verdicts = [limited_by_evidence(verdict, history) for verdict in self.verdicts]
        if (
            all(verdict.valid == "valid" for verdict in verdicts)
            and (
                cause := why_unobserved(
                    self.history or history, by_names=not isinstance(self.model, UserModel)
                )
            )
            and not self._has_checked_absence(history)
        ):
            verdicts[0] = replace(verdicts[0], valid="unknown", code="no-success", cause=cause)
        return merge([*verdicts, *verdicts_of_run(history.source, verdicts, is_requested=self.is_requested)])

    def _has_checked_absence(self, history: History) -> bool:
        """Whether a read failed because its key may have been absent, and the pass has held with that as its result."""
        parts = ErrorCounts.of(history).parts("")
        return self.has_settled("absent") and any(part.part == "reasons" for part in parts)

    def has_settled(self, topic: str) -> bool:
        """Whether the verdict has held under another meaning of the doubt with this topic."""
        return any(
            isinstance(doubt, Doubt) and doubt.topic == topic and outcomes for doubt, outcomes in self.trials
        )


def limited_by_evidence(verdict: Verdict, history: History) -> Verdict:
    """Turn a pass into ``unknown`` if the history has too little evidence for it.

    That is so if it is truncated, if it lacks the start times that the check needs, or if no operation succeeded. A
    violation stands in all these cases, unless the missing part of a file could explain it.
    """
    if verdict.valid == "invalid" and history.truncated and history.origin.has_whole_operations:
        if not _may_lack_explanation(verdict, history):
            note = (
                "this is a violation only if every client appears before the cut; else check the whole file"
            )
            return replace(verdict, notes=(*verdict.notes, note))
        cause = "the history is truncated, and an operation that is missing may explain what the others saw"
        return Verdict(
            valid="unknown",
            code="truncated-history",
            cause=cause,
            checker=verdict.checker,
            model=verdict.model,
            operations=verdict.operations,
            notes=history.notes,
        )
    if verdict.valid != "valid":
        return verdict
    if history.truncated:
        cause = "the history is truncated, so only its beginning was checked; no violation was found there"
        return replace(verdict, valid="unknown", code="truncated-history", cause=cause)
    if lacks_real_time(verdict, history):
        cause = (
            "no violation was found, but the history has no invoke events, so stale reads cannot be "
            "detected; record the invocation of each operation too"
        )
        return replace(verdict, valid="unknown", code="no-real-time", cause=cause)
    if not history.has_answer():
        return replace(
            verdict, valid="unknown", code="no-success", cause=NOTHING_ANSWERED + client_errors(history)
        )
    return verdict


def _may_lack_explanation(verdict: Verdict, history: History) -> bool:
    """Whether an operation that a truncated file lacks may have begun before the violation was complete.

    Events are logged as they happen, but a whole operation only after its end. So if the file follows the times, each
    client may have begun a missing operation after its last one. If it has one log after another, any may be missing.
    """
    latest_start_ns = -math.inf
    last_ends_ns: dict[int, int] = {}  # by process
    for call in sorted(calls_of(history), key=lambda call: call.invoke.index):
        if call.complete.time_ns < latest_start_ns and call.status != "info":
            return True
        latest_start_ns = max(latest_start_ns, call.invoke.time_ns)
        last_ends_ns[call.process] = call.complete.time_ns
    cited = {*verdict.proof, *verdict.at[:1]}
    if len(last_ends_ns) < 2 or not cited:
        return True
    return max(op.time_ns for op in history.lines if op.index in cited) >= min(last_ends_ns.values())


def lacks_real_time(verdict: Verdict, history: History) -> bool:
    """Whether the history has only completions, and the check needs to know when operations began."""
    if not history.origin.lacks_start_times:
        return False
    from splitbrain.checkers.judge.catalogue import CHECKERS  # noqa: PLC0415 - most histories need none of these

    if verdict.parts:
        return any(lacks_real_time(part, history) for part in verdict.parts)
    if verdict.checker in {"list-append", "rw-register"}:
        # Of the isolation levels, only the strict and strong ones involve real time; the strong-session ones do not.
        return any(
            re.match("strict-|PL-SS|strong-(?!session)", model) for model in verdict.model.split(" and ")
        )
    return verdict.checker not in CHECKERS or CHECKERS[verdict.checker].uses_real_time


def why_unobserved(history: History, *, by_names: bool = True) -> str:
    """Explain that clients tried to read and never succeeded, so that any state would pass; "" if that is not so.

    Without `by_names`, as for a user-defined model, a read is an operation with no argument or with its own result.
    """
    failed = _failed_read(history) if by_names else _failed_query(history)
    if failed == _READING_TRANSACTION and history.origin.has_statements:
        return (
            "no transaction with a read was committed, so stale values could go unnoticed: each was rolled back, "
            "failed, or is still open where the log stops; end the readers with a commit"
        )
    return failed and no_read_succeeded(failed, client_errors(history, [failed]))


def no_read_succeeded(f: str, errors: str = "") -> str:
    """Return the cause of the verdict ``unknown`` for a history whose reads have this name and never succeeded."""
    cause = f"no {f} succeeded once the updates had begun, so wrong values could go unnoticed"
    return f"{cause}{errors}; find out why they fail"


def _failed_read(history: History) -> str:
    """Return the name of a read that was attempted after the first update, if none succeeded then; otherwise ""."""
    has_transactions = any(is_transaction(op.value) for op in history.samples)
    if not (has_transactions or history.client_fs() & OBSERVERS):
        return ""
    if _failed_read_among(history.samples) is None:
        return ""
    # Iterating over the lines would decode all of them first.
    return _failed_read_among(map(history.lines.__getitem__, range(len(history)))) or ""


def _failed_read_among(events: Iterable[Op]) -> str | None:
    """Like `_failed_read`, but None if a read has succeeded after an update, which no further event changes."""
    attempted_read, has_succeeded, is_updated = "", False, False
    for op in events:
        if type(op.process) is not int:
            continue
        # For each step of a transaction, or else for the one operation: whether it reads.
        if is_transaction(op.value):
            reads = [step_name(step) in ("r", SCAN) for step in op.value]
        else:
            reads = [op.f in OBSERVERS]
        if not is_updated and not all(reads):
            is_updated = True
            if has_succeeded:  # those reads have seen only the initial state
                attempted_read, has_succeeded = "", False
        if any(reads) and op.type == "ok":
            if is_updated:
                return None
            has_succeeded = True
        elif reads and all(reads):
            attempted_read = op.f if op.f in OBSERVERS else _READING_TRANSACTION
    return "" if has_succeeded else attempted_read


def _failed_query(history: History) -> str:
    """Do as `_failed_read` does, without relying on names. A *query* is an operation that has no argument.

    The state counts as observed if a query succeeded, or if any result differs from its argument. What was observed
    before the first operation with an argument was only the initial state, and does not count.
    """
    arguments: dict[int | str, object] = {}
    queries: set[str] = set()
    succeeded: set[str] = set()
    is_observed = is_updated = False
    for op in map(history.lines.__getitem__, range(len(history))):
        if op.type == "invoke" and type(op.process) is int:
            arguments[op.process] = op.value
            if op.value is None:
                queries.add(op.f)
            elif not is_updated:
                is_updated = True
                if succeeded:
                    queries, succeeded, is_observed = set(), set(), False
        elif op.type == "ok":
            succeeded.add(op.f)
            is_observed = is_observed or (
                op.value is not None and not same(op.value, arguments.get(op.process))
            )
            if is_observed and is_updated:
                return ""
    return min(queries, default="") if queries.isdisjoint(succeeded) else ""
