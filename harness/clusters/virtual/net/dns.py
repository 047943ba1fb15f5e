"""The DNS server that Docker gives each container of a Compose network, at 127.0.0.11."""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from splitbrain.harness.clusters.virtual.net import udp
from splitbrain.harness.clusters.virtual.net.ancillary import Datagram
from splitbrain.harness.clusters.virtual.net.bindings import Binding
from splitbrain.harness.clusters.virtual.net.internet import Interface
from splitbrain.harness.clusters.virtual.net.options import Options

ADDRESS = "127.0.0.11"
PORT, TTL_S, ANSWERS_MAX = 53, 600, 25
HEADER_BYTES, TYPE_A, CLASS_INTERNET = 12, 1, 1
RESPONSE_FLAGS, NO_SUCH_NAME = 0x8180, 3
NAME_OF_QUESTION = 0xC000 | HEADER_BYTES


class NameServer:
    """Answers the queries of one host. `look_up` returns the IPv4 addresses of a name in lower case."""

    def __init__(self, interface: Interface, look_up: Callable[[str], Sequence[str]]) -> None:
        self._interface, self._look_up, self._answered = interface, look_up, 0
        # Docker's server is on another port behind a rule of iptables, so it keeps no program from this one.
        interface.udp_ports.add(Binding(ADDRESS, PORT, Options(reuse_address=True)), self)

    def queue(self, query: Datagram) -> bool:
        """Respond to a query at once, and ignore any other datagram."""
        try:
            data = self._response(query.data)
        except (IndexError, struct.error):
            return False
        response = replace(query, source=query.destination, destination=query.source, data=data)
        udp.deliver(self._interface, self._interface.name, response)
        return True

    def on_refusal(self, _response: Datagram) -> None:
        """Ignore that the sender of a query has gone."""

    def _response(self, query: bytes) -> bytes:
        labels, at = [], HEADER_BYTES
        while size := query[at]:
            labels.append(query[at + 1 : at + 1 + size].decode("latin-1").lower())
            at += 1 + size
        kind, _ = struct.unpack_from("!HH", query, at + 1)
        addresses = list(self._look_up(".".join(labels)))
        flags = RESPONSE_FLAGS | (0 if addresses else NO_SUCH_NAME)
        if kind != TYPE_A:
            addresses = []
        elif len(addresses) > 1:  # replicas take turns
            self._answered += 1
            first = self._answered % len(addresses)
            addresses = (addresses[first:] + addresses[:first])[:ANSWERS_MAX]
        record = struct.pack("!HHHIH", NAME_OF_QUESTION, TYPE_A, CLASS_INTERNET, TTL_S, 4)
        header = query[:2] + struct.pack("!5H", flags, 1, len(addresses), 0, 0)
        return (
            header
            + query[HEADER_BYTES : at + 5]
            + b"".join(record + socket.inet_aton(one) for one in addresses)
        )
