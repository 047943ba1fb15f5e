"""Damages the files of a node by flipping bits or truncating.

1. The `Damage` contains all random choices. Its positions refer to the existing files, concatenated in name order.
   A truncation hits the most recently modified file.
2. Only regular files below one directory are changed, and none is created or removed.
3. Trailing zeros are treated as preallocated space and ignored, since damage there would have no effect.

On another machine, run `python -m splitbrain.nemesis.linux.damage DIRECTORY DAMAGE`, where the damage is JSON.

>>> import tempfile
>>> directory = Path(tempfile.mkdtemp())
>>> _ = (directory / "a.log").write_bytes(b"abc"), (directory / "b.log").write_bytes(b"def")
>>> inflict(directory, Damage("bit-flip", 1, (0.5,)))
'bit 0 of byte 0 of b.log'
>>> inflict(directory, Damage("truncate", 2, path="a*"))
'a.log cut from 3 to 1 bytes'
>>> _ = (directory / "b.log").write_bytes(b"eef" + bytes(100))
>>> inflict(directory, Damage("truncate", 1, path="b*"))
'b.log cut from 3 to 2 bytes'
>>> (directory / "a.log").read_bytes(), (directory / "b.log").read_bytes()
(b'a', b'ee')
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

import msgspec

from splitbrain.nemesis.target import Damage


class NothingToDamageError(RuntimeError):
    """No matching file exists, or all are empty."""


def written_bytes(file: Path) -> int:
    """Return the length of a file without its trailing zeros."""
    return len(file.read_bytes().rstrip(b"\0"))


def inflict(directory: Path, damage: Damage) -> str:
    """Damage files below a directory, and return a description of the damage.

    Raises:
        NothingToDamageError: no matching file has any data.
        OSError: a file could not be changed.
    """
    pattern = damage.path or "*"
    matching = [file for file in sorted(directory.rglob(pattern)) if file.is_file() and not file.is_symlink()]
    sizes = {file: written_bytes(file) for file in matching}
    files = [file for file in matching if sizes[file]]
    if not files:
        raise NothingToDamageError(f"no non-empty file {pattern} below {directory.name}")
    if damage.kind == "truncate":
        newest = max(files, key=lambda file: (file.stat().st_mtime_ns, file))
        new_size = max(0, sizes[newest] - damage.amount)
        os.truncate(newest, new_size)
        return f"{newest.relative_to(directory)} cut from {sizes[newest]} to {new_size} bytes"
    total_bits = 8 * sum(sizes[file] for file in files)
    return ", ".join(
        _flip(files, sizes, int(place * total_bits), directory) for place in damage.places[: damage.amount]
    )


def _flip(files: list[Path], sizes: dict[Path, int], bit: int, directory: Path) -> str:
    """Flip the bit at this position of the concatenated files, and describe it."""
    # Find the file that holds the bit, and make `bit` relative to that file.
    for file in files:
        if bit < 8 * sizes[file]:
            break
        bit -= 8 * sizes[file]
    with file.open("r+b") as opened:
        opened.seek(bit // 8)
        byte = opened.read(1)[0]
        opened.seek(bit // 8)
        opened.write(bytes((byte ^ (1 << (bit % 8)),)))
    return f"bit {bit % 8} of byte {bit // 8} of {file.relative_to(directory)}"


def argv(directory: Path, damage: Damage) -> list[str]:
    """Return the command line that inflicts the damage on another machine."""
    return [
        "python3",
        "-m",
        "splitbrain.nemesis.linux.damage",
        str(directory),
        msgspec.json.encode(damage).decode(),
    ]


def main(arguments: list[str]) -> int:
    """Inflict the damage given on the command line, and print its description."""
    directory, damage = arguments
    try:
        description = inflict(Path(directory), msgspec.json.decode(damage, type=Damage))
    except (NothingToDamageError, OSError) as error:
        sys.stderr.write(f"{error}\n")
        return 1
    sys.stdout.write(f"{description}\n")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
