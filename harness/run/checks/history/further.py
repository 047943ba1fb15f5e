"""Finds what else is wrong with a history that a checker has rejected.

A user can *accept* a known anomaly, so that it no longer fails a run. Any other anomaly of that run must still show.

Most checkers list all their anomalies at once, in `Verdict.further`. The checkers of transactions name only the
simplest cycles. So the first anomaly that they name is added to their option `allow`, and the history is checked again:

    check 1   allows nothing                                  names G1a first, a read of an aborted write
    check 2   allows G1a                                      names G-single, a cycle of dependencies
    check 3   allows G-single too, and its general forms      is valid, so there is no third bug

The checkers of models continue past an anomaly by dropping what it explains: a stale read explains the like reads of
its key, a wrong read of an object all its reads, and a wrong update all that follows on that object.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from splitbrain.checkers import Op, Verdict
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.transactions.isolation import ANOMALIES, CYCLES, MODELS
from splitbrain.harness.run.checks.history.linearizable import judge_run


def further_verdicts(
    ops: Sequence[Op], call: CheckerCall, verdict: Verdict, fields: Sequence[str] = ()
) -> Iterator[Verdict]:
    """Yield an invalid verdict for each further anomaly, and an unknown one if something could not be examined.

    `verdict` is what the checker `call` said of the history `ops`. `fields` are the user's values of `--field`, which
    say what errors and results mean.
    """
    if verdict.valid != "invalid":
        return
    yield from verdict.further
    if verdict.unknown_keys:
        cause = f"the search reached its limit on the key {verdict.unknown_keys[0]}"
        yield Verdict(valid="unknown", code="over-budget", cause=cause)

    is_about_transactions = bool(verdict.violated)  # only their checkers list the violated isolation levels
    if not is_about_transactions or "causal" in verdict.model:  # a causal model has no option `allow`
        return
    allowed = {name for name in call.options.get("allow", "").split("+") if name}
    while verdict.valid == "invalid" and verdict.named_anomalies:
        name = verdict.named_anomalies[0]
        if name not in ANOMALIES or name in allowed:
            return  # no isolation level forbids it, or it is allowed already: another check would find the same
        allowed |= _explained_by(name)
        relaxed = CheckerCall(call.name, call.options | {"allow": "+".join(sorted(allowed))})
        verdict, _ = judge_run(ops, relaxed, fields=fields)  # runs the checker again
        if verdict.valid != "valid":
            yield verdict


def _explained_by(name: str) -> set[str]:
    """Return the anomalies that count as the same bug as this one, including itself.

    For a cycle, these are its general forms: each cycle that is forbidden only by isolation levels which forbid this
    one too. They include the variants "-process" and "-realtime", which also use the order of a client or of time.

    >>> sorted(_explained_by("G-single"))  # doctest: +NORMALIZE_WHITESPACE
    ['G-nonadjacent', 'G-nonadjacent-process', 'G-nonadjacent-realtime',
     'G-single', 'G-single-process', 'G-single-realtime',
     'G2-item', 'G2-item-process', 'G2-item-realtime']
    >>> _explained_by("G1a")  # no cycle
    {'G1a'}
    """
    # CYCLES is ("G0", "G1c", "OTV", "fractured-read", "lost-update", "G-single", "G-nonadjacent", "G2-item"), from the
    # most special to the most general. ANOMALIES has these, their two variants, and the anomalies that are no cycles.
    if not name.startswith(CYCLES):
        return {name}
    all_cycles = {anomaly for anomaly in ANOMALIES if anomaly.startswith(CYCLES)}

    # MODELS maps each isolation level to the anomalies that it forbids. What a level forbids although it permits this
    # cycle is another bug.
    other_bugs: set[str] = set()
    for forbidden in MODELS.values():
        if name not in forbidden:
            other_bugs.update(forbidden)
    return all_cycles - other_bugs
