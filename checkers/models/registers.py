"""Models of registers: one value, a string with appends, and several values with transactions.

A model's `step` returns the state after an operation, or `Inconsistent` if a correct object could not have given that
result. Its optional methods are described in `checkers.models.protocol`: `misfit` says why an operation does not belong
to the model at all, and `effect` says how an operation can change the state, which lets the search prune. A register
reduces each operation to a *code*: ``("read", value)``, ``("read",)`` if any value fits, ``("write", value)``,
``("cas", old, new)``, or ``("differs", old)`` for a failed cas. An operation's name is its `f`.

*Nil* is JSON's null, or None. `TRUE` and `FALSE` are JSON's booleans, which never equal a number. The status
``mismatch`` marks a compare-and-set (cas) that failed because the value differed.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from splitbrain.checkers.history import READS, WRITES, Operation
from splitbrain.checkers.history.values import FALSE, TRUE, Map, freeze, show, show_apart
from splitbrain.checkers.models.effects import Deferred, Effect, Inconsistent, State, Use
from splitbrain.checkers.models.protocol import Model, RegisterCode


def _unknown_f(model: str, operation: Operation, known: str) -> str:
    return f"model {model} does not support the operation {operation.f!r} (it supports {known})"


_MISFIT = Inconsistent("is not an operation of this model")


#: The models in which a read of null matches any value, each with the model in which it means an absent key.
LENIENT_MODELS = {
    "register": "etcd-register",
    "cas-register": "etcd-register",
    "multi-register": "strict-multi-register",
}

_READS_AND_WRITES = {**dict.fromkeys(READS, Use.RESULT), **dict.fromkeys(WRITES, Use.ARGUMENT)}


@dataclass(frozen=True, slots=True)
class Register:
    """A register for each key, with read, write and optionally compare-and-set and delete.

    The variants differ in two conventions. An ok read of nil either constrains nothing, as in Knossos, or shows that
    the key is absent, as in etcd (`strict_nil`). A failed cas either constrains nothing, or shows that the value
    differed (`uses_mismatch`).

    Attributes:
        name: the name of the model.
        start: the initial value of every key, in canonical form.
        cas: whether ``cas`` is supported; its argument is the pair ``[old, new]``.
        strict_nil: whether an ok read of nil means that the value is nil.
        uses_mismatch: whether a failed cas means that the value differed.
        delete: whether ``delete`` is supported; it makes the key absent (nil). Such a model also takes scans.
        atomic_scans: whether a scan reads all its keys at one moment, unless the history declares that.
    """

    name: str
    start: Hashable = None
    cas: bool = False
    strict_nil: bool = False
    uses_mismatch: bool = False
    delete: bool = False
    atomic_scans: bool | None = None

    @property
    def by_key(self) -> bool:
        """Each key is an independent object."""
        return True

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return {**_READS_AND_WRITES, "cas": Use.ARGUMENT, "delete": Use.NOTHING}

    def initial(self) -> State:
        return self.start

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`."""
        if operation.f in READS:
            return Effect.PURE
        if operation.f in WRITES or (self.delete and operation.f == "delete"):
            return Effect.OVERWRITE
        return Effect.GENERAL

    def register_code(self, operation: Operation) -> RegisterCode | None:
        """Return the operation's `RegisterCode`, or None if the model does not support it."""
        f, argument = operation.f, operation.argument
        if f in READS:
            fits_any_state = operation.result is None and not self.strict_nil
            return ("read",) if fits_any_state else ("read", operation.result)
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
        """See `checkers.models.protocol.misfit`."""
        if self.register_code(operation) is not None:
            return None
        if operation.f == "cas" and self.cas:
            return f"cas needs the pair [old, new], not {show(operation.argument)}"
        known = ["read", "write", *(["cas"] if self.cas else []), *(["delete"] if self.delete else [])]
        return _unknown_f(self.name, operation, ", ".join(known))


def _step_read(state: State, code: RegisterCode) -> State | Inconsistent:
    if len(code) == 1 or state == code[1]:
        return state
    return Inconsistent(_wrong_value_text(state, f"read {show(code[1])}"))


