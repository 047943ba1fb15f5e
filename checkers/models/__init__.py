"""Models: what a correct object answers when operations are applied to it one at a time.

Rules of this module
    1. A model is a value with a ``name``, an ``initial()`` state and a pure ``step``. States are hashable
       and never changed in place. `Inconsistent` is the answer to an operation that a correct object in
       that state would not have completed so; its reason is a clause that completes "... but".
    2. `step` sees an `Operation` in canonical form (`checkers.history.values`): ``argument`` is what was asked,
       ``result`` what was answered. For ``info`` operations the result is unknown (None): `step` tells
       what the operation does *if* it takes effect.
    3. What a model says about itself beyond that only makes checking faster, or more exact:
       ``by_key`` (each key is an object of its own, checked apart), ``uses_mismatch`` (a refused
       compare-and-set says that the value differed), ``uses_revisions``
       (`Operation.revision` counts), ``effect`` (see `Effect`), ``register_code``
       (the object is a register, see `RegisterCode`). Leave out what you are not sure of.
    4. ``uses`` declares which arguments and results `step` looks at (`checkers.judge.usage`), and ``uses_process``
       that it looks at `Operation.process`.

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

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from splitbrain._lazily import found_at
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import Map, freeze
from splitbrain.checkers.models.effects import Effect, Inconsistent, State
from splitbrain.checkers.models.locks import LOCKS
from splitbrain.checkers.models.objects import OBJECTS
from splitbrain.checkers.models.protocol import (
    Model,
    RegisterCode,
    by_key,
    details_of,
    effect_of,
    misfit,
    partition_of,
    reaches_of,
    register_code,
    uses_mismatch,
    uses_of,
    uses_process,
    uses_revisions,
)
from splitbrain.checkers.models.registers import (
    ANYTHING,
    REPORTING_KV,
    MultiRegister,
    Register,
    StringKv,
    multi_register,
    reporting_kv,
    strict_multi_register,
    string_kv,
)
from splitbrain.checkers.models.revisions import REVISION_MODELS
from splitbrain.checkers.models.versioned import versioned_kv

__all__ = [
    "ANYTHING",
    "MODELS",
    "Effect",
    "Inconsistent",
    "Map",
    "Model",
    "MultiRegister",
    "Operation",
    "Register",
    "RegisterCode",
    "State",
    "StringKv",
    "by_key",
    "details_of",
    "effect_of",
    "freeze",
    "misfit",
    "model_by_name",
    "partition_of",
    "reaches_of",
    "register_code",
    "uses_mismatch",
    "uses_of",
    "uses_process",
    "uses_revisions",
]


def _register(name: str, **variant: bool) -> Callable[[Any], Model]:
    return lambda initial: Register(name, freeze(initial), **variant)


#: Models by name: each makes the model from an initial value (None: the model's own).
MODELS: dict[str, Callable[[Any], Model]] = {
    "cas-register": _register("cas-register", cas=True),
    "etcd-register": _register("etcd-register", cas=True, strict_nil=True, uses_mismatch=True),
    "kv": _register("kv", cas=True, strict_nil=True, uses_mismatch=True, delete=True),
    REPORTING_KV: reporting_kv,
    "multi-register": multi_register,
    "register": _register("register"),
    "strict-multi-register": strict_multi_register,
    "string-kv": string_kv,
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
        """Keep the name that `checkers.judge.choice.default_model` had here."""
        return found_at(__name__, {"default_model": "checkers.judge.choice"}, name)
