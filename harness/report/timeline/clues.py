"""Find the events that led to a failure, so that a long timeline keeps them.

A failure names things: the ID of a job, a key, a status. The first events that mention them show where they came from,
however long before the end that was. The rarer a word is in the run, the more its events tell.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from splitbrain.harness.record.events import Event, Kind

WORD = re.compile(r"\w[\w-]{2,}")
WORDS_MAX = 200
CLUES_MAX = 24
FIRST_MENTIONS, LAST_MENTIONS = 8, 2  # of one word
COMMON_SHARE = 0.25  # of the events; a word that more of them mention tells nothing
EXCERPT_MARGIN = 12  # characters


def mark_clues(events: Sequence[Event], failure: str, full_texts: Mapping[Event, str]) -> list[Event]:
    """Return the events, with the kind `CLUE` for the first and last ones that mention a rare word of the failure.

    Args:
        events: in order.
        failure: its message and the values of its variables.
        full_texts: for events whose text is cut short.
    """
    mentions: dict[str, list[int]] = {word: [] for word in WORD.findall(failure.lower())[:WORDS_MAX]}
    for index, event in enumerate(events):
        if event.kind is Kind.VALUE:  # it names variables, which the failing line does too
            continue
        for word in mentions.keys() & WORD.findall(full_texts.get(event, event.text).lower()):
            mentions[word].append(index)
    clues: dict[int, str] = {}
    for word, indexes in sorted(mentions.items(), key=lambda item: len(item[1])):
        if len(indexes) <= max(1, COMMON_SHARE * len(events)):
            new = [index for index in indexes if events[index].kind is not Kind.REPEATED_MESSAGE]
            for index in (*new[:FIRST_MENTIONS], *indexes[-LAST_MENTIONS:]):
                if len(clues) < CLUES_MAX:
                    clues.setdefault(index, word)
    return [
        _as_clue(event, clues[index], full_texts.get(event, "")) if index in clues else event
        for index, event in enumerate(events)
    ]


def _as_clue(event: Event, word: str, full_text: str) -> Event:
    """Change the kind, and show the word if it is in the part of the text that was cut off."""
    text, at = event.text, full_text.lower().find(word)
    if at >= 0 and word not in text.lower():
        text += f" with ...{full_text[max(0, at - EXCERPT_MARGIN) : at + len(word) + EXCERPT_MARGIN]}..."
    return event._replace(text=text, kind=Kind.CLUE)