def _step_write(_state: State, code: RegisterCode) -> State | Inconsistent:
    return code[1]


def _step_cas(state: State, code: RegisterCode) -> State | Inconsistent:
    return (
        code[2] if state == code[1] else Inconsistent(_wrong_value_text(state, f"expected {show(code[1])}"))
    )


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


REPORTING_KV = "kv-with-results"
#: The result of an update that does not report the previous value.
NO_RESULT = "ok"


@dataclass(frozen=True, slots=True)
class ReportingKv:
    """A register for each key, whose updates return the previous value.

    A put or delete may instead return a boolean, which says whether the key existed.
    """

    register: Register
    name: str = REPORTING_KV
    by_key: bool = True
    uses_mismatch: bool = True

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return {**self.register.uses, **dict.fromkeys((*WRITES, "cas"), Use.BOTH), "delete": Use.RESULT}

    def initial(self) -> State:
        return self.register.start

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`."""
        return Effect.GENERAL if _reports_previous(operation) else self.register.effect(operation)

    def misfit(self, operation: Operation) -> str | None:
        """See `checkers.models.protocol.misfit`."""
        return self.register.misfit(operation)

    def step(self, state: State, operation: Operation, /) -> State | Inconsistent:
        """Check the reported previous value against the state, and then apply the operation to the register."""
        result = operation.result
        # Go clients return the empty string for an absent key.
        result_matches_state = result == state or (state is None and result == "")
        # A boolean result of a put or delete says whether the key existed, unless the put itself writes a boolean.
        if result in (TRUE, FALSE) and (operation.f == "delete" or _writes_no_boolean(operation)):
            result_matches_state = result_matches_state or bool(result) == (state is not None)
        if _reports_previous(operation) and not result_matches_state:
            return Inconsistent(_wrong_value_text(state, f"returned {show(result)}"))
        if operation.f in READS and result_matches_state:
            # The register itself would not accept "" for an absent key.
            return state
        after = self.register.step(state, operation)
        # A cas that correctly reported a previous value other than the expected one has failed, and changes nothing.
        return state if _reports_previous(operation) and isinstance(after, Inconsistent) else after


def _writes_no_boolean(operation: Operation) -> bool:
    return operation.f in WRITES and operation.argument not in (TRUE, FALSE)


def _reports_previous(operation: Operation) -> bool:
    """Whether the operation is an update whose result reveals the previous value."""
    # A cas that returns true, or repeats its argument, only acknowledges its success.
    is_acknowledgement = operation.f == "cas" and operation.result in (TRUE, operation.argument)
    return (
        operation.f not in READS
        and operation.status == "ok"
        and operation.result != NO_RESULT
        and not is_acknowledgement
    )


def reporting_kv(initial: Any) -> Model:
    """Create the model of registers whose updates have results, with this initial state."""
    return ReportingKv(
        Register(REPORTING_KV, freeze(initial), cas=True, strict_nil=True, uses_mismatch=True, delete=True)
    )


def _wrong_value_text(state: State, action: str) -> str:
    return f"{action} while the value was {show(state)}"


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
            # `Deferred` is an `Inconsistent` that formats its reason only on demand; most are never shown.
            return state if result == state else Deferred(partial(_wrong_string, operation.result, state))
        if not isinstance(argument, str):
            return _MISFIT
        return argument if f in WRITES else state + argument

    def reaches(self, state: str, operation: Operation) -> bool:
        """Whether appends can extend the state to what a read returned; see `checkers.models.reaches_of`."""
        if operation.f not in READS:
            return True
        result = "" if operation.result is None else operation.result
        return isinstance(result, str) and result.startswith(state)

    def misfit(self, operation: Operation) -> str | None:
        """See `checkers.models.protocol.misfit`."""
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


#: The value of a key whose initial value is unknown. The first read of the key determines it.
ANYTHING = ("anything",)


@dataclass(frozen=True, slots=True)
class MultiRegister:
    """Registers read and written in transactions: ``[["read", key, value], ["write", key, value], ...]``.

    The registers form one object, since a transaction may touch several of them. If operations also have an
    `Operation.key`, it names a group of registers, and each group is an independent object.

    Attributes:
        start: the initial values by key.
        default: the initial value of a key that is not in `start`; `ANYTHING` if it is unknown.
        strict_nil: whether an ok read of nil means that the value is nil; otherwise it constrains nothing.
    """

    start: Map = _NO_VALUES
    default: Hashable = None
    name: str = "multi-register"
    strict_nil: bool = False

    @property
    def by_key(self) -> bool:
        """Each group of registers is an independent object."""
        return True

    def initial(self) -> State:
        return self.start

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`."""
        steps = _transaction(operation)
        # If initial values are unknown, even a read changes the state, by revealing a key's value.
        reads_reveal = self.default is ANYTHING
        if (
            not reads_reveal
            and steps is not None
            and all(_without_colon(step[0]) in {"read", "r"} for step in steps)
        ):
            return Effect.PURE
        return Effect.GENERAL

    def step(self, state: Map, operation: Operation, /) -> State | Inconsistent:
        """See `Model.step`."""
        steps = _transaction(operation)
        if steps is None:
            return _MISFIT
        values = dict(state)
        for action, raw_key, value in steps:
            key = _without_colon(raw_key)
            if _without_colon(action) in {"write", "w"}:
                values[key] = value
            elif value is None and not (self.strict_nil and operation.status == "ok"):
                continue  # a read without a value constrains nothing
            elif values.get(key, self.default) is ANYTHING:
                values[key] = value  # the first read of an unknown key reveals its value
            elif values.get(key, self.default) != value:
                return Inconsistent(
                    _wrong_value_text(
                        values.get(key, self.default), f"read {show(value)} from key {show(key)}"
                    )
                )
        return Map(sorted(values.items(), key=lambda pair: show(pair[0])))

    def misfit(self, operation: Operation) -> str | None:
        """See `checkers.models.protocol.misfit`."""
        steps = _transaction(operation)
        if steps is not None and all(
            _without_colon(step[0]) in {"read", "r", "write", "w"} for step in steps
        ):
            return None
        malformed = operation.result if operation.status == "ok" else operation.argument
        return (
            f"{operation.f} needs [[read, key, value], [write, key, value], ...], not {show(malformed, 60)} "
            "(transactions of append and r are for --checker list-append)"
        )


def _transaction(operation: Operation) -> tuple[tuple[Hashable, Hashable, Hashable], ...] | None:
    """Return a transaction's steps, with the values that it read if it completed; None if it is malformed."""
    steps = operation.result if operation.status == "ok" else operation.argument
    if not isinstance(steps, tuple) or not all(isinstance(step, tuple) and len(step) == 3 for step in steps):
        return None
    return steps


