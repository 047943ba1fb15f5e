"""Copies values with probes in place of their booleans, for rule 3 of `checkers.models.native_booleans`.

A *probe* acts like a boolean, but notes if it is compared with an equal *bit*, that is, with the number 0 or 1.
A *form* is a pair of the values that stand for false and for true, such as two probes.

``converted(value, kind, next_form)`` copies a value. For each boolean of the type `kind` in it, it takes the
replacement from the form that `next_form()` returns.
So ``converted((TRUE, 5), Bool, lambda: NATIVE)`` is ``(True, 5)``.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.history.values import Bool
from splitbrain.checkers.models.boolean_positions import LEAVES
from splitbrain.checkers.models.booleans import converted
from splitbrain.checkers.models.effects import State

#: The form of Python's own booleans.
NATIVE = (False, True)
#: If a value has up to this many booleans, each gets a run of its own as a probe, while the others stay native: a step
#: may reach one only after a test of another. With more booleans, all are probed in a single run.
_PROBED_ALONE_MAX = 4


def probed_copies(value: Any, probes: tuple[int, int]) -> tuple[tuple[Any, ...], bool]:
    """Return the copies of a value with probes, and whether it has a bit.

    For example, ``(TRUE, FALSE, 1)`` has a bit, and the copies ``(probe, False, 1)`` and ``(True, probe, 1)``.
    """
    boolean_count = 0
    has_bit = False
    pending = [value]
    for part in pending:  # grows while it is iterated
        if type(part) is Bool:
            boolean_count += 1
        elif isinstance(part, tuple):
            pending += part
        elif part in (0, 1):
            has_bit = True
    if not boolean_count:
        return (), has_bit

    # A pattern describes one copy: it has a form for each boolean of the value, in order. For the example, the
    # patterns are [probes, native] and [native, probes].
    patterns: list[list[tuple[int, int]]] = []
    if boolean_count <= _PROBED_ALONE_MAX:
        for probed in range(boolean_count):
            pattern: list[tuple[int, int]] = [NATIVE] * boolean_count
            pattern[probed] = probes
            patterns.append(pattern)
    else:
        patterns.append([probes] * boolean_count)
    copies = []
    for pattern in patterns:
        next_form = iter(pattern).__next__
        copies.append(converted(value, Bool, next_form))
    return tuple(copies), has_bit


def probed_state(state: State, probes: tuple[int, int]) -> State:
    """Return a copy of a state with a probe for each of its booleans, which are native ones."""
    if type(state) is tuple and LEAVES.issuperset(map(type, state)):  # a shortcut for a flat tuple
        return tuple([probes[part] if type(part) is bool else part for part in state])
    probed: State = converted(state, bool, lambda: probes)
    return probed
