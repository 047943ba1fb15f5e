"""`bisect.json`: the result of `splitbrain bisect`, which finds the time at which a failure became inevitable.

The search reruns a failing run. Each rerun equals the original up to some time, and draws new randomness from then on.
The later that time, the more reruns fail; the cause lies where the failure turns from rare to certain.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.checkers.formats.unpack import read_document, stored
from splitbrain.checkers.history import HistoryError
from splitbrain.harness.store import files

RARE_SHARE = 0.25  # a failure is rare if at most this share of the reruns has it
FILE_BYTES_MAX = 1 << 20
#: A time in a run. A file with another value is damaged.
_Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e9)]


class Sample(msgspec.Struct, frozen=True):
    """The reruns that equal the original up to `at_s`, and how many of them had its failure."""

    at_s: _Seconds
    runs: int
    failures: int

    @property
    def is_rare(self) -> bool:
        return self.runs > 0 and self.failures <= RARE_SHARE * self.runs

    @property
    def is_certain(self) -> bool:
        return self.runs > 0 and self.failures == self.runs

    def __str__(self) -> str:
        return f"{self.failures} of {self.runs} reruns from {self.at_s:.6f} s failed"


class Inevitability(msgspec.Struct, frozen=True):
    """The result of a search.

    Attributes:
        symptom_s: when the failure showed, after which it is certain by definition.
        samples: in order of time.
        is_complete: the search ended before its budget did.
    """

    symptom_s: _Seconds
    samples: tuple[Sample, ...] = ()
    is_complete: bool = False

    @property
    def certain(self) -> Sample | None:
        """The first sample from which on every rerun failed."""
        uncertain_positions = (n for n, sample in enumerate(self.samples) if not sample.is_certain)
        certain_samples = self.samples[max(uncertain_positions, default=-1) + 1 :]
        return next(iter(certain_samples), None)

    @property
    def rare(self) -> Sample | None:
        """The last sample at which the failure was rare."""
        return next((sample for sample in reversed(self.samples) if sample.is_rare), None)

    @property
    def interval_s(self) -> tuple[float, float]:
        """The interval in which the failure went from rare to certain."""
        return self.rare.at_s if self.rare else 0.0, self.certain.at_s if self.certain else self.symptom_s

    def sentence(self) -> str:
        """State the interval with its counts."""
        start_s, end_s = self.interval_s
        if self.certain is not None and self.certain is self.samples[0]:
            return f"the failure was certain from the start: {self.certain}"
        counts = [str(self.rare or self.samples[0])] if self.samples else []
        counts.append(str(self.certain) if self.certain else "no earlier time made every rerun fail")
        change = "went from rare to certain" if self.rare else "was never rare, and became certain"
        return f"the failure {change} between {start_s:.6f} s and {end_s:.6f} s: {', and '.join(counts)}"


def read(run_dir: Path) -> Inevitability | None:
    """Return the stored result; None if there is none, or it is damaged."""
    file = run_dir / files.BISECTION
    with contextlib.suppress(OSError, ValueError, HistoryError):
        return msgspec.json.decode(read_document(stored(file), str(file), FILE_BYTES_MAX), type=Inevitability)
    return None
