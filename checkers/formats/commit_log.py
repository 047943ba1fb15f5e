"""Reads the list of committed requests that a run stores beside its history."""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.checkers.formats import unpack
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.linear.commit_log import LoggedRequest

_decode = msgspec.json.Decoder(LoggedRequest).decode


def read_log(path: Path) -> tuple[LoggedRequest, ...]:
    """Read the file that `checkers.linear.commit_log.encode_log` has written.

    Raises:
        HistoryError: the file cannot be read, or a line of it is no request.
    """
    requests: list[LoggedRequest] = []
    try:
        with unpack.open_lines(path) as file:
            for number, line in enumerate(file, 1):
                try:
                    requests.append(_decode(line))
                except msgspec.DecodeError as error:
                    raise HistoryError(
                        f"{path}: line {number} is not a valid record of a committed log ({error}); "
                        "each record needs op, client and seq, and a committed request also needs "
                        "index and time_ns"
                    ) from None
    except OSError as error:
        raise HistoryError(
            f"{path}: cannot be read ({error.strerror}); a run stores its committed log with `run --with-log`"
        ) from None
    return tuple(requests)
