"""Derives the intervals of faults (`Band`) from the nemesis lines of a history: Jepsen's, Maelstrom's or splitbrain's.

Only splitbrain's lines carry a fault's id and description, which `FaultJournal` reads. For other tools, the `f` of a
line decides whether it starts or heals a fault:

    time   f                 result
    1 s    start-partition   a band "partition" begins
    2 s    kill              a band "kill" begins
    3 s    bump              a band "bump" without length, since nothing will heal it
    4 s    start             the band "kill" ends. In a history without kills, `start` begins a band "nemesis" instead
    5 s    stop-partition    the band "partition" ends
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from splitbrain.checkers.history import Op
from splitbrain.checkers.history.values import freeze, show
from splitbrain.harness.report.axes import Band
from splitbrain.harness.store.fault_events import FaultJournal, event_id, is_not_injected

_TEXT_CHARS = 160
#: Older versions of Jepsen print a partition into a string: ``Cut off {:n1 #{:n2 :n3}, :n2 #{:n1}}``.
_GRUDGE_ENTRY = re.compile(r'(?<![\w.-])([\w.-]++)"? #[{\[]([^}\]]*+)')
_GRUDGE_CHARS = 10_000  # parsed of such a string
_NODE = re.compile(r"[\w.-]+")
#: The kind of a fault that Jepsen calls only ``start`` and ``stop``.
_UNNAMED = "nemesis"
#: Operations that end a fault, and the kinds that they end. ``start`` restarts nodes only if some were killed.
_HEALS = {"stop": (_UNNAMED,), "start": ("kill",), "resume": ("pause",), "heal": ("partition", _UNNAMED)}
#: Operations whose fault lasts until it is healed, like those named ``start`` or ``start-KIND``.
_LASTING = frozenset({"kill", "pause", "partition"})


def bands_in(lines: Iterable[tuple[Op, int]], end_s: float) -> list[Band]:
    """Return the faults among lines, each given with its time in ns. An unhealed one lasts until `end_s`."""
    bands: list[Band] = []
    active_indexes: list[int] = []  # of the bands that have not been healed yet
    journal = FaultJournal()
    actions = _actions(lines, journal)
    has_kills = any(op.f == "kill" for op, _ in actions)
    for op, at_s in actions:
        description = journal.texts.get(event_id(op.value) or "")  # None for a line of another tool
        text = description.injection if description else None

        healed_kinds = _kinds_healed_by(op.f, has_kills=has_kills)
        if healed_kinds:
            ended = [index for index in active_indexes if bands[index].kind in healed_kinds]
            if description:  # a heal of splitbrain ends one fault; one of Jepsen ends all faults of its kinds
                with_same_text = [index for index in ended if bands[index].text == text]
                ended = with_same_text[:1]
            for index in ended:
                bands[index] = bands[index]._replace(stop_s=at_s)
                active_indexes.remove(index)
            continue

        verb, _, kind = op.f.partition("-")  # such as "start-partition"; a plain "start" has no kind
        if verb == "start":
            name = kind or _UNNAMED
        else:
            name = op.f
        if verb == "start" or op.f in _LASTING:
            stop_s = end_s  # until a heal is found
            active_indexes.append(len(bands))
        else:
            stop_s = at_s
        bands.append(Band(name, at_s, stop_s, text or _effect(op)))
    return bands


def _kinds_healed_by(f: str, *, has_kills: bool) -> tuple[str, ...]:
    """Return the kinds of fault that an operation of the nemesis ends; () if it is not a heal."""
    verb, _, kind = f.partition("-")
    if verb == "stop" and kind:  # such as "stop-partition"
        return (kind,)
    if f == "start" and not has_kills:  # there is no node to restart, so it starts a fault
        return ()
    return _HEALS.get(f, ())


def _actions(lines: Iterable[tuple[Op, int]], journal: FaultJournal) -> list[tuple[Op, float]]:
    """Return each action of a nemesis once. Jepsen writes two lines for one, and the second says what it did."""
    actions: list[tuple[Op, float]] = []
    awaits_second_line = False
    for op, time_ns in lines:
        if type(op.process) is int:
            continue
        journal.add(op.f, op.value)
        if awaits_second_line and (op.process, op.f) == (actions[-1][0].process, actions[-1][0].f):
            # The second line of a pair: keep the time of the first, and prefer the value of the second.
            first_op, started_s = actions[-1]
            actions[-1] = (op if op.value is not None else first_op, started_s)
            awaits_second_line = False
        else:
            actions.append((op, time_ns / 1e9))
            awaits_second_line = event_id(op.value) is None
    return [(op, at_s) for op, at_s in actions if not is_not_injected(op.value)]


def _effect(op: Op) -> str:
    """Describe what a fault did.

    >>> _effect(Op(0, 0, "nemesis", "info", "start", value=["isolated", {"a": ["b", "c"], "b": ["a"], "c": ["a"]}]))
    'a is cut off from b, c'
    >>> _effect(Op(0, 0, "nemesis", "info", "start", value="Cut off {:a #{:c}, :b #{:c}, :c #{:a :b}}"))
    'c is cut off from a, b'
    """
    value = op.value
    match value:
        case ["isolated" | ":isolated", Mapping() as grudge] if all(
            isinstance(others, list | tuple | set | frozenset) for others in grudge.values()
        ):
            return _grudge(grudge)
        case str() if value.startswith("Cut off ") and (
            entries := _GRUDGE_ENTRY.findall(value[:_GRUDGE_CHARS])
        ):
            return _grudge({node: _NODE.findall(others) for node, others in entries})
    if value is None:
        return op.f
    return value[:_TEXT_CHARS] if isinstance(value, str) else show(freeze(value), _TEXT_CHARS)


def _grudge(grudge: Mapping[Any, Iterable[Any]]) -> str:
    """Describe a partition that is given as the nodes from which each node receives nothing."""
    # Group the nodes that are cut off from the same nodes, and name the smallest group first.
    groups: dict[tuple[str, ...], list[str]] = {}
    for node, others in grudge.items():
        groups.setdefault(tuple(sorted(map(str, others))), []).append(str(node))
    pairs: list[tuple[tuple[str, ...], tuple[str, ...]]] = []
    for others, members in sorted(groups.items(), key=lambda item: (len(item[1]), sorted(item[1]))):
        if others and (others, tuple(sorted(members))) not in pairs:  # omit the reverse of a listed pair
            pairs.append((tuple(sorted(members)), others))
    return "; ".join(
        f"{', '.join(members)} {'are' if len(members) > 1 else 'is'} cut off from {', '.join(others)}"
        for members, others in pairs
    )
