"""Deals values to a series of runs, so that each pair of values comes up early (*pairwise testing*).

A *factor* is something that varies between runs, such as the script of faults or an option of the server. Each run
lists the values that its factors may take. Here two scripts alternate, and each meets both values at once:

>>> runs = [(("script", (script,)), ("pre_vote", (True, False))) for script in "abab"]
>>> [tuple(values.values()) for values in dealt(tuple(runs))]
[('a', True), ('b', False), ('a', False), ('b', True)]

A factor takes the value that has been dealt least, by itself and beside the values that the run has so far. A value
that is listed twice counts half, so in the long run it is dealt twice as often. Of equal values, the first is taken.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from functools import lru_cache

#: For each factor of a run, in the order in which they are decided: its name, and the values that it may take.
Run = tuple[tuple[str, tuple[Hashable, ...]], ...]
_Value = tuple[str, Hashable]  # with its factor


@lru_cache(maxsize=16)
def dealt(runs: tuple[Run, ...]) -> Sequence[Mapping[str, Hashable]]:
    """Return the value of each factor, for each run."""
    counts: Counter[tuple[_Value, _Value | None]] = Counter()  # beside None, a value is counted by itself
    return [_deal(run, counts) for run in runs]


def _deal(run: Run, counts: Counter[tuple[_Value, _Value | None]]) -> dict[str, Hashable]:
    chosen: dict[str, Hashable] = {}
    for factor, values in run:
        partners = [None, *chosen.items()]
        uses = {}
        for value, weight in Counter(values).items():
            uses[value] = sum(counts[(factor, value), partner] for partner in partners) / weight
        chosen[factor] = min(uses, key=uses.__getitem__)
        counts.update(((factor, chosen[factor]), partner) for partner in partners)
    return chosen
