"""The wall clock and the monotonic clock of a simulated machine.

"True time" is the simulation's virtual time. Both clocks are computed from it and from the current clock fault, a
`nemesis.target.ClockRule`, so no task has to advance them. The monotonic clock runs at `rate` times true time and never
jumps. The wall clock is true time plus `skew_us` plus the rule's offset, which may be constant, drift, or flip back and
forth (a strobe). That offset disappears when the rule is removed.

>>> class TrueTime:
...     now_us = 0
>>> clock = SimClock(TrueTime)
>>> clock.set_rule(ClockRule(timer_drift_ppm=500_000))
>>> TrueTime.now_us = 1_000_000
>>> clock.mono_us(), clock.true_delay_us(1500)
(1500000, 1000)
>>> clock.set_rule(ClockRule(offset_ms=-7))
>>> TrueTime.now_us = 3_000_000
>>> clock.mono_us(), clock.wall_us()
(3500000, 2993000)
"""

from __future__ import annotations

import math

from splitbrain.harness.seeds import HasTime
from splitbrain.nemesis.target import RIGHT_CLOCK, ClockRule

EPOCH_S = 1_700_000_000  # the wall clock at the start of a simulation
RATE_MIN, RATE_MAX = 0.01, 100.0  # the speed of a monotonic clock relative to true time


class SimClock:
    """The clocks of one machine, in microseconds; `skew_us` is an offset of the wall clock that a test may set."""

    __slots__ = (
        "_base_mono_us",
        "_base_true_us",
        "_epoch_s",
        "_rule",
        "_rule_set_us",
        "_true_time",
        "rate",
        "skew_us",
    )

    def __init__(self, true: HasTime, epoch_s: int = EPOCH_S) -> None:
        self._epoch_s = epoch_s
        self._true_time = true
        self.rate = 1.0
        self.skew_us = 0
        self._base_true_us = 0  # true time and the monotonic clock when the rate last changed
        self._base_mono_us = 0
        self._rule = RIGHT_CLOCK
        self._rule_set_us = 0  # the true time at which the rule was set

    def mono_us(self) -> int:
        """Read the monotonic clock."""
        passed_us = self._true_time.now_us - self._base_true_us
        return self._base_mono_us + (passed_us if self.rate == 1.0 else int(passed_us * self.rate))

    def wall_us(self) -> int:
        """Read the wall clock, counted from the start of the simulation."""
        ahead_us = self.skew_us
        if self._rule != RIGHT_CLOCK:
            ahead_us += round(
                1000 * self._rule.offset_at_ms((self._true_time.now_us - self._rule_set_us) / 1000)
            )
        return self._true_time.now_us + ahead_us

    def unix_ns(self) -> int:
        """Return the wall clock in nanoseconds since 1970."""
        return self._epoch_s * 10**9 + self.wall_us() * 1000

    def true_delay_us(self, delay_us: int) -> int:
        """Convert a delay on the monotonic clock to true time."""
        # Rounded up: a timer must not fire before the clock shows its time.
        return delay_us if self.rate == 1.0 else max(0, math.ceil(delay_us / self.rate))

    def true_us(self, mono_us: int) -> int:
        """Return the true time at which the monotonic clock will show `mono_us`, at its present rate."""
        return self._base_true_us + self.true_delay_us(mono_us - self._base_mono_us)

    def set_rule(self, rule: ClockRule) -> None:
        """Replace the rule, or raise `ValueError` if its rate is out of bounds; pending timers keep their true time."""
        rate = 1.0 + rule.timer_drift_ppm / 1e6
        if not RATE_MIN <= rate <= RATE_MAX:
            raise ValueError(
                f"timer_drift_ppm is {rule.timer_drift_ppm:g}, which makes time run {rate:g} times as fast; "
                f"choose a number that keeps it between {RATE_MIN:g} and {RATE_MAX:g}"
            )
        self._base_mono_us = self.mono_us()
        self._base_true_us = self._rule_set_us = self._true_time.now_us
        self.rate = rate
        self._rule = rule
