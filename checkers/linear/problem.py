"""The input of the searches: one object's operations and states, encoded as small integers.

Terms
    A *kind* is a class of operations with the same transition: equal f, argument, result and status, and equal
    process or times if the model reads those. States and kinds are interned, and the model's ``step`` is called once
    for each pair. An operation is identified by its *index* in `Problem.operations`. An *info* operation is one whose
    outcome is unknown.

    An operation's *effect* is `PURE` if it never changes the state (a read), `OVERWRITE` if the state after it does not
    depend on the state before (a write), and otherwise `GENERAL`. A register operation has a *code*: ``("read", v)``,
    ``("read",)`` if any value fits, ``("write", v)``, ``("cas", old, new)``, or ``("differs", old)`` for a failed cas.
    So ``code[1]`` is the value that an operation other than a write tests, and ``code[-1]`` is the value it writes.

Simplifications, none of which changes the verdict
    *Pure info operations are dropped.* A read without a response has no effect and constrains nothing.

    *Registers: irrelevant values are merged.* A value is relevant if an ok read returned it, a compare-and-set expects
    it, or it is the initial value. No operation can distinguish two other values, so they all become `_OTHER`. This
    leaves fewer states and fewer kinds.

    *Registers without a failed cas: unobserved info operations are dropped.* A value is observed if an ok read returned
    it, an ok cas expects it, or an info cas that expects it writes an observed value. Take a linearization, and delete
    every info write and info cas whose new value is not observed. Until the next overwrite, only deleted operations
    read or expected that value, so every remaining result is unchanged. Hence such operations are never needed. A
    failed cas, however, shows that the value differs from x, which an unobserved write may cause; then they must stay.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from operator import attrgetter
from typing import Any

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.history import History, HistoryError, Operation
from splitbrain.checkers.history.values import Words
from splitbrain.checkers.models import (
    Model,
    RegisterCode,
    details_of,
    effect_of,
    partition_of,
    reaches_of,
    register_code,
    uses_mismatch,
)
from splitbrain.checkers.models.effects import Effect, Inconsistent
from splitbrain.checkers.models.protocol import misfit

PURE, OVERWRITE, GENERAL = 0, 1, 2
_EFFECTS = {
    Effect.PURE: PURE,
    Effect.OVERWRITE: OVERWRITE,
    Effect.BLIND: GENERAL,
    Effect.GENERAL: GENERAL,
}

#: `Problem.ret` of an operation that never returns.
NEVER = 1 << 62

#: The result of `Problem.next` for a step that the model rejects.
ILLEGAL = -1

_OTHER = Words("a value that no operation saw")


class Problem:
    """The operations of one object in the order of their calls, with a memoized transition function.

    Args:
        keys: for each operation, what identifies its kind: operations with equal values here share a kind.
        effects: for each operation, its effect.
        step: takes a state and an operation's index, and returns the next state or an `Inconsistent`.

    Attributes:
        operations: the operations that remain after simplification; `call`, `ret` and `kind` are parallel to it.
        call: the positions of the invocations in the order of events.
        ret: the positions of the completions; `NEVER` for info operations.
        kind: the kind of each operation.
        sample: for each kind, the index of its first operation.
        effect: for each kind, `PURE`, `OVERWRITE` or `GENERAL`.
        states: the model's states that were seen so far, by number.
        memo: for each kind, the known transitions between state numbers.
        initial: the number of the initial state.
    """

    def __init__(
        self,
        operations: Sequence[Operation],
        keys: Sequence[Hashable],
        effects: Sequence[int],
        initial: Hashable,
        step: Callable[[Any, int], Any],
    ) -> None:
        self.operations = operations
        self.call = [operation.call for operation in operations]
        self.ret = [NEVER if operation.ret is None else operation.ret for operation in operations]
        kinds: dict[Hashable, int] = {}
        self.kind = [kinds.setdefault(key, len(kinds)) for key in keys]
        self.sample = [0] * len(kinds)
        self.effect = [GENERAL] * len(kinds)
        for index in range(len(operations) - 1, -1, -1):  # backwards, so that the first of each kind wins
            self.sample[self.kind[index]] = index
            self.effect[self.kind[index]] = effects[index]
        self.states: list[Hashable] = [initial]
        self._numbers: dict[Hashable, int] = {initial: 0}
        self._step = step
        #: For a register, the code of each kind, such as ``("write", 3)``; otherwise None.
        self.forms: list[RegisterCode] | None = None
        #: For an append-only object, a function of a state and an operation's index: whether appends can extend the
        #: state to one that the operation accepts. Otherwise None. If it is set, all `GENERAL` operations are appends,
        #: which are legal in every state (`Effect.BLIND`).
        self.grows: Callable[[Any, int], bool] | None = None
        self.memo: list[dict[int, int]] = [{} for _ in kinds]
        self._reaches_memo: dict[int, dict[int, bool]] = defaultdict(dict)
        self.initial = 0

    def next(self, kind: int, state: int) -> int:
        """Return the state after an operation of this kind, or `ILLEGAL`."""
        cached = self.memo[kind].get(state)
        if cached is not None:
            return cached
        next_state = self._step(self.states[state], self.sample[kind])
        number = ILLEGAL if isinstance(next_state, Inconsistent) else self.number(next_state)
        self.memo[kind][state] = number
        return number

    @property
    def unseen(self) -> tuple[int, ...]:
        """The effects of operations that are unobservable if they come just before an overwrite."""
        return (OVERWRITE,) if self.grows is None else (OVERWRITE, GENERAL)

    def reaches(self, kind: int, state: int) -> bool:
        """Whether the state may lead, without an overwrite, to one that accepts this kind. False is definite."""
        assert self.grows is not None, "asked of objects that only grow"
        known = self._reaches_memo[kind].get(state)
        if known is None:
            known = self._reaches_memo[kind][state] = self.grows(self.states[state], self.sample[kind])
        return known

    def number(self, state: Hashable) -> int:
        """Intern a state, and return its number."""
        number = self._numbers.setdefault(state, len(self.states))
        if number == len(self.states):
            self.states.append(state)
        return number


def compile_problem(operations: Sequence[Operation], model: Model) -> Problem:
    """Encode and simplify the operations of one object, which must be in the order of their calls."""
    kept, effects = _without_pure_infos(operations, model)
    codes = [register_code(model, operation) for operation in kept] if hasattr(model, "register_code") else []
    if codes and None not in codes:
        return _compile_register(kept, codes, effects, model)  # type: ignore[arg-type]
    problem = _compile_any(kept, effects, model)
    reaches = reaches_of(model)
    if reaches is not None and all(effect_of(model, operation) is not Effect.GENERAL for operation in kept):
        problem.grows = lambda state, at: reaches(state, kept[at])
    return problem


def compile_exact(operations: Sequence[Operation], model: Model) -> Problem:
    """Like `compile_problem`, but keep the model's own states: no register simplifications, and `grows` is None."""
    return _compile_any(*_without_pure_infos(operations, model), model)


