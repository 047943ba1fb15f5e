"""A user's own model, with an eye on what is easily wrong in one.

Rules of this module
    1. A mistake in a model is never a pass: it raises `ModelError`, whose message names the model, the operation, the
       state and the remedy. What may be meant so is a remark.
    2. The models of this package are not wrapped: their tests are their proof.
    3. A step that is not pure makes any verdict worthless. The first steps of each kind of operation, and a sample of
       the later ones, are therefore asked twice. Every step is checked for a mutated state and a wrong kind of result.
    4. What only models of users need is imported when there is one.
"""

from __future__ import annotations

import enum
import inspect
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property
from itertools import count
from operator import attrgetter
from types import FrameType
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec

from splitbrain.checkers.history import History, ModelTerms, Operation
from splitbrain.checkers.history.synonyms import REFUSABLE
from splitbrain.checkers.history.values import FALSE, show
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.effects import AnyOf, Effect, Inconsistent, State

if TYPE_CHECKING:
    from splitbrain.checkers.models.hidden_state import Kept

_SHOWN = 60
_LOOKS = 16
_REPEATED_FIRST, _REPEATED_EVERY = 500, 61
_NEEDED = ("name", "initial", "step")
_OPTIONAL = (
    "effect",
    "reaches",
    "misfit",
    "register_code",
    "partition_key",
    "describe_operation",
    "describe_state",
)
#: Searches take operations that differ only in these attributes for equal, until a step reads one.
_DETAILS = ("process", "call", "ret", "invoke_index", "complete_index", "call_ns", "ret_ns", "revision")
_PLAIN_TYPES = frozenset({int, str, frozenset, tuple})
_NO_STATE = Inconsistent("has no possible next state")

_Result = TypeVar("_Result")
_probes = count()


class ModelError(Exception):
    """A mistake in a user's model; the message is a sentence for its author."""


class ImpureError(ModelError):
    """The step does not answer the same to the same, so that no verdict stands that rests on it."""


class NewTraitError(Exception):
    """A step read another detail of an operation, or returned its first `AnyOf`. That is recorded now: check again."""


def retrying(check: Callable[..., _Result], *arguments: Any) -> _Result:
    """Call a function until it raises no `NewTraitError`, which happens at most once for each trait."""
    try:
        return check(*arguments)
    except NewTraitError:
        return retrying(check, *arguments)


def terms_of(model: object) -> ModelTerms | None:
    """Return what a reader must know of a validated model; None if the model takes the built-in vocabulary."""
    return model.terms if isinstance(model, UserModel) and not hasattr(model, "register_code") else None


def as_recorded(history: History, model: object) -> History:
    """For a user-defined model, return the history with the values and times that its file has."""
    terms = terms_of(model) if history.is_parsed else None
    if terms is None:
        return history
    if history.reread is not None:
        unread_files = [unused for unused in history.assumptions if unused.subject.startswith("the file ")]
        read, history = history, history.reread(terms)
        history.truncated, history.assumptions = read.truncated, (*history.assumptions, *unread_files)
    if not history.timed and any(op.time_ns for op in history.lines):
        history = history.with_lines(history.lines)
        history.timed = history.is_line_order = True
    return history


def _watching(names: Iterable[str], read: set[str]) -> type[Operation]:
    """Return a subclass of `Operation` that adds each of these attributes to `read` when it is read."""

    def recording(name: str) -> property:
        value_of = getattr(Operation, name).__get__

        def get(operation: Operation) -> Any:
            read.add(name)
            return value_of(operation)

        return property(get)

    watched = type("Operation", (Operation,), {})
    for name in names:
        setattr(watched, name, recording(name))
    return watched


