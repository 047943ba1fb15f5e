"""Detects which network faults a machine supports, and chooses the Linux mechanism (a `Means`) for each.

    fault                                              first choice         fallback
    blocked                                            tc: htb, blackhole   iptables DROP (nfqueue)
    rate                                               tc: htb
    delay, jitter, loss, duplicate, reorder, corrupt   tc: netem            nfqueue
    reset, correlated delays                           nfqueue

A shell script on the node tries each mechanism on a temporary interface, and cleans up after itself. The resulting
`Backend` is stored with the run. A fault without a mechanism is rejected before the run, with the kernel's error, since
a fault that silently does nothing would be worse than none.

Two names are alike. The class `Abilities` says which kernel features work. The module `nemesis.abilities` names the
*capabilities* that faults need from a cluster, such as `kill` or `delay_ms`.

Our tree of tc qdiscs has one netem for each peer. Newer kernels reject a netem that duplicates packets if the same tree
has another netem. On those kernels, nfqueue (`nemesis.linux.nfqueue`) does the duplication, and then also all other
shaping of that link.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Literal

import msgspec

from splitbrain.nemesis import abilities
from splitbrain.nemesis.linux.remedies import remedy
from splitbrain.nemesis.plan.faults import Fault, FaultError, name_of
from splitbrain.nemesis.plan.impacts import resolve
from splitbrain.nemesis.target import CLIENTS, Link, LinkRule, Ruleset

Means = Literal["tc", "netem", "nfqueue", "iptables"]
NETWORK_FIELDS = abilities.NETWORK
#: The features that the probe script tries. "duplicate" is two duplicating netems, and "daemon" our nfqueue program.
PROBES = ("htb", "u32", "blackhole", "netem", "duplicate", "iptables", "nfqueue", "daemon")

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
quietly tc class add dev sb-probe parent 5b: classid 5b:11 htb rate 1gbit
quietly tc qdisc replace dev sb-probe parent 5b:10 netem delay 0ms duplicate 10%
try duplicate tc qdisc replace dev sb-probe parent 5b:11 netem delay 0ms duplicate 10%
try iptables iptables -w -t mangle -N SB-PROBE
try nfqueue iptables -w -t mangle -A SB-PROBE -j NFQUEUE --queue-num 23295 --queue-bypass
try daemon {python} -m splitbrain.nemesis.linux.nfqueue --check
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
        resets: for breaking connections, and also for correlated delays and the links of clients. (netem's own delay
            correlation has no effect, because it takes the correlated number modulo the size of its table.)
        duplicates: for duplicating packets.
    """

    blocked: Means | None
    rate: Means | None
    shapes: Means | None
    reasons: Mapping[str, str]
    resets: Means | None = None
    duplicates: Means | None = None

    def means(self, name: str) -> Means | None:
        """Return the mechanism for a field of `LinkRule`, or for `client-links`."""
        special_cases = {
            "blocked": self.blocked,
            "rate_kbit": self.rate,
            "reset": self.resets,
            abilities.CLIENT_LINKS: self.resets,
            "delay_correlation": self.resets,
            "duplicate": self.duplicates,
        }
        return special_cases.get(name, self.shapes)

    def reason(self, name: str) -> str:
        """Return why there is no mechanism for a field of `LinkRule`, or for `client-links`."""
        special_cases = {
            "blocked": "blocked", "rate_kbit": "rate", "reset": "resets", "delay_correlation": "resets",
            "duplicate": "duplicates", abilities.CLIENT_LINKS: "resets",
        }  # fmt: skip
        return self.reasons.get(special_cases.get(name, "shapes"), "")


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
    duplicates = shapes
    if shapes == "netem" and not abilities.can("duplicate"):
        duplicates = resets  # the queue, if there is one
    reasons = {
        "blocked": "" if blocked else abilities.why_not("htb", "u32", "blackhole", "iptables", "daemon"),
        "rate": "" if has_tc_tree else abilities.why_not("htb", "u32"),
        "resets": "" if has_queue else abilities.why_not("iptables", "nfqueue", "daemon"),
        "duplicates": ""
        if duplicates
        else abilities.why_not("duplicate", "netem", "iptables", "nfqueue", "daemon"),
        "shapes": "" if shapes else abilities.why_not("netem", "htb", "u32", "iptables", "nfqueue", "daemon"),
    }
    return Backend(
        blocked,
        "tc" if has_tc_tree else None,
        shapes,
        {k: v for k, v in reasons.items() if v},
        resets,
        duplicates,
    )


def needs(fault: Fault, nodes: Sequence[str]) -> tuple[str, ...]:
    """Return the capabilities (`nemesis.abilities`) that a cluster needs for this fault.

    >>> from splitbrain.nemesis.plan.faults import Latency
    >>> needs(Latency(aim="one", nodes=("n1",), delay_ms=5), ("n1", "n2"))
    ('delay_ms',)
    """
    impact = resolve(fault, nodes)
    needed = abilities.needed_for_links(impact.rules.links.values())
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

    The backend alone decides on the network capabilities, including the links of clients. `others` lists the cluster's
    remaining capabilities, and `reasons` may explain why one is missing.
    """
    names = (*NETWORK_FIELDS, abilities.CLIENT_LINKS)
    supported = [name for name in names if backend.means(name)]
    why = {name: backend.reason(name) for name in names} | dict(reasons)
    check_supported(
        faults, nodes, (*supported, *(name for name in others if name != abilities.CLIENT_LINKS)), why
    )


def with_only_fields(rules: Ruleset, names_of: Callable[[Link], Iterable[str]]) -> Ruleset:
    """Keep only the fields that `names_of` returns for each link, and drop the links that become healthy."""
    reduced = {
        link: LinkRule(**{name: getattr(rule, name) for name in names_of(link)})
        for link, rule in rules.links.items()
    }
    return Ruleset({link: rule for link, rule in reduced.items() if rule != LinkRule()})
