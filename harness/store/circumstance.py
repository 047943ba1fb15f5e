"""`Circumstance`, which distinguishes failures that have the same signature."""

from __future__ import annotations

import enum


class Circumstance(enum.StrEnum):
    """Something that is evident about a failure. The values are stored."""

    NO_FAULT = "no-fault"  # it showed before any fault or change of leader
    AFTER_FAULT = "after-fault"
    LEADER = "leader"  # the wrong answer came from a node that claimed to lead
    FOLLOWER = "follower"  # it came from another node, and no election was near
    WITHOUT_PANIC = "without-panic"  # a node crashed, and had not just logged a panic
    LOST_VALUE = "lost-value"  # the values that its stale reads missed were lost
    WITHOUT_READS = "without-reads"  # the revisions of the updates alone are wrong, although none was lost


def evident_difference(
    saved: frozenset[Circumstance], seen: frozenset[Circumstance], *, is_reproduced: bool
) -> str:
    """Say why a bug with the circumstances `seen` is not the saved one; "" if it may be."""
    if Circumstance.NO_FAULT in seen - saved:
        return "it shows without faults"
    return difference_in_role(saved, seen, is_reproduced=is_reproduced)


def difference_in_role(
    saved: frozenset[Circumstance], seen: frozenset[Circumstance], *, is_reproduced: bool
) -> str:
    """The part of `evident_difference` that concerns the node which gives the wrong answer."""
    if only_role(saved) is Circumstance.LEADER and Circumstance.FOLLOWER in seen:
        return "a node that does not lead gives the wrong answer"
    if only_role(saved) is Circumstance.FOLLOWER and only_role(seen) is Circumstance.LEADER:
        # After a fault, a new or deposed leader can be as stale as a follower. So a bug of the followers explains
        # that too, as long as that bug is still there.
        if Circumstance.AFTER_FAULT in seen and is_reproduced:
            return ""
        return "a leader gives the wrong answer"
    return ""


def only_role(circumstances: frozenset[Circumstance]) -> Circumstance | None:
    """Return the role of the nodes that gave wrong answers; None if both roles did, or none is known."""
    roles = [role for role in (Circumstance.LEADER, Circumstance.FOLLOWER) if role in circumstances]
    return roles[0] if len(roles) == 1 else None
