"""The faults that a campaign has injected at each site, from which later seeds learn where to aim."""

from __future__ import annotations

import contextlib
import statistics
from collections import Counter
from pathlib import Path
from typing import Annotated

import msgspec

from splitbrain.harness.store.files import write_atomically
from splitbrain.nemesis.live.site_names import WORDS_MAX, merged_words
from splitbrain.nemesis.site_filter import RANDOM_PLACES
from splitbrain.nemesis.sites import SiteFaults, added, can_inject

#: Some sites are rarely visited again. After so many runs without progress, they no longer hold up the next round.
IDLE_RUNS_MAX = 3
_WORDS_SUFFIX = ".words"  # of the file beside the counts
_StoredWords = dict[Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{8}\Z")], list[str]]


class SiteCoverage:
    """Counts of faults by site and kind."""

    def __init__(self) -> None:
        self._faults: SiteFaults = {}
        self._words: dict[str, list[str]] = {}
        # By kind: the runs in a row that hit none of the least-hit sites.
        self._idle_runs: Counter[str] = Counter()

    def add(self, run: SiteFaults) -> None:
        """Count the faults of a run."""
        for kind in _kinds_in(run):
            counts = self._counts(kind)
            lowest = min(counts.values(), default=0)
            has_progress = any(counts.get(site, 0) <= lowest for site in run if kind in run[site])
            self._idle_runs[kind] = 0 if has_progress else self._idle_runs[kind] + 1
        self._faults = added(self._faults, run)

    def add_words(self, words: dict[str, list[str]]) -> None:
        """Note the words in the file names of a run."""
        self._words = merged_words(self._words, words)

    def covered(self) -> dict[str, tuple[str, ...]]:
        """Return, for each kind of fault, the sites that have had more of it than others; also `RANDOM_PLACES`."""
        places = tuple(place for place, words in self._words.items() if len(words) >= WORDS_MAX)
        covered = {RANDOM_PLACES: places} if places else {}
        for kind in _kinds_in(self._faults):
            if counts := self._counts(kind):
                is_stalled = self._idle_runs[kind] >= IDLE_RUNS_MAX
                level = statistics.median_low(counts.values()) if is_stalled else min(counts.values())
                covered[kind] = tuple(site for site, count in counts.items() if count > level)
        return covered

    def _counts(self, kind: str) -> dict[str, int]:
        return {site: counts.get(kind, 0) for site, counts in self._faults.items() if can_inject(kind, site)}

    def load(self, file: Path) -> None:
        """Continue from an earlier nightly run. The counts only guide the search, so a bad file is ignored."""
        with contextlib.suppress(OSError, ValueError, msgspec.DecodeError):
            self._faults = added({}, msgspec.json.decode(file.read_bytes(), type=SiteFaults))
            self.add_words(
                msgspec.json.decode(file.with_suffix(_WORDS_SUFFIX).read_bytes(), type=_StoredWords)
            )

    def save(self, file: Path) -> None:
        """Write the counts, if there are any; raise `OSError` if that fails."""
        if self._faults:
            file.parent.mkdir(parents=True, exist_ok=True)
            write_atomically(file, msgspec.json.encode(self._faults))
            if self._words:
                write_atomically(file.with_suffix(_WORDS_SUFFIX), msgspec.json.encode(self._words))


def _kinds_in(faults: SiteFaults) -> list[str]:
    return sorted({kind for counts in faults.values() for kind in counts})
