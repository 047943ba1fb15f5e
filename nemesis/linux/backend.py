"""Detects which network faults a machine supports, and chooses the Linux mechanism (a `Means`) for each.

    fault                                              first choice         fallback
    blocked                                            tc: htb, blackhole   iptables (nfqueue)
    rate                                               tc: htb
    delay, jitter, loss, reorder, corrupt              tc: netem            nfqueue
    reset, duplicate, correlated or very long delays   nfqueue
    any fault of single ports                          nfqueue

A shell script on the node tries each mechanism on a temporary interface, and cleans up after itself. The resulting
`Backend` is stored with the run. A fault without a mechanism is rejected before the run, with the kernel's error, since
a fault that silently does nothing would be worse than none.

Two names are alike. The class `Abilities` says which kernel features work. The module `nemesis.abilities` names the
*capabilities* that faults need from a cluster, such as `kill` or `delay_ms`.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Literal

import msgspec

from splitbrain.nemesis import abilities
from splitbrain.nemesis.linux import tc
from splitbrain.nemesis.linux.remedies import remedy
from splitbrain.nemesis.plan.faults import Fault, FaultError, Latency, name_of
from splitbrain.nemesis.plan.impacts import resolve
from splitbrain.nemesis.target import CLIENTS

Means = Literal["tc", "netem", "nfqueue", "iptables"]
NETWORK_FIELDS = abilities.NETWORK
#: The features that the probe script tries. "daemon" is our nfqueue program.
PROBES = ("htb", "u32", "blackhole", "netem", "iptables", "nfqueue", "daemon")
#: The capabilities that only the packet queue has.
_OF_QUEUE = ("reset", "duplicate", "delay_correlation", abilities.CLIENT_LINKS, abilities.PORTS)

_PROBE_SCRIPT = """
PATH=$PATH:/usr/sbin:/sbin
try() {{
  name=$1; shift
  if said=$("$@" 2>&1); then echo "$name yes"
  else echo "$name no $(printf %s "$said" | tr '\\n' ' ' | cut -c 1-200)"; fi
}}
clean() {{
  ip link del sb-probe
  iptables -w -t mangle -F SB-PROBE
  iptables -w -t mangle -X SB-PROBE
}}
quietly() {{ "$@" >/dev/null 2>&1; }}
quietly clean  # an earlier probe may have been killed in the middle
quietly ip link add sb-probe type veth peer name sb-probe-2 || quietly ip link add sb-probe type dummy
try htb tc qdisc add dev sb-probe root handle 5b: htb
quietly tc class add dev sb-probe parent 5b: classid 5b:10 htb rate 1gbit
try u32 tc filter add dev sb-probe parent 5b: protocol ip prio 1 u32 match ip dst 192.0.2.1/32 flowid 5b:10
try blackhole tc qdisc replace dev sb-probe parent 5b:10 blackhole
try netem tc qdisc replace dev sb-probe parent 5b:10 netem delay 1ms
try iptables iptables -w -t mangle -N SB-PROBE
try nfqueue iptables -w -t mangle -A SB-PROBE -m mac --mac-source 2:0:0:0:0:1 \\
  -j NFQUEUE --queue-num 23295 --queue-bypass
try daemon {python} -m splitbrain.nemesis.linux.nfqueue
quietly clean
exit 0
"""


class Abilities(msgspec.Struct, frozen=True):
    """The result of the probe script: for each name in `PROBES`, None if it works, or else the error."""

    refusals: Mapping[str, str | None]

    def can(self, *names: str) -> bool:
        """Whether all of the named probes succeeded."""
        return all(self.refusals.get(name, "not tried") is None for name in names)

    def why_not(self, *names: str) -> str:
        """Return the errors of those of the named probes that failed."""
        return "; ".join(
            f"{name}: {self.refusals.get(name, 'not tried')}" for name in names if not self.can(name)
        )


class Backend(msgspec.Struct, frozen=True):
    """The mechanism for each class of network fault; None if the machine has none.

    Attributes:
        blocked: the mechanism for blocking links.
        rate: for limiting bandwidth.
        shapes: for traffic shaping: delay, jitter, loss, reordering and corruption.
        reasons: for each of the other fields that is None, the error that rules it out.
        resets: for breaking connections, and for all else that needs the packet queue. (netem's own delay
            correlation has no effect, because it takes the correlated number modulo the size of its table.)
    """

    blocked: Means | None
    rate: Means | None
    shapes: Means | None
    reasons: Mapping[str, str]
    resets: Means | None = None

    def means(self, name: str) -> Means | None:
        """Return the mechanism for a network capability."""
        means: Means | None = getattr(self, _field_for(name))
        return means

    def reason(self, name: str) -> str:
        """Return why there is no mechanism for a network capability."""
        return self.reasons.get(_field_for(name), "")


def _field_for(capability: str) -> str:
    """Return the field of `Backend` that has the mechanism for a network capability."""
    if capability in _OF_QUEUE:
        return "resets"
    return {"blocked": "blocked", "rate_kbit": "rate"}.get(capability, "shapes")


def probe_script(python: str = "python3") -> str:
    """Return the probe script, which must run in a node's namespace with the right to change its network."""
    return _PROBE_SCRIPT.format(python=python)


