"""The last messages before a failure, saved as trace.json so that the HTML report can be made without running code.

A simulated run is deterministic, so it records no messages. A failing plan is run again with an observer, up to the
failure. The result is used only if that run is quick and repeats the stored history.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from pathlib import Path

import msgspec

from splitbrain.checkers import Op, encode_op
from splitbrain.checkers.formats.unpack import open_lines, stored
from splitbrain.checkers.plugins.code_gate import CodeNotAllowedError
from splitbrain.harness.clusters import make_cluster
from splitbrain.harness.clusters.sim.messages import SimCluster
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.report.timeline.observer import MESSAGES_MAX, ClusterObserver
from splitbrain.harness.report.timeline.text import truncate
from splitbrain.harness.run import runner
from splitbrain.harness.run.checks import migrations, report
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.store import files, store
from splitbrain.harness.store.events import Message, Trace
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.migrations import same_line
from splitbrain.harness.store.recorder import MemoryRecorder
from splitbrain.harness.store.results import Results

SECONDS_MAX = 20.0  # for the second run
AFTER_NS = 2_000_000  # how long the second run continues after the failure


class _StoppingRecorder(MemoryRecorder):
    """A recorder that calls `end` at the first event after `until_ns`, or after `seconds` of real time."""

    def __init__(
        self, now_ns: Callable[[], int], until_ns: int, seconds: float, end: Callable[[], None]
    ) -> None:
        super().__init__(now_ns)
        self.until_ns, self._end = until_ns, end
        self._deadline_s = time.monotonic() + seconds
        self.too_slow = False

    def _save(self, _op: Op) -> None:
        # Called for each event. Nothing is written; this only decides whether to stop.
        self.too_slow = self.too_slow or time.monotonic() > self._deadline_s
        if self.too_slow or self._now_ns() > self.until_ns:
            self._end()

    def is_prefix_of(self, history: Path) -> bool:
        """Whether the events up to `until_ns` equal those of the stored history."""
        ops = [op for op in self.ops if op.time_ns <= self.until_ns]
        with open_lines(history) as lines:
            next(iter(lines), None)  # the header
            return all(same_line(line, encode_op(op)) for op, line in zip(ops, lines, strict=False))


def trace(plan: Plan, history: Path, wrong_s: float | None, seconds: float = SECONDS_MAX) -> Trace:
    """Return the messages up to the failure; none unless the run is simulated and deterministic.

    `wrong_s` is the time of the failure. If no client saw it, it is None, and a broken invariant ends the run.
    """
    if plan.config.repeatability != "exact":
        return Trace()
    try:
        components = resolve(plan.config)
        cluster = make_cluster(plan, components.system)
        if not isinstance(cluster, SimCluster):
            return Trace()
        if wrong_s is None:
            cluster.end_when_violated()
        until_ns = int(wrong_s * 1e9) + AFTER_NS if wrong_s is not None else 1 << 62  # or no limit
        observer = ClusterObserver(nodes=False)
        observer.attach(cluster)
        recorder = _StoppingRecorder(cluster.now_ns, until_ns, seconds, cluster.interrupt)
        runner.run(plan, cluster, components, recorder, QuietProgress())
        if wrong_s is None:
            # Now the time of the failure is known: compare and keep only what precedes it.
            recorder.until_ns = cluster.violated_ns() or until_ns
        if recorder.too_slow or not recorder.is_prefix_of(history):
            return Trace()
    except CodeNotAllowedError:
        raise
    except Exception:  # noqa: BLE001 - the page then has no messages
        return Trace()
    violated_ns = cluster.violated_ns() if wrong_s is None else None
    messages = [message for message in observer.messages() if message.sent_us * 1000 <= recorder.until_ns]
    return Trace(messages, None if violated_ns is None else violated_ns / 1e9)


def recorded(run_dir: Path, wrong_s: float | None) -> list[Message]:
    """Read the last messages before the failure at `wrong_s` from messages.jsonl; the first ones if that is None."""
    until_us = None if wrong_s is None else int(wrong_s * 1e6) + AFTER_NS // 1000
    messages: deque[Message] = deque(maxlen=MESSAGES_MAX)
    with open_lines(run_dir / files.MESSAGES) as lines:
        for line in lines:
            sent_us, arrived_us, src, dst, kind, text, lost = msgspec.json.decode(line)
            if until_us is None and len(messages) == MESSAGES_MAX:
                break
            if until_us is not None and arrived_us > until_us:
                break
            messages.append(Message(sent_us, arrived_us, src, dst, kind, truncate(text), lost))
    return sorted(messages)


def save(run_dir: Path, plan: Plan, result: Results) -> None:
    """Write trace.json for a failing run, or for one that recorded its messages."""
    _write(run_dir, _messages(run_dir, plan, result.failure))


def _messages(run_dir: Path, plan: Plan, failure: Failure | None) -> Trace:
    wrong_s = None if failure is None else failure.time_ns / 1e9
    if stored(run_dir / files.MESSAGES).exists():
        return Trace(recorded(run_dir, wrong_s))
    return Trace() if wrong_s is None else trace(plan, run_dir / files.HISTORY, wrong_s)


def save_again(run_dir: Path, plan: Plan, result: Results) -> None:
    """Write trace.json for a stored run. If its results lack the failures, the file also gets those of a new check."""
    if result.valid is not False:
        return
    if result.failures is not msgspec.UNSET:
        save(run_dir, plan, result)
        return
    checks, failure = migrations.check_again(run_dir, plan, result)
    result_trace = (
        _messages(run_dir, plan, failure) if failure else trace(plan, run_dir / files.HISTORY, None)
    )
    result_trace.failure = failure
    result_trace.checks = {check.name: report.stored_check(check) for check in checks}
    _write(run_dir, result_trace)


def _write(run_dir: Path, result_trace: Trace) -> None:
    if result_trace != Trace():
        store.save(run_dir, files.TRACE, msgspec.json.encode(result_trace) + b"\n")
