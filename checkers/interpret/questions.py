"""The questions that reading a file has raised. They all go into one message, before any check."""

from __future__ import annotations

from splitbrain.checkers.history import AmbiguousHistoryError
from splitbrain.checkers.history.assumptions import field_options

_LISTED_MAX = 12


class Questions:
    """The open questions about one file.

    Attributes:
        unknown_fields: the paths of the fields that have no role.
    """

    def __init__(self, source: str) -> None:
        self.source = source
        self.unknown_fields: list[str] = []
        self._by_topic: dict[str, str] = {}

    @property
    def are_open(self) -> bool:
        """Whether there are any."""
        return bool(self._by_topic)

    def is_new(self, topic: str) -> bool:
        """Whether the message has room for a question on this topic, and has none yet."""
        return topic not in self._by_topic and len(self._by_topic) < _LISTED_MAX

    def ask(self, topic: str, text: str) -> None:
        """Add a question, which names the options that answer it. Only the first one on a topic is kept."""
        if self.is_new(topic):
            self._by_topic[topic] = text

    def raise_any(self) -> None:
        """Raise `AmbiguousHistoryError` if there are questions."""
        texts = list(self._by_topic.values())
        if not texts:
            return
        if len(texts) > 1:
            numbered = " ".join(f"({number}) {text}." for number, text in enumerate(texts, 1))
            paths = list(dict.fromkeys(self.unknown_fields))
            if len(paths) > 1:
                numbered += (
                    f" If none of these fields matters, give {field_options(['ignore=' + ','.join(paths)])}"
                )
            texts = [f"the file leaves {len(texts)} things open. {numbered}"]
        error = AmbiguousHistoryError(f"{self.source}: {texts[0]}")
        error.unused_fields = self.unknown_fields
        raise error