def validate_model(model: Any) -> Model:
    """The model, wrapped in `UserModel` where it is a user's.

    Raises:
        TypeError: it is none.
    """
    if isinstance(model, type):
        name = model.__name__
        raise TypeError(f"{name} is a class: pass an instance, {name}()")
    missing = next((needed for needed in _NEEDED if not hasattr(model, needed)), None)
    if missing is not None:
        raise TypeError(
            f"{_text(model)} is not a model: it has no {missing}; a model is a name from `checkers.MODELS`, or "
            "an object with name, initial() and step(state, operation), see docs/own-model.md"
        )
    ours = type(model).__module__.partition(".")[0] == __name__.partition(".")[0]
    return model if ours else UserModel(model)


vetted = validate_model  # its released name


def _is_plain_state(result: object) -> bool:
    """Whether the result of a step is certainly a state. A pair may be a flag and a state, as in Porcupine."""
    if type(result) is not tuple:
        return type(result) in _PLAIN_TYPES
    try:
        hash(result)
    except TypeError:
        return False
    return len(result) != 2 or _PLAIN_TYPES.issuperset(map(type, result))


class _At:
    """Where a step was asked; put into words only where there is something to say."""

    __slots__ = ("operation", "state")

    def __init__(self, state: State, operation: Operation) -> None:
        self.state = state
        self.operation = operation

    def __str__(self) -> str:
        asked = self.operation
        argument = "" if asked.argument is None else f" {show(asked.argument, _SHOWN)}"
        return f"at {asked.f}{argument} (index {asked.invoke_index}) in the state {_text(self.state)}"


