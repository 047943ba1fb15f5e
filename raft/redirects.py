"""The client URLs of servers, and the HTTP redirect to the leader."""

from __future__ import annotations

from typing import TYPE_CHECKING

from splitbrain.raft.http1 import Answer, Call
from splitbrain.raft.http_calls import encode, error

if TYPE_CHECKING:
    from splitbrain.raft.server import Server


def url_of(server: Server, name: str | None) -> str | None:
    """Return the URL at which clients reach the named server, or None if its address is unknown."""
    member = server.member(name)
    if member is None:
        return None
    scheme = "https" if server.settings.client_tls.cert else "http"
    host = f"[{member.clients.host}]" if ":" in member.clients.host else member.clients.host
    return f"{scheme}://{host}:{member.clients.port}"


def redirect(server: Server, leader: str | None, call: Call) -> Answer:
    """Return a 307 redirect to the leader, or 503 if the leader or its address is unknown."""
    url = url_of(server, leader)
    if url is None:
        return error(503, "this server is not the leader, and no leader is known")
    target = f"{call.path}?{call.query}" if call.query else call.path
    return Answer(307, encode({"leader": leader}), (("Location", url + target),))
