"""Reads files, compressed or not, within limits on their size.

Rules of this module
    1. A file may be compressed (`compression`).
    2. Text is UTF-8, with or without a byte-order mark.
    3. Input that exceeds a limit is rejected before it is held in memory: `TEXT_BYTES_MAX` for the whole text, and
       `LINE_BYTES_MAX` for a line. A text that is one array or vector may be one long line. Compressed data may expand
       `EXPANSION_MAX` times, and a long text is measured in a first pass that keeps none of it.
    4. The directory of stored runs compresses old ones, so a request for the file NAME falls back to ``NAME.gz``
       (`stored`).
"""

from __future__ import annotations

import codecs
import errno
import importlib
import io
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, NamedTuple

from splitbrain.checkers.formats.compression import HEAD_BYTES, compression_of, damage_errors
from splitbrain.checkers.history import HistoryError

if TYPE_CHECKING:
    import zipfile

    #: A file on disk or inside a zip archive.
    Place = Path | zipfile.Path

TEXT_BYTES_MAX = 4 << 30
LINE_BYTES_MAX = 64 << 20
EXPANSION_MAX = 100  # histories compress about 10 to 30 times
EXPANSION_FREE_BYTES = 512 << 20  # a text up to this size is exempt from `EXPANSION_MAX`
PACKED = ".gz"  # the suffix of a file that a store has compressed
_ONE_PASS_BYTES = 128 << 20  # a longer compressed text is measured before it is kept
_CHUNK_BYTES = 1 << 20
_BUFFER_BYTES = 1 << 16
_HEAD_BYTES = 4096


class Text(NamedTuple):
    """Bytes in UTF-8, and whether the file was truncated."""

    data: bytes
    cut: bool = False


class _CountingStream(io.RawIOBase):
    """A stream that counts the bytes read from it, and can keep them for a second pass."""

    def __init__(self, file: IO[bytes], *, keep: bool = False) -> None:
        # Unlike read, read1 returns the data before the end of a truncated file.
        self._read = getattr(file, "read1", file.read)
        self._keep = keep
        self.kept = io.BytesIO()
        self.size = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        chunk = self._read(len(buffer))
        buffer[: len(chunk)] = chunk
        self.size += len(chunk)
        if self._keep:
            self.kept.write(chunk)
        return len(chunk)


class _DecompressedStream(_CountingStream):
    """The text of a compressed stream, within the limits on expansion and on lines."""

    def __init__(self, opener: Callable[[IO[bytes]], Any], file: IO[bytes], source: str) -> None:
        self._compressed = _CountingStream(file)
        super().__init__(opener(io.BufferedReader(self._compressed)))
        self._source = source
        self._line_bytes = 0

    def readinto(self, buffer: Any) -> int:
        count = super().readinto(buffer)
        check_expansion(self.size, self._compressed.size, self._source)
        newline = bytes(buffer[:count]).rfind(b"\n")
        self._line_bytes = self._line_bytes + count if newline < 0 else count - 1 - newline
        if self._line_bytes > LINE_BYTES_MAX:
            raise _long_line(self._source)
        return count


def check_expansion(size: int, compressed_size: int, source: str) -> None:
    """Reject a decompression bomb.

    Raises:
        HistoryError: so few bytes may not expand to so many.
    """
    if size > EXPANSION_FREE_BYTES and size > EXPANSION_MAX * compressed_size:
        raise HistoryError(
            f"{source}: the file unpacks to more than {size_text(EXPANSION_FREE_BYTES)} and more than "
            f"{EXPANSION_MAX} times its size, which exceeds the limit; if you trust the file, unpack "
            "it yourself"
        )


def size_text(size: int) -> str:
    """Format a limit in the largest unit that divides it.

    >>> size_text(4 << 30), size_text(64 << 20), size_text(1000)
    ('4 GiB', '64 MiB', '1000 bytes')
    """
    units = ((30, "GiB"), (20, "MiB"), (10, "KiB"), (0, "bytes"))
    return next(f"{size >> shift} {unit}" for shift, unit in units if not size % (1 << shift))


def stored(path: Path) -> Path:
    """Return the path, or that of its compressed form if only that exists."""
    packed = path.with_name(path.name + PACKED) if path.name else path
    return packed if not path.exists() and packed.is_file() else path


@contextmanager
def open_lines(path: Path) -> Iterator[IO[bytes]]:
    """Open a file, compressed or not, for reading line by line.

    Raises:
        OSError: it cannot be read, or is damaged.
        HistoryError: it expands beyond a limit.
    """
    with stored(path).open("rb") as file:
        compression = compression_of(file.peek(HEAD_BYTES))
        if compression is None:
            yield file
            return
        try:
            yield io.BufferedReader(_DecompressedStream(compression.open, file, str(path)), _BUFFER_BYTES)
        except damage_errors() as error:
            raise OSError(errno.EIO, f"damaged {compression.name}: {error}") from None


