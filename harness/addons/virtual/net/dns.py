"""A simulation of the DNS server that Docker gives each container of a Compose network, at 127.0.0.11.

It knows only IPv4 addresses (records of type A) and their names (PTR). Messages follow RFC 1035, section 4.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from splitbrain.harness.addons.virtual.net import udp
from splitbrain.harness.addons.virtual.net.ancillary import Datagram
from splitbrain.harness.addons.virtual.net.bindings import Binding
from splitbrain.harness.addons.virtual.net.internet import Interface
from splitbrain.harness.addons.virtual.net.options import Options

ADDRESS = "127.0.0.11"
PORT, TTL_S, ANSWERS_MAX = 53, 600, 25
HEADER_BYTES, TYPE_A, CLASS_INTERNET = 12, 1, 1
TYPE_PTR, REVERSE_DOMAIN, LABEL_BYTES_MAX = 12, ["in-addr", "arpa"], 63
RESPONSE_FLAGS = 0x8180  # a response, with recursion desired and available
NO_SUCH_NAME = 3  # the response code NXDOMAIN
NAME_OF_QUESTION = 0xC000 | HEADER_BYTES  # a compressed name, which points to the name in the question


class NameServer:
    """The DNS server of one container. `look_up` takes a lower-case name, and returns its IPv4 addresses.

    `name_of` takes an address, and returns its name or None.

    The server takes the place of a UDP socket, so `udp.deliver` calls its `queue` and `on_refusal`.
    """

    def __init__(
        self,
        interface: Interface,
        look_up: Callable[[str], Sequence[str]],
        name_of: Callable[[str], str | None],
    ) -> None:
        self._name_of = name_of
        self._interface, self._look_up, self._rotations = interface, look_up, 0
        # Docker's real server listens on another port, to which iptables redirects, so a program in the container can
        # still bind port 53. `reuse_address` allows that here too.
        interface.udp_ports.add(Binding(ADDRESS, PORT, Options(reuse_address=True)), self)

    def queue(self, query: Datagram) -> bool:
        """Respond to a query at once; return False if the datagram is not a valid query."""
        try:
            data = self._response(query.data)
        except (IndexError, struct.error):
            return False
        response = replace(query, source=query.destination, destination=query.source, data=data)
        udp.deliver(self._interface, self._interface.name, response)
        return True

    def on_refusal(self, _response: Datagram) -> None:
        """Ignore a response that could not be delivered, because the client has closed its socket."""

    def _response(self, query: bytes) -> bytes:
        # The name is a series of labels, each preceded by its size, and ends with a zero byte.
        labels, offset = [], HEADER_BYTES
        while size := query[offset]:
            labels.append(query[offset + 1 : offset + 1 + size].decode("latin-1").lower())
            offset += 1 + size
        record_type, _ = struct.unpack_from("!HH", query, offset + 1)
        question = query[HEADER_BYTES : offset + 5]  # includes the zero byte, the type and the class
        records = self._records(labels, record_type)
        flags = RESPONSE_FLAGS | (NO_SUCH_NAME if records is None else 0)
        answers = [
            struct.pack("!HHHIH", NAME_OF_QUESTION, record_type, CLASS_INTERNET, TTL_S, len(record)) + record
            for record in records or ()
        ]
        # The query's ID, the flags, and the numbers of questions, answers, and two other kinds of record.
        header = query[:2] + struct.pack("!5H", flags, 1, len(answers), 0, 0)
        return header + question + b"".join(answers)

    def _records(self, labels: list[str], record_type: int) -> list[bytes] | None:
        """Return the data of each answer, or None if the name does not exist."""
        if record_type == TYPE_PTR and labels[-2:] == REVERSE_DOMAIN:
            parts = (self._name_of(".".join(reversed(labels[:-2]))) or "").encode().split(b".")
            is_valid = all(0 < len(part) <= LABEL_BYTES_MAX for part in parts)
            return [b"".join(bytes([len(part)]) + part for part in (*parts, b""))] if is_valid else None
        if not (addresses := list(self._look_up(".".join(labels)))):
            return None
        if record_type != TYPE_A:
            return []
        if len(addresses) > 1:  # rotate the list, so that clients spread over the replicas
            self._rotations += 1
            first = self._rotations % len(addresses)
            addresses = (addresses[first:] + addresses[:first])[:ANSWERS_MAX]
        return list(map(socket.inet_aton, addresses))
