r"""The messages between the nodes of a virtual cluster, as rows of a timeline.

No protocol is parsed. A message is what a node sends on a connection at one time. It concerns a failure if it contains
that failure's key, or is the next message in the other direction after one that does:

>>> capture = Capture()
>>> capture.has_secrets = False
>>> capture.add(Segment(1000, 1100, "api", "db", (40000, 6379), b"GET k24\r\n"))
>>> capture.add(Segment(1150, 1250, "api", "db", (40001, 6379), b"GET k245\r\n"))
>>> capture.add(Segment(1200, 31200, "db", "api", (6379, 40000), b"$2\r\n13\r\n"))
>>> for content in on_keys(describe(capture, ["k24"], 0, 10**9), ["k24"]):
...     print(event(content).source, event(content).text, sep=": ")
api > db: GET k24
db > api: $2 13   (arrives at 0.0312)
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Collection, Iterable, Iterator, Sequence

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config.credentials.masking import mask_bytes
from splitbrain.harness.report.timeline.items import Item, Message, way_of
from splitbrain.harness.report.timeline.text import truncate
from splitbrain.harness.store.contents import Capture, Content, Segment
from splitbrain.harness.store.events import Event, Kind

STORED_MAX = 1_000  # messages that concern a key, and as many others
MESSAGE_BYTES_MAX = 64 << 10
#: Segments that leave within this time are one message, such as the header and the body of a response.
BURST_US = 500
SLOW_US = 5_000  # from this delay on, a row states the time of arrival
EXCERPT_CHARS = 96
HEAD_CHARS, AFTER_KEY_CHARS = 16, 24  # of an excerpt whose key comes late
ARROW = " > "
NEAR_ROWS = 2  # a reply quotes a request that is further above it
WORD_CHARS_MIN = 3  # shorter text amid binary data is most likely binary too
_BINARY = "\N{MIDDLE DOT}"
_ELLIPSIS = "\N{HORIZONTAL ELLIPSIS}"
_BLANKS, _UNPRINTABLE = re.compile(r"[ \t\r\n]+"), re.compile(r"[^ -~]")
_BETWEEN_WORDS = re.compile(r"(?:[^0-9A-Za-z-]|-(?![0-9]))+")


def describe(
    capture: Capture,
    keys: Sequence[str],
    start_ns: int,
    end_ns: int,
    items: Sequence[Item] = (),
    load_end_ns: int = 0,
) -> list[Content]:
    """Return what is stored of the messages that were on their way in an interval.

    Those are the last ones, those on the keys, and those on the way of the items.
    """
    patterns = {key: _pattern(key) for key in keys}
    unanswered: dict[tuple[str, str, tuple[int, int]], tuple[int, tuple[str, ...]]] = {}  # by direction
    latest: dict[frozenset[tuple[str, int]], Segment] = {}  # by connection
    found: list[tuple[Segment, tuple[str, ...], tuple[str, ...], bytes]] = []
    for message in _messages(capture, end_ns // 1000):
        previous = latest.get(message.connection)
        latest[message.connection] = message
        if message.ended_us < start_ns // 1000:
            continue
        text = message.data.decode("latin-1")
        contained = tuple(key for key, pattern in patterns.items() if pattern.search(text))

        reply_to: tuple[str, ...] = ()
        opposite = (message.dst, message.src, (message.ports[1], message.ports[0]))
        if opposite in unanswered and unanswered[opposite][0] <= message.sent_us:
            _, reply_to = unanswered.pop(opposite)
        # A reply expects none: on a pooled connection, the next message would be an unrelated request.
        if contained and not reply_to and not message.is_lost:
            unanswered.setdefault((message.src, message.dst, message.ports), (message.ended_us, contained))
        # The request of a reply may lack the key, as a blocking read of a queue does. A server has the lower port.
        is_lone_reply = contained and not reply_to and message.ports[0] < message.ports[1]
        is_far_reply = reply_to and all(other is not previous for other, *_ in found[-NEAR_ROWS:])
        is_quoted = (is_lone_reply or is_far_reply) and previous and previous.src == message.dst
        request = previous.data if is_quoted and previous else b""
        found.append((message, contained, reply_to, request))

    concerned = [number for number, (_, contained, reply_to, _) in enumerate(found) if contained or reply_to]
    kept = {*_head_and_tail(concerned, STORED_MAX), *range(len(found))[-STORED_MAX:]}
    candidates = [Message(message, contained, reply_to) for message, contained, reply_to, _ in found]
    ways = {item.value: way_of(item, candidates, load_end_ns) for item in items}
    for way, near in ways.values():
        kept.update(_head_and_tail(sorted(way | near), STORED_MAX))
    contents = []
    for number in sorted(kept):
        message, contained, reply_to, request = found[number]
        sent_us, ended_us, src, dst, _, data, is_lost = message
        own_items = tuple(value for value, (way, _) in ways.items() if number in way)
        near_items = tuple(value for value, (_, near) in ways.items() if number in near)
        shown = None if capture.has_secrets else _excerpt(data, (*own_items, *contained))
        if shown and (asked := _excerpt(request, ())) and _BINARY not in shown + asked:
            shown += f"   (in reply to: {truncate(asked, EXCERPT_CHARS // 2)})"
        contents.append(
            Content(
                sent_us,
                ended_us,
                src,
                dst,
                len(data),
                shown,
                contained,
                reply_to,
                is_lost,
                own_items,
                near_items,
            )
        )
    return contents


def _head_and_tail(numbers: list[int], count: int) -> list[int]:
    return [*numbers[: count // 2], *numbers[-count // 2 :]]


def _pattern(key: str) -> re.Pattern[str]:
    """Match a key, but not a longer one. A letter may follow a number, as the next byte of a binary protocol."""
    spelling = re.escape(key.encode(errors="replace").decode("latin-1"))
    follower = "[0-9]" if key[-1:].isdigit() else "[0-9A-Za-z]"
    return re.compile(f"(?<![0-9A-Za-z]){spelling}(?!{follower})")


def _messages(capture: Capture, end_us: int) -> list[Segment]:
    """Join the segments up to a time into messages, in the order of sending and on the clock of the run."""
    messages: list[Segment] = []
    latest: dict[frozenset[tuple[str, int]], tuple[int, Segment]] = {}  # by connection: its place, its start
    for captured in sorted(capture.segments, key=lambda segment: segment.sent_us):
        sent_us, ended_us = captured.sent_us - capture.opened_us, captured.ended_us - capture.opened_us
        if sent_us > end_us:
            break
        segment = captured._replace(sent_us=sent_us, ended_us=ended_us)
        connection = segment.connection
        if connection in latest:
            place, first = latest[connection]
            if _continues(first, segment) and len(messages[place].data) < MESSAGE_BYTES_MAX:
                data = messages[place].data + segment.data
                messages[place] = first._replace(ended_us=ended_us, data=data)
                continue
        latest[connection] = (len(messages), segment)
        messages.append(segment)
    return messages


def _continues(first: Segment, segment: Segment) -> bool:
    if (segment.src, segment.is_lost) != (first.src, first.is_lost):
        return False
    has_waited_for_ack = segment.sent_us == first.ended_us  # by Nagle's algorithm
    return has_waited_for_ack or segment.sent_us - first.sent_us <= BURST_US


def _excerpt(data: bytes, keys: Sequence[str]) -> str:
    """Return the start, the first key and the end of a message, as far as they fit. A dot stands for binary data."""
    text = _BETWEEN_WORDS.sub(_without_binary, _BLANKS.sub(" ", mask_bytes(data).decode("latin-1"))).strip()
    if len(text) <= EXCERPT_CHARS:
        return text
    half = EXCERPT_CHARS // 2
    match = _pattern(keys[0]).search(text) if keys else None
    if match is None or match.end() <= half:
        return f"{text[:half]}{_ELLIPSIS}{text[-half:]}"
    end = max(EXCERPT_CHARS, min(len(text), match.end() + AFTER_KEY_CHARS))
    start = end - (EXCERPT_CHARS - HEAD_CHARS)
    gap = _ELLIPSIS if start > HEAD_CHARS else ""
    rest = _ELLIPSIS if end < len(text) else ""
    return f"{text[:HEAD_CHARS]}{gap}{text[start:end]}{rest}"


def _without_binary(match: re.Match[str]) -> str:
    """Punctuation beside a binary byte is most likely binary too, such as a tag or a length."""
    return _BINARY if _UNPRINTABLE.search(match[0]) else match[0]


def _readable(excerpt: str, keys: Sequence[str]) -> str:
    """Return the text between binary data that is long enough, or is a key, or follows one as its value may."""
    pieces = [piece.strip() for piece in excerpt.split(_BINARY)]
    return " ".join(
        piece
        for before, piece in itertools.pairwise(["", *pieces])
        if piece and (len(piece) >= WORD_CHARS_MIN or piece in keys or before in keys)
    )


def on_keys(contents: Iterable[Content], keys: Collection[str]) -> Iterator[Content]:
    """Yield the messages that contain one of the keys, and their replies."""
    return (content for content in contents if any(key in keys for key in (*content.keys, *content.reply_to)))


def event(content: Content) -> Event:
    """Return the row of a message, at the time of its sending."""
    text = content.text
    if text is None:
        text = counted(content.size, "byte")
        if content.keys or content.items:
            text += f", with {', '.join((*content.keys, *content.items))}"
    elif _BINARY in text:
        words = _readable(text, (*content.keys, *content.items))
        text = f"{counted(content.size, 'byte')}, binary" + (f", with the text: {words}" if words else "")
        text += "".join(f"; with {item}" for item in content.items if item not in words)
    delay_us = content.ended_us - content.sent_us
    if content.is_lost:
        text += "   (lost)"
    elif delay_us >= SLOW_US:
        text += f"   (arrives at {content.ended_us / 1e6:.4f})"
    return Event(1000 * content.sent_us, f"{content.src}{ARROW}{content.dst}", text, Kind.MESSAGE)
