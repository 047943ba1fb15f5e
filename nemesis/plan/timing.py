"""How fast a system reacts to faults, and the fault lengths that follow from that.

The lengths in `nemesis.plan.kinds` suit our reference Raft, which replaces a leader in 0.2 s. Under such short
faults, a system that needs 10 s would never fail over, and one that needs 10 s to restart would never be up. So a
schedule that is drawn with a `Timing` has faults that outlast a failover, and gaps in which the system recovers and
then serves clients. An *episode* is one fault, or a quick series of faults, between two such gaps.

Most faults last 1.5 to 2.5 failovers. The first partition and the first kill hit the leader, and the first power loss
hits all nodes.

>>> slow = Timing(failover_ms=10_000, restart_ms=4_000)
>>> slow.scale, slow.slot_ms
(50.0, 45000.0)
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from splitbrain.nemesis.draws import log_uniform, uniform
from splitbrain.nemesis.plan.faults import Degrading, Fault, Kill, Partition, Pause
from splitbrain.nemesis.plan.kinds import FaultKind

REFERENCE_FAILOVER_MS = 200.0
UNIT_MS_MIN = 1_000.0  # on real nodes, injecting and healing alone take tens of milliseconds
#: The range of a fault's length, in failovers. It exceeds 1, since the new leader also needs time to accept writes.
FAULT_LENGTH_FACTORS = (1.5, 2.5)
#: The time in which clients are served between two episodes, as a multiple of the recovery time.
SERVING_FACTOR = 1.5
SERIES_FACTOR_MAX = 4.0  # the longest series of short faults, as a multiple of the recovery time
#: In a packed run, in failovers: the length of a disruptive fault, and the gap after it. After the shortest gaps, the
#: next fault meets the nodes while they still catch up.
PACKED_LENGTHS, PACKED_GAPS = (1.0, 1.5), (0.02, 0.6)
PACKED_MILD_TIMES = (0.25, 0.6)  # both, for a fault that causes no failover

_BRIEF, _OVER_5_S, _OVER_10_S, _OVER_30_S = (1_500, 2_500), (6_000, 9_000), (11_000, 17_000), (31_000, 34_000)
#: For an application (services with different roles): the ranges, in ms, from which each kind of outage takes its
#: lengths in turn. Peers notice a killed process at once, because its connections close. They notice a pause or a
#: partition only when a timeout ends, so those outlast common timeouts. No pause is brief, since the interesting case
#: is a request that times out during the pause and still takes effect afterwards.
OUTAGE_LENGTHS_MS = {
    "pause": (_OVER_5_S, _OVER_10_S, _OVER_30_S),
    "partition": (_BRIEF, _OVER_5_S, _OVER_10_S, _OVER_30_S),
    "kill": (_BRIEF, _BRIEF, _BRIEF, _OVER_5_S),
    "stop": (_BRIEF,),
}


class Timing(NamedTuple):
    """The times that a system needs to recover.

    Attributes:
        failover_ms: from the loss of the leader until clients are served again; 0 if the system has no failover.
        restart_ms: from the start of all nodes until clients are served again.
    """

    failover_ms: float
    restart_ms: float

    @property
    def unit_ms(self) -> float:
        """The time of which fault lengths are multiples."""
        return max(self.failover_ms, UNIT_MS_MIN)

    @property
    def recovery_ms(self) -> float:
        """The longest that the system should need after a fault is healed."""
        return max(self.unit_ms, self.restart_ms)

    @property
    def scale(self) -> float:
        """How many times slower the system is than the reference Raft."""
        return self.unit_ms / REFERENCE_FAILOVER_MS

    @property
    def slot_ms(self) -> float:
        """The mean time for one episode: a fault, the recovery, and a time of service."""
        return sum(FAULT_LENGTH_FACTORS) / 2 * self.unit_ms + (1 + SERVING_FACTOR) * self.recovery_ms

    @property
    def role_ms(self) -> float:
        """The time in which one role of an application gets each kind of outage, and recovers from it."""
        return 60_000 + 3 * self.restart_ms

    def length_ms(self, random: Random) -> float:
        """Draw the length of a fault that outlasts a failover."""
        return self.unit_ms * uniform(random, *FAULT_LENGTH_FACTORS)

    def packed(self, kind: FaultKind, fault: Fault, nodes: int, random: Random) -> tuple[float, float]:
        """Draw the length of a fault in a packed run of so many nodes, and the gap after it."""
        if kind.is_mild:
            length, gap = uniform(random, *PACKED_MILD_TIMES), uniform(random, *PACKED_MILD_TIMES)
            return length * self.unit_ms, gap * self.unit_ms
        if not isinstance(fault, Partition | Degrading | Kill | Pause) or 2 * len(fault.nodes) >= nodes:
            return self.length_ms(random), (1 + SERVING_FACTOR) * self.recovery_ms
        restart_ms = self.restart_ms if isinstance(fault, Kill) else 0.0
        length, gap = uniform(random, *PACKED_LENGTHS), log_uniform(random, *PACKED_GAPS)
        return length * self.unit_ms, restart_ms + gap * self.unit_ms

    def quorum_restarts(self, random: Random) -> list[tuple[float, float]]:
        """Draw the (gap, length) of four kills, which restart all nodes twice, each time with one minority kept down.

        A gap counts from the end of the previous kill, so a negative gap makes two kills overlap. The first minority
        returns only with the second restart, so that it has no leader to catch up from. With `#` for down:

            all nodes        ##      ##
            first minority   ##########
            second minority          ########
        """
        down_ms, up_ms = self.unit_ms / 2, self.recovery_ms + self.length_ms(random)
        return [
            (0.0, down_ms),  # all nodes
            (-down_ms, down_ms + up_ms + down_ms),  # the first minority, until the end of the next kill
            (-down_ms, down_ms),  # all nodes again
            (-down_ms, down_ms + up_ms),  # the second minority
        ]

    def shortened(self, times_ms: Sequence[tuple[float, float]]) -> list[tuple[float, float]]:
        """Return the first faults of a series, as (gap, length): those that fit into an episode, and at least two."""
        kept: list[tuple[float, float]] = []
        total_ms = 0.0
        for gap_ms, length_ms in times_ms:
            total_ms += gap_ms + length_ms
            # A fault with a negative gap overlaps the previous one, so the series is never cut before it.
            if len(kept) >= 2 and gap_ms >= 0 and total_ms > SERIES_FACTOR_MAX * self.recovery_ms:
                break
            kept.append((gap_ms, length_ms))
        return kept


def is_disruptive(kind: FaultKind) -> bool:
    """Whether a fault of this kind can make a system unavailable until it has recovered."""
    is_degrading = kind.category == "clock" or kind.is_mild
    # A kind with `only_with` just accompanies another kind, and one with `draw_windows` is armed throughout the run.
    return not is_degrading and kind.only_with is None and kind.draw_windows is None


def has_plain_faults(kind: FaultKind) -> bool:
    """Whether a kind hits links or processes with single faults at planned times, which can therefore be packed."""
    has_own_rhythm = kind.only_flaps or kind.is_lasting or kind.rolls or kind.draw_restarts
    is_reactive = kind.draw_trigger or kind.draw_script or kind.draw_steps or kind.draw_windows
    return kind.category in ("network", "process") and not (has_own_rhythm or is_reactive)
