"""The addresses of an external cluster, and which of them the user has named.

An *external* cluster is servers that the user already runs. A *stored plan* is the file from which a run is replayed.
It may come from someone else, and must not choose which servers get requests. So a run contacts only addresses that
this process has read from flags, a file of settings or a `Config`; the code that reads those calls `permit`.

>>> parse("db.example:5433"), parse("[::1]:80"), parse("10.0.0.1")
(('db.example', 5433), ('::1', 80), ('10.0.0.1', None))
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from splitbrain.harness.errors import ConfigError

#: A name or an IPv4 address, or else an IPv6 address in brackets; and perhaps a port.
_ADDRESS = re.compile(
    r"(?:(?P<name>\w[\w.-]*)|\[(?P<ipv6>[0-9A-Fa-f:.]+)\])(?::(?P<port>[0-9]{1,5}))?", re.ASCII
)
_PORT_MAX = 65535
_named: set[str] = set()  # the addresses that the user has given to this process, as they were written


def parse(text: str) -> tuple[str, int | None]:
    """Split HOST[:PORT], or raise `ConfigError`."""
    match = _ADDRESS.fullmatch(text)
    if match is not None:
        host = match["name"] or match["ipv6"]
        if match["port"] is None:
            return host, None
        port = int(match["port"])
        if 1 <= port <= _PORT_MAX:
            return host, port

    # The user may have given a URL, with a password before the @ or in its query.
    without_login = re.sub(r".*@", "...@", text)
    shown = without_login.partition("?")[0]
    raise ConfigError(
        f"node is {shown!r}; give HOST or HOST:PORT, such as db.example:5432 or [::1]:5432", setting="hosts"
    )


def permit(hosts: Iterable[str]) -> None:
    """Record that the user has named these addresses; raise `ConfigError` for a malformed one."""
    for host in hosts:
        parse(host)
        _named.add(host)


def require_permitted(hosts: Sequence[str]) -> None:
    """Raise `ConfigError` unless the user has named all these addresses."""
    if not _named.issuperset(hosts):
        flags = " ".join(f"--node {host}" for host in hosts)
        raise ConfigError(
            f"the stored plan is for an external cluster, which is contacted only if you name it again; add {flags}"
        )
