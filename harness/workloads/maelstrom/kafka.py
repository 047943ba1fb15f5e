"""The Maelstrom workload ``kafka``: clients append messages to logs and poll them in order.

    send       appends an integer to a log; the node returns its offset
    poll       reads some logs, each from the process's current offset, then commits the new offsets
               (``commit_offsets``). The response to the commit does not affect the outcome.
    assign     sets the logs that the process follows, and drops its offsets in all others

A process starts a new log at the committed offset (``list_committed_offsets``), which must not lie beyond a message
that no process has polled.

At the end each log is polled from offset 0 until a response is empty. A response may hold any number of messages, as
long as it skips none.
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

POLLS_MAX = 1000  # the maximum number of requests in the final poll of one log
KEY_DOES_NOT_EXIST = 20  # a Maelstrom error code

Messages = dict[str, list[list[Any]]]  # key -> [offset, message] pairs


class Kafka(Workload):
    """The ``kafka`` workload. A client's memory holds its `offsets`, and `whole` during the final polls."""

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
            return "poll" if draw < 0.9 else "assign", None, keys.some(4)

        ops = arrivals(config, streams, operation)
        final_ops: list[OpTuple] = []
        for _, worker, _, key, _ in finals(keys.used, config):
            final_ops += [(0, worker, "assign", None, {"keys": [key]}), (0, worker, "poll", None, [key])]
        return ops, final_ops

    async def invoke(self, client: Client, f: str, key: Any, value: Any) -> Any:
        if f == "send":
            answer = await client.rpc({"type": f, "key": key, "msg": value})
            return [field(answer, "offset", int), value]
        offsets: dict[str, int] = client.memory.setdefault("offsets", {})
        if f == "assign":
            whole = client.memory["whole"] = isinstance(value, dict)
            start_offsets = (
                dict.fromkeys(value["keys"], 0) if whole else await _committed_offsets(client, value)
            )
            retained = {} if whole else {name: offsets[name] for name in value if name in offsets}
            client.memory["offsets"] = start_offsets | retained
            return None if whole else {"committed": start_offsets}
        unassigned = [name for name in value if name not in offsets]
        if unassigned:
            offsets.update(await _committed_offsets(client, unassigned))
        return await _poll(client, {name: offsets[name] for name in value})


async def _committed_offsets(client: Client, keys: Sequence[str]) -> dict[str, int]:
    """Return the committed offset of each log, or 0 if the node has none."""
    answer = await client.rpc({"type": "list_committed_offsets", "keys": list(keys)})
    committed = field(answer, "offsets", dict)
    offsets = {key: 0 if committed.get(key) is None else committed[key] for key in keys}
    wrong = next((offset for offset in offsets.values() if type(offset) is not int), None)
    if wrong is not None:
        raise MistakeError(f"answered {answer}, where the offset {wrong!r} is not an integer")
    return offsets


async def _poll(client: Client, offsets: dict[str, int]) -> Messages:
    """Poll from the given offsets and commit the result. A final poll repeats until the logs are exhausted."""
    polled: Messages = {}
    for _ in range(POLLS_MAX if client.memory.get("whole") else 1):
        try:
            answer = await client.rpc({"type": "poll", "offsets": offsets})
        except RpcError as error:
            if error.code == KEY_DOES_NOT_EXIST and client.memory.get("whole"):
                break  # no send may have reached this log; if one did, the checker reports it as lost
            raise
        batch = {
            key: _validated_pairs(answer, pairs)
            for key, pairs in field(answer, "msgs", dict).items()
            if pairs
        }
        if not batch:
            break
        for key, pairs in batch.items():
            polled.setdefault(key, []).extend(pairs)
            offsets[key] = max(offset for offset, _ in pairs) + 1
    else:
        if client.memory.get("whole"):
            raise TimeoutError  # there may be more
    client.memory["offsets"].update(offsets)
    if polled:
        try:
            last = {key: offsets[key] - 1 for key in polled}
            await client.rpc({"type": "commit_offsets", "offsets": last})
        except (RpcError, TimeoutError):
            pass  # the poll succeeded regardless
    return polled


def _validated_pairs(answer: Body, pairs: Any) -> list[list[Any]]:
    """Return the [offset, message] pairs of one log after checking their shape."""
    if not isinstance(pairs, list) or not all(
        isinstance(pair, list) and len(pair) == 2 and type(pair[0]) is int for pair in pairs
    ):
        raise MistakeError(f'answered {answer}; "msgs" has for each key a list of [offset, message]')
    return pairs
