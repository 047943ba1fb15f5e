"""The Maelstrom workload ``kafka``: clients append messages to logs and poll them in order.

    send       appends an integer to a log; the node returns its offset
    poll       reads some logs, each from the process's current offset, then commits the new offsets
               (``commit_offsets``). The response to the commit does not affect the outcome.
    assign     sets the logs that the process follows, and drops its offsets in all others

When a process is assigned a log that it did not follow before, it starts at the log's committed offset
(``list_committed_offsets``). The node must not report an offset that would skip a message that no process has polled.

At the end each log is polled from offset 0 until a response is empty. A response may hold any number of messages, as
long as it skips none.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.addons.maelstrom.workloads.base import Client, Workload, arrivals, field
from splitbrain.harness.addons.maelstrom.workloads.messages import Body, MistakeError, RpcError
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.workloads.base import OpTuple, Settings
from splitbrain.harness.definition.workloads.planning import Keys, finals
from splitbrain.harness.seeds import Streams

POLLS_MAX = 1000  # the maximum number of requests in the final poll of one log
KEY_DOES_NOT_EXIST = 20  # a Maelstrom error code

Messages = dict[str, list[list[Any]]]  # key -> [offset, message] pairs


class Kafka(Workload):
    """The ``kafka`` workload.

    `Client.memory` holds ``offsets``, the next offset to poll in each assigned log, and ``whole``, which is true
    during the final polls, since those read whole logs.
    """

    name = "kafka"
    summary = "messages sent to logs and polled from them; finds lost, repeated, skipped and reordered ones"
    reads = frozenset({"assign", "poll"})  # these change only the client's offsets

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        del settings
        return (CheckerCall("log", {"whole": True}),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan 45% sends, 45% polls and 10% assignments, then a final poll of each log."""
        del settings
        keys = Keys.of(config, streams, "")
        rng = streams.stream("workload/kinds")
        messages = count(1)

        def operation() -> tuple[str, Any, Any]:
            draw = rng.random()
            if draw < 0.45:
                return "send", keys.next(), next(messages)
            return "poll" if draw < 0.9 else "assign", None, keys.next_several(4)

        ops = arrivals(config, streams, operation)  # gives each operation a time and a worker
        final_ops: list[OpTuple] = []
        # Assigning {"keys": [...]} instead of a plain list marks the poll that follows as final.
        for _, worker, _, key, _ in finals(keys.used, config):
            final_ops += [(0, worker, "assign", None, {"keys": [key]}), (0, worker, "poll", None, [key])]
        return ops, final_ops

    async def invoke(self, client: Client, f: str, key: Any, value: Any) -> Any:
        if f == "send":
            response = await client.rpc({"type": f, "key": key, "msg": value})
            return [field(response, "offset", int), value]
        offsets: dict[str, int] = client.memory.setdefault("offsets", {})
        if f == "assign":
            is_final = isinstance(value, dict)  # see `plan`
            client.memory["whole"] = is_final
            if is_final:
                client.memory["offsets"] = dict.fromkeys(value["keys"], 0)
                return None
            committed = await _committed_offsets(client, value)
            retained = {name: offsets[name] for name in value if name in offsets}
            # In a log that it already follows, it keeps its place.
            client.memory["offsets"] = committed | retained
            return {"committed": committed}
        # The operation is a poll, and `value` lists its logs.
        unassigned = [name for name in value if name not in offsets]
        if unassigned:
            offsets.update(await _committed_offsets(client, unassigned))
        return await _poll(client, {name: offsets[name] for name in value})


async def _committed_offsets(client: Client, keys: Sequence[str]) -> dict[str, int]:
    """Return the committed offset of each log, or 0 if the node has none."""
    response = await client.rpc({"type": "list_committed_offsets", "keys": list(keys)})
    committed = field(response, "offsets", dict)
    offsets = {key: 0 if committed.get(key) is None else committed[key] for key in keys}
    non_integer = next((offset for offset in offsets.values() if type(offset) is not int), None)
    if non_integer is not None:
        raise MistakeError(f"answered {response}, where the offset {non_integer!r} is not an integer")
    return offsets


async def _poll(client: Client, offsets: dict[str, int]) -> Messages:
    """Poll from the given offsets and commit the result. A final poll repeats until the logs are exhausted."""
    polled: Messages = {}
    for _ in range(POLLS_MAX if client.memory.get("whole") else 1):
        try:
            response = await client.rpc({"type": "poll", "offsets": offsets})
        except RpcError as error:
            if error.code == KEY_DOES_NOT_EXIST and client.memory.get("whole"):
                # The log does not exist if no send to it took effect. If a send was acknowledged, the checker
                # reports its message as lost.
                break
            raise
        batch = {
            key: _validated_pairs(response, pairs)
            for key, pairs in field(response, "msgs", dict).items()
            if pairs
        }
        if not batch:
            break
        for key, pairs in batch.items():
            polled.setdefault(key, []).extend(pairs)
            offsets[key] = max(offset for offset, _ in pairs) + 1
    else:  # no response was empty, which is normal for an ordinary poll
        if client.memory.get("whole"):
            raise TimeoutError  # the final poll reached `POLLS_MAX` before the end of the log, so it is incomplete
    client.memory["offsets"].update(offsets)
    if polled:
        try:
            last_polled_offsets = {key: offsets[key] - 1 for key in polled}
            await client.rpc({"type": "commit_offsets", "offsets": last_polled_offsets})
        except (RpcError, TimeoutError):
            pass  # the messages were polled, so the operation succeeds even if the commit fails
    return polled


def _validated_pairs(response: Body, pairs: Any) -> list[list[Any]]:
    """Return the [offset, message] pairs of one log after checking their shape."""
    if not isinstance(pairs, list) or not all(
        isinstance(pair, list) and len(pair) == 2 and type(pair[0]) is int for pair in pairs
    ):
        raise MistakeError(f'answered {response}; "msgs" has for each key a list of [offset, message]')
    return pairs
