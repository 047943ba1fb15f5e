"""Reads history files of all formats, and writes splitbrain's JSON lines.

A file is decompressed and decoded (`checkers.formats.unpack`), and its format is detected. A fast *scanner*
(`checkers.interpret.scanning`) tries it first, and the parser of its format takes what that leaves. Both hand its
records to `checkers.interpret.reader`. The parameter `form` names a file format.

A truncated file is never valid. If each record is a whole operation, a missing write may explain what an earlier line
read, so a violation then counts only if every client went on after it.
"""

from __future__ import annotations

import errno
import io
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import IO, Any

import msgspec

from splitbrain.checkers.formats import stores, unpack
from splitbrain.checkers.history import (
    CheckerCall,
    History,
    HistoryError,
    NoHistoryError,
    Op,
    collector_paused,
)
from splitbrain.checkers.history.assumptions import CONVERT_ADVICE, VALID, Doubt
from splitbrain.checkers.interpret import etcd, readers, scanning
from splitbrain.checkers.interpret.detection import FORMATS, HEAD_BYTES, detect_format, format_of_head
from splitbrain.checkers.interpret.names import field_of
from splitbrain.checkers.interpret.options import FieldMapping, Fields, mapping_of

DIGITS_MAX = 4300  # Python's limit for parsing an integer
_TOO_MANY_DIGITS = re.compile(rb"(?<![0-9])[0-9]{%d}" % (DIGITS_MAX + 1))
_STANDARD_INPUT = "-"

_encoder = msgspec.json.Encoder(decimal_format="number")


def encode_op(op: Op) -> bytes:
    r"""Encode an event as a line of a ``jsonl`` history, with its newline.

    >>> encode_op(Op(0, 5, 1, "invoke", "read", key="x"))
    b'{"index":0,"time_ns":5,"process":1,"type":"invoke","f":"read","key":"x"}\n'
    """
    return _encoder.encode(op) + b"\n"


def encode_header(
    model: str | None = None,
    initial: Any = None,
    checkers: Sequence[CheckerCall] = (),
    fields: Sequence[str] = (),
) -> bytes:
    r"""Encode the header line of a ``jsonl`` history, with its newline.

    >>> encode_header("etcd-register")
    b'{"splitbrain":"history","version":1,"model":"etcd-register"}\n'
    """
    header = {"splitbrain": "history", "version": 1, "model": model, "initial": initial}
    header |= {"checkers": checkers or None, "fields": fields or None}
    return _encoder.encode({name: value for name, value in header.items() if value is not None}) + b"\n"


def write_history(path: str | Path, history: History | Iterable[Op]) -> None:
    """Write a history as JSON lines, with its model, checkers and declared fields in the header."""
    lines = history.lines if isinstance(history, History) else tuple(history)
    header = encode_header()
    if isinstance(history, History):
        header = encode_header(history.model, history.initial, history.checkers, history.fields)
    with Path(path).open("wb") as file:
        file.write(header)
        file.writelines(map(encode_op, lines))


def read_history(
    path: str | Path,
    format: str = "auto",  # noqa: A002  (the word of the documentation)
    *,
    order: str = "auto",
    fields: Fields = (),
    convert: str | Callable[[Any], Any] | None = None,
) -> History:
    """Read a history from a file.

    Args:
        path: a file, which may be compressed; the directory or zip file of a run; or ``-`` for standard input.
        format: ``jsonl``, ``json``, ``edn``, ``jepsen-log``, ``csv``, ``plume``, or ``auto`` to detect the format.
        order: the source of the event order: ``index``, ``time``, ``lines``, or ``auto`` to detect it.
        fields: the roles of the file's custom fields, each as ``ROLE=FIELD`` (docs/history-rules.md).
        convert: a function from each record to its operations, or its name as ``FILE.py:FUNCTION`` (docs/convert.md).
            With it, the format may also be ``text``.

    Raises:
        HistoryError: the file is missing, is not a history, or is malformed. The message gives the file, the location
            and the fix.
    """
    source = str(path)
    if source == _STANDARD_INPUT:
        source = "standard input"
        text = unpack.unpack(sys.stdin.buffer, source)
        if convert is not None:
            return convert_texts({source: text}, format, source, order, fields, convert=convert)
        try:
            return _parse(text, format, source, order, fields)
        except HistoryError as error:
            vars(error)["piped_text"] = text.data
            raise
    try:
        is_folder = Path(path).is_dir() or stores.is_archive(Path(path))
        files = stores.only_history(Path(path), source) if is_folder else (Path(path),)
    except OSError as error:
        raise unreadable(source, error) from None
    return read_files(files, format, order=order, fields=fields, convert=convert)


