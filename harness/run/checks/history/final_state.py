"""Adds "during the load" or "in the final state" to the name of an anomaly, so that the two count as different bugs.

A run has two *phases*. During the *load*, clients send requests while faults are injected. Then all faults are healed,
and the *final reads* show the final state of the data.

A user can accept a known anomaly by its name, so that it fails no run. But some names are *ambiguous*: a checker uses
them in both phases. A user who accepts stale reads during the load would then also accept lost data. Here a counter
has a stale read, and also loses an increment. Its checker calls both `out-of-bounds`, and this module adds the phase:

    during the load    add 1 ok;  read -> 0;  add 1 ok     out-of-bounds during the load
    after the load     read -> 1                           out-of-bounds in the final state

To find the second, the history is checked again without the wrong reads of the load. A user who accepts the plain
name, `out-of-bounds`, accepts both (`harness.store.failure.names_anomaly`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

import msgspec

from splitbrain.checkers import Op, Verdict
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.verdict.words import DURING_LOAD, IN_FINAL_STATE
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan.operations import is_read
from splitbrain.harness.run.checks.history.further import further_verdicts
from splitbrain.harness.run.checks.history.linearizable import judge_run
from splitbrain.harness.store import migrations
from splitbrain.harness.store.failure import UNCLASSIFIED

#: The checkers of transactions report dependency cycles, such as "T1 must come before T2, and T2 before T1". These are
#: the names of the cycles that can arise when a read misses a committed write, whether that write is late or lost.
#: The suffix says which order the cycle also relies on: that of one client's transactions, or that of real time.
_CYCLES_OF_MISSED_WRITES = tuple(
    f"{cycle}-{order}"
    for cycle in ("OTV", "fractured-read", "lost-update", "G-single", "G-nonadjacent", "G2-item")
    for order in ("process", "realtime")
)
#: For each checker, the anomalies whose names are ambiguous. The other checkers have separate names, such as
#: `stale` and `lost` in `set-full`, or judge only one of the two phases.
AMBIGUOUS = {
    "bank": ("wrong-total", "negative-value", "null-balance"),
    "causal": ("write-co-init-read", "write-co-read"),
    "causal-reverse": ("missing-cause",),
    "counter": ("out-of-bounds",),
    "list-append": _CYCLES_OF_MISSED_WRITES,
    "long-fork": ("long-fork",),
    "multi-register": (UNCLASSIFIED,),
    "rw-register": _CYCLES_OF_MISSED_WRITES,
    "session": ("read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads"),
}


class LoadEnd(NamedTuple):
    """Where the final reads of a history begin.

    Attributes:
        first_index: that of the first final read; the length of the history if there is none.
        time_ns: reads that begin later are final.
        time_limit_ns: that of the run, if the other two are guesses; else None.
    """

    first_index: int
    time_ns: int
    time_limit_ns: int | None = None


def load_end_of(ops: Sequence[Op], config: Config, final_index: int | None) -> LoadEnd:
    """Return the end of a run's load, given its `RunRecord.final_index`. Only without that is it guessed."""
    if final_index is not None:
        return LoadEnd(final_index, ops[final_index - 1].time_ns if final_index else -1)
    limit_ns = int(config.time_limit_s * 1e9)
    time_ns = migrations.guess_load_end_ns(ops, limit_ns, config.recovery_s)
    return LoadEnd(migrations.guess_final_index(ops, time_ns), time_ns, limit_ns)


def verdicts_by_anomaly(
    ops: Sequence[Op], call: CheckerCall, verdict: Verdict, final_index: int, fields: Sequence[str] = ()
) -> Iterator[Verdict]:
    """Yield a verdict for each anomaly of a history, with the phase in each name that is ambiguous.

    Args:
        ops: the history.
        call: the checker and its options.
        verdict: what that checker said; it is invalid. Its `at` has, for each violation, the index of the response
            that reveals it. Its `proof` has the indexes of all operations that together prove the first violation.
        final_index: where the final reads begin.
        fields: the user's values of `--field`, which say what errors and results mean.
    """
    phases = _Phases(ops, call, verdict, final_index, fields)
    for found in _with_further(ops, call, verdict, fields):
        name = _ambiguous_name(call, found)
        if not name:
            yield found
            continue
        of_load = phases.verdict_on_load(name, found)
        if of_load is not None:  # an invalid verdict is false
            yield _renamed(of_load, name + DURING_LOAD, range(final_index))
    if call.name in AMBIGUOUS:
        for name, found in phases.in_final_state.items():
            yield _renamed(found, name + IN_FINAL_STATE, range(final_index, len(ops)))


