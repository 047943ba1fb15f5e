"""The check `adapter`: a programming error in the user's adapter must not keep anything from being checked.

An adapter whose `delete` always raises a `NameError` sends no delete. The history is then valid, although deletes were
never tested. So this check makes the run unknown:

    the adapter raised                                      result
    NameError in a delete, and no delete ever succeeded     unknown: deletes were not checked
    NameError in a read before the first fault              unknown: nothing else can have kept that read from working
    NameError in a later read, and other reads succeeded    valid, with a note: under a fault it may have failed anyway
    KeyError in any call                                    valid, with a note: a server's odd response can cause that
    only errors such as timeouts                            no check

`harness.definition.drivers.adapter_errors` recognizes programming errors in a message, and says which of them are
*certain*: those, like `NameError`, that no response can cause. An error is *harmful* if it kept something from being
checked. Errors during the recovery are left to the check `recovery`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

from splitbrain.checkers import Op
from splitbrain.checkers.verdict.error_counts import ErrorCounts
from splitbrain.harness.definition.drivers import adapter_errors
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.member_requests import RESPONSE
from splitbrain.nemesis.excuses import NEVER_NS
from splitbrain.nemesis.plan.faults import Custom

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "adapter"


class _Message(NamedTuple):
    """A message from a call of the adapter, which may quote a programming error.

    Attributes:
        unchecked: what such an error has kept from being checked, such as "a delete"; None if it cost nothing.
    """

    text: str
    unchecked: str | None


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    return check_adapter(run.ops, run.record)


def check_adapter(ops: Sequence[Op], record: RunRecord) -> tuple[Check, ...]:
    """Return a check if the adapter has raised a programming error; unknown if one is both certain and harmful."""
    if record.profile is None:  # a simulated system has no profile, and no adapter
        return ()
    messages = [
        *_of_operations(ops, record),
        *_of_custom_faults(record),
        *_of_member_changes(record),
        *_of_replicas(record),
    ]
    noted_errors = []
    for message in messages:
        error = adapter_errors.find(message.text)
        if not error:  # it is an ordinary failure, such as a timeout
            continue
        if message.unchecked and adapter_errors.is_certain(error):
            line = adapter_errors.explanation(message.unchecked, error)
            return (Check(CHECK, "unknown", (line,), code=adapter_errors.CODE),)
        noted_errors.append(error)
    if not noted_errors:
        return ()
    note = f"the adapter raised programming errors: {ErrorCounts(noted_errors)}"
    return (Check(CHECK, "valid", (note,), caveats={CHECK: note}),)


def _of_operations(ops: Sequence[Op], record: RunRecord) -> Iterator[_Message]:
    """Yield the errors of the clients. One is harmful if its kind never succeeded, or no fault was due yet."""
    succeeded_kinds = {op.f for op in ops if op.type == "ok"}  # `f` is "read", "write" and so on
    first_fault_ns = min((1_000_000 * fault.event.start_ms for fault in record.faults), default=NEVER_NS)
    for op in ops:
        if not isinstance(op.error, str):
            continue
        if op.f not in succeeded_kinds or op.time_ns < first_fault_ns:
            yield _Message(op.error, unchecked=f"a {op.f}")
        else:
            yield _Message(op.error, unchecked=None)


def _of_custom_faults(record: RunRecord) -> Iterator[_Message]:
    """Yield what was seen of the adapter's own faults. An error is harmful if that fault never took effect."""
    injections = []
    for fault in record.faults:
        if isinstance(fault.event.fault, Custom):
            injections.append((fault.event.fault.name, fault.evidence))
    # `evidence` is what the harness saw of an injection: "proved" if it took effect, and lines that may quote errors.
    effective_names = {name for name, evidence in injections if evidence.verdict == "proved"}
    for name, evidence in injections:
        unchecked = None if name in effective_names else f"the fault {name}"
        for line in evidence.lines:
            yield _Message(line, unchecked)


def _of_member_changes(record: RunRecord) -> Iterator[_Message]:
    """Yield the errors of requests such as "remove". One is harmful if no such request was ever accepted."""
    responses = [event.fields for event in record.events if event.event == RESPONSE]
    accepted_actions = {response["action"] for response in responses if response["outcome"] == "accepted"}
    for response in responses:
        action = response["action"]
        unchecked = None if action in accepted_actions else f"a request to {action}"
        yield _Message(response["error"], unchecked)


def _of_replicas(record: RunRecord) -> Iterator[_Message]:
    """Yield the last error in asking a node for a digest of its data. It is always harmful."""
    if record.replicas is not None and record.replicas.last_error:
        yield _Message(record.replicas.last_error, unchecked="the data of a replica")
