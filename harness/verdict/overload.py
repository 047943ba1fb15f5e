"""Names the setting to change if the system or the clients' process did not keep up with the load."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.config import Config
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.systems.adapter_errors import is_timeout
from splitbrain.harness.verdict.availability import unstarted_load
from splitbrain.harness.verdict.effect import NEVER_NS, Span

TIMEOUT_SHARE_MIN = 0.2  # of the operations outside faults
#: The clients are busy if they use this share of a CPU, and the planned rate would need all of one. Python's threads
#: can use no more, and a busy machine grants much less.
BUSY_SHARE_MIN, NEEDED_SHARE_MIN = 0.15, 0.7


def advice(spans: Sequence[Span], config: Config, record: RunRecord, end_ns: int) -> tuple[str, ...]:
    """Return at most one note. More clients are suggested only if none timed out, and their process had time left."""
    started = sum(span.invoked_ns < end_ns for span in spans)
    finding = _timeouts_outside_faults(spans, config, record, end_ns)
    # After an early stop, the rest of the plan counts as skipped too.
    unstarted = () if record.early_stop else unstarted_load(started, record.skipped)
    share = record.clients_cpu_share
    needed_share = share * config.rate_hz * end_ns / 1e9 / max(1, started)
    if share >= BUSY_SHARE_MIN and needed_share >= NEEDED_SHARE_MIN and (finding or unstarted):
        busy = f"the clients' process was busy ({share:.0%} of a CPU)"
        if not finding:
            return (f"only {started} operations started, and {busy}; lower --rate",)
        return (
            f"{finding}, and {busy}; raise --op-timeout, as each timeout costs a connection, or lower --rate",
        )
    return (
        (f"{finding}; if the system is only slow, raise --op-timeout or lower --rate",)
        if finding
        else unstarted
    )


def _timeouts_outside_faults(spans: Sequence[Span], config: Config, record: RunRecord, end_ns: int) -> str:
    """Count the timeouts outside faults and the recoveries from them; "" unless they are many, and most errors."""
    recovery_ns = 1e9 * max(config.failover_s or 0.0, config.restart_s or 0.0)
    disturbed = [
        (fault.started_ns, NEVER_NS if fault.stopped_ns is None else fault.stopped_ns + recovery_ns)
        for fault in record.faults
        if fault.started_ns is not None
    ]
    calm = [
        span
        for span in spans
        if span.invoked_ns < end_ns
        and not any(span.invoked_ns < stop and start < span.completed_ns for start, stop in disturbed)
    ]
    errors = [span.error for span in calm if not span.is_answered]
    timeouts = sum(map(is_timeout, errors))
    if 2 * timeouts <= len(errors) or timeouts < TIMEOUT_SHARE_MIN * len(calm):
        return ""
    return f"{timeouts} of {len(calm)} operations outside faults timed out after {config.op_timeout_ms} ms"