@dataclass
class _Phases:
    """Checks each phase of a history by itself. That is slow, so it is done only when needed, and only once.

    The attributes are the arguments of `verdicts_by_anomaly`.
    """

    ops: Sequence[Op]
    call: CheckerCall
    verdict: Verdict
    final_index: int
    fields: Sequence[str]

    def verdict_on_load(self, name: str, found: Verdict) -> Verdict | None:
        """Given an anomaly of the whole history, return a verdict that shows it in the load; None if none does."""
        # `at` would include later violations too, so it only stands in for a proof that the checker has not given.
        if not self._has_final_read(found.proof or found.at):
            return found
        if name in self.in_load:  # the load has another proof of it
            return self.in_load[name]
        if name in self.in_final_state:
            return None
        # The proof cites a final read, but that read is not wrong. For example, a final read of the list [1, 2] is the
        # only witness that 1 was appended before 2, and the cycle that follows lies among the load's transactions.
        return found

    @cached_property
    def in_load(self) -> dict[str, Verdict]:
        """The ambiguous anomalies of the load alone, by name."""
        return _ambiguous_verdicts(self.ops[: self.final_index], self.call, self.fields)

    @cached_property
    def in_final_state(self) -> dict[str, Verdict]:
        """The ambiguous anomalies that final reads still show once the load's wrong reads are left out, by name."""
        load, final_reads = self.ops[: self.final_index], self.ops[self.final_index :]
        if not final_reads:
            return {}
        corrected_load = _without_wrong_reads(load, set(self.verdict.at))
        verdicts = _ambiguous_verdicts([*corrected_load, *final_reads], self.call, self.fields)
        # Any violation at a final read counts here, not only the first, which is the one that the proof is about.
        return {
            name: found for name, found in verdicts.items() if self._has_final_read([*found.proof, *found.at])
        }

    def _has_final_read(self, indexes: Iterable[int]) -> bool:
        return any(index >= self.final_index for index in indexes)


def _with_further(
    ops: Sequence[Op], call: CheckerCall, verdict: Verdict, fields: Sequence[str]
) -> Iterator[Verdict]:
    """Yield a verdict, and then one for each other anomaly of its history."""
    yield verdict
    yield from further_verdicts(ops, call, verdict, fields)


def _ambiguous_name(call: CheckerCall, verdict: Verdict) -> str:
    """Return the first anomaly of a verdict if it is in `AMBIGUOUS`, and else ""."""
    name = next(iter(verdict.named_anomalies), UNCLASSIFIED)  # UNCLASSIFIED if the checker gave no name
    if verdict.valid == "invalid" and name in AMBIGUOUS.get(call.name, ()):
        return name
    return ""


def _ambiguous_verdicts(ops: Sequence[Op], call: CheckerCall, fields: Sequence[str]) -> dict[str, Verdict]:
    """Check a history, and return a verdict for each ambiguous anomaly in it."""
    verdict, _ = judge_run(ops, call, fields=fields)
    by_name: dict[str, Verdict] = {}
    for found in _with_further(ops, call, verdict, fields):
        if name := _ambiguous_name(call, found):
            by_name.setdefault(name, found)
    return by_name


def _without_wrong_reads(load: Sequence[Op], wrong: Collection[int]) -> Iterator[Op]:
    """Yield the events of the load, with the reads that ended at the indexes `wrong` turned into failures.

    The correct reads stay, since a final read may contradict only them. But a cycle of transactions does not say which
    of its reads was wrong, so all reads of transactions are removed: a transaction that also writes keeps only its
    writes, and one that only reads is turned into a failure. A checker ignores a read that failed.
    """
    for op in load:
        is_transaction = op.f == "txn"  # its value is a list of steps, such as ["r", key, value] for a read
        if is_transaction and not is_read(op):
            writes = [step for step in op.value or () if step[0] != "r"]
            yield msgspec.structs.replace(op, value=writes)
        elif op.type == "ok" and (is_transaction or (is_read(op) and op.index in wrong)):
            yield msgspec.structs.replace(op, type="fail")
        else:
            yield op


def _renamed(verdict: Verdict, name: str, phase: range) -> Verdict:
    """Return a verdict with only this anomaly, and only those indexes in `at` that lie in its phase."""
    at = tuple(index for index in verdict.at if index in phase)
    # `anomaly_names` sets what `named_anomalies` returns, and `anomalies` has the count of each.
    return replace(verdict, anomaly_names=(name,), anomalies={name: max(1, len(at))}, at=at)
