"""All messages of a run: counted, and kept in ``messages.jsonl`` of its directory.

A line is a list: when the message was sent and when it arrived, in microseconds of the run; from whom and to whom; its
type; its body as JSON; and whether it was lost. Lines stand in the order of arrival.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.clusters.base import MessageListener
from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.record.files import MESSAGES
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.workloads.maelstrom.messages import Body, Message

LINES_MAX = 1_000_000
PART_LINES = 4096
_NOT_SAID = frozenset({"type", "msg_id", "in_reply_to"})
_encode = msgspec.json.Encoder().encode


def _is_of_client(message: Message) -> bool:
    return message.src[:1] == "c" or message.dest[:1] == "c"


def _said(body: Body) -> str:
    """A body in a few words: its type, and what it says."""
    told = {name: value for name, value in body.items() if name not in _NOT_SAID}
    return f"{body['type']} {_encode(told).decode()}" if told else str(body["type"])


def between_nodes(path: Path) -> Iterator[tuple[int, int, str, str, str, bool]]:
    """What nodes said to each other in a stored run: see `MessageListener`; nothing where there is no such file."""
    try:
        with path.open("rb") as lines:
            for line in lines:
                sent_us, ended_us, src, dst, _, body, lost = msgspec.json.decode(line)
                if src[:1] != "c" and dst[:1] != "c":
                    yield sent_us * 1000, ended_us * 1000, src, dst, _said(msgspec.json.decode(body)), lost
    except (OSError, msgspec.DecodeError):
        return


class Journal:
    """Listens to the network (`harness.sim.kernel.network.Wire`) and to clients.

    Attributes:
        requests: of clients, once they have begun.
        has_begun: whether they have.
        opened_us: when they did.
        hearing: is told of messages between nodes, in nanoseconds of the run.
        shows_sent, shows_arrived: whether messages are shown on standard error, in all runs of this process.
    """

    shows_sent = False
    shows_arrived = False

    def __init__(self, loop: SimLoop, run_dir: Path | None) -> None:
        self._loop = loop
        self._file = None if run_dir is None else (run_dir / MESSAGES).open("wb")
        self._lines: list[bytes] = []
        self._written = 0
        self.requests = 0
        self.opened_us = 0
        self.has_begun = False
        self.hearing: MessageListener | None = None
        self._sent_us: dict[int, int] = {}  # by identity: each message is one value

    def sent(self, src: str, dst: str, message: Message) -> None:
        """A node or a service sends it."""
        del src, dst
        self._sent_us[id(message)] = self._loop.now_us
        if self.shows_sent:
            self._show("sent", message)

    def arrived(self, src: str, dst: str, message: Message) -> None:
        """It is there; the second time says nothing new."""
        del src, dst
        self._end(message, lost=False)

    def lost(self, src: str, dst: str, message: Message) -> None:
        """It never will be."""
        del src, dst
        self._end(message, lost=True)

    def at_once(self, message: Message) -> None:
        """A client asks, or is answered: that takes no time."""
        self.requests += "in_reply_to" not in message.body and self.has_begun
        self._sent_us[id(message)] = self._loop.now_us
        if self.shows_sent:
            self._show("sent", message)
        self._end(message, lost=False)

    def _end(self, message: Message, *, lost: bool) -> None:
        sent_us = self._sent_us.pop(id(message), None)
        if sent_us is None:
            return
        if self.shows_arrived and not lost:
            self._show("arrived", message)
        if self.hearing is not None and not _is_of_client(message):
            sent_ns, now_ns = ((at_us - self.opened_us) * 1000 for at_us in (sent_us, self._loop.now_us))
            self.hearing(sent_ns, now_ns, message.src, message.dest, _said(message.body), lost)
        if self._file is None or self._written >= LINES_MAX:
            return
        self._written += 1
        body = message.body
        row: list[Any] = [
            sent_us - self.opened_us, self._loop.now_us - self.opened_us, message.src, message.dest, body["type"],
            mask(_encode(body).decode()), lost,
        ]  # fmt: skip
        self._lines.append(_encode(row))
        if len(self._lines) >= PART_LINES:
            self._flush()

    def _flush(self) -> None:
        if self._file is not None and self._lines:
            self._file.write(b"\n".join(self._lines) + b"\n")
            self._lines.clear()

    def _show(self, what: str, message: Message) -> None:
        at_s = (self._loop.now_us - self.opened_us) / 1e6
        body = mask(_encode(message.body).decode())
        sys.stderr.write(f"{at_s:10.6f} s  {what:<7}  {message.src} -> {message.dest}  {body}\n")

    def close(self) -> None:
        """Write what is left; twice does nothing."""
        self._flush()
        if self._file is not None:
            self._file.close()
            self._file = None
