"""How a simulated run went wrong: who sent what to whom, and what was lost, up to the moment at which it did.

Theory of operation
    A simulated run repeats itself, so the messages are not recorded while it goes on: the plan is run again with an
    observer on the network, and ends at the failure. What comes out counts only if the operations are the recorded ones
    up to there, and if that took no longer than it may. The last `MESSAGES_MAX` messages are kept.

Rules of this module
    1. What comes out is a file of the run's directory. Whoever makes a page of that (`harness.page`) runs nothing.
"""

from __future__ import annotations

import functools
import time
from collections import deque
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers import Op, encode_op, read_history
from splitbrain.checkers.formats.unpack import open_lines, stored
from splitbrain.harness.clusters import make_cluster
from splitbrain.harness.clusters.sim import SimCluster
from splitbrain.harness.components import resolve
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import files, store
from splitbrain.harness.record.older import same_line
from splitbrain.harness.record.recorder import MemoryRecorder
from splitbrain.harness.run import runner
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.verdict import judge, report
from splitbrain.harness.verdict.effect import spans_of

MESSAGES_MAX = 2_000
TEXT_CHARS = 240
SECONDS_MAX = 20.0  # for running it again
AFTER_NS = 2_000_000  # so long after the failure the run goes on
Message = tuple[int, int, str, str, str, str, bool]


_fields = functools.cache(msgspec.structs.fields)  # which reads the annotations each time


def short(value: Any) -> Any:
    """A message without the fields that say nothing."""
    if not isinstance(value, msgspec.Struct):
        return value
    fields = _fields(type(value))
    telling = [(field.name, getattr(value, field.name)) for field in fields]
    shown = [
        f"{name}={short(content)!s}" if isinstance(content, msgspec.Struct) else f"{name}={content!r}"
        for (name, content), field in zip(telling, fields, strict=True)
        if content != field.default and content not in ("", None)
    ]
    return f"{type(value).__name__}({', '.join(shown)})"


class _Seen:
    """A message under way, or what became of it."""

    __slots__ = ("dst", "ended_us", "lost", "message", "sent_us", "src")

    def __init__(self, src: str, dst: str, message: Any, sent_us: int) -> None:
        self.src, self.dst, self.message, self.sent_us = src, dst, message, sent_us
        self.ended_us = sent_us
        self.lost = False


class _Wire:
    """Sees all messages and keeps the last ones."""

    def __init__(self, cluster: SimCluster) -> None:
        self._loop = cluster.loop
        self.seen: deque[_Seen] = deque(maxlen=MESSAGES_MAX)
        # By identity: a message is one value for all who get it, and is kept here while it is under way.
        self._under_way: dict[tuple[str, str, int], _Seen] = {}
        cluster.network.wire = self
        cluster.network.observer = self._lost

    def sent(self, src: str, dst: str, message: Any) -> None:
        seen = self._under_way[src, dst, id(message)] = _Seen(src, dst, message, self._loop.now_us)
        self.seen.append(seen)

    def arrived(self, src: str, dst: str, message: Any) -> None:
        seen = self._under_way.pop((src, dst, id(message)), None)
        if seen is not None:
            seen.ended_us = self._loop.now_us

    def _lost(self, src: str, dst: str, message: Any) -> None:
        seen = self._under_way.pop((src, dst, id(message)), None)
        if seen is not None:
            seen.ended_us, seen.lost = self._loop.now_us, True

    def messages(self, opened_us: int) -> list[Message]:
        """Those that are kept, on the clock of the run; one that is under way at the end has not arrived."""
        under_way = {id(seen) for seen in self._under_way.values()}
        return [
            (
                seen.sent_us - opened_us,
                (self._loop.now_us if id(seen) in under_way else seen.ended_us) - opened_us,
                seen.src,
                seen.dst,
                type(seen.message).__name__,
                _cut(str(short(seen.message))),
                seen.lost,
            )
            for seen in self.seen
        ]


def _cut(text: str) -> str:
    return text if len(text) <= TEXT_CHARS else text[: TEXT_CHARS - 1] + "\N{HORIZONTAL ELLIPSIS}"


class _UpTo(MemoryRecorder):
    """Ends the run with the first line after that time."""

    def __init__(
        self, now_ns: Callable[[], int], until_ns: int, seconds: float, end: Callable[[], None]
    ) -> None:
        super().__init__(now_ns)
        self.until_ns, self._end = until_ns, end
        self._deadline_s = time.monotonic() + seconds
        self.too_slow = False

    def _save(self, _op: Op) -> None:
        self.too_slow = self.too_slow or time.monotonic() > self._deadline_s
        if self.too_slow or self._now_ns() > self.until_ns:
            self._end()

    def is_begin_of(self, history: Path) -> bool:
        """Whether the operations up to that time are the recorded ones."""
        ops = [op for op in self.ops if op.time_ns <= self.until_ns]
        with open_lines(history) as lines:
            next(iter(lines), None)  # the header
            return all(same_line(line, encode_op(op)) for op, line in zip(ops, lines, strict=False))


