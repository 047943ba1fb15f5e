"""What a fault does, in words for somebody who has never seen the tool.

The history has a line for each fault: its kind, whom it was aimed at, the nodes it hit, and how hard. That line is
short and exact; this turns it into a sentence, and leaves what it does not know as it is.

>>> begins("partition leader: n2 | n4 n5")
'n2 is cut off from n4, n5'
>>> begins("kill leader: n3")
'n3, which leads, is killed'
>>> heals("kill leader: n3")
'n3 may start again'
>>> begins("latency all: n1 n2 40+5 ms")
'messages of n1 n2 are late: 40+5 ms'
>>> begins("loss one: n1 (in) 30%")
'messages to n1 are lost: 30%'
>>> begins("something new: n1")
'something new: n1'
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

_NODES = re.compile(
    r"^(?P<nodes>\S+(?: \S+)*?)(?P<more>(?: \(\w+\))?(?: [\d+-].*| full.*| sync.*| stalled.*| at .*| torn.*)?)$"
)
_ONE_WAY: Mapping[str, str] = {"->": "nothing from {b} reaches {a}", "<-": "nothing from {a} reaches {b}"}

#: By kind: what begins, and what is true again when it ends.
_PLAIN: Mapping[str, tuple[str, str]] = {
    "kill": ("{nodes}{leads} {are} killed", "{nodes} may start again"),
    "power-loss": (
        "{nodes}{leads} {are} without power, and unsynced data is lost{more}",
        "{nodes} may start again",
    ),
    "pause": ("{nodes}{leads} {are} paused", "{nodes} {are} resumed"),
    "slow": ("{nodes}{leads} {are} slow:{more}", "{nodes} {are} as fast as before"),
    "crash": ("{nodes}{leads} {are} to die{more}", "{nodes} may start again"),
    "latency": ("messages of {nodes} are late:{more}", "messages of {nodes} are in time again"),
    "loss": ("messages of {nodes} are lost:{more}", "messages of {nodes} arrive again"),
    "duplicate": ("messages of {nodes} arrive twice:{more}", "messages of {nodes} arrive once again"),
    "reorder": (
        "messages of {nodes} overtake each other:{more}",
        "messages of {nodes} keep their order again",
    ),
    "disk": ("the disk of {nodes}{leads} has a fault:{more}", "the disk of {nodes} works again"),
    "membership remove": ("{nodes} {are} taken out of the cluster", "{nodes} {are} taken back"),
    "membership replace": (
        "{nodes} {are} taken out of the cluster, and all data there is removed",
        "{nodes} {are} taken back, with an empty disk",
    ),
    "membership transfer": ("{nodes} {are} asked to take over as leader", "that is over"),
}


def begins(description: str) -> str:
    """What is wrong from now on."""
    return _told(description, 0)


def heals(description: str, others: Iterable[str] = ()) -> str:
    """What is right again, while the other faults stay in force."""
    staying = [other for other in others if _overlap(description, other)]
    if staying:
        return f'"{begins(description)}" is over, but {", and ".join(map(begins, staying))}'
    return _told(description, 1)


def _overlap(one: str, other: str) -> bool:
    """Whether they are of one kind and hit the same node; a partition hits all."""
    kind, other_kind = (re.split("[ :]", text)[0] for text in (one, other))
    return kind == other_kind and (kind == "partition" or bool(_hit(one) & _hit(other)))


def _hit(description: str) -> set[str]:
    match = _NODES.match(description.partition(": ")[2])
    return set(match["nodes"].split()) if match else set()


def _told(description: str, when: int) -> str:
    kind, colon, whom = description.partition(": ")
    if kind.startswith("partition"):
        return "the network is whole again" if when else _partition(kind.partition(" ")[2], whom)
    name, _, aim = kind.partition(" ")
    plain = _PLAIN.get(kind.removesuffix(" hastily")) or _PLAIN.get(name)
    match = _NODES.match(whom)
    if not colon or plain is None or match is None:
        return description
    more = match["more"]
    for way, preposition in (("(in)", "to"), ("(out)", "from")):
        if way in more:
            return (
                plain[when]
                .replace(" of ", f" {preposition} ", 1)
                .format(nodes=match["nodes"], more=more.replace(f" {way}", ""), leads="")
            )
    return plain[when].format(
        nodes=match["nodes"],
        more=more,
        leads=", which leads," if aim == "leader" else "",
        are="are" if " " in match["nodes"] else "is",
    )


def _partition(topology: str, whom: str) -> str:
    for arrow, words in _ONE_WAY.items():
        if f" {arrow} " in whom:
            a, _, b = whom.partition(f" {arrow} ")
            return words.format(a=a, b=b)
    parts = whom.split(" | ")
    if topology == "bridge" and len(parts) == 3:
        return f"{parts[0]} and {parts[2]} cannot reach each other, {parts[1]} reaches both"
    if len(parts) == 1:
        return whom if "hear" in whom else f"in the ring {whom} each hears only its neighbours"
    return f" {'are' if ' ' in parts[0] else 'is'} cut off from ".join(
        part.replace(" ", ", ") for part in parts
    )
