"""Advice for the errors with which a machine rejects network commands."""

from __future__ import annotations

import re

_LOAD = "load what the kernel lacks, or use a kernel that has it: "
#: Pairs of a pattern of the error, and the advice. The first match wins. Without `-a`, modprobe loads only one module.
REMEDIES = (
    # A shell puts a colon before "not found". The kernel, which says the same of a module's feature, does not.
    (r": (command )?not found", "apt-get install iproute2 iptables (Debian, Ubuntu)"),
    (
        "TABLE_ADD failed",
        "modprobe -a nf_tables nft_compat, or switch the iptables backend: update-alternatives --config iptables",
    ),
    ("qdisc (kind is unknown|not found)", _LOAD + "modprobe -a sch_netem sch_htb"),
    ("classifier not found", _LOAD + "modprobe cls_u32"),
    ("Table does not exist", _LOAD + "modprobe iptable_mangle"),
    (
        "missing kernel module|Couldn't load (match|target)",
        _LOAD + "modprobe -a xt_mac xt_NFQUEUE nfnetlink_queue",
    ),
    ("[Pp]ermission|permitted", "run as root, or where user namespaces are allowed"),
)


def remedy(reason: str) -> str:
    """Return the advice for an error message; empty if there is none.

    >>> remedy("iptables: sh: 1: iptables: not found")
    'apt-get install iproute2 iptables (Debian, Ubuntu)'
    """
    return next((advice for pattern, advice in REMEDIES if re.search(pattern, reason)), "")
