"""The addresses of an external cluster, and which of them the user has named.

A stored plan is data, and must not choose which servers get requests. So a run contacts only addresses that this
process has read from flags, a file of settings or a `Config`.

>>> parse("db.example:5433"), parse("[::1]:80"), parse("10.0.0.1")
(('db.example', 5433), ('::1', 80), ('10.0.0.1', None))
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from splitbrain.harness.errors import ConfigError

_ADDRESS = re.compile(r"(?:(\w[\w.-]*)|\[([0-9A-Fa-f:.]+)\])(?::([0-9]{1,5}))?", re.ASCII)
_named: set[str] = set()


def parse(text: str) -> tuple[str, int | None]:
    """Split HOST[:PORT], or raise `ConfigError`."""
    match = _ADDRESS.fullmatch(text)
    if match is None or (match[3] and not 0 < int(match[3]) < 1 << 16):
        shown = re.sub(r".*@", "...@", text).partition("?")[0]  # a URL may hold a password
        raise ConfigError(
            f"node is {shown!r}; give HOST or HOST:PORT, such as db.example:5432 or [::1]:5432",
            setting="hosts",
        )
    return match[1] or match[2], int(match[3]) if match[3] else None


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
