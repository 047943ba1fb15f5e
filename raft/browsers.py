"""Keeps web pages away from a store without a token. A browser lets any page send requests to any address.

    attack           the request has                        for example
    another origin   `Origin`, or a `Sec-Fetch-Site`        a form that posts a transaction to 127.0.0.1:8001
    DNS rebinding    the attacker's domain as its `Host`    a page of evil.example, which then resolves to 127.0.0.1

The store serves no page, so no request that a page has made is wanted. An address that the user types is served.
"""

from __future__ import annotations

import functools
import ipaddress
from collections.abc import Mapping

from splitbrain.raft.http1 import Refusal
from splitbrain.raft.settings import Settings


def reject_web_page(headers: Mapping[str, str], settings: Settings) -> None:
    """Raise `Refusal` if a web page may have made the request."""
    if "origin" in headers or headers.get("sec-fetch-site", "none") != "none":
        raise Refusal(403, "a web page has made this request; to allow that, set a token and send it")
    domain = _domain_of(headers.get("host", ""))
    if not domain or settings.client_tls.cert:  # a browser checks the certificate against the domain
        return
    # Other programs reach a server on a network by names that it cannot know, such as that of a load balancer.
    if not settings.serves_only_loopback and not headers.get("user-agent", "").startswith("Mozilla/"):
        return
    if not any(member.clients.host.lower() == domain for member in settings.members):
        raise Refusal(
            403,
            f"Host is {domain[:100]!r}, a name that a web page may have pointed at this server; "
            "use an IP address, localhost or the host of a --member flag, or set a token and send it",
        )


@functools.lru_cache(maxsize=64)
def _domain_of(host_header: str) -> str:
    """Return the host if it is a name that a stranger may own, and otherwise "".

    >>> [_domain_of(host) for host in ("Evil.example:80", "evil.", "127.0.0.1:8001", "[::1]:1", "localhost", "n1:8000")]
    ['evil.example', 'evil.', '', '', '', '']
    """
    host = host_header.partition(":")[0].lower()
    if "." not in host or host.endswith(".localhost"):
        return ""
    try:
        ipaddress.IPv4Address(host)
    except ValueError:
        return host
    return ""
