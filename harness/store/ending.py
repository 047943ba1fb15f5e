"""Why a run ended before its plan did, and what follows from each reason.

The *load* is the part of a run in which clients send requests. After it, the faults are healed, and the *final reads*
read the data once more. For example, a sweep runs out of time, and ends a load of 60 s after 20 s. The run gets
`Ending(Reason.DEADLINE, 20_000)`. By its `Rule`, it still makes all final reads, is judged like a run of 20 s, and the
check `budget` says so.
"""

from __future__ import annotations

import enum
from typing import Literal, NamedTuple


class Reason(enum.IntEnum):
    """If two reasons coincide, the later one in this list is the ending."""

    FAULTS_OVER = enum.auto()  # the last fault is over, and `Config.stop_after_faults` is set
    DEADLINE = enum.auto()  # the time budget of a sweep or a nightly run is used up
    ONLINE_CHECK = enum.auto()  # the checker of `--online` has found a violation
    NO_SUCCESS = enum.auto()  # operations have only failed from the start; see `harness.run.probes.opening`
    VIOLATION = enum.auto()  # a periodic check during the load has found a violation
    # The reasons above end only the load. Those below also interrupt what the cluster is doing.
    INTERRUPT = enum.auto()  # such as Ctrl-C
    OVERTIME = enum.auto()  # the run has gone on for too long after its deadline
    INVARIANT = enum.auto()  # the nodes have broken an invariant, and `Config.stop_when_broken` is set
    TOO_BUSY = enum.auto()  # the nodes do too much work after a violation; see `harness.run.work_limit`


class Rule(NamedTuple):
    """The steps after an ending. Its remaining faults are always cancelled, and the cluster is healed and closed.

    Attributes:
        final_reads: how much of the final phase still runs. `all` is the whole phase, which also tests the recovery;
            only such a run can be valid. `brief` is a shortened one, and `none` skips it.
        check: the check that reports the ending; "" if none does.
        shortens_plan: whether the run is judged as if it had been planned to end at that time.
    """

    final_reads: Literal["all", "brief", "none"]
    check: str
    shortens_plan: bool


BUDGET_CHECK, STOP_CHECK = "budget", "stopped"
RULES = {
    Reason.FAULTS_OVER: Rule("all", "", shortens_plan=True),
    Reason.DEADLINE: Rule("all", BUDGET_CHECK, shortens_plan=True),
    Reason.ONLINE_CHECK: Rule("none", "online", shortens_plan=False),
    Reason.NO_SUCCESS: Rule("brief", STOP_CHECK, shortens_plan=True),
    Reason.VIOLATION: Rule("brief", STOP_CHECK, shortens_plan=True),
    Reason.INTERRUPT: Rule("none", "harness", shortens_plan=False),
    Reason.OVERTIME: Rule("none", BUDGET_CHECK, shortens_plan=False),
    Reason.INVARIANT: Rule("none", "invariants", shortens_plan=False),
    Reason.TOO_BUSY: Rule("none", STOP_CHECK, shortens_plan=True),
}


class Ending(NamedTuple):
    """How one run ended early.

    Attributes:
        at_ms: the time at which the load ended.
        text: what was found, such as the violation, in words; "" if there is nothing to say.
    """

    reason: Reason
    at_ms: int
    text: str = ""

    @property
    def rule(self) -> Rule:
        return RULES[self.reason]
