"""etcd, tested through a client written in Go; docs/adapters.md#client-programs has the commands."""

import splitbrain


class GoClient(splitbrain.System):
    """The adapter only starts the nodes. The program finds the leader and performs the operations."""

    port = 2379
    packages = ("etcd-server",)
    client_command = ("./etcd-client",)
    client_operations = ("read", "write", "cas", "delete", "scan")

    def start(self, node: splitbrain.Node) -> list[str]:
        """Return the command line of a member."""
        members = ",".join(f"{name}=http://{address}:2380" for name, address in node.nodes.items())
        peer, client = f"http://{node.address}:2380", f"http://{node.address}:{self.port}"
        return [
            "etcd", f"--name={node.name}", f"--initial-cluster={members}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
        ]  # fmt: skip


class StaleReads(GoClient):
    """Any member answers reads from its own state, which is not linearizable."""

    client_command = ("./etcd-client", "-stale-reads")
