"""Tells programming and decoding errors from the errors of a driver, by the wording of common runtimes.

A timeout says nothing about the data. A ``TypeError`` or a ``JSONDecodeError`` is often the only trace of a lost or
damaged value, so a check must not drop its operation. An unfamiliar text counts as the error of a driver.

A general error such as ``ValueError`` is refused too, unless the outcome is ``fail`` or the message names an outage.
Words in the operation's key, in a path or between quotes do not count. A ``fail`` whose error ends in ``(declared
definite)`` passes.

A client that has the exception knows more than its name. It appends ``(from decoder csv.Error)`` to a decoder's error
whose text does not show that.
"""

from __future__ import annotations

import re
from functools import lru_cache

from splitbrain.checkers.interpret.meanings import DECLARED
from splitbrain.checkers.interpret.words import hints_at

DECODER = "decoder"
#: Names of the exceptions of decoders, anywhere in the text, since a future or a worker process wraps them.
_DECODER_TYPES = (
    r"\b(?:Unicode\w*|Scanner|LZMA|YAML)Error\b|\b(?:Bad(?:Gzip|Zip)File|ExtraData|InvalidBSON)\b|"
    rf"\b(?:struct|zlib|binascii)\.[eE]rror\b|\(from {DECODER} |"
    r"(?:InputMismatch|MismatchedInput|UnrecognizedProperty|InvalidProtocolBuffer|CharacterCoding|UnmappableCharacter|"
    r"Zip)Exception\b|"
    r"(?:Decod(?:e|er|ing)|Deseriali[sz](?:e|ation)|Unmarshal(?:Type)?|Unpack(?:Value)?|"
    r"[pP]ickling|Pars(?:e|er|ing)|Format|Malformed[A-Za-z]{0,20}|Checksum|Corrupt(?:ed|ion)?|"
    r"(?:Json|JSON)(?:Syntax|Mapping|Processing|Reader|EOF)?)(?:Error|Exception)\b"
)
#: Messages of decoders that identify the error without a type, in lower case.
_DECODER_MESSAGES = (
    # Go and Rust
    r"strconv\.(?:parse|atoi|num|unquote)|invalid character |unexpected end of json|(?:^|: )(?:json|gob|proto|yaml):\s|"
    r"encoding/hex: |illegal base\d\d|sql: scan error|parsing time |while parsing|invalid digit found|"
    r"(?<!\S)(?:gzip|zlib): invalid|"
    # Python
    r"invalid literal for|could not convert string|unpack(?:_from)? requires|ran out of input|"
    r"incorrect padding|invalid base64|while decompressing|non-hexadecimal|badly formed|invalid isoformat|"
    r"does not match format|malformed node|marshal data|end-of-stream marker|unpack failed|"
    r": line \d+ column \d+ \(char |"
    # Any decoder
    r"invalid (?:utf-?8|json)|(?:bad|invalid|wrong) checksum|checksum mismatch|"
    r"(?:cannot|can't|could not|failed to|unable to) (?:decode|parse|unmarshal|deseriali[sz]e)|"
    r"(?:decod(?:e|ing)|parse|unmarshal)[ _-](?:error|failed)|"
    r"(?:corrupt(?:ed)?|damaged|truncated|malformed) (?:value|payload|data|record|input|json)"
)
#: Likewise for programming errors.
_TYPES = (
    # Python, JavaScript and Ruby
    r"\b(?:Recorder|Type|Attribute|Name|UnboundLocal|Index|Key|Lookup|ZeroDivision|Overflow|Arithmetic|FloatingPoint|"
    r"Recursion|NotImplemented|Import|ModuleNotFound|Syntax|Reference|Range|NoMethod|Argument|"
    r"FrozenInstance|Statistics|Validation)Error\b|"
    r"\b(?:Stop(?:Async)?Iteration|InvalidOperation|DivisionByZero)\b|"
    # The JVM and .NET
    r"(?:NullPointer|NullReference|ClassCast|InvalidCast|OutOfBounds|(?:Index|Argument)OutOfRange|NoSuchElement|"
    r"Arithmetic|DivideByZero|ArrayStore|NegativeArraySize|ConcurrentModification|UnsupportedOperation|EmptyStack|"
    r"Buffer(?:Under|Over)flow|ClassNotFound|InvalidClass|Serialization|SyntaxError|Arity)Exception\b|"
    r"\b(?:StackOverflow|NoClassDefFound|NoSuchMethod|NoSuchField|AbstractMethod|Match)Error\b|"
    r"Assertion(?:Failed)?(?:Error|Exception)\b"
)
_MESSAGES = (
    # Go and Rust
    r"(?:^|: )panic(?![\w.-])|panicked at|runtime error: |nil pointer dereference|interface conversion: |"
    r"index out of (?:range|bounds)|"
    # Python
    r"values to unpack|not in list|changed size during iteration|raised stopiteration|'nonetype' object|"
    # SQL
    r"syntax error|no such column"
)
#: Exceptions that drivers and applications also raise on purpose.
_GENERAL_TYPES = r"\b(?:ValueError|ProgrammingError|IllegalArgumentException)\b"
_OUTAGE = (
    r"leader|quorum|time[d ]*out|deadline|closed|connect|unavailable|file descriptor|read.?only|\b50[234]\b"
)
#: The failure of a connection may quote any exception as its cause. JavaScript's `fetch` reports it as a TypeError.
_TRANSPORT = (
    r"[\w.]*(?:Timeout|Connect|Socket|ChunkedEncoding|ProtocolError|IncompleteRead|BadStatusLine|NotLeader)\w*(?::|$)|"
    r"TypeError: (?:fetch failed|Failed to fetch|terminated|NetworkError)"
)
#: A quoted word, a path or a URL. Such names are data, and say nothing about the error.
_NAMES = r"""(?<!\w)b?(['"])(?!NoneType)[^\s'"]*\1(?!>)|(?<![^\s(])(?!encoding/|java\.)[^\s(]*/\S*[^\s:)]"""