def _without_colon(word: Hashable) -> Hashable:
    """Strip the colon of an EDN keyword, so that ``:read`` equals ``read``."""
    return word.removeprefix(":") if isinstance(word, str) else word


def string_kv(initial: Any) -> Model:
    """Create the model of strings with this initial state."""
    if initial is not None and not isinstance(initial, str):
        raise ValueError(f"initial value {show(freeze(initial))} of string-kv is not a string: give a string")
    return StringKv(initial or "")


def multi_register(initial: Any) -> MultiRegister:
    """Create the model of several registers with this initial state."""
    if not isinstance(initial, Mapping):
        return MultiRegister(default=ANYTHING if initial is None else freeze(initial))
    pairs = [(_without_colon(freeze(key)), freeze(value)) for key, value in initial.items()]
    return MultiRegister(start=Map(sorted(pairs, key=lambda pair: show(pair[0]))))


def strict_multi_register(initial: Any) -> Model:
    """Create the model of several registers, in which nil is a value, with this initial state."""
    start = multi_register(initial).start if isinstance(initial, Mapping) else _NO_VALUES
    default = None if isinstance(initial, Mapping) else freeze(initial)
    return MultiRegister(start, default, "strict-multi-register", strict_nil=True)


def _wrong_string(result: Hashable, state: str) -> str:
    result_text, state_text = show_apart("" if result is None else result, state)
    return f"returned {'null (an absent key)' if result is None else result_text} while the value was {state_text}"
