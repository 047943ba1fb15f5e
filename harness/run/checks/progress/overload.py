"""Names the setting to change if the system or the clients' process did not keep up with the load.

All clients are threads of one process, the *clients' process*. The *load* is the operations that they are to start at
the planned rate. One that no client is free to start is *skipped*.

symptom                                 the clients' process    advice
many timeouts outside faults            busy or not             raise --op-timeout, or lower --rate
else, most operations never started     busy                    lower --rate
else, most operations never started     not busy                raise --concurrency, or lower --rate
neither                                 busy or not             none
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.adapter_errors import is_timeout
from splitbrain.harness.run.checks.spans import Span
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.excuses import NEVER_NS

TIMEOUT_SHARE_MIN = 0.2  # timeouts are many if they are this share of the operations outside faults

# The clients' process is busy if both of these hold. They are shares of one CPU, since Python's threads can use no
# more. The first is low, because a busy machine grants much less.
BUSY_SHARE_MIN = 0.15  # what the process used
NEEDED_SHARE_MIN = 0.7  # what it would have needed to start operations at the planned rate


def advice(spans: Sequence[Span], config: Config, record: RunRecord, end_ns: int) -> tuple[str, ...]:
    """Return at most one note on the load, which ended at `end_ns`. `spans` are the operations of the clients."""
    started = sum(span.invoked_ns < end_ns for span in spans)
    timeouts_note = _timeouts_outside_faults(spans, config, record, end_ns)
    unstarted_notes: tuple[str, ...] = ()
    if not record.early_stop:  # if the load was stopped early, all the rest counts as skipped
        unstarted_notes = _unstarted_load(started, record.skipped)

    # If half of the planned operations started, and that took 40 % of a CPU, then all of them would need 80 %.
    used_share = record.clients_cpu_share
    needed_share = used_share * config.rate_hz * end_ns / 1e9 / max(1, started)
    is_busy = used_share >= BUSY_SHARE_MIN and needed_share >= NEEDED_SHARE_MIN
    busy = f"the clients' process was busy ({used_share:.0%} of a CPU)"

    if timeouts_note and is_busy:
        remedy = "raise --op-timeout, as each timeout costs a connection, or lower --rate"
        return (f"{timeouts_note}, and {busy}; {remedy}",)
    if timeouts_note:
        return (f"{timeouts_note}; if the system is only slow, raise --op-timeout or lower --rate",)
    if unstarted_notes and is_busy:
        # The usual note suggests more clients, which would make a busy process worse.
        return (f"only {started} operations started, and {busy}; lower --rate",)
    return unstarted_notes


def _unstarted_load(started: int, skipped: int) -> tuple[str, ...]:
    """Return a note if most of the planned operations never started."""
    note = (
        f"only {started} of {started + skipped} planned operations started, because all clients were waiting for "
        "responses; raise --concurrency or lower --rate"
    )
    return (note,) if skipped > started else ()


def _timeouts_outside_faults(spans: Sequence[Span], config: Config, record: RunRecord, end_ns: int) -> str:
    """Say how many operations timed out although no fault explains it; "" unless they are many.

    They must also be more than half of the errors outside faults.
    """
    # A fault explains timeouts while it is active, and until the system has recovered from it.
    recovery_ns = 1e9 * max(config.failover_s or 0.0, config.restart_s or 0.0)
    disturbed_times: list[tuple[float, float]] = []
    for fault in record.faults:
        if fault.started_ns is None:  # it was never injected
            continue
        if fault.stopped_ns is None:  # it was never healed
            disturbed_times.append((fault.started_ns, NEVER_NS))
        else:
            disturbed_times.append((fault.started_ns, fault.stopped_ns + recovery_ns))

    def is_disturbed(span: Span) -> bool:
        for from_ns, to_ns in disturbed_times:
            if span.invoked_ns < to_ns and from_ns < span.completed_ns:
                return True
        return False

    calm = [span for span in spans if span.invoked_ns < end_ns and not is_disturbed(span)]
    errors = [span.error for span in calm if not span.is_answered]
    timeouts = sum(is_timeout(error) for error in errors)
    are_most_errors = 2 * timeouts > len(errors)
    are_many = timeouts >= TIMEOUT_SHARE_MIN * len(calm)
    if are_most_errors and are_many:
        return (
            f"{timeouts} of {len(calm)} operations outside faults timed out after {config.op_timeout_ms} ms"
        )
    return ""
