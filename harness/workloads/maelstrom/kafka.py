"""The workload ``kafka``: logs to which messages are sent, and from which they are polled in their order.

    send       a message, a whole number, to a log; the node tells its offset
    poll       some logs, each from where the process has got to; then the node is told how far that is
               (``commit_offsets``), whose answer decides nothing
    assign     the process forgets where it was in all other logs. Who polls a log for the first time begins where the
               node says that somebody has got to (``list_committed_offsets``), which must not be beyond a message that
               nobody has polled

At the end each log is polled from its beginning, until nothing more comes: a node may answer with as many messages as
it likes, as long as it leaves none out.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from typing import Any

from splitbrain.checkers.judge.catalogue import CheckerCall
from splitbrain.harness.config import Config
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.workloads.base import OpTuple, Settings
from splitbrain.harness.workloads.maelstrom.base import Client, Workload, arrivals, field
from splitbrain.harness.workloads.maelstrom.messages import Body, MistakeError, RpcError
from splitbrain.harness.workloads.planning import Keys, finals

POLLS_MAX = 1000  # at the end, of one log
KEY_DOES_NOT_EXIST = 20

Messages = dict[str, list[list[Any]]]


class Kafka(Workload):
    """See the module."""

    name = "kafka"
    summary = "messages sent to logs and polled from them; finds lost, repeated, skipped and reordered ones"
    reads = frozenset({"assign", "poll"})  # positions are the client's

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """Offsets and polls, and at the end nothing is missing."""
        del settings
        return (CheckerCall("log", {"whole": True}),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """As many sends as polls, and now and then an assignment; then everything is polled."""
        del settings
        keys = Keys.of(config, streams, "")
        rng = streams.stream("workload/kinds")
        messages = count(1)

        def operation() -> tuple[str, Any, Any]:
            kind = rng.random()
            if kind < 0.45:
                return "send", keys.next(), next(messages)
            return "poll" if kind < 0.9 else "assign", None, keys.some(4)

        ops = arrivals(config, streams, operation)
        last: list[OpTuple] = []
        for _, worker, _, key, _ in finals(keys.used, config):
            last += [(0, worker, "assign", None, {"keys": [key]}), (0, worker, "poll", None, [key])]
        return ops, last

    async def invoke(self, client: Client, f: str, key: Any, value: Any) -> Any:
        """See the module."""
        if f == "send":
            answer = await client.rpc({"type": f, "key": key, "msg": value})
            return [field(answer, "offset", int), value]
        offsets: dict[str, int] = client.memory.setdefault("offsets", {})
        if f == "assign":
            whole = client.memory["whole"] = isinstance(value, dict)
            begun = dict.fromkeys(value["keys"], 0) if whole else await _committed(client, value)
            kept = {} if whole else {name: offsets[name] for name in value if name in offsets}
            client.memory["offsets"] = begun | kept
            return None if whole else {"committed": begun}
        new = [name for name in value if name not in offsets]
        if new:
            offsets.update(await _committed(client, new))
        return await _poll(client, {name: offsets[name] for name in value})


async def _committed(client: Client, keys: Sequence[str]) -> dict[str, int]:
    """Where to begin each log; 0 where the node knows nothing."""
    answer = await client.rpc({"type": "list_committed_offsets", "keys": list(keys)})
    found = field(answer, "offsets", dict)
    offsets = {key: 0 if found.get(key) is None else found[key] for key in keys}
    wrong = next((offset for offset in offsets.values() if type(offset) is not int), None)
    if wrong is not None:
        raise MistakeError(f"answered {answer}, where the offset {wrong!r} is not an integer")
    return offsets


async def _poll(client: Client, wanted: dict[str, int]) -> Messages:
    """What comes from these offsets on; all that there is, if the logs were assigned from their beginnings."""
    polled: Messages = {}
    for _ in range(POLLS_MAX if client.memory.get("whole") else 1):
        try:
            answer = await client.rpc({"type": "poll", "offsets": wanted})
        except RpcError as error:
            if error.code == KEY_DOES_NOT_EXIST and client.memory.get("whole"):
                break  # no send may have reached this log; if one did, the checker reports it as lost
            raise
        found = {key: _pairs(answer, pairs) for key, pairs in field(answer, "msgs", dict).items() if pairs}
        if not found:
            break
        for key, pairs in found.items():
            polled.setdefault(key, []).extend(pairs)
            wanted[key] = max(offset for offset, _ in pairs) + 1
    else:
        if client.memory.get("whole"):
            raise TimeoutError  # there may be more
    client.memory["offsets"].update(wanted)
    if polled:
        try:
            last = {key: wanted[key] - 1 for key in polled}
            await client.rpc({"type": "commit_offsets", "offsets": last})
        except (RpcError, TimeoutError):
            pass  # it was polled all the same
    return polled


def _pairs(answer: Body, pairs: Any) -> list[list[Any]]:
    if not isinstance(pairs, list) or not all(
        isinstance(pair, list) and len(pair) == 2 and type(pair[0]) is int for pair in pairs
    ):
        raise MistakeError(f'answered {answer}; "msgs" has for each key a list of [offset, message]')
    return pairs
