"""Removes the secrets that this process knows from text and files that other programs wrote."""

from __future__ import annotations

import functools
import json
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.config.credentials.detection import embedded_secrets, is_secret

MASK = "***"
#: A shorter secret is not masked: it occurs by chance, and its masks would spell it out.
SECRET_CHARS_MIN = 4
_CHUNK_BYTES = 1 << 20

_known: set[str] = set()


def register(value: Any) -> None:
    """Mask this value, and the credentials inside it, from now on."""
    text = str(value)
    _known.update(one for one in (text, *embedded_secrets(text)) if len(one) >= SECRET_CHARS_MIN)


def register_secrets(settings: Mapping[str, Any]) -> None:
    """Register those of the settings that are secret."""
    for name, value in settings.items():
        if is_secret(name, value):
            register(value)


def register_arguments(words: Sequence[str]) -> None:
    """Register the secrets in a command line that could not be parsed."""
    for secret in embedded_secrets(" ".join(words)):
        register(secret)
    register_secrets(dict(word.split("=", 1) for word in words if "=" in word))


def known() -> frozenset[str]:
    """Return the registered secrets."""
    return frozenset(_known)


def mask(text: str) -> str:
    """Replace the registered secrets in a text."""
    for spelling in _spellings(known()) if _known else ():
        text = text.replace(spelling, MASK)
    return text


def mask_bytes(data: bytes, secrets: Iterable[str] | None = None) -> bytes:
    """Overwrite secrets, by default the registered ones, with as many asterisks, so that lengths and offsets hold."""
    for spelling in _spellings(frozenset(_known if secrets is None else secrets)):
        encoded = spelling.encode(errors="replace")
        data = data.replace(encoded, b"*" * len(encoded))
    return data


def mask_value(name: str, value: Any) -> Any:
    """Return the value of a setting for an error message, which may come before its secrets are registered.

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
    """Return the lines in the last bytes of a log, masked before they are cut; none if it cannot be read."""
    margin = max(map(len, _spellings(known())), default=0)
    try:
        with path.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - size - margin))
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
    overlap = max(map(len, _spellings(secrets)), default=0)  # the longest is escaped, and so is ASCII
    with path.open("rb", buffering=0) as file:
        for offset in range(0, path.stat().st_size, _CHUNK_BYTES):
            file.seek(offset)
            chunk = file.read(_CHUNK_BYTES + overlap)
            if (masked := mask_bytes(chunk, secrets)) != chunk:
                with path.open("r+b") as out:
                    out.seek(offset)
                    out.write(masked)


@functools.lru_cache(maxsize=1)
def _spellings(secrets: frozenset[str]) -> list[str]:
    """Return the ways in which programs print these secrets, the longest first."""
    found = {one for secret in secrets for one in _spellings_of(secret) if len(one) >= SECRET_CHARS_MIN}
    return sorted(found, key=lambda one: (-len(one), one))


def _spellings_of(secret: str) -> Iterator[str]:
    from urllib.parse import quote, quote_plus, unquote  # noqa: PLC0415 - most commands have no secret

    for text in (secret, unquote(secret), *re.split(r"\s*\n\s*", secret)):
        in_json, data = json.dumps(text)[1:-1], text.encode(errors="replace")
        yield from (text, in_json, json.dumps(text, ensure_ascii=False)[1:-1], json.dumps(in_json)[1:-1])
        yield from (repr(text)[1:-1], repr(data)[2:-1], text.replace("'", "'\"'\"'"), text.replace("'", "''"))
        yield from (quote(data), quote(data, safe=""), quote_plus(data))
