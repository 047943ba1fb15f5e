"""Failure signatures: the one definition of "the same failure".

    linearizable: stale read (raft)
    list-append: G-single (postgresql)
    invariants: Leader Completeness (raft)
    property: at most one leader (test_election)
    harness: crash: assertion failed: log is corrupt (MyDb)

A signature names the check, the kind of anomaly and the system. Campaigns group seeds by it, the regression corpus
recognizes known failures by it, and shrinking preserves it. It is the same on every machine: it holds no path, address,
time or count.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.checkers.words import BEFORE, meaning
from splitbrain.harness.config.own_code import short
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.invariants import RULES

ANOMALY_CHARS = 160
#: Beside the names of failed checks: a node ended by itself.
CRASH = "a node died"
#: Of a linearizability violation that could not be classified within the bound of the search.
UNCLASSIFIED = "not linearizable"

_OUTCOMES = {"linearizable": UNCLASSIFIED, "invariants": "violated invariant"}
_FOLDERS = re.compile(r"(?<![\w/])(?:[A-Za-z]:\\|~?/)(?:[^\s/\\'\"]+[/\\])+")
_DETAIL = re.compile(r" \(.*\)(?=['\"]\)$)")  # ends an exception's message, and varies with the data
_NUMBERS = re.compile(r"\b0x[0-9a-f]+\b|\b(?=[0-9a-f-]*\d)[0-9a-f][0-9a-f-]{7,}\b|\d+(?:\.\d+)*")


class Signature(NamedTuple):
    """The identity of a failure; `str` gives the form that is printed and stored."""

    check: str
    anomaly: str
    system: str

    def __str__(self) -> str:
        return f"{self.check}: {self.anomaly[:ANOMALY_CHARS]} ({self.system})"


def signature(checks: Sequence[Check], system: str) -> str:
    """Return the signature of a run, or "" if it is valid."""
    failing = by_relevance(checks)
    return str(Signature(short(failing[0].name), anomaly_of(failing[0]), short(system))) if failing else ""


def describe(text: str) -> str:
    """Rewrite a signature as a phrase for users.

    >>> describe("linearizable: stale read (raft)"), describe("watch: gap (raft)")
    ('not linearizable (stale read)', 'watch check failed (gap: a watch missed changes)')
    >>> describe("invariants: Election Safety (raft)")
    'Raft invariant "Election Safety" violated (the rule: a term has at most one leader)'
    >>> describe("harness: crash: KeyError(#) in apply (kv)")
    'a node crashed (KeyError(N) in apply)'
    """
    parts = re.fullmatch(r"([^:]+): (.*) \([^()]*\)", text, re.DOTALL)
    if parts is None:
        return text
    check, anomaly = parts[1], parts[2].replace("#", "N")
    if check == "invariants" and anomaly in RULES:
        return f'Raft invariant "{anomaly}" violated (the rule: {RULES[anomaly]})'
    if check == "liveness" and anomaly.startswith("no progress"):
        anomaly = "a healthy majority made no progress"
    if check == "harness" and anomaly.startswith("crash: "):
        return f"a node crashed ({anomaly.removeprefix('crash: ')})"
    outcome = _OUTCOMES.get(check, f"{check} check failed")
    if definition := meaning(check, anomaly, with_suffix=False):
        return f"{outcome} ({anomaly}: {definition})"
    return outcome if anomaly == outcome else f"{outcome} ({anomaly})"


def describe_and_quote(text: str) -> str:
    """Describe a failure, and quote its signature for users who search for it or accept it.

    >>> for part in describe_and_quote("watch: gap (raft)").split("; "):
    ...     print(part)
    watch check failed (gap: a watch missed changes)
    signature: "watch: gap (raft)" (failures are grouped by check, anomaly and system)
    """
    numbers = "# is any number; " if "#" in text else ""
    return (
        f'{describe(text)}; signature: "{text}" ({numbers}failures are grouped by check, anomaly and system)'
    )


def by_relevance(checks: Sequence[Check]) -> list[Check]:
    """Return the checks that are not valid: the invalid ones, then a crash, which causes other unknowns, then those."""
    failing = [check for check in checks if check.valid != "valid"]
    return sorted(
        failing, key=lambda check: 0 if check.valid == "invalid" else 1 if "anomaly" in check.details else 2
    )


def anomaly_of(check: Check) -> str:
    """Name what a check that is not valid has found.

    >>> anomaly_of(Check("invariants", "invalid", ("Log Matching: n1 and n2 differ at 7",)))
    'Log Matching'
    >>> anomaly_of(Check("set", "invalid", (), {"anomalies": {"lost": 2}, "evidence": ["lost (2): 4, 9"]}))
    'lost'
    """
    details = check.details
    if "anomaly" in details:
        return str(details["anomaly"])
    evidence: Sequence[str] = details.get("evidence", ())
    for (
        line
    ) in evidence:  # `anomalies` also counts those that are allowed; the evidence shows only the others
        for name in details.get("anomalies", ()):
            if line.startswith((f"{name}: ", f"{name} (")):
                return str(name)
    if check.valid == "invalid" and details.get("model"):
        return UNCLASSIFIED
    reason = next(
        filter(None, (check.signature_text, details.get("cause"), *evidence, *check.lines)), check.valid
    )
    reason = reason.partition(BEFORE)[0]
    if check.name == "invariants":
        name, colon, _ = reason.partition(":")
        return name if colon else normalize(reason.partition(",")[0])
    return normalize(reason)


def crash_anomaly(message: str) -> str:
    """Name the crash of a node by its exception, or else by the last line of its log.

    >>> crash_anomaly("n2 died of KeyError(7) at 1.500 s in apply, line 80 of kv.py")
    'crash: KeyError(#) in apply'
    >>> crash_anomaly("n2 died of BadSnapshot('cannot decode (expected a list)') at 1.5 s in restore, line 9 of kv.py")
    "crash: BadSnapshot('cannot decode') in restore"
    >>> crash_anomaly("n1 ended with exit code 3, last output: 12:00:01 started / panic: /srv/db/wal is corrupt")
    'crash: panic: wal is corrupt'
    """
    if exception := re.search(r" died of (.*) at [\d.]+ s (in \S+),", message):
        return f"crash: {normalize(_DETAIL.sub('', exception[1]))} {exception[2]}"
    last_line = re.split(r" / |\n|its last words: |last output: ", message.strip())[-1]
    return f"crash: {normalize(last_line)}"


def normalize(text: str) -> str:
    """Reduce a message to its first line, without folders, numbers, addresses and identifiers.

    >>> normalize("cannot open /tmp/run-1/data/wal.log: <Log at 0x7f3a> took 1.5 s")
    'cannot open wal.log: <Log at #> took # s'
    """
    line = text.strip().partition("\n")[0][: 10 * ANOMALY_CHARS]
    return _NUMBERS.sub("#", _FOLDERS.sub("", line))[:ANOMALY_CHARS]
