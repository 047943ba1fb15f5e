"""The Raft store as a real process: the command line of `python -m splitbrain.raft`, and its HTTP API and log."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import Any

import msgspec

from splitbrain.harness.definition.drivers.base import Call, Digests, LoggedEntry, LogPart, Service
from splitbrain.harness.definition.drivers.raft.tunables import flags
from splitbrain.nemesis.target import Members
from splitbrain.raft import api, founding

PEER_PORT = 7000
CLIENT_PORT = 8000

_encode = msgspec.json.Encoder().encode
_decoder: msgspec.json.Decoder[api.Response] = msgspec.json.Decoder(api.Response)


class _DigestResponse(msgspec.Struct):
    """The body of a response to `GET /v1/digest`."""

    applied_index: int
    digests: dict[int, dict[str, str]]


class RaftService(Service):
    """The `harness.definition.drivers.base.Service` of the Raft store. Clients use `POST /v1/request`.

    >>> service = RaftService()
    >>> service.encode(api.Request("c1", 7, api.Get("x"))).body
    b'["c1",7,["get","x",false]]'
    >>> service.decode(200, b'["done",3]')
    Done(value=3)
    >>> service.decode(404, b"")
    Unknown(reason='the node answered 404')
    >>> service.decode(503, service.refusal)
    Refused(reason='no node leads')
    """

    def __init__(self, options: Mapping[str, Any] = MappingProxyType({})) -> None:
        self._flags = flags(options)
        self.membership = self  # it is its own `MemberService`

    name = "raft"
    access = "http"
    logs_events = tells_digests = is_bundled = True
    client_port = CLIENT_PORT
    status_path = "/status"
    leader_path = "/leader"
    digest_path = "/v1/digest"
    refusal = _encode(api.Refused("no node leads"))

    def argv(
        self,
        python: str,
        node: str,
        addresses: Mapping[str, str],
        data: Path,
        bug: str | None,
        *,
        first_path: str | None = None,
        is_wiped: bool = False,
    ) -> list[str]:
        """Return the command line of one server. Each server is given all members at the start."""
        del first_path
        members = [
            f"--member={name}={address}:{PEER_PORT},{address}:{CLIENT_PORT}"
            for name, address in addresses.items()
        ]
        bugs = [f"--bug={bug}"] if bug is not None else []
        return [
            python,
            "-m",
            "splitbrain.raft",
            f"--name={node}",
            f"--data-dir={data}",
            "--log-format=json",
            *members,
            *bugs,
            *self._flags,
            *(["--join"] if is_wiped else []),
        ]

    def founding_calls(self, statuses: Mapping[str, Any]) -> dict[str, Call]:
        """Return the requests of `python -m splitbrain.raft found`."""
        answered = {node: status for node, status in statuses.items() if status is not None}
        members = msgspec.convert(answered, dict[str, founding.MemberStatus])
        pending = founding.pending_founding([*members.values()])
        if pending is None:
            return {}
        call = Call("POST", "/found", _encode(founding.FoundBody(pending.first_config)))
        return {node: call for node, member in members.items() if member.name in pending.names}

    def encode(self, request: api.Request) -> Call:
        """Build the HTTP request that carries a request of the store."""
        return Call("POST", "/v1/request", _encode(request))

    def decode(self, status: int, body: bytes) -> api.Response:
        """Parse an HTTP response. A 503 comes from the load balancer when no node leads, with `refusal` as its body."""
        if status not in (200, 503):
            return api.Unknown(f"the node answered {status}")
        try:
            return _decoder.decode(body)
        except msgspec.DecodeError as error:
            return api.Unknown(f"the node sent a malformed response: {error}")

    def event(self, line: str) -> tuple[int, str, dict[str, Any]] | None:
        """Parse a line of the JSON log into its monotonic time, event name and fields; None for other lines.

        >>> RaftService().event('{"ts": "", "mono_ns": 7, "level": "info", "node": "n1", "event": "leader", "term": 3}')
        (7, 'leader', {'term': 3})
        """
        try:
            fields = msgspec.json.decode(line)
            at_ns, name = int(fields.pop("mono_ns")), str(fields.pop("event"))
        except (msgspec.DecodeError, AttributeError, KeyError, ValueError, TypeError):
            return None
        return (
            at_ns,
            name,
            {key: value for key, value in fields.items() if key not in ("ts", "level", "node")},
        )

    def members(self, status: Any) -> Members:
        """Extract the membership from a response to `/status`."""
        config = status["config"]
        return Members(
            voters=tuple(config["voters"]),
            learners=tuple(config["learners"]),
            outgoing=tuple(config["outgoing"]),
            is_settled=not config["is_changing"],
            term=int(status["term"]),
        )

    def change_members(self, voters: Sequence[str], learners: Sequence[str]) -> Call:
        """Build the request for a membership change."""
        return Call("POST", "/v1/members", _encode({"voters": list(voters), "learners": list(learners)}))

    def transfer(self, node: str) -> Call:
        """Build the request for a leadership transfer to this node."""
        return Call("POST", "/v1/transfer", _encode({"to": node}))

    def log_call(self, after: int) -> Call:
        """Build the request for the committed entries after an index."""
        return Call("GET", f"/v1/log?after={after}", b"")

    def log_part(self, body: bytes) -> LogPart:
        """Parse the response to `GET /v1/log`; an entry without a client only carries the time.

        >>> entry = b'{"index": 9, "term": 2, "request": ["c1", 4, ["get", "x", false], 0]}'
        >>> RaftService().log_part(b'{"after": 8, "commit_index": 9, "entries": [%s]}' % entry).entries
        [LoggedEntry(place=9, term=2, request=('c1', 4))]
        """
        response = msgspec.json.decode(body)
        entries = [
            LoggedEntry(
                int(entry["index"]),
                int(entry["term"]),
                (entry["request"][0], entry["request"][1]) if entry["request"] else None,
            )
            for entry in response["entries"]
        ]
        return LogPart(int(response["after"]), int(response["commit_index"]), entries)

    def digests(self, body: bytes) -> Digests:
        """Parse the response to `GET /v1/digest`; the digest of the current state comes first.

        >>> RaftService().digests(b'{"applied_index": 7, "digests": {"3": {}, "7": {"key x": "a1"}}}')
        {'entry 7': {'key x': 'a1'}, 'entry 3': {}}
        """
        response = msgspec.json.decode(body, type=_DigestResponse)
        # False sorts first, so this moves the applied index to the front, and keeps the order of the others.
        order = sorted(response.digests, key=lambda index: index != response.applied_index)
        return {f"entry {index}": response.digests[index] for index in order}

    def leader_term(self, status: Any) -> int | None:
        """Return the term from a response to `/status`, or None if the node is not the leader."""
        return int(status["term"]) if status["role"] == "leader" else None
