"""Support for the positional order that a constructor had before fields were inserted into it.

This is in `nemesis` because real nodes are sent that package, but not the helper modules of `splitbrain`.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])
C = TypeVar("C", bound=type[Any])


def accepts_old_order(common: str, moved: str, is_old: Callable[[object], bool]) -> Callable[[F], F]:
    """Decorate a method so that it also accepts an earlier order of its positional arguments.

    Args:
        common: the names of the leading parameters, which both orders share, separated by spaces.
        moved: the names of the remaining parameters in the earlier order.
        is_old: whether the first argument after the common ones shows that a call uses the earlier order.
    """
    count, names = len(common.split()), moved.split()

    def decorate(method: F) -> F:
        @functools.wraps(method)
        def call(self: object, *args: Any, **keywords: Any) -> Any:
            if len(args) <= count or not is_old(args[count]):
                return method(self, *args, **keywords)
            if len(args) > count + len(names):
                raise TypeError(f"too many positional arguments; give those after {names[-1]} by keyword")
            return method(self, *args[:count], **dict(zip(names, args[count:], strict=False)), **keywords)

        vars(call)["old_order"] = (*common.split(), *names)  # compared with the snapshots of releases
        return cast("F", call)

    return decorate


def init_accepts_old_order(common: str, moved: str, is_old: Callable[[object], bool]) -> Callable[[C], C]:
    """Decorate a dataclass with `accepts_old_order` for its generated constructor."""

    def decorate(cls: C) -> C:
        cls.__init__ = accepts_old_order(common, moved, is_old)(cls.__init__)
        return cls

    return decorate