def read_text(path: Place, source: str) -> Text:
    """Read, decompress and decode a file.

    Raises:
        OSError: it cannot be read.
        HistoryError: it exceeds a limit, or is damaged.
    """
    # A member of a zip archive.
    if not isinstance(path, Path):
        if path.root.getinfo(path.at).file_size > TEXT_BYTES_MAX:
            raise long_text(source)
        with unpacking("zip", source), path.open("rb") as member:
            return unpack(member, source)
    with stored(path).open("rb") as file:
        try:
            size = file.seek(0, io.SEEK_END)
            file.seek(0)
        except OSError:  # a pipe
            return unpack(file, source)
        # A small file cannot exceed a limit unless it is compressed.
        if 0 < size <= LINE_BYTES_MAX and path.is_file():
            data = file.read()
            return decode(data, source) if compression_of(data) is None else unpack(io.BytesIO(data), source)
        if size > TEXT_BYTES_MAX:  # before it is mapped, which takes address space
            raise long_text(source)
        # Check a large plain file through a memory map, before reading it.
        if size and path.is_file():
            mmap = importlib.import_module("mmap")
            with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as view:
                packed = compression_of(view[:HEAD_BYTES]) is not None
                if not packed:
                    check_limits(view, size, source)
            if not packed:
                return decode(file.read(), source)
        return unpack(file, source)


@contextmanager
def open_plain(path: Place) -> Iterator[tuple[IO[bytes], bytes] | None]:
    """Open a file that can be streamed as it is, after its byte-order mark, together with its first bytes.

    Yields None for any other: one that is compressed, past the limit, or no regular file.

    Raises:
        OSError: it cannot be read.
        HistoryError: as in `decode`.
    """
    if not isinstance(path, Path) or not path.is_file() or path.stat().st_size > TEXT_BYTES_MAX:
        yield None
        return
    with path.open("rb") as file:
        start = len(codecs.BOM_UTF8) if file.read(len(codecs.BOM_UTF8)) == codecs.BOM_UTF8 else 0
        file.seek(start)
        head = file.read(_BUFFER_BYTES)
        file.seek(start)
        yield (file, decode(head, str(path)).data) if compression_of(head) is None else None


def read_document(path: Path, source: str, bytes_max: int) -> bytes:
    """Read a configuration or a plan, compressed or not, as UTF-8.

    Raises:
        OSError: it cannot be read.
        HistoryError: it is longer than `bytes_max`, damaged, or in another encoding.
    """
    too_long = HistoryError(
        f"{source}: the file exceeds the size limit of {size_text(bytes_max)}; shorten it"
    )
    if stored(path).stat().st_size > bytes_max:
        raise too_long
    text = io.BytesIO()
    with open_lines(path) as file:
        while chunk := file.read(_BUFFER_BYTES):
            text.write(chunk)
            if text.tell() > bytes_max:
                raise too_long
    data = decode(text.getvalue(), source).data
    if not data.isascii():
        text_of(data, source)
    return data


def unpack(file: IO[bytes], source: str) -> Text:
    """Read, decompress and decode a stream."""
    raw: Any = file
    buffered = raw if isinstance(file, io.BufferedReader) else io.BufferedReader(raw)
    compression = compression_of(buffered.peek(HEAD_BYTES))
    if compression is None:
        return _text_from_chunks(_chunks(buffered, source), source)
    with unpacking(compression.name, source):
        # First pass: check the limits, and keep the text only while it is short.
        compressed = _CountingStream(buffered, keep=True)
        text = io.BytesIO()
        size, is_truncated = 0, False
        try:
            for chunk in _chunks(compression.open(io.BufferedReader(compressed)), source):
                size += len(chunk)
                check_expansion(size, compressed.size, source)
                if size <= _ONE_PASS_BYTES:
                    text.write(chunk)
        except EOFError:
            is_truncated = True
        # Second pass, for a long text that is now known to be within the limits.
        if size > _ONE_PASS_BYTES:
            text.close()
            compressed.kept.seek(0)
            return _text_from_chunks(_chunks(compression.open(compressed.kept), source), source)
    decoded = decode(text.getvalue(), source)
    return decoded._replace(cut=True) if is_truncated else decoded


def _text_from_chunks(chunks: Iterator[bytes], source: str) -> Text:
    """Join and decode the chunks. If compressed data ends early, the text is marked as truncated."""
    text = io.BytesIO()
    try:
        text.writelines(chunks)
    except EOFError:
        return decode(text.getvalue(), source)._replace(cut=True)
    return decode(text.getvalue(), source)


@contextmanager
def unpacking(name: str, source: str) -> Iterator[None]:
    """Turn the exceptions of a decompressor into a `HistoryError`."""
    try:
        yield
    except HistoryError:
        raise
    except (OSError, ValueError) + damage_errors() as error:  # noqa: RUF005 - mypy rejects a star here
        raise HistoryError(f"{source}: the {name} data is damaged ({error}); copy the file again") from None