class Trace(msgspec.Struct, omit_defaults=True):
    """What `trace.json` holds.

    Attributes:
        messages: the last ones: sent, arrived, from, to, kind, text, whether it was lost.
        wrong_s: when the run went wrong, where its results do not say it.
        checks: of a run whose results have no pictures, what was found when it was checked again.
    """

    messages: list[Message] = []
    wrong_s: float | None = None
    checks: dict[str, dict[str, Any]] = {}


def trace(plan: Plan, history: Path, wrong_s: float | None, seconds: float = SECONDS_MAX) -> Trace:
    """The last messages of a run up to its failure; none where it is not simulated, or does not repeat itself.

    Args:
        plan: of the run.
        history: what was recorded.
        wrong_s: when the run went wrong; None where no client saw it: then a broken invariant ends it.
        seconds: how long this may take.
    """
    if plan.config.cluster != "sim":
        return Trace()
    try:
        system = resolve(plan.config).system
        cluster = make_cluster(plan, system)
        if not isinstance(cluster, SimCluster):
            return Trace()
        if wrong_s is None:
            cluster.end_when_violated()
        until_ns = int(wrong_s * 1e9) + AFTER_NS if wrong_s is not None else 1 << 62
        wire = _Wire(cluster)
        recorder = _UpTo(cluster.now_ns, until_ns, seconds, cluster.interrupt)
        runner.run(plan, cluster, system, recorder, QuietProgress())
        recorder.until_ns = min(until_ns, cluster.violated_ns() or until_ns)
        if recorder.too_slow or not recorder.is_begin_of(history):
            return Trace()
    except Exception:  # noqa: BLE001 - whatever the system dies of this time, there is only less to tell
        return Trace()
    violated_ns = cluster.violated_ns() if wrong_s is None else None
    opened_us = cluster.loop.now_us - cluster.now_ns() // 1000
    messages = [one for one in wire.messages(opened_us) if one[0] * 1000 <= recorder.until_ns]
    return Trace(messages, None if violated_ns is None else violated_ns / 1e9)


def recorded(run_dir: Path, wrong_s: float | None) -> list[Message]:
    """Of a run that has kept all its messages the last ones up to its failure; the first ones where it has none."""
    until_us = None if wrong_s is None else int(wrong_s * 1e6) + AFTER_NS // 1000
    kept: deque[Message] = deque(maxlen=MESSAGES_MAX)
    with open_lines(run_dir / files.MESSAGES) as lines:
        for line in lines:
            sent_us, arrived_us, src, dst, kind, text, lost = msgspec.json.decode(line)
            if until_us is None and len(kept) == MESSAGES_MAX:
                break
            if until_us is not None and arrived_us > until_us:
                break
            kept.append((sent_us, arrived_us, src, dst, kind, _cut(text), lost))
    return sorted(kept)


def save(run_dir: Path, plan: Plan, result: Mapping[str, Any]) -> None:
    """Keep the messages of a run that went wrong beside it, where there are any; or what nodes recorded themselves.

    Raises:
        SetupError: the directory cannot be written.
    """
    if stored(run_dir / files.MESSAGES).exists():
        _write(run_dir, Trace(recorded(run_dir, result.get("wrong_s"))))
    elif result.get("wrong_s") is not None:
        _write(run_dir, trace(plan, run_dir / files.HISTORY, result["wrong_s"]))


def save_again(run_dir: Path, plan: Plan, result: Mapping[str, Any]) -> None:
    """The same of a stored run of any version, which is checked again where its results have no pictures.

    Raises:
        HistoryError: its history cannot be read.
        SetupError: the directory cannot be written.
    """
    if result["valid"] is not False:
        return
    if "wrong_s" in result:
        save(run_dir, plan, result)
        return
    ops = read_history(stored(run_dir / files.HISTORY)).lines
    checks = [check for check in judge.check_workload(ops, resolve(plan.config)) if check.valid == "invalid"]
    wrong_s = report.wrong_s(ops, spans_of(ops), checks, None)
    found = trace(plan, run_dir / files.HISTORY, wrong_s)
    found.wrong_s = found.wrong_s if wrong_s is None else wrong_s
    found.checks = {
        check.name: {"valid": False, "lines": list(check.lines), **check.details} for check in checks
    }
    _write(run_dir, found)


def _write(run_dir: Path, found: Trace) -> None:
    if found != Trace():
        store.save(run_dir, files.TRACE, msgspec.json.encode(found) + b"\n")
