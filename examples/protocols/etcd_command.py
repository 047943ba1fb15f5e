"""Three nodes of etcd through `etcdctl`: splitbrain verify etcd_command.py:Etcdctl."""

import json
from typing import Any

from splitbrain import Node
from splitbrain.adapters import CommandClient, CommandSystem


class Etcdctl(CommandSystem):
    port, packages = 2379, ("etcd-server",)
    read_arguments = ("get", "{key}", "--print-value-only")
    write_arguments, delete_arguments = ("put", "{key}", "{value}"), ("del", "{key}")

    def start(self, node: Node) -> list[str]:
        peer, client = f"http://{node.address}:2380", f"http://{node.address}:2379"
        return [
            "etcd",
            f"--name={node.name}",
            f"--initial-cluster={node.peers('{name}=http://{address}:2380')}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
        ]

    def client(self, node: Node) -> list[str]:
        return ["etcdctl", f"--endpoints={node.address}:{self.port}"]

    def put_at(self, db: CommandClient, key: str, value: Any, version: Any) -> bool:
        test = f'value("{key}") = {json.dumps(version)}' if version else f'version("{key}") = "0"'
        return "SUCCESS" in db.run("txn", stdin=f"{test}\n\nput {key} {json.dumps(json.dumps(value))}\n\n\n")
