"""Collect a checker's findings by name, with counts and examples, and turn them into a verdict."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any

from splitbrain.checkers.history import Op, is_transaction
from splitbrain.checkers.history.calls import Call, hashable, unknown_form
from splitbrain.checkers.history.values import show
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.words import counted

EVIDENCE_LINES = 20
EXAMPLES_MAX = 3
_SHOWN = 8  # the number of elements that a message lists
_CHARS = 40  # the length to which each is truncated

#: What the counts of a valid history mean, by their names in Jepsen. Each follows "1 element was" or "2 elements were".
HARMLESS = {
    "recovered": (
        'added without an acknowledgement and later read, which is allowed (Jepsen calls this "recovered")'
    ),
    "stable": "added and never lost (stable)",
    "never-read": "added too late for any read to check (never-read)",
    "failed": "not added, because the add operation failed",
    "unseen": "sent, but not polled before the history ended (unseen)",
    "redelivered": "dequeued more than once (redelivered)",
}


@dataclass(slots=True)
class Findings:
    """The anomalies and harmless observations of one check.

    Attributes:
        counts: the number of findings of each name, including harmless ones.
        wrong: for each anomaly, the event index and message of each example.
        at: the indexes of the events that reveal anomalies.
        units: the plural noun for what each count measures, where it is not "cases".
        proofs: for each anomaly, its first example, and the event indexes of the operations that prove it.
    """

    counts: dict[str, int] = field(default_factory=dict)
    wrong: dict[str, list[tuple[int, str]]] = field(default_factory=dict)
    at: list[int] = field(default_factory=list)
    units: dict[str, str] = field(default_factory=dict)
    proofs: dict[str, tuple[tuple[int, str], tuple[int, ...]]] = field(default_factory=dict)

    def count(self, name: str, number: int) -> None:
        """Add to a count, without reporting an anomaly."""
        if number:
            self.counts[name] = self.counts.get(name, 0) + number

    def add(
        self, name: str, at: int, sentence: str, *, wrong: bool = True, proof: Iterable[Call | Op] = ()
    ) -> None:
        """Count a finding that the event at index `at` reveals; with `wrong`, it is an anomaly.

        `proof` has the other operations that the event contradicts. It is iterated only for a first example.
        """
        self.count(name, 1)
        if wrong:
            self.at.append(at)
            self.wrong.setdefault(name, []).append((at, sentence))
            if name not in self.proofs or (at, sentence) < self.proofs[name][0]:
                others = (one.invoke.index if isinstance(one, Call) else one.index for one in proof)
                self.proofs[name] = (at, sentence), (*others, at)

    def several(
        self,
        name: str,
        elements: Sequence[Hashable],
        key: Hashable,
        at: int,
        what: str,
        *,
        updates: Iterable[Call] = (),
        proof: Iterable[Call] = (),
    ) -> None:
        """Report elements of one key that share an anomaly; `what` completes "the values were ...".

        Those of the `updates` that wrote the first element are part of the proof.
        """
        if elements:
            self.count(name, len(elements) - 1)
            self.units[name] = "values"
            in_key = f" in key {some([key])}" if key is not None else ""
            subject = f"value {some(elements)}{in_key} was"
            if len(elements) > 1:
                subject = f"{len(elements)} values{in_key} ({some(elements)}) were"
            self.add(name, at, f"{subject} {what}", proof=chain(proof, updates_of(elements[0], updates)))

    def verdict(
        self, checker: str, operations: int, keys: int, cause: str, notes: Iterable[str] = ()
    ) -> Verdict:
        """Return ``invalid`` if there are anomalies, else ``unknown`` if there is a `cause`, else ``valid``."""
        lines = [
            f"{name} ({self._total(name)}): {message}"
            for name, examples in self.wrong.items()
            for _, message in sorted(examples)[:EXAMPLES_MAX]
        ]
        harmless = {name: count for name, count in self.counts.items() if name not in self.wrong}
        counts = "; ".join(_describe_harmless(name, count) for name, count in harmless.items())
        (_, summary), proof = next(iter(self.proofs.values()), ((0, ""), ()))
        return Verdict(
            valid="invalid" if lines else "unknown" if cause else "valid",
            checker=checker,
            operations=operations,
            keys=keys,
            cause=cause or None if not lines else None,
            evidence=tuple(lines[:EVIDENCE_LINES]),
            at=tuple(sorted(set(self.at))),
            anomalies={name: self.counts[name] for name in sorted(self.wrong)},
            proof=proof,
            reason=summary,
            notes=(*([counts] if counts else []), *notes),
        )

    def _total(self, name: str) -> str:
        """Format the count of an anomaly, with its unit if the count covers more than one example."""
        if len(self.wrong[name]) == 1:
            return str(self.counts[name])
        return f"{self.counts[name]} {self.units.get(name, 'cases')} in total"


def updates_of(element: Hashable, calls: Iterable[Call]) -> Iterator[Call]:
    """Yield the operations that have this element as their argument."""
    return (call for call in calls if call.argument is not None and hashable(call.argument) == element)


def elements_read(call: Call) -> list[Any]:
    """Return the elements that a read saw; null stands for none.

    Raises:
        UnknownFormError: the result is not a list or a set.
    """
    if not isinstance(call.result, list | tuple | set | frozenset | None):
        raise unknown_form(call, "a list")
    return list(call.result or ())


def _describe_harmless(name: str, count: int) -> str:
    if name not in HARMLESS:
        return f"{counted(count, 'case')} of {name} (permitted here)"
    verb = "was" if count == 1 else "were"
    return f"{counted(count, 'message' if name == 'unseen' else 'element')} {verb} {HARMLESS[name]}"


def some(elements: Sequence[Hashable]) -> str:
    """Format the first few elements for a message.

    >>> some([3, "x", 7])
    '3, x, 7'
    """
    shown = [
        _truncate(element) if isinstance(element, str) else show(element, _CHARS)
        for element in elements[:_SHOWN]
    ]
    more = f" and {len(elements) - _SHOWN} more" if len(elements) > _SHOWN else ""
    return ", ".join(shown) + more


def _truncate(text: str) -> str:
    return text if len(text) <= _CHARS else text[: _CHARS - 3] + "..."


def report_unwritten(reads: Iterable[Call], updates: Iterable[Call], findings: Findings) -> None:
    """Report elements that were read from a key but never written to it. Keys without updates are skipped."""
    written: dict[Hashable, set[Hashable]] = {}
    for call in updates:
        written.setdefault(hashable(call.key), set()).add(hashable(call.argument))
    for call in reads:
        known = written.get(hashable(call.key))
        if (
            known
            and call.status == "ok"
            and isinstance(call.result, list | tuple)
            and not is_transaction(call.result)
        ):
            unwritten = [element for element in map(hashable, call.result) if element not in known]
            what = f"returned by the read {call.span} of process {call.process}, but never written"
            findings.several("unexpected", unwritten, hashable(call.key), call.complete.index, what)
