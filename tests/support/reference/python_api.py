"""The reference of the Python API, as blocks of Markdown.

Griffe reads the signatures and docstrings from the source, so the text is the same on every version of Python.
"""

import dataclasses
import functools
import importlib
import inspect
import itertools
import re
import textwrap
from collections.abc import Collection, Iterator
from pathlib import Path

import griffe
import msgspec

import splitbrain
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.nemesis.plan.faults import FAULT_TYPES
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.trigger import Trigger
from tests.support.reference.markdown import code, prose, table

MODULES = (
    "splitbrain",
    *(f"splitbrain.{file.stem}" for file in sorted(Path(splitbrain.__file__).parent.glob("[a-z]*.py"))),
)
#: The other members of these classes serve splitbrain itself.
ONLY_MEMBERS = {
    "History": {"lines", "operations", "source", "model", "initial", "checkers", "format", "notes", "truncated",
                "of", "with_lines", "where"},
    "Host": {"name", "address", "storage", "files", "exits", "skew_us", "signal"},
    "Plan": {"version", "seed", "config", "nodes", "network", "ops", "faults", "final", "liveness"},
    "Budget": {"configurations", "bytes_max", "seconds"},
    "Config": {*splitbrain.Config.__struct_fields__, "replace"} - {"covered_sites"},
    "Ran": {"seed", "valid", "lines", "ops", "faults", "notes", "trace", "events", "error", "reached", "nodes",
            "sim_seconds", "assert_valid"},
}  # fmt: skip
#: These members serve splitbrain itself.
HIDDEN_MEMBERS = {
    "Verdict": {"at", "anomaly_names", "named_anomalies", "failing_index", "core", "further", "has_disagreement",
                "with_unchecked"},
    "Sim": {"claims", "capture", "expected_crashes", "conditions", "programs"},
}  # fmt: skip
LINE_WIDTH = 110


def reference() -> Iterator[str]:
    for module in MODULES:
        yield f"## {module}"
        if module != "splitbrain":  # whose docstring is about the whole package
            yield _text(_parsed(module).docstring.value)
        names = sorted(set(importlib.import_module(module).__all__) - {"__version__"})
        for name in names:
            yield f"### `{module.rpartition('.')[2]}.{name}`"
            yield from _export(
                name, getattr(importlib.import_module(module), name), _definition(module, name)
            )


@functools.cache
def _parsed(module: str) -> griffe.Module:
    """Parse one module; loading the whole package would be slow."""
    file = Path(importlib.import_module(module).__file__)
    return griffe.visit(module, file, file.read_text(encoding="utf-8"))


def _definition(module: str, name: str) -> griffe.Object:
    """Follow the imports of a name to its definition."""
    members = _parsed(module).members
    member = members[name]
    return _definition(*member.target_path.rsplit(".", 1)) if member.is_alias else member


def _export(name: str, value: object, definition: griffe.Object) -> Iterator[str]:
    assert definition.docstring, f"the export {name} needs a docstring"
    if definition.is_class:
        yield from _class(name, value, definition)
        return
    yield _python(_signature(name, definition) if definition.is_function else f"{name} = {definition.value}")
    yield from _docstring(definition)