@lru_cache(1 << 10)
def wording_of(error: str, key: str | None = None) -> str:
    """Return an error with ``*`` in place of its paths, its quoted words, and a key that itself sounds like an error.

    >>> wording_of("Busy: put /logs/TypeError: retry 'panic'"), wording_of("Busy: get parse-error", "parse-error")
    ('Busy: put *: retry *', 'Busy: get *')
    """
    if (
        key
        and key in error[1:]
        and (is_program_error(f"{key}: ") or hints_at("absent", key) or re.search(_OUTAGE, key))
    ):
        error = re.sub(rf"(?<=\W){re.escape(key)}(?!\w)", "*", error, count=1)
    return re.sub(_NAMES, "*", error) if any(sign in error for sign in "/'\"") else error


def is_outage(error: str) -> bool:
    """Whether an error says that the system could not be reached or could not serve the request."""
    return bool(re.match(_TRANSPORT, error) or re.search(_OUTAGE, error.lower()))


@lru_cache(1 << 10)
def is_program_error(error: str, *, is_definite: bool = False) -> bool:
    """Whether the `wording_of` an error is that of a programming or decoding error, or a recorder's own.

    With `is_definite`, the client knew that the operation had failed. An exception as general as ``ValueError`` is then
    an expected rejection, unless its message is that of a decoder.

    >>> is_program_error("panic: assignment to entry in nil map"), is_program_error("RuntimeError: not leader")
    (True, False)
    """
    if _is_of_driver(error, is_definite=is_definite):
        return False
    if is_decoding_error(error) or re.search(_TYPES, error) or re.search(_MESSAGES, error.lower()):
        return True
    return not is_definite and bool(re.search(_GENERAL_TYPES, error)) and not is_outage(error)


@lru_cache(1 << 10)
def is_decoding_error(error: str, *, is_definite: bool = False) -> bool:
    """Whether the `wording_of` an error says that a value could not be decoded.

    >>> is_decoding_error("ValueError: invalid literal for int()"), is_decoding_error("NameError: db")
    (True, False)
    """
    if _is_of_driver(error, is_definite=is_definite):
        return False
    return bool(re.search(_DECODER_TYPES, error) or re.search(_DECODER_MESSAGES, error.lower()))


def _is_of_driver(error: str, *, is_definite: bool) -> bool:
    if re.fullmatch(r"[a-z:_-]*", error) and not re.search("panic|decod|pars|marshal", error):
        return True  # a token such as "timeout" is not worth compiling the patterns
    return bool(re.match(_TRANSPORT, error)) or (is_definite and error.endswith(DECLARED))
