"""The order that proves a history linearizable, as a plain value: for whoever wants to see or to check it.

Rules of this module
    1. Every order that it gives was verified against the model (`checkers.linear.witness.verify`), whoever found it.
    2. It decides nothing: where no order is found the verdict of `check_linearizable` stands.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from contextlib import suppress

from splitbrain.checkers.budget import Budget, now_s
from splitbrain.checkers.compiled.zones import FITS
from splitbrain.checkers.history import History, Op, Operation, collector_paused
from splitbrain.checkers.history.ties import has_ties, in_line_order
from splitbrain.checkers.linear import revisions
from splitbrain.checkers.linear.check import Check
from splitbrain.checkers.linear.columns import columns_of
from splitbrain.checkers.linear.problem import Exhausted, Meter, groups_of
from splitbrain.checkers.linear.process_order import OrderSearch, queue_hint
from splitbrain.checkers.linear.registers import solve
from splitbrain.checkers.linear.witness import WitnessError, verify
from splitbrain.checkers.models import Model, by_key, model_by_name
from splitbrain.checkers.models.validation import as_recorded, look_back, retrying, returning, validate_model


def linearizations(
    history: History | Iterable[Op], model: Model | str, *, budget: Budget | None = None
) -> dict[Hashable, tuple[Operation, ...]]:
    """For each object an order in which one correct object could have done its operations, one at a time.

    Args:
        history: a history, or its lines.
        model: see `check_linearizable`.
        budget: what the search for an order may use, over all objects.

    Returns:
        Verified orders by key, in the order of first calls; the key is None for a model that has only one object.
        Operations of unknown outcome that nobody noticed are left out. An object that is not linearizable, or of which
        no order was found within the budget, is missing.

    Raises:
        HistoryError: where the lines do not pair, or hold operations that the model does not know.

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
    return retrying(_linearizations, as_recorded(history, model), model, (budget or Budget()).started())


def _linearizations(history: History, model: Model, budget: Budget) -> dict[Hashable, tuple[Operation, ...]]:
    with collector_paused(), returning(model, budget.seconds):
        is_tied = has_ties(history)
        groups = groups_of(in_line_order(history) if is_tied else history, model)
        found = _by_intervals(history, groups, model, budget)
        left = (
            {key: ops for key, ops in groups_of(history, model).items() if key not in found}
            if is_tied
            else {}
        )
        hints = likely_orders(history, left, model, budget) if left else {}
        meter = Meter(budget.configurations, budget.bytes_max, now_s() + budget.seconds_left())
        for key, operations in left.items():
            with suppress(Exhausted):
                if order := OrderSearch({key: operations}, model, meter, real_time=True, hints=hints).run():
                    found[key] = tuple(operation for _, operation in order)
        look_back(model)
    return {key: found[key] for key in groups if key in found}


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
    found = _of_registers(groups, model) if by_key(model) else {}
    for key, operations in groups.items():
        told = revisions.decide(operations, model) if key not in found else None
        if told is not None and told.valid and _holds(told.order, operations, model):
            found[key] = told.order
    check = Check(history, model, budget, "search", explain=False)
    check.groups = groups
    check.search_all(key for key in groups if key not in found)
    return found | {key: tuple(order) for key, order in check.proofs.items()}


def _of_registers(
    groups: Mapping[Hashable, Sequence[Operation]], model: Model
) -> dict[Hashable, tuple[Operation, ...]]:
    """Of the keys that `checkers.compiled.zones` decides."""
    columns = columns_of(groups, model)
    if columns is None:
        return {}
    solution = solve(columns)
    every = [operation for operations in groups.values() for operation in operations]
    orders: dict[Hashable, list[Operation]] = {
        key: [] for key, status in zip(columns.keys, solution.status, strict=True) if status == FITS
    }
    for place in solution.order:
        key = columns.keys[columns.key[place]]
        if key in orders:
            orders[key].append(every[columns.origin[place]])
    whole = {key: _with_silent(order, groups[key]) for key, order in orders.items()}
    return {key: order for key, order in whole.items() if _holds(order, groups[key], model)}


def _with_silent(order: Sequence[Operation], operations: Sequence[Operation]) -> tuple[Operation, ...]:
    """The order with the reads put in that say nothing: each right after the last one that returned before its call."""
    there = {operation.invoke_index for operation in order}
    silent = [o for o in operations if o.ret is not None and o.invoke_index not in there]
    by_ret = sorted((o.ret, place + 1) for place, o in enumerate(order) if o.ret is not None)
    spots = [(place, 1, 0, operation) for place, operation in enumerate(order)]
    at = spot = 0
    for number, operation in enumerate(silent):
        while at < len(by_ret) and by_ret[at][0] < operation.call:
            spot = max(spot, by_ret[at][1])
            at += 1
        spots.append((spot, 0, number, operation))
    return tuple(operation for *_, operation in sorted(spots, key=lambda found: found[:3]))


def _holds(order: Sequence[Operation], operations: Sequence[Operation], model: Model) -> bool:
    try:
        verify(order, operations, model)
    except WitnessError:
        return False
    return True
