"""`SiteFilter`: the faults at sites that earlier runs have covered, in a form that fits a command line.

It is a Bloom filter with about one character for each entry. One absent entry in twenty seems to be present. Each run
has another salt, so such a site only waits for the next run. After the filter, each with a dot before it, the code
lists the places in file names that are known to be random (`nemesis.live.site_names`).

>>> covered = SiteFilter(SiteFilter.encode([("kill", "write(log)")], salt=7))
>>> ("kill", "write(log)") in covered, ("hold", "write(log)") in covered
(True, False)
"""

from __future__ import annotations

import base64
import hashlib
import re
import struct
from collections.abc import Collection

#: In the place of a kind of fault, this marks an entry as a random place. Those are stored exactly.
RANDOM_PLACES = "random places"
BITS_PER_ENTRY = 6
_BLOCK_BYTES = 3  # four characters; the salt is the first block
_BLOCKS_MIN, _BLOCKS_MAX = 4, 2_000


class SiteFilter:
    """A set of `(kind of fault, site)`, read from the result of `encode`."""

    def __init__(self, code: str = "") -> None:
        code, *self.random_places = code.split(".")
        data = base64.urlsafe_b64decode(code)
        self._salt, self._bits = data[:_BLOCK_BYTES], data[_BLOCK_BYTES:]

    def __contains__(self, entry: tuple[str, str]) -> bool:
        return bool(self._bits) and all(
            self._bits[byte] >> bit & 1 for byte, bit in _positions(entry, self._salt, len(self._bits))
        )

    @staticmethod
    def is_code(text: str) -> bool:
        """Return whether a text can be decoded."""
        return re.fullmatch(r"([A-Za-z0-9_-]{4})*(\.[0-9a-f]{8})*", text) is not None

    @staticmethod
    def encode(entries: Collection[tuple[str, str]], salt: int) -> str:
        """Return the code of a set; "" for the empty one."""
        places = "".join(sorted(f".{place}" for kind, place in entries if kind == RANDOM_PLACES))
        entries = [entry for entry in entries if entry[0] != RANDOM_PLACES]
        if not entries:
            return places
        blocks = min(_BLOCKS_MIN + len(entries) * BITS_PER_ENTRY // (8 * _BLOCK_BYTES), _BLOCKS_MAX)
        salt_bytes, bits = (salt % 65536).to_bytes(_BLOCK_BYTES), bytearray(blocks * _BLOCK_BYTES)
        for entry in entries:
            for byte, bit in _positions(entry, salt_bytes, len(bits)):
                bits[byte] |= 1 << bit
        return base64.urlsafe_b64encode(salt_bytes + bits).decode() + places


def _positions(entry: tuple[str, str], salt: bytes, size: int) -> list[tuple[int, int]]:
    digest = hashlib.blake2b(" ".join(entry).encode(errors="replace"), digest_size=16, salt=salt).digest()
    return [divmod(number % (8 * size), 8) for number in struct.unpack("<4I", digest)]
