"""How many clean trials show that a failure is fixed.

A trial is a run that had a fair chance to show the failure (`harness.reproduce.trials`). While the bug is there, trials
measure how often it shows: `reproduced` times in `trials`. Afterwards, `clean` counts trials without it.

Suppose the bug is still there, with an unknown rate. After k reproductions in n trials, the chance that the next N
trials are all clean is

    n (n-1) ... (n-k+1) / ((n+N) (n+N-1) ... (n+N-k+1))

whatever the rate is. If the rate was hardly measured, that calls for thousands of trials. So N is capped at what finds
a bug of a stated lowest rate, or at six times the measured trials if that is more.

A live bug gets a new chance to be called fixed after each reproduction, so the 5 % risk is divided. Half is for the
trials before the first reproduction. After the k-th, the formula and the cap get 1.25 % / (k (k+1)) each, which sums to
the other half.
"""

from __future__ import annotations

import bisect
import math

import msgspec

CONFIDENCE = 0.95
#: The lowest rate that "fixed" rules out when none was measured, for a deterministic subject and for real nodes.
RATE_MIN = {True: 0.01, False: 0.05}
#: Simulated trials are cheap, and their rate moves when the code changes; so never trust fewer than these.
SIMULATED_TRIALS_MIN = 100
CAP_FACTOR = 6


class Evidence(msgspec.Struct, frozen=True):
    """The trials of a failure, over all nights.

    Attributes:
        reproduced: in how many of `trials` it showed.
        trials: how many were made while the bug was known to be there.
        clean: trials without the failure since it was last seen.
    """

    reproduced: int = 0
    trials: int = 0
    clean: int = 0

    def __post_init__(self) -> None:
        if not 0 <= self.reproduced <= self.trials <= 10**9 or self.clean < 0:
            raise ValueError("the counts must satisfy 0 <= reproduced <= trials, and clean >= 0")

    def after_clean(self) -> Evidence:
        """Count a trial that did not show the failure."""
        return Evidence(self.reproduced, self.trials, self.clean + 1)

    def after_sighting(self, *, is_trial: bool) -> Evidence:
        """The failure was seen, so the clean trials before it were made with the bug, and count toward its rate."""
        return Evidence(self.reproduced + is_trial, self.trials + self.clean + is_trial, 0)

    def needed(self, *, is_deterministic: bool) -> int:
        """Return how many clean trials make the failure fixed.

        >>> [Evidence(k, n).needed(is_deterministic=False) for k, n in ((5, 5), (5, 50), (10, 100), (0, 0))]
        [10, 180, 142, 72]
        """
        k = self.reproduced
        risk = (1 - CONFIDENCE) / (4 * k * (k + 1) if k else 2)
        at_lowest_rate = math.ceil(math.log(risk) / math.log(1 - RATE_MIN[is_deterministic]))
        cap = max(at_lowest_rate, CAP_FACTOR * self.trials)
        low = SIMULATED_TRIALS_MIN if is_deterministic else 1
        return bisect.bisect_left(range(cap), True, low, key=lambda clean: self._chance_of(clean) <= risk)

    def _chance_of(self, clean: int) -> float:
        """Return the chance of so many clean trials in a row while the bug is there."""
        return math.exp(self._log_product(self.trials) - self._log_product(self.trials + clean))

    def _log_product(self, n: int) -> float:
        return math.lgamma(n + 1) - math.lgamma(n - self.reproduced + 1)
