"""A daemon that drops, delays, duplicates, reorders, corrupts and resets packets in user space, on the receiving node.

It does what the sender's `tc` cannot: faults that the kernel lacks, faults of single ports, and all faults for
multicast and for addresses that `tc` does not know. The node's iptables chains (`nemesis.linux.chains`) sort the
packets into numbered queues. While the daemon is bound to a queue, the kernel holds each of its packets and waits for
a *verdict*, which is netfilter's term for the decision to accept or drop it. To delay a packet, the daemon keeps the
verdict back until it is due.

Invariants
    1. It is bound only to the queues that have a fault. The packets of all others stay in the kernel.
    2. The receiver delays packets. On the sender, a queued packet would still count as unsent for its socket, which
       throttles the sender far more than a slow link does.
    3. A forgotten daemon leaves no node cut off. If it dies, packets pass. If its input ends, it removes its chains
       and exits.
    4. Neighbour discovery, MLD and IGMP always pass, as ARP does. Otherwise a one-way fault would cut both ways, and a
       sender would get errors where a real partition is silent.
    5. When a rule is removed, its waiting packets are released at once, in order.
    6. If the daemon falls behind, packets that no rule could drop pass without their delay. All others are counted.
    7. All fragments of a datagram share one fate (`nemesis.linux.fragments`).

Protocol
    `nemesis.linux.fork_server` starts it. Each line of JSON on standard input is a whole `State`,

        {"queues": {"23298": {"0": {"delay_ms": 50, "jitter_ms": 10}}}}
    or `null`, which changes nothing. The response is a `Report` of the time since the previous one.

The kernel copies only the headers of a packet to the daemon, unless a rule may duplicate, corrupt or reset it. Verdicts
that are due together are sent in one system call.

A duplicate is sent to this node through a raw socket, with a recomputed checksum. The original may have none yet,
because the sender offloads checksums to hardware, which does not exist between namespaces.
"""

from __future__ import annotations

import contextlib
import errno
import heapq
import math
import os
import select
import signal
import socket
import struct
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import NamedTuple

import msgspec

from splitbrain.nemesis.jitter import correlated, extra_ms
from splitbrain.nemesis.linux import chains, nfnetlink, packet
from splitbrain.nemesis.linux.fragments import Datagrams
from splitbrain.nemesis.linux.nfnetlink import ACCEPT, DROP, encode_verdict
from splitbrain.nemesis.linux.prober import PROBE_PORT
from splitbrain.nemesis.linux.witness import Sample, Witness
from splitbrain.nemesis.target import OVERFLOW, LinkRule, deciding_port

QUEUE_PACKETS_MAX = 100_000
VERDICTS_PER_CALL_MAX = 200
PACKETS_PER_ROUND_MAX = 64
POLL_S_MAX = 0.5
RECEIVE_BUFFER_BYTES = 8 << 20
ANSWER_S_MAX = 5.0  # how long to wait for the kernel to acknowledge a configuration message
BACKLOG_S_MAX = 2.0  # a link with a rate drops the packets that would wait longer
SOURCES_MAX = 10_000
#: For so long after a queue was bound, the first fragments of a datagram may have passed without it.
BINDING_S = 0.1
STATISTICS = Path("/proc/self/net/netfilter/nfnetlink_queue")
# After a batch of packets, sleep this long to collect more: waking up for each packet costs three times as much.
COALESCE_S = 0.0002
# From the kernel's headers; the socket module does not have them.
NETLINK_NETFILTER, SOL_NETLINK, NETLINK_NO_ENOBUFS, SO_RCVBUFFORCE = 12, 270, 5, 33
#: The rtnetlink groups for changes of links, and of IPv4 and IPv6 addresses.
ADDRESS_EVENTS = 0x1 | 0x10 | 0x100


class QueueError(RuntimeError):
    """The kernel or iptables rejected a request. The message has the error and, if known, a remedy."""


