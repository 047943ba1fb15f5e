"""Translates the operations of a history into the form that the search for atomic scans takes, and back for a report.

An `Access` has the values that keys must have, the values that they must not have, and what the operation writes:

    operation                 equal               unequal     update
    write a = 1                                               ("a", 1)
    cas a from 1 to 2         {"a": 1}                        ("a", 2)
    the same cas, failed                          {"a": 1}
    scan -> {a: 1, b: 2}      {"a": 1, "b": 2}

A *cas* is a compare-and-set. The value None means that a key is absent.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from msgspec import structs

from splitbrain.checkers.history import DELETE_RANGE, SCAN, History, Operation
from splitbrain.checkers.history.scans import PRESENT
from splitbrain.checkers.history.values import KEY_CHARS, Map, show
from splitbrain.checkers.linear.atomic_scan_search import Access
from splitbrain.checkers.linear.explain.text import call_text, with_revision_text
from splitbrain.checkers.linear.scans import ScanReads
from splitbrain.checkers.models import uses_revisions
from splitbrain.checkers.models.key_space import KeySpace
from splitbrain.checkers.models.revisions import KeyModel, RevisionRegister, code_function

_VALUE_CHARS = 60
#: An empty `equal` or `unequal` of an `Access`.
NO_TESTS: dict[str, Hashable] = {}


def accesses_of(reads: ScanReads, model: KeyModel) -> list[Access]:
    """Return an `Access` for each operation that tests or updates a key, in the order of their calls.

    `reads` has the history, and the values that each scan read. The `result` of a scan becomes a `Scan`, which has its
    bounds too. A history that deletes a range of keys raises an error; `with_range_deletes` checks those.
    """
    reads.expect_no_range_deletes()
    return translated(reads, model)


def all_reads(history: History) -> ScanReads:
    """Return what each scan has read of each key that it covers.

    By default, `ScanReads` leaves out a read that only repeats that a key is absent. It keeps those too for a key that
    is *complete*, and here every key is.
    """
    return ScanReads(history, is_complete=lambda _key: True)


def translated(reads: ScanReads, model: KeyModel) -> list[Access]:
    """Translate each operation that constrains the model into an `Access`. Deletes of ranges are left out."""
    accesses = []
    code_of = code_function(model)  # gives the normal form of an operation, such as ("write", 3)
    for operation in reads.history.operations:
        key: Any = operation.key
        if operation.f in (SCAN, DELETE_RANGE):
            if operation.invoke_index not in reads.scans:  # only a successful scan has read anything
                continue
            # `scan` has its bounds, and `seen` the value that it read for each key.
            scan, seen = reads.scans[operation.invoke_index]
            # A key that is listed without its value (`PRESENT`) is only known not to be absent (None).
            # So {"a": 1, "b": PRESENT} gives equal = {"a": 1} and unequal = {"b": None}.
            unequal: dict[str, Hashable] = {name: None for name, value in seen.items() if value is PRESENT}
            if unequal:
                equal = {name: value for name, value in seen.items() if name not in unequal}
            else:
                equal, unequal = seen, NO_TESTS
            accesses.append(Access(structs.replace(operation, result=scan), equal, unequal))
            continue
        # An operation that matches no case, such as a read without a result, shows nothing and is left out.
        match code_of(operation):
            # A delete that reports the revision 0 has found its key absent, and changed nothing.
            case _ if operation.f == "delete" and operation.revision == 0 and uses_revisions(model):
                accesses.append(Access(operation, {key: None}, NO_TESTS))
            case ("read", value) if operation.status == "ok":
                accesses.append(Access(operation, {key: value}, NO_TESTS))
            case ("write", value):
                accesses.append(Access(operation, NO_TESTS, NO_TESTS, (key, value)))
            case ("cas", old, new):
                accesses.append(Access(operation, {key: old}, NO_TESTS, (key, new)))
            case ("differs", old) if model.uses_mismatch:  # a failed cas, if the model takes it as evidence
                accesses.append(Access(operation, NO_TESTS, {key: old}))
    return accesses


def key_space(accesses: Sequence[Access], model: KeyModel) -> tuple[list[Operation], KeySpace]:
    """Return the operations, each with a description, and the model that has their keys as one object."""
    keys = sorted({key for access in accesses for key in access.keys})
    return [described(access, model) for access in accesses], KeySpace(model, tuple(keys))


def described(access: Access, model: KeyModel) -> Operation:
    """Return the operation with its text for a report. A scan shows only the keys that the access tests."""
    operation = access.operation
    if operation.f != SCAN:
        if isinstance(model, RevisionRegister):
            operation = with_revision_text(operation, operation.key)
        text = f"{show(operation.key, KEY_CHARS)}: {call_text(operation)}"
        return structs.replace(operation, description=text)
    values = dict(access.equal)
    for key in access.unequal:
        values[key] = "present"
    seen = Map(sorted(values.items()))  # the form of a map that `show` formats
    text = f"scan of {operation.result.text} -> {show(seen, _VALUE_CHARS)}"
    return structs.replace(operation, description=text)
