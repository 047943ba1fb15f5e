"""Backward compatibility for constructors whose positional parameters have changed order since a release.

Suppose `f(a, b, c)` became `f(a, b, new, c)`. With `common="a b"` and `moved="c"`, the old call `f(1, 2, 3)` is turned
into `f(1, 2, c=3)`, provided that `is_old(3)` recognizes the third argument as a value for `c`.

This module is in `nemesis` because that package is copied to real nodes, and the utilities of `splitbrain` are not.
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
    common_count, moved_names = len(common.split()), moved.split()

    def decorate(method: F) -> F:
        @functools.wraps(method)
        def call(self: object, *args: Any, **keywords: Any) -> Any:
            if len(args) <= common_count or not is_old(args[common_count]):
                return method(self, *args, **keywords)
            if len(args) > common_count + len(moved_names):
                raise TypeError(
                    f"too many positional arguments; give those after {moved_names[-1]} by keyword"
                )
            return method(
                self,
                *args[:common_count],
                **dict(zip(moved_names, args[common_count:], strict=False)),
                **keywords,
            )

        # The tests compare this with the signatures that were recorded for each release.
        vars(call)["old_order"] = (*common.split(), *moved_names)
        return cast("F", call)

    return decorate


def init_accepts_old_order(common: str, moved: str, is_old: Callable[[object], bool]) -> Callable[[C], C]:
    """Decorate a dataclass with `accepts_old_order` for its generated constructor."""

    def decorate(cls: C) -> C:
        cls.__init__ = accepts_old_order(common, moved, is_old)(cls.__init__)
        return cls

    return decorate