def _without_pure_infos(operations: Sequence[Operation], model: Model) -> tuple[list[Operation], list[int]]:
    if getattr(model, "effect", None) is None and not uses_mismatch(model):
        return list(operations), [GENERAL] * len(operations)
    pairs = [(operation, _EFFECTS[effect_of(model, operation)]) for operation in operations]
    kept = [
        (operation, effect) for operation, effect in pairs if operation.status != "info" or effect != PURE
    ]
    return [operation for operation, _ in kept], [effect for _, effect in kept]


def _compile_any(kept: Sequence[Operation], effects: Sequence[int], model: Model) -> Problem:
    """Encode the operations for any model, by calling its own ``step``."""
    # A model may define the kinds itself. By default, a kind is given by all the attributes that ``step`` reads.
    kind_of = getattr(model, "operation_symmetry", None)
    keys = list(map(kind_of or attrgetter("f", "argument", "result", "status", *details_of(model)), kept))
    return Problem(kept, keys, effects, model.initial(), lambda state, at: model.step(state, kept[at]))


def _compile_register(
    operations: Sequence[Operation], codes: Sequence[RegisterCode], effects: Sequence[int], model: Model
) -> Problem:
    """Encode a register's operations: drop the unobserved info operations, and merge the irrelevant values."""
    needed = _needed(codes, [operation.status == "info" for operation in operations])
    indexes = [index for index, need in enumerate(needed) if need]
    relevant = {model.initial()}
    relevant.update(
        codes[index][1] for index in indexes if codes[index][0] != "write" and len(codes[index]) > 1
    )
    merged = [_merge_irrelevant(codes[index], relevant) for index in indexes]
    problem = Problem(
        [operations[index] for index in indexes],
        merged,
        [effects[index] for index in indexes],
        model.initial(),
        lambda state, at: _register_step(state, merged[at]),
    )
    problem.forms = [merged[at] for at in problem.sample]
    return problem


