"""etcd: registers, transactions, leases, locks and watches."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.systems.adapters.etcd_gateway import (
    Coordination,
    Gateway,
    all_keys,
    found_in,
    put,
    text,
)
from splitbrain.harness.systems.adapters.guarded import Guarded
from splitbrain.harness.systems.adapters.http import BadStatus, NotConnected
from splitbrain.harness.systems.contract import Node, System

ALIKE = 50  # revisions from one that all members tell of to the next


class Etcd(Coordination, Guarded, System):
    """A cluster with etcd's default settings.

    Attributes:
        serializable: whether any member answers reads from its own state.
    """

    port = 2379
    packages = ("etcd-server",)
    refusals = (NotConnected,)
    calls_kernel = True
    serializable = False

    def start(self, node: Node) -> list[str]:
        members = ",".join(f"{name}=http://{address}:2380" for name, address in node.nodes.items())
        peer_url, client_url = f"http://{node.address}:2380", f"http://{node.address}:2379"
        return [
            "etcd",
            f"--name={node.name}",
            "--data-dir=etcd",
            f"--initial-cluster={members}",
            f"--listen-peer-urls={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}",
            f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}",
        ]

    def leads(self, node: Node) -> int | bool:
        said = Gateway(node.address, 2379, self.look_timeout_s).call("maintenance/status")
        return int(said["raftTerm"]) if said["leader"] == said["header"]["member_id"] else False

    def server_version(self, node: Node) -> str:
        return str(Gateway(node.address, 2379, self.look_timeout_s).call("maintenance/status")["version"])

    def digests(self, node: Node) -> dict[int, Any]:
        """The keys as this member has them, now and at the last revision of which all can tell alike."""
        etcd = Gateway(node.address, 2379, 5.0)
        now, held = all_keys(etcd)
        digests = {now: held}
        if alike := now - now % ALIKE:
            with contextlib.suppress(BadStatus):  # it may be compacted
                digests[alike] = all_keys(etcd, alike)[1]
        return digests

    def connect(self, node: Node, timeout_s: float) -> Gateway:
        return Gateway(node.address, 2379, timeout_s)

    def read(self, etcd: Gateway, key: str) -> Any:
        return found_in(etcd.call("kv/range", key=text(key), serializable=self.serializable))[0]

    def write(self, etcd: Gateway, key: str, value: Any) -> None:
        etcd.call("kv/put", key=text(key), value=text(value))

    def look(self, etcd: Gateway, keys: Sequence[str]) -> dict[str, tuple[Any, int]]:
        said = etcd.txn({}, [{"request_range": {"key": text(key)}} for key in keys])[1]
        return {key: found_in(one["response_range"]) for key, one in zip(keys, said, strict=True)}

    def put_if(self, etcd: Gateway, writes: Mapping[str, Any], versions: Mapping[str, int]) -> bool:
        return etcd.txn(versions, [put(key, value) for key, value in writes.items()])[0]


class StaleReads(Etcd):
    """Reads that any member answers from what it has: stale by design, and found to be."""

    serializable = True
