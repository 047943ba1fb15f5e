"""Checks registers with scans. A ``scan`` has a prefix as its key, and returns a map from keys to values.

Rules
    1. A scan is one read of each key with its prefix, present or not. These reads need not happen at the same moment,
       so keys stay independent, and every algorithm checks one key's *projection*: its operations, and these reads.
    2. Such a read has the indexes and the process of its scan, so a counterexample cites the recorded events.
    3. A key with the value null counts as absent: a client that lists keys, and then reads each, may meet a delete.
    4. A listed key that lacks the prefix, or that no operation has named, is never absent. It is read with a value
       that no client wrote.
    5. A key that is first named after a scan has ended was rightly absent, so that read is left out.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import SCAN, History, HistoryError, Op, check_answer, paired_places
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.ties import has_ties
from splitbrain.checkers.history.values import KEY_CHARS, show
from splitbrain.checkers.models import Model, Register
from splitbrain.checkers.verdict import Confirmation, Verdict

_OUTSIDE_PREFIX, _UNKNOWN_KEY = "listed, although it lacks the prefix", "listed, although it was never used"
_TIES_NOTE = (
    "operations of one client share a timestamp; for scans, their order was checked only within each key"
)


def has_scans(history: History, model: Model) -> bool:
    """Whether the history has scans, and the model has absent keys."""
    return isinstance(model, Register) and model.delete and SCAN in history.client_fs()


def projections(history: History) -> dict[Hashable, History]:
    """Return the history of each key.

    Raises:
        HistoryError: the events cannot be paired, or a scan is malformed.
    """
    lines = history.lines
    events: dict[Hashable, dict[int, Op]] = defaultdict(dict)  # by key and position
    scans = []
    for start, end in paired_places(history):
        if lines[start].f != SCAN:
            events[hashable(lines[start].key)] |= {at: lines[at] for at in (start, end) if at is not None}
        elif end is not None and lines[end].type == "ok":
            scans.append((start, end))
    first_use = {key: min(positions) for key, positions in events.items()}
    names = sorted(key for key in events if isinstance(key, str))
    if scans and len(names) < len(events):
        raise HistoryError(
            f"{history.where(lines[scans[0][0]].index)}: a scan needs keys that are strings; record every key as one"
        )
    for start, end in scans:
        prefix, listed = _parsed(history, lines[start], lines[end])
        results: dict[str, Any] = {
            key: None
            for key in _with_prefix(names, prefix)
            if first_use[key] < end or history.initial is not None
        }
        for key, value in listed.items():
            if not key.startswith(prefix):
                results[key] = _OUTSIDE_PREFIX
            else:
                results[key] = _UNKNOWN_KEY if value is None and key not in first_use else value
        for key, value in results.items():
            events[key] |= {start: _as_read(lines[start], key, None), end: _as_read(lines[end], key, value)}
    return {key: history.with_lines([ops[at] for at in sorted(ops)]) for key, ops in events.items()}


def _as_read(event: Op, key: str, value: Any) -> Op:
    return msgspec.structs.replace(event, f="read", key=key, value=value, revision=None)


def _parsed(history: History, invocation: Op, completion: Op) -> tuple[str, Mapping[str, Any]]:
    check_answer(history, invocation, completion)
    prefix, listed = "" if invocation.key is None else invocation.key, completion.value
    if isinstance(listed, Mapping) and all(isinstance(text, str) for text in (prefix, *listed)):
        return prefix, listed
    raise HistoryError(
        f"{history.where(completion.index, 'ok')}: the scan of {show(hashable(prefix), KEY_CHARS)} returned "
        f"{show(hashable(listed), KEY_CHARS)}; record a string as its key, and a map from keys to values as its result"
    )


def _with_prefix(sorted_names: Sequence[str], prefix: str) -> Iterator[str]:
    for position in range(bisect_left(sorted_names, prefix), len(sorted_names)):
        if not sorted_names[position].startswith(prefix):
            return
        yield sorted_names[position]


def check_by_key(
    history: History, check: Callable[..., Verdict], budget: Budget, *, explain: bool
) -> Verdict:
    """Check each projection with `check(history, budget=..., explain=...)`. They share the started budget."""
    verdicts: dict[Hashable, Verdict] = {}
    for key, projection in projections(history).items():
        verdicts[key] = check(projection, budget=budget, explain=explain)
        budget = replace(budget, configurations=max(1, budget.configurations - verdicts[key].configurations))
        explain &= verdicts[key].valid != "invalid"  # one counterexample is enough
    failing, unknown = (
        [key for key, verdict in verdicts.items() if verdict.valid == valid]
        for valid in ("invalid", "unknown")
    )
    may_span_keys = not failing and has_ties(history)
    if may_span_keys or not verdicts:
        without_scans = history.with_lines([op for op in history.lines if op.f != SCAN])
        whole = check(without_scans, budget=budget, explain=explain)
        if whole.valid != "valid":
            return whole
    disputed = [key for key in unknown if verdicts[key].has_disagreement]
    worst_key = (disputed or failing or unknown or list(verdicts))[0]
    worst = verdicts[worst_key]
    algorithms = {name for verdict in verdicts.values() for name in verdict.algorithm.split("+")} - {"none"}
    return replace(
        worst,
        algorithm="+".join(sorted(algorithms)) or worst.algorithm,
        operations=len(history.operations),
        keys=len(verdicts),
        configurations=sum(verdict.configurations for verdict in verdicts.values()),
        failing_keys=tuple(show(key, KEY_CHARS) for key in failing),
        unknown_keys=tuple(show(key, KEY_CHARS) for key in unknown),
        evidence=(*worst.evidence, *cited_scans(worst, history.lines)),
        notes=(*worst.notes, _TIES_NOTE) if may_span_keys else worst.notes,
        confirmation=_summed(worst.confirmation, [*verdicts.values()]),
    )


def _summed(first: Confirmation | None, verdicts: Sequence[Verdict]) -> Confirmation | None:
    parts = [verdict.confirmation for verdict in verdicts if verdict.confirmation]
    if not parts:
        return None
    return replace(
        first or parts[0],
        keys=sum(part.keys for part in parts),
        confirmed_keys=sum(part.confirmed_keys for part in parts),
        reason=next((part.reason for part in parts if part.reason), ""),
    )


def cited_scans(verdict: Verdict, events: Sequence[Op]) -> list[str]:
    """Return a line for each read in the counterexample that stands for a scan."""
    cited = {box.index for box in verdict.figure.boxes} if verdict.figure else set()
    return [
        f"the read at index {op.index} is part of a scan of the prefix {show(op.key or '', KEY_CHARS)}"
        for op in events
        if op.f == SCAN and op.index in cited
    ]
