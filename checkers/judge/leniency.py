"""Finds the observations that a pass has excused: reads of null, failed comparisons, torn scans and revisions.

Each comes with a `Doubt`, whose other meaning is the model, the checker or the declaration that uses it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Literal

from msgspec import structs

from splitbrain.checkers.history import READS, SCAN, CheckerCall, History, Op, is_mismatch
from splitbrain.checkers.history.assumptions import VALID, Alternative, Doubt, assume_field, assume_option
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.scans import ATOMIC, NON_ATOMIC
from splitbrain.checkers.history.values import KEY_CHARS, freeze, show
from splitbrain.checkers.judge.errors import IF_MISMATCH, REASONS, SAYS_NOTHING
from splitbrain.checkers.judge.strength import LateReads, accesses
from splitbrain.checkers.linear import scans
from splitbrain.checkers.models import Model, MultiRegister, Register, details_of
from splitbrain.checkers.models.registers import LENIENT_MODELS, ReportingKv, StringKv
from splitbrain.checkers.models.revisions import REVISION_MODELS
from splitbrain.checkers.verdict.unchecked import Unchecked

#: The words of these parts in `NAMED_ASSUMPTIONS`. The second is also the name of a checker.
NULLS, REVISIONS = "nulls", "revisions"
#: What a check has left out, and the doubt that this raises.
Excuse = tuple[Unchecked, Doubt]


def _doubt(part: str, op: Op, shown: str, chosen: str, *stricter: Alternative) -> Doubt:
    """Return the doubt about a part of the events that are like `op`; `shown` is its value there."""
    noun = {NULLS: "result", REASONS: "failure", REVISIONS: "revision"}.get(part, part)
    subject = f"the {noun} of the {op.f} at index {op.index} ({shown})"
    remedy = assume_option(NON_ATOMIC if part == "atomicity" else part)
    return Doubt(subject, VALID, stricter, remedy, chosen, topic=f"{part} of {op.f}")


def _excuse(
    part: Literal["nulls", "atomicity"], events: Sequence[Op], shown: str, chosen: str, stricter: Alternative
) -> Excuse:
    """Count a part of these events, for a pass that is not tried again, such as that of a stored run."""
    first = events[0]
    unchecked = Unchecked(
        part=part, f=first.f, count=len(events), example=shown, index=first.index, options=(stricter.option,)
    )
    return unchecked, _doubt(part, first, shown, chosen, stricter)


def excused_nulls(history: History, model: Model) -> Iterator[Excuse]:
    """Yield the reads of null that a lenient model has excused."""
    if not isinstance(model, Register | MultiRegister) or model.strict_nil or NULLS in history.ignored:
        return
    if nulls := _suspect_nulls(history, model):
        stricter = replace(model, name=LENIENT_MODELS.get(model.name, model.name), strict_nil=True)
        absent = Alternative(target=stricter, meaning="if a read of null means that the key is absent")
        yield _excuse("nulls", nulls, "null", "was taken to match any value", absent)


def doubts_on_comparisons(history: History, model: Model) -> Iterator[Doubt]:
    """Yield a doubt if a cas has found another value, and the model draws no conclusion from that."""
    if not isinstance(model, Register) or model.uses_mismatch or REASONS in history.ignored:
        return
    for op in history.samples:
        if op.type == "fail" and is_mismatch(op, bare=history.bare_mismatch):
            stricter = replace(model, name=LENIENT_MODELS.get(model.name, model.name), uses_mismatch=True)
            yield _doubt(
                REASONS, op, "mismatch", SAYS_NOTHING, Alternative(target=stricter, meaning=IF_MISMATCH)
            )
            return


def _null_reads(events: Sequence[Op]) -> list[Op]:
    answers = (op for op in events if op.type == "ok" and type(op.process) is int)
    return [op for op in answers if any(is_read and value is None for is_read, _, value in accesses(op))]


def _suspect_nulls(history: History, model: Register | MultiRegister) -> list[Op]:
    """Return the reads of null that may be wrong: for a register, those that began after it had a value."""
    lines = history.lines
    if isinstance(model, MultiRegister):  # another step of the same transaction may contradict a null
        return _null_reads(lines)
    if not any(op.value is None and op.type == "ok" and op.f in READS for op in history.samples):
        return []
    if model.start is not None:
        return _null_reads(lines)
    if isinstance(lines, Events) and lines.table.late_null_read(False) == 0:
        return []
    late = LateReads()
    return [op for op in lines if type(op.process) is int and None in late.add(op, learns_from_reads=True)]


def excused_atomicity(history: History, model: Model) -> Iterator[Excuse]:
    """Yield the successful scans, if they were checked key by key and nothing declares that to be enough."""
    if not scans.has_scans(history, model) or scans.declared_atomicity(history, model) is not None:
        return
    if events := [op for op in history.lines if op.f == SCAN and op.type == "ok"]:
        atomic = Alternative((assume_field(ATOMIC),), meaning="if a scan is a snapshot")
        example = show(freeze(events[0].value), KEY_CHARS)
        yield _excuse("atomicity", events, example, "was not required", atomic)


def doubts_on_revisions(history: History, model: Model | None) -> Iterator[Doubt]:
    """Yield the doubts about revisions that the model, or a checker if that is None, has not used."""
    if REVISIONS in history.ignored or not history.has_revisions():
        return
    by_checker = Alternative(
        target=CheckerCall(REVISIONS), meaning="if revisions must never repeat or go back"
    )
    stricter = [by_checker]
    events = [op for op in history.samples if op.revision is not None]
    of_scans = [op for op in events if op.f == SCAN]
    if model is not None and ("revision" in details_of(model) or model.name in REVISION_MODELS):
        events = []
    elif isinstance(model, Register | ReportingKv | StringKv) and "append" not in history.client_fs():
        # Reads report the revision of their key in some histories, and that of the store in others.
        by_model = Alternative(
            target="revision-register", meaning="if the revision of a key must never go back"
        )
        stricter = [by_model, structs.replace(by_model, rewrite=_without_revisions_of_the_store)]
    if events:
        yield _doubt(REVISIONS, events[0], str(events[0].revision), "was not checked", *stricter)
    # No model checks the revision of a scan.
    if of_scans and model is not None and scans.has_scans(history, model):
        yield _doubt(REVISIONS, of_scans[0], str(of_scans[0].revision), "was not checked", by_checker)


def _without_revisions_of_the_store(history: History) -> History:
    """Remove the revisions of reads, provided that they are right as those of the whole store."""
    from splitbrain.checkers.workloads.revisions import check_revisions  # noqa: PLC0415 - few histories need it

    if check_revisions(history, reads="store").valid != "valid":
        return history
    lines = [structs.replace(op, revision=None) if op.f in READS else op for op in history.lines]
    return history.with_lines(lines)