def _needed(codes: Sequence[RegisterCode], is_info_flags: Sequence[bool]) -> list[bool]:
    """Return, for each operation, False if it is an unobserved info operation that can be dropped."""
    if any(code[0] == "differs" for code in codes):
        return [True] * len(codes)
    observed: set[Hashable] = set()
    # For each value, the values that an info cas would have replaced with it.
    expected_by_new_value: dict[Hashable, list[Hashable]] = {}
    for code, is_info in zip(codes, is_info_flags, strict=True):
        if code[0] == "cas" and is_info:
            expected_by_new_value.setdefault(code[2], []).append(code[1])
        elif code[0] != "write" and len(code) > 1:
            observed.add(code[1])
    # If an info cas writes an observed value, the value that it expects is observed too. Follow such chains.
    todo = [old for new in expected_by_new_value if new in observed for old in expected_by_new_value[new]]
    while todo:
        value = todo.pop()
        if value not in observed:
            observed.add(value)
            todo.extend(expected_by_new_value.get(value, ()))
    return [not is_info or code[-1] in observed for code, is_info in zip(codes, is_info_flags, strict=True)]


def _merge_irrelevant(code: RegisterCode, relevant: set[Hashable]) -> RegisterCode:
    if code[0] == "write" and code[1] not in relevant:
        return ("write", _OTHER)
    if code[0] == "cas" and code[2] not in relevant:
        return ("cas", code[1], _OTHER)
    return code


def _register_step(state: Hashable, code: RegisterCode) -> Hashable:
    kind = code[0]
    if kind == "write":
        return code[1]
    if kind == "cas":
        return code[2] if state == code[1] else _REJECTED
    if kind == "differs":
        return state if state != code[1] else _REJECTED
    return state if len(code) == 1 or state == code[1] else _REJECTED


_REJECTED = Inconsistent("see the model")  # the search needs no reason; explanations ask the model for it


_UNSUPPORTED = "does not support the operation"
#: How many unsupported operations a message names, and how many are easier to rename than to convert.
_NAMED_MAX, _RENAMED_MAX = 12, 2


def _remedy_for_unsupported(history: History, model: Model) -> str:
    """Return the advice for all operations whose names the model does not know."""
    unsupported = [one.f for one in history.operations if _UNSUPPORTED in (misfit(model, one) or "")]
    names = list(dict.fromkeys(unsupported))[:_NAMED_MAX]
    if history.format == "memory":
        way = "in the converter or the recording code"
    else:
        way = "with --field f=FIELD:" + ",".join(f"{name}=NAME" for name in names)
        if len(names) > _RENAMED_MAX:
            way += ", or with --convert FILE.py:FUNCTION"
    remedy = f"choose another model, or give it one of those names {way}"
    if len(names) > 1:
        others = ", ".join(map(repr, names[1:]))
        remedy = f"nor does it support {others}. Choose another model, or give each one of those names {way}"
    return f"{remedy}. If no built-in model has all the operations, write your own (docs/own-model.md)"


def groups_of(history: History, model: Model) -> dict[Hashable, list[Operation]]:
    """Group the operations that the model constrains by object, in the order of first calls.

    Raises:
        HistoryError: an operation does not fit the model.
    """
    object_of, keep_mismatch = partition_of(model), uses_mismatch(model)
    has_misfits = getattr(model, "misfit", None) is not None
    groups: dict[Hashable, list[Operation]] = {}
    for operation in history.operations:
        # A mismatch is a cas that failed because the value differed. Some models draw no conclusion from that.
        if operation.status == "mismatch" and not keep_mismatch:
            continue
        misfit_reason = misfit(model, operation) if has_misfits else None
        if misfit_reason is not None:
            remedy = "choose another model"
            if _UNSUPPORTED in misfit_reason:
                remedy = _remedy_for_unsupported(history, model)
            elif operation.f == "cas" and not isinstance(operation.argument, tuple):
                remedy = (
                    "name the field with the expected value as in --field old=FIELD, build the pair with "
                    f"--convert, or {remedy}"
                )
            raise HistoryError(f"{history.where(operation.invoke_index)}: {misfit_reason}; {remedy}")
        groups.setdefault(object_of(operation), []).append(operation)
    return groups


