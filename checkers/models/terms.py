"""Collects the string constants in a user-defined model's code.

When a history file is read (`checkers.interpret.recorded`), common names and values are normally translated into those
of the built-in models, such as ``incr`` into ``add``. A user's model that mentions such a string presumably handles it
itself, so the reader must leave it as it was recorded. This module finds those strings by walking, breadth first, over
everything that the model refers to.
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
    strings: set[str] = set()
    attribute_names: set[str] = set()
    queue, visited_ids = [model], {id(model)}
    for item in islice(queue, _OBJECTS_MAX):  # grows while it is iterated
        if isinstance(item, str):
            strings.add(item.removeprefix(":"))
        elif isinstance(item, CodeType):
            attribute_names.update(item.co_names)
        for part in islice(_referents(item), _MEMBERS_MAX):
            if id(part) not in visited_ids:
                visited_ids.add(id(part))
                queue.append(part)
    return ModelTerms(
        frozenset(strings),
        is_literal=bool(getattr(model, "as_recorded", False)),
        uses_keys=bool(getattr(model, "by_key", False)) or "key" in attribute_names,
    )


def _referents(item: Any) -> Iterable[Any]:
    """Return the objects that this one refers to, without entering modules or library code."""
    parts: Iterable[Any] = ()
    if isinstance(item, dict):
        parts = (part for pair in item.items() for part in pair)
    elif isinstance(item, tuple | list | set | frozenset):
        parts = item
    elif isinstance(item, CodeType):
        parts = _constants(item)
    elif isinstance(item, MethodType | staticmethod | classmethod):
        parts = (item.__func__,)
    elif isinstance(item, ModuleType) or _is_library(item):
        parts = ()
    elif isinstance(item, FunctionType):
        # An empty closure cell equals `CellType()`, and has no contents to read.
        cells = (cell.cell_contents for cell in item.__closure__ or () if cell != CellType())
        parts = (item.__code__, *cells, *map(item.__globals__.get, item.__code__.co_names))
    elif isinstance(item, type):  # a method may be named after its operation
        methods = (name for name, value in vars(item).items() if isinstance(value, FunctionType))
        # Skip data such as ``__doc__`` and a named tuple's ``_fields``, whose strings are not about operations.
        members = (
            value
            for name, value in vars(item).items()
            if not name.startswith(("__", "_field")) or callable(value)
        )
        parts = (*item.__bases__, *methods, *members)
    else:
        parts = (type(item), *getattr(item, "__dict__", {}).values())
    return parts


def _constants(code: CodeType) -> Iterable[Any]:
    """Return a code object's constants, except keyword and dataclass field names, which describe states only."""
    # A method that `dataclass` generated has a dunder name and no source file.
    if code.co_name.startswith("__") and code.co_filename == "<string>":
        return ()
    # The constant that is loaded just before `CALL_KW` is the tuple of the call's keyword names.
    pairs = pairwise(dis.get_instructions(code))
    return [
        instruction.argval
        for instruction, following in pairs
        if instruction.opname == "LOAD_CONST" and following.opname != "CALL_KW"
    ]


def _is_library(item: Any) -> bool:
    """Whether the object belongs to splitbrain or the standard library, and is not just a wrapper of user code."""
    owner = item if isinstance(item, type | FunctionType) else type(item)
    package = str(owner.__module__).partition(".")[0]
    is_wrapper = isinstance(item, SimpleNamespace) or package == "functools"
    return not is_wrapper and (package == "splitbrain" or package in sys.stdlib_module_names)
