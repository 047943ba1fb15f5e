"""Resets the objects whose state belongs to one process, in each child that it forks."""

from __future__ import annotations

import os
import weakref
from typing import Any

_objects = weakref.WeakSet[Any]()


def reset_after_fork(owner: Any) -> None:
    """Call `owner.reset` in each child, for as long as the object exists."""
    _objects.add(owner)


def _reset_all() -> None:
    for owner in list(_objects):
        owner.reset()


os.register_at_fork(after_in_child=_reset_all)
