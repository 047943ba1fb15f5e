"""The events of the node that a check blames: its last kill, its restart, and what it has logged since."""

from __future__ import annotations

import itertools
import re
from collections import deque
from collections.abc import Iterable, Iterator, Sequence

from splitbrain.harness.record.events import Event, Kind
from splitbrain.harness.record.failure import CRASH, Failure
from splitbrain.harness.record.node_events import NodeEvent
from splitbrain.harness.record.node_logs import LogLine
from splitbrain.harness.report.timeline.text import truncate
from splitbrain.harness.verdict.signature import normalize

LOG_ROWS, LOG_CHARS = 3, 160
MESSAGES_MAX = 10_000  # distinct ones of an incarnation that are examined
POLL_LAG_S = 0.1  # on real time, the last output may be seen after the exit
_CLOCK_STEP_NS = 1_000  # the times of log lines are truncated to this
_ENDS = {"killed": "is killed", "exited": "exits", "crashed": "crashes", "stopped": "stops"}
_COMPLAINT = re.compile(
    r"(?i)\berr|fail|fatal|panic|cannot|can't|could not|couldn't|unable|corrupt|invalid|exception"
)


def rows(
    failure: Failure, kills: Sequence[Event], of_nodes: Sequence[NodeEvent], logs: Iterable[LogLine]
) -> list[Event]:
    """Return the rows on a failure's first node; `kills` are the injections that may have ended its processes."""
    node = failure.nodes[0]
    own = [event for event in of_nodes if event.node == node and 0 < _ns(event.at_s) <= failure.time_ns]
    starts_ns = [0, *(_ns(event.at_s) for event in own if event.event == "started")]
    events = [
        kill for kill in kills if kill.time_ns == failure.cause_ns
    ]  # it may never have been ready since
    if len(starts_ns) > 1:
        previous_ns, restart_ns = starts_ns[-2:]
        events += _last_end(own, kills, previous_ns, restart_ns)
        events.append(Event(restart_ns, node, "restarts"))
    lines = (line for line in logs if line.node == node and _ns(line.at_s) + _CLOCK_STEP_NS >= starts_ns[-1])
    events += (
        Event(
            min(max(_ns(line.at_s), starts_ns[-1]), failure.time_ns),
            node,
            f"logs: {truncate(line.text.strip(), LOG_CHARS)}",
            Kind.MESSAGE,
        )
        for line in _telling_lines(failure, lines)
    )
    return [*dict.fromkeys(events)]


def _last_end(
    own: Sequence[NodeEvent], kills: Sequence[Event], start_ns: int, restart_ns: int
) -> list[Event]:
    """Return the fault that ended the incarnation between two starts, or else that end itself."""
    ends = [
        Event(_ns(event.at_s), event.node, _ENDS[event.event])
        for event in own
        if event.event in _ENDS and start_ns <= _ns(event.at_s) <= restart_ns
    ]
    end_ns = ends[0].time_ns if ends else start_ns
    candidates = [kill for kill in kills if start_ns <= kill.time_ns <= restart_ns]
    return (sorted(candidates, key=lambda kill: abs(kill.time_ns - end_ns)) or ends)[:1]


def _telling_lines(failure: Failure, lines: Iterator[LogLine]) -> Sequence[LogLine]:
    """Return the last lines before a panic or a crash. A node that runs on may bury its complaint in routine."""
    lines = _without_outer_frames(line for line in lines if any(map(str.isalnum, line.text)))
    if (panic_line := failure.log_line) is not None:
        return deque(itertools.takewhile(lambda line: line.number < panic_line, lines), LOG_ROWS)
    if failure.what == CRASH:  # its reason has the very last line
        earlier = (line for line in lines if line.at_s <= failure.time_ns / 1e9 + POLL_LAG_S)
        return deque((line for line in earlier if line.text.strip() not in failure.reason), LOG_ROWS)
    firsts: dict[str, LogLine] = {}
    for line in lines:
        if 0 < _ns(line.at_s) <= failure.time_ns and len(firsts) < MESSAGES_MAX:
            firsts.setdefault(normalize(line.text), line)
    complaints = [line for line in firsts.values() if _COMPLAINT.search(line.text)][: LOG_ROWS - 1]
    others = [line for line in firsts.values() if line not in complaints]
    return sorted([*complaints, *others[len(complaints) - LOG_ROWS :]])


def _without_outer_frames(lines: Iterable[LogLine]) -> Iterator[LogLine]:
    """Reduce each traceback of Python to its innermost frame, so that it does not hide what was logged before it."""
    frame: list[LogLine] | None = None
    for line in lines:
        if line.text.startswith("Traceback (most recent call last)"):
            frame = []
        elif frame is not None and line.text.startswith(" "):
            frame = [line] if line.text.startswith('  File "') else [*frame[:1], line]
        else:
            yield from (*(frame or ()), line)
            frame = None


def _ns(at_s: float) -> int:
    return round(at_s * 1e9)
