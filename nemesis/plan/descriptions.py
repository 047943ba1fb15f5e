"""Turns the short descriptions of faults, as histories store them, into sentences; unknown ones stay as they are.

>>> describe_injection("partition leader: n2 | n4 n5")
'n2 is cut off from n4, n5'
>>> describe_injection("kill leader: n3")
'n3 (the leader) is killed'
>>> describe_heal("kill leader: n3")
'n3 is allowed to restart'
>>> describe_injection("latency all: n1 n2 40+5 ms")
'messages to and from n1, n2 are delayed by 40 ms, with 5 ms of jitter'
>>> describe_injection("loss one: n1 (in) 30%")
'30% of the messages to n1 are lost'
>>> describe_injection("partition custom: n1 does not hear n2, n3 does not hear n1 n2")
'messages from n2 to n1 are dropped; messages from n1, n2 to n3 are dropped'
>>> describe_injection("disk one: n1 n4 sync +9.5 ms, full 36%")
'disk fault on n1, n4: each fsync takes 9.5 ms longer, 36% of writes fail because the disk is full'
>>> describe_injection("something new: n1")
'something new: n1'
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence

_Rules = Sequence[tuple[str, str]]  # patterns and their replacements, applied in order

_NODES = re.compile(
    r"^(?P<nodes>\S+(?: \S+)*?)(?: \((?P<way>in|out)\))?(?P<between> from the others)?"
    r"(?P<more> (?:[\d+-]|full|sync|stalled|at |torn|before sync|misdirects|bit-flip|truncate).*)?$"
)
_HEARING = re.compile(r"([^\s,][^,]*?) do(?:es)? not hear ([^,]+)")
_WAYS: Mapping[str | None, tuple[str, str]] = {  # of all links of the nodes, and of those to other nodes only
    None: ("to and from {}", "between {} and the other nodes"),
    "in": ("to {}", "from the other nodes to {}"),
    "out": ("from {}", "from {} to the other nodes"),
}
_RESTART = "{nodes} {are} allowed to restart"
_CLOCK_RESET = "the clock fault on {nodes} ends"

#: For each kind of fault, the phrases for its injection and its heal.
_PHRASES: Mapping[str, tuple[str, str]] = {
    "kill": ("{nodes}{leader} {are} killed", _RESTART),
    "power-loss": ("power fails on {nodes}{leader}, and unsynced data is lost{more}", _RESTART),
    "pause": ("{nodes}{leader} {are} paused", "{nodes} {are} resumed"),
    "slow": ("{nodes}{leader} {are} slowed down by a factor of {more}", "{nodes} {are} back to normal speed"),
    "crash": ("{nodes}{leader} {are} set to crash {more}", _RESTART),
    "latency": ("{messages} are delayed by {more}", "{messages} are no longer delayed"),
    "loss": ("{share} of the {messages} are lost{more}", "{messages} are no longer lost"),
    "duplicate": ("{share} of the {messages} arrive twice", "{messages} are no longer duplicated"),
    "reorder": ("{share} of the {messages} are reordered", "{messages} are no longer reordered"),
    "corrupt": ("{share} of the {messages} are corrupted", "{messages} are no longer corrupted"),
    "reset": ("{share} of the {messages} reset their connection", "{messages} no longer reset connections"),
    "rate": ("{messages} are limited to {more}", "{messages} are no longer rate-limited"),
    "clock": ("the clock on {nodes}{leader} jumps by {more}", _CLOCK_RESET),
    "clock-strobe": ("the clock on {nodes}{leader} jumps back and forth by {more}", _CLOCK_RESET),
    "clock-drift": ("the clock on {nodes}{leader} drifts by {more}", _CLOCK_RESET),
    "disk": ("disk fault on {nodes}{leader}: {more}", "the disk fault on {nodes} ends"),
    "lying-disk": (
        "disk fault on {nodes}{leader}: {more}",
        "the disk fault on {nodes} ends with a power loss",
    ),
    "disk-damage": ("disk damage on {nodes}{leader}: {more}", _RESTART),
    "upgrade": ("{nodes} {are} shut down for an upgrade", f"{_RESTART} with the new version"),
    "downgrade": ("{nodes} {are} shut down for a downgrade", f"{_RESTART} with the old version"),
    "membership remove": ("{nodes} {are} removed from the cluster", "{nodes} {are} added back"),
    "membership replace": (
        "{nodes} {are} removed from the cluster, and wiped",
        "{nodes} {are} added back, with an empty disk",
    ),
    "membership transfer": (
        "{nodes} {are} asked to take over as leader",
        "the leadership transfer fault ends",
    ),
}
#: For what follows the nodes in a description.
_AMOUNTS: _Rules = (
    (r"^([\d.]+)\+([\d.]+) ms$", r"\1 ms, with \2 ms of jitter"),
    (r"^([\d.]+)\+([\d.]+) ms (\S+)$", r"\1 ms, with \2 ms of jitter (\3 distribution)"),
    (r"^\d+%", ""),
    (r" times$", ""),
    (r" with timers$", ", and so do its timers"),
    (r"^at before-sync$", "just before an fsync"),
    (r"^at after-sync$", "just after an fsync"),
    (r"^at snapshot$", "while writing or receiving a snapshot"),
    (r"^at membership$", "during a membership change"),
    (r"sync \+(\S+) ms", r"each fsync takes \1 ms longer"),
    (r"sync fails (\d+%)", r"\1 of fsyncs fail"),
    (r"full (\d+%)", r"\1 of writes fail because the disk is full"),
    (r"stalled", "writes and fsyncs hang"),
    (r"misdirects (\d+%)", r"\1 of writes land on older data"),
    (r"syncs lie (\d+%)", r"\1 of fsyncs report success without syncing"),
    (r"torn (\d+%)", r"; the first lost write is torn with probability \1"),
    (r" ?before sync (\d+) of (.*)", r"; power fails just before fsync number \1 of \2"),
    (r"^bit-flip 1 bits$", "1 bit is flipped"),
    (r"^bit-flip (\d+) bits$", r"\1 bits are flipped"),
    (r"^truncate (\d+) bytes$", r"up to \1 bytes are cut from the end of the log"),
)

#: For each kind of cluster event: the phrase for a trigger, and for counts of one and of several.
_EVENTS: Mapping[str, tuple[str, str, str]] = {
    "started": ("a node starts", "node start", "node starts"),
    "stopped": ("a node stops", "node stop", "node stops"),
    "crashed": ("a node crashes", "node crash", "node crashes"),
    "candidate": ("a node starts an election", "election started", "elections started"),
    "leader": ("a node becomes leader", "leader elected", "leaders elected"),
    "deposed": ("a leader is deposed", "leader deposed", "leaders deposed"),
    "truncated": ("a node truncates its log", "log truncation", "log truncations"),
    "snapshot-taken": ("a node takes a snapshot", "snapshot taken", "snapshots taken"),
    "snapshot-receiving": ("a node receives a snapshot", "snapshot transfer", "snapshot transfers"),
    "snapshot-installed": ("a node installs a snapshot", "snapshot installed", "snapshots installed"),
    "joint": (
        "a node enters a joint configuration", "transition to joint consensus",
        "transitions to joint consensus",
    ),
    "configured": (
        "a node adopts a configuration", "membership update", "membership updates",
    ),
}  # fmt: skip

_PROOFS: Mapping[str, str] = {
    "proved": "the fault was confirmed",
    "unproved": "the fault could not be confirmed",
    "refuted": "the fault did not take effect",
}
#: What each counter of a node counts.
_COUNTERS: Mapping[str, str] = {
    "sync_delay_ms": "delayed fsync",
    "sync_error": "failed fsync",
    "write_error": "failed write",
    "stalled": "stalled disk call",
    "lying_sync": "skipped fsync",
    "misdirect": "misdirected write",
    "slow": "short pause",
}
#: For the evidence of `live.proof`.
_EVIDENCE: _Rules = (
    (r"^(\S+)->(\S+): a probe was", r"a probe from \1 to \2 was"),
    (r"^(\S+)->(\S+): (\d+ of \d+ probes)", r"\3 from \1 to \2"),
    (r"^(\S+)->(\S+): a round trip takes", r"a round trip between \1 and \2 took"),
    (
        r"^(\S+)->(\S+): the network changed while it",
        r"the set of active faults changed while the link from \1 to \2",
    ),
    (r"^(\S+)->(\S+) should be blocked", r"the link from \1 to \2 should be blocked"),
    (r"^1 packets met it$", "it affected 1 packet"),
    (r"^(\d+) packets met it$", r"it affected \1 packets"),
    (r"is ahead by -", "is behind by "),
    (r", and should be by ", ", but its offset should be "),
    (r" ms, (\S+) ms were asked for$", r" ms, and should have gained \1 ms"),
    (r"^(\S+) leads$", r"the leader is \1"),
    (r"^the leader is nobody$", "there is no leader"),
    (rf"^(\S+): (?=(?:{'|'.join(_COUNTERS)}) \d)", r"on \1, "),
    *((rf"\b{name} 1\b", f"1 {noun}") for name, noun in _COUNTERS.items()),
    *((rf"\b{name} (\d+)", rf"\1 {noun}s") for name, noun in _COUNTERS.items()),
)
#: Also for the evidence of a fault that was not confirmed.
_MISSING_EVIDENCE: _Rules = (
    (r"^the leader is \S+$", r"\g<0>, not the requested node"),
    (r"^(\S+): nobody leads$", r"the transfer to \1 failed, because there was no leader"),
    (r"^\S+: leadership cannot go to (\S+)$", r"the leader rejected the transfer to \1"),
)


def describe_injection(description: str) -> str:
    """Describe the effect of a fault."""
    return _describe(description, 0)


def describe_heal(description: str, others: Iterable[str] = ()) -> str:
    """Describe the heal of a fault; `others` are the faults that stay active."""
    staying = [other for other in others if _overlap(description, other)]
    if staying:
        return f'"{describe_injection(description)}" is over, but {", and ".join(map(describe_injection, staying))}'
    return _describe(description, 1)


def describe_trigger(description: str, count: int) -> str:
    """Describe a fault that cluster events trigger.

    >>> describe_trigger("kill-new-leader on leader", 2)
    'the kill-new-leader fault was triggered 2 times (it is injected when a node becomes leader)'
    """
    kind, _, event = description.partition(" on ")
    when = f" (it is injected when {_EVENTS[event][0]})" if event in _EVENTS else ""
    return f"the {kind if when else description} fault was triggered {count} time{'s' * (count != 1)}{when}"


def describe_events(counts: Mapping[str, int]) -> str:
    """Describe counts of cluster events.

    >>> describe_events({"candidate": 2, "leader": 1, "other": 3})
    '2 elections started, 1 leader elected, 3 "other"'
    """
    return ", ".join(
        f"{count} {_EVENTS[kind][1 + (count != 1)]}" if kind in _EVENTS else f'{count} "{kind}"'
        for kind, count in counts.items()
    )


def describe_proof(proof: str, evidence: Sequence[str]) -> str:
    """Say whether a fault was seen to take effect, with the first piece of evidence.

    >>> describe_proof("proved", ["n1->n5: 2 of 20 probes were not answered"])
    'the fault was confirmed (2 of 20 probes from n1 to n5 were not answered)'
    >>> describe_proof("proved", ["n1: sync_delay_ms 11, slow 233"])
    'the fault was confirmed (on n1, 11 delayed fsyncs, 233 short pauses)'
    >>> describe_proof("proved", ["n1: sync_error 1, slow 21"])
    'the fault was confirmed (on n1, 1 failed fsync, 21 short pauses)'
    >>> describe_proof("proved", ["n1->n2: a round trip takes 50.1 ms"])
    'the fault was confirmed (a round trip between n1 and n2 took 50.1 ms)'
    >>> describe_proof("proved", ["n3 is down", "n1 is down"])
    'the fault was confirmed (for example, n3 is down)'
    >>> describe_proof("unproved", ["n3 leads"])
    'the fault could not be confirmed (the leader is n3, not the requested node)'
    >>> describe_proof("unproved", ["n2: nobody leads", "n3 leads"])
    'the fault could not be confirmed (the transfer to n2 failed, because there was no leader)'
    """
    verdict = _PROOFS.get(proof, proof)
    if not evidence:
        return verdict
    is_proved = proof == "proved"
    example = "for example, " if is_proved and len(evidence) > 1 else ""
    rules = _EVIDENCE if is_proved else (*_EVIDENCE, *_MISSING_EVIDENCE)
    return f"{verdict} ({example}{_rewrite(evidence[0], rules)})"


def _rewrite(text: str, rules: _Rules) -> str:
    for pattern, replacement in rules:
        text = re.sub(pattern, replacement, text)
    return text


def _listed(nodes: str) -> str:
    return ", ".join(nodes.split())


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
    nodes, amount = _listed(match["nodes"]), (match["more"] or "").strip()
    is_several = " " in nodes
    return phrases[phase].format(
        nodes=nodes,
        leader=" (the leader)" if aim == "leader" and not is_several else "",
        are="are" if is_several else "is",
        messages=f"messages {_WAYS[match['way']][bool(match['between'])].format(nodes)}",
        share=amount.partition(" ")[0],
        more=_rewrite(amount, _AMOUNTS),
    )


def _partition(topology: str, targets: str) -> str:
    group, arrow, rest = (*re.split(" (->|<-) ", targets, maxsplit=1), "", "")[:3]
    if arrow:
        return f"one-way partition: {_dropped(rest, group) if arrow == '->' else _dropped(group, rest)}"
    parts = [_listed(part) for part in targets.split(" | ")]
    if topology == "bridge" and len(parts) == 3:
        are = "are" if " " in parts[0] else "is"
        return f"{parts[0]} {are} cut off from {parts[2]}, but {parts[1]} reaches both sides"
    if len(parts) > 2:
        return f"the network splits into the groups {', '.join(f'{{{part}}}' for part in parts if part)}"
    if len(parts) == 2:
        return f"{parts[0]} {'are' if ' ' in parts[0] else 'is'} cut off from {parts[1]}"
    if "hear" in targets:
        return "; ".join(_dropped(senders, deaf) for deaf, senders in _HEARING.findall(targets))
    return f"ring partition of {parts[0]}: each node receives messages from a different majority"


def _dropped(senders: str, receivers: str) -> str:
    return f"messages from {_listed(senders)} to {_listed(receivers)} are dropped"
