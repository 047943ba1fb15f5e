"""Finds the function at an address of an ELF file, in its symbols or in the table that even stripped Go programs keep.

A server's binary may have hundreds of megabytes, so only the entries that are needed are read.
"""

from __future__ import annotations

import bisect
import mmap
import re
import struct
from pathlib import Path
from typing import NamedTuple

NAME_CHARS_MAX = 200
_FUNCTION = 2  # STT_FUNC
_GO_1_2, _GO_1_16 = 0xFFFFFFFB, 0xFFFFFFFA  # magic numbers of Go's table; later versions share a third layout


class Section(NamedTuple):
    """A section header; `link` is the index of the section with its names."""

    name: int
    address: int
    offset: int
    size: int
    link: int


class Binary:
    """A 64-bit ELF file. A damaged one raises `ValueError`, `LookupError` or `struct.error`."""

    def __init__(self, path: Path) -> None:
        with path.open("rb") as file:
            self.data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
        start, size, count, names = self.read("Q10x3H", 40)
        self._headers = [Section(*self.read("I12x3QI", start + size * index)) for index in range(count)]
        self.sections = {
            self.text(self._headers[names].offset + section.name): section for section in self._headers
        }

    def close(self) -> None:
        """Unmap the file."""
        self.data.close()

    def read(self, layout: str, offset: int) -> tuple[int, ...]:
        """Unpack numbers at an offset."""
        return struct.unpack_from(f"<{layout}", self.data, offset)

    def text(self, offset: int) -> str:
        """Return the string at an offset."""
        return self.data[offset : offset + NAME_CHARS_MAX].partition(b"\0")[0].decode(errors="replace")

    def address_of(self, offset: int) -> int:
        """Return the address at which the code at an offset was linked."""
        return offset - self.sections[".text"].offset + self.sections[".text"].address

    def function_at(self, address: int) -> str:
        """Return the name of the function that contains an address, or ""."""
        go_table = self.sections.get(".gopclntab") or self.sections.get(".data.rel.ro.gopclntab")
        if go_table is not None:
            return self._go_function_at(go_table.offset, address)
        table = self.sections.get(".symtab") or self.sections[".dynsym"]
        for name, kind, start, size in struct.iter_unpack(
            "<IB3xQQ", self.data[table.offset : table.offset + table.size]
        ):
            if start <= address < start + size and kind & 0xF == _FUNCTION:
                return demangled(self.text(self._headers[table.link].offset + name))
        return ""

    def _go_function_at(self, table: int, address: int) -> str:
        version, count, *fields = self.read("I4x8Q", table)
        if version == _GO_1_2:
            word, base, names, entries, records = "Q", 0, 0, 16, 0
        elif version == _GO_1_16:
            word, base, names, entries, records = "Q", 0, fields[1], fields[5], fields[5]
        else:
            word, base, names, entries, records = (
                "I",
                fields[1] or self.sections[".text"].address,
                fields[2],
                fields[6],
                fields[6],
            )
        size = struct.calcsize(word)

        def entry(index: int) -> tuple[int, ...]:
            return self.read(f"2{word}", table + entries + 2 * size * index)

        index = bisect.bisect_right(range(count + 1), address - base, key=lambda index: entry(index)[0]) - 1
        if not 0 <= index < count:
            return ""
        return self.text(table + names + self.read("i", table + records + entry(index)[1] + size)[0])


def demangled(symbol: str) -> str:
    """Return the qualified name in a symbol of C++ or Rust, without its parameters.

    >>> [demangled(name) for name in ("_ZN4raft3Log4saveEi", "_ZN2db5flush17h0123456789abcdefE", "save.part.0")]
    ['raft::Log::save', 'db::flush', 'save']
    """
    if (prefix := re.match(r"_Z(NK?|L?)", symbol)) is None:
        return symbol.partition(".")[0]
    rest, parts = symbol[prefix.end() :], list[str]()
    while (length := re.match(r"\d+", rest)) and (not parts or prefix[1].startswith("N")):
        end = length.end() + int(length[0])
        parts.append(rest[length.end() : end])
        rest = rest[end:]
    return "::".join(part for part in parts if not re.fullmatch("h[0-9a-f]{16}", part)) or symbol
