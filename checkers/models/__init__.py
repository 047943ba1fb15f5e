"""Models: what a correct object answers when operations are applied to it one at a time.

Rules of this module
    1. A model is a value with a ``name``, an ``initial()`` state and a pure ``step``. States are hashable
       and never changed in place. `Inconsistent` is the answer to an operation that a correct object in
       that state would not have completed so; its reason is a clause that completes "... but".
    2. `step` sees an `Operation` in canonical form (`checkers.values`): ``argument`` is what was asked,
       ``result`` what was answered. For ``info`` operations the result is unknown (None): `step` tells
       what the operation does *if* it takes effect.
    3. What a model says about itself beyond that only makes checking faster, or more exact:
       ``by_key`` (each key is an object of its own, checked apart), ``uses_mismatch`` (a refused
       compare-and-set says that the value differed), ``uses_revisions``
       (`Operation.revision` counts), ``effect`` (see `Effect`), ``register_code``
       (the object is a register, see `RegisterCode`). Leave out what you are not sure of.
    4. ``uses`` declares which arguments and results `step` looks at (`checkers.usage`), and ``uses_process`` that it
       looks at `Operation.process`.

A user's own model is a class of ten lines:

>>> class MaxRegister:
...     name = "max-register"
...     by_key = True
...     def initial(self):
...         return 0
...     def step(self, state, operation):
...         if operation.f == "write":
...             return max(state, operation.argument)
...         if operation.result == state:
...             return state
...         return Inconsistent(f"the maximum is {state}")
>>> isinstance(MaxRegister(), Model)
True
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

from splitbrain._lazily import found_at
from splitbrain.checkers.history import READS, WRITES, Operation
from splitbrain.checkers.models.effects import Effect, Inconsistent, State
from splitbrain.checkers.models.locks import LOCKS
from splitbrain.checkers.models.objects import OBJECTS
from splitbrain.checkers.models.revisions import REVISION_MODELS
from splitbrain.checkers.models.versioned import versioned_kv
from splitbrain.checkers.usage import Use
from splitbrain.checkers.values import Map, freeze, show, show_apart


@runtime_checkable
class Model(Protocol):
    """A sequential specification: how a correct object behaves when operations are applied one at a time.

    A model has a `name`, an `initial` state and a pure `step` function. States must be hashable and are never
    modified in place. Optional attributes, such as `by_key` and `effect`, make checks faster; see docs/own-model.md.
    """

    @property
    def name(self) -> str:
        """The name of the model in verdicts."""
        ...

    def initial(self) -> State:
        """Return the state before the first operation. It must be hashable."""
        ...

    def step(self, state: Any, operation: Operation, /) -> State | Inconsistent:
        """Return the state after the operation, or `Inconsistent` if the operation is illegal in `state`."""
        ...


#: What a register operation is, for the algorithms that know registers: ``("read", value)``,
#: ``("write", value)``, ``("cas", old, new)`` for one that took effect, ``("differs", value)`` for a
#: compare-and-set refused because the value was another one.
RegisterCode = tuple[Hashable, ...]


def by_key(model: Model) -> bool:
    """Whether each key is an object of its own (P-compositionality); False unless the model says so."""
    return bool(getattr(model, "by_key", False)) and not hasattr(model, "partition_key")


def partition_of(model: Model) -> Callable[[Operation], Hashable]:
    """Return the function that names the independent object to which an operation belongs."""
    default = attrgetter("key") if by_key(model) else lambda _operation: None
    return getattr(model, "partition_key", default)


def uses_mismatch(model: Model) -> bool:
    """Whether ``step`` understands operations with the status ``mismatch``; False unless it says so."""
    return bool(getattr(model, "uses_mismatch", False))


def uses_revisions(model: Model) -> bool:
    """Whether ``step`` looks at the revisions that were told; False unless it says so."""
    return bool(getattr(model, "uses_revisions", False))


def uses_process(model: Model) -> bool:
    """Whether ``step`` looks at the process of an operation; False unless it says so."""
    return bool(getattr(model, "uses_process", False))


def details_of(model: Model) -> tuple[str, ...]:
    """Return the attributes of `Operation` that ``step`` looks at, other than f, argument, result and status."""
    declared = {"key": not by_key(model), "revision": uses_revisions(model), "process": uses_process(model)}
    return (*(name for name, is_used in declared.items() if is_used), *getattr(model, "details_read", ()))


def uses_of(model: Model) -> Mapping[str, Use] | None:
    """The operations that the model knows and the parts of them that it uses; None if it does not say."""
    uses = getattr(model, "uses", None)
    return uses if isinstance(uses, Mapping) else None


def effect_of(model: Model, operation: Operation) -> Effect:
    """The model's word on the operation's effect; GENERAL, which is always sound, where it is silent."""
    if operation.status == "mismatch" and not uses_revisions(model):
        return Effect.PURE
    say: Callable[[Operation], Effect] | None = getattr(model, "effect", None)
    return say(operation) if say is not None else Effect.GENERAL


def register_code(model: Model, operation: Operation) -> RegisterCode | None:
    """The operation as one of a register, or None where the model is no register."""
    say: Callable[[Operation], RegisterCode | None] | None = getattr(model, "register_code", None)
    return say(operation) if say is not None else None


def reaches_of(model: Model) -> Callable[[State, Operation], bool] | None:
    """What the model says of states that can be grown into one that an operation fits; None where it is silent."""
    return getattr(model, "reaches", None)


def misfit(model: Model, operation: Operation) -> str | None:
    """Why the model cannot speak of that operation at all, as a clause; None where it can."""
    say: Callable[[Operation], str | None] | None = getattr(model, "misfit", None)
    return say(operation) if say is not None else None


def _unknown_f(model: str, operation: Operation, known: str) -> str:
    return f"model {model} does not support the operation {operation.f!r} (it supports {known})"


_MISFIT = Inconsistent("is not an operation of this model")


_READS_AND_WRITES = {**dict.fromkeys(READS, Use.RESULT), **dict.fromkeys(WRITES, Use.ARGUMENT)}


@dataclass(frozen=True, slots=True)
class Register:
    """A register per key: read, write and, where ``cas`` is True, compare-and-set.

    The four variants differ in two questions. *What does an ok read of nil say?* Nothing at all
    (``strict_nil`` False: the convention of Knossos), or that the key is absent (True: etcd). *What does a
    refused cas say?* Nothing (``uses_mismatch`` False), or that the value differed (True).

    Attributes:
        name: name of the model.
        start: initial value of every key, in canonical form.
        cas: whether ``cas`` is understood; its argument is the pair ``[old, new]``.
        strict_nil: whether an ok read of nil means that the value is nil.
        uses_mismatch: whether a refused cas constrains.
        delete: whether ``delete`` is understood: it makes the key absent (nil).
    """

    name: str
    start: Hashable = None
    cas: bool = False
    strict_nil: bool = False
    uses_mismatch: bool = False
    delete: bool = False

    @property
    def by_key(self) -> bool:
        """Each key is an object of its own."""
        return True

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return {**_READS_AND_WRITES, "cas": Use.ARGUMENT, "delete": Use.NOTHING}

    def initial(self) -> State:
        """The state before the first operation."""
        return self.start

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`."""
        if operation.f in READS:
            return Effect.PURE
        if operation.f in WRITES or (self.delete and operation.f == "delete"):
            return Effect.OVERWRITE
        return Effect.GENERAL

    def register_code(self, operation: Operation) -> RegisterCode | None:
        """The operation in the words of `RegisterCode`; ``("read",)`` is a read that says nothing."""
        f, argument = operation.f, operation.argument
        if f in READS:
            silent = operation.result is None and not self.strict_nil
            return ("read",) if silent else ("read", operation.result)
        if f in WRITES:
            return ("write", argument)
        if f == "cas" and self.cas and isinstance(argument, tuple) and len(argument) == 2:
            return ("differs", argument[0]) if operation.status == "mismatch" else ("cas", *argument)
        if f == "delete" and self.delete:
            return ("write", None)
        return None

    def step(self, state: State, operation: Operation, /) -> State | Inconsistent:
        """See `Model.step`."""
        code = self.register_code(operation)
        if code is None:
            return _MISFIT
        return _REGISTER_STEPS[str(code[0])](state, code)

    def misfit(self, operation: Operation) -> str | None:
        """See the function `misfit`."""
        if self.register_code(operation) is not None:
            return None
        if operation.f == "cas" and self.cas:
            return f"cas needs the pair [old, new], not {show(operation.argument)}"
        known = ["read", "write", *(["cas"] if self.cas else []), *(["delete"] if self.delete else [])]
        return _unknown_f(self.name, operation, ", ".join(known))


