"""Builds and verifies witnesses: the linearizations that prove a history linearizable.

`replay` turns the choices of a search (its `Trail`) into an order. The trail omits the operations that the search
linearized implicitly, so `replay` adds them by the same rules (R1, R3 and R4 of `checkers.linear.search`). As there,
the j-th return is *level* j, a *pure* operation never changes the state, and an *optional* operation is one for which a
position is known where it has no visible effect. It is inserted there if it returns without having been chosen.

`verify` checks an order against the model. It shares only the model with the searches, so a bug in a search cannot
produce a false valid verdict.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence

from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.problem import ILLEGAL, OVERWRITE, PURE, Levels, Problem
from splitbrain.checkers.linear.search import Trail
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.effects import Inconsistent
from splitbrain.checkers.models.validation import UserModel


class WitnessError(Exception):
    """A claimed linearization is wrong. This is a bug in the checker, not a violation in the history."""


def replay(problem: Problem, levels: Levels, trail: Trail | None) -> list[Operation]:
    """Return the linearization that follows from the choices of a successful search."""
    return _Replay(problem, levels).run(trail)


class _Replay:
    """The state of one `replay`. Operations are identified by their indexes in `Problem.operations`."""

    def __init__(self, problem: Problem, levels: Levels) -> None:
        self.problem = problem
        self.levels = levels
        self.state = problem.initial
        self.order: list[int] = []
        self.placed: set[int] = set()
        #: For each optional operation, the position in `order` before which it may be inserted.
        self.optional: dict[int, int] = {}
        #: The optional operations that returned without being chosen, and so must be inserted.
        self.inserted: list[int] = []

    def run(self, trail: Trail | None) -> list[Operation]:
        choices: dict[int, list[int]] = {}  # by level, the chosen operations, latest first as in the trail
        while trail is not None:
            choices.setdefault(trail.level, []).append(trail.operation)
            trail = trail.before
        for level, returning in enumerate(self.levels.rets):
            self._settle(level)
            for index in reversed(choices.get(level, [])):
                self._linearize(level, index)
                self._settle(level)
            if returning not in self.placed:
                if returning not in self.optional:
                    raise WitnessError(
                        f"{self.problem.operations[returning]} returned without being in the order"
                    )
                self.placed.add(returning)
                self.inserted.append(returning)
        return self._merged()

    def _settle(self, level: int) -> None:
        """Linearize the pure operations that are legal now (R1), and mark those without effect as optional (R4)."""
        for index in self.levels.pending[level]:
            kind = self.problem.kind[index]
            if index in self.placed or self.problem.next(kind, self.state) != self.state:
                continue
            if self.problem.effect[kind] == PURE:
                self.placed.add(index)
                self.order.append(index)
            else:
                self.optional.setdefault(index, len(self.order))

    def _linearize(self, level: int, index: int) -> None:
        """Linearize a chosen operation. An overwrite makes the operations that it hides optional (R3)."""
        kind, hidden_effects = self.problem.kind[index], self.problem.unseen
        if self.problem.effect[kind] == OVERWRITE:
            for other in self.levels.pending[level]:
                if (
                    other not in self.placed
                    and self.problem.effect[self.problem.kind[other]] in hidden_effects
                ):
                    self.optional.setdefault(other, len(self.order))
        self.state = self.problem.next(kind, self.state)
        if self.state == ILLEGAL:
            raise WitnessError(f"{self.problem.operations[index]} was put where it is impossible")
        self.placed.add(index)
        self.order.append(index)

    def _merged(self) -> list[Operation]:
        """Insert the optional operations; those at one position go in the order in which they became optional."""
        optional_rank = {index: number for number, index in enumerate(self.optional)}
        # An entry is (position in `order`, 0 to go before the operation at that position or 1 for that operation
        # itself, tie-breaker, operation).
        entries = [(position, 1, 0, index) for position, index in enumerate(self.order)]
        entries += [(self.optional[index], 0, optional_rank[index], index) for index in self.inserted]
        return [self.problem.operations[entry[-1]] for entry in sorted(entries)]


def verify(
    order: Sequence[Operation], operations: Sequence[Operation], model: Model, *, is_replay: bool = False
) -> None:
    """Check, in one pass, that the order is a linearization of the operations of one object.

    Args:
        order: the claimed linearization.
        operations: all operations of the object that the model constrains.
        model: the model, which is applied from its initial state.
        is_replay: whether a search has made these very steps, so that those of a user's model are validated.

    Raises:
        WitnessError: an operation is missing, duplicated, out of real-time order, or rejected by the model.
        ModelError: a user's model accepted a wrong result, by returning its error message as if it were a state.
    """
    _verify_real_time(order)
    _verify_steps(order, operations, model, is_replay=is_replay)


def verify_interleaving(
    order: Sequence[tuple[Hashable, Operation]],
    groups: Mapping[Hashable, Sequence[Operation]],
    model: Model,
    *,
    real_time: bool,
) -> None:
    """Like `verify`, for one order of all objects' operations, which must also keep the order of each process."""
    by_key: dict[Hashable, list[Operation]] = {key: [] for key in groups}
    for key, operation in order:
        by_key[key].append(operation)
    verify_client_order([operation for _, operation in order], real_time=real_time)
    for key, operations in groups.items():
        _verify_steps(by_key[key], operations, model)


def verify_client_order(order: Sequence[Operation], *, real_time: bool) -> None:
    """Check that the order keeps that of each process, and optionally real time."""
    latest_calls: dict[int, int] = {}  # by process, the latest call among its operations so far
    for operation in order:
        latest = latest_calls.get(operation.process, -1)
        if operation.ret is not None and operation.call < latest:
            raise WitnessError(f"{operation} stands after a later operation of its process")
        latest_calls[operation.process] = max(latest, operation.call)
    if real_time:
        _verify_real_time(order)


def _verify_real_time(order: Sequence[Operation]) -> None:
    """Check that no operation comes after one that was called only after it had returned."""
    latest_call = -1
    for operation in order:
        if operation.call > latest_call:
            latest_call = operation.call
        elif operation.ret is not None and operation.ret < latest_call:
            raise WitnessError(f"{operation} stands after one that was called after it had returned")


def _verify_steps(
    order: Sequence[Operation], operations: Sequence[Operation], model: Model, *, is_replay: bool = False
) -> None:
    """Check that the order has each completed operation exactly once, and that the model accepts every step."""
    included = {operation.invoke_index for operation in order}
    if len(included) != len(order):
        raise WitnessError("an operation appears twice in the order")
    for operation in operations:
        if operation.ret is not None and operation.invoke_index not in included:
            raise WitnessError(f"{operation} is not in the order")
    user_model = model if isinstance(model, UserModel) else None
    step = user_model.replayed_step if user_model is not None and is_replay else model.step
    state = model.initial()
    for operation in order:
        after = step(state, operation)
        if isinstance(after, Inconsistent):
            raise WitnessError(f"{operation} is impossible there: {after.reason}")
        # A user's model may return None or an error message by mistake, where it should have rejected the operation.
        if user_model is not None and (after is None or isinstance(after, str)):
            user_model.check_string_state(state, operation, after)
        state = after
