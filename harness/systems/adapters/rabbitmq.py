"""RabbitMQ: quorum queues, with confirmed publishing and acknowledged delivery."""

from __future__ import annotations

import json
from typing import Any

import pika

from splitbrain.harness.systems.contract import Node, System

SERVER = "/usr/lib/rabbitmq/bin/rabbitmq-server"  # the one in PATH changes its user, and is in the way
CONF = """loopback_users = none\ncluster_partition_handling = pause_minority
cluster_formation.peer_discovery_backend = classic_config\n"""
PEER = "cluster_formation.classic_config.nodes"
ENV = """NODENAME=rabbit@{node.address}\nCONFIG_FILE={node.data}/rabbitmq\nMNESIA_BASE={node.data}/mnesia
LOGS=-\nSERVER_ADDITIONAL_ERL_ARGS="-setcookie splitbrain"\n"""
QUORUM = {"x-queue-type": "quorum"}


class RabbitMQ(System):
    port, packages, ready_timeout_s = 5672, ("rabbitmq-server",), 240.0
    environment = {"RABBITMQ_CONF_ENV_FILE": "./env.conf", "RABBITMQ_USE_LONGNAME": "true"}  # noqa: RUF012

    def files(self, node: Node) -> dict[str, str]:
        peers = (f"{PEER}.{i} = rabbit@{address}\n" for i, address in enumerate(node.nodes.values(), start=1))
        return {"env.conf": ENV.format(node=node), "rabbitmq.conf": CONF + "".join(peers)}

    def start(self, _node: Node) -> list[list[str]]:
        return [["epmd"], [SERVER]]

    def leads(self, node: Node) -> bool:
        self.connect(node, self.look_timeout_s).connection.close()
        return True

    def server_version(self, node: Node) -> str:
        with self.connect(node, self.look_timeout_s).connection as link:
            return str(link._impl.server_properties["version"])  # noqa: SLF001 - pika has no public way

    def connect(self, node: Node, timeout_s: float) -> Any:
        limits = f"heartbeat=2&connection_attempts=1&socket_timeout={timeout_s}&stack_timeout={timeout_s}"
        where = pika.URLParameters(f"amqp://{node.address}/%2F?{limits}")
        channel = pika.BlockingConnection(where).channel()
        channel.confirm_delivery()
        return channel

    def close(self, channel: Any) -> None:
        channel.connection.close()

    def enqueue(self, channel: Any, key: str, element: Any) -> None:
        channel.queue_declare(key, durable=True, arguments=QUORUM)
        channel.basic_publish("", key, json.dumps(element).encode(), mandatory=True)

    def dequeue(self, channel: Any, key: str) -> Any:
        channel.queue_declare(key, durable=True, arguments=QUORUM)
        method, _, body = channel.basic_get(key)
        if method is not None:
            channel.basic_ack(method.delivery_tag)
        return json.loads(body or "null")

    def drain(self, channel: Any, key: str) -> list[Any]:
        return list(iter(lambda: self.dequeue(channel, key), None))
