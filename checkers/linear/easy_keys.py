"""Decides the easy keys of registers, counters and strings, directly on their columns.

A key is *easy* if the depth-first search of `checkers.compiled.quick_search` decides it within a small step limit.
The *columns* are the operations as parallel arrays of integers (`ObjectColumns`), and a `Meter` is the search budget.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import NamedTuple

from splitbrain.checkers.compiled import pairing
from splitbrain.checkers.compiled.arrays import full
from splitbrain.checkers.compiled.quick_search import (
    CLOCK_MASK,
    CONFIGURATION_BYTES,
    LINEARIZABLE,
    UNDECIDED,
    QuickSearch,
)
from splitbrain.checkers.compiled.texts import StringStates, replay_strings
from splitbrain.checkers.compiled.zones import FITS, UNPLACED
from splitbrain.checkers.linear.columns import ObjectColumns
from splitbrain.checkers.linear.problem import Meter
from splitbrain.checkers.linear.registers import expect_no_misfit, verify_order

#: The step limit: a base, plus steps for each operation. Counters, with too many states for a table, get a larger base.
EASY, EASY_COUNTER, EASY_PER_OPERATION = 2_000, 300_000, 8
#: A key with more operations is searched in segments of this length.
SEGMENT = 8_192


class Results(NamedTuple):
    """The results of the search, by key.

    Attributes:
        decided: whether each easy key is linearizable; the other keys are missing.
        stuck: for each key whose search found no linearization, the position of the last return that it reached.
    """

    decided: dict[Hashable, bool]
    stuck: dict[Hashable, int]


def decide(columns: ObjectColumns, keys: Sequence[Hashable], meter: Meter) -> Results:
    """Search each key, up to the step limit.

    Raises:
        OrderError: a linearization from the search fails verification.
    """
    # The search needs integers. `columns.a` has each operation's first operand, the value that it read or wrote; for
    # strings, `StringStates` re-encodes those if it can.
    operands, strings = columns.a, None
    if columns.kind == pairing.STRINGS and columns.pairs is not None:
        strings = StringStates(columns.pairs.table.texts)
        strings.learn(columns.f, columns.a)
        if not strings.is_usable:
            return Results({}, {})
        operands = strings.operands(columns.f, columns.a)
    search = QuickSearch(columns, operands, SEGMENT, strings, meter.is_late)
    base_limit = EASY_COUNTER if columns.kind == pairing.COUNTERS else EASY
    # For each key, `FITS` once it is found linearizable. `verify_order` checks only those keys; `UNPLACED` merely
    # stands for any other status.
    status = full(len(columns.keys), UNPLACED)
    decided: dict[Hashable, bool] = {}
    stuck: dict[Hashable, int] = {}
    next_clock_read = 0  # reading the clock is slow, so it is done only once in `CLOCK_MASK` steps
    for key in keys:
        if meter.used >= next_clock_read:
            if meter.is_late():
                break
            next_clock_read = meter.used + CLOCK_MASK
        if meter.left <= 0:
            break
        key_number, rows = columns.numbers[key], columns.operations_of(key)
        initial = columns.initial_value[key_number]
        step_limit = min(
            base_limit + EASY_PER_OPERATION * len(rows),
            meter.left,
            meter.bytes_max // CONFIGURATION_BYTES,
        )
        answer = search.decide(rows, initial if strings is None else strings.state_of(initial), step_limit)
        meter.count(search.configurations)
        if answer != LINEARIZABLE:
            stuck[key] = search.reached
        if answer != UNDECIDED:
            decided[key] = answer == LINEARIZABLE
            status[key_number] = FITS if decided[key] else UNPLACED
    order = search.order.column()  # the linearizations of all keys that passed, as rows of the columns
    if strings is None or columns.pairs is None:
        verify_order(columns, order, status)
    else:  # check real-time order as if all operations were writes, then check the results on the actual strings
        verify_order(columns, order, status, full(len(columns.f), pairing.WRITE))
        texts = columns.pairs.table.texts
        expect_no_misfit(
            replay_strings(texts, order, columns.f, columns.a, columns.key, columns.initial_value[0])
        )
    return Results(decided, stuck)
