"""Find the events that led to a failure, so that a long timeline keeps them.

A failure's message names things: the ID of a job, a key, a status. The first events that mention them show where they
came from, even long before the failure. The rarer a word is in the run, the more informative its events are.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from splitbrain.harness.store.events import Event, Kind

WORD = re.compile(r"\w[\w-]{2,}")
WORDS_MAX = 200
CLUES_MAX = 24
FIRST_MENTIONS, LAST_MENTIONS = 8, 2  # how many events are marked for one word
COMMON_SHARE = 0.25  # a word is ignored if more than this share of the events mention it
EXCERPT_MARGIN = 12  # characters quoted on each side of a word


def mark_clues(events: Sequence[Event], failure: str, full_texts: Mapping[Event, str]) -> list[Event]:
    """Return the events, with the kind `CLUE` for the first and last ones that mention a rare word of the failure.

    Args:
        events: the events of the run, in order of time.
        failure: the failure's message and the values of its variables.
        full_texts: the complete text of each event whose own text is truncated.
    """
    mentions: dict[str, list[int]] = {word: [] for word in WORD.findall(failure.lower())[:WORDS_MAX]}
    for index, event in enumerate(events):
        if event.kind is Kind.VALUE:  # these would all match, since the failure names the same variables
            continue
        for word in mentions.keys() & WORD.findall(full_texts.get(event, event.text).lower()):
            mentions[word].append(index)
    word_by_index: dict[int, str] = {}
    for word, indexes in sorted(mentions.items(), key=lambda item: len(item[1])):
        if len(indexes) <= max(1, COMMON_SHARE * len(events)):
            unrepeated = [index for index in indexes if events[index].kind is not Kind.REPEATED_MESSAGE]
            for index in (*unrepeated[:FIRST_MENTIONS], *indexes[-LAST_MENTIONS:]):
                if len(word_by_index) < CLUES_MAX:
                    word_by_index.setdefault(index, word)
    return [
        _as_clue(event, word_by_index[index], full_texts.get(event, "")) if index in word_by_index else event
        for index, event in enumerate(events)
    ]


def _as_clue(event: Event, word: str, full_text: str) -> Event:
    """Change the kind, and show the word if it is in the part of the text that was cut off."""
    text, at = event.text, full_text.lower().find(word)
    if at >= 0 and word not in text.lower():
        text += f" with ...{full_text[max(0, at - EXCERPT_MARGIN) : at + len(word) + EXCERPT_MARGIN]}..."
    return event._replace(text=text, kind=Kind.CLUE)
