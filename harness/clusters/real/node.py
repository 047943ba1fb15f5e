"""The state of one real node, and of each of its *incarnations*: its processes, each from a start to an exit.

An incarnation is *exposed* to a fault once that fault has affected it. An exposure can excuse a later exit or panic
(`nemesis.node_exits`). Its time is recorded as a byte offset in the node's log, so that it can be compared with the
position of a panic message.
"""

from __future__ import annotations

import contextlib
import math
from dataclasses import dataclass, field
from pathlib import Path

from splitbrain.harness.clusters.logged_exceptions import error_lines
from splitbrain.harness.definition.config.credentials.masking import mask, read_tail
from splitbrain.nemesis.linux.programs import HAS_RECOVERED, RETRIES
from splitbrain.nemesis.node_exits import Exposure

TAIL_BYTES = 4096
TAIL_LINES = 3
#: How much of a log's end `latest_output` reads. The reason for an exit may be followed by the stacks of all threads.
EXIT_BYTES_MAX = 4 << 20


@dataclass(slots=True)
class Incarnation:
    """One process of a node.

    Attributes:
        log_offset: where its output begins in the node's log.
        faults: the faults to which it was exposed, each with the log offset at that time.
        failing_from: the log offset when its disk was first made to fail, whether or not a call has failed since.
        was_ready: it has answered a poll.
    """

    log_offset: int = 0
    faults: dict[Exposure, int] = field(default_factory=dict)
    failing_from: int | None = None
    was_ready: bool = False


@dataclass(slots=True)
class RealNode:
    """The state of a node, as the harness has observed it.

    Attributes:
        is_up: it was started, and was neither killed nor seen to exit since.
        is_wiped: it has lost its files, and starts as a new member.
        is_upgraded: its next start takes the programs of `Config.upgrade_to`.
        ahead_ns: how far the monotonic clock of its machine is ahead of ours.
        damaged_from: the log offset at which a fault first destroyed data that the node had synced.
        log_error: why some of its output may be missing from the log.
        is_finished: it turned out to be a one-shot job, and is never started again.
        possible_removals: the number of requests that may have removed it, if a removed node may exit.
        wiped_after: the number of its incarnations before it was last wiped.
    """

    name: str
    log: Path
    is_up: bool = False
    is_paused: bool = False
    is_wiped: bool = False
    is_upgraded: bool = False
    ahead_ns: int = 0
    damaged_from: int | None = None
    incarnations: list[Incarnation] = field(default_factory=list)
    log_error: str = ""
    is_finished: bool = False
    possible_removals: int = 0
    wiped_after: int = 0

    @property
    def may_be_loading(self) -> bool:
        """Whether it has restarted with its files, and was not ready since. A snapshot may then be its own."""
        return len(self.incarnations) > self.wiped_after + 1 and not self.incarnations[-1].was_ready

    @property
    def has_exited_as_removed(self) -> bool:
        """Whether a possible removal has excused the exit of a process that had served, since the last wipe."""
        return any(
            process.was_ready and "removal" in process.faults
            for process in self.incarnations[self.wiped_after :]
        )

    @property
    def restarts(self) -> int:
        """How often it was started again between the first and the last time that it was ready."""
        ready = [number for number, process in enumerate(self.incarnations) if process.was_ready]
        return ready[-1] - ready[0] if ready else 0

    @property
    def can_respond(self) -> bool:
        """Whether a request to it may get a response."""
        return self.is_up and not self.is_paused

    def log_size(self) -> int:
        """Return the length of the log so far."""
        with contextlib.suppress(OSError):
            return self.log.stat().st_size
        return 0

    def log_tail(self) -> str:
        """Return the end of the log without blank lines, in one line."""
        return _last_lines(read_tail(self.log, TAIL_BYTES)) or "nothing"

    def last_output(self) -> str:
        """Like `log_tail`, but do not pass off the lines of an earlier incarnation as those of the latest."""
        if own := _last_lines(self.latest_output()):
            return own[-TAIL_BYTES:]
        earlier = _last_lines(read_tail(self.log, TAIL_BYTES))
        return f"nothing since its restart; before that / {earlier}" if earlier else "nothing"

    def quoted_errors(self) -> str:
        """Return the errors of the latest incarnation as further lines of a message; "" if `log_tail` has them all."""
        output = self.latest_output() if self.incarnations else []
        lines, tail = error_lines(output), self.log_tail()
        if all(line in tail for line in lines):
            return ""
        return f"\nerrors in the log of {self.name}:" + "".join(f"\n  {line}" for line in lines)

    def latest_output(self) -> list[str]:
        """Return the lines near the end of the latest incarnation's output."""
        return read_tail(self.log, min(self.log_size() - self.incarnations[-1].log_offset, EXIT_BYTES_MAX))

    def is_failing_to_prepare(self) -> bool:
        """Return whether the latest incarnation still retries a command of the adapter's `prepare`."""
        output = reversed(self.latest_output() if self.incarnations else [])
        return next((line for line in output if line.endswith((RETRIES, HAS_RECOVERED))), "").endswith(
            RETRIES
        )

    def has_logged(self, text: str) -> bool:
        """Return whether the text is in `latest_output`."""
        masked = mask(text)  # as the lines are
        return bool(text) and any(masked in line for line in self.latest_output())

    def begin_incarnation(self) -> None:
        """Note that a new process is about to start."""
        self.incarnations.append(Incarnation(self.log_size()))

    def expose(self, fault: Exposure, since: int | None = None) -> None:
        """Record that a fault has affected the latest incarnation, now or at the earlier log offset `since`.

        Damaged data outlives the process, so it is recorded for the node, and applies to later incarnations too.
        """
        offset = self.log_size() if since is None else since
        if fault != "damaged-data":
            self.incarnations[-1].faults.setdefault(fault, offset)
        elif self.damaged_from is None:
            self.damaged_from = offset

    def faults_at(self, offset: float = math.inf) -> tuple[Exposure, ...]:
        """Return the faults to which the node was exposed when it logged at this offset; by default, up to now."""
        begun = [incarnation for incarnation in self.incarnations if incarnation.log_offset <= offset]
        faults = dict(begun[-1].faults) if begun else {}
        if self.damaged_from is not None:
            faults["damaged-data"] = self.damaged_from
        return tuple(fault for fault, since in faults.items() if since <= offset)


def _last_lines(lines: list[str]) -> str:
    return " / ".join([line.strip() for line in lines if line.strip()][-TAIL_LINES:])
