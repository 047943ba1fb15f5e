"""Turns the short descriptions of faults, as histories store them, into sentences; unknown ones stay as they are.

>>> describe_injection("partition leader: n2 | n4 n5")
'n2 is cut off from n4, n5'
>>> describe_injection("kill leader: n3")
'n3, which leads, is killed'
>>> describe_heal("kill leader: n3")
'n3 may start again'
>>> describe_injection("latency all: n1 n2 40+5 ms")
'messages of n1 n2 are delayed: 40 ms with 5 ms of jitter'
>>> describe_injection("loss one: n1 (in) 30%")
'messages to n1 are lost: 30%'
>>> describe_injection("partition custom: n1 does not hear n2, n3 does not hear n1 n2")
'nothing from n2 reaches n1, nothing from n1 n2 reaches n3'
>>> describe_injection("something new: n1")
'something new: n1'
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

_NODES = re.compile(
    r"^(?P<nodes>\S+(?: \S+)*?)"
    r"(?P<more>(?: \(\w+\))?(?: [\d+-].*| full.*| sync.*| stalled.*| at .*| torn.*| before sync.*)?)$"
)
_JITTER = re.compile(r"([\d.]+)\+([\d.]+) ms")
_HEARING = re.compile(r"([^\s,][^,]*?) do(?:es)? not hear ([^,]+)")
_ONE_WAY: Mapping[str, str] = {"->": "nothing from {b} reaches {a}", "<-": "nothing from {a} reaches {b}"}

#: For each kind of fault, the phrases for its injection and its heal.
_PHRASES: Mapping[str, tuple[str, str]] = {
    "kill": ("{nodes}{leads} {are} killed", "{nodes} may start again"),
    "power-loss": (
        "{nodes}{leads} {are} without power, and unsynced data is lost{more}",
        "{nodes} may start again",
    ),
    "pause": ("{nodes}{leads} {are} paused", "{nodes} {are} resumed"),
    "slow": ("{nodes}{leads} {are} slow:{more}", "{nodes} {are} back to normal speed"),
    "crash": ("{nodes}{leads} {are} set to crash{more}", "{nodes} may start again"),
    "latency": ("messages of {nodes} are delayed:{more}", "messages of {nodes} are no longer delayed"),
    "loss": ("messages of {nodes} are lost:{more}", "messages of {nodes} arrive again"),
    "duplicate": ("messages of {nodes} arrive twice:{more}", "messages of {nodes} are no longer duplicated"),
    "reorder": (
        "messages of {nodes} are reordered:{more}",
        "messages of {nodes} are no longer reordered",
    ),
    "disk": ("the disk of {nodes}{leads} has a fault:{more}", "the disk of {nodes} works again"),
    "upgrade": ("{nodes} {are} shut down for an upgrade", "{nodes} may start with the new version"),
    "downgrade": ("{nodes} {are} shut down for a downgrade", "{nodes} may start with the old version"),
    "membership remove": ("{nodes} {are} removed from the cluster", "{nodes} {are} added back"),
    "membership replace": (
        "{nodes} {are} removed from the cluster, and wiped",
        "{nodes} {are} added back, with an empty disk",
    ),
    "membership transfer": ("{nodes} {are} asked to take over as leader", "the transfer request ends"),
}


def describe_injection(description: str) -> str:
    """Describe the effect of a fault."""
    return _describe(description, 0)


def describe_heal(description: str, others: Iterable[str] = ()) -> str:
    """Describe the heal of a fault; `others` are the faults that stay active."""
    staying = [other for other in others if _overlap(description, other)]
    if staying:
        return f'"{describe_injection(description)}" is over, but {", and ".join(map(describe_injection, staying))}'
    return _describe(description, 1)


def _overlap(one: str, other: str) -> bool:
    """Whether two faults are of one kind and hit the same node; a partition hits all nodes."""
    kind, other_kind = (re.split("[ :]", text)[0] for text in (one, other))
    return kind == other_kind and (kind == "partition" or bool(_targets(one) & _targets(other)))


def _targets(description: str) -> set[str]:
    match = _NODES.match(description.partition(": ")[2])
    return set(match["nodes"].split()) if match else set()


def _describe(description: str, phase: int) -> str:
    kind, colon, targets = description.partition(": ")
    if kind.startswith("partition"):
        return "the partition ends" if phase else _partition(kind.partition(" ")[2], targets)
    name, _, aim = kind.partition(" ")
    phrases = _PHRASES.get(kind.removesuffix(" hastily")) or _PHRASES.get(name)
    match = _NODES.match(targets)
    if not colon or phrases is None or match is None:
        return description
    more = _JITTER.sub(r"\1 ms with \2 ms of jitter", match["more"])
    for way, preposition in (("(in)", "to"), ("(out)", "from")):
        if way in more:
            return (
                phrases[phase]
                .replace(" of ", f" {preposition} ", 1)
                .format(nodes=match["nodes"], more=more.replace(f" {way}", ""), leads="")
            )
    return phrases[phase].format(
        nodes=match["nodes"],
        more=more,
        leads=", which leads," if aim == "leader" else "",
        are="are" if " " in match["nodes"] else "is",
    )


def _partition(topology: str, targets: str) -> str:
    for arrow, words in _ONE_WAY.items():
        if f" {arrow} " in targets:
            a, _, b = targets.partition(f" {arrow} ")
            return words.format(a=a, b=b)
    parts = targets.split(" | ")
    if topology == "bridge" and len(parts) == 3:
        return f"{parts[0]} and {parts[2]} cannot reach each other, {parts[1]} reaches both"
    if len(parts) == 1:
        if "hear" in targets:
            return _HEARING.sub(r"nothing from \2 reaches \1", targets)
        return f"in the ring {targets} each node reaches only its neighbours"
    return f" {'are' if ' ' in parts[0] else 'is'} cut off from ".join(
        part.replace(" ", ", ") for part in parts
    )