def _class(name: str, cls: type, definition: griffe.Class) -> Iterator[str]:
    ours = [
        base
        for base in cls.__mro__
        if base.__module__.startswith("splitbrain.") and "._" not in base.__module__
    ]
    lineage = [_definition(base.__module__, base.__name__) for base in reversed(ours)]
    members = {key: member for base in lineage for key, member in base.members.items()}
    meanings = dict(pair for base in lineage for pair in _attribute_meanings(base))
    members = {key: member for key, member in members.items() if _is_shown(name, key)}
    meanings = {key: meaning for key, meaning in meanings.items() if _is_shown(name, key)}
    if constructor := _constructor(name, cls, members):
        yield _python(constructor)
    yield from itertools.islice(
        _docstring(definition), 1 if cls is Trigger else None
    )  # the rest explains fields
    parents = _exported_parents(cls)
    inherited = {
        key
        for parent in parents
        for base in parent.__mro__
        if base in ours
        for key, member in _definition(base.__module__, base.__name__).members.items()
        if members.get(key) is member
    }
    own = {key: member for key, member in members.items() if key not in inherited and key[0] != "_"}
    described = meanings.keys() - inherited - set(_explained_elsewhere(cls))
    for parent in parents:  # an attribute that only gets another default
        above = _attribute_meanings(_definition(parent.__module__, parent.__name__))
        described -= {key for key, meaning in above if meanings.get(key) == meaning}
    yield from _members(name, own, {key: meaning for key, meaning in meanings.items() if key in described})
    if cls is splitbrain.Config:
        yield "[Settings](settings.md#settings) explains the fields."
    if parents:
        links = (f"[`{one.__name__}`](#{_exports()[one].replace('.', '').lower()})" for one in parents)
        yield f"It also has all members of {' and '.join(links)}."


@functools.cache
def _exports() -> dict[type, str]:
    """Return the title of each exported class."""
    return {
        value: f"{module.rpartition('.')[2]}.{name}"
        for module in MODULES
        for name in importlib.import_module(module).__all__
        if isinstance(value := getattr(importlib.import_module(module), name), type)
    }


def _exported_parents(cls: type) -> list[type]:
    """Return the nearest base classes that have an entry of their own."""
    bases = [base for base in cls.__mro__[1:] if base in _exports() and not issubclass(base, BaseException)]
    return [base for base in bases if not any(base in other.__mro__[1:] for other in bases)]


def _explained_elsewhere(cls: type) -> Collection[str]:
    """Return the fields that settings.md or fault-plans.md explains. Here, they are only declared."""
    if cls is splitbrain.Config:
        return SETTINGS.keys() - {"scenario"}  # which is an object here
    return cls.__struct_fields__ if cls in (*FAULT_TYPES, FaultEvent, Trigger) else ()


def _is_shown(class_name: str, member: str) -> bool:
    return member in ONLY_MEMBERS.get(class_name, (member,)) and member not in HIDDEN_MEMBERS.get(
        class_name, ()
    )


def _members(name: str, public: dict[str, griffe.Object], meanings: dict[str, str]) -> Iterator[str]:
    yield _attributes({key: member for key, member in public.items() if member.is_attribute}, meanings)
    # A fault's `rule` is how the nemesis applies it.
    methods = {key: member for key, member in public.items() if member.is_function and key != "rule"}
    for key, method in methods.items():
        if method.docstring:
            yield _python(_signature(f"{name}.{key}", method))
            yield from _docstring(method)
    if plain := [
        _signature(f"{name}.{key}", method) for key, method in methods.items() if not method.docstring
    ]:
        yield "\n".join(["```python", *plain, "```"])


def _constructor(name: str, cls: type, members: dict[str, griffe.Object]) -> str:
    if issubclass(cls, BaseException):
        return f"class {name}({', '.join(base.__name__ for base in cls.__bases__)})"
    if "__init__" in members:
        return _signature(name, members["__init__"]).removesuffix(" -> None")
    if not (issubclass(cls, msgspec.Struct | tuple) or dataclasses.is_dataclass(cls)):
        return ""
    fields = [
        field
        for field in inspect.signature(cls).parameters.values()
        if not field.name.startswith("_") and _is_shown(name, field.name)
    ]
    positional = [field.name for field in fields if field.kind != field.KEYWORD_ONLY]
    keywords = [field.name for field in fields if field.kind == field.KEYWORD_ONLY]
    if not positional:  # the list of its fields says the rest
        return ""
    return f"{name}({', '.join([*positional, '*', *keywords] if keywords else positional)})"


