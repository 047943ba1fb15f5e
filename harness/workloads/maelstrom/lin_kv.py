"""The workload ``lin-kv``: a linearizable key-value store with reads, writes and compare-and-sets."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.harness.config import Config
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.workloads.base import OpTuple, Settings, defaults_of
from splitbrain.harness.workloads.maelstrom.base import Client, Workload, field
from splitbrain.harness.workloads.maelstrom.messages import Body, RpcError
from splitbrain.harness.workloads.register import RegisterWorkload

NO_KEY = 20


class LinKv(Workload):
    """See the module.

    A compare-and-set that was refused tells the model nothing, as in Maelstrom: authors judge their nodes by that.
    """

    name = "lin-kv"
    summary = "reads, writes and compare-and-sets of single keys, each a linearizable register"
    model = "cas-register"

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """That of our registers; what would be compared with nothing is a write, since nodes know no null."""
        del settings
        register = RegisterWorkload()
        ops, final = register.plan(config, defaults_of(register.options), streams)
        return [_possible(op) for op in ops], [_possible(op) for op in final]

    async def invoke(self, client: Client, f: str, key: Any, value: Any) -> Any:
        """A key that does not exist is read as null."""
        try:
            return await super().invoke(client, f, key, value)
        except RpcError as error:
            if f == "read" and error.code == NO_KEY:
                return None
            raise

    def request(self, f: str, key: Any, value: Any) -> Body:
        """``read {key}``, ``write {key, value}`` and ``cas {key, from, to}``."""
        if f == "read":
            return {"type": f, "key": key}
        if f == "write":
            return {"type": f, "key": key, "value": value}
        return {"type": f, "key": key, "from": value[0], "to": value[1]}

    def value(self, f: str, key: Any, value: Any, answer: Body) -> Any:
        """``read_ok {value}``."""
        del key, value
        return field(answer, "value") if f == "read" else None


def _possible(op: OpTuple) -> OpTuple:
    at_us, worker, f, key, value = op
    number = int(str(key).removeprefix("k"))  # the keys of Maelstrom are whole numbers
    return (
        (at_us, worker, "write", number, value[1])
        if f == "cas" and value[0] is None
        else (*op[:3], number, value)
    )
