"""The Maelstrom workload ``lin-kv``: a linearizable key-value store with read, write and compare-and-set."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.harness.config import Config
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.workloads.base import OpTuple, Settings, defaults_of
from splitbrain.harness.workloads.maelstrom.base import Client, Workload, field
from splitbrain.harness.workloads.maelstrom.messages import Body, RpcError
from splitbrain.harness.workloads.register import RegisterWorkload

NO_KEY = 20  # the Maelstrom error code key-does-not-exist


class LinKv(Workload):
    """The register workload over Maelstrom's protocol.

    A rejected compare-and-set does not constrain the model. That matches Maelstrom, against which authors test their
    nodes.
    """

    name = "lin-kv"
    summary = "reads, writes and compare-and-sets of single keys, each a linearizable register"
    model = "cas-register"

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan the register workload's operations, adapted to Maelstrom's protocol."""
        del settings
        register = RegisterWorkload()
        ops, final = register.plan(config, defaults_of(register.options), streams)
        return [_to_maelstrom(op) for op in ops], [_to_maelstrom(op) for op in final]

    async def invoke(self, client: Client, f: str, key: Any, value: Any) -> Any:
        """Perform an operation. A read of a missing key returns None."""
        try:
            return await super().invoke(client, f, key, value)
        except RpcError as error:
            if f == "read" and error.code == NO_KEY:
                return None
            raise

    def request(self, f: str, key: Any, value: Any) -> Body:
        """Build ``read {key}``, ``write {key, value}`` or ``cas {key, from, to}``."""
        if f == "read":
            return {"type": f, "key": key}
        if f == "write":
            return {"type": f, "key": key, "value": value}
        return {"type": f, "key": key, "from": value[0], "to": value[1]}

    def value(self, f: str, key: Any, value: Any, answer: Body) -> Any:
        del key, value
        return field(answer, "value") if f == "read" else None


def _to_maelstrom(op: OpTuple) -> OpTuple:
    """Convert the key to an integer, and a cas from None to a write, since the protocol has no null value."""
    at_us, worker, f, key, value = op
    number = int(str(key).removeprefix("k"))
    return (
        (at_us, worker, "write", number, value[1])
        if f == "cas" and value[0] is None
        else (*op[:3], number, value)
    )
