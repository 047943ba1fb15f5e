"""Numbers in sentences, and what joins sentences."""

from __future__ import annotations

#: Between a broken invariant and what the nodes did before, which differs from run to run.
BEFORE = "; before it: "
_ABBREVIATIONS = {
    "OTV": "OTV means observed transaction vanishes",
    "write-co-read": "write-co-read means a read of a value that was causally overwritten",
    "write-co-init-read": "write-co-init-read means a read of the initial value after a causally earlier write",
    "cyclic-co": "cyclic-co means a cycle in the causal order",
    "cyclic-cf": "cyclic-cf means that readers disagree on the order of writes",
    "not-in-queue": "not-in-queue means that a dequeue returned an element that the queue did not hold",
    "#": "# stands for any number",
}


def counted(count: int, noun: str, plural: str | None = None) -> str:
    """So many of something.

    >>> counted(1, "operation"), counted(0, "operation"), counted(2, "history", "histories")
    ('1 operation', '0 operations', '2 histories')
    """
    return f"{count} {noun if count == 1 else plural or f'{noun}s'}"


def legend(text: str) -> str:
    """Explain the abbreviations in a text that Jepsen's users do not know, as a suffix for it.

    >>> legend("OTV-realtime"), legend("G1c")
    (' [OTV means observed transaction vanishes]', '')
    """
    meanings = [meaning for abbreviation, meaning in _ABBREVIATIONS.items() if abbreviation in text]
    return f" [{'; '.join(meanings)}]" if meanings else ""
