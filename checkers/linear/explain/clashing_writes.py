"""The few operations of a register with values written once in which `checkers.compiled.zones` found a clash.

Rules of this module
    1. A part of a history in which every value that somebody saw has its writer is linearizable if the
       whole is: take a linearization of the whole and leave the rest out. So a part that is impossible
       proves that the whole is.
    2. Where a chain of cas is longer than `CHAIN_MAX` there is no such part here.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.compiled.zones import VIOLATION
from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.columns import columns_of
from splitbrain.checkers.linear.registers import solve
from splitbrain.checkers.models import Model


def clashing(operations: Sequence[Operation], model: Model) -> list[Operation]:
    """The operations on the values of the blocks that clash; none where no small part is impossible.

    Args:
        operations: those of one key, in the order of calls.
        model: a register.
    """
    columns = columns_of({None: operations}, model)
    if columns is None:
        return []
    solution = solve(columns)
    if solution.status[0] != VIOLATION:
        return []
    return [operations[columns.origin[place]] for place in columns.operations_on(solution.clash[1:3])]
