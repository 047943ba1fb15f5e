"""What the checks of a run find, as values; each satisfies `harness.run.checks.base.Finding`.

`anomaly` returns a finding's part of the failure signature (`harness.run.checks.signature`). Some of these strings read
like messages, because early releases derived signatures from messages. They are identifiers, and must not be reworded.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Literal

import msgspec

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config.requirements import TEST_WAS_OVER
from splitbrain.harness.run.checks.signature import normalize
from splitbrain.nemesis.node_exits import NodeExit

PARTS_SHOWN = 5
#: Parenthesized details at the end of an exception's message. They vary with the data, so signatures omit them.
_EXCEPTION_DETAIL = re.compile(r" \(.*\)(?=['\"]\)$)")

Reason = Literal[
    "not-planned", "not-triggered", "too-late", "not-injected", "no-overlap", "unconfirmed", "no-request", "test-ended",
    "run-stopped",
]  # fmt: skip
_REASONS: Mapping[Reason, str] = {
    "not-planned": "it was never scheduled (the run is too short, has too few nodes, or was shrunk)",
    "not-triggered": "it was never triggered",
    "too-late": "the cluster was so slow that the fault's scheduled time had passed",
    "not-injected": "it could not be injected",
    "no-overlap": "no operation overlapped it",
    "unconfirmed": "no probe confirmed that it was active",
    "no-request": "the test made no request after it was injected",
    "test-ended": TEST_WAS_OVER,
    "run-stopped": "the run was stopped at a violation or a deadline first",
}


class _Finding(msgspec.Struct, frozen=True, tag_field="code"):
    pass


class NodeCrashed(_Finding, frozen=True, tag="node-crashed"):
    """A node ended, and no fault excuses it.

    Attributes:
        error: its exception, or else the last line of its output.
        function: where the exception was raised; empty if that is unknown.
    """

    node: str
    incarnation: int
    message: str
    error: str
    function: str = ""

    @classmethod
    def of(cls, ended: NodeExit) -> NodeCrashed:
        """Create the finding for an exit that has no excuse."""
        error = ended.error or ended.message
        if not ended.function:  # keep the last line of output; lines are separated by a newline or by " / "
            error = error.strip().rpartition("\n")[2].rpartition(" / ")[2].strip()
        return cls(ended.node, ended.incarnation, ended.message, error, ended.function)

    def lines(self) -> tuple[str, ...]:
        return (self.message,)

    def anomaly(self) -> str:
        if self.function:
            return f"crash: {normalize(_EXCEPTION_DETAIL.sub('', self.error))} in {self.function}"
        return f"crash: {normalize(self.error)}"


class ReplicasDiffer(_Finding, frozen=True, tag="replicas-differ"):
    """At one position of the log, the data of `nodes` differs from that of the largest group of nodes, `others`.

    `parts` names the parts of the data that differ. `nodes` lack the `missing` ones, and `others` the `extra` ones.
    """

    nodes: tuple[str, ...]
    others: tuple[str, ...]
    position: str
    detected_s: float
    parts: tuple[str, ...]
    missing: tuple[str, ...] = ()
    extra: tuple[str, ...] = ()

    def lines(self) -> tuple[str, ...]:
        headline = (
            f"{', '.join(self.nodes)} {'holds' if len(self.nodes) == 1 else 'hold'} data different from "
            f"{', '.join(self.others)} at {self.position}, seen at {self.detected_s:.3f} s"
        )
        if not self.parts:
            return (headline,)
        more = f" and {len(self.parts) - PARTS_SHOWN} more" if len(self.parts) > PARTS_SHOWN else ""
        return headline, f"they differ in: {', '.join(map(self._describe, self.parts[:PARTS_SHOWN]))}{more}"

    def _describe(self, part: str) -> str:
        lacking = self.nodes if part in self.missing else self.others if part in self.extra else ()
        return f"{part} (absent on {', '.join(lacking)})" if lacking else part

    def anomaly(self) -> str:
        verb = "holds another state" if len(self.nodes) == 1 else "hold other states"
        return normalize(
            f"{', '.join(self.nodes)} {verb} than {', '.join(self.others)} at {self.position}, seen at "
            f"{self.detected_s:.3f} s"
        )


class ReplicaBehind(_Finding, frozen=True, tag="replica-behind"):
    """After the last heal, `node` stayed at `position` for `waited_s`, although `other` was at `other_position`."""

    node: str
    position: str
    other: str
    other_position: str
    waited_s: float

    def lines(self) -> tuple[str, ...]:
        return (
            (
                f"{self.node} did not catch up: it stayed at {self.position} for {self.waited_s:g} s after all faults "
                f"were healed, while {self.other} was at {self.other_position}"
            ),
        )

    def anomaly(self) -> str:
        return "replica stays behind"


class NoProgress(_Finding, frozen=True, tag="no-progress"):
    """Clients of a healthy majority did not complete `needed` operations within `bound_s`.

    Attributes:
        stuck: how many operations each of these clients completed.
        unanswered: for some of them, a kind of operation that got no response.
        faults: those that were still active on the other nodes.
    """

    healthy: tuple[str, ...]
    clients: int
    needed: int
    bound_s: float
    stuck: dict[int, int]
    unanswered: dict[int, str]
    faults: tuple[str, ...]

    def lines(self) -> tuple[str, ...]:
        worst = min(self.stuck, key=lambda client: (self.stuck[client], client))
        kind, faults = self.unanswered.get(worst), "; ".join(self.faults) or "none"
        return (
            (
                f"no progress after a majority was healed: each of its clients must complete {self.needed} operations "
                f"within {self.bound_s:g} s, with a response for every kind of operation, but {len(self.stuck)} of "
                f"{self.clients} did not"
            ),
            f"healthy nodes: {', '.join(self.healthy)}; faults still active on the other nodes: {faults}",
            f"client {worst} completed {counted(self.stuck[worst], 'operation')} in that time"
            + (f"; every {kind} request failed or timed out" if kind else ""),
        )

    def anomaly(self) -> str:
        return (
            "no progress: # of # clients of a healthy majority did not get # operations answered within # s"
        )


class IgnoredTransfers(_Finding, frozen=True, tag="ignored-transfers"):
    """A healthy cluster has accepted this many transfers of leadership, and none took place."""

    count: int

    def lines(self) -> tuple[str, ...]:
        return (
            f"a healthy cluster accepted {self.count} transfers of leadership, but none of them took place",
        )

    def anomaly(self) -> str:
        return "transfers never happen"


class FaultWithoutEffect(_Finding, frozen=True, tag="fault-without-effect"):
    """No fault of a kind had an effect; `evidence` is the first observation of a probe."""

    kind: str
    reason: Reason
    evidence: str = ""

    def explanation(self) -> str:
        """Return the reason in words."""
        return _REASONS[self.reason] + (f" ({self.evidence})" if self.evidence else "")

    def lines(self) -> tuple[str, ...]:
        return (f"fault {self.kind} had no effect: {self.explanation()}",)

    def anomaly(self) -> str:
        return f"fault {self.kind} had no effect: {self.reason}"


class NoSuccess(_Finding, frozen=True, tag="no-success"):
    """Some kind of operation never succeeded; `cause` is the explanation of the checker `stats`."""

    operations: int
    cause: str

    def lines(self) -> tuple[str, ...]:
        return (self.cause,)

    def anomaly(self) -> str:
        return "no-success"


class IncompleteLog(_Finding, frozen=True, tag="incomplete-log"):
    """The system did not export its whole committed log."""

    cause: str

    def lines(self) -> tuple[str, ...]:
        return (f"--with-log needs the system's complete committed log, but {self.cause}",)

    def anomaly(self) -> str:
        return "incomplete-log"
