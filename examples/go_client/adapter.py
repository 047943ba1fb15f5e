"""etcd, tested through a client written in Go; docs/own-client.md has the commands."""

from splitbrain.harness.systems.adapters.etcd import Etcd


class GoClient(Etcd):
    """The built-in adapter starts the nodes and finds the leader; the program performs the operations."""

    client_command = ("./etcd-client",)


class StaleReads(Etcd):
    """Any member answers reads from its own state, which is not linearizable."""

    client_command = ("./etcd-client", "-stale-reads")
