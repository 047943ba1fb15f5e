"""How many clean trials show that a failure is fixed.

A trial is a rerun that had a fair chance to show the failure (`harness.search.reproduce.trials`). It is clean if the
check that had failed passes. While the bug is there, trials measure how often it shows: `reproduced` times in `trials`.
`clean` counts the clean trials since the failure last showed.

Suppose the bug is still there, with an unknown rate. After k reproductions in n trials, the chance that the next N
trials are all clean is

    n (n-1) ... (n-k+1) / ((n+N) (n+N-1) ... (n+N-k+1))

whatever the rate is. The failure counts as fixed at the first N for which this chance is below an accepted risk. If
the rate was hardly measured, that takes thousands of trials. So N has a cap: the number of trials that would find a bug
of rate `RATE_MIN` with the same risk, or `CAP_FACTOR` times n if that is more.

The total risk of calling a live bug fixed is 5 %. Each reproduction restarts the count, and so gives another chance
for that mistake; therefore the 5 % are divided. The trials before the first reproduction get 2.5 %. After the k-th
reproduction, the formula and the cap get 1.25 % / (k (k+1)) each. Over all k, these sum to the other 2.5 %.
"""

from __future__ import annotations

import bisect
import math

import msgspec

CONFIDENCE = 0.95
#: The lowest rate that "fixed" rules out when none was measured: if runs are deterministic (True), and if not (False).
RATE_MIN = {True: 0.01, False: 0.05}
#: Simulated trials are cheap, and their rate moves when the code changes; so never trust fewer than these.
SIMULATED_TRIALS_MIN = 100
CAP_FACTOR = 6
# The keys of these tables say whether runs are deterministic: True for the simulator, False for real servers.
#: The rate is measured until the failure has shown this many times...
MEASURED_TIMES = {True: 10, False: 5}
#: ...and for at most this many seconds in each command.
MEASURE_S = {True: 10.0, False: 300.0}


class Evidence(msgspec.Struct, frozen=True):
    """The trials of a failure, over all nightly runs.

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
        """Count a run that showed the failure; it adds to `reproduced` only if it was a trial.

        The bug was evidently there during the preceding clean trials, so they move from `clean` to `trials`.
        """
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

    @property
    def contradicts_rate(self) -> bool:
        """Whether so many clean trials are unlikely at the measured rate."""
        return self._chance_of(self.clean) < 1 - CONFIDENCE

    def _chance_of(self, clean: int) -> float:
        """Return the chance of so many clean trials in a row while the bug is there."""
        return math.exp(self._log_product(self.trials) - self._log_product(self.trials + clean))

    def _log_product(self, n: int) -> float:
        """Return the logarithm of n (n-1) ... (n-k+1), where k is `reproduced`."""
        return math.lgamma(n + 1) - math.lgamma(n - self.reproduced + 1)
