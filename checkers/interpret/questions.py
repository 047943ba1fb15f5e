"""The questions that reading a file has raised. They all go into one message, before any check."""

from __future__ import annotations

from splitbrain.checkers.history import AmbiguousHistoryError

_LISTED_MAX = 12


class Questions:
    """The open questions about one file."""

    def __init__(self, source: str) -> None:
        self.source = source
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

    def ask_first(self, topic: str, text: str) -> None:
        """Add a question on whose answer the others depend."""
        self._by_topic = {topic: text} | self._by_topic

    def raise_any(self) -> None:
        """Raise `AmbiguousHistoryError` if there are questions."""
        texts = list(self._by_topic.values())
        if not texts:
            return
        if len(texts) > 1:
            numbered = "".join(f"\n({number}) {text}" for number, text in enumerate(texts, 1))
            texts = [f"the file leaves {len(texts)} things open; add an answer to each{numbered}"]
        raise AmbiguousHistoryError(f"{self.source}: {texts[0]}")
