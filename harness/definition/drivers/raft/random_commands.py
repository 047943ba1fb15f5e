"""Clients that send random commands of the whole API beside a workload (`Config.random_commands`).

Workloads use a small part of the API: none deletes a range, nests transactions, or fills the quota. These clients do.
Their requests are not in the history; `harness.definition.drivers.raft.replies` checks the replies instead.

`pick(rng, values)` chooses one of the values, so a repeated one is more likely. `below(rng, n)` is from 0 to n - 1.

Rules of this module
    1. They change only keys from `PREFIX` on, which sort after the keys of every workload.
    2. Keys, values and leases come from small sets, so that commands interact.
    3. A client leaves out some kinds of command for a while (swarm testing), so that what they would undo can pile up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from splitbrain.harness.definition.drivers.transport import Lost, NotSent, Transport
from splitbrain.harness.seeds import HasRandom, below, pick
from splitbrain.raft import api

PREFIX = "~"
KEYS = tuple(PREFIX + name for name in ("a", "aa", "b", "c", "d", "\N{EURO SIGN}"))
RANGE_ENDS = (*KEYS, "", "")  # the ends of ranges; "" is unbounded
#: Includes values that Python treats as equal, and one that makes a reply large (`raft.sessions.SMALL_REPLY_BYTES`).
VALUES: Sequence[api.Json] = (None, 0, 1, 1, True, 1.0, "s", [], [1], {"b": 1, "a": 2}, "x" * 1_100)
#: The last two can collide with the names that the store generates for unnamed leases.
LEASES = ("p", "q", "lease-2", "lease-5")
TTLS_MS = (5, 30, 100, 400, 2_000, 2_000, 5_000)
LIMITS = (0, 1, 2, 3, 100)
NESTING_MAX = 2
PAUSES_S = (0.001, 0.002, 0.005, 0.01, 0.03)
ATTEMPTS_MAX, ATTEMPT_S = 3, 0.1
RESEND_PROBABILITY = 0.1
PHASE_COMMANDS = 80  # after this many commands, a client chooses anew which kinds it sends (rule 3)
KIND_PROBABILITY = 0.6  # the probability that a kind of command is among those


class RandomClient:
    """A client that sends random commands, and follows redirects to the leader."""

    def __init__(self, name: str, transport: Transport, nodes: Sequence[str], rng: HasRandom) -> None:
        self._name = self._session = name
        self._transport = transport
        self._nodes = nodes
        self._node = nodes[0]
        self._rng = rng
        self._seq = 0
        self._revision = 0  # of the last reply

    async def run(self, duration_s: float) -> None:
        """Send commands for `duration_s`. Some requests are resent, at once or after their successor."""
        now_s = asyncio.get_running_loop().time
        end_s = now_s() + duration_s
        recent: list[api.Request] = []  # the last two requests, either of which may be resent
        while now_s() < end_s:
            if not self._seq % PHASE_COMMANDS:
                kinds = [
                    self._put,
                    *(kind for kind in self._kinds() if self._rng.random() < KIND_PROBABILITY),
                ]
            self._seq += 1
            request = api.Request(self._session, self._seq, pick(self._rng, kinds)())
            recent = [*recent[-1:], request]
            self._learn(request.command, await self._send(request))
            if self._rng.random() < RESEND_PROBABILITY:
                await self._send(pick(self._rng, recent))
            await asyncio.sleep(pick(self._rng, PAUSES_S))

    async def _send(self, request: api.Request) -> api.Response | None:
        for _ in range(ATTEMPTS_MAX):
            try:
                reply: api.Response = await self._transport.request(self._node, request, ATTEMPT_S)
            except (NotSent, Lost, TimeoutError):
                reply = api.NotLeader(None)
            if not isinstance(reply, api.NotLeader):
                return reply
            self._node = reply.leader or pick(self._rng, self._nodes)
        return None

    def _learn(self, command: api.Command, reply: api.Response | None) -> None:
        """Update the latest revision and the current session from a reply."""
        if isinstance(reply, api.Done):
            self._revision = reply.revision
            if isinstance(command, api.OpenSession):
                self._session = reply.value["session"]
        elif isinstance(reply, api.Expired) and reply.what == "session":
            self._session = self._name

    def _kinds(self) -> Sequence[Callable[[], api.Command]]:
        """Return a function for each kind of command, which draws one; repetitions are weights."""
        rng = self._rng
        return (
            self._put, self._put, self._delete, self._read, self._read, self._read,
            self._txn, self._txn, self._if, self._if, self._if, self._watch, self._watch,
            lambda: api.Cas(pick(rng, KEYS), pick(rng, VALUES), pick(rng, VALUES)),
            lambda: api.Grant(pick(rng, TTLS_MS), pick(rng, LEASES)),
            lambda: api.Grant(pick(rng, TTLS_MS), pick(rng, ("", "", *LEASES))),
            lambda: api.KeepAlive(pick(rng, ("", *LEASES))),
            lambda: api.Leases() if self._flip_coin() else api.Revoke(pick(rng, LEASES)),
            lambda: api.LeaseInfo(pick(rng, LEASES)),
            lambda: api.CloseSession() if self._flip_coin() else api.OpenSession(pick(rng, TTLS_MS)),
        )  # fmt: skip

    def _flip_coin(self) -> bool:
        return bool(below(self._rng, 2))

    def _recent_revision(self) -> int:
        """Return the last known revision, one shortly before it, or occasionally the next one."""
        return max(0, self._revision - pick(self._rng, (-1, 0, 0, 1, 1, 2, 3, 5, 8, 13, 40)))

    def _put(self) -> api.Put:
        rng = self._rng
        return api.Put(pick(rng, KEYS), pick(rng, VALUES), pick(rng, LEASES) if self._flip_coin() else "")

    def _delete(self) -> api.Delete:
        return api.Delete(pick(self._rng, KEYS), pick(self._rng, RANGE_ENDS) if self._flip_coin() else None)

    def _read(self) -> api.Get | api.Range:
        rng = self._rng
        if self._flip_coin():
            return api.Get(pick(rng, KEYS), self._flip_coin())
        return api.Range(
            pick(rng, KEYS), pick(rng, (None, *RANGE_ENDS)), pick(rng, LIMITS), self._flip_coin()
        )

    def _watch(self) -> api.Watch:
        rng = self._rng
        key, end = pick(rng, KEYS), pick(rng, (None, None, *RANGE_ENDS))
        return api.Watch(key, end, self._recent_revision(), pick(rng, (0, 0, 20)), pick(rng, LIMITS))

    def _txn(self) -> api.Txn:
        rng = self._rng
        keys = (pick(rng, KEYS), pick(rng, KEYS))
        ops = tuple(
            (kind, pick(rng, keys), None if kind == "r" else pick(rng, VALUES))
            for kind in [pick(rng, ("r", "w", "append", "append")) for _ in range(below(rng, 7))]
        )
        return api.Txn(ops, tuple((key, pick(rng, VALUES)) for key in keys[: pick(rng, (0, 0, 0, 1, 2))]))

    def _compare(self) -> api.Compare:
        rng = self._rng
        key, target = pick(rng, KEYS), pick(rng, ("value", "lease", "create", "mod", "version"))
        if target in ("value", "lease"):
            operand = pick(rng, VALUES if target == "value" else ("", *LEASES))
            return api.Compare(key, target, pick(rng, ("=", "!=")), operand)
        number = below(rng, 3) if target == "version" or self._flip_coin() else self._recent_revision()
        return api.Compare(key, target, pick(rng, ("=", "!=", "<", ">", "<=", ">=")), number)

    def _if(self, nesting: int = 0) -> api.If:
        rng = self._rng

        def operation() -> api.Branch:
            if nesting < NESTING_MAX and not below(rng, 6):  # one time in six
                return self._if(nesting + 1)
            kinds: Sequence[Callable[[], api.Branch]] = (self._put, self._put, self._delete, self._read)
            return pick(rng, kinds)()

        then, otherwise = (tuple(operation() for _ in range(below(rng, 4))) for _ in range(2))
        return api.If(tuple(self._compare() for _ in range(below(rng, 3))), then, otherwise)
