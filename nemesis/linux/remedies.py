"""What helps where a machine cannot do something to its network, by the words with which it refused."""

from __future__ import annotations

REMEDIES = (
    ("not found", "apt-get install iproute2 iptables (Debian, Ubuntu)"),
    (
        "TABLE_ADD failed",
        "modprobe nf_tables nft_compat, or switch the iptables backend: update-alternatives --config iptables",
    ),
    ("qdisc kind is unknown", "load the module or use a kernel that has it: modprobe sch_netem sch_htb"),
    ("ermission", "run as root, or where user namespaces are allowed"),
    ("permitted", "run as root, or where user namespaces are allowed"),
)


def remedy(reason: str) -> str:
    """What helps against a refusal, where we know.

    >>> remedy("iptables: sh: 1: iptables: not found")
    'apt-get install iproute2 iptables (Debian, Ubuntu)'
    """
    return next((what for sign, what in REMEDIES if sign in reason), "")
