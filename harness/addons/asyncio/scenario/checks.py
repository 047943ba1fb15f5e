"""The checks that only a scenario (a user's asyncio program and its test, run in the simulator) has.

A `Check` is one named part of a run's verdict: valid, invalid or unknown, with its reasons.

    test       the test returned: it neither raised an exception nor hung
    nodes      no node raised an unexpected exception (`harness.addons.asyncio.scenario.crashes`)
    property   every `splitbrain.always` held

The checks `harness`, `faults` and those of recorded operations are in `harness.run.checks`.
"""

from __future__ import annotations

import traceback
from collections.abc import Sequence

from splitbrain.checkers.history import Op
from splitbrain.harness.addons.asyncio.sim.isolation.modules import is_user_file
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.errors import InternalError
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.progress.stats import check_operations
from splitbrain.harness.run.checks.signature import normalize
from splitbrain.harness.sim.kernel.loop import SimDeadlock


def check_test(error: BaseException | None) -> Check:
    """Return the check `test`, given the exception that ended the test, if any."""
    if error is None:
        return Check("test", "valid")
    if is_pytest_outcome(error):
        return Check(
            "test", "unknown", (f"the test did not run to its end: {summary_of(error)}",), code="cut-short"
        )
    if isinstance(error, InternalError) and not isinstance(error, SimDeadlock):
        return Check("test", "unknown", (f"the run was aborted{_message_suffix(error)}",), code="cut-short")
    return Check(
        "test", "invalid", (f"the test failed: {summary_of(error)}",), {"anomaly": anomaly_of(error)}
    )


def summary_of(error: BaseException) -> str:
    """Return the class and the message of an exception."""
    return f"{type(error).__name__}{_message_suffix(error)}"


def anomaly_of(error: BaseException) -> str:
    """Return an exception's part of the failure signature: its class, normalized message and the user's source line.

    The signature tells whether two failures are the same bug, so it must not change when values change or lines move.
    An assertion's message is left out, because pytest rewrites it.
    """
    name, source = type(error).__name__, _source_line(error)
    anomaly = (
        name if isinstance(error, AssertionError) and source else f"{name}{normalize(_message_suffix(error))}"
    )
    return anomaly + (f" at `{source}`" if source else "")


def _source_line(error: BaseException) -> str:
    """Return the innermost line of user code in the traceback, with secrets masked."""
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if is_user_file(frame.filename)]
    return mask(frames[-1].line or "") if frames else ""


def _message_suffix(error: BaseException) -> str:
    """Return ": " and the exception's message, or the source line of a bare assertion; else an empty string."""
    message = mask(str(error)) or (_source_line(error) if isinstance(error, AssertionError) else "")
    return f": {message}" if message else ""


def is_pytest_outcome(error: BaseException | None) -> bool:
    """Whether the test called `pytest.skip` or the like, which is no failure."""
    names = {kind.__name__ for kind in type(error).__mro__}
    return "OutcomeException" in names and "Failed" not in names


def check_recorded(ops: Sequence[Op]) -> Check:
    """Run the check `stats`, which requires completed operations. If there is none, explain how to record them."""
    check = check_operations(ops)
    if any(op.type in ("ok", "fail") or op.error not in (None, "unknown") for op in ops):
        return check
    reason = (
        f"none of the {len(ops) // 2} operations was answered, so nothing was checked: call done() on the "
        "object that sim.operation() returns"
        if ops
        else "sim.model is set, but no operation was recorded, so nothing was checked: use sim.operation"
    )
    return Check(check.name, check.valid, (reason,), check.details, code=check.code)
