"""Tells the exceptions of decoders by their classes and modules, for adapters, `Recorder` and asyncio tests.

    exception                               is a decoder's    because
    struct.error, csv.Error                 yes               its module does nothing but decode
    google.protobuf.message.DecodeError     yes               its name leaves no doubt
    the user's subclass of one of those     yes
    shutil.Error                            no                it has the name of `csv.Error`, but another module

A history has only the text of an error, which `checkers.judge.program_errors` judges. `with_origin` adds to that text
what only the class shows.
"""

from __future__ import annotations

#: Any exception that these packages define says that data was malformed.
_DECODER_PACKAGES = frozenset(
    {
        *("struct", "binascii", "csv", "json", "pickle", "plistlib", "xml", "pyexpat"),
        *("zlib", "gzip", "lzma", "zstd", "compression", "brotli", "snappy", "cramjam", "zstandard"),
        *("bson", "cbor2", "msgpack", "yaml"),
    }
)
#: In any other module, the names that leave no doubt. A `ParseError` may be a server's rejection of a query.
_DECODER_NAMES = ("DecodeError", "UnpicklingError")


def decoder_of(error: BaseException) -> str | None:
    """Return the full name of the decoder's class that an exception is an instance of, if there is one.

    >>> import struct
    >>> decoder_of(struct.error()), decoder_of(ValueError())
    ('struct.error', None)
    """
    for cls in type(error).__mro__:
        package = cls.__module__.partition(".")[0].lstrip("_")  # `csv.Error` is defined in `_csv`
        if package in _DECODER_PACKAGES or cls.__name__.endswith(_DECODER_NAMES):
            return f"{cls.__module__.lstrip('_')}.{cls.__name__}"
    return None


def with_origin(text: str, error: BaseException) -> str:
    """Add to ``Type: message`` what a check needs in order to tell whether a decoder has raised the exception."""
    decoder = decoder_of(error)
    if decoder is None:
        return text
    from splitbrain.checkers.judge import program_errors  # noqa: PLC0415 - slow to load for a client's process

    if program_errors.is_decoding_error(program_errors.wording_of(text)):
        return text
    return f"{text} (from {program_errors.DECODER} {decoder})"
