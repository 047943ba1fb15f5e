"""The JSON form in which `Recorder` writes a value, the same at any depth and in any container.

Bytes become UTF-8 text, in which a byte that is not UTF-8 becomes U+FDD0 and its hex code. A set becomes a sorted list,
and a dataclass an object of the fields that it compares. NaN, infinities, and two keys with the same text, such as 1
and "1", cannot be recorded.
"""

from __future__ import annotations

import copy
import dataclasses
import enum
from collections import deque
from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from decimal import Decimal
from typing import Any

import msgspec

from splitbrain.checkers import HistoryError
from splitbrain.checkers.history.key_order import as_text
from splitbrain.checkers.history.values import number
from splitbrain.harness.testing.recorded_errors import short_and_masked

_encoder = msgspec.json.Encoder(decimal_format="number")
_decoder = msgspec.json.Decoder(float_hook=number)


def as_json(value: Any) -> Any:
    """Encode a value now, since the caller may change it later. The simplest values stay as they are."""
    if value is None or type(value) is int or (type(value) is str and value.isascii()):
        return value
    try:
        return msgspec.Raw(_encoder.encode(_plain(value)))
    except (TypeError, ValueError, RecursionError) as error:
        shown = short_and_masked(repr(value))  # the message goes into the history
        raise HistoryError(
            f"{shown:.60} cannot be recorded ({error}); convert it to numbers, strings, lists or dicts"
        ) from None


def _plain(value: Any) -> Any:
    """Turn bytes into text, as many drivers return them for a string, and reject NaN, which would become null."""
    if value is None or type(value) in {int, str}:
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        return as_text(bytes(value))
    if isinstance(value, Mapping):
        members = {str(_plain(key)): _plain(item) for key, item in value.items()}
        if len(members) < len(value):
            raise ValueError("two keys have the same text")
        return members
    if isinstance(value, AbstractSet):
        # Sort as the members will be read, since equal numbers can print differently.
        return sorted(map(_plain, value), key=lambda member: repr(_decoder.decode(_encoder.encode(member))))
    if isinstance(value, list | tuple | deque):
        return list(map(_plain, value))
    if isinstance(value, float | Decimal) and not Decimal(value).is_finite():
        raise ValueError("JSON has only finite numbers")
    return _plain_object(value)


def _plain_object(value: Any) -> Any:
    """Apply `_plain` inside the other objects that the encoder would open."""
    if isinstance(value, enum.Enum):
        return _plain(value.value)
    if isinstance(value, msgspec.Struct):
        duplicate = copy.copy(value)  # keeps its tag and its names of fields
        for name in value.__struct_fields__:
            msgspec.structs.force_setattr(duplicate, name, _plain(getattr(value, name)))
        return duplicate
    if dataclasses.is_dataclass(type(value)):
        names = [field.name for field in dataclasses.fields(value) if field.compare]
    elif hasattr(type(value), "__attrs_attrs__"):
        names = [field.name for field in value.__attrs_attrs__ if field.eq]
    else:
        return value
    members = {name: getattr(value, name, msgspec.UNSET) for name in names}
    return {name: _plain(member) for name, member in members.items() if member is not msgspec.UNSET}
