"""Finds out from a model's code whether it names `TRUE`, and whether it could tell that from Python's `True`.

The latter takes ``is``, ``case True``, or the type `bool`. The search covers all code and data that ``step`` can reach,
except those of splitbrain and the standard library. In doubt the answer is yes, which only costs time.
"""

from __future__ import annotations

import dis
import gc
import operator
import sys
from collections.abc import Callable, Iterator
from itertools import pairwise
from types import CodeType, FunctionType, ModuleType
from typing import Any

from splitbrain.checkers.history.values import Bool

_OBJECTS_MAX = 10_000
_KNOWN_PACKAGES = sys.stdlib_module_names | {"splitbrain"}
#: Names that inspect a type or an identity, or that reach code which this search cannot follow.
_SUSPECT_NAMES = frozenset({
    "type", "id", "is_", "is_not", "assertIs", "assertIsNot", "eval", "exec", "globals", "modules", "import_module",
    "__import__",
})  # fmt: skip
#: Right operands of ``is`` that are never Python's booleans.
_HARMLESS_OPERANDS = (None, "TRUE", "FALSE", "__class__")
_CALLED_FLAG = 1  # in the argument of LOAD_GLOBAL


def may_test_identity(step: object) -> bool:
    """Whether this function may test a value for being `True`, `False` or a `bool`."""
    return _reaches(
        step,
        lambda subject: (
            any(subject is test for test in (bool, operator.is_, operator.is_not))
            or (isinstance(subject, CodeType) and _has_test(subject))
            or (isinstance(subject, ModuleType) and not _is_known(subject.__name__))
        ),
    )


def names_recorded_booleans(step: object) -> bool:
    """Whether this function may use `TRUE`, `FALSE` or their class, as in ``result is TRUE``."""
    return _reaches(
        step,
        lambda subject: (
            subject is Bool
            or type(subject) is Bool
            or (isinstance(subject, CodeType) and not {"TRUE", "FALSE", "Bool"}.isdisjoint(subject.co_names))
        ),
    )


def _reaches(step: object, is_sought: Callable[[Any], bool]) -> bool:
    reached, pending = {id(step): step}, [step]
    while pending:
        subject = pending.pop()
        if len(reached) > _OBJECTS_MAX or is_sought(subject):
            return True
        new = {id(other): other for other in _references(subject) if id(other) not in reached}
        reached |= new
        pending += new.values()
    return False


def _is_known(module: object) -> bool:
    return str(module).partition(".")[0] in _KNOWN_PACKAGES


def _references(subject: Any) -> Iterator[Any]:
    if isinstance(subject, FunctionType):
        yield from (subject.__closure__, subject.__defaults__, subject.__kwdefaults__, vars(subject))
        if not _is_known(subject.__globals__.get("__name__")):
            for code in _nested(subject.__code__):
                yield code
                for value in map(subject.__globals__.get, code.co_names):
                    yield value
                    if isinstance(value, ModuleType) and not _is_known(value.__name__):
                        yield from map(vars(value).get, code.co_names)
    elif isinstance(subject, type):
        if not _is_known(subject.__module__):
            yield from (*vars(subject).values(), *subject.__bases__)
    elif not isinstance(subject, ModuleType):
        yield from gc.get_referents(subject)


def _nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _nested(constant)


def _has_test(code: CodeType) -> bool:
    if not _SUSPECT_NAMES.isdisjoint(code.co_names):
        return True
    for previous, current in pairwise(dis.get_instructions(code)):
        if current.opname == "IS_OP":
            is_named = (
                previous.opname in {"LOAD_CONST", "LOAD_GLOBAL", "LOAD_ATTR"} and not current.is_jump_target
            )
            if not is_named or previous.argval not in _HARMLESS_OPERANDS:
                return True
        is_call = current.opname == "LOAD_GLOBAL" and (current.arg or 0) & _CALLED_FLAG
        if current.opname == "IMPORT_NAME" or (current.argval == "bool" and not is_call):
            return True
    return False
