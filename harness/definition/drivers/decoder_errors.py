"""Tells the exceptions of decoders by their classes and modules, for adapters and for `Recorder`.

    exception                               is a decoder's    because
    struct.error, csv.Error                 yes               its module does nothing but decode
    google.protobuf.message.DecodeError     yes               a library has named it so
    the user's subclass of one of those     yes
    the user's own `class DecodeError`      no                it merely has the name; its message and cause still count

A history has only the text of an error, which `checkers.judge.program_errors` judges. `with_origin` adds to that text
what only the class shows.
"""

from __future__ import annotations

import sys
from pathlib import PurePath

#: Any exception that these packages define says that data was malformed.
_DECODER_PACKAGES = frozenset(
    {
        *("struct", "binascii", "csv", "json", "pickle", "plistlib", "xml", "pyexpat"),
        *("zlib", "gzip", "lzma", "zstd", "compression", "brotli", "snappy", "cramjam", "zstandard"),
        *("bson", "cbor2", "msgpack", "yaml"),
    }
)
#: In any other library, the names that leave no doubt. A `ParseError` may be a server's rejection of a query.
_DECODER_NAMES = ("DecodeError", "UnpicklingError")


def decoder_of(error: BaseException) -> str | None:
    """Return the full name of the decoder's class that an exception is an instance of, if there is one.

    >>> import struct
    >>> decoder_of(struct.error()), decoder_of(ValueError())
    ('struct.error', None)
    """
    for cls in type(error).__mro__:
        package = cls.__module__.partition(".")[0].lstrip("_")  # `csv.Error` is defined in `_csv`
        if (package in _DECODER_PACKAGES or cls.__name__.endswith(_DECODER_NAMES)) and not is_own(cls):
            return f"{cls.__module__.lstrip('_')}.{cls.__name__}"
    return None


def with_origin(text: str, error: BaseException) -> str:
    """Add to ``Type: message`` what a check needs in order to tell whether a decoder has raised the exception."""
    decoder = decoder_of(error)
    if decoder is None and not type(error).__name__.endswith(_DECODER_NAMES):
        return text
    from splitbrain.checkers.judge import program_errors  # noqa: PLC0415 - slow to load for a client's process

    if decoder is None:
        return text + program_errors.OWN_CLASS
    if program_errors.is_decoding_error(program_errors.wording_of(text)):
        return text
    return f"{text} (from {program_errors.DECODER} {decoder})"


def is_library(module: str, file: str) -> bool:
    """Whether a module, which was loaded from this file, is part of the standard library or of an installed package."""
    folders = PurePath(file).parts
    is_installed = "site-packages" in folders or "dist-packages" in folders
    return is_installed or module.partition(".")[0] in sys.stdlib_module_names


def is_own(cls: type) -> bool:
    """Whether the user has defined a class. One whose module is unknown may be that of an extension."""
    file = getattr(sys.modules.get(cls.__module__), "__file__", None)
    return file is not None and not is_library(cls.__module__, file)