class State(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The desired state of one node.

    Attributes:
        queues: for each queue that has a fault, its rules by port. That of port 0 is for all other packets.
        chains: the text of the chains, by iptables command; empty to keep them.
        address: an IPv4 address of the node.
        is_watching: whether the witness samples the arriving frames.
        open_ports: see `chains.Layout`.
    """

    queues: dict[int, dict[int, LinkRule]] = {}
    chains: dict[str, str] = {}
    address: str = "127.0.0.1"
    is_watching: bool = False
    open_ports: tuple[int, ...] = ()


class Report(msgspec.Struct, frozen=True, omit_defaults=True):
    """The events on a node since the previous report.

    Attributes:
        counts: the queue, the port, the effect (see `Meter`) and the number of the packets, without probes.
        unqueued: frames that arrived from a source of which no queue has seen a packet.
        has_changed: whether the node's interfaces may have changed.
    """

    counts: list[tuple[int, int, str, int]] = []
    unqueued: list[Sample] = []
    has_changed: bool = False


@dataclass(slots=True)
class _Flow:
    """The packets of one queue and port: their rule, and what the previous packet has left behind."""

    rule: LinkRule
    jitter_draw: float = 0.5  # the random number in [0, 1) that determined its jitter
    was_lost: bool = False
    busy_until_s: float = 0.0  # with a rate, when it has arrived completely


class _Packet(NamedTuple):
    """A packet that awaits its verdict. `device` is the index of the one on which it came, or 0 if unused."""

    id: int
    content: bytes
    headers: packet.Headers
    device: int


@dataclass(slots=True)
class _Binding:
    """A queue number that the daemon is bound to."""

    since_s: float
    configuration: dict[int, bytes] = field(default_factory=dict)
    datagrams: Datagrams[_Packet] = field(default_factory=Datagrams)
    counted_drops: int = 0


class Queue:
    """The waiting packets of all queue numbers, and the netlink socket from which they come.

    Attributes:
        counts: the packets by queue, port and effect.
        sources: the addresses from which they came.
        address: an IPv4 address of this node.
    """

    def __init__(self, random: Random, netlink: socket.socket) -> None:
        self.socket = netlink
        self.counts: Counter[tuple[int, int, str]] = Counter()
        self.sources: set[bytes] = set()
        self.address = "127.0.0.1"
        self._random = random
        self._rules: Mapping[int, Mapping[int, LinkRule]] = {}
        self._flows: dict[tuple[int, int], _Flow] = {}  # by queue and port
        self._bound: dict[int, _Binding] = {}
        #: A heap of (due time, sequence number, queue number, content, device). The content is an encoded verdict, or,
        #: if there is the index of a device, a duplicate that arrives there. A due time of 0.0 means at once.
        self._waiting: list[tuple[float, int, int, bytes, int | None]] = []
        self._sequence = 0
        self._raw_sockets: dict[int, socket.socket] = {}  # by address family; they send duplicates
        self._buffer = bytearray(1 << 17)

    def set_rules(self, rules: Mapping[int, Mapping[int, LinkRule]]) -> None:
        """Set the rules of each queue, by port. The waiting packets of all other queues are released at once."""
        self._rules = rules
        self._flows = {
            (number, port): _Flow(rule) for number, by_port in rules.items() for port, rule in by_port.items()
        }
        for number, by_port in rules.items():
            self._bind(number, list(by_port.values()))
        self._waiting = [
            (due_s if number in rules else 0.0, sequence, number, content, device)
            for due_s, sequence, number, content, device in self._waiting
        ]
        heapq.heapify(self._waiting)
        for number in self._bound.keys() - rules.keys():
            self._unbind(number)

    def count_overflow(self) -> None:
        """Add the packets that the kernel has dropped, because they did not fit into a queue or into our socket."""
        if not self._bound:
            return
        for line in STATISTICS.read_bytes().splitlines():
            number, _, _, _, _, of_queue, of_socket, *_ = map(int, line.split())
            binding = self._bound.get(number)
            if binding is not None and of_queue + of_socket > binding.counted_drops:
                self.counts[number, 0, OVERFLOW] += of_queue + of_socket - binding.counted_drops
                binding.counted_drops = of_queue + of_socket

    def wait_s(self) -> float:
        """Return the time until the next packet is due, at most `POLL_S_MAX`."""
        if not self._waiting:
            return POLL_S_MAX
        return min(POLL_S_MAX, max(0.0, self._waiting[0][0] - time.monotonic()))

    def receive(self, count_max: int = PACKETS_PER_ROUND_MAX) -> bool:
        """Read one batch of packets from the kernel, and return whether there were any."""
        buffer, receive_into = self._buffer, self.socket.recv_into
        for received_count in range(count_max):
            try:
                size = receive_into(buffer, 0, socket.MSG_DONTWAIT)
            except BlockingIOError:
                return received_count > 0
            for kind, start, end in nfnetlink.messages(buffer, size):
                if kind == nfnetlink.MSG_PACKET:
                    self._schedule_packet(start, end)
        return True

    def release(self, now_s: float) -> None:
        """Send the verdicts and duplicates that are due."""
        for number, binding in self._bound.items():
            for packets in binding.datagrams.expired(now_s if number in self._rules else math.inf):
                self._schedule(number, packets)
        waiting = self._waiting
        verdicts: list[bytes] = []
        while waiting and waiting[0][0] <= now_s:
            _, _, _, content, device = heapq.heappop(waiting)
            if device is None:
                verdicts.append(content)
            else:  # keep the order: first send the verdicts that were due before this duplicate
                self._send_verdicts(verdicts)
                verdicts = []
                self._send_duplicate(content, device)
        self._send_verdicts(verdicts)

    def close(self) -> None:
        """Release all waiting packets, and close the sockets."""
        self.set_rules({})
        for open_socket in (self.socket, *self._raw_sockets.values()):
            open_socket.close()

    def _schedule_packet(self, start: int, end: int) -> None:
        """Find the rule for the packet whose message is at this position of the buffer, and apply it."""
        number, packet_id = nfnetlink.packet(self._buffer, start)
        content = nfnetlink.attribute(self._buffer, start, end, nfnetlink.ATTR_PAYLOAD)
        headers = packet.parse(content)
        # A packet without hops is our own duplicate of a multicast.
        if headers is None or headers.is_link_control or not headers.hop_limit:
            self._push(0.0, number, encode_verdict(number, packet_id, ACCEPT))
            return
        if len(self.sources) < SOURCES_MAX:
            self.sources.add(headers.source)
        device = 0
        if headers.fragment is not None or len(content) >= headers.size_bytes:
            device = int.from_bytes(nfnetlink.attribute(self._buffer, start, end, nfnetlink.ATTR_DEVICE))
        packets = [_Packet(packet_id, content, headers, device)]
        if (fragment := headers.fragment) is not None:
            # A broadcast may arrive on several devices.
            fragment = fragment._replace(datagram=fragment.datagram + device.to_bytes(4))
            if self._may_complete(number, fragment):
                packets = self._bound[number].datagrams.add(fragment, packets[0], time.monotonic())
        if packets:
            self._schedule(number, packets)

    def _may_complete(self, number: int, fragment: packet.Fragment) -> bool:
        """Whether the other fragments of a datagram will come through this queue too."""
        binding = self._bound[number]
        has_seen_start = fragment.offset == 0 or binding.datagrams.holds(fragment)
        return has_seen_start or time.monotonic() > binding.since_s + BINDING_S

    def _schedule(self, number: int, packets: Sequence[_Packet]) -> None:
        """Find the rule for the packets of one datagram, and apply it."""
        ports = packets[0].headers.ports
        port = deciding_port(self._rules.get(number, {}), ports)
        flow = self._flows.get((number, port))
        if flow is None:  # only other ports have a rule, or it was removed meanwhile
            self._decide(0.0, number, packets, ACCEPT)
            return
        effects = self._apply(flow, number, packets)
        if "duplicate" in effects:
            due_s = time.monotonic() + self._delay_s(flow)
            for one in packets:
                self._push(due_s, number, one.content, one.device)
        if PROBE_PORT not in ports:
            for effect in ("", *effects):
                self.counts[number, port, effect] += 1

    def _apply(self, flow: _Flow, number: int, packets: Sequence[_Packet]) -> list[str]:
        """Schedule the verdicts for a datagram, and return the random effects that it has drawn."""
        rule, now_s, random = flow.rule, time.monotonic(), self._random.random
        if rule.blocked or flow.busy_until_s > now_s + BACKLOG_S_MAX:
            self._decide(0.0, number, packets, DROP)
            return []
        if rule.loss and self._is_lost(flow):
            self._decide(0.0, number, packets, DROP)
            return ["loss"]
        effects, replacement, first = [], b"", packets[0]
        # It may have been queued for an earlier rule, which needed only its headers.
        if len(first.content) >= first.headers.size_bytes:
            if rule.reset and random() < rule.reset and (replacement := packet.as_reset(first.content)):
                effects.append("reset")
            elif rule.corrupt and random() < rule.corrupt:
                replacement = packet.with_bit_flipped(first.content, random())
            if rule.duplicate and random() < rule.duplicate:
                effects.append("duplicate")
        if rule.rate_kbit:
            bits = 8 * sum(one.headers.size_bytes for one in packets)
            now_s = flow.busy_until_s = max(now_s, flow.busy_until_s) + bits / (1000 * rule.rate_kbit)
        self._decide(now_s + self._delay_s(flow), number, packets, ACCEPT, replacement)
        return effects

    def _decide(
        self, due_s: float, number: int, packets: Sequence[_Packet], decision: int, replacement: bytes = b""
    ) -> None:
        """Schedule the same verdict for each packet. The first may get another content."""
        for one in packets:
            self._push(due_s, number, encode_verdict(number, one.id, decision, replacement))
            replacement = b""

    def _is_lost(self, flow: _Flow) -> bool:
        """Decide whether to drop a packet. With probability `loss_correlation`, it shares the previous one's fate."""
        rule, random = flow.rule, self._random.random
        if not (rule.loss_correlation and random() < rule.loss_correlation):
            flow.was_lost = random() < rule.loss
        return flow.was_lost

    def _delay_s(self, flow: _Flow) -> float:
        rule, random = flow.rule, self._random.random
        if rule.reorder and random() < rule.reorder:
            return 0.0
        if not rule.jitter_ms:
            return rule.delay_ms / 1000
        flow.jitter_draw = correlated(random(), flow.jitter_draw, rule.delay_correlation)
        return max(0.0, rule.delay_ms + extra_ms(rule, flow.jitter_draw)) / 1000

    def _push(self, due_s: float, number: int, content: bytes, device: int | None = None) -> None:
        self._sequence += 1
        heapq.heappush(self._waiting, (due_s, self._sequence, number, content, device))

    def _send_verdicts(self, verdicts: list[bytes]) -> None:
        for first in range(0, len(verdicts), VERDICTS_PER_CALL_MAX):
            self.socket.send(b"".join(verdicts[first : first + VERDICTS_PER_CALL_MAX]))

    def _send_duplicate(self, content: bytes, device: int) -> None:
        """Deliver a copy of a packet to this node, and to no other."""
        headers = packet.parse(content)
        assert headers is not None, "it was parsed when it arrived"
        copy, destination = packet.with_checksum(content), packet.address_text(headers.destination)
        if headers.is_multicast:
            if not _has_joined(headers.destination, device):  # the kernel would send the copy out
                return
            copy = packet.with_no_hops(copy)
        family = socket.AF_INET6 if headers.is_ipv6 else socket.AF_INET
        if family not in self._raw_sockets:
            self._raw_sockets[family] = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW)
        raw = self._raw_sockets[family]
        with contextlib.suppress(OSError):  # a full buffer: then it is not duplicated
            if headers.is_ipv6:
                raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, device)
                raw.sendto(copy, (destination, 0, 0, device))
            elif headers.is_multicast:
                raw.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, struct.pack("8xi", device))
                raw.sendto(copy, (destination, 0))
            else:  # the route is that of this address, whatever the header says, so a broadcast stays here too
                raw.sendto(copy, (self.address, 0))

    def _bind(self, number: int, rules: Sequence[LinkRule]) -> None:
        needs_payload = any(rule.duplicate or rule.corrupt or rule.reset for rule in rules)
        may_drop = any(rule.blocked or rule.loss or rule.rate_kbit for rule in rules)
        configuration = nfnetlink.copy_mode(0xFFFF if needs_payload else packet.HEADERS_BYTES)
        configuration |= nfnetlink.capacity(QUEUE_PACKETS_MAX, passes_overflow=not may_drop)
        if number not in self._bound:
            self._bound[number] = _Binding(time.monotonic(), configuration)
            self._configure(number, nfnetlink.bind() | configuration)
        elif configuration != self._bound[number].configuration:
            self._bound[number].configuration = configuration
            self._configure(number, configuration)

    def _unbind(self, number: int) -> None:
        """Give a queue up. The kernel drops what is still in it, so first let new packets pass it, and empty it."""
        self._drain()  # or they would overtake all that wait
        self._configure(number, nfnetlink.capacity(0, passes_overflow=True))
        self._drain()
        self.count_overflow()
        self._configure(number, nfnetlink.unbind())
        del self._bound[number]

    def _drain(self) -> None:
        self.receive(QUEUE_PACKETS_MAX)
        self.release(time.monotonic())

    def _configure(self, number: int, attributes: dict[int, bytes]) -> None:
        """Send one configuration message and wait for its acknowledgement, handling any packets that arrive first."""
        self.socket.send(nfnetlink.configuration(number, attributes))
        deadline_s = time.monotonic() + ANSWER_S_MAX
        while time.monotonic() < deadline_s:
            if not select.select([self.socket], [], [], ANSWER_S_MAX)[0]:
                continue
            size = self.socket.recv_into(self._buffer)
            for kind, start, end in nfnetlink.messages(self._buffer, size):
                if kind == nfnetlink.MSG_PACKET:
                    self._schedule_packet(start, end)
                elif kind == nfnetlink.NLMSG_ERROR and nfnetlink.is_about_configuration(self._buffer, start):
                    code = nfnetlink.error(self._buffer, start)
                    if code:
                        raise QueueError(_error_message(number, code))
                    return
        raise QueueError(f"the kernel did not answer the configuration of queue {number}; try again")