class UserModel:
    """A user's model that looks at what its steps answer.

    Attributes:
        remarks: what may be meant so, but often is not.
        details_read: those of `_DETAILS` that its steps have read so far.
        is_nondeterministic: whether it has returned an `AnyOf`. A state is then the set of all possible ones, which
            even a read may shrink, so the model's hints are not used.
    """

    def __init__(self, model: Model) -> None:
        from splitbrain.checkers.models.hidden_state import Sample  # noqa: PLC0415  (rule 4)

        self._model = model
        self.name = str(model.name)
        self.remarks: dict[str, str] = {}
        self.details_read: tuple[str, ...] = ()
        self.is_nondeterministic = False
        self._read: set[str] = set()
        self._watched = _watching(_DETAILS, self._read)
        self._has_effects = hasattr(model, "effect")
        # These are looked up for every operation, and `__getattr__` is slow to fail.
        for name in ("effect", "misfit"):
            if not hasattr(model, name):
                setattr(self, name, None)
        self._steps: dict[str, int] = {}
        self._written: dict[Any, State] = {}
        self._first: list[State] = []
        self._sample = Sample()
        self._kept: Kept | None = None
        self._no_reasons: dict[str, int] = {}

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__") or (name in {"effect", "reaches"} and self.is_nondeterministic):
            raise AttributeError(name)
        found = getattr(self._model, name)
        if name == "partition_key":
            return self._partition_key
        return self._saying_effects(found) if name == "effect" else found

    @cached_property
    def terms(self) -> ModelTerms:
        """What a reader must know of the model."""
        from splitbrain.checkers.models import terms  # noqa: PLC0415  (rule 4)

        return terms.terms_of(self._model)

    def _partition_key(self, operation: Operation) -> Hashable:
        try:
            key: Hashable = self._model.partition_key(operation)  # type: ignore[attr-defined]
            hash(key)
            show(key)
        except (Exception, SystemExit) as error:
            raise ModelError(
                f"partition_key of the model {self.name} failed at {operation.f} (index {operation.invoke_index}) "
                f"with {_words(error)}; it must return a string, a number or a tuple of those"
            ) from error
        return key

    def initial(self) -> State:
        """The state before the first operation."""
        try:
            state = self._model.initial()
        except (Exception, SystemExit) as error:
            raise ModelError(f"initial() of the model {self.name} failed with {_words(error)}") from error
        self._look_at(state, None)
        if isinstance(state, AnyOf) and not state.states:
            raise ModelError(f"initial() of the model {self.name} returned an empty AnyOf: give it a state")
        self._first = list(state.states) if isinstance(state, AnyOf) else [state]
        if self._kept is None:
            from splitbrain.checkers.models.hidden_state import Kept  # noqa: PLC0415  (rule 4)

            self._kept = Kept(self._model)
        return state

    def step(self, state: Any, operation: Operation, /) -> State | Inconsistent:
        """The model's answer.

        Raises:
            ModelError: it is none, or another one when asked again.
        """
        if type(state) is not AnyOf and not self.is_nondeterministic:
            return self._step(state, operation)
        self._notice_nondeterminism()
        states: set[State] = set()
        rejections = []
        for one in state.states if type(state) is AnyOf else (state,):
            after = self._step(one, operation)
            for result in after.states if isinstance(after, AnyOf) else (after,):
                if isinstance(result, Inconsistent):
                    rejections.append(result)
                else:
                    states.add(result)
        if not states:
            return min(rejections, key=repr, default=_NO_STATE)
        return states.pop() if len(states) == 1 else AnyOf(states)

    def _notice_nondeterminism(self) -> None:
        if not self.is_nondeterministic:
            self.is_nondeterministic, self._has_effects = True, False
            raise NewTraitError

    def _is_refusal(self, operation: Operation) -> bool:
        """Whether the result may say that an update did not happen, as it does for the built-in models."""
        is_false = operation.result is FALSE and operation.argument is not FALSE
        return is_false and operation.f in REFUSABLE and not self.terms.is_literal

    @cached_property
    def _result_watch(self) -> tuple[type[Operation], set[str]]:
        read: set[str] = set()
        return _watching(("result",), read), read

    def _ignores_result(self, state: State, operation: Operation) -> bool:
        watched, read = self._result_watch
        read.clear()
        unique = msgspec.structs.replace(
            operation, description=str(next(_probes))
        )  # for a model with a cache
        self._model.step(state, watched(*msgspec.structs.astuple(unique)))
        if not read:
            self.remarks.setdefault(
                "refusal",
                f"a {operation.f} that returned false was taken to have no effect, because step() of the model "
                f"{self.name} does not read its result; to turn this off, set as_recorded = True",
            )
        return not read

    def _ask(self, state: State, operation: Operation) -> State | Inconsistent:
        """Call the model's step once, and record the traits that this reveals."""
        try:
            if operation.result is FALSE and self._is_refusal(operation):
                if operation.f == "cas" and getattr(self._model, "uses_mismatch", False):
                    operation = msgspec.structs.replace(operation, status="mismatch")
                elif self._ignores_result(state, operation):
                    return state
            after = self._model.step(state, self._watched(*msgspec.structs.astuple(operation)))
        except (Exception, SystemExit) as error:
            at = _At(state, operation)
            raise ModelError(f"step of the model {self.name} failed {at} with {_words(error)}") from error
        if len(self._read) > len(self.details_read):
            self.details_read = tuple(sorted(self._read))
            raise NewTraitError
        if type(after) is AnyOf:
            self._notice_nondeterminism()
        return after

    def _step(self, state: State, operation: Operation) -> State | Inconsistent:
        before = hash(state)
        after = self._ask(state, operation)
        steps = self._steps[operation.f] = self._steps.get(operation.f, 0) + 1
        is_sampled = steps <= _REPEATED_FIRST or not steps % _REPEATED_EVERY
        if hash(state) != before:
            raise ImpureError(
                f"step() of the model {self.name} mutated the state {_At(state, operation)}: return a new state instead"
            )
        if not (is_sampled or self._has_effects):
            if after is state or type(after) is Inconsistent:
                return after
            if _is_plain_state(after):
                self._remember(state, operation, after)
                return after
        at = _At(state, operation)
        again = self._ask(state, operation) if is_sampled else after
        if isinstance(after, Inconsistent) and isinstance(again, Inconsistent):
            if self._says(operation) is Effect.OVERWRITE:
                raise ModelError(
                    f"effect() of the model {self.name} returned OVERWRITE, which means that the "
                    f"operation is possible in every state, but step() rejected it {at}: return "
                    "GENERAL"
                )
            self._remember(state, operation, after)
            return after
        self._look_at(after, at)
        if after != again:
            changed = "" if self._kept is None else " and ".join(self._kept.changed())
            raise ImpureError(
                f"step of the model {self.name} is not pure: {at} it returned {_text(after)}, then "
                f"{_text(again)}; it must be deterministic{changed and f', and {changed} changed'}"
            )
        self._look_at_kind(after, at)
        self._look_at_effect(operation, state, after, at)
        self._remember(state, operation, after)
        return after

    def _remember(self, state: State, operation: Operation, after: State) -> None:
        if operation.result is not FALSE or not self._is_refusal(
            operation
        ):  # else the answer may not be the model's
            self._sample.add((state, operation, after))

    def look_at_text(self, state: State, operation: Operation, after: State) -> None:
        """Whether a text, or None, that a valid order rests on is a state; see `checkers.models.reasons`.

        Raises:
            ModelError: it stands for a wrong answer.
        """
        from splitbrain.checkers.models.reasons import is_reason, is_said  # noqa: PLC0415  (rule 4)

        looks = self._no_reasons.get(operation.f, 0)
        if after == state or looks >= _LOOKS or self.is_nondeterministic:
            return
        asked = [(before, one) for before, one, _ in self._sample.steps[:_LOOKS]]
        if is_reason(self._model, state, operation, after, asked):
            raise ModelError(
                f"step() of the model {self.name} returned {_text(after)} {_At(state, operation)}, "
                "and does so for any wrong result: return "
                f"Inconsistent({'reason' if after is None else _text(after)}) to reject an "
                "operation"
            )
        self._no_reasons[operation.f] = looks + 1
        if isinstance(after, str) and " " in after and not is_said(state, operation, after):
            self.remarks.setdefault(
                "text",
                (
                    f"step() of the model {self.name} returned {_text(after)} {_At(state, operation)}, "
                    "which was treated as the next state; to reject the operation, return "
                    "Inconsistent(reason)"
                ),
            )

    def look_back(self) -> None:
        """Whether the steps that were asked would be answered the same again, whatever the model keeps in `self`.

        Raises:
            ImpureError: one is not.
        """
        from splitbrain.checkers.models.hidden_state import Sample, dependence  # noqa: PLC0415  (rule 4)

        if self._kept is None:
            return
        found = dependence(self._model, self._kept, self._sample)
        self._sample = Sample()
        if found is None:
            return
        state, operation, names = found
        on = " and ".join(names) or "something other than the state and the operation"
        raise ImpureError(
            f"step of the model {self.name} is not pure: its result {_At(state, operation)} depends on "
            f"{on}{(names and ', which changed during the check') or ''}; keep everything that results depend on in "
            "the state"
        )

    def _saying_effects(self, say: Callable[[Operation], Effect]) -> Callable[[Operation], Effect]:
        def effect(operation: Operation) -> Effect:
            said: object = say(operation)
            if isinstance(said, Effect):
                return Effect.GENERAL if self._is_refusal(operation) else said
            raise ModelError(
                f"effect of the model {self.name} says {_text(said)} of {operation.f} "
                f"(index {operation.invoke_index}): return a splitbrain.Effect, or GENERAL if in doubt"
            )

        return effect

    def _says(self, operation: Operation) -> Effect | None:
        return self.effect(operation) if self._has_effects else None

    def _look_at_effect(self, operation: Operation, state: State, after: State, at: _At) -> None:
        """Whether the step did what the model says of it; the searches rest on that."""
        says = self._says(operation)
        if says is None:
            return
        kind = attrgetter("f", "key", "argument", "result", *self.details_read)(operation)
        if says is Effect.PURE and after != state:
            wrong = f"PURE, which changes no state, but step made it {_text(after)}"
        elif says is Effect.OVERWRITE and self._written.setdefault(kind, after) != after:
            wrong = f"OVERWRITE, whose new state is always the same, but step made it {_text(self._written[kind])} and "
            wrong += _text(after)
        else:
            return
        raise ModelError(f"effect of the model {self.name} says {wrong} {at}: return GENERAL")

    def _look_at(self, state: State, at: _At | None) -> None:
        """Whether it is a value that can be remembered."""
        try:
            hash(state)
        except TypeError:
            kind = type(state).__name__
            where = "initial()" if at is None else f"step {at}"
            raise ModelError(
                f"{where} of the model {self.name} returned the state {_text(state)}, which is not hashable: "
                f"instead of a {kind} use a tuple, a frozenset or a frozen dataclass"
            ) from None
        by_identity = type(state).__eq__ is object.__eq__ and not isinstance(state, enum.Enum | type)
        if by_identity and getattr(state, "__dict__", None):
            kind = type(state).__name__
            raise ModelError(
                f"states of the model {self.name} are of the class {kind}, which compare by identity, so that equal "
                f"states differ: make {kind} a frozen dataclass"
            )

    def _look_at_kind(self, after: State, at: _At) -> None:
        """Whether it looks like a state at all."""
        advice = "step returns the next state, or Inconsistent(reason)"
        if after is Inconsistent:
            raise ModelError(
                f"step of the model {self.name} returned the class Inconsistent {at}: call it with a reason"
            )
        first = self._first[0] if self._first else self.initial()
        two = after if isinstance(after, tuple) and len(after) == 2 else ()
        if (
            (isinstance(after, bool) and not isinstance(first, bool))
            or (two and isinstance(two[0], bool) and not isinstance(first, tuple))
            or any(one is Inconsistent or isinstance(one, Inconsistent) for one in two)
        ):
            raise ModelError(f"step of the model {self.name} returned {_text(after)} {at}: {advice}")
        if after is None and first is not None:
            self.remarks.setdefault(
                "none",
                f"step of the model {self.name} returned None {at}, which was taken for a state; {advice}",
            )


