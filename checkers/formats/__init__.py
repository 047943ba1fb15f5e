"""The syntax of history files: archives, encodings and notations. `checkers.interpret` gives records their meaning.

The exported names are aliases of those in `checkers.interpret.files`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from splitbrain._lazily import found_at

if TYPE_CHECKING:
    from splitbrain.checkers.interpret.files import (
        FORMATS,
        ORDERS,
        Header,
        decode_line,
        encode_header,
        encode_op,
        is_cut,
        parse_history,
        read_history,
        split_header,
        write_history,
    )

__all__ = [
    "FORMATS",
    "ORDERS",
    "Header",
    "decode_line",
    "encode_header",
    "encode_op",
    "is_cut",
    "parse_history",
    "read_history",
    "split_header",
    "write_history",
]


def __getattr__(name: str) -> Any:
    return found_at(__name__, dict.fromkeys((*__all__, "DIGITS_MAX"), "checkers.interpret.files"), name)
