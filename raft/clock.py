"""The cluster's clock: time is part of the log, so every node expires a lease or session at the same entry.

Theory of operation
    A leader puts a timestamp on the entries that need one. The state machine's clock is the largest timestamp that it
    has applied. A leader's timestamp is the value of that clock when its term began, plus the time elapsed since on its
    own monotonic clock (as in LogCabin). So the clocks of two machines are never compared, and wall clocks play no
    part. The clock stops while there is no leader, so a client does not lose a lease that it could not renew then.

    A new leader loses the time since the last timestamp. So while a lease or session exists, an idle leader logs the
    time by itself. It does so often at first, because leaders that have just changed tend to change again.
"""

from __future__ import annotations

STAMP_INTERVAL_US_MAX = 2_000_000
_STAMPS_PER_TERM_AGE = 8  # so a leader that fails loses at most about an eighth of its term


class ClusterClock:
    """One node's estimate of the cluster's time, in microseconds.

    >>> clock = ClusterClock(now_us=999_000)
    >>> clock.lead(3, clock_us=500, now_us=1_000_000)
    >>> clock.read(1_000_020)
    520
    """

    __slots__ = ("_cluster_base_us", "_local_base_us", "_term", "_term_start_us")

    def __init__(self, now_us: int) -> None:
        self._term = -1
        self._term_start_us = 0  # by the cluster's time
        self._cluster_base_us = 0  # the cluster's time at the local time `_local_base_us`
        self._local_base_us = now_us

    def lead(self, term: int, clock_us: int, now_us: int) -> None:
        """Note that this node leads in a term.

        The first call in a term sets the cluster's time to `clock_us`, the largest timestamp that the node has applied.
        In all methods, `now_us` is the node's own monotonic time.
        """
        if term != self._term:
            self._term, self._local_base_us = term, now_us
            self._cluster_base_us = self._term_start_us = max(1, clock_us)  # the timestamp 0 stands for none

    def next_stamp_us(self, clock_us: int, interval_us_min: int) -> int:
        """Return the cluster's time at which the leader should log the time, if `clock_us` is the last that it has."""
        interval_us = min((clock_us - self._term_start_us) // _STAMPS_PER_TERM_AGE, STAMP_INTERVAL_US_MAX)
        return clock_us + max(interval_us_min, interval_us)

    def applied(self, clock_us: int, now_us: int) -> None:
        """Advance to the time of the applied log, if that is later."""
        if clock_us > self.read(now_us):
            self._cluster_base_us, self._local_base_us = clock_us, now_us

    def read(self, now_us: int) -> int:
        """Return the cluster's time. Only the leader may use it for timestamps; elsewhere it is an estimate."""
        return self._cluster_base_us + max(0, now_us - self._local_base_us)
