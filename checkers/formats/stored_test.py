"""The test recorded in the folder of a Jepsen or Maelstrom run: the workload, its options and its results.

The test map is taken from ``test.edn`` or from the start of ``jepsen.log``, where Jepsen prints it. Only the entries
below are read from it: it may also hold passwords.
"""

from __future__ import annotations

import re
import zlib
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers.formats.edn import EdnError, read_first
from splitbrain.checkers.formats.stores import place_of

_HISTORIES = ("history.edn", "history.txt", "jepsen.log", "history.json")
_TEST_BYTES, _RESULTS_BYTES = 1 << 18, 1 << 21
_VALIDITIES = {"true": "valid", "false": "invalid", ":unknown": "unknown"}


class StoredTest(msgspec.Struct, frozen=True):
    """A test as its folder describes it.

    Attributes:
        name: the name of its workload, or else of the test, or else of the parent folder.
        settings: the text of its test map; empty if that was not stored.
        results: the text of ``results.edn``; empty if the run has none.
    """

    name: str
    settings: str = ""
    results: str = ""

    def setting(self, name: str) -> Any:
        """Return an entry of the test map, or None."""
        # Search the text for the keyword, and parse only the value that follows it.
        match = re.search(rf"[\s{{]:{re.escape(name)}\s", self.settings)
        try:
            return match and read_first(self.settings[match.end() :])[0]
        except EdnError:
            return None

    def reports(self, *words: str) -> bool:
        """Whether the results contain one of these words, which identify the checker that wrote them."""
        return any(word in self.results for word in words)

    def recorded(self) -> tuple[str | None, list[str]]:
        """Return Jepsen's verdict, and the names of its checks that did not pass.

        The verdict is that of the workload if there is one, else that of the whole run, else None.
        """
        try:
            results = read_first(self.results)[0]
        except EdnError:
            results = None
        if not isinstance(results, dict):
            return None, []
        failed = [
            str(name).removeprefix(":")
            for name, part in results.items()
            if isinstance(part, dict) and part.get(":valid?", True) is not True
        ]
        workload = results.get(":workload")
        verdict = (workload if isinstance(workload, dict) else results).get(":valid?")
        return _VALIDITIES.get(str(verdict).lower()), failed


def stored_test(source: str) -> StoredTest | None:
    """Return the test whose history is this file; None if the file is not in the folder of such a run."""
    if Path(source).name not in _HISTORIES:
        return None
    folder: Any = place_of(Path(source)).parent
    results = _head(folder / "results.edn", _RESULTS_BYTES)
    log = _head(folder / "jepsen.log", _TEST_BYTES).partition("Running test:")[2]
    # In the log, the test map ends at the next line that begins with a date.
    settings = _head(folder / "test.edn", _TEST_BYTES) or re.split(r"\n\d{4}-\d\d-\d\d ", log, maxsplit=1)[0]
    if not (results or settings or (folder / "test.jepsen").exists() or (folder / "test.fressian").exists()):
        return None
    unnamed = StoredTest("", settings, results)
    names = (unnamed.setting("workload"), unnamed.setting("name"), Path(source).resolve().parent.parent.name)
    return StoredTest(
        next(name for name in names if isinstance(name, str)).removeprefix(":"), settings, results
    )


def _head(file: Any, size: int) -> str:
    """Return the first `size` bytes of a file as text; "" if it is missing or unreadable."""
    try:
        if not file.is_file():
            return ""
        with file.open("rb") as stream:
            return str(stream.read(size).decode("utf-8", "replace"))
    except (OSError, EOFError, zlib.error):
        return ""
