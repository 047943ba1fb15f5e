"""Reduces the states that `System.digests` returns to short hashes, which are equal for equal states in any process.

An adapter returns what a node held at one or more *positions* of the system's log. Replicas at the same position must
hold the same state, so the harness compares these hashes, the *digests*:

>>> n1 = digests_by_position({7: {"x": 1, "y": 2}})
>>> n2 = digests_by_position({7: {"y": 2, "x": 5}})
>>> [key for key in ("x", "y") if n1["position 7"][key] != n2["position 7"][key]]
['x']
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from splitbrain.harness.definition.drivers.base import Digest

LONG_TEXT_CHARS = 256  # a longer text is replaced by its hash, since sorting encodes nested values repeatedly
MEMORY_ADDRESS = re.compile(r" at 0x[0-9a-f]+")  # in the default `repr` of an object


def digests_by_position(states: Any) -> dict[str, Digest]:
    """Convert the result of `System.digests` to a digest for each position."""
    if not isinstance(states, Mapping):
        raise TypeError(
            f"digests returned {states!r:.40}, not a mapping from log position to state, such as {{7: state}}"
        )
    return {_position(position): digest_of(state) for position, state in states.items()}


def _position(at: Any) -> str:
    """Return the name of a position for reports.

    >>> _position(7), _position("entry 7")
    ('position 7', 'entry 7')
    """
    if isinstance(at, str) and not at.isdigit():  # the adapter has named it
        return at
    return f"position {at}"


def digest_of(held: Any) -> Digest:
    r"""Return a short digest of a state; for a mapping, one digest for each key.

    >>> digest_of({"x": [1, 2]}) == digest_of({"x": (1, 2)}) != digest_of({"x": [2, 1]})
    True
    >>> digest_of(b"state") == digest_of("state")
    False
    >>> len({digest_of(["x" * 1000 + end]) for end in ("a", "b", "\ud800")})
    3
    """
    if isinstance(held, Mapping):
        return {str(name): _short_digest(value) for name, value in held.items()}
    return _short_digest(held)


def _short_digest(value: Any) -> str:
    return _hash(json.dumps(_canonical(value)).encode())


def _hash(data: bytes | bytearray) -> str:
    return hashlib.blake2b(data, digest_size=8).hexdigest()


def _canonical(value: Any) -> Any:
    """Return a canonical JSON form of a value, which does not depend on the order of a set or a mapping.

    >>> _canonical({2: {"b", "a"}, "x": (1, b"y")}) == _canonical({"x": [1, b"y"], 2: {"a", "b"}})
    True

    Raises:
        TypeError: the value has the default `repr`, which contains its memory address.
    """
    if isinstance(value, str) and len(value) > LONG_TEXT_CHARS:
        return {"text": _hash(value.encode(errors="surrogatepass"))}
    if value is None or isinstance(value, (str, int, float)):
        return value
    # Each type that JSON lacks gets a tag, so that a set, for example, differs from a list of the same items.
    if isinstance(value, Mapping):
        pairs = [[_canonical(name), _canonical(item)] for name, item in value.items()]
        return {"mapping": _ordered(pairs)}
    if isinstance(value, AbstractSet):
        return {"set": _ordered(map(_canonical, value))}
    if isinstance(value, (list, tuple)):
        return [_canonical(item) for item in value]
    if isinstance(value, (bytes, bytearray)):
        return {"bytes": _hash(value)}
    text = repr(value)
    if MEMORY_ADDRESS.search(text):
        raise TypeError(
            f"digests returned a {type(value).__name__} without a __repr__, so equal ones look different; "
            "return numbers, strings, lists and mappings"
        )
    return {"repr": text}


def _ordered(values: Iterable[Any]) -> list[Any]:
    """Sort canonical values by their JSON text, since they may be of different types."""
    return sorted(values, key=json.dumps)
