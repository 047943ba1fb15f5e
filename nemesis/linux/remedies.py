"""Advice for the errors with which a machine rejects network commands."""

from __future__ import annotations

#: Pairs of a substring of the error, and the advice.
REMEDIES = (
    ("not found", "apt-get install iproute2 iptables (Debian, Ubuntu)"),
    (
        "TABLE_ADD failed",
        "modprobe nf_tables nft_compat, or switch the iptables backend: update-alternatives --config iptables",
    ),
    ("qdisc kind is unknown", "load the module or use a kernel that has it: modprobe sch_netem sch_htb"),
    # Without its first letter, this matches both "Permission" and "permission".
    ("ermission", "run as root, or where user namespaces are allowed"),
    ("permitted", "run as root, or where user namespaces are allowed"),
)


def remedy(reason: str) -> str:
    """Return the advice for an error message; empty if there is none.

    >>> remedy("iptables: sh: 1: iptables: not found")
    'apt-get install iproute2 iptables (Debian, Ubuntu)'
    """
    return next((advice for pattern, advice in REMEDIES if pattern in reason), "")
