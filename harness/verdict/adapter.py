"""Whether programming errors of the adapter (`harness.systems.adapter_errors`) have kept something from being checked.

An error hides a check if it is certain, and its kind of operation, fault or change of members never succeeded, or it
came before the first fault. Other errors get a note: under a fault, the call might have failed anyway. Errors in the
recovery have their own checks.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from splitbrain.checkers import Op
from splitbrain.checkers.verdict.error_counts import ErrorCounts
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.record.member_requests import RESPONSE
from splitbrain.harness.systems.adapter_errors import CODE, explanation, find, is_certain
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.effect import NEVER_NS
from splitbrain.nemesis.plan.faults import Custom

CHECK = "adapter"


def check_adapter(ops: Sequence[Op], record: RunRecord) -> tuple[Check, ...]:
    """Return a check if the adapter has raised a programming error."""
    found = [(error, hidden) for text, hidden in _errors(ops, record) if (error := find(text))]
    for error, hidden in found:
        if hidden and is_certain(error):
            return (Check(CHECK, "unknown", (explanation(hidden, error),), code=CODE),)
    note = f"the adapter raised programming errors: {ErrorCounts(error for error, _ in found)}"
    return (Check(CHECK, "valid", (note,)),) if found else ()


def _errors(ops: Sequence[Op], record: RunRecord) -> Iterator[tuple[str, str]]:
    """Yield each message that may quote such an error, with what it would hide, or ""."""
    if record.profile is None:  # only real servers have an adapter
        return
    succeeded = {op.f for op in ops if op.type == "ok"}
    calm_ns = min((1_000_000 * fault.event.start_ms for fault in record.faults), default=NEVER_NS)
    for op in ops:
        if isinstance(op.error, str):
            yield op.error, f"a {op.f}" if op.f not in succeeded or op.time_ns < calm_ns else ""
    evidence = [
        (fault.event.fault.name, fault.evidence)
        for fault in record.faults
        if isinstance(fault.event.fault, Custom)
    ]
    proved = {name for name, seen in evidence if seen.verdict == "proved"}
    for name, seen in evidence:
        yield from ((line, "" if name in proved else f"the fault {name}") for line in seen.lines)
    responses = [event.fields for event in record.events if event.event == RESPONSE]
    accepted = {fields["action"] for fields in responses if fields["outcome"] == "accepted"}
    for fields in responses:
        yield fields["error"], "" if fields["action"] in accepted else f"a request to {fields['action']}"
    if record.replicas is not None and record.replicas.last_error:
        yield record.replicas.last_error, "the data of a replica"
