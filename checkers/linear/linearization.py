"""Returns the linearization of each object as a plain value, for callers that want to display or check it.

Every order is verified against the model (`checkers.linear.witness.verify`), whichever algorithm found it. A missing
order is not a verdict: only `check_linearizable` gives those.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from contextlib import suppress

from splitbrain.checkers.budget import Budget, now_s
from splitbrain.checkers.compiled.zones import FITS
from splitbrain.checkers.history import History, Op, Operation, collector_paused
from splitbrain.checkers.history.ties import has_ties, in_line_order
from splitbrain.checkers.linear import revisions, scans
from splitbrain.checkers.linear.check import Check
from splitbrain.checkers.linear.columns import columns_of
from splitbrain.checkers.linear.problem import Exhausted, Meter, groups_of
from splitbrain.checkers.linear.process_order import OrderSearch, queue_hint
from splitbrain.checkers.linear.registers import solve
from splitbrain.checkers.linear.store_scans import StoreScans
from splitbrain.checkers.linear.witness import WitnessError, verify
from splitbrain.checkers.models import Model, by_key, model_by_name
from splitbrain.checkers.models.revisions import KeyModel, RevisionKv
from splitbrain.checkers.models.validation import (
    as_recorded,
    check_purity,
    interrupting_hung_calls,
    retrying,
    validate_model,
)


def linearizations(
    history: History | Iterable[Op], model: Model | str, *, budget: Budget | None = None
) -> dict[Hashable, tuple[Operation, ...]]:
    """Return, for each object, a sequential order of its operations that the model allows.

    Args:
        history: a history, or its events.
        model: see `check_linearizable`.
        budget: the limits of the search, for all objects together.

    Returns:
        Verified orders by key, in the order of first calls; the key is None if the model has only one object,
        or if scans are atomic.
        Indeterminate operations whose effect was never observed are omitted. An object is missing if it is not
        linearizable, or if no order was found within the budget.

    Raises:
        HistoryError: the events cannot be paired, or the model does not know one of the operations.

    >>> lines = [
    ...     Op(0, 10, 0, "invoke", "write", value=1), Op(1, 20, 1, "invoke", "read"),
    ...     Op(2, 30, 0, "ok", "write", value=1), Op(3, 40, 1, "ok", "read"),
    ... ]
    >>> for operation in linearizations(lines, "etcd-register")[None]:
    ...     print(operation.f, operation.argument, operation.result)
    read None None
    write 1 1
    """
    if not isinstance(history, History):
        history = History.of(history)
    model = model_by_name(model, history.initial) if isinstance(model, str) else validate_model(model)
    if scans.has_scans(history, model):
        return _with_scans(history, model, (budget or Budget()).started())
    # `retrying` starts over if a user's model turns out to read a field of `Operation` that the search had ignored.
    return retrying(_linearizations, as_recorded(history, model), model, (budget or Budget()).started())


def _with_scans(history: History, model: Model, budget: Budget) -> dict[Hashable, tuple[Operation, ...]]:
    """Return one order of all keys if they depend on each other; otherwise one for each, with scans as reads."""
    is_atomic = bool(scans.declared_atomicity(history, model))
    if isinstance(model, RevisionKv):
        store = StoreScans(history, model, is_atomic=is_atomic)
        found = _linearizations(store.history, store.model, budget)
        return {key: tuple(map(store.as_recorded, order)) for key, order in found.items()}
    if isinstance(model, KeyModel) and is_atomic:
        from splitbrain.checkers.linear import atomic_scans  # noqa: PLC0415 - few histories need it

        order = atomic_scans.linearization(history, model, budget)
        return {} if order is None else {None: tuple(order)}
    reads = scans.ScanReads(history)
    orders = (_linearizations(reads.projection(key), model, budget) for key in reads.keys)
    return {key: order for part in orders for key, order in part.items()}


def _linearizations(history: History, model: Model, budget: Budget) -> dict[Hashable, tuple[Operation, ...]]:
    with collector_paused(), interrupting_hung_calls(model, budget.seconds):
        # A tie is a client's operation that begins at the timestamp at which its previous one ended. With ties, first
        # assume that events happened in their recorded order. Keys that then have no linearization get the slower
        # `OrderSearch`, which keeps real time and each process's order, but lets other equal times be concurrent.
        history_has_ties = has_ties(history)
        groups = groups_of(in_line_order(history) if history_has_ties else history, model)
        orders = _by_intervals(history, groups, model, budget)
        unordered_groups = (
            {key: ops for key, ops in groups_of(history, model).items() if key not in orders}
            if history_has_ties
            else {}
        )
        hints = likely_orders(history, unordered_groups, model, budget) if unordered_groups else {}
        meter = Meter(budget.configurations, budget.bytes_max, now_s() + budget.seconds_left())
        for key, operations in unordered_groups.items():
            with suppress(Exhausted):
                if order := OrderSearch({key: operations}, model, meter, real_time=True, hints=hints).run():
                    orders[key] = tuple(operation for _, operation in order)
        check_purity(model)
    return {key: orders[key] for key in groups if key in orders}


def likely_orders(
    history: History, groups: dict[Hashable, list[Operation]], model: Model, budget: Budget
) -> dict[Hashable, tuple[Operation, ...]]:
    """Return orders that may ignore ties (`checkers.history.ties`), as hints for `OrderSearch`."""
    if model.name == "fifo-queue":  # too many states for a search without a hint
        return {key: queue_hint(operations) for key, operations in groups.items()}
    return _by_intervals(history, groups, model, budget)


def _by_intervals(
    history: History, groups: dict[Hashable, list[Operation]], model: Model, budget: Budget
) -> dict[Hashable, tuple[Operation, ...]]:
    """Return linearizations that respect only the real-time order of intervals: by zones, revisions, then search."""
    orders = _register_orders(groups, model) if by_key(model) else {}
    check = Check(history, model, budget, "search", explain=False)
    check.groups = groups
    for key, operations in groups.items():
        result = revisions.decide(operations, model) if key not in orders else None
        if (result is not None and result.valid and _is_linearization(result.order, operations, model)) or (
            (result := check.by_revision_model(key)) is not None and result.valid
        ):
            orders[key] = result.order
    # The general search takes the remaining keys, and leaves the orders that it finds in `check.proofs`.
    check.search_all([key for key in groups if key not in orders])
    return orders | {key: tuple(order) for key, order in check.proofs.items()}


def _register_orders(
    groups: Mapping[Hashable, Sequence[Operation]], model: Model
) -> dict[Hashable, tuple[Operation, ...]]:
    """Return the linearizations of registers in which each value is written once (`checkers.linear.registers`)."""
    columns = columns_of(groups, model)
    if columns is None:
        return {}
    solution = solve(columns)
    all_operations = [operation for operations in groups.values() for operation in operations]
    orders: dict[Hashable, list[Operation]] = {
        key: [] for key, status in zip(columns.keys, solution.status, strict=True) if status == FITS
    }
    for row in solution.order:
        key = columns.keys[columns.key[row]]
        if key in orders:
            orders[key].append(all_operations[columns.origin[row]])
    complete_orders = {key: _with_omitted_reads(order, groups[key]) for key, order in orders.items()}
    return {
        key: order for key, order in complete_orders.items() if _is_linearization(order, groups[key], model)
    }


def _with_omitted_reads(order: Sequence[Operation], operations: Sequence[Operation]) -> tuple[Operation, ...]:
    """Insert the reads that the order omits because they constrain nothing.

    Each goes right after the last operation that returned before its call.
    """
    included = {operation.invoke_index for operation in order}
    omitted_reads = [op for op in operations if op.ret is not None and op.invoke_index not in included]
    # For each operation of the order, by time of return: that return, and the position just after the operation.
    by_ret = sorted((op.ret, position + 1) for position, op in enumerate(order) if op.ret is not None)
    # An entry is (position in `order`, 0 to go before the operation at that position or 1 for that operation itself,
    # tie-breaker, operation).
    entries = [(position, 1, 0, operation) for position, operation in enumerate(order)]
    returned_count = insert_at = 0
    for number, operation in enumerate(omitted_reads):
        while returned_count < len(by_ret) and by_ret[returned_count][0] < operation.call:
            insert_at = max(insert_at, by_ret[returned_count][1])
            returned_count += 1
        entries.append((insert_at, 0, number, operation))
    return tuple(operation for *_, operation in sorted(entries, key=lambda entry: entry[:3]))


def _is_linearization(order: Sequence[Operation], operations: Sequence[Operation], model: Model) -> bool:
    try:
        verify(order, operations, model)
    except WitnessError:
        return False
    return True
