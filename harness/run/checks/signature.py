"""Failure signatures: the one definition of "the same failure".

    linearizable: stale read (raft)
    list-append: G-single (postgresql)
    invariants: Leader Completeness (raft)
    property: at most one leader (test_election)
    harness: crash: assertion failed: log is corrupt (MyDb)
    logs: Assertion `#' failed. [log.c: append_entry] (MyDb)

A signature names the check, the kind of anomaly and the system. Campaigns group seeds by it, the regression corpus
recognizes known failures by it, and shrinking preserves it. It is the same on every machine: it holds no path, address,
time or count. For an unknown run, the code of its reason takes the place of the anomaly.

A panic is named by its message, file and function, but not its line. A segmentation fault is named by its signal, and
on `virtual` its function. An abort with a backtrace of gdb, glog or glibc is named by the function below the signal
handler, and any other crash by the node's last log line.

A run with several anomalies has a signature for each. One with a stale read and a lost write is named after the latter.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.checkers.verdict.unknown import STARVED, TOO_LITTLE, UNCONFIRMED
from splitbrain.checkers.verdict.words import meaning
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.definition.drivers.invariants import INVARIANTS
from splitbrain.harness.errors import ConnectionLost, RefusedCall
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.facts import LogMatch
from splitbrain.harness.store.failure import (
    ANOMALY_CHARS,
    UNCLASSIFIED,
    Failure,
    is_same_failure,
    names_anomaly,
    with_source,
)

#: The directories of an absolute path, such as `/tmp/run/`, `~/run/` or `C:\run\`.
_FOLDERS = re.compile(r"(?<![\w/])(?:[A-Za-z]:\\|~?/)(?:[^\s/\\'\"]+[/\\])+")
#: A hexadecimal address, a hash or UUID, or a number with any dots (1.5, 10.0.0.1).
_NUMBERS = re.compile(r"\b0x[0-9a-f]+\b|\b(?=[0-9a-f-]*\d)[0-9a-f][0-9a-f-]{7,}\b|\d+(?:\.\d+)*")


class Signature(NamedTuple):
    """The identity of a failure; `str` gives the form that is printed and stored."""

    check: str
    anomaly: str
    system: str

    def __str__(self) -> str:
        return f"{self.check}: {self.anomaly[:ANOMALY_CHARS]} ({self.system})"

    def names(self, failure: Failure) -> bool:
        """Whether a failure has this check and anomaly."""
        return is_same_failure((failure.check, failure.anomaly), (self.check, self.anomaly))

    def covers(self, found: Signature) -> bool:
        """Whether an entry of `[accept]` with this signature excuses a bug's."""
        return (self.check, self.system) == (found.check, found.system) and names_anomaly(
            self.anomaly, found.anomaly
        )

    @classmethod
    def of(cls, failure: Failure, system: str = "") -> Signature:
        """Return the signature of a failure in a system."""
        return cls(short(failure.check), failure.anomaly, system)

    @classmethod
    def parse(cls, text: str) -> Signature:
        """Read the stored form.

        >>> Signature.parse("harness: crash: KeyError(#) in apply (kv)")
        Signature(check='harness', anomaly='crash: KeyError(#) in apply', system='kv')
        """
        check, _, rest = text.partition(": ")
        anomaly, _, system = rest.rpartition(" (")
        return cls(check, anomaly or rest, system.removesuffix(")"))


def signature(checks: Sequence[Check], system: str) -> str:
    """Return the signature of a run, or "" if it is valid."""
    failing = by_relevance(checks)
    return str(Signature(short(failing[0].name), anomaly_of(failing[0]), short(system))) if failing else ""


def signatures(checks: Sequence[Check], system: str) -> tuple[str, ...]:
    """Return the signatures of all bugs that a run shows, its own first."""
    found = (
        str(Signature(short(check.name), anomaly, short(system)))
        for check in by_relevance(checks)
        if check.shows_bug
        for anomaly in (anomaly_of(check), *check.details.get("other_anomalies", ()))
    )
    return tuple(dict.fromkeys(found))


def unknown_code(checks: Sequence[Check]) -> str:
    """Return the code of the reason why a run is unknown, or "" if it has another verdict."""
    return next((check.code for check in by_relevance(checks)), "")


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
    kind = check_kind(check)
    if kind.names_invariants and anomaly in INVARIANTS:
        return f'Raft invariant "{anomaly}" violated (the rule: {INVARIANTS[anomaly].rule})'
    if kind.rewording and re.search(kind.rewording[0], anomaly):
        anomaly = kind.rewording[1]
    if kind.watches_completion and anomaly.startswith("crash: "):
        output = anomaly.removeprefix("crash: ")
        return "a node crashed without any output" if output == "nothing" else f"a node crashed ({output})"
    outcome = kind.outcome or f"{check} check failed"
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
    """Return the checks that are not valid: invalid ones first, then a node's crash, then the other unknown ones.

    A crash, and next a lost connection or a refused call, rank higher because they often cause the other checks to be
    unknown. An unconfirmed failure comes next. A checker that only lacked input ranks last, because another check says
    why. A starved check explains those that tested too little, and no other: so it is first only if nothing else is
    wrong.
    """
    failing = [check for check in checks if check.valid != "valid"]
    is_starved = any(check.code == STARVED for check in failing)
    return sorted(
        failing,
        key=lambda check: (
            check.valid != "invalid",
            not check.shows_bug,
            check.code not in (ConnectionLost.code, RefusedCall.code),
            check.code not in UNCONFIRMED,
            is_starved and check.code in TOO_LITTLE,
            check.code == STARVED,
            _lacks_input(check),
        ),
    )


def _lacks_input(check: Check) -> bool:
    return check.code in ("no-success", "nothing-to-check") and not check_kind(check.name).explains_no_success


def anomaly_of(check: Check) -> str:
    """Name what a check that is not valid has found.

    >>> anomaly_of(Check("set", "invalid", (), {"anomaly": "lost"}))
    'lost'
    """
    if check.findings:
        return check.findings[0].anomaly()
    details = check.details
    if "anomaly" in details:
        return str(details["anomaly"])
    if check.code:
        return check.code
    evidence: Sequence[str] = details.get("evidence", ())
    if check.valid == "invalid" and details.get("model"):  # a violation of a model that has no specific name
        return UNCLASSIFIED
    # Fall back on the first text that the check has, or else on its verdict.
    return normalize(next(filter(None, (details.get("cause"), *evidence, *check.lines)), check.valid))


def anomaly_of_panic(match: LogMatch) -> str:
    """Name a panic by its message, its file and its function. Its line would change with every edit."""
    return with_source(normalize(match.message), match.source)


def normalize(text: str) -> str:
    """Reduce a message to its first line, without folders, numbers, addresses and identifiers.

    >>> normalize("cannot open /tmp/run-1/data/wal.log: <Log at 0x7f3a> took 1.5 s")
    'cannot open wal.log: <Log at #> took # s'
    """
    line = text.strip().partition("\n")[0][: 10 * ANOMALY_CHARS]
    return _NUMBERS.sub("#", _FOLDERS.sub("", line))[:ANOMALY_CHARS]
