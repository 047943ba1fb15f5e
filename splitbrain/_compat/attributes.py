"""Keeps the old names of the attributes of adapters and drivers working.

A class may define an attribute under either name, as a value or as a property, in its own body or in a mixin. The
definition that comes first in the method resolution order wins, and the other name becomes an alias of it. So a
built-in adapter that reads the new name sees what a user's subclass has set under the old one.
"""

from __future__ import annotations

from typing import Any

#: The new name for each name of release 0.4.0.
RENAMED = {
    "unfelt": "inapplicable_faults",
    "calls_kernel": "bypasses_libc",
    "look_timeout_s": "status_timeout_s",
}


class OldAttributeNames:
    """A base class whose subclasses have each attribute of `RENAMED` under both names, or under neither."""

    def __init_subclass__(cls, **keywords: Any) -> None:
        super().__init_subclass__(**keywords)
        link_names(cls)


def link_names(cls: type) -> None:
    """Add the aliases to a class. Call it again if an attribute may have been assigned to the class since."""
    for old, new in RENAMED.items():
        definitions = (
            (base, name)
            for base in cls.__mro__
            for name in (old, new)
            if name in vars(base) and not isinstance(vars(base)[name], _Alias)
        )
        if (winner := next(definitions, None)) is None:
            continue
        base, name = winner
        alias_name = new if name == old else old
        is_hidden_by_alias = isinstance(class_attribute(cls, name), _Alias)  # of an earlier base
        if is_hidden_by_alias:
            setattr(cls, name, vars(base)[name])
        alias = class_attribute(cls, alias_name)
        # An inherited alias will do only if it was made for the winning definition, in its class or a subclass.
        if not (isinstance(alias, _Alias) and issubclass(alias.cls, base)):
            setattr(cls, alias_name, _Alias(cls, alias_name, name))


def class_attribute(cls: type, name: str) -> Any:
    """Return an attribute as its class defines it, or None. `inspect.getattr_static` takes too long to import."""
    return next((vars(base)[name] for base in cls.__mro__ if name in vars(base)), None)


class _Alias:
    """The attribute `name` of `cls`, which reads and writes the attribute `target`."""

    def __init__(self, cls: type, name: str, target: str) -> None:
        self.cls, self._name, self._target = cls, name, target

    def __get__(self, instance: object, owner: type) -> Any:
        if class_attribute(owner, self._name) is self:
            return getattr(owner if instance is None else instance, self._target)
        # A subclass overrides this alias with a property, which has called `super()`. On the instance, the target is
        # now an alias of that property, and reading it would recurse forever. So read the target as `cls` defines it.
        value = class_attribute(self.cls, self._target)
        return value.__get__(instance, owner) if hasattr(value, "__get__") else value

    def __set__(self, instance: object, value: object) -> None:
        object.__setattr__(instance, self._target, value)

    def __delete__(self, instance: object) -> None:
        object.__delattr__(instance, self._target)