def piped_text_of(error: HistoryError) -> bytes:
    """Return the text of standard input, if this error says that it cannot be parsed. A pipe is read only once."""
    text: bytes = vars(error).get("piped_text", b"")
    return text


def convert_texts(
    texts: Mapping[str, unpack.Text],
    file_format: str,
    source: str,
    order: str,
    fields: Fields,
    *,
    convert: str | Callable[[Any], Any],
) -> History:
    """Read one history with the user's converter, from the text of each named file."""
    from splitbrain.checkers.formats.raw_records import split_records  # noqa: PLC0415 - rarely needed
    from splitbrain.checkers.interpret.converted import converted_history  # noqa: PLC0415

    files = {name: split_records(text, file_format, name) for name, text in texts.items()}
    return converted_history(files, convert, source, order, mapping_of(fields))


def read_files(
    files: Sequence[unpack.Place],
    format: str = "auto",  # noqa: A002
    *,
    order: str = "auto",
    fields: Fields = (),
    convert: str | Callable[[Any], Any] | None = None,
) -> History:
    """Read one history from its file, or from the several files that `checkers.formats.stores` has found for it."""
    # `unread` are further files of the run that may hold events. Each that stays unread casts doubt on a pass.
    source, unread = str(stores.run_of(files)), stores.unread_files(files)
    if convert is not None:
        named_texts = dict(zip(map(str, files), read_texts(files, source), strict=True))
        return convert_texts(named_texts, format, source, order, fields, convert=convert)
    mapping = mapping_of(fields)
    # Try to stream a single file. If that fails, read the whole text of all files.
    history, were_scanners_tried = (
        _stream(files[0], format, source, order, mapping) if len(files) == 1 else (None, False)
    )
    texts = read_texts(files, source) if history is None else []
    if format in {"auto", "json", "jsonl"} and any(etcd.has_operations(text.data) for text in texts):
        reads_watches = field_of(etcd.WATCH_FILE) not in mapping.ignored
        watches = [file for file in unread if file.name == etcd.WATCH_FILE and reads_watches]
        history = _read_report(files, texts, watches, mapping)
        unread = [file for file in unread if file not in watches]
    elif history is None:
        whole = texts[0]
        if len(texts) > 1:
            whole = unpack.Text(b"\n".join(text.data for text in texts), any(text.cut for text in texts))
        history = _parse(whole, format, source, order, fields, scans=not were_scanners_tried)
    history.assumptions += tuple(
        Doubt(
            f"the file {_short_name(file)}",
            VALID,
            remedy=f"give --field ignore={file.name} to check the rest",
            topic=str(file),
        )
        for file in unread
        if field_of(file.name) not in history.ignored
    )
    return history


def _stream(
    path: unpack.Place, form: str, source: str, order: str, mapping: FieldMapping
) -> tuple[History | None, bool]:
    """Scan an uncompressed file without holding its text.

    Return the history, or None if the file needs another reader; and whether the scanners were tried with a known
    format, so that trying them again is pointless.
    """
    try:
        with unpack.open_plain(path) as opened:
            if opened is None or etcd.has_operations(opened[1]):
                return None, False
            file, head = opened
            if form == "auto":
                form = format_of_head(head[:HEAD_BYTES].decode("utf-8", "replace")) or form
            history = _scan(file, form, source, order, mapping, lambda: unpack.read_text(path, source).data)
            return history, form != "auto"
    except OSError as error:
        raise unreadable(str(path), error) from None


