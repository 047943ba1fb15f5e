"""The second opinion on a linearizability verdict: the graph checker decides the same keys again.

Invariants
    1. The bounds count steps and estimated bytes, so the same history gives the same text unless the check's time
       limit is reached.
    2. If a bound is reached, the fast verdict stands, and the `Confirmation` records how much was confirmed.
    3. A disagreement makes the verdict ``unknown``: one of the checkers has a bug, and neither result can be used.

Theory of operation
    Refuting a long history takes a search of everything before the violation. So a counterexample is first tried in
    a window around it. After an operation that overwrites the state (`Effect.OVERWRITE`) the state is known, whatever
    came before. The window starts at such an *anchor* and ends at the last return of the counterexample:

        |-- a --|   |-- anchor --|   |-- c --|   |-- stale read --|
                 |------ b ------|                        |------- d -------|
         dropped      optional       required        required      optional

    Every linearization of the history contains one of the window, so a window without one refutes the history. The
    counterexample only chooses the window: a wrong one cannot be confirmed. If the window is linearizable, an earlier
    anchor is tried, and at last the whole history. If that takes too long, only the counterexample itself is checked,
    from the states that the fast checker found before it.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace

from splitbrain.checkers.budget import Budget, OverBudget, overtime
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.events import PART_FROM, part_before, part_with_keys
from splitbrain.checkers.history.values import KEY_CHARS, show
from splitbrain.checkers.linear.graph import Window, search
from splitbrain.checkers.models import Model, by_key, effect_of, partition_of, uses_mismatch
from splitbrain.checkers.models.effects import Effect, Inconsistent
from splitbrain.checkers.models.validation import ImpureError, NewTraitError, UserModel
from splitbrain.checkers.verdict import Confirmation, ConfirmationScope, Verdict

#: Steps of the model that each key may take for each of its operations.
STEPS_PER_OPERATION = 20
#: Further steps that all keys share, and further steps for the key of the counterexample alone.
SHARED_STEPS, COUNTEREXAMPLE_STEPS = 200_000, 1_000_000
#: The step limit of each stage if only invalid keys are confirmed: the user is waiting for a verdict that is known.
BRIEF_STEPS = 10_000
BYTES_MAX = 1 << 28
#: A long history is first tried on an excerpt of this many operations before the counterexample, with this many steps.
EXCERPT_OPERATIONS, EXCERPT_STEPS = 1_000, 20_000


def confirmed(
    verdict: Verdict, history: History, model: Model, scope: ConfirmationScope, budget: Budget | None = None
) -> Verdict:
    """Return the verdict with its `Verdict.confirmation`; it becomes ``unknown`` if the graph checker contradicts it.

    Raises:
        ImpureError: a user's model is not deterministic, so no verdict is reliable.
    """
    if budget is None or scope == "all":
        return _confirmed(verdict, history, model, scope)
    try:
        with overtime(budget):
            return _confirmed(verdict, history, model, scope)
    except OverBudget as error:
        keys = max(1, len(verdict.failing_keys))
        return replace(verdict, confirmation=Confirmation(keys, 0, scope=scope, reason=f"it {error}"))


def _confirmed(verdict: Verdict, history: History, model: Model, scope: ConfirmationScope) -> Verdict:
    example_indexes = {box.index for box in verdict.figure.boxes} if verdict.figure else set()
    if scope == "counterexample" and by_key(model):
        if _is_refuted_by_an_excerpt(verdict, history, model, example_indexes):
            return replace(verdict, confirmation=Confirmation(1, 1, scope=scope, counterexample=True))
        history = part_with_keys(history, verdict.failing_keys)
    objects = operations_by_object(history, model)
    names = {key: show(key, KEY_CHARS) for key in objects}
    failing, undecided = set(verdict.failing_keys), set(verdict.unknown_keys)
    # If an invalid verdict names no key, any key may be the failing one.
    suspects = {
        key for key in objects if verdict.valid == "invalid" and (not failing or names[key] in failing)
    }
    if scope == "all":
        objects = {key: objects[key] for key in objects if key in suspects or names[key] not in undecided}
    else:
        objects = {key: objects[key] for key in objects if key in suspects}
    example_keys = [key for key in objects if any(op.invoke_index in example_indexes for op in objects[key])]
    try:
        results = _decide(objects, model, example_keys[:1], example_indexes, is_brief=scope != "all")
        is_refuted = any(results[key] is False for key in example_keys or suspects)
        is_refuted = is_refuted or _is_core_refuted(verdict, model)
    except (ImpureError, NewTraitError):
        raise
    except Exception as error:  # noqa: BLE001 - the fast verdict stands, as when a bound is reached
        reason = f"it failed with {type(error).__name__}: {error}"
        return replace(verdict, confirmation=Confirmation(len(objects), 0, scope=scope, reason=reason))
    if disagreement := _disagreement(results, suspects, names, failing):
        cause = (
            f"internal error: the checkers disagree: {verdict.algorithm or 'the fast checker'} {disagreement}; "
            "this is a bug of splitbrain, please report it with the history"
        )
        confirmation = Confirmation(len(objects), 0, scope=scope, is_disagreement=True)
        return replace(verdict, valid="unknown", cause=cause, failing_keys=(), confirmation=confirmation)
    decided = sum(result is not None for result in results.values())
    confirmation = Confirmation(
        len(objects),
        decided,
        scope=scope,
        counterexample=is_refuted if suspects else None,
        reason="" if decided == len(objects) else "its search reached its limit",
    )
    return replace(verdict, confirmation=confirmation)


def operations_by_object(history: History, model: Model) -> dict[Hashable, list[Operation]]:
    """Group the operations that the model constrains by the objects that are checked separately."""
    object_of, keeps_mismatches = partition_of(model), uses_mismatch(model)
    objects: dict[Hashable, list[Operation]] = {}
    for operation in history.operations:
        if keeps_mismatches or operation.status != "mismatch":
            objects.setdefault(object_of(operation), []).append(operation)
    return objects


def _decide(
    objects: Mapping[Hashable, Sequence[Operation]],
    model: Model,
    example_keys: Collection[Hashable],
    example_indexes: Collection[int],
    *,
    is_brief: bool,
) -> dict[Hashable, bool | None]:
    """Return whether each object is linearizable, or None for it if its bound was reached."""
    results: dict[Hashable, bool | None] = {}
    cap = BRIEF_STEPS if is_brief else sys.maxsize
    shared, extra = min(SHARED_STEPS, cap), min(COUNTEREXAMPLE_STEPS, cap)
    for key, operations in objects.items():
        key_steps = min(STEPS_PER_OPERATION * len(operations), cap // len(objects))
        if key in example_keys:
            if _is_refuted_by_a_window(operations, model, example_indexes, extra):
                results[key] = False
                continue
            key_steps += extra
        # One hard key leaves half of the shared steps to the keys after it.
        steps = min(key_steps + shared // 2, cap)
        result = search(Window.whole(operations, model), model, steps_max=steps, bytes_max=BYTES_MAX)
        shared -= max(0, result.steps - key_steps)
        results[key] = result.is_linearizable
    return results


def _is_core_refuted(verdict: Verdict, model: Model) -> bool:
    """Whether the counterexample alone has no linearization from any of the states that may precede it."""
    if verdict.core is None:
        return False
    starts, operations = verdict.core
    whole, steps = Window.whole(operations, model), min(BRIEF_STEPS, COUNTEREXAMPLE_STEPS)
    results = (
        search(replace(whole, start=state), model, steps_max=steps, bytes_max=BYTES_MAX) for state in starts
    )
    return all(result.is_linearizable is False for result in results)


def _is_refuted_by_an_excerpt(
    verdict: Verdict, history: History, model: Model, example_indexes: Collection[int]
) -> bool:
    """Try the windows of a long history's only invalid key without making objects of all its operations."""
    is_worth_it = (
        len(verdict.failing_keys) == 1 and len(history) >= PART_FROM and not isinstance(model, UserModel)
    )
    excerpt = part_before(history, example_indexes, EXCERPT_OPERATIONS) if is_worth_it else None
    return excerpt is not None and any(
        _is_refuted_by_a_window(operations, model, example_indexes, EXCERPT_STEPS, excerpt[1])
        for key, operations in operations_by_object(excerpt[0], model).items()
        if show(key, KEY_CHARS) in verdict.failing_keys
    )