def _attributes(attributes: dict[str, griffe.Attribute], meanings: dict[str, str]) -> str:
    """Return a list with one item for all attributes that share a description, or that have none."""
    declarations: dict[str, list[str]] = {}
    for name, attribute in (dict.fromkeys(meanings) | attributes).items():
        meaning = meanings.get(name) or next(_sections(attribute), ("", ""))[1]
        # Undocumented state that a constructor sets up is left out.
        if meaning or attribute.value is None or "class-attribute" in attribute.labels:
            declarations.setdefault(meaning, []).append(
                code(name if attribute is None else _declaration(attribute))
            )
    return "\n".join(
        f"- {', '.join(names)}: {prose(' '.join(meaning.split()))}".removesuffix(": ")
        for meaning, names in declarations.items()
    )


def _declaration(attribute: griffe.Attribute) -> str:
    text = f"{attribute.name}: {attribute.annotation}" if attribute.annotation else attribute.name
    if "class-attribute" not in attribute.labels or attribute.value is None:
        return text
    default = attribute.value
    if isinstance(default, griffe.ExprCall) and str(default.function).endswith("field"):
        keywords = {argument.name: argument.value for argument in default.arguments}
        default = (
            f"{keywords['default_factory']}()" if "default_factory" in keywords else keywords.get("default")
        )
    elif isinstance(default, griffe.ExprCall) and str(default.function).startswith(
        "_Default"
    ):  # of a `Budget`
        (default,) = default.arguments
    return text if default is None else f"{text} = {default}"


def _attribute_meanings(definition: griffe.Class) -> Iterator[tuple[str, str]]:
    for title, body in _sections(definition):
        if title == "Attributes":
            yield from ((name, meaning) for names, meaning in _entries(body) for name in names.split(", "))


def _signature(name: str, function: griffe.Function) -> str:
    signature = re.sub(r"\((?:self|cls)\b(?:, )?", "(", function.signature(name=name), count=1)
    decorators = {str(decorator.value).rpartition(".")[2] for decorator in function.decorators}
    if decorators & {"contextmanager", "asynccontextmanager"}:
        return signature.replace("-> Iterator[", "-> ContextManager[")
    if "composite" in decorators:  # Hypothesis supplies `draw`, and the caller gets a strategy
        call, _, drawn_type = signature.rpartition(" -> ")
        call = re.sub(r"\(draw: st\.DrawFn(?:, /)?(?:, )?", "(", call)
        return f"{call} -> st.SearchStrategy[{drawn_type}]"
    return f"async {signature}" if "async" in function.labels else signature


def _docstring(definition: griffe.Object) -> Iterator[str]:
    for title, body in _sections(definition):
        if title in ("Args", "Raises"):
            header = ("argument", "meaning") if title == "Args" else ("raises", "if")
            yield table(header, ((code(names), meaning) for names, meaning in _entries(body)))
        elif title != "Attributes":
            yield _text(f"{title}: {body}" if title else body)


def _sections(definition: griffe.Object) -> Iterator[tuple[str, str]]:
    """Yield the title, if any, and the text of each paragraph.

    Griffe's parser would drop the second name of an entry such as `low, high: the range`.
    """
    for paragraph in definition.docstring.value.split("\n\n") if definition.docstring else ():
        titled = re.fullmatch(r"(\w+):\n(.*)", paragraph, re.DOTALL)
        yield (titled[1], textwrap.dedent(titled[2])) if titled else ("", paragraph)


def _entries(body: str) -> list[tuple[str, str]]:
    return re.findall(r"^(\S[^:]*): (.*(?:\n .*)*)", body, re.MULTILINE)


def _text(paragraph: str) -> str:
    if paragraph.startswith((">>>", "    ")):
        example = re.sub(r">>> from splitbrain\..*\n", "", paragraph)  # the page says what examples import
        return f"```python\n{textwrap.dedent(example)}\n```"
    return prose(paragraph)


def _python(line: str) -> str:
    """Return a block of code, with a long line broken after commas."""
    first, *parts = re.split(r", (?![^\[]*\])", line)  # not inside brackets
    lines = [first]
    for part in parts:
        if len(lines[-1]) + len(part) < LINE_WIDTH:
            lines[-1] += f", {part}"
        else:
            lines[-1] += ","
            lines.append(f"    {part}")
    return "\n".join(["```python", *lines, "```"])
