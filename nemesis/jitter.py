"""The distributions of delay and loss on a link, shared by the simulator and the packet queue (`linux.nfqueue`).

The functions are pure: the caller supplies a random number `u` in [0, 1). The kernel's `netem` gives a `LinkRule` the
same meaning, within the tolerances that `tests/system` states.

Correlation
    - A correlated delay interpolates between the new random number and the previous one, which narrows its spread.
      netem is documented to do the same, but measurements show no correlation at all.
    - A correlated loss keeps its loss rate. With probability `loss_correlation` a message shares the fate of the
      previous one; otherwise its fate is drawn anew. For netem this is expressed as a Gilbert model (`netem_loss`).
      netem's own loss correlation is unusable: 20 % loss at a correlation of 75 % drops well below 1 % of packets.

>>> extra_ms(LinkRule(jitter_ms=20), 0.25)
5.0
>>> round(extra_ms(LinkRule(jitter_ms=20, distribution="normal"), 0.975), 2)
19.8
>>> netem_loss(LinkRule(loss=0.2, loss_correlation=0.75))
'gemodel 5% 20%'
"""

from __future__ import annotations

import math
from statistics import NormalDist

from splitbrain.nemesis.target import LinkRule

_NORMAL = NormalDist()
# A Pareto distribution of shape 3, as in netem's table, normalized to mean 0 and standard deviation 1.
_PARETO_SHAPE, _PARETO_MEAN, _PARETO_DEVIATION = 3.0, 1.5, math.sqrt(0.75)
_DEVIATIONS_MAX = 4.0  # netem's tables end at this many standard deviations
_U_MIN = 1e-6  # keeps `u` away from 0 and 1, where the inverse distribution functions are infinite


def extra_ms(rule: LinkRule, u: float) -> float:
    """Return the jitter for the random number `u`. It may be negative unless the distribution is uniform."""
    if rule.distribution == "uniform":
        return rule.jitter_ms * u
    return rule.jitter_ms * (0.5 + 0.25 * _deviations(rule.distribution, u))


def longest_delay_ms(rule: LinkRule) -> float:
    """Return the longest time for which a rule delays a packet."""
    return rule.delay_ms + extra_ms(rule, 1.0)


def correlated(u: float, last_u: float, correlation: float) -> float:
    """Return the random number `u`, moved towards the previous one in proportion to the correlation."""
    return u + (last_u - u) * correlation


def netem_loss(rule: LinkRule) -> str:
    """Return the rule's loss as an argument of netem's `loss` option."""
    if not rule.loss_correlation:
        return f"{without_exponent(rule.loss * 100)}%"
    independent_share = 1 - rule.loss_correlation
    # The two numbers are the probabilities of going from "delivering" to "losing", and back.
    start_percent = 100 * rule.loss * independent_share
    stop_percent = 100 * (1 - rule.loss) * independent_share
    return f"gemodel {without_exponent(start_percent)}% {without_exponent(stop_percent)}%"


def without_exponent(value: float) -> str:
    """Format a number without an exponent, which `tc` does not accept everywhere."""
    return f"{value:.6f}".rstrip("0").rstrip(".")


def _deviations(distribution: str, u: float) -> float:
    """Return the `u` quantile of a distribution, in standard deviations from its mean."""
    u = min(max(u, _U_MIN), 1 - _U_MIN)
    normal = _NORMAL.inv_cdf(u)
    if distribution == "normal":
        return max(-_DEVIATIONS_MAX, min(normal, _DEVIATIONS_MAX))
    pareto = (math.pow(1 - u, -1 / _PARETO_SHAPE) - _PARETO_MEAN) / _PARETO_DEVIATION
    mixture = pareto if distribution == "pareto" else 0.25 * normal + 0.75 * pareto
    return float(max(-_DEVIATIONS_MAX, min(mixture, _DEVIATIONS_MAX)))