def _is_refuted_by_a_window(
    operations: Sequence[Operation],
    model: Model,
    example_indexes: Collection[int],
    steps_left: int,
    first_index: float = -math.inf,
) -> bool:
    for window in _windows(operations, model, example_indexes, first_index):
        result = search(window, model, steps_max=steps_left, bytes_max=BYTES_MAX)
        if not result.is_linearizable:
            return result.is_linearizable is False
        steps_left -= result.steps
    return False


def _windows(
    operations: Sequence[Operation],
    model: Model,
    example_indexes: Collection[int],
    first_index: float = -math.inf,
) -> Iterator[Window]:
    """Yield windows that end with the counterexample, and start at the 1st, 2nd, 4th, ... anchor before its end.

    The counterexample's operations were invoked at `example_indexes`. Anchors invoked before `first_index` are ignored.
    """
    completed = [(op.ret, op) for op in operations if op.ret is not None]
    end = max((ret for ret, op in completed if op.invoke_index in example_indexes), default=-1)
    anchors = [op for ret, op in completed if ret < end and effect_of(model, op) is Effect.OVERWRITE]
    anchors = [op for op in anchors if op.invoke_index >= first_index]
    distance = 1
    while distance <= len(anchors):
        anchor = anchors[-distance]
        start = model.step(model.initial(), anchor)
        if isinstance(start, Inconsistent):
            return
        assert anchor.ret is not None, "an anchor has returned"
        required, optional = [], []
        for op in operations:
            if op.ret is not None and anchor.ret < op.call and op.ret <= end:
                required.append(op)
            elif op is not anchor and op.call < end and (op.ret is None or op.ret > anchor.call):
                optional.append(op)
        yield Window(start, required, optional)
        distance *= 2


def _disagreement(
    results: Mapping[Hashable, bool | None],
    suspects: Collection[Hashable],
    names: Mapping[Hashable, str],
    failing: Collection[str],
) -> str:
    """Return a clause that says how the fast verdict contradicts the graph checker, or "" if they agree."""
    accused: dict[str, list[bool | None]] = {name: [] for name in failing}  # long keys can share a name
    for key, result in results.items():
        if key in suspects:
            accused.setdefault(names[key] if failing else "", []).append(result)
        elif result is False:
            return f"found {_subject(names[key])} linearizable, and the graph checker did not"
    for name, answers in accused.items():
        if all(answers):
            return f"found {_subject(name)} not linearizable, and the graph checker found a linearization"
    return ""


def _subject(name: str) -> str:
    return "the history" if name in ("", show(None)) else f"key {name}"
