"""The faults of a history as events of a timeline."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from splitbrain.checkers.history import Op
from splitbrain.harness.timeline.events import NEMESIS, Event
from splitbrain.nemesis.plan.descriptions import describe_heal, describe_injection


def fault_events(ops: Iterable[Op]) -> Iterator[Event]:
    """Yield an event for each injection and heal that the nemesis recorded in a history."""
    active: Counter[str] = Counter()
    for op in ops:
        if isinstance(op.process, int) or not op.value or "description" not in op.value:
            continue
        description = str(op.value["description"]).removeprefix("healed ")
        if op.f.startswith("start-"):
            active[description] += 1
            yield Event(op.time_ns, NEMESIS, f"inject: {describe_injection(description)}")
        else:
            active[description] -= 1
            yield Event(op.time_ns, NEMESIS, f"heal: {describe_heal(description, +active)}")
