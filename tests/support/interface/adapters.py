"""The built-in adapters of a release, which users subclass, and whether today's code still honours them.

Members are described as in `python_api`, with three differences:

- A `variable` is a plain class attribute. Its value may change, but a subclass can read it from the class and assign it
  on an instance, which a property would break.
- Methods are called by position, so their positional parameters are numbered.
- What an adapter inherits from `System` is recorded only for `System`.
"""

from __future__ import annotations

import inspect

from tests.support.interface import python_api
from tests.support.interface.python_api import POSITIONAL, resolve

PACKAGE, SYSTEM = "splitbrain.harness.systems.adapters", "splitbrain.harness.systems.contract:System"


def snapshot(tree):
    """Describe `System` and the adapters of the imported source tree, with their members."""
    modules = [f"{PACKAGE}.{file.stem}" for file in tree.glob("harness/systems/adapters/[!_]*.py")]
    if not modules:  # 0.1.0 had none
        return {}
    names = [
        f"{module}:{name}"
        for module in modules
        for name, value in vars(resolve(f"{module}:")).items()
        if isinstance(value, type) and issubclass(value, resolve(SYSTEM)) and value.__module__ == module
    ]
    described = {}
    for name in (SYSTEM, *names):
        described[name] = describe(name)
        for member in python_api.members(resolve(name)):
            if (text := describe(f"{name}.{member}")) != described.get(f"{SYSTEM}.{member}"):
                described[f"{name}.{member}"] = text
    return described


def describe(name):
    value = resolve(name)
    if not callable(value):
        is_plain = value is not python_api.INSTANCE_ATTRIBUTE and not hasattr(value, "__get__")
        return "variable" if is_plain else "attribute"
    text = python_api.describe(value)
    if "def (" not in text:
        return text
    numbered = [
        one.replace(name=f"_{number}") if one.kind in POSITIONAL else one
        for number, one in enumerate(python_api.parse_parameters(text).values(), 1)
    ]
    return text.partition("(")[0] + str(inspect.Signature(numbered)).replace("=Ellipsis", "=...")


def breaks(described):
    """Yield each name of a snapshot that today's code no longer honours, with the problem."""
    inherited = {
        cls + name.removeprefix(SYSTEM): text
        for cls in described
        if "." not in cls.partition(":")[2]
        for name, text in described.items()
        if name.startswith(f"{SYSTEM}.")
    }
    for name, old in (inherited | described).items():
        try:
            yield from ((name, problem) for problem in python_api.differences(old, describe(name)))
        except LookupError:
            yield name, "is gone"
