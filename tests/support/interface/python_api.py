"""The Python names that a release promised, and whether today's code still honours them.

A name is described as `attribute`, `constant VALUE`, `keys KEY ...`, `same as NAME`, `def (PARAMETERS)`,
`async def (PARAMETERS)`, `class (PARAMETERS)` or `exception BASE ... (PARAMETERS)`.
"""

from __future__ import annotations

import ast
import contextlib
import enum
import functools
import importlib
import inspect
import re
from collections.abc import Mapping
from inspect import Parameter
from pathlib import Path

PACKAGES = ("splitbrain", "checkers", "harness", "nemesis", "raft")
ROOTS = "|".join(PACKAGES)
IMPORT = re.compile(rf"from ((?:{ROOTS})[\w.]*) import (\([^)]*\)|[\w, ]+)")
DOTTED = re.compile(rf"(?<![\w./-])(?:{ROOTS})(?:\.\w+)+")
OPERATORS = re.compile(r"__(len|a?iter|getitem|contains|call|a?enter|bool|await|or|add)__")
POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
LITERAL_CHARS_MAX = 40
INSTANCE_ATTRIBUTE = object()


def resolve(name):
    """Return the object with a dotted name, or raise `LookupError`. A colon, if any, ends the module's name."""
    module, colon, rest = name.partition(":")
    if not colon:
        return resolve(qualify(name))
    try:
        found = importlib.import_module(module)
        for part in filter(None, rest.split(".")):
            is_of_instance = isinstance(found, type) and not hasattr(found, part) and part in members(found)
            found = INSTANCE_ATTRIBUTE if is_of_instance else getattr(found, part)
    except (ImportError, AttributeError) as error:
        raise LookupError(name) from error
    return found


def qualify(name):
    """Put a colon after the longest prefix that is a module."""
    parts = name.split(".")
    for count in range(len(parts), 0, -1):
        with contextlib.suppress(ImportError):
            importlib.import_module(module := ".".join(parts[:count]))
            return f"{module}:{'.'.join(parts[count:])}"
    raise LookupError(name)


def is_ours(cls):
    return cls.__module__.partition(".")[0] in PACKAGES


@functools.cache
def members(cls):
    """The public members of a class, including the attributes that its methods assign."""
    names = set()
    for base in filter(is_ours, cls.__mro__):
        names |= {*vars(base), *inspect.get_annotations(base)}
        names |= assigned_attributes(inspect.getfile(base)).get(base.__name__, set())
    return sorted(name for name in names if not name.startswith("_") or OPERATORS.fullmatch(name))


@functools.cache
def assigned_attributes(file):
    return {
        cls.name: {
            node.attr
            for node in ast.walk(cls)
            if isinstance(node, ast.Attribute)
            and isinstance(node.ctx, ast.Store)
            and getattr(node.value, "id", "") == "self"
        }
        for cls in ast.parse(Path(file).read_bytes()).body
        if isinstance(cls, ast.ClassDef)
    }


def promised_names(tree, prefix):
    """Yield the names in each `__all__` of a source tree, then candidates from its manual and examples."""
    for package in PACKAGES:
        for file in sorted((tree / package).rglob("*.py")):
            if re.search(r"^(from .* import )?__all__", file.read_text(), re.MULTILINE):
                module = ".".join(file.relative_to(tree).with_suffix("").parts).removesuffix(".__init__")
                module = module if package == "splitbrain" else prefix + module
                yield from (f"{module}:{name}" for name in importlib.import_module(module).__all__)
    patterns = ("README.md", "docs/*.md", "examples/**/*.py", "examples/**/*.md")
    for file in sorted(file for pattern in patterns for file in tree.glob(pattern)):
        text = file.read_text()
        dotted = DOTTED.findall(text)
        for module, imported in IMPORT.findall(text):
            for name, alias in re.findall(r"(\w+)(?: as (\w+))?", imported):
                used = re.findall(rf"(?<![\w.]){alias or name}(\.\w+)", text)
                dotted += [f"{module}.{name}{member}" for member in ("", *used)]
        for name in dotted:
            with contextlib.suppress(LookupError):
                yield qualify(name if name.startswith("splitbrain.") else prefix + name)


