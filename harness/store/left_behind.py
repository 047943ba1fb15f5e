"""Lists the data that runs leave on an external cluster (one that the user runs), with the way to remove it.

>>> Entry("p_", ("db:2379",), "the keys that start with p_", "etcdctl del --prefix p_").line()
'left behind: the keys that start with p_ on db:2379; to remove that: etcdctl del --prefix p_'

A run appends its entry before it sends a request, so a killed run has one too. Sweeps and nightly runs delete most run
directories, so they keep a list of their own. Their worker processes find it through a variable of the environment.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec

FILE = "left-behind.jsonl"
_LIST_VARIABLE = "SPLITBRAIN_LEFT_BEHIND"


class Entry(msgspec.Struct, frozen=True):
    """What one run has left behind.

    Attributes:
        prefix: the start of the names under which the run has stored its data.
        data: what it has written, in words.
        removal: the command or statement that removes it; "" if none is known.
    """

    prefix: str
    hosts: tuple[str, ...]
    data: str
    removal: str

    def line(self) -> str:
        return describe(f"{self.data} on {', '.join(self.hosts)}", self.removal)


def describe(data: str, removal: str) -> str:
    remedy = f"to remove that: {removal}" if removal else "delete that with your own client"
    return f"left behind: {data}; {remedy}"


def record(entry: Entry, run_dir: Path) -> None:
    """Add an entry to the list of its run, and to that of the current sweep or nightly run."""
    lists = [run_dir / FILE]
    shared_list = os.environ.get(_LIST_VARIABLE)  # set by `listed_in`
    if shared_list:
        lists.append(Path(shared_list))
    for path in lists:
        with path.open("ab") as file:
            file.write(msgspec.json.encode(entry) + b"\n")


@contextlib.contextmanager
def listed_in(path: Path) -> Iterator[Callable[[], list[Entry]]]:
    """Let all runs of the block append to this list. Yield a function that returns their entries."""
    earlier_count = len(_read(path))  # the list may have entries from before the block
    os.environ[_LIST_VARIABLE] = str(path.absolute())
    try:
        yield lambda: _read(path)[earlier_count:]
    finally:
        os.environ.pop(_LIST_VARIABLE, None)


def _read(path: Path) -> list[Entry]:
    """Return the intact entries of a list; none if it does not exist."""
    entries = []
    with contextlib.suppress(OSError):
        for line in path.read_bytes().splitlines():
            with contextlib.suppress(ValueError):  # a full disk may have cut it short
                entries.append(msgspec.json.decode(line, type=Entry))
    return entries
