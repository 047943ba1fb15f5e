"""Mask known secrets in text and files that other programs wrote.

Secrets are collected in a process-wide registry (`register`). Masking also finds their common spellings: URL-encoded,
in Base64, quoted for Python, a shell or SQL, and escaped in up to three levels of JSON.

A secret such as `postgres` is also a *public word*: all or part of a common word, or of a name that `declare_public`
was given. It is masked only where it stands as a credential. Masking it everywhere would reveal it by the gaps, and
would change failure signatures and the names of failpoint sites.
"""

from __future__ import annotations

import base64
import functools
import math
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.definition.config.credentials.common_words import COMMON_WORDS
from splitbrain.harness.definition.config.credentials.detection import embedded_secrets, is_secret

MASK = "***"
#: Shorter secrets are not masked: they occur by chance, and the masked positions would reveal them.
SECRET_CHARS_MIN = 4
_CHUNK_BYTES = 1 << 20
# The most bytes that one escaped character can take: a surrogate pair in JSON that is nested three times.
_ESCAPED_BYTES_MAX = 18
# For each character that has a short escape, the character that follows the backslash.
_SHORT_ESCAPES = {'"': '"', "/": "/", "'": "'", "\b": "b", "\f": "f", "\n": "n", "\r": "r", "\t": "t"}
# What precedes a credential, as in `PASSWORD=`, `--requirepass ` or `"token": "`.
_CREDENTIAL_NAME = rb"""(?i:pass(?:word|wd|phrase)?|pwd?|secret|token|_key|_auth)(?: is)?[\\"',=: ]{1,12}"""

_known: dict[str, str] = {}  # the source of each secret, such as "the variable DB_PASSWORD"; see `register`
_public: set[str] = set()  # in lower case


def register(value: Any, source: str) -> None:
    """Mask this value, and the credentials inside it, from now on.

    `source` says where it was found. It is empty for a secret that the test is not given, which costs no evidence.
    """
    text = str(value)
    for secret in (text, *embedded_secrets(text)):
        if len(secret) >= SECRET_CHARS_MIN:
            _known[secret] = _known.get(secret) or source


def register_secrets(settings: Mapping[str, Any]) -> None:
    """Register those of the settings that are secret."""
    for name, value in settings.items():
        if is_secret(name, value):
            register(value, f"the option {name}")


def register_arguments(words: Sequence[str]) -> None:
    """Register the secrets in a command line that could not be parsed."""
    for secret in embedded_secrets(" ".join(words)):
        register(secret, "an argument")
    register_secrets(dict(word.split("=", 1) for word in words if "=" in word))


def declare_public(names: Iterable[str]) -> None:
    """Note names that a run shows in any case, such as those of its nodes."""
    _public.update(name.lower() for name in names)


def known() -> frozenset[str]:
    """Return the registered secrets."""
    return frozenset(_known)


def sources() -> list[str]:
    """Return where the secrets that the test is given were found."""
    return sorted(set(_known.values()) - {""})


def mask(text: str) -> str:
    """Replace the registered secrets in a text."""
    if not _known:
        return text
    return _replace(_encoded(text), known(), lambda _found: MASK.encode()).decode(errors="surrogatepass")


def mask_truncated(text: str) -> str:
    """Like `mask`, for a text that another process has shortened, perhaps in the middle of a secret."""
    text = mask(text)
    spellings = set(_spellings(known())) - _public_spellings(known(), frozenset(_public))
    for start in range(len(text) - SECRET_CHARS_MIN + 1):
        if any(spelling.startswith(text[start:]) for spelling in spellings):
            return text[:start] + MASK
    return text


def mask_bytes(data: bytes, secrets: Iterable[str] | None = None) -> bytes:
    """Overwrite secrets, by default the registered ones, with one asterisk per byte, which preserves offsets."""
    return _replace(data, frozenset(_known if secrets is None else secrets), lambda found: b"*" * len(found))


def _replace(data: bytes, secrets: frozenset[str], mask_of: Callable[[bytes], bytes]) -> bytes:
    """Replace every spelling of the secrets with the result of `mask_of` for the matched bytes."""
    has_escapes = b"\\" in data
    public_spellings = _public_spellings(secrets, frozenset(_public))
    for spelling in _spellings(secrets):
        if spelling in public_spellings:
            if _encoded(spelling) in data:
                data = _credential_pattern(spelling).sub(lambda match: match[1] + mask_of(match[2]), data)
        elif has_escapes:
            data = _json_escaped_pattern(spelling).sub(lambda match: mask_of(match[0]), data)
        else:
            data = data.replace(encoded := _encoded(spelling), mask_of(encoded))
    return data


@functools.lru_cache(maxsize=1)
def _public_spellings(secrets: frozenset[str], names: frozenset[str]) -> frozenset[str]:
    """Return the spellings that are public words. A URL's user name is registered with its @."""
    words = "\0".join(COMMON_WORDS | names)
    return frozenset(
        spelling for spelling in _spellings(secrets) if spelling.lower().removesuffix("@") in words
    )


def _credential_pattern(word: str) -> re.Pattern[bytes]:
    """Match a word (group 2) after the name of a credential, or as the password of a URL."""
    escaped = re.escape(_encoded(word))
    return re.compile(rb"(%b|:(?=%b@))(%b)(?!\w)" % (_CREDENTIAL_NAME, escaped, escaped))


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogatepass")


