"""Writes the log of all messages of a run (`harness.store.messages`)."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.addons.maelstrom.workloads.messages import Message
from splitbrain.harness.clusters.base import MessageListener
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.store.files import MESSAGES
from splitbrain.harness.store.messages import summarize

LINES_MAX = 1_000_000
BUFFERED_LINES = 4096  # the number of lines that are buffered for one write
_encode = msgspec.json.Encoder().encode


def _involves_client(message: Message) -> bool:
    return message.src[:1] == "c" or message.dest[:1] == "c"


class Journal:
    """The observer of the network (a `harness.sim.kernel.network.Wire`) and of the clients' messages.

    Attributes:
        requests: the number of client requests since the workload began.
        has_begun: whether the workload has begun.
        opened_us: when it began.
        message_listener: gets the messages between nodes, with times in nanoseconds since the workload began.
        shows_sent, shows_arrived: whether to print messages to standard error, in all runs of this process.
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
        self.message_listener: MessageListener | None = None
        self._sent_us: dict[int, int] = {}  # the sending time of each message in flight, by `id()`

    def sent(self, src: str, dst: str, message: Message) -> None:
        """Note the time at which a node or a service sends a message."""
        del src, dst
        self._sent_us[id(message)] = self._loop.now_us
        if self.shows_sent:
            self._show("sent", message)

    def arrived(self, src: str, dst: str, message: Message) -> None:
        """Log a message that has arrived, ignoring duplicates."""
        del src, dst
        self._log(message, lost=False)

    def lost(self, src: str, dst: str, message: Message) -> None:
        """Log a message that was lost."""
        del src, dst
        self._log(message, lost=True)

    def log_client_message(self, message: Message) -> None:
        """Log a client's request or response, as arriving instantly."""
        if "in_reply_to" not in message.body and self.has_begun:
            self.requests += 1
        self._sent_us[id(message)] = self._loop.now_us
        if self.shows_sent:
            self._show("sent", message)
        self._log(message, lost=False)

    def _log(self, message: Message, *, lost: bool) -> None:
        sent_us = self._sent_us.pop(id(message), None)
        if sent_us is None:  # a duplicate of a message that is logged already
            return
        if self.shows_arrived and not lost:
            self._show("arrived", message)
        if self.message_listener is not None and not _involves_client(message):
            sent_ns, now_ns = ((at_us - self.opened_us) * 1000 for at_us in (sent_us, self._loop.now_us))
            self.message_listener(sent_ns, now_ns, message.src, message.dest, summarize(message.body), lost)
        if self._file is None or self._written >= LINES_MAX:
            return
        self._written += 1
        body = message.body
        row: list[Any] = [
            sent_us - self.opened_us, self._loop.now_us - self.opened_us, message.src, message.dest, body["type"],
            mask(_encode(body).decode()), lost,
        ]  # fmt: skip
        self._lines.append(_encode(row))
        if len(self._lines) >= BUFFERED_LINES:
            self._flush()

    def _flush(self) -> None:
        if self._file is not None and self._lines:
            self._file.write(b"\n".join(self._lines) + b"\n")
            self._lines.clear()

    def _show(self, event: str, message: Message) -> None:
        at_s = (self._loop.now_us - self.opened_us) / 1e6
        body = mask(_encode(message.body).decode())
        sys.stderr.write(f"{at_s:10.6f} s  {event:<7}  {message.src} -> {message.dest}  {body}\n")

    def close(self) -> None:
        """Write the buffered lines and close the file. Idempotent."""
        self._flush()
        if self._file is not None:
            self._file.close()
            self._file = None