def _step_read(state: State, code: RegisterCode) -> State | Inconsistent:
    if len(code) == 1 or state == code[1]:
        return state
    return Inconsistent(_holds(state, f"read {show(code[1])}"))


def _step_write(_state: State, code: RegisterCode) -> State | Inconsistent:
    return code[1]


def _step_cas(state: State, code: RegisterCode) -> State | Inconsistent:
    return code[2] if state == code[1] else Inconsistent(_holds(state, f"expected {show(code[1])}"))


def _step_differs(state: State, code: RegisterCode) -> State | Inconsistent:
    if state != code[1]:
        return state
    return Inconsistent(f"failed its comparison although the value was the expected {show(state)}")


_REGISTER_STEPS: dict[str, Callable[[State, RegisterCode], State | Inconsistent]] = {
    "read": _step_read,
    "write": _step_write,
    "cas": _step_cas,
    "differs": _step_differs,
}


def _holds(state: State, saw: str) -> str:
    return f"{saw} while the value was {show(state)}"


@dataclass(frozen=True, slots=True)
class StringKv:
    """A map of strings: ``get``, ``put`` and ``append`` per key; an absent key is the empty string."""

    start: str = ""
    name: str = "string-kv"
    by_key: bool = True

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return {**_READS_AND_WRITES, "append": Use.ARGUMENT}

    def initial(self) -> State:
        """The state before the first operation."""
        return self.start

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`."""
        if operation.f in READS:
            return Effect.PURE
        return Effect.OVERWRITE if operation.f in WRITES else Effect.BLIND

    def step(self, state: str, operation: Operation, /) -> State | Inconsistent:
        """See `Model.step`."""
        f, argument = operation.f, operation.argument
        if f in READS:
            result = "" if operation.result is None else operation.result
            if result == state:
                return state
            got, held = show_apart(result, state)
            if operation.result is None:
                got = "null (an absent key)"
            return Inconsistent(f"returned {got} while the value was {held}")
        if not isinstance(argument, str):
            return _MISFIT
        return argument if f in WRITES else state + argument

    def reaches(self, state: str, operation: Operation) -> bool:
        """A string grows at its end until something is put in its place."""
        if operation.f not in READS:
            return True
        result = "" if operation.result is None else operation.result
        return isinstance(result, str) and result.startswith(state)

    def misfit(self, operation: Operation) -> str | None:
        """See the function `misfit`."""
        if operation.f in READS:
            is_text = isinstance(operation.result, str | None)
            return (
                None if is_text else f"{operation.f} must return a string, not {show(operation.result, 60)}"
            )
        if operation.f not in WRITES and operation.f != "append":
            return _unknown_f(self.name, operation, "get, put, append")
        if isinstance(operation.argument, str):
            return None
        return f"{operation.f} needs a string, not {show(operation.argument)}"


_NO_VALUES = Map()


#: The initial value of a key of which nobody said what it is.
ANYTHING = ("anything",)


@dataclass(frozen=True, slots=True)
class MultiRegister:
    """Registers read and written in transactions: ``[["read", key, value], ["write", key, value], ...]``.

    A read of nil says nothing, unless `strict_nil`. The keys are one object: a transaction may touch several of them.
    Where operations have a key as well, that of a group, each group is an object of its own. Where no initial value is
    given, nobody knows what a key held at first, and the first read of it settles that.

    Attributes:
        start: initial values by key; ``default`` for a key that is not in it.
        default: see ``start``; `ANYTHING` where it is not known.
        strict_nil: an ok read of nil found nil.
    """

    start: Map = _NO_VALUES
    default: Hashable = None
    name: str = "multi-register"
    strict_nil: bool = False

    @property
    def by_key(self) -> bool:
        """Each group is an object of its own."""
        return True

    def initial(self) -> State:
        """The state before the first operation."""
        return self.start

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`."""
        steps = _transaction(operation)
        settles = self.default is ANYTHING  # then even a read may change what is known of a key
        if not settles and steps is not None and all(_plain(step[0]) in {"read", "r"} for step in steps):
            return Effect.PURE
        return Effect.GENERAL

    def step(self, state: Map, operation: Operation, /) -> State | Inconsistent:
        """See `Model.step`."""
        steps = _transaction(operation)
        if steps is None:
            return _MISFIT
        values = dict(state)
        for what, raw_key, value in steps:
            key = _plain(raw_key)
            if _plain(what) in {"write", "w"}:
                values[key] = value
            elif value is None and not (self.strict_nil and operation.status == "ok"):
                continue
            elif values.get(key, self.default) is ANYTHING:
                values[key] = value
            elif values.get(key, self.default) != value:
                return Inconsistent(
                    _holds(values.get(key, self.default), f"read {show(value)} from key {show(key)}")
                )
        return Map(sorted(values.items(), key=lambda pair: show(pair[0])))

    def misfit(self, operation: Operation) -> str | None:
        """See the function `misfit`."""
        steps = _transaction(operation)
        if steps is not None and all(_plain(step[0]) in {"read", "r", "write", "w"} for step in steps):
            return None
        wrong = operation.result if operation.status == "ok" else operation.argument
        return (
            f"{operation.f} needs [[read, key, value], [write, key, value], ...], not {show(wrong, 60)} "
            "(transactions of append and r are for --checker list-append)"
        )


def _transaction(operation: Operation) -> tuple[tuple[Hashable, Hashable, Hashable], ...] | None:
    """The steps of a transaction with the values it saw where it completed, None where it is none."""
    steps = operation.result if operation.status == "ok" else operation.argument
    if not isinstance(steps, tuple) or not all(isinstance(step, tuple) and len(step) == 3 for step in steps):
        return None
    return steps


def _plain(word: Hashable) -> Hashable:
    """A keyword without its colon: ``:read`` in EDN is ``read`` elsewhere."""
    return word.removeprefix(":") if isinstance(word, str) else word


def _register(name: str, **variant: bool) -> Callable[[Any], Model]:
    return lambda initial: Register(name, freeze(initial), **variant)


def _string_kv(initial: Any) -> Model:
    if initial is not None and not isinstance(initial, str):
        raise ValueError(f"initial value {show(freeze(initial))} of string-kv is not a string: give a string")
    return StringKv(initial or "")


def _multi_register(initial: Any) -> MultiRegister:
    if not isinstance(initial, Mapping):
        return MultiRegister(default=ANYTHING if initial is None else freeze(initial))
    pairs = [(_plain(freeze(key)), freeze(value)) for key, value in initial.items()]
    return MultiRegister(start=Map(sorted(pairs, key=lambda pair: show(pair[0]))))


def _strict_multi_register(initial: Any) -> Model:
    start = _multi_register(initial).start if isinstance(initial, Mapping) else _NO_VALUES
    default = None if isinstance(initial, Mapping) else freeze(initial)
    return MultiRegister(start, default, "strict-multi-register", strict_nil=True)


#: Models by name: each makes the model from an initial value (None: the model's own).
MODELS: dict[str, Callable[[Any], Model]] = {
    "cas-register": _register("cas-register", cas=True),
    "etcd-register": _register("etcd-register", cas=True, strict_nil=True, uses_mismatch=True),
    "kv": _register("kv", cas=True, strict_nil=True, uses_mismatch=True, delete=True),
    "multi-register": _multi_register,
    "register": _register("register"),
    "strict-multi-register": _strict_multi_register,
    "string-kv": _string_kv,
    "versioned-kv": versioned_kv,
    **LOCKS,
    **OBJECTS,
    **REVISION_MODELS,
}


def model_by_name(name: str, initial: Any = None) -> Model:
    """The model of that name.

    Args:
        name: one of `MODELS`.
        initial: the object's value before the history, as JSON; None for the model's own.

    Raises:
        ValueError: for an unknown name, naming the known ones.

    >>> model_by_name("cas-register", initial=0).initial()
    0
    >>> model_by_name("regster")
    Traceback (most recent call last):
    ...
    ValueError: unknown model 'regster'; did you mean 'register'?
    """
    make = MODELS.get(name)
    if make is None:
        import difflib  # noqa: PLC0415  (only for the message)

        close = difflib.get_close_matches(name, MODELS, n=1)
        hint = f"did you mean {close[0]!r}?" if close else f"known models: {', '.join(sorted(MODELS))}"
        raise ValueError(f"unknown model {name!r}; {hint}")
    return make(initial)


if not TYPE_CHECKING:  # which would accept any name

    def __getattr__(name: str) -> Any:
        """Keep the name that `checkers.choice.default_model` had here."""
        return found_at(__name__, {"default_model": "checkers.choice"}, name)