def parse(output: str) -> Abilities:
    r"""Parse the output of the probe script.

    >>> parse("htb yes\nnetem no Error: Specified qdisc kind is unknown.").refusals["netem"]
    'Error: Specified qdisc kind is unknown.'
    """
    refusals: dict[str, str | None] = dict.fromkeys(PROBES, "not tried")
    for line in output.splitlines():
        # A line is "NAME yes" or "NAME no REASON". The extra "" stands in for a missing part.
        name, answer, *reason = [*line.split(" ", 2), ""]
        if name in refusals:
            refusals[name] = None if answer == "yes" else reason[0].strip() or "refused"
    return Abilities(refusals)


def choose(abilities: Abilities) -> Backend:
    r"""Choose the best available mechanism for each class of fault.

    >>> choose(parse("htb yes\nu32 yes\nblackhole yes\nnetem yes")).shapes
    'netem'
    """
    has_tc_tree, has_queue = abilities.can("htb", "u32"), abilities.can("iptables", "nfqueue", "daemon")
    blocked: Means | None = None
    if has_tc_tree and abilities.can("blackhole"):
        blocked = "tc"
    elif has_queue:
        blocked = "iptables"
    shapes: Means | None = None
    if has_tc_tree and abilities.can("netem"):
        shapes = "netem"
    elif has_queue:
        shapes = "nfqueue"
    resets: Means | None = "nfqueue" if has_queue else None
    reasons = {
        "blocked": "" if blocked else abilities.why_not("htb", "u32", "blackhole", "iptables", "daemon"),
        "rate": "" if has_tc_tree else abilities.why_not("htb", "u32"),
        "resets": "" if has_queue else abilities.why_not("iptables", "nfqueue", "daemon"),
        "shapes": "" if shapes else abilities.why_not("netem", "htb", "u32", "iptables", "nfqueue", "daemon"),
    }
    return Backend(
        blocked,
        "tc" if has_tc_tree else None,
        shapes,
        {k: v for k, v in reasons.items() if v},
        resets,
    )


def needs(fault: Fault, nodes: Sequence[str]) -> tuple[str, ...]:
    """Return the capabilities (`nemesis.abilities`) that a cluster needs for this fault.

    >>> from splitbrain.nemesis.plan.faults import Latency
    >>> needs(Latency(aim="one", nodes=("n1",), delay_ms=5), ("n1", "n2"))
    ('delay_ms',)
    """
    impact = resolve(fault, nodes)
    needed = abilities.needed_for_links(impact.rules.flows.values())
    if impact.killed or impact.dies_at_end or impact.wiped:
        needed += ("kill",)
    if impact.paused:
        needed += ("pause",)
    if impact.slowed:
        needed += ("slow",)
    needed += tuple(dict.fromkeys(f"crash-{point}" for point in impact.crash_points.values()))
    needed += abilities.needed_for_clocks(impact.clocks.values())
    needed += abilities.needed_for_disks(impact.disks.values())
    needed += abilities.needed_for_damages(impact.damages.values())
    client_rules = [rule for link, rule in impact.rules.links.items() if CLIENTS in link]
    conditions = {
        "upgrade": impact.versions,
        "custom": impact.custom or impact.evicts_via,  # both need an adapter
        "stop": impact.stopped,
        abilities.CLIENT_LINKS: client_rules,
        abilities.PORTS: impact.rules.ports,
        # No cluster has this capability, so such a fault is always rejected.
        "client-link-shaping": any(rule.rate_kbit or rule.duplicate for rule in client_rules),
        "membership": impact.removed or impact.transfer_to or impact.evicts_via,
        "wipe": impact.wiped,
    }
    return needed + tuple(name for name, condition in conditions.items() if condition)


def check_supported(
    faults: Iterable[Fault], nodes: Sequence[str], supported: Container[str], reasons: Mapping[str, str]
) -> None:
    """Raise `FaultError` if a fault needs a capability that is not supported; `reasons` may explain why it is not."""
    for fault in faults:
        for name in needs(fault, nodes):
            if name not in supported:
                why = reasons.get(name, "")
                because = f" ({why})" if why else ""
                help_ = f"{remedy(why)}; or " if remedy(why) else ""
                raise FaultError(
                    f"fault {name_of(fault)!r} needs {name!r}, which this cluster cannot do{because}; "
                    f"{help_}remove the fault or use another cluster"
                )


def check_faults(
    faults: Iterable[Fault],
    nodes: Sequence[str],
    backend: Backend,
    others: Collection[str],
    reasons: Mapping[str, str] = MappingProxyType({}),
) -> None:
    """Raise `FaultError` if a fault needs a capability that the cluster lacks.

    The backend alone decides on the network capabilities, including ports and the links of clients. `others`
    lists the cluster's remaining capabilities, and `reasons` may explain why one is missing.
    """
    faults = list(faults)
    names = (*NETWORK_FIELDS, abilities.CLIENT_LINKS, abilities.PORTS)
    supported = [name for name in names if backend.means(name)] + [
        name for name in others if name not in names
    ]
    why = {name: backend.reason(name) for name in names} | dict(reasons)
    check_supported(faults, nodes, supported, why)
    for fault in faults:
        if isinstance(fault, Latency) and tc.is_beyond_netem(fault.rule()) and not backend.resets:
            raise FaultError(
                f"latency: {fault.delay_ms:g} ms with a jitter of {fault.jitter_ms:g} ms is more than netem can do, "
                f"and there is no packet queue ({backend.reason('reset')}); give less, or use another cluster"
            )
