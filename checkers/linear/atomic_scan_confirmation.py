"""Asks the *graph checker* whether scans are atomic. It is a slower search that shares no code with `AtomicScanSearch`.

Suppose that `AtomicScanSearch` has *refuted* three operations: it found no legal order for them. If the graph checker
finds none either, the verdict is confirmed. If it finds one, the checkers disagree and the verdict becomes unknown.
If it reaches its limit, the verdict stands, and says that it is not confirmed.

It searches all keys of the counterexample as one object. Under ``revision-register`` the first search may miss an
order, so there the graph checker must prove any violation.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from msgspec import structs

from splitbrain.checkers.history import READS
from splitbrain.checkers.linear.atomic_scan_search import Access
from splitbrain.checkers.linear.atomic_scan_shrinking import Refutation
from splitbrain.checkers.linear.problem import Exhausted, Meter
from splitbrain.checkers.models.key_space import KeySpace
from splitbrain.checkers.models.revisions import KeyModel, RevisionRegister
from splitbrain.checkers.verdict import Confirmation, ConfirmationScope, Verdict

#: The limits of the graph checker for a confirmation.
_GRAPH_STEPS, _GRAPH_BYTES = 200_000, 1 << 28
_GRAPH_STEPS_PER_OPERATION = 20  # for a whole valid history


def with_confirmation(
    verdict: Verdict, accesses: Sequence[Access], model: KeyModel, scope: ConfirmationScope
) -> Verdict:
    """Let the graph checker decide the counterexample, or the whole of a valid history.

    Return the verdict with a `Confirmation`, the record of that second opinion. If they disagree, it becomes unknown.
    """
    is_pass = verdict.valid == "valid"
    keys = len(verdict.failing_keys) or verdict.keys  # how many are decided again
    steps_max = _GRAPH_STEPS_PER_OPERATION * len(accesses) if is_pass else _GRAPH_STEPS
    is_valid = _by_graph(accesses, model, steps_max, _GRAPH_BYTES)
    if is_valid is None and is_pass:
        # It is out of steps. Keep the verdict's earlier confirmation of each key alone.
        note = "the second checker confirmed keys one by one; for all keys together, it reached its limit"
        return replace(verdict, notes=(*verdict.notes, note))
    if is_valid is None:
        confirmation = Confirmation(
            keys, confirmed_keys=0, scope=scope, reason="its search reached its limit"
        )
        return replace(verdict, confirmation=confirmation)
    if is_valid == is_pass:  # the checkers agree
        is_counterexample = None if is_pass else True  # a pass has no counterexample
        confirmation = Confirmation(keys, confirmed_keys=keys, scope=scope, counterexample=is_counterexample)
        return replace(verdict, confirmation=confirmation)
    return replace(
        verdict,
        valid="unknown",
        code="checkers-disagree",
        cause="internal error: the checkers disagree on whether the scans are atomic; this is a bug of splitbrain, "
        "please report it with the history",
        failing_keys=(),
        confirmation=Confirmation(keys, confirmed_keys=0, scope=scope, is_disagreement=True),
    )


def refuted_by_graph(accesses: Sequence[Access], model: KeyModel, meter: Meter) -> Refutation | None:
    """Return all the operations if the graph checker refutes them; None if it finds a linearization.

    Raises:
        Exhausted: it reached the meter's limit.
    """
    is_valid = _by_graph(accesses, model, meter.left, meter.bytes_max)
    if is_valid is None:
        raise Exhausted("configurations")
    return None if is_valid else Refutation(accesses)


def shrink_and_confirm(refutation: Refutation, model: RevisionRegister) -> bool:
    """Shrink the operations in place, and return whether the graph checker refutes what is left."""
    refutation.accesses = [_without_revision_of_absence(access) for access in refutation.accesses]
    counterexample = refutation.shrunk(model)
    refutation.accesses = counterexample
    return _by_graph(counterexample, model, _GRAPH_STEPS, _GRAPH_BYTES) is False


def _without_revision_of_absence(access: Access) -> Access:
    """Remove the revision from a read of an absent key: it may be that of a delete which an excerpt lacks."""
    operation = access.operation
    if operation.f in READS and operation.result is None:
        return structs.replace(access, operation=structs.replace(operation, revision=None))
    return access


def _by_graph(accesses: Sequence[Access], model: KeyModel, steps_max: int, bytes_max: int) -> bool | None:
    """Return whether the graph checker finds a linearization; None if it reaches one of these limits."""
    from splitbrain.checkers.linear import graph  # noqa: PLC0415 - imports networkx

    space = KeySpace(model, tuple(sorted({key for access in accesses for key in access.keys})))
    window = graph.Window.whole([access.operation for access in accesses], space)
    return graph.search(window, space, steps_max=steps_max, bytes_max=bytes_max).is_linearizable
