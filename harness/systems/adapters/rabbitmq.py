"""RabbitMQ: quorum queues, with confirmed publishing and acknowledged delivery.

A run is unknown if a queue can no longer be declared after a fault.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from typing import Any

import pika

from splitbrain.harness.definition.drivers.contract import Node, Refused, System, time_left_s
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.systems.adapters.http import tls_context_of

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
#: By default, RabbitMQ 4 drops a message after 20 deliveries, which failed dequeues and drains would use up. Only that
#: version takes -1 for no limit.
QUORUM = {"x-queue-type": "quorum", "x-delivery-limit": 1_000_000_000}
DRAINED_MAX = 100_000
PREFETCH_MAX = 0xFFFF  # AMQP has 16 bits for it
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
    try:
        ready_count = channel.queue_declare(key, durable=True, arguments=QUORUM).method.message_count
        batch_size = min(ready_count, limit, PREFETCH_MAX)
        messages = _consume(channel, key, batch_size) if batch_size > 1 else []
        while len(messages) < limit:  # only a get shows that the queue is empty
            method, _, body = channel.basic_get(key)
            _require_time_left()
            if method is None:
                break
            messages.append((method.delivery_tag, body))
    except pika.exceptions.AMQPError as error:
        raise Refused(f"nothing was acknowledged: {error!r}") from error
    elements = [decode_value(body) for _, body in messages]
    _require_time_left()
    if messages:
        last_tag, _ = messages[-1]
        with contextlib.suppress(pika.exceptions.AMQPError):
            channel.basic_ack(last_tag, multiple=True)
    return elements


def _consume(channel: Any, key: str, count: int) -> list[tuple[int, bytes]]:
    """Return the tags and bodies of exactly `count` messages, without a round trip for each.

    The server sends no more than those, so none is on its way back to the queue when a later get finds that empty.
    """
    messages = []
    channel.basic_qos(prefetch_count=count)
    for method, _, body in channel.consume(key, inactivity_timeout=ACKNOWLEDGE_S / 2):
        _require_time_left()
        if method is not None:
            messages.append((method.delivery_tag, body))
        if len(messages) == count:
            break
    channel.cancel()
    return messages


def _require_time_left() -> None:
    if time_left_s() < ACKNOWLEDGE_S:
        raise Refused("nothing was acknowledged, because the operation timed out")
