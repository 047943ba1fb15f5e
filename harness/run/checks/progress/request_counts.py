"""The figures of the check `stats`: which kinds of request succeeded, and why the others did not."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Annotated

from splitbrain.harness.run.checks.figures import Figures, by_key, if_known, summed

#: So many isolated errors without a success are no accident, even in one run of many, or if they are mismatches.
MANY_ERRORS = 20
ERRORS_KEPT = 20  # for each kind of operation


def commonest(counts: Mapping[str, int]) -> dict[str, int]:
    """Return the highest counts, in descending order."""
    return dict(Counter(counts).most_common(ERRORS_KEPT))


def _commonest_of_both(one: dict[str, int], other: dict[str, int]) -> dict[str, int]:
    return commonest(summed(one, other))


def _summed_if_in_both(one: dict[str, int], other: dict[str, int]) -> dict[str, int]:
    return {f: one[f] + attempts for f, attempts in other.items() if f in one}


class Requests(Figures, frozen=True):
    """Only a run on unmodified servers has these."""

    #: The number of `ok` operations of each kind.
    successes: dict[str, int] = {}
    #: See the function of that name in `request_errors`.
    isolated_errors: Annotated[dict[str, dict[str, int]], by_key(_commonest_of_both)] = {}

    def broken(self) -> dict[str, str]:
        """Return the commonest error of each kind that never succeeded, although other kinds did meanwhile."""
        broken = {}
        for f, errors in self.isolated_errors.items():
            error = next(iter(errors))
            if f not in self.successes and (error != "mismatch" or sum(errors.values()) >= MANY_ERRORS):
                broken[f] = error
        return broken


class Attempts(Figures, frozen=True):
    """What shows that further seeds are futile."""

    is_reported = False
    counts_basic_checks = False

    #: How often each kind of operation was tried that succeeded in no run, and was tried in all.
    never_succeeded: Annotated[dict[str, int] | None, if_known(_summed_if_in_both)] = None