class Levels:
    """The returns of a problem in order, with the operations that are pending at each. The j-th return is *level* j.

    Each pending operation, other than an info operation, holds a *slot*: a bit that is reused after its return. So a
    set of pending operations is a small bit mask, however long the history is.

    Attributes:
        rets: for each level, the index of the returning operation.
        pending: for each level, the indexes of the operations that hold a slot, in the order of their calls.
        bit: for each operation, the mask of its slot; 0 for info operations.
        info_kinds: the kinds of the info operations, in the order of first calls.
        info_places: for each of these kinds, the indexes of its info operations, in the order of calls.
        info_calls: the calls of those operations.
    """

    def __init__(self, problem: Problem) -> None:
        self.problem = problem
        ret, call, kind = problem.ret, problem.call, problem.kind
        indexes = range(len(problem.operations))
        self.rets = sorted((index for index in indexes if ret[index] != NEVER), key=lambda index: ret[index])
        self.bit = [0] * len(problem.operations)
        self.pending: list[tuple[int, ...]] = []
        self._assign_slots()
        by_kind: dict[int, list[int]] = {}
        for index in indexes:
            if ret[index] == NEVER:
                by_kind.setdefault(kind[index], []).append(index)
        self.info_kinds = list(by_kind)
        self.info_places = list(by_kind.values())
        self.info_calls = [[call[index] for index in group] for group in self.info_places]

    def operation_at(self, level: int) -> Operation:
        """Return the operation that returns at this level."""
        return self.problem.operations[self.rets[level]]

    def completion_at(self, level: int) -> int:
        """Return the position of this level's return in real-time order."""
        return self.problem.ret[self.rets[level]]

    def _assign_slots(self) -> None:
        """Fill `bit` and `pending`: before each return, give a slot to every operation that was called since."""
        ret, call = self.problem.ret, self.problem.call
        free_slots: list[int] = []
        slot_count = 0
        in_flight: list[int] = []
        next_index = 0
        for returning in self.rets:
            horizon = ret[returning]
            while next_index < len(call) and call[next_index] < horizon:
                if ret[next_index] != NEVER:
                    if free_slots:
                        self.bit[next_index] = 1 << free_slots.pop()
                    else:
                        self.bit[next_index] = 1 << slot_count
                        slot_count += 1
                    in_flight.append(next_index)
                next_index += 1
            self.pending.append(tuple(in_flight))
            in_flight.remove(returning)
            free_slots.append(self.bit[returning].bit_length() - 1)


# -- the budget of a search -------------------------------------------------------------------------------------

#: Estimated bytes that a remembered configuration takes in this implementation.
CONFIG_BYTES = 320
_CLOCK_EVERY = 64  # configurations between two reads of the clock
#: Limits on the steps that the straight search may waste on backtracking. The first applies to short keys, and the
#: second is the base for long ones.
_DETOURS_PER_OPERATION, _DETOURS = 4, 8_000


def straight_steps_max(operations: int) -> int:
    """Return the step limit of `checkers.compiled.straight_search` for a key with so many operations."""
    return operations + min(_DETOURS_PER_OPERATION * operations, _DETOURS + operations // 2)


class Exhausted(Exception):
    """A `Meter` ran out. ``args[0]`` names the limit: ``configurations``, ``bytes`` or ``seconds``."""


class Meter:
    """The budget of one search, and the amount that it has used.

    Args:
        configurations: how many configurations (search nodes) may be expanded.
        bytes_max: the limit on the estimated memory of stored configurations.
        deadline_s: the `now_s` at which to stop.
    """

    def __init__(self, configurations: int, bytes_max: int, deadline_s: float) -> None:
        self.left = configurations
        self.used = 0
        self.bytes_max = bytes_max
        self.held_max = max(1, bytes_max // CONFIG_BYTES)
        self.deadline_s = deadline_s

    def is_late(self) -> bool:
        """Whether the deadline has passed."""
        return now_s() > self.deadline_s

    def count(self, configurations: int) -> None:
        """Record the configurations that a compiled search has taken."""
        self.left -= min(configurations, self.left)
        self.used += configurations

    def spend(self, held: int) -> None:
        """Count one configuration while `held` are in memory; raise `Exhausted` if a limit is reached."""
        if self.left <= 0:
            raise Exhausted("configurations")
        self.left -= 1
        self.used += 1
        if held > self.held_max:
            raise Exhausted("bytes")
        if self.used % _CLOCK_EVERY == 0 and self.is_late():
            raise Exhausted("seconds")