def lines_of(file: IO[bytes], source: str) -> Iterator[bytes]:
    """Yield the lines of a stream as they arrive, decompressed and in UTF-8, in bounded memory.

    Raises:
        HistoryError: a line exceeds the limit, or the stream is damaged or truncated.
    """
    raw: Any = file
    stream = raw if isinstance(file, io.BufferedReader) else io.BufferedReader(raw)
    compression = compression_of(stream.peek(HEAD_BYTES))
    with unpacking(compression.name if compression else "text", source):
        if compression is not None:
            stream = io.BufferedReader(compression.open(stream))
        try:
            line = decode(stream.readline(LINE_BYTES_MAX + 1), source).data
            while line:
                if len(line) > LINE_BYTES_MAX and not line.endswith(b"\n"):
                    raise _long_line(source)
                yield line
                line = stream.readline(LINE_BYTES_MAX + 1)
        except EOFError:
            raise HistoryError(
                f"{source}: the file is truncated; run without --online to check the complete part"
            ) from None


def _chunks(file: IO[bytes], source: str) -> Iterator[bytes]:
    """Yield the chunks of a stream, and raise a `HistoryError` as soon as it exceeds a limit."""
    size = since_newline = 0
    head = b""
    read = getattr(file, "read1", file.read)  # read1 returns the data before the end of a truncated file
    while chunk := read(_CHUNK_BYTES):
        head = head or chunk[:_HEAD_BYTES]
        size += len(chunk)
        newline = chunk.find(b"\n")
        if since_newline + (newline if newline >= 0 else len(chunk)) > LINE_BYTES_MAX and has_line_limit(
            head
        ):
            raise _long_line(source)
        since_newline = since_newline + len(chunk) if newline < 0 else len(chunk) - 1 - chunk.rfind(b"\n")
        if size > TEXT_BYTES_MAX:
            raise long_text(source)
        yield chunk


def check_limits(data: Any, size: int, source: str) -> None:
    """Check the sizes of a text and its lines. This reads only a few bytes of every `LINE_BYTES_MAX`.

    Raises:
        HistoryError: the text or a line exceeds its limit.
    """
    if size > TEXT_BYTES_MAX:
        raise long_text(source)
    if size <= LINE_BYTES_MAX or not has_line_limit(data[:_HEAD_BYTES]):
        return
    start = 0
    while size - start > LINE_BYTES_MAX:
        newline = data.rfind(b"\n", start, start + LINE_BYTES_MAX + 1)
        if newline < 0:
            raise _long_line(source)
        start = newline + 1


def has_line_limit(head: bytes) -> bool:
    """Whether the text is made of lines, and is not one value with brackets around it."""
    return head.removeprefix(codecs.BOM_UTF8).lstrip()[:1] not in {b"[", b"("}


def _long_line(source: str) -> HistoryError:
    return HistoryError(
        f"{source}: a line is longer than {LINE_BYTES_MAX >> 20} MiB: write one operation per line, "
        "and store long values as a name or a digest"
    )


def long_text(source: str) -> HistoryError:
    """Build the error for a history beyond `TEXT_BYTES_MAX`."""
    return HistoryError(
        f"{source}: the uncompressed history is larger than {TEXT_BYTES_MAX >> 30} GiB; check it with "
        "--online, or split it by key and check each part"
    )


def decode(data: bytes, source: str) -> Text:
    """Return a text without its byte-order mark. The parsers find other bytes that are not UTF-8, with their line.

    Raises:
        HistoryError: it is a text that a parser might misread: UTF-16 or UTF-32.
    """
    if b"\0" in data[:4]:
        raise not_utf8(data[:_HEAD_BYTES], 1, source)
    if b"\r" in data[:_HEAD_BYTES].rstrip() and b"\n" not in data:
        data = data.replace(b"\r", b"\n")  # as Excel for the Mac ends its lines
    return Text(data.removeprefix(codecs.BOM_UTF8))


def text_of(data: bytes, source: str) -> str:
    """Decode UTF-8.

    Raises:
        HistoryError: a line is in another encoding.
    """
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        start = data.rfind(b"\n", 0, error.start) + 1
        line = data[start : data.find(b"\n", start) if data.find(b"\n", start) >= 0 else len(data)]
        raise not_utf8(line, data.count(b"\n", 0, start) + 1, source) from None


def not_utf8(raw: bytes, line: int, source: str) -> HistoryError:
    """Build the error for a line in another encoding, which cannot be inferred from the bytes."""
    try:
        raw.decode()
        at = 0
    except UnicodeDecodeError as error:
        at = error.start
    shown = raw[max(0, at - 20) : at + 20].decode("ascii", "backslashreplace")
    return HistoryError(f"{source}: line {line} is not UTF-8 ({shown!r}): save the file as UTF-8")
