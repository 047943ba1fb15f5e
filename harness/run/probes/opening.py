"""Ends a run early if none of its operations succeeds, and says why at once.

This concerns runs with an *adapter*, the class that sends requests to a real server. The *opening* of a run lasts until
its first operation succeeds. Suppose that all operations fail, and no fault is active:

    the commonest error               after 1 s      the run ends after
    one that must be an adapter bug   it is shown    5 s, or more for a slow system
    any other, such as a refusal      it is shown    the adapter's `ready_timeout_s`, if that is longer

A server that is still loading cannot be told from a wrong password, which is why the second row waits so long.

Faults explain errors, so they change two things. If a fault begins before the first error, the watch ends. Otherwise
the times above do not advance during a fault, or while the system recovers from it.
"""

from __future__ import annotations

from collections import Counter
from typing import Protocol, runtime_checkable

from splitbrain.harness.definition.drivers import adapter_errors
from splitbrain.harness.definition.plan import timing_of
from splitbrain.harness.definition.plan.model import profile_in
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.progress import Announcer, Progress

QUOTE_AFTER_S = 1.0  # the commonest error is shown once, at this time of the run
# A run may go without a success for the longest of these, and of the system's failover time.
PATIENCE_S = 5.0
APPLICATION_PATIENCE_S = 30.0  # in place of `PATIENCE_S`: a service may be ready before those that it needs
PATIENCE_TIMEOUTS = 3  # times the timeout of an operation


@runtime_checkable
class ClientCpuSource(Protocol):
    """A cluster whose clients run in a process of their own."""

    def clients_cpu_share(self) -> float:
        """Return their CPU time per second since the first call; 0 if it is not known. This does not wait."""


class Opening:
    """The time of a run until its first success."""

    def __init__(self, run: RunContext, progress: Progress) -> None:
        config = run.plan.config
        self._run = run
        self._cpu_source = run.cluster if isinstance(run.cluster, ClientCpuSource) else None
        self._announce = progress.announce if isinstance(progress, Announcer) else None
        self._is_over = run.components.system.adapter is None  # only the runs of adapters are watched

        timing = timing_of(config)  # the system's recovery times, if they are known
        self._recovery_s = timing.recovery_ms / 1000 if timing else PATIENCE_S  # after each fault

        # An application consists of different services that depend on each other.
        is_application = profile_in(run.plan).has_dependent_roles
        self._patience_with_bug_s = max(
            APPLICATION_PATIENCE_S if is_application else PATIENCE_S,
            PATIENCE_TIMEOUTS * config.op_timeout_ms / 1000,
            config.failover_s or 0.0,
        )
        service = run.components.system.service  # what the adapter has declared about its server
        ready_timeout_s = service.ready_timeout_s if service else 0.0
        self._patience_s = max(self._patience_with_bug_s, ready_timeout_s)

        self._errors: Counter[str] = Counter()  # how many operations have ended with each
        self._events_seen = 0  # how many events of the run's history have been read
        self._polled_s = 0.0  # the time of the last poll
        self._recovered_s = 0.0  # the time by which the system should have recovered from the last fault
        self._healthy_s = 0.0  # the total time without a fault or a recovery

    def poll(self, *, has_active_fault: bool) -> str:
        """Return why the run should end; "" if it should go on. Also record how busy the clients are."""
        if self._cpu_source is not None:
            self._run.record.clients_cpu_share = self._cpu_source.clients_cpu_share()
        if self._is_over:
            return ""

        self._read_new_completions()
        now_s = self._run.cluster.now_ns() / 1e9
        if has_active_fault:
            if not self._errors:  # any later error may be due to the fault
                self._is_over = True
            self._recovered_s = now_s + self._recovery_s
        # Count the time since the last poll, but only the part after the recovery. With polls at 4 s and at 6 s, and a
        # recovery until 5 s, that is 1 s.
        healthy_since_s = max(self._polled_s, self._recovered_s)
        self._healthy_s += max(0.0, now_s - healthy_since_s)
        self._polled_s = now_s
        if self._is_over or not self._errors:
            return ""

        error, _count = self._errors.most_common(1)[0]
        if self._announce is not None and now_s >= QUOTE_AFTER_S:
            self._announce(f"no operation has succeeded yet: {error}")
            self._announce = None  # only once

        is_adapter_bug = adapter_errors.is_certain(adapter_errors.find(error))
        patience_s = self._patience_with_bug_s if is_adapter_bug else self._patience_s
        if self._healthy_s < patience_s:
            return ""
        return f"no operation succeeded in {self._healthy_s:.0f} s without a fault (--keep-going continues)"

    def _read_new_completions(self) -> None:
        """Count the errors of the operations that have ended since the last poll. A success ends the opening."""
        events = self._run.recorder.ops
        for op in events[self._events_seen :]:
            is_client = isinstance(op.process, int)  # faults are in the history too
            if not is_client or op.type == "invoke":
                continue
            # A compare-and-set that found another value was served too.
            if op.type == "ok" or op.error == "mismatch":
                self._is_over = True
            self._errors[str(op.error or op.type)] += 1
        self._events_seen = len(events)
