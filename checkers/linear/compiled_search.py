"""Runs the general search on the compiled kernel `checkers.compiled.level_search`: from a `Problem` to an `Outcome`.

The terms are those of `checkers.linear.search`. The search passes the operations' returns in order, and the j-th return
is *level* j. A *configuration* is a node of the search, and a *kind* is a class of operations that the model cannot
tell apart. A *pure* operation never changes the state. An *optional* one may count as linearized or not, whichever
helps. A `Meter` is the budget of a search.

Strategy
    1. A register needs no transition table, however many values it has. Any other model is explored once into a table
       of states by kinds, up to the caller's number of cells. With more states, the search calls
       the model for each transition that it meets.
    2. Depth-first and breadth-first search take turns with growing budgets, and each resumes where it stopped.
    3. When depth-first search is stuck, the *window* of the last few levels is searched breadth-first from all possible
       states. If the window is not linearizable, neither is the history.

Why a window suffices
    The operations before the window leave one of the model's states, with some pending operations linearized. The
    window's search starts from the most permissive such configurations: one for each state, in which every pure pending
    operation is linearized, all other pending ones are optional, and no indeterminate one is used up. Whatever a real
    configuration can do, one of these can do too. So if none of them passes a later level, no real configuration does.

    Most violations lie within a few completions, so a window is cheap even if the whole history has many
    configurations at each level. The result is used only if the window fails at exactly the level where depth-first
    search is stuck. All earlier levels are then known to be passable, so that level is where the violation lies.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Hashable, Sequence
from itertools import accumulate

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.compiled import level_search, pairing
from splitbrain.checkers.compiled.arrays import Column, full, indexes_of
from splitbrain.checkers.compiled.configurations import BY_TABLE, COUNT_MAX, SearchTask
from splitbrain.checkers.compiled.level_search import LevelSearch
from splitbrain.checkers.compiled.quick_search import LINEARIZABLE, NOT_LINEARIZABLE
from splitbrain.checkers.compiled.straight_search import StraightSearch
from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.problem import GENERAL, NEVER, OVERWRITE, PURE, Meter, Problem
from splitbrain.checkers.linear.search import EASY_PER_OPERATION, Outcome, Trail

#: The most entries (states times kinds) in a transition table.
CELLS_MAX = 1_000_000
#: The fraction of the remaining time that may go into building the table.
_TABLE_TIME_FRACTION = 0.25
#: The configurations of the first turn and of the longest turn.
_FIRST_TURN_STEPS, _TURN_STEPS_MAX = 20_000, 200_000
#: Breadth-first search gets longer turns: if depth-first search finds no linearization early, there usually is none.
_BREADTH_FIRST_FACTOR = 3
_NO_VALUE = -2  # an unused operand, which equals no state
_FORMS = {"read": pairing.READ, "write": pairing.WRITE, "cas": pairing.CAS, "differs": pairing.DIFFERS}
_CAUSES = {
    level_search.OUT_OF_CONFIGURATIONS: "configurations",
    level_search.OUT_OF_BYTES: "bytes",
    level_search.OUT_OF_SECONDS: "seconds",
}
_ALGORITHM_NAMES = {"dfs": "wgl-dfs", "bfs": "jit-bfs"}
#: The window sizes to try, the budget for each window, and the most states for which windows are tried.
_WINDOW_LEVELS, _WINDOW_CONFIGURATIONS, _WINDOW_STATES_MAX = (16, 128), 4_000, 256


class TooLarge(Exception):
    """A problem that does not fit into the compiled search; the message says what is too large."""


def explore(
    problem: Problem, cells_max: int = CELLS_MAX, until_s: float = math.inf
) -> list[list[int]] | None:
    """Return the transition table: ``table[kind][state]`` is the next state, or -1 if the step is illegal.

    Return None if the table would exceed `cells_max` cells, or is not finished by the time `until_s`.
    """
    kinds = len(problem.memo)
    explored = 0
    while explored < len(problem.states):  # `problem.next` appends each new state that it meets
        if len(problem.states) * kinds > cells_max or now_s() > until_s:
            return None
        for kind in range(kinds):
            problem.next(kind, explored)
        explored += 1
    return [[transitions[state] for state in range(explored)] for transitions in problem.memo]


def settle_effects(problem: Problem, table: Sequence[Sequence[int]]) -> None:
    """Refine `Problem.effect`: mark each `GENERAL` kind that the table shows to be pure or an overwrite."""
    for kind, row in enumerate(table):
        if problem.effect[kind] != GENERAL:
            continue
        if all(after in (state, -1) for state, after in enumerate(row)):  # it never changes the state
            problem.effect[kind] = PURE
        elif row[0] >= 0 and len(set(row)) == 1:  # it is always legal, and always leads to the same state
            problem.effect[kind] = OVERWRITE


def _transitions(problem: Problem, until_s: float, cells_max: int) -> tuple[Column, Column] | None:
    """Return the model as the kernel needs it: the codes of the kinds, and the flat table (empty for a register).

    Return None if the table is too large, or is not finished by the time `until_s`.
    """
    codes, cells = array("q"), array("q")
    if problem.forms:
        for form in problem.forms:
            # A register's form is its operation and operands, such as ("cas", old, new). Pad it to two operands.
            values = [*map(problem.number, form[1:]), _NO_VALUE, _NO_VALUE]
            # A read without a result is legal in every state, so it is encoded as "differs from `_NO_VALUE`".
            codes.extend((_FORMS[str(form[0])] if len(form) > 1 else pairing.DIFFERS, *values[:2]))
        return codes, cells
    table = explore(problem, cells_max, until_s)
    if table is None:
        return None
    settle_effects(problem, table)
    for row in table:
        cells.extend(row)
    # Each kind has three codes (operation and two operands). `BY_TABLE` tells the kernel to use the table instead.
    return full(3 * len(table), BY_TABLE), cells


def _task_of(problem: Problem, until_s: float, cells_max: int) -> tuple[SearchTask, Column]:
    """Return the kernel's input, and the info operations in its order.

    If no table is ready by `until_s`, the kernel will call the model.
    """
    transitions = _transitions(problem, until_s, cells_max)
    ret = array("q", problem.ret)
    indeterminate: dict[int, list[int]] = {}
    for index in indexes_of(ret, NEVER):
        indeterminate.setdefault(problem.kind[index], []).append(index)
    if any(len(indexes) > COUNT_MAX for indexes in indeterminate.values()):
        raise TooLarge(f"more than {COUNT_MAX} equal info operations")
    task = SearchTask(array("q", problem.call), ret, array("q", problem.kind), array("q", problem.effect))
    if transitions is None:
        task.set_model(problem.next)
    else:
        task.set_transitions(*transitions, len(problem.states))
    infos = array("q", (index for indexes in indeterminate.values() for index in indexes))
    task.set_indeterminate(
        # The kinds, the offset at which each kind's operations start, and the operations of all kinds in sequence.
        array("q", indeterminate),
        array("q", accumulate(map(len, indeterminate.values()), initial=0)),
        infos,
    )
    return task, infos


class CompiledSearcher:
    """The depth-first and breadth-first searches of one problem.

    Args:
        problem: the problem to search.
        until_s: the deadline, by `now_s`, for building the transition table.
        cells_max: the most entries of that table.

    Raises:
        TooLarge: too many indeterminate operations are of one kind.
    """

    def __init__(self, problem: Problem, until_s: float = math.inf, cells_max: int = CELLS_MAX) -> None:
        self.problem = problem
        self.task, self._infos = _task_of(problem, until_s, cells_max)
        self.searches: dict[str, LevelSearch] = {}

    def run(self, order: str, meter: Meter, configurations: int) -> Outcome:
        """Continue the search ``dfs`` or ``bfs`` for at most this many configurations."""
        if order not in self.searches:
            self.searches[order] = LevelSearch(self.task, order == "dfs", meter.bytes_max // 2, meter.is_late)
        return self._turn(
            self.searches[order], _ALGORITHM_NAMES[order], meter, configurations, self.task.levels
        )

    def search(self, meter: Meter, orders: Sequence[str] = ("dfs", "bfs")) -> Outcome:
        """Alternate between the orders until one decides or the meter runs out."""
        turn_steps, stuck_level, active_orders = _FIRST_TURN_STEPS, -1, list(orders)
        if self.task.calls_model:  # steps are slow, so an easy search should not be done in both orders
            turn_steps = max(turn_steps, EASY_PER_OPERATION * len(self.problem.operations))
        farthest = Outcome(None, 0, 0, _ALGORITHM_NAMES[orders[0]])
        while True:
            for order in tuple(active_orders):
                outcome = self.run(
                    order, meter, turn_steps * (_BREADTH_FIRST_FACTOR if order == "bfs" else 1)
                )
                # After a depth-first turn that ends at a new level, try to refute a window there (strategy 3).
                if (
                    outcome.valid is None
                    and order == "dfs"
                    and len(orders) > 1
                    and outcome.level != stuck_level
                ):
                    stuck_level = outcome.level
                    outcome = self.refute_window(stuck_level, meter) or outcome
                if outcome.valid is not None:
                    return outcome
                if outcome.level >= farthest.level:
                    farthest = outcome
                if outcome.cause == "bytes":  # this order is out of memory, but the other may still finish
                    active_orders.remove(order)
                cause = "seconds" if meter.is_late() else outcome.cause
                if cause == "seconds" or meter.left <= 0 or not active_orders:
                    return Outcome(None, farthest.level, meter.used, farthest.algorithm, cause=cause)
            turn_steps = min(2 * turn_steps, _TURN_STEPS_MAX)

    def refute_window(self, level: int, meter: Meter) -> Outcome | None:
        """Return a negative outcome if a window that ends at this level shows that it cannot be passed, else None."""
        for size in _WINDOW_LEVELS if self.task.states <= _WINDOW_STATES_MAX else ():
            if level - size <= 0 or meter.left <= 0:
                break
            window = LevelSearch(self.task, False, meter.bytes_max // 2, meter.is_late)  # breadth-first
            window.start_anywhere(level - size)  # from the most permissive configuration of each state
            outcome = self._turn(window, "window", meter, _WINDOW_CONFIGURATIONS, level + 1)
            if outcome.valid is False and outcome.level == level:
                return outcome
        return None

    def _turn(
        self, search: LevelSearch, algorithm: str, meter: Meter, configurations: int, levels: int
    ) -> Outcome:
        """Resume a search for at most this many configurations, or until it has passed this many levels."""
        before = search.configurations
        if self.task.calls_model:  # one level may then take very long
            search.cutoff = before + max(1, meter.left)
        status = search.run(before + min(configurations, meter.left), levels)
        meter.count(search.configurations - before)
        if status == LINEARIZABLE:
            trail: Trail | None = None
            # The kernel encodes each choice as level * number of operations + operation.
            for choice in reversed(search.choices()):
                trail = Trail(trail, *divmod(choice, len(self.problem.operations)))
            return Outcome(True, search.deepest, meter.used, algorithm, trail=trail)
        if status == NOT_LINEARIZABLE:
            infos = (self.problem.operations[index].invoke_index for index in self._infos)
            unused_until = dict(zip(infos, search.unused_until(), strict=True))
            recent = self._recent(search)
            return Outcome(
                False, search.deepest, meter.used, algorithm, recent=recent, unused_until=unused_until
            )
        return Outcome(None, search.deepest, meter.used, algorithm, cause=_CAUSES[status])

    def _recent(self, search: LevelSearch) -> dict[int, tuple[Hashable, ...]]:
        """Return the states in which the search reached its last levels, by level."""
        by_level: dict[int, dict[Hashable, None]] = {}
        pairs = search.recent_states()
        for level, state in zip(pairs[::2], pairs[1::2], strict=True):
            by_level.setdefault(level, {}).setdefault(self.problem.states[state])
        return {level: tuple(states) for level, states in by_level.items()}


def search(
    problem: Problem, meter: Meter, orders: Sequence[str] = ("dfs", "bfs"), *, cells_max: int = CELLS_MAX
) -> Outcome:
    """Search depth first and breadth first in turns, like `checkers.linear.search.search`.

    Raises:
        TooLarge: see `CompiledSearcher`.
    """
    began_s = now_s()
    until_s = began_s + _TABLE_TIME_FRACTION * (meter.deadline_s - began_s)
    return CompiledSearcher(problem, until_s, cells_max).search(meter, orders)


def straight_order(problem: Problem, meter: Meter) -> list[Operation] | None:
    """Return an unverified linearization, if `checkers.compiled.straight_search` finds one within the budget."""
    call, ret, kind = (array("q", column) for column in (problem.call, problem.ret, problem.kind))
    is_pure = array("q", [effect == PURE for effect in problem.effect])
    straight = StraightSearch(call, ret, kind, is_pure, problem.next)
    is_found = straight.run(min(meter.left, meter.held_max), meter.is_late)
    meter.count(straight.configurations)
    return [problem.operations[index] for index in straight.order.column()] if is_found else None
