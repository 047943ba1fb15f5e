"""The founding of a cluster over HTTP: what an operator sends, and the server's endpoints (`raft.core.founding`).

GET  /status       of each member, from which `pending_founding` derives the first configuration
POST /found/data   for a restore, the state in parts
POST /found        the first configuration; with `is_trial`, the server only says whether it would refuse
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from splitbrain.raft import logs
from splitbrain.raft.core import FirstConfig
from splitbrain.raft.http1 import Answer, Call, Refusal
from splitbrain.raft.http_admin import small_body
from splitbrain.raft.http_calls import as_json

if TYPE_CHECKING:
    from splitbrain.raft.server import Server

_DATA_BYTES_PER_QUOTA_BYTE = 8  # a snapshot also has the kept changes, the sessions, and JSON's escapes
_DATA_BYTES_MAX_MIN = 256 << 20


class MemberStatus(msgspec.Struct):
    """The fields of `/status` that an operator's commands read."""

    name: str
    leader: str | None
    last_index: int
    is_blank: bool = False
    blank_id: int = 0
    first_config: FirstConfig | None = None
    waits_for: str | None = None

    @property
    def has_served(self) -> bool:
        """Whether its cluster has ever had a leader."""
        return self.last_index > 0 and self.first_config is None


class FoundBody(msgspec.Struct, forbid_unknown_fields=True):
    """The body of `POST /found`."""

    first_config: FirstConfig
    is_trial: bool = False


class DataBody(msgspec.Struct, forbid_unknown_fields=True):
    """The body of `POST /found/data`."""

    offset: int
    data: bytes


class PendingFounding(NamedTuple):
    """A first configuration, and the members that still lack it."""

    first_config: FirstConfig
    names: list[str]


def first_config_of(blank_ids: dict[str, int], data: bytes = b"") -> FirstConfig:
    """Return the first configuration of these voters. It has no random part, so two operators at once agree on it."""
    voters = tuple(sorted(blank_ids))
    ids = tuple(blank_ids[name] for name in voters)
    data_sha256 = _sha256(data)
    digest = hashlib.sha256(msgspec.json.encode([voters, ids, data_sha256])).digest()
    cluster_id = 1 + int.from_bytes(digest[:6])
    return FirstConfig(voters, cluster_id=cluster_id, blank_ids=ids, data_sha256=data_sha256)


def pending_founding(statuses: Sequence[MemberStatus]) -> PendingFounding | None:
    """Return what remains to be done for all members of a new cluster; None if it has had a leader."""
    if any(status.has_served for status in statuses):
        return None
    begun = next((status.first_config for status in statuses if status.first_config), None)
    first = begun or first_config_of({status.name: status.blank_id for status in statuses})
    founders = set(zip(first.voters, first.blank_ids, strict=True))
    return PendingFounding(
        first, [status.name for status in statuses if (status.name, status.blank_id) in founders]
    )


def _sha256(data: bytes | bytearray) -> str:
    return hashlib.sha256(data).hexdigest() if data else ""


class FoundingEndpoints:
    """The endpoints of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._data = bytearray()
        self.routes: dict[tuple[str, str], Callable[[Call], Answer]] = {
            ("POST", "/found"): self.on_found,
            ("POST", "/found/data"): self.on_data,
        }

    def on_data(self, call: Call) -> Answer:
        """Keep a part of the state with which the cluster is to start. A first part replaces all earlier ones."""
        part = msgspec.json.decode(call.body, type=DataBody)
        node = self._server.node
        if node.core.log.last_index:
            raise Refusal(409, "it has data")
        if part.offset == 0:
            self._data = bytearray()
        if part.offset != len(self._data):
            raise Refusal(409, f"it expects the data from byte {len(self._data)} on, not from {part.offset}")
        bytes_max = max(_DATA_BYTES_MAX_MIN, _DATA_BYTES_PER_QUOTA_BYTE * node.options.state_bytes_max)
        if len(self._data) + len(part.data) > bytes_max:
            self._data = bytearray()
            raise Refusal(413, f"it takes at most {bytes_max} bytes of data; raise state_bytes_max")
        self._data += part.data
        return as_json(200, {"received": len(self._data)})

    def on_found(self, call: Call) -> Answer:
        """Make this server a voter of a new cluster."""
        body = msgspec.json.decode(small_body(call), type=FoundBody)
        node, first = self._server.node, body.first_config
        if (
            not first.cluster_id
            or first.members != first.voters
            or first.outgoing
            or first.goal
            or first.addresses
        ):
            raise Refusal(400, "a first configuration has an ID and sorted voters, and no other members")
        if (reason := node.refuses_founding(first)) is not None:
            raise Refusal(409, reason)
        if not (body.is_trial or node.core.log.last_index):
            data = bytes(self._data) if first.data_sha256 else b""
            if _sha256(data) != first.data_sha256:
                raise Refusal(409, "it has not received the data of this restore")
            self._data = bytearray()
            node.found(first, data)
            logs.event("is founded", cluster_id=first.cluster_id, voters=",".join(first.voters))
        return as_json(200, {"cluster_id": first.cluster_id})
