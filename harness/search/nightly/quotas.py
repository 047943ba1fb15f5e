"""How many trials of each kind must pass before a failure counts as fixed.

The kinds form four groups (`harness.search.reproduce.trials.Kind`), and each must pass by itself.

saved, exact   Their measured rate gives the number (`reproduce.evidence`). A rate holds only for the mixture of
               kinds on which it was measured, so each kind gets the share that it had then.
suite          Half a fix can pass all of those, and leaves a bug of an unknown rate. So new seeds of the suite
               must pass too: a fixed number, or more if the suite showed the bug only rarely.
               If a kind of seed has a short form, that takes a part of its number. Whole seeds must still be
               enough to show the bug at the rate at which the suite has, since an edit may only have delayed it.
               They must also draw each listed value of each option.
slow           The saved plan in `reproduce.slow_motion`. A rare failure is rare there too, so their number
               follows that of the first two groups.

A kind whose trials keep failing in another way is left out, and so is a saved plan that gets no verdict. The failure
stays open if the suite's own seeds get none.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Iterable, Sequence

from splitbrain.harness.search.reproduce.corpus import FailureRecord
from splitbrain.harness.search.reproduce.evidence import CONFIDENCE, Evidence
from splitbrain.harness.search.reproduce.trials import REAIMED, Kind

#: By `Config.repeatability`. With 95 % confidence, they show a bug that fails 3 %, 10 % and 25 % of the seeds.
SUITE_SEEDS = {"exact": 100, "checked": 30, "statistical": 11}
#: The trials on a real cluster, if the exact form supplies the confidence.
BESIDE_EXACT_FORM = 4
#: The trials of each slow kind, as a share of those of the saved plans.
SLOW_SHARE = 0.05


def measured(failure: FailureRecord, kinds: Iterable[Kind]) -> Evidence:
    """Return the rate of these kinds together."""
    counts = [failure.of_kind(kind.name) for kind in kinds]
    return Evidence(sum(count.reproduced for count in counts), sum(count.trials for count in counts))


def needed(failure: FailureRecord, kinds: Sequence[Kind]) -> dict[str, int]:
    """Return the number of passes for each of these kinds, which are those that can still show the bug."""
    saved, exact, suite = (
        [kind for kind in kinds if kind.group == group] for group in ("saved", "exact", "suite")
    )
    quotas = _by_rate(failure, exact) | (
        _by_weight(saved, BESIDE_EXACT_FORM) if exact else _by_rate(failure, saved)
    )
    slow_count = max(1, math.ceil(SLOW_SHARE * sum(quotas.values())))
    quotas |= {kind.name: slow_count for kind in kinds if kind.group == "slow"}
    if not suite:
        return quotas
    unmeasured, found = Evidence().needed(is_deterministic=suite[0].is_deterministic), failure.in_suite
    at_found_rate = -math.log(1 - CONFIDENCE) * found.trials / found.reproduced if found.reproduced else 0
    seeds = max(SUITE_SEEDS[suite[0].config.repeatability], at_found_rate)
    seeds = min(seeds, unmeasured) if quotas else unmeasured
    whole_seeds = min(at_found_rate, seeds) if found.reproduced else seeds
    return quotas | _by_length(suite, seeds, whole_seeds)


def _by_length(kinds: Sequence[Kind], seeds: float, whole_seeds: float) -> dict[str, int]:
    """Divide the seeds by weight. Of a kind's seeds, its short form takes all but its share of `whole_seeds`.

    With 30 seeds, 4 whole ones and two kinds of equal weight, of which only the first is long, that gives 2 whole seeds
    and 13 short ones of the first kind, and 15 of the second.
    """
    names = {kind.name for kind in kinds}
    short = [kind for kind in kinds if kind.cut_from in names]
    whole = [kind for kind in kinds if kind.cut_from not in names]
    quotas, whole_quotas = _by_weight(whole, seeds), _by_weight(whole, whole_seeds)
    for kind in short:
        quotas[kind.name] = quotas[kind.cut_from] - whole_quotas[kind.cut_from]
        quotas[kind.cut_from] = whole_quotas[kind.cut_from]
    return quotas


def _by_rate(failure: FailureRecord, kinds: Sequence[Kind]) -> dict[str, int]:
    if not kinds:
        return {}
    rate = Evidence() if any(kind.name.endswith(REAIMED) for kind in kinds) else measured(failure, kinds)
    total = rate.needed(is_deterministic=kinds[0].is_deterministic)
    quotas = _by_weight(kinds, total)
    for kind in kinds:
        if rate.reproduced and (trials := failure.of_kind(kind.name).trials):
            quotas[kind.name] = math.ceil(total * trials / rate.trials)
    return quotas


def _by_weight(kinds: Sequence[Kind], total: float) -> dict[str, int]:
    counts = _apportion(tuple(kind.weight for kind in kinds), math.ceil(total))
    return {kind.name: count for kind, count in zip(kinds, counts, strict=True)}


@functools.lru_cache(maxsize=1024)  # quotas are read before each trial
def _apportion(weights: tuple[float, ...], total: int) -> tuple[int, ...]:
    """Give each kind one trial, and the rest of the total to those that are furthest below their weight."""
    counts = [1] * len(weights)
    weighted = [index for index, weight in enumerate(weights) if weight]
    for _ in range(total - len(weighted) if weighted else 0):
        counts[min(weighted, key=lambda index: counts[index] / weights[index])] += 1
    return tuple(counts)