def _has_joined(group: bytes, device: int) -> bool:
    """Whether this node listens to a multicast group on the device with this index."""
    if len(group) == 16:
        table, wanted = "igmp6", group.hex()
    else:
        table, wanted = "igmp", f"{int.from_bytes(group, sys.byteorder):08X}"
    index = ""  # a line that is not indented begins with the index of a device
    for line in Path("/proc/self/net", table).read_text(encoding="ascii", errors="replace").splitlines():
        if not line[0].isspace():
            index = line.split()[0]
        if index == str(device) and wanted in line.split():
            return True
    return False


def _open_queue(random: Random) -> Queue:
    netlink = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    netlink.bind((0, 0))
    try:
        netlink.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, RECEIVE_BUFFER_BYTES)
    except PermissionError:  # in a user namespace only up to net.core.rmem_max
        netlink.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
    netlink.setsockopt(SOL_NETLINK, NETLINK_NO_ENOBUFS, 1)
    return Queue(random, netlink)


def _error_message(number: int, code: int) -> str:
    hints = {
        errno.EPERM: "it needs CAP_NET_ADMIN in the namespace of the node",
        errno.ENOENT: "the kernel has no CONFIG_NETFILTER_NETLINK_QUEUE",
        errno.EBUSY: "another process has it; stop that one or run `splitbrain doctor --heal`",
    }
    return f"queue {number} refused: {os.strerror(code)}; {hints.get(code, 'see nfnetlink_queue')}"


