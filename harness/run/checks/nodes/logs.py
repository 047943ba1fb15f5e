"""The check `logs`: no line of a node's output may match the system's patterns for panics and failed assertions.

what a node logged                                      result
a panic                                                 invalid
a panic with the error of a refused system call         unknown: the harness may have caused it
a panic while its disk was failing (it is *excused*)    valid, with a note: it was right to stop
an exception that matches no pattern                    valid, with a note

A virtual cluster refuses the system calls that it cannot simulate, with an error such as ENOSYS.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.checkers import Op
from splitbrain.harness.run.checks.adapters.refusals import refusal_check
from splitbrain.harness.run.checks.base import Check, anomaly_details, unexamined
from splitbrain.harness.run.checks.signature import anomaly_of_panic
from splitbrain.harness.store.facts import LogMatch, RunRecord
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.refused_calls import possible_refusals, quoted_in

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "logs"
OTHER_PANICS_SHOWN = 10


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    return check_node_logs(run.record)


def check_node_logs(record: RunRecord) -> tuple[Check, ...]:
    """Return the check, if the system has patterns for panics or its nodes logged exceptions."""
    notes = []
    if record.node_errors:
        notes.append(f"the nodes logged exceptions: {record.node_errors}")
    matches = record.log_matches
    if matches is None:  # the system has no patterns
        return (Check(CHECK, "valid", tuple(notes)),) if notes else ()
    if isinstance(matches, str):  # why the logs could not be searched
        return (Check(CHECK, "unknown", (matches, *notes), code="incomplete-log"),)

    panics = [match for match in matches if not match.is_excused]
    if not panics:
        return (Check(CHECK, "valid", (*_excuses(matches), *notes)),)
    refused = possible_refusals(record.facts)
    # `quoted_in` returns the refused calls whose error is in a message, such as "ENOSYS" or "function not implemented".
    # The name of a call does not count.
    bugs = [panic for panic in panics if not quoted_in(panic.message, refused)]
    if not bugs:
        line = f"{panics[0].node} logged a panic: {panics[0].message}"
        return (refusal_check(CHECK, quoted_in(panics[0].message, refused), [line]),)

    first = bugs[0]
    # Each distinct panic is a bug of its own: `anomaly` names the first, and `other_anomalies` the rest.
    details = anomaly_details(map(anomaly_of_panic, bugs)) | {"preceding": list(first.preceding)}
    # If only a part of the logs was searched, `why_partial` says why, and the rest may hold other panics. So prepare an
    # unknown result, which applies if the user accepts the panics that were found as known bugs.
    rest = unexamined(CHECK, first.why_partial, "incomplete-log") if first.why_partial else None
    return (Check(CHECK, "invalid", (*_describe(bugs), *notes), details, unexamined=rest),)


def _excuses(excused: Sequence[LogMatch]) -> list[str]:
    """Return a note on the first excused panic of each node."""
    first_messages: dict[str, str] = {}
    for match in excused:
        first_messages.setdefault(match.node, match.message)
    return sorted(
        f"{node} logged a panic, which is excused because a disk fault was injected on it: {message}"
        for node, message in first_messages.items()
    )


def _describe(panics: Sequence[LogMatch]) -> list[str]:
    """Quote the first panic in full, and give a line to each that is not a repetition of it."""
    first = panics[0]
    lines = [
        f"{first.node} logged a panic or a failed assertion, in line {first.line_number} of nodes/{first.node}.log:",
        *first.lines[:1],
        *(f"| {line}" for line in first.lines[1:]),
    ]
    others = [panic for panic in panics if (panic.node, panic.message) != (first.node, first.message)]
    for other in others[:OTHER_PANICS_SHOWN]:
        lines.append(f"{other.node} also logged one, in line {other.line_number}: {other.message}")
    return lines


def locate(check: Check, default: Failure, _ops: Sequence[Op], record: RunRecord) -> Iterator[Failure]:
    """Yield a failure, with its time and node, for each panic that the check has counted as a bug.

    Each is a copy of `default`, the failure that the check gets if nothing more is known.
    """
    if record.log_matches is None or isinstance(record.log_matches, str):
        return
    anomalies = (default.anomaly, *check.details.get("other_anomalies", ()))
    for match in record.log_matches:
        anomaly = anomaly_of_panic(match)
        if match.is_excused or anomaly not in anomalies:
            continue
        reason = f"{match.node} logged: {match.message}"
        if match.source:
            reason += f" [{match.source}]"
        yield replace(
            default,
            time_ns=_logged_ns(match, record, default.time_ns),
            anomaly=anomaly,
            reason=reason,
            nodes=(match.node,),
            log_line=match.line_number,
        )


def _logged_ns(match: LogMatch, record: RunRecord, default_ns: int) -> int:
    """Return when a panic was logged; 0 if that was before the load."""
    for event in record.events:
        is_panic_of_node = event.event == "panic" and event.node == match.node
        if is_panic_of_node and event.fields.get("line_number") == match.line_number:
            return max(0, round(event.at_s * 1e9))
    return default_ns