def _scan(
    file: IO[bytes], form: str, source: str, order: str, mapping: FieldMapping, text: Callable[[], bytes]
) -> History | None:
    """Read a stream with `checkers.interpret.scanning`; `text` fetches all of it if a message must name a line."""

    @cache
    def where(place: int) -> str:
        try:
            return readers.position(text(), form, mapping, place)
        except (OSError, ValueError, LookupError, StopIteration):  # the file has changed since
            return f"operation {place}"

    with collector_paused():
        return scanning.scan(file, form, source, where, order, mapping)


def _short_name(file: unpack.Place) -> str:
    return "/".join(Path(str(file)).parts[-2:])


def read_texts(files: Sequence[unpack.Place], source: str) -> list[unpack.Text]:
    """Read files whose total size is within the limit for one."""
    texts = []
    for file in files:
        try:
            texts.append(unpack.read_text(file, str(file)))
        except OSError as error:
            raise unreadable(str(file), error) from None
        if sum(len(text.data) for text in texts) > unpack.TEXT_BYTES_MAX:
            raise unpack.long_text(source)
    return texts


def _read_report(
    files: Sequence[unpack.Place],
    texts: Sequence[unpack.Text],
    watches: Sequence[unpack.Place],
    mapping: FieldMapping,
) -> History:
    """Read a report of etcd's robustness tests, of which `texts` are the contents of `files`."""
    source = str(stores.run_of(files))
    if stores.lacks_clients(files):
        raise HistoryError(
            f"{source}: this is the data of only one client of an etcd report; give the directory of "
            "the whole report"
        )

    def records(names: Sequence[unpack.Place], contents: Sequence[unpack.Text]) -> Iterator[etcd.Located]:
        for file, text in zip(names, contents, strict=True):
            if text.cut:
                raise HistoryError(
                    f"{file}: the file is truncated, and a partial etcd report cannot be checked"
                )
            yield from etcd.records_of(text.data, _short_name(file), source)

    with collector_paused():
        watched = records(watches, read_texts(watches, source))
        return etcd.read_report(records(files, texts), watched, source, mapping.ignored)


def unreadable(source: str, error: OSError) -> Exception:
    """Return the error for a file that cannot be read."""
    if error.errno == errno.ENOMEM:  # of mmap: nothing is wrong with the file
        return MemoryError()
    return HistoryError(f"{source}: cannot be read ({error.strerror}): give the path of a history")


def parse_history(
    data: bytes,
    format: str = "auto",  # noqa: A002
    source: str = "history",
    *,
    order: str = "auto",
    fields: Fields = (),
) -> History:
    """Read a history from the bytes of a file, like `read_history`. `source` names it in messages."""
    return _parse(unpack.decode(data, source), format, source, order, fields)


def _parse(
    text: unpack.Text, form: str, source: str, order: str, fields: Fields, *, scans: bool = True
) -> History:
    """Read a history from a text in memory. With `scans`, the fast scanners are tried before the general reader."""
    mapping = mapping_of(fields)
    data = text.data
    if not data or data.isspace():
        raise NoHistoryError(f"{source}: the input is empty; check that the run recorded any operations")
    if form == "auto":
        form = detect_format(data, source, mapping)
    if form == "text":
        raise HistoryError(f"{source}: the format text needs a converter: {CONVERT_ADVICE}")
    if form not in FORMATS:
        raise HistoryError(f"{source}: unknown format {form!r}: use auto, {', '.join(FORMATS)}")
    try:
        with collector_paused():
            history = _scan(io.BytesIO(data), form, source, order, mapping, lambda: data) if scans else None
            if history is None:
                history = readers.read(data, form, source, order, mapping)
    except ValueError as error:
        # Processes, indexes and times become integers in many places, and Python rejects the longest ones.
        digits = None if isinstance(error, HistoryError) else _TOO_MANY_DIGITS.search(data)
        if digits is None:
            raise
        line = data.count(b"\n", 0, digits.start()) + 1
        raise HistoryError(
            f"{source}: line {line} has a number of more than {DIGITS_MAX} digits, which only a value may have"
        ) from None
    if text.cut and not history.truncated:
        history.truncated = True
        history.notes = (
            *history.notes,
            f"{source}: the file is truncated; only the operations before the truncation were checked",
        )
    return history
