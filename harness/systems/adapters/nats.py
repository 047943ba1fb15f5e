"""NATS JetStream: registers in a key-value bucket with up to three replicas."""

from __future__ import annotations

import json
from typing import Any

import nats
from nats.js.errors import KeyNotFoundError, KeyWrongLastSequenceError

from splitbrain.harness.systems.adapters.http import Http
from splitbrain.harness.systems.contract import Node, System


class Nats(System):
    port, packages, calls_kernel, direct = 4222, ("nats-server",), True, True
    refusals = (KeyWrongLastSequenceError,)  # somebody came between what was looked up and the change

    def start(self, node: Node) -> list[str]:
        routes = ",".join(f"nats://{address}:6222" for address in node.nodes.values())
        cluster = ["--cluster_name=kv", f"--cluster=nats://{node.address}:6222", f"--routes={routes}"]
        return ["nats-server", "-js", "-sd=js", f"-n={node.name}", f"-a={node.address}", "-m=8222", *cluster]

    async def form(self, node: Node) -> None:
        async with await nats.connect(f"nats://{node.address}", allow_reconnect=False) as link:
            copies = min(3, len(node.nodes))
            await link.jetstream().create_key_value(bucket="kv", replicas=copies, direct=self.direct)

    def server_version(self, node: Node) -> str:
        return str(Http(node.address, 8222, self.look_timeout_s).ask("GET", "/varz")["version"])

    def leads(self, node: Node) -> bool:
        said = Http(node.address, 8222, self.look_timeout_s).ask("GET", "/jsz?accounts=1&streams=1")
        return bool(said["account_details"][0]["stream_detail"][0]["cluster"]["leader"] == node.name)

    async def connect(self, node: Node, timeout_s: float) -> Any:
        link = await nats.connect(f"nats://{node.address}", allow_reconnect=False, connect_timeout=timeout_s)
        return link, await link.jetstream(timeout=timeout_s).key_value("kv")

    async def close(self, db: Any) -> None:
        await db[0].close()

    async def read(self, db: Any, key: str) -> Any:
        return (await _found(db, key))[0]

    async def write(self, db: Any, key: str, value: Any) -> None:
        await db[1].put(key, json.dumps(value).encode())

    async def cas(self, db: Any, key: str, old: Any, new: Any) -> bool:
        value, last = await _found(db, key)
        return value == old and bool(await db[1].update(key, json.dumps(new).encode(), last))


class LeaderReads(Nats):
    direct = False


async def _found(db: Any, key: str) -> tuple[Any, int]:
    try:
        entry = await db[1].get(key)
    except KeyNotFoundError:
        return None, 0
    return json.loads(entry.value), entry.revision
