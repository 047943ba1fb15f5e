"""The HTTP endpoints for operators: status, membership, leadership, state digests and the committed log.

A `Call` is an HTTP request, an `Answer` is an HTTP response, and a `Refusal` becomes an error response. The handlers
inspect `node.core`, the node's Raft state. A *learner* receives the log but does not vote. During a membership change
the configuration is *joint*, and `outgoing` holds the old voters.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import accumulate
from typing import TYPE_CHECKING, Any

import msgspec

import splitbrain
from splitbrain.raft.core import EntryKind, Leader
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.http1 import Answer, Call, Refusal
from splitbrain.raft.http_calls import as_json, error, integer_parameter
from splitbrain.raft.redirects import redirect, url_of
from splitbrain.raft.settings import parse_member

if TYPE_CHECKING:
    from splitbrain.raft.server import Server

_LOG_ENTRIES_MAX = 1_000
_LOG_BYTES_MAX = 4 << 20  # of one reply, which has at least one entry
ADMIN_BODY_BYTES_MAX = 64 << 10


class _TransferBody(msgspec.Struct, forbid_unknown_fields=True):
    to: str | None = None


class _MembersBody(msgspec.Struct, forbid_unknown_fields=True):
    """Either the whole membership, or one change of it."""

    voters: list[str] | None = None
    learners: list[str] = []
    add: str | None = None
    address: str | None = None  # of the added member: "host:port,host:port", for peers and for clients
    promote: str | None = None
    remove: str | None = None


def small_body(call: Call) -> bytes:
    """Return the body, or reject a large one.

    A membership enters the log and every snapshot, and the limit on the size of the stored data does not cover it.
    """
    if len(call.body) > ADMIN_BODY_BYTES_MAX:
        raise Refusal(
            413, f"a body of {len(call.body)} bytes; {call.path} takes at most {ADMIN_BODY_BYTES_MAX}"
        )
    return call.body


class Admin:
    """The operator endpoints of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.routes: dict[tuple[str, str], Callable[[Call], Answer]] = {
            ("GET", "/health"): self.on_health,
            ("GET", "/leader"): self.on_leader,
            ("GET", "/status"): self.on_status,
            ("GET", "/members"): self.on_members,
            ("POST", "/members"): self.on_change_members,
            ("POST", "/transfer"): self.on_transfer,
            ("GET", "/v1/log"): self.on_log,
            ("GET", "/digest"): self.on_digest,
        }

    # -- inspection --------------------------------------------------------------------------------

    def on_health(self, _call: Call) -> Answer:
        """Return 200 if this server leads, or keeps up with a leader."""
        is_healthy = self._server.node.core.is_healthy(self._server.now_us())
        return as_json(200 if is_healthy else 503, {"healthy": is_healthy})

    def on_leader(self, _call: Call) -> Answer:
        """Return 200 only on the leader; for the probes of a load balancer."""
        core = self._server.node.core
        leads = isinstance(core.role, Leader) and core.role.transfer_to is None
        return as_json(
            200 if leads else 503, {"leader": core.leader, "url": url_of(self._server, core.leader)}
        )

    def on_status(self, _call: Call) -> Answer:
        """Return the node's state and, on the leader, the replication progress of each peer."""
        node = self._server.node
        core = node.core
        goal = core.config.goal
        status: dict[str, Any] = {
            **node.status()._asdict(),
            "cluster_id": core.config.cluster_id or None,
            "version": splitbrain.__version__,
            "config": {
                "voters": core.voters,
                "outgoing": core.config.outgoing,
                "learners": core.config.learners,
                "is_changing": core.is_changing_config,
                "goal": None if goal is None else {"voters": goal.voters, "learners": goal.learners},
            },
            "is_blank": core.blank_id != 0,
            "waits_for": node.waits_for(),
            "blank_id": core.blank_id,
            "first_config": core.first_config,
            "snapshot_index": core.snapshot.index if core.snapshot else 0,
            "first_index": core.log.offset + 1,
            "clock_us": node.machine.clock_us,
        }
        if isinstance(core.role, Leader):
            status["peers"] = {name: self._peer_status(name, core.role.progress[name]) for name in core.peers}
            status["transfer_to"] = core.role.transfer_to
        return as_json(200, status)

    def _peer_status(self, name: str, progress: Progress) -> dict[str, Any]:
        connection = self._server.peers.get(name)
        return {
            "state": progress.state,
            "match_index": progress.match_index,
            "next_index": progress.next_index,
            "behind": self._server.node.core.log.last_index - progress.match_index,
            "inflight": progress.inflight,
            "inflight_bytes": progress.inflight_bytes,
            "snapshot_offset": progress.snapshot_offset if progress.snapshot is not None else None,
            "heard_ms_ago": (self._server.now_us() - progress.heard_us) // 1000,
            "connected": connection is not None and connection.connected,
        }

    def on_log(self, call: Call) -> Answer:
        """Return the committed entries after an index that are not compacted yet, in a form for testers."""
        core = self._server.node.core
        after = max(integer_parameter(call, "after", 0), core.log.offset)
        last = min(
            core.commit_index,
            after + min(integer_parameter(call, "limit", _LOG_ENTRIES_MAX), _LOG_ENTRIES_MAX),
        )
        committed = core.log.slice(after + 1, last) if last > after else ()
        sizes = accumulate(len(entry.data) for entry in committed)
        # `sizes` are running totals, so this counts the leading entries that fit together.
        count_that_fits = max(1, sum(size <= _LOG_BYTES_MAX for size in sizes))
        entries = [
            {
                "index": entry.index,
                "term": entry.term,
                "kind": entry.kind.name.lower(),
                "request": msgspec.Raw(entry.data) if entry.kind is EntryKind.COMMAND else None,
            }
            for entry in committed[:count_that_fits]
        ]
        return as_json(200, {"after": after, "commit_index": core.commit_index, "entries": entries})

    def on_digest(self, _call: Call) -> Answer:
        """Return recent digests of this server's state by applied index; see `raft.digests`."""
        node = self._server.node
        digests = self._server.digests.poll(node.applied_index, node.machine)
        return as_json(200, {"applied_index": node.applied_index, "digests": digests})

    # -- members -----------------------------------------------------------------------------------

    def on_members(self, _call: Call) -> Answer:
        """List the members of the cluster, with their roles and addresses."""
        core = self._server.node.core
        members = []
        for name in core.config.members:
            # A member that is neither voter nor learner is only in `outgoing`, and so is "leaving".
            member = self._server.member(name)
            members.append(
                {
                    "name": name,
                    "role": "voter"
                    if name in core.voters
                    else "learner"
                    if name in core.config.learners
                    else "leaving",
                    "peers": f"{member.peers.host}:{member.peers.port}" if member else None,
                    "clients": f"{member.clients.host}:{member.clients.port}" if member else None,
                    "leads": name == core.leader,
                }
            )
        return as_json(200, {"members": members, "joint": bool(core.config.outgoing)})

    def on_change_members(self, call: Call) -> Answer:
        """Start a membership change."""
        requested = msgspec.json.decode(small_body(call), type=_MembersBody)
        node = self._server.node
        if not isinstance(node.core.role, Leader):
            return redirect(self._server, node.core.leader, call)
        goal = self._target_membership(requested)
        if isinstance(goal, str):
            return error(400, goal)
        outcome = node.change_config(*goal)
        return error(409, outcome) if isinstance(outcome, str) else as_json(202, {"index": outcome})

    def _target_membership(
        self, requested: _MembersBody
    ) -> tuple[list[str], list[str], list[tuple[str, str]]] | str:
        """Return the requested voters, learners and new addresses, or an error message."""
        changes = [
            change for change in (requested.add, requested.promote, requested.remove) if change is not None
        ]
        # Exactly one of the four fields must be given.
        if len(changes) + (requested.voters is not None) != 1:
            return "give one of voters (with learners), add, promote or remove"
        config = self._server.node.core.config
        voters, learners = list(config.voters), list(config.learners)
        if requested.voters is not None:
            voters, learners = requested.voters, requested.learners
        elif requested.remove is not None:
            if requested.remove not in (*voters, *learners):
                return f"{requested.remove!r} is not a member"
            voters = [name for name in voters if name != requested.remove]
            learners = [name for name in learners if name != requested.remove]
        else:
            refusal = self._add_or_promote(requested, voters, learners)
            if refusal is not None:
                return refusal
        # Every member needs an address: from this request, or one that the server already knows.
        addresses = []
        if requested.add is not None and requested.address is not None:
            member = parse_member(f"{requested.add}={requested.address}")
            if not (member.peers.port and member.clients.port):
                return f"address {requested.address!r} has the port 0, which cannot be connected to"
            addresses.append((requested.add, requested.address))
        addressed = {name for name, _ in addresses}
        unknown = sorted(
            name for name in {*voters, *learners} - addressed if not self._server.has_address(name)
        )
        if unknown:
            return (
                f"the address of {', '.join(unknown)} is unknown: give it as address "
                '"host:port,host:port" (peers, then clients), or as a --member flag'
            )
        return voters, learners, addresses

    def _add_or_promote(self, requested: _MembersBody, voters: list[str], learners: list[str]) -> str | None:
        """Add a learner or promote one to a voter, in place; return an error message or None."""
        if requested.add is not None:
            if requested.add in (*voters, *learners):
                return f"{requested.add!r} is a member already"
            learners.append(requested.add)
        elif requested.promote is not None:
            if requested.promote not in learners:
                return f"{requested.promote!r} is not a learner"
            learners.remove(requested.promote)
            voters.append(requested.promote)
        return None

    def on_transfer(self, call: Call) -> Answer:
        """Start a leadership transfer."""
        target = msgspec.json.decode(small_body(call) or b"{}", type=_TransferBody).to
        node = self._server.node
        if not isinstance(node.core.role, Leader):
            return redirect(self._server, node.core.leader, call)
        if not node.transfer(target):
            goal = (
                "any node: there is no other voter"
                if target is None
                else f"{target!r}: it is not another voter"
            )
            return error(409, f"leadership cannot go to {goal}")
        return as_json(202, {"to": target})
