"""Collects the string constants in a user-defined model's code.

The reader (`checkers.interpret.recorded`) uses them to tell which names and values the model interprets itself, and
leaves those as they were recorded.
"""

from __future__ import annotations

import dis
import sys
from collections.abc import Iterable
from itertools import islice, pairwise
from types import CellType, CodeType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

from splitbrain.checkers.history import ModelTerms

#: The limits on the functions, classes and constants examined, and on the members of one collection.
_OBJECTS_MAX, _MEMBERS_MAX = 20_000, 500


def terms_of(model: Any) -> ModelTerms:
    """Collect the strings of a model's class, and of the functions, classes and constants that it refers to."""
    words: set[str] = set()
    attributes: set[str] = set()
    queue, seen = [model], {id(model)}
    for thing in islice(queue, _OBJECTS_MAX):  # grows while it is iterated
        if isinstance(thing, str):
            words.add(thing.removeprefix(":"))
        elif isinstance(thing, CodeType):
            attributes.update(thing.co_names)
        for part in islice(_parts(thing), _MEMBERS_MAX):
            if id(part) not in seen:
                seen.add(id(part))
                queue.append(part)
    return ModelTerms(
        frozenset(words),
        is_literal=bool(getattr(model, "as_recorded", False)),
        uses_keys=bool(getattr(model, "by_key", False)) or "key" in attributes,
    )


def _parts(thing: Any) -> Iterable[Any]:
    """Return the objects that this one refers to, without entering modules or library code."""
    parts: Iterable[Any] = ()
    if isinstance(thing, dict):
        parts = (part for pair in thing.items() for part in pair)
    elif isinstance(thing, tuple | list | set | frozenset):
        parts = thing
    elif isinstance(thing, CodeType):
        parts = _constants(thing)
    elif isinstance(thing, MethodType | staticmethod | classmethod):
        parts = (thing.__func__,)
    elif isinstance(thing, ModuleType) or _is_library(thing):
        parts = ()
    elif isinstance(thing, FunctionType):
        cells = (cell.cell_contents for cell in thing.__closure__ or () if cell != CellType())
        parts = (thing.__code__, *cells, *map(thing.__globals__.get, thing.__code__.co_names))
    elif isinstance(thing, type):  # a method may be named after its operation
        methods = (name for name, value in vars(thing).items() if isinstance(value, FunctionType))
        members = (
            value
            for name, value in vars(thing).items()
            if not name.startswith(("__", "_field")) or callable(value)
        )
        parts = (*thing.__bases__, *methods, *members)
    else:
        parts = (type(thing), *getattr(thing, "__dict__", {}).values())
    return parts


def _constants(code: CodeType) -> Iterable[Any]:
    """Return a code object's constants, except keyword and dataclass field names, which describe states only."""
    if code.co_name.startswith("__") and code.co_filename == "<string>":
        return ()
    pairs = pairwise(dis.get_instructions(code))
    return [
        instruction.argval
        for instruction, following in pairs
        if instruction.opname == "LOAD_CONST" and following.opname != "CALL_KW"
    ]


def _is_library(thing: Any) -> bool:
    owner = thing if isinstance(thing, type | FunctionType) else type(thing)
    package = str(owner.__module__).partition(".")[0]
    is_wrapper = isinstance(thing, SimpleNamespace) or package == "functools"
    return not is_wrapper and (package == "splitbrain" or package in sys.stdlib_module_names)
