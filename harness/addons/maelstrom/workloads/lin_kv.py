"""The Maelstrom workload ``lin-kv``: a linearizable key-value store with read, write and compare-and-set."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.harness.addons.maelstrom.workloads.base import Client, Workload, field
from splitbrain.harness.addons.maelstrom.workloads.messages import Body, RpcError
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.workloads.base import OpTuple, Settings, defaults_of
from splitbrain.harness.definition.workloads.register import RegisterWorkload
from splitbrain.harness.seeds import Streams

KEY_DOES_NOT_EXIST = 20  # a Maelstrom error code


class LinKv(Workload):
    """The register workload over Maelstrom's protocol.

    The model ignores a rejected compare-and-set: it does not conclude that the register differed from the expected
    value. Maelstrom's own checker does the same, and authors write their nodes to pass that checker.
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
            if f == "read" and error.code == KEY_DOES_NOT_EXIST:
                return None
            raise

    def request(self, f: str, key: Any, value: Any) -> Body:
        """Build ``read {key}``, ``write {key, value}`` or ``cas {key, from, to}``."""
        if f == "read":
            return {"type": f, "key": key}
        if f == "write":
            return {"type": f, "key": key, "value": value}
        expected, new = value[0], value[1]
        return {"type": f, "key": key, "from": expected, "to": new}

    def value(self, f: str, key: Any, value: Any, response: Body) -> Any:
        del key, value
        return field(response, "value") if f == "read" else None


def _to_maelstrom(op: OpTuple) -> OpTuple:
    """Convert a key such as "k3" to an integer. Turn a cas that expects None into a write: the protocol has no null."""
    at_us, worker, f, key, value = op
    integer_key = int(str(key).removeprefix("k"))
    if f == "cas":
        expected, new = value[0], value[1]
        if expected is None:
            return at_us, worker, "write", integer_key, new
    return at_us, worker, f, integer_key, value
