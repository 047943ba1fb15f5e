"""The faults of a history as events of a timeline."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

from splitbrain.checkers.history import Op
from splitbrain.harness.record.events import NEMESIS, Event
from splitbrain.nemesis.plan.descriptions import describe_heal, describe_injection


def fault_events(ops: Iterable[Op]) -> Iterator[Event]:
    """Yield an event for each injection and heal that the nemesis recorded in a history."""
    active: Counter[str] = Counter()
    for op in ops:
        if isinstance(op.process, int) or not op.value or "description" not in op.value:
            continue
        description = str(op.value["description"]).removeprefix("healed ")
        is_injection = op.f.startswith("start-")
        active[description] += 1 if is_injection else -1
        yield Event(op.time_ns, NEMESIS, fault_text(description, +active, is_injection=is_injection))


def fault_text(description: str, active: Iterable[str], *, is_injection: bool) -> str:
    """Describe an injection or a heal; `active` are the descriptions of the faults that are active after it."""
    if is_injection:
        return f"inject: {describe_injection(description)}"
    return f"heal: {describe_heal(description, active)}"