class ModelTimeout(BaseException):
    """A call of a model does not return; no `Exception`, which the model might catch in its loop."""


@contextmanager
def returning(model: Model, seconds: float) -> Iterator[None]:
    """Ends a call of a user's model that goes on although the budget has run out.

    Raises:
        ModelError: there was one; it names the operation.
    """
    if not isinstance(model, UserModel):
        yield
        return
    from splitbrain.checkers.models.watchdog import PATIENCE_S, watchdog  # noqa: PLC0415  (rule 4)

    own = [inspect.unwrap(getattr(model, name)) for name in _OPTIONAL if callable(getattr(model, name, None))]
    codes = {UserModel.step.__code__, UserModel.initial.__code__}
    codes.update(one.__code__ for one in own if hasattr(one, "__code__"))

    def end(frame: FrameType) -> None:
        given = frame.f_locals
        operation = next((one for one in given.values() if isinstance(one, Operation)), None)
        at = "" if operation is None else f" {_At(given.get('state'), operation)}"
        raise ModelTimeout(
            f"{frame.f_code.co_name} of the model {model.name} does not return{at}: it still worked {PATIENCE_S:g} s "
            f"after the budget of {seconds:g} s had run out; look for a loop in it that never ends"
        )

    try:
        with watchdog(frozenset(codes), seconds, end):
            yield
    except ModelTimeout as endless:
        raise ModelError(str(endless)) from None


def look_back(model: Model) -> None:
    """Whether a verdict may rest on what a user's model answered; before it is told.

    Raises:
        ImpureError: it may not.
    """
    if isinstance(model, UserModel):
        model.look_back()


def remarks_of(model: Model) -> tuple[str, ...]:
    """What is to be said about the model beside the verdict."""
    return tuple(model.remarks.values()) if isinstance(model, UserModel) else ()


def _words(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"


def _text(thing: Any) -> str:
    text = repr(thing)
    return text if len(text) <= _SHOWN else text[: _SHOWN - 3] + "..."
