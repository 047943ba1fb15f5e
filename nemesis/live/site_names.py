"""Replaces the random parts of file names by `*`, so that all scratch files of one kind make one site.

>>> names = SiteNames()
>>> names.of("create(.tmpQxzRtw)"), names.of("rename(7.log, current)")
('create(.tmp*)', 'rename(#.log, current)')
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Mapping

from splitbrain.nemesis.sites import SITES_MAX, without_numbers

#: The names of the usual libraries for temporary files, UUIDs, and long identifiers with digits, such as ULIDs.
_RANDOM = re.compile(
    r"((?<![A-Za-z])tmp[-.]?)\w{6,}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
    r"|(?=[a-z0-9]*\d[g-z]+\d)[a-z0-9]{20,}",
    re.IGNORECASE,
)
_WORD = re.compile(r"\b\w{8}\b|[A-Za-z0-9]{6,}")  # Python's `tempfile` also draws underscores
#: A word of a name is random once this many others of its length have stood in its place.
WORDS_MAX = 8
PLACES_MAX = 100  # that a run or a campaign passes on


class SiteNames:
    """The names of the calls of one run; `random_places` has the digests of those that earlier runs found."""

    def __init__(self, random_places: Collection[str] = ()) -> None:
        self._random_places = frozenset(random_places)
        # By the text before, the length and the text after.
        self._words: dict[tuple[str, int, str], set[str]] = {}
        self._version = 0  # changes with each new word
        self._names: dict[str, str] = {}  # the results of `of` since then

    def of(self, call: str) -> str:
        """Return a call without the numbers and random words in its file names."""
        if (known := self._names.get(call)) is not None:
            return known
        name, _, files = call.partition("(")
        if name == "send":
            return call
        version = self._version
        result = f"{name}({', '.join(map(self._of_file, files[:-1].split(', ')))})"
        if version != self._version or len(self._names) >= SITES_MAX:
            self._names.clear()
        else:
            self._names[call] = result
        return result

    def words(self) -> dict[str, list[str]]:
        """Return the words that have stood in each place, by its digest, for `merged_words`."""
        return merged_words({}, {_digest(place): words for place, words in self._words.items()})

    def _of_file(self, name: str) -> str:
        return without_numbers(_WORD.sub(self._of_word, _RANDOM.sub(r"\1*", name)))

    def _of_word(self, match: re.Match[str]) -> str:
        before, after = match.string[: match.start()], match.string[match.end() :]
        place = without_numbers(before), len(match[0]), without_numbers(after)
        words = self._words.get(place, set())
        if len(words) >= WORDS_MAX or (not words and _digest(place) in self._random_places):
            return "*"
        if len(self._words) < SITES_MAX and (word := without_numbers(match[0])) not in words:
            self._words[place] = words | {word}
            self._version += 1
        return match[0]


def merged_words(
    first: Mapping[str, Collection[str]], second: Mapping[str, Collection[str]]
) -> dict[str, list[str]]:
    """Unite the words of several runs, and keep the places that have the most."""
    words = {
        place: sorted({*first.get(place, ()), *second.get(place, ())})[:WORDS_MAX]
        for place in (*second, *first)
    }
    return dict(sorted(words.items(), key=lambda item: -len(item[1]))[:PLACES_MAX])


def _digest(place: tuple[str, int, str]) -> str:
    return hashlib.blake2b(ascii(place).encode(), digest_size=4).hexdigest()