def snapshot(tree, prefix):
    """Describe each promised name of the imported source tree, whose packages are below `prefix`."""
    described, first_names = {}, {}
    for name in dict.fromkeys(promised_names(tree, prefix)):
        try:
            value = resolve(name)
        except LookupError:  # prose, or a file such as splitbrain.toml
            continue
        if re.search(r"[:.]_(?!_)", name):  # docs/limits.md cites private constants
            continue
        if name.endswith("__version__") or isinstance(value, int | float):  # a limit may be raised
            described[name] = "attribute"
        elif not isinstance(value, type) or not is_ours(value):
            described[name] = describe(value)
        elif first_names.setdefault(value, name) != name:
            described[name] = f"same as {first_names[value]}"
        else:
            described[name] = describe(value)
            described |= {f"{name}.{one}": describe(resolve(f"{name}.{one}")) for one in members(value)}
    return described


def describe(value):
    if isinstance(value, type) and issubclass(value, BaseException):
        bases = " ".join(base.__name__ for base in value.__mro__[1:-2])
        return f"exception {bases} {parameters_text(value)}"
    if isinstance(value, type):
        return f"class {parameters_text(value)}"
    if inspect.isfunction(inspect.unwrap(value)) or inspect.ismethod(value):
        return f"{'async ' * inspect.iscoroutinefunction(value)}def {parameters_text(value)}"
    if isinstance(value, Mapping) and value and all(isinstance(key, str) for key in value):
        return f"keys {' '.join(sorted(value))}"
    if isinstance(value, enum.Enum):
        value = value.value
    is_constant = isinstance(value, str | int | float) and literal(value) is not ...
    return f"constant {value!r}" if is_constant else "attribute"


def literal(value):
    """The value if it is a short literal, else an ellipsis."""
    is_plain = value is None or (isinstance(value, int | float | str) and not isinstance(value, enum.Enum))
    return value if is_plain and len(repr(value)) <= LITERAL_CHARS_MAX and repr(value) != "inf" else ...


def parameters_text(value):
    if isinstance(value, enum.EnumType) or getattr(value, "_is_protocol", False):
        return "()"
    try:
        parameters = inspect.signature(value).parameters.values()
    except ValueError:  # a constructor that is inherited from a built-in class
        return "(*args)"
    plain = [
        Parameter(one.name, one.kind, default=one.empty if one.default is one.empty else literal(one.default))
        for one in parameters
        if one.name != "self"
    ]
    return str(inspect.Signature(plain)).replace("=Ellipsis", "=...")


def parse_parameters(text):
    return inspect.signature(eval(f"lambda {text[text.index('(') + 1 : -1]}: None")).parameters


def breaks(name, old):
    """Yield each way in which today's code breaks a program that relied on the description of a name."""
    try:
        value = resolve(name)
        if old.startswith("same as "):
            if value is not resolve(old.removeprefix("same as ")):
                yield f"is no longer the {old}"
            return
    except LookupError:
        yield "is gone"
        return
    constructors = (value.__init__, type(value).__call__) if isinstance(value, type) else ()
    old_orders = [one.old_order for one in constructors if hasattr(one, "old_order")]
    yield from differences(old, describe(value), old_orders)


def differences(old, new, other_orders=()):
    """Yield the incompatible differences of two descriptions; the callable also accepts `other_orders` by position."""
    was, now = old.partition(" ")[0], new.partition(" ")[0]
    if old == new or (was == "attribute" and now not in ("def", "async")):
        return
    if was != now or was == "constant":
        yield f"was {old.partition(' (')[0]}, is {new.partition(' (')[0]}"
        return
    for lost in sorted(set(old.partition("(")[0].split()) - set(new.partition("(")[0].split())):
        yield f"lost {lost}"
    if was != "keys":
        yield from parameter_breaks(parse_parameters(old), parse_parameters(new), other_orders)


def parameter_breaks(old, new, other_orders):
    kinds = {one.kind for one in new.values()}
    was, now = ([name for name, one in side.items() if one.kind in POSITIONAL] for side in (old, new))
    if not any(list(order[: len(was)]) == was for order in (now, *other_orders)):
        yield "changed its positional order"
    for name, one in old.items():
        if one.kind in VARIADIC:
            if one.kind not in kinds:
                yield f"lost the parameter {one}"
        elif name not in new:
            yield f"lost the parameter {name}"
        elif new[name].kind is one.POSITIONAL_ONLY is not one.kind:
            yield f"lost the keyword {name}"
        elif one.default is not one.empty and new[name].default != one.default:
            yield f"requires {name}" if new[name].default is one.empty else f"changed the default of {name}"
    for name, one in new.items():
        if name not in old and one.default is one.empty and one.kind not in VARIADIC:
            yield f"requires {name}"
