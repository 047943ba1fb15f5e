"""Makes the updates that `replication_probe` sends, from one that the system has served.

A `Contrast` has two series of updates that differ only in the size of their data. From the write `k1 = 7`:

    where the data goes     small update   large update
    a value, on new keys    ak1901 = 7     bk1902 = "Xq3...f"    if the adapter takes payloads
    a value, on its key     k1 = 7         k1 = "Xq3...f"        likewise, for a system with fixed keys
    a key                   ak1901 = 7     bk1Xq3...f902 = 7

New keys reach every shard, and make the data grow. The added characters are random, so a link cannot compress them.
"""

from __future__ import annotations

import itertools
import string
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.harness.definition.plan.operations import PlannedOp

CHARACTERS = string.digits + string.ascii_letters
VALUE_BYTES = 1024
#: Tried in turn. The keys then stay within the usual limits of 128, 64 and 32 bytes.
KEY_PADDING_BYTES = (110, 46, 16)
#: A list or a queue keeps all values under its key, and a probe writes up to about so many.
VALUES_PER_KEY = 1024
EXTRA_BYTES_MIN = 16  # a smaller difference is lost among counters that gain a digit


class Contrast(NamedTuple):
    """Two endless series of updates, whose traffic is compared.

    Attributes:
        small: None for no updates at all. The traffic then shows that something follows an update, but not what.
        extra_bytes: how much more data a large update has than a small one.
    """

    small: Iterator[PlannedOp] | None
    large: Iterator[PlannedOp]
    extra_bytes: int = 0


class ProbeUpdates:
    """The source of one probe's updates.

    Args:
        served: updates that the system has served; at least one.
        payload_bytes_max: the most payload data under one key; 0 if these updates take no payloads.
        first_number: new keys have numbers from this one on. It also seeds their random characters.
    """

    def __init__(self, served: Sequence[PlannedOp], payload_bytes_max: int, first_number: int) -> None:
        self._payload_bytes_max = payload_bytes_max
        self._numbers = itertools.count(first_number)
        self._prefixes = itertools.cycle(CHARACTERS)
        self._random = Random(first_number)
        writes = [_first_write(update) for update in served if update.is_unconditional_write]
        self._write = next(filter(None, writes), None)
        self._has_text_key = self._write is not None and isinstance(_key_of(self._write), str)
        #: Series of updates of the usual size, the best first.
        self.plain: list[Iterator[PlannedOp]] = [itertools.cycle(served)]
        if self._has_text_key:
            self.plain.insert(0, self._series())

    def contrasts(self) -> Iterator[Contrast]:
        """Yield the ways to make an update larger, the best first. The system may reject any of them."""
        if self._write is None:
            return
        # Values come first, since a notice without data may still name the key.
        if self._has_text_key and self._payload_bytes_max:
            size = min(VALUE_BYTES, self._payload_bytes_max)
            yield Contrast(self._series(), self._series(value_bytes=size), size)
        size = min(VALUE_BYTES, self._payload_bytes_max // VALUES_PER_KEY)
        if size >= EXTRA_BYTES_MIN:
            yield Contrast(
                itertools.repeat(self._write), self._series(value_bytes=size, new_keys=False), size
            )
        if self._has_text_key:
            for size in KEY_PADDING_BYTES:
                yield Contrast(self._series(), self._series(padding_bytes=size), size)

    def _series(
        self, *, value_bytes: int = 0, padding_bytes: int = 0, new_keys: bool = True
    ) -> Iterator[PlannedOp]:
        assert self._write is not None
        while True:
            update = self._write
            if new_keys:
                # A shard may be chosen by the first character or by the final number, so the padding is in between.
                padding = self._random_text(padding_bytes)
                update = _with_key(
                    update, f"{next(self._prefixes)}{_key_of(update)}{padding}{next(self._numbers)}"
                )
            if value_bytes:
                update = _with_value(update, self._random_text(value_bytes))
            yield update

    def _random_text(self, size: int) -> str:
        return "".join(self._random.choices(CHARACTERS, k=size))


def _first_write(update: PlannedOp) -> PlannedOp | None:
    """Return an update of one key. Of a transaction, keep only the first step `[f, key, value]` that writes.

    >>> _first_write(PlannedOp(0, 0, "txn", None, [["r", "k1", None], ["append", "k2", 5], ["append", "k3", 6]])).value
    [['append', 'k2', 5]]
    """
    if update.f != "txn":
        return update
    for step in update.value or ():
        match step:
            case ["w" | "append" | "send", _, _]:
                return replace(update, value=[step])
    return None


def _key_of(write: PlannedOp) -> Any:
    if write.f == "txn" and write.key is None:
        ((_, key, _),) = write.value
        return key
    return write.key


def _with_key(write: PlannedOp, key: str) -> PlannedOp:
    if write.f == "txn" and write.key is None:
        ((f, _, value),) = write.value
        return replace(write, value=[[f, key, value]])
    return replace(write, key=key)


def _with_value(write: PlannedOp, value: str) -> PlannedOp:
    if write.f == "txn":
        ((f, key, _),) = write.value
        return replace(write, value=[[f, key, value]])
    return replace(write, value=value)