class Daemon:
    """The main loop, which reads states from standard input, maintains the iptables chains and serves the queue."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._state = State()
        self._queue: Queue | None = None  # on a kernel without one, the daemon is only a witness
        self._witness = Witness()
        self._earlier_sources: set[bytes] = set()  # `Queue.sources` in the previous report
        self._address_events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
        self._address_events.bind((0, ADDRESS_EVENTS))
        self._has_reported = False
        self._pending = b""  # the incomplete last line of the input
        self._installed: set[str] = set()  # the iptables commands that have our chains

    def serve(self) -> None:
        """Run until standard input ends or SIGTERM comes; then release the packets, and remove the chains."""
        stdin, frames = sys.stdin.fileno(), self._witness.socket
        try:
            while True:
                had_packets = False
                if (queue := self._queue) is None:
                    ready, _, _ = select.select([frames, stdin], [], [], POLL_S_MAX)
                else:
                    ready, _, _ = select.select([queue.socket, frames, stdin], [], [], queue.wait_s())
                    had_packets = queue.socket in ready and queue.receive()
                    queue.release(time.monotonic())
                if frames in ready:
                    self._witness.receive()
                if stdin in ready and not self._read_requests(stdin):
                    return
                if had_packets:
                    time.sleep(COALESCE_S)
        finally:
            try:
                if self._queue is not None:
                    self._queue.close()
            finally:
                if self._installed:
                    _run(["sh", "-c", chains.heal_script()])

    def _read_requests(self, stdin: int) -> bool:
        """Respond to each complete line. Return False at the end of the input."""
        data = os.read(stdin, 1 << 16)
        *lines, self._pending = (self._pending + data).split(b"\n")
        for line in lines:
            state: State | None = msgspec.json.decode(line, type=State | None)
            report = self._report()
            if state is not None:
                self._set_state(state)
            self._witness.restart(is_watching=self._state.is_watching, open_ports=self._state.open_ports)
            print(msgspec.json.encode(report).decode(), flush=True)  # noqa: T201 - the answer of the protocol
        return bool(data)

    def _report(self) -> Report:
        # A frame reaches the witness just before its queue. So read the queue last, and, for a frame that came between
        # these two steps of the previous report, also count the sources of that one.
        self._witness.receive()
        counts, sources = [], set[bytes]()
        if (queue := self._queue) is not None:
            queue.receive(QUEUE_PACKETS_MAX)
            queue.count_overflow()
            counts = [(*key, count) for key, count in queue.counts.items()]
            sources, queue.sources, queue.counts = queue.sources, set(), Counter()
        queued = set(map(packet.address_text, sources | self._earlier_sources))
        self._earlier_sources = sources
        unqueued = [sample for sample in self._witness.samples if sample.source not in queued]
        return Report(counts, unqueued, self._have_interfaces_changed())

    def _have_interfaces_changed(self) -> bool:
        has_changed, self._has_reported = not self._has_reported, True  # nothing is known of the time before
        for _ in range(QUEUE_PACKETS_MAX):
            try:
                self._address_events.recv(1, socket.MSG_DONTWAIT)
            except BlockingIOError:
                break
            except OSError:  # there were more events than the socket holds
                pass
            has_changed = True
        return has_changed

    def _set_state(self, state: State) -> None:
        self._state = state
        if state.chains and self._queue is None:
            self._queue = _open_queue(self._random)
        if self._queue is not None:
            self._queue.address = state.address
            self._queue.set_rules(state.queues)
        for iptables, text in state.chains.items():
            jumps = "" if iptables in self._installed else chains.JUMPS
            try:
                _run([f"{iptables}-restore", "-w", "--noflush"], f"{text}{jumps}COMMIT\n")
                self._installed.add(iptables)
            except QueueError:
                if iptables == "iptables":
                    raise
                # A kernel may have IPv6, but no ip6tables. If the nodes use IPv6, the witness reports that.


def _run(argv: Iterable[str], stdin: str = "") -> None:
    command = list(argv)
    try:
        done = subprocess.run(  # noqa: S603 - fixed commands, addresses checked by iptables
            command, input=stdin, capture_output=True, text=True, check=False, timeout=30
        )
    except FileNotFoundError as error:
        raise QueueError(f"{command[0]} not found; on Debian: apt-get install iptables") from error
    if done.returncode:
        raise QueueError(f"{' '.join(command)}: {done.stderr.strip()}")


def serve(seed: str) -> None:
    """Run the daemon on standard input and output."""

    def stop(_signal: int, _frame: object) -> None:
        raise SystemExit

    signal.signal(signal.SIGTERM, stop)
    Daemon(Random(seed)).serve()


def check() -> None:
    """Test whether the daemon works on this machine, and exit with a message if not."""
    try:
        queue = _open_queue(Random())
        queue.set_rules({chains.FIRST_QUEUE - 1: {0: LinkRule(duplicate=1.0)}})
        Witness().socket.close()
        queue.close()
    except (OSError, QueueError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    check()
