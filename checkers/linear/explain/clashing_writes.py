"""Extracts a small non-linearizable part from the long history of a register in which each value is written once.

`checkers.compiled.zones` decides such a history without a search. It groups the operations into *blocks*: a value's
write, the reads of that value, and any chain of cas operations that continues from it. A violation is a *clash*: one
block that is impossible in itself, or two blocks that can be placed in neither order.

The operations of the clashing blocks are a valid counterexample. They include the writer of every value that they
observed, so any linearization of the whole history would remain one after deleting all other operations. If they have
no linearization, the whole history therefore has none.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.compiled.zones import VIOLATION
from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.columns import columns_of
from splitbrain.checkers.linear.registers import solve
from splitbrain.checkers.models import Model


def clashing(operations: Sequence[Operation], model: Model) -> list[Operation]:
    """Return the operations of the clashing blocks; an empty list if there is no clash, or no small set that shows it.

    Args:
        operations: those of one key, in the order of calls.
        model: a register.
    """
    columns = columns_of({None: operations}, model)
    if columns is None:
        return []
    solution = solve(columns)
    if solution.status[0] != VIOLATION:  # the columns hold only one key
        return []
    clashing_values = solution.clash[1:3]  # entry 0 is the kind of clash
    return [operations[columns.origin[place]] for place in columns.operations_on(clashing_values)]
