"""Recognizes a model that was written for the released constants `TRUE` and `FALSE`, as in ``result is TRUE``.

With Python's booleans such a test would silently be false, and no data shows that. The search covers all objects that
``step`` refers to, except those of splitbrain and the standard library. In doubt the answer is yes, which costs time.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from types import CodeType, FunctionType, ModuleType
from typing import Any

from splitbrain.checkers.history.values import Bool

_OBJECTS_MAX = 10_000
_KNOWN_PACKAGES = sys.stdlib_module_names | {"splitbrain"}
_NAMES = frozenset({"TRUE", "FALSE", "Bool"})


def names_recorded_booleans(step: object) -> bool:
    """Whether this function may use `TRUE`, `FALSE` or their class."""
    reached, pending = {id(step): step}, [step]
    while pending:
        subject = pending.pop()
        has_name = isinstance(subject, CodeType) and not _NAMES.isdisjoint(subject.co_names)
        if has_name or subject is Bool or type(subject) is Bool or len(reached) > _OBJECTS_MAX:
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