def mask_value(name: str, value: Any) -> Any:
    """Return a setting's value with secrets masked, for an error message; they need not be registered yet.

    >>> mask_value("versions", [{"options": {"password": ["x"], "user": "app"}}, "token=abc"])
    [{'options': {'password': ['***'], 'user': 'app'}}, '***']
    """
    if isinstance(value, dict):
        return {key: mask_value(str(key), item) for key, item in value.items()}
    if type(value) in (list, tuple):
        return type(value)(mask_value(name, item) for item in value)
    is_known = isinstance(value, str) and value in _known
    return MASK if is_known or is_secret(name, value) else value


def read_tail(path: Path, size: int) -> list[str]:
    """Return the lines in a log's last `size` bytes with secrets masked; [] if the log is unreadable.

    If those bytes begin in the middle of a secret, the rest of that secret is left out.
    """
    margin = _longest_bytes(known())  # read this much more, to recognize a secret that the cut would split
    try:
        with path.open("rb") as file:
            file_size = file.seek(0, os.SEEK_END)
            file.seek(max(0, file_size - size - margin))
            data = file.read(size + margin)
    except OSError:
        return []
    start = max(0, len(data) - size)
    masked = mask_bytes(data)
    while 0 < start < len(data) and masked[start - 1 : start + 1] == b"**":  # the cut is inside a secret
        start += 1
    return mask(data[start:].decode(errors="replace")).splitlines()


def mask_file(path: Path, secrets: Iterable[str]) -> None:
    """Overwrite these secrets in a file with asterisks. The size stays the same, so that a full disk is no obstacle.

    Raises:
        OSError: the file cannot be read, or it holds a secret and cannot be written.
    """
    secrets = frozenset(secrets)
    overlap = _longest_bytes(secrets)
    with path.open("rb", buffering=0) as file:
        for offset in range(0, path.stat().st_size, _CHUNK_BYTES):
            file.seek(offset)
            chunk = file.read(_CHUNK_BYTES + overlap)
            if (masked := mask_bytes(chunk, secrets)) != chunk:
                with path.open("r+b") as out:
                    out.seek(offset)
                    out.write(masked)


def _longest_bytes(secrets: frozenset[str]) -> int:
    """Return an upper bound on the length of any spelling of the secrets."""
    return _ESCAPED_BYTES_MAX * max(map(len, _spellings(secrets)), default=0)


@functools.lru_cache(maxsize=4096)
def _json_escaped_pattern(text: str) -> re.Pattern[bytes]:
    """Match a text with any of its characters escaped, in up to three levels of JSON.

    Each level doubles all backslashes, so a backslash in the text appears 1, 2, 4 or 8 times. The pattern has one
    alternative for each count, because a variable count would make the search backtrack.
    """
    widths = (8, 4, 2, 1) if "\\" in text else (1,)
    return re.compile(
        _encoded("|".join("".join(_char_pattern(char, width) for char in text) for width in widths))
    )


def _char_pattern(char: str, backslash_width: int) -> str:
    """Return a regular expression for one character, literal or in any JSON escape."""
    # The alternatives are \uXXXX, a short escape such as \n, and the character itself. An escape may have several
    # backslashes, because each further level of JSON escapes it again.
    utf16_units = char.encode("utf-16-be", "surrogatepass").hex(" ", 2).split()
    alternatives = ["".join(rf"\\\\{{0,3}}u(?i:{unit})" for unit in utf16_units)]
    if char in _SHORT_ESCAPES:
        alternatives.append(rf"\\\\{{0,6}}{_SHORT_ESCAPES[char]}")
    alternatives.append(re.escape(char * backslash_width if char == "\\" else char))
    return f"(?:{'|'.join(alternatives)})"


@functools.lru_cache(maxsize=1)
def _spellings(secrets: frozenset[str]) -> list[str]:
    """Return the ways in which programs print these secrets, apart from JSON's escapes; the longest first."""
    spellings = {
        spelling
        for secret in secrets
        for spelling in _spellings_of(secret)
        if len(spelling) >= SECRET_CHARS_MIN
    }
    return sorted(spellings, key=lambda spelling: (-len(spelling), spelling))


def _spellings_of(secret: str) -> Iterator[str]:
    from urllib.parse import quote, quote_plus, unquote  # noqa: PLC0415 - most commands have no secret

    # A program may print the secret as it is, URL-decoded, or one line at a time.
    for text in (secret, unquote(secret), *re.split(r"\s*\n\s*", secret)):
        data = text.encode(errors="replace")
        yield from (
            text,
            " ".join(text.split()),  # in an error that was reduced to one line
            repr(text)[1:-1],  # inside a Python string
            repr(data)[2:-1],  # inside a Python bytes literal
            text.replace("'", "'\"'\"'"),  # quoted for a shell
            text.replace("'", "''"),  # quoted for SQL
        )
        yield from (quote(data), quote(data, safe=""), quote_plus(data))  # URL-encoded
    yield from _in_base64(secret.encode(errors="replace"))


def _in_base64(data: bytes) -> Iterator[str]:
    """Yield the digits that these bytes alone determine, at each place in a longer text such as `user:password`."""
    for offset in range(3):
        first, end = math.ceil(8 * offset / 6), 8 * (offset + len(data)) // 6
        yield base64.b64encode(bytes(offset) + data).decode()[first:end]
        yield base64.urlsafe_b64encode(bytes(offset) + data).decode()[first:end]
