"""RabbitMQ: quorum queues, with confirmed publishing and acknowledged delivery.

A run is unknown if a queue can no longer be declared after a fault.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from typing import Any

import pika

from splitbrain.harness.systems.adapters.http import tls_context_of
from splitbrain.harness.systems.contract import Node, Refused, System, time_left_s
from splitbrain.harness.systems.damaged_values import decode_value

SERVER = "/usr/lib/rabbitmq/bin/rabbitmq-server"  # the one on the PATH switches to another user
SETTINGS = """\
loopback_users = none
cluster_partition_handling = pause_minority
cluster_formation.peer_discovery_backend = classic_config
"""
ENVIRONMENT = """\
NODENAME=rabbit@{node.address}
CONFIG_FILE={node.data}/rabbitmq
MNESIA_BASE={node.data}/mnesia
LOGS=-
SERVER_ADDITIONAL_ERL_ARGS="-setcookie splitbrain -kernel net_ticktime 8 +S 2 +sbwt none +sbwtdcpu none +sbwtdio none"
"""
QUORUM = {"x-queue-type": "quorum"}
DRAINED_MAX = 100_000
ACKNOWLEDGE_S = 0.1  # messages are acknowledged only if this much of the operation's timeout is left


class RabbitMQ(System):
    """Delivery is at least once: a message whose acknowledgement is lost is delivered again, and out of order.

    Attributes:
        role, password, virtual_host: the login on an external cluster.
        tls_ca_file: turns on TLS to an external cluster, and has the certificates to trust.
    """

    port = 5672
    takes_payloads = True
    sweep_workloads: Sequence[str] = ("total-queue",)
    survives: Sequence[str] = ("power-loss",)
    serves_with_majority = False  # a queue has three replicas, however many nodes there are
    packages = ("rabbitmq-server",)
    ready_timeout_s = 240.0
    environment = {"RABBITMQ_CONF_ENV_FILE": "./env.conf", "RABBITMQ_USE_LONGNAME": "true"}  # noqa: RUF012
    workload_defaults = {"queue": {"redelivery": True}, "total-queue": {"redelivery": True}}  # noqa: RUF012
    role = "guest"
    password = ""
    virtual_host = "/"
    tls_ca_file = ""
    _external_data = "the queues that start with {prefix}"

    def files(self, node: Node) -> dict[str, str]:
        peers = "".join(
            f"cluster_formation.classic_config.nodes.{number} = rabbit@{address}\n"
            for number, address in enumerate(node.nodes.values(), start=1)
        )
        return {"env.conf": ENVIRONMENT.format(node=node), "rabbitmq.conf": SETTINGS + peers}

    def start(self, _node: Node) -> list[list[str]]:
        return [["epmd"], [SERVER]]  # epmd is Erlang's port mapper, by which the nodes find each other

    def leads(self, node: Node) -> bool:
        """Return True once the node accepts connections, and raise before that.

        The harness uses `leads` as its readiness check too. Each queue has its own leader and the cluster has none, so
        every ready node counts.
        """
        self.connect(node, self.status_timeout_s).connection.close()
        return True

    def server_version(self, node: Node) -> str:
        with self.connect(node, self.status_timeout_s).connection as connection:
            return str(connection._impl.server_properties["version"])  # noqa: SLF001 - pika has no public way

    def connect(self, node: Node, timeout_s: float) -> Any:
        parameters = pika.ConnectionParameters(
            node.address, self.port, heartbeat=2, socket_timeout=timeout_s, stack_timeout=timeout_s
        )
        if self.external_prefix:
            parameters.credentials = pika.PlainCredentials(
                self.role, self.password or parameters.DEFAULT_PASSWORD
            )
            parameters.virtual_host = self.virtual_host
            if tls := tls_context_of(self.tls_ca_file):
                parameters.ssl_options = pika.SSLOptions(tls, node.address)
        channel = pika.BlockingConnection(parameters).channel()
        channel.confirm_delivery()
        return channel

    def close(self, channel: Any) -> None:
        channel.connection.close()

    def enqueue(self, channel: Any, key: str, element: Any) -> None:
        channel.queue_declare(key, durable=True, arguments=QUORUM)
        channel.basic_publish("", key, json.dumps(element).encode(), mandatory=True)

    def dequeue(self, channel: Any, key: str) -> Any:
        taken = _take(channel, key, 1)
        return taken[0] if taken else None

    def drain(self, channel: Any, key: str) -> list[Any]:
        return _take(channel, key, DRAINED_MAX)


def _take(channel: Any, key: str, limit: int) -> list[Any]:
    """Get and acknowledge up to `limit` messages.

    The history does not record the result of an operation that has timed out, so its messages would look lost. Such
    messages are left unacknowledged, and RabbitMQ delivers them again.
    """
    elements: list[Any] = []
    last_tag = None
    try:
        channel.queue_declare(key, durable=True, arguments=QUORUM)
        while len(elements) < limit:
            method, _, body = channel.basic_get(key)
            if method is None:
                break
            elements.append(decode_value(body))
            last_tag = method.delivery_tag
    except pika.exceptions.AMQPError as error:
        raise Refused(f"nothing was acknowledged: {error!r}") from error
    if time_left_s() < ACKNOWLEDGE_S:
        raise Refused("nothing was acknowledged, because the operation timed out")
    if last_tag is not None:
        with contextlib.suppress(pika.exceptions.AMQPError):
            channel.basic_ack(last_tag, multiple=True)
    return elements
