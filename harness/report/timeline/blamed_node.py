"""The events of the node that a check blames: its last kill, its restart, and what it has logged since.

Some failures show in no operation, such as a node that never becomes ready again. Their timeline gets rows like these:

    2.0 s    n2    is killed
    3.0 s    n2    restarts
    3.1 s    n2    logs: cannot open wal.log: invalid checksum

An *incarnation* is the life of a node's process, from one start to its end. Only the output of the last incarnation
before the failure is shown, and at most `LOG_ROWS` lines of that.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterable, Iterator, Sequence

from splitbrain.harness.report.timeline.text import truncate
from splitbrain.harness.run.checks.signature import normalize
from splitbrain.harness.store.events import Event, Kind
from splitbrain.harness.store.failure import CRASH, Failure
from splitbrain.harness.store.node_events import NodeEvent
from splitbrain.harness.store.node_logs import LogLine

LOG_ROWS = 3
LOG_CHARS = 160  # in each row
MESSAGES_MAX = 10_000  # distinct ones of an incarnation that are examined
POLL_LAG_S = 0.1  # output is polled, so the last of it may be seen this long after the exit
_CLOCK_STEP_NS = 1_000  # the times of log lines are truncated to this
#: The events that end an incarnation, each with the text of its row.
_ENDS = {"killed": "is killed", "exited": "exits", "crashed": "crashes", "stopped": "stops"}
_COMPLAINT = re.compile(
    r"(?i)\berr|fail|fatal|panic|cannot|can't|could not|couldn't|unable|corrupt|invalid|exception"
)


def rows(
    failure: Failure, kills: Sequence[Event], of_nodes: Sequence[NodeEvent], logs: Iterable[LogLine]
) -> list[Event]:
    """Return the rows on the first node that a failure blames.

    Args:
        failure: it must blame a node. Its `time_ns` is when it showed, and `cause_ns` when its cause happened.
        kills: the rows (an `Event` is one row) of the faults that may have ended that node's processes.
        of_nodes: the starts and ends of all nodes, in order. Those up to time 0 belong to the cluster's first start.
        logs: the output of all nodes.
    """
    node = failure.nodes[0]
    own_events = [
        event for event in of_nodes if event.node == node and 0 < _ns(event.at_s) <= failure.time_ns
    ]
    starts_ns = [0]  # the first incarnation begins with the run
    for event in own_events:
        if event.event == "started":
            starts_ns.append(_ns(event.at_s))
    last_start_ns = starts_ns[-1]

    # The failure's cause may be an earlier kill than the last: the node may never have been ready since.
    events = [kill for kill in kills if kill.time_ns == failure.cause_ns]

    has_restarted = len(starts_ns) > 1
    if has_restarted:
        end = _end_of_incarnation(own_events, kills, start_ns=starts_ns[-2], restart_ns=last_start_ns)
        if end is not None:
            events.append(end)
        events.append(Event(last_start_ns, node, "restarts"))

    lines = (line for line in logs if line.node == node and _ns(line.at_s) + _CLOCK_STEP_NS >= last_start_ns)
    for line in _telling_lines(failure, lines):
        # The time of a line is not exact, so keep its row between the restart and the failure.
        time_ns = max(_ns(line.at_s), last_start_ns)
        time_ns = min(time_ns, failure.time_ns)
        text = truncate(line.text.strip(), LOG_CHARS)
        events.append(Event(time_ns, node, f"logs: {text}", Kind.MESSAGE))

    return list(dict.fromkeys(events))  # the cause may also be the last kill


def _end_of_incarnation(
    own_events: Sequence[NodeEvent], kills: Sequence[Event], *, start_ns: int, restart_ns: int
) -> Event | None:
    """Return the fault that ended the incarnation between two starts, or else that end itself; None if unknown."""
    end = None
    for event in own_events:
        if event.event in _ENDS and start_ns <= _ns(event.at_s) <= restart_ns:
            end = Event(_ns(event.at_s), event.node, _ENDS[event.event])
            break

    candidates = [kill for kill in kills if start_ns <= kill.time_ns <= restart_ns]
    if not candidates:
        return end
    # Of several faults, take the one that is closest to the end.
    end_ns = start_ns if end is None else end.time_ns
    return min(candidates, key=lambda kill: abs(kill.time_ns - end_ns))


def _telling_lines(failure: Failure, lines: Iterable[LogLine]) -> Sequence[LogLine]:
    """Return the lines of an incarnation's output that are most likely to explain the failure, at most `LOG_ROWS`."""
    with_words = (line for line in lines if any(map(str.isalnum, line.text)))  # not blank, and not "-----"
    lines = _without_outer_frames(with_words)
    last_lines: deque[LogLine] = deque(maxlen=LOG_ROWS)

    if failure.log_line is not None:  # a panic: the last lines before it
        for line in lines:
            if line.number >= failure.log_line:
                break
            last_lines.append(line)
        return last_lines

    if failure.what == CRASH:  # the last lines before the exit, except those that its reason already quotes
        exit_s = failure.time_ns / 1e9
        for line in lines:
            if line.at_s <= exit_s + POLL_LAG_S and line.text.strip() not in failure.reason:
                last_lines.append(line)
        return last_lines

    return _complaints_and_news(lines, failure.time_ns)


def _complaints_and_news(lines: Iterable[LogLine], until_ns: int) -> list[LogLine]:
    """For a node that runs on, return its first complaints (`_COMPLAINT`), and the last messages that were new.

    Its last lines would not do, since it may have buried its complaint in routine.
    """
    first_of_each: dict[str, LogLine] = {}  # by message; lines that differ only in numbers are one message
    for line in lines:
        if 0 < _ns(line.at_s) <= until_ns and len(first_of_each) < MESSAGES_MAX:
            first_of_each.setdefault(normalize(line.text), line)

    complaints = [line for line in first_of_each.values() if _COMPLAINT.search(line.text)]
    complaints = complaints[: LOG_ROWS - 1]  # at least one row is left for the newest message
    others = [line for line in first_of_each.values() if line not in complaints]
    free_rows = LOG_ROWS - len(complaints)
    return sorted([*complaints, *others[-free_rows:]])  # in the order of the log


def _without_outer_frames(lines: Iterable[LogLine]) -> Iterator[LogLine]:
    """Reduce each traceback of Python to its innermost frame, so that it does not hide what was logged before it."""
    is_in_traceback = False
    frame: list[LogLine] = []  # of the latest frame: its first line, which names the file, and its last line
    for line in lines:
        if line.text.startswith("Traceback (most recent call last)"):
            is_in_traceback = True
            frame = []
        elif is_in_traceback and line.text.startswith('  File "'):  # a deeper frame
            frame = [line]
        elif is_in_traceback and line.text.startswith(" "):  # its source code
            frame = [*frame[:1], line]
        else:  # ordinary output, or the exception with which a traceback ends
            yield from frame
            yield line
            is_in_traceback = False
            frame = []


def _ns(at_s: float) -> int:
    return round(at_s * 1e9)
