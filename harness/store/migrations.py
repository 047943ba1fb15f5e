"""Brings the runs of earlier releases into today's format. Their messages are parsed only here.

    up to    a run lacked
    0.1.0    the fraction of a fault's parameters (5 for 5.0), nanoseconds, and the revisions of all but registers
    0.3.0    findings, `StoredFault.text`, kills among the node events, and performed.json
    0.4.0    `Results.failures`; early ones also `signature` (`harness.run.checks.migrations`) and `wrong_s`
    0.9.0    `Results.settings`
    0.11.0   `Results.design`, and the index of its first final read

`read_results` applies `upgrade`. The other functions need what only their callers have, such as the history.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers.formats.unpack import open_lines
from splitbrain.checkers.history import READS, Op
from splitbrain.checkers.verdict.words import BEFORE
from splitbrain.harness.definition.drivers.invariants import INVARIANTS, InvariantViolation
from splitbrain.harness.definition.plan.operations import is_read
from splitbrain.harness.store import files
from splitbrain.harness.store.fault_events import FaultJournal, event_id
from splitbrain.nemesis.plan.events import kind_in
from splitbrain.nemesis.plan.faults import FAULT_TYPES, name_of

_CLOCK_SLACK_NS = 1_000  # timers are rounded to microseconds


def upgrade(results: dict[str, Any], run_dir: Path) -> None:
    """Add to the valid content of results.json what it lacks: findings of invariants, and kinds and texts of faults."""
    check = results["checks"].get("invariants", {})
    if check.get("lines") and not check.get("findings"):
        violation = violation_in(check["lines"][0])
        if violation.invariant in INVARIANTS:
            check["lines"] = [*violation.lines(), *check["lines"][1:]]
            check["findings"] = [msgspec.to_builtins(violation)]

    faults = results["fault_events"]
    lacks_text = any(fault["start_s"] is not None and not fault["text"] for fault in faults)
    texts = _fault_texts(run_dir) if lacks_text else {}
    fault_types = set(map(name_of, FAULT_TYPES))
    for fault in faults:
        if fault["kind"] in fault_types:  # such as "kill" for the id "kill-leader-1"
            fault["kind"] = kind_in(fault["id"]) or fault["kind"]
        if "set_off" in fault:  # it waits for a trigger, which old results name only in the description
            fault["trigger"] = fault["trigger"] or fault["description"].partition(" on ")[2]
        else:
            fault["text"] = fault["text"] or texts.get(fault["id"], fault["description"])


def violation_in(message: str) -> InvariantViolation:
    """Parse a violated invariant, as releases up to 0.3.0 stored it.

    >>> violation = violation_in("Log Matching: n1 differs; before it: n1 votes; n2 leads")
    >>> violation.invariant, violation.event, violation.preceding
    ('Log Matching', 'n1 differs', ('n1 votes', 'n2 leads'))
    """
    sentence, _, before = message.partition(BEFORE)
    name, _, event = sentence.partition(":" if ":" in sentence else ",")
    return InvariantViolation(name, event.strip(), preceding=tuple(filter(None, before.split("; "))))


def anomaly_in(details: Mapping[str, Any]) -> str:
    """Return the first anomaly that a checker's stored evidence names, or "".

    The field `anomalies` alone does not suffice, because it also counts anomalies that the consistency model allows.

    >>> anomaly_in({"anomalies": {"lost": 2}, "evidence": ["lost (2): 4, 9"]})
    'lost'
    """
    names = (
        str(name)
        for line in details.get("evidence", ())
        for name in details.get("anomalies", ())
        if line.startswith((f"{name}: ", f"{name} ("))
    )
    return next(names, "")


def _fault_texts(run_dir: Path) -> dict[str, str]:
    """Describe the faults of a run's history by their ids, as far as it can be read."""
    journal = FaultJournal()
    with (
        contextlib.suppress(OSError, ValueError, RecursionError),
        open_lines(run_dir / files.HISTORY) as lines,
    ):
        for line in lines:
            if b'"process":"nemesis"' in line:
                op = msgspec.json.decode(line, type=Op)
                journal.add(op.f, op.value)
    return {event: text.injection for event, text in journal.texts.items()}


def same_values(recorded: bytes, replayed: bytes) -> bool:
    """Whether two histories are equal, apart from details that the release which recorded the first did not store."""
    old, new = recorded.splitlines(), replayed.splitlines()
    try:
        return len(old) == len(new) and all(same_line(a, b) for a, b in zip(old, new, strict=True))
    except ValueError:  # a line that was torn
        return False


def same_line(recorded: bytes, replayed: bytes) -> bool:
    """Like `same_values`, for one line.

    Raises:
        ValueError: one of the lines is not JSON.
    """
    return recorded == replayed or _is_equivalent(json.loads(recorded), json.loads(replayed))


def _is_equivalent(old: dict[str, Any], new: dict[str, Any]) -> bool:
    """Compare two decoded lines, after removing from the new one what release 0.1.0 did not record."""
    at_ns = old.get("time_ns")
    if at_ns is not None and at_ns % 1000 == 0 and at_ns < new.get("time_ns", 0) < at_ns + 1000:
        new = new | {"time_ns": at_ns}  # the old time was in whole microseconds
    if "revision" in new and "revision" not in old:
        new = {name: value for name, value in new.items() if name != "revision"}
    is_header = "splitbrain" in new
    if is_header and not any(_is_revisions_checker(checker) for checker in old.get("checkers", ())):
        new = new | {
            "checkers": [checker for checker in new.get("checkers", ()) if not _is_revisions_checker(checker)]
        }
        old = {"checkers": []} | old
    return old == new


def _is_revisions_checker(checker: Any) -> bool:
    return isinstance(checker, dict) and checker.get("name") == "revisions"


def guess_load_end_ns(ops: Sequence[Op], limit_ns: int, recovery_s: float) -> int:
    """Return the time after which reads are final, in a run that has not recorded where its final reads begin.

    A read is final after the time limit, or if the recovery pause lies between it and the last update or heal.
    """
    later_faults: set[str | None] = set()
    end = len(ops)
    while end and not isinstance(ops[end - 1].process, int):
        end -= 1
        later_faults.add(event_id(ops[end].value))
    later_faults.discard(None)
    if later_faults and any(
        not isinstance(op.process, int) and event_id(op.value) in later_faults for op in ops[:end]
    ):
        return limit_ns  # a fault outlasted all reads
    last = next((op for op in reversed(ops[:end]) if op.f not in READS and not is_read(op)), None)
    # Without a pause, only a heal separates the final reads from the load.
    if last is None or (not recovery_s and isinstance(last.process, int)):
        return limit_ns
    return min(limit_ns, last.time_ns + round(recovery_s * 1e9) - _CLOCK_SLACK_NS)


def guess_final_index(ops: Sequence[Op], load_end_ns: int) -> int:
    """Return the index at which the final reads of such a run begin; the length of the history if it has none."""
    first = len(ops)
    # Go back from the end of the history, until an operation is no read or belongs to the load.
    for op in reversed(ops):
        if not isinstance(op.process, int):
            continue  # clients have numbers, so this event is a fault
        if op.time_ns <= load_end_ns or not is_read(op):
            break
        if op.type == "invoke":
            first = op.index
    return first
