"""A daemon that delays, drops, duplicates, reorders, corrupts and resets packets in user space, on the receiving node.

It serves kernels without netem, and faults that netem lacks. An iptables rule (NFQUEUE) makes the kernel hold each
packet from a peer, and notify the daemon. The kernel then waits for the daemon's *verdict*, which is netfilter's term
for the decision to accept or drop that packet. To delay a packet, the daemon keeps the verdict back until it is due.

Invariants
    1. Only packets from the addresses of peers or of `ClientPort` reach the queue, and none over loopback.
    2. The receiver delays packets. On the sender, a queued packet would still count as unsent for its socket, which
       throttles the sender far more than a slow link does.
    3. A forgotten daemon leaves no node cut off. If it dies, packets pass (`--queue-bypass`). If its input ends or is
       silent for `SILENCE_S`, it removes its rules and exits. An empty line is a heartbeat.
    4. All rules are in our own chain in the mangle table, which is replaced atomically. Other chains only get a jump.
    5. When a rule is removed, its waiting packets are released at once, in order.

Protocol
    Run as `python -m splitbrain.nemesis.linux.nfqueue`. Each line of JSON on standard input is the whole desired state,

        {"peers": {"10.91.0.2": {"delay_ms": 50, "jitter_ms": 10}}}
    and the response on standard output is `ok` or `error: ...`.

Each peer has its own queue number, so the number alone tells which `LinkRule` applies to a packet. The kernel therefore
has to copy a packet's content to the daemon only if the rule may duplicate, corrupt or reset it. Verdicts that are due
together are sent in one system call.

A duplicate is sent to this node through a raw socket, with a recomputed checksum. The original may have none yet,
because the sender offloads checksums to hardware, which does not exist between namespaces.
"""

from __future__ import annotations

import contextlib
import errno
import gc
import heapq
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from random import Random

import msgspec

from splitbrain.nemesis.jitter import correlated, extra_ms
from splitbrain.nemesis.linux import nfnetlink
from splitbrain.nemesis.linux.nfnetlink import encode_verdict, packet_content
from splitbrain.nemesis.linux.packet import as_reset, with_bit_flipped, with_checksum
from splitbrain.nemesis.linux.prober import SILENCE_S
from splitbrain.nemesis.linux.tc import NEIGHBOR_DISCOVERY
from splitbrain.nemesis.target import CLIENTS, Link, LinkRule, Ruleset

CHAIN = "SPLITBRAIN"
#: Two keys that can take the place of a peer's address: the traffic from the test's clients, and the traffic to them.
REQUESTS, RESPONSES = "requests", "responses"
FIRST_QUEUE = 0x5B00  # the queue number of the first peer
#: The fields of `LinkRule` that this daemon implements. If one is set, the link's packets must pass through the queue.
QUEUED_FIELDS = ("delay_ms", "jitter_ms", "loss", "duplicate", "reorder", "corrupt", "reset")
QUEUE_PACKETS_MAX = 100_000
VERDICTS_PER_CALL_MAX = 200
PACKETS_PER_ROUND_MAX = 64
POLL_S_MAX = 0.5
RECEIVE_BUFFER_BYTES = 8 << 20
ANSWER_S_MAX = 5.0  # how long to wait for the kernel to acknowledge a configuration message
NICENESS = -15
# After a batch of packets, sleep this long to collect more: waking up for each packet costs three times as much.
COALESCE_S = 0.0002
# From the kernel's headers; the socket module does not have them.
NETLINK_NETFILTER, SOL_NETLINK, NETLINK_NO_ENOBUFS, SO_RCVBUFFORCE = 12, 270, 5, 33


class QueueError(RuntimeError):
    """The kernel or iptables rejected a request. The message has the error and, if known, a remedy."""


class ClientPort(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Identifies the traffic of clients: TCP on this node's `address` and `port`, unless the other end is in `nodes`.

    Clients may run on the user's own machine, which gets no rules. So the node handles both directions.
    """

    address: str
    port: int
    nodes: tuple[str, ...]

    def matches(self) -> dict[str, str]:
        """Return the iptables options that match the clients' traffic, for `REQUESTS` and for `RESPONSES`."""
        return {
            REQUESTS: f"-d {self.address} -p tcp --dport {self.port}",
            RESPONSES: f"-s {self.address} -p tcp --sport {self.port}",
        }

    def exemptions(self) -> list[str]:
        """Return the iptables options that match traffic between nodes, which may use the same port as the clients."""
        others = (f"{end} {node}" for node in self.nodes if node != self.address for end in ("-s", "-d"))
        return [f"-s {self.address} -d {self.address}", *others]


class State(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The desired state of one node: the rule for the packets from each peer address."""

    peers: dict[str, LinkRule]
    client_port: ClientPort | None = None  # needed if `peers` has `REQUESTS` or `RESPONSES`


def state(
    rules: Ruleset, node: str, peers: Mapping[str, str], fields_of: Callable[[Link], Collection[str]]
) -> State:
    """Return the daemon's state for one node: the rules of its incoming links, reduced to what the daemon handles.

    Args:
        rules: the rules of the whole network.
        node: the receiving node.
        peers: the address of each node.
        fields_of: returns the fields of a link's rule that are the daemon's job rather than that of `tc`.

    >>> peers = {"n1": "10.0.0.1", "n2": "10.0.0.2"}
    >>> state(Ruleset({("n1", "n2"): LinkRule(loss=0.5)}), "n2", peers, lambda link: ["loss"]).peers
    {'10.0.0.1': LinkRule(blocked=False, ..., loss=0.5, ...)}
    """
    rule_by_address: dict[str, LinkRule] = {}
    for (src, dst), rule in rules.links.items():
        if dst == node and src != CLIENTS:
            fields = fields_of((src, dst))
            candidates = ("blocked",) if rule.blocked else fields  # on a blocked link, no other field matters
            local_rule = LinkRule(**{name: getattr(rule, name) for name in candidates if name in fields})
            if local_rule.blocked or any(getattr(local_rule, name) for name in QUEUED_FIELDS):
                rule_by_address[peers[src]] = local_rule
    return State(rule_by_address)


def chain(queue_by_address: Mapping[str, int | None], client_port: ClientPort | None = None) -> str:
    """Return our iptables chain, as input for `iptables-restore --noflush`.

    `queue_by_address` has the queue number for the packets from each address. It has None for a blocked address, whose
    packets iptables drops without the daemon.

    >>> print(chain({"10.0.0.1": 23296, "10.0.0.2": None}), end="")
    *mangle
    :SPLITBRAIN - [0:0]
    -A SPLITBRAIN ! -i lo -s 10.0.0.1 -j NFQUEUE --queue-num 23296 --queue-bypass
    -A SPLITBRAIN ! -i lo -s 10.0.0.2 -j DROP
    COMMIT
    """
    # IPv6 neighbour discovery always passes, as ARP does. Otherwise a one-way fault would cut both directions.
    exempt = NEIGHBOR_DISCOVERY if "ip6tables" in iptables_commands(queue_by_address) else ()
    lines = [f"-A {CHAIN} -p ipv6-icmp --icmpv6-type {kind} -j RETURN" for kind in exempt]
    actions = {
        peer: "DROP" if number is None else f"NFQUEUE --queue-num {number} --queue-bypass"
        for peer, number in queue_by_address.items()
    }
    # First the rules for peers. Then those for clients, which traffic between nodes must skip.
    client_matches = client_port.matches() if client_port else {}
    lines += [
        f"-A {CHAIN} ! -i lo -s {peer} -j {action}"
        for peer, action in actions.items()
        if peer not in client_matches
    ]
    if client_port and actions.keys() & client_matches.keys():
        lines += [f"-A {CHAIN} {match} -j RETURN" for match in client_port.exemptions()]
        lines += [
            f"-A {CHAIN} {match} -j {actions[direction]}"
            for direction, match in client_matches.items()
            if direction in actions
        ]
    return "\n".join(("*mangle", f":{CHAIN} - [0:0]", *lines, "COMMIT", ""))


def heal_script() -> str:
    """Return a shell script that removes our chain, if it exists."""
    return "".join(
        f"if {iptables} -w -t mangle -S {CHAIN} >/dev/null 2>&1; then\n"
        f"  while {iptables} -w -t mangle -D PREROUTING -j {CHAIN} 2>/dev/null; do :; done\n"
        f"  while {iptables} -w -t mangle -D POSTROUTING -j {CHAIN} 2>/dev/null; do :; done\n"
        f"  {iptables} -w -t mangle -F {CHAIN} && {iptables} -w -t mangle -X {CHAIN}\n"
        "fi\n"
        for iptables in ("iptables", "ip6tables")
    )


def iptables_commands(addresses: Iterable[str]) -> tuple[str, ...]:
    """Return the iptables commands that these addresses need. Most clusters have no IPv6.

    >>> iptables_commands(["10.0.0.1"]), iptables_commands(["10.0.0.1", "fe80::1"])
    (('iptables',), ('iptables', 'ip6tables'))
    """
    needed = {"ip6tables" if ":" in address else "iptables" for address in addresses}
    return tuple(iptables for iptables in ("iptables", "ip6tables") if iptables in needed)


def needs_payload(rule: LinkRule) -> bool:
    """Whether the kernel must copy the packets of a queue to us."""
    return bool(rule.duplicate or rule.corrupt or rule.reset)


def parse_packet_counts(output: str) -> dict[str, int]:
    r"""Parse the output of `iptables -nvxL SPLITBRAIN` into the number of packets from each address.

    >>> parse_packet_counts("pkts bytes target prot opt in out source dest\n 7 99 DROP 0 -- !lo * 10.0.0.1 0.0.0.0/0\n")
    {'10.0.0.1': 7}
    """
    counts: dict[str, int] = {}
    for line in output.splitlines():
        columns = line.split()
        # The source is the first address of a row; ip6tables has one column fewer before it.
        addresses = [word for word in columns if ":" in word or word.count(".") == 3]
        if addresses and columns[0].isdigit() and "RETURN" not in columns:
            # The rules for clients match a destination port ("dpt:") or a source port ("spt:").
            source = REQUESTS if "dpt:" in line else RESPONSES if "spt:" in line else addresses[0]
            counts[source] = int(columns[0])
    return counts


@dataclass(slots=True)
class _PreviousPacket:
    """The outcome of a queue's previous packet, which correlated delays and losses depend on."""

    jitter_draw: float  # the random number in [0, 1) that determined its jitter
    was_lost: bool


class Queue:
    """The waiting packets of all queue numbers, and the netlink socket from which they come."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._rules: dict[int, LinkRule] = {}
        self._previous: dict[int, _PreviousPacket] = {}
        self._bound: set[int] = set()  # the queue numbers that our socket is subscribed to
        #: A heap of (due time, sequence number, queue number, encoded verdict, duplicate packet). An entry is either a
        #: verdict or a duplicate; the other field is empty. A due time of 0.0 means at once.
        self._waiting: list[tuple[float, int, int, bytes, bytes]] = []
        self._sequence = 0
        self._raw_socket: socket.socket | None = None  # sends duplicates
        self._buffer = bytearray(1 << 17)
        self.socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        self.socket.bind((0, 0))
        try:
            self.socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, RECEIVE_BUFFER_BYTES)
        except PermissionError:  # in a user namespace only up to net.core.rmem_max
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        self.socket.setsockopt(SOL_NETLINK, NETLINK_NO_ENOBUFS, 1)

    def set_rules(self, rules: Mapping[int, LinkRule]) -> None:
        """Set the rule of each queue number. Waiting packets of queues without a rule become due at once."""
        for number, rule in rules.items():
            self._bind(number, needs_payload=needs_payload(rule))
            self._previous.setdefault(number, _PreviousPacket(jitter_draw=0.5, was_lost=False))
            if rule.duplicate and self._raw_socket is None:
                self._raw_socket = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
        self._rules = dict(rules)
        self._waiting = [
            (due_s if number in rules else 0.0, sequence, number, verdict, duplicate)
            for due_s, sequence, number, verdict, duplicate in self._waiting
        ]
        heapq.heapify(self._waiting)

    def wait_s(self) -> float:
        """Return the time until the next packet is due, at most `POLL_S_MAX`."""
        if not self._waiting:
            return POLL_S_MAX
        return min(POLL_S_MAX, max(0.0, self._waiting[0][0] - time.monotonic()))

    def receive(self) -> bool:
        """Read one batch of packets from the kernel, and return whether there were any."""
        buffer, receive_into = self._buffer, self.socket.recv_into
        for received_count in range(PACKETS_PER_ROUND_MAX):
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
        waiting = self._waiting
        verdicts: list[bytes] = []
        while waiting and waiting[0][0] <= now_s:
            _, _, _, verdict, duplicate = heapq.heappop(waiting)
            if duplicate:  # keep the order: first send the verdicts that were due before this duplicate
                self._send_verdicts(verdicts)
                verdicts = []
                self._send_duplicate(duplicate)
            else:
                verdicts.append(verdict)
        self._send_verdicts(verdicts)

    def close(self) -> None:
        """Release all waiting packets, and close the sockets."""
        self.release(float("inf"))
        self.socket.close()
        if self._raw_socket:
            self._raw_socket.close()

    def _schedule_packet(self, start: int, end: int) -> None:
        """Decide the verdict and the due time for the packet whose message is at this position of the buffer."""
        queue_number, packet_id = nfnetlink.packet(self._buffer, start)
        rule = self._rules.get(queue_number)
        now_s, random = time.monotonic(), self._random.random
        if rule is None:  # the rule was removed while the packet was on its way to us
            self._push(0.0, queue_number, encode_verdict(queue_number, packet_id, nfnetlink.ACCEPT))
            return
        previous = self._previous[queue_number]
        if rule.loss and self._is_lost(rule, previous):
            self._push(0.0, queue_number, encode_verdict(queue_number, packet_id, nfnetlink.DROP))
            return
        verdict = encode_verdict(queue_number, packet_id, nfnetlink.ACCEPT)
        packet = packet_content(self._buffer, start, end) if needs_payload(rule) else b""
        if rule.reset and random() < rule.reset:
            verdict = encode_verdict(queue_number, packet_id, nfnetlink.ACCEPT, as_reset(packet))
        if rule.corrupt and random() < rule.corrupt:
            verdict = encode_verdict(
                queue_number, packet_id, nfnetlink.ACCEPT, with_bit_flipped(packet, random())
            )
        self._push(now_s + self._delay_s(rule, previous), queue_number, verdict)
        if rule.duplicate and random() < rule.duplicate:
            self._push(now_s + self._delay_s(rule, previous), queue_number, b"", packet)

    def _is_lost(self, rule: LinkRule, previous: _PreviousPacket) -> bool:
        """Decide whether to drop a packet. With probability `loss_correlation`, it shares the previous one's fate."""
        random = self._random.random
        if not (rule.loss_correlation and random() < rule.loss_correlation):
            previous.was_lost = random() < rule.loss
        return previous.was_lost

    def _delay_s(self, rule: LinkRule, previous: _PreviousPacket) -> float:
        random = self._random.random
        if rule.reorder and random() < rule.reorder:
            return 0.0
        if not rule.jitter_ms:
            return rule.delay_ms / 1000
        previous.jitter_draw = correlated(random(), previous.jitter_draw, rule.delay_correlation)
        return max(0.0, rule.delay_ms + extra_ms(rule, previous.jitter_draw)) / 1000

    def _push(self, due_s: float, number: int, verdict: bytes, duplicate: bytes = b"") -> None:
        self._sequence += 1
        heapq.heappush(self._waiting, (due_s, self._sequence, number, verdict, duplicate))

    def _send_verdicts(self, verdicts: list[bytes]) -> None:
        for first in range(0, len(verdicts), VERDICTS_PER_CALL_MAX):
            self.socket.send(b"".join(verdicts[first : first + VERDICTS_PER_CALL_MAX]))

    def _send_duplicate(self, packet: bytes) -> None:
        checksummed = with_checksum(packet)
        if checksummed and self._raw_socket:
            with contextlib.suppress(OSError):  # a full buffer: then it is not duplicated
                # Bytes 16 to 19 are the packet's IPv4 destination.
                self._raw_socket.sendto(checksummed, (socket.inet_ntoa(packet[16:20]), 0))

    def _bind(self, number: int, *, needs_payload: bool) -> None:
        if number not in self._bound:
            for attributes in nfnetlink.bind(QUEUE_PACKETS_MAX):
                self._configure(number, attributes)
            self._bound.add(number)
        self._configure(number, nfnetlink.copy_mode(needs_payload=needs_payload))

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
                elif kind == nfnetlink.NLMSG_ERROR:
                    code = nfnetlink.error(self._buffer, start)
                    if code:
                        raise QueueError(_error_message(number, code))
                    return
        raise QueueError(f"the kernel did not answer the configuration of queue {number}; try again")


def _error_message(number: int, code: int) -> str:
    hints = {
        errno.EPERM: "it needs CAP_NET_ADMIN in the namespace of the node",
        errno.ENOENT: "the kernel has no CONFIG_NETFILTER_NETLINK_QUEUE",
        errno.EBUSY: "another process has it; stop that one or run `splitbrain doctor --heal`",
    }
    return f"queue {number} refused: {os.strerror(code)}; {hints.get(code, 'see nfnetlink_queue')}"


class Daemon:
    """The main loop, which reads states from standard input, maintains the iptables chain and serves the queue."""

    def __init__(self, random: Random) -> None:
        self._queue = Queue(random)
        self._queue_numbers: dict[str, int] = {}  # by address, for every address that has ever had a rule
        self._pending = b""  # the incomplete last line of the input
        self._has_rules = False
        #: Each (iptables command, built-in chain) that jumps to our chain.
        self._jumps: set[tuple[str, str]] = set()
        self._last_input_s = time.monotonic()

    def serve(self) -> None:
        """Run until standard input ends or falls silent, or SIGTERM comes; then remove the rules and free packets."""
        queue, stdin = self._queue, sys.stdin.fileno()
        os.set_blocking(stdin, False)
        # This code creates no reference cycles, and a collection would add unwanted jitter.
        gc.disable()
        try:
            while True:
                ready, _, _ = select.select([queue.socket, stdin], [], [], queue.wait_s())
                had_packets = queue.socket in ready and queue.receive()
                queue.release(time.monotonic())
                if stdin in ready and not self._read_states(stdin):
                    return
                if time.monotonic() - self._last_input_s > SILENCE_S:
                    return
                if had_packets:
                    time.sleep(COALESCE_S)
        finally:
            if self._has_rules:
                _run(["sh", "-c", heal_script()])
            queue.receive()
            queue.close()

    def _read_states(self, stdin: int) -> bool:
        """Apply each complete line as the new state. Return False at the end of the input."""
        data = os.read(stdin, 1 << 16)
        self._last_input_s = time.monotonic()
        *lines, self._pending = (self._pending + data).split(b"\n")
        for line in filter(None, lines):
            try:
                self._set_state(msgspec.json.decode(line, type=State))
                print("ok", flush=True)  # noqa: T201 - the answer of the protocol
            except (QueueError, OSError, msgspec.DecodeError) as error:
                print(f"error: {str(error).replace(chr(10), ' ')}", flush=True)  # noqa: T201
        return bool(data)

    def _set_state(self, state: State) -> None:
        for address, rule in state.peers.items():
            if ":" in address and (rule.duplicate or rule.reset):
                raise QueueError(
                    f"{address}: the queue duplicates and resets IPv4 packets only; use a kernel with netem"
                )
            self._queue_numbers.setdefault(address, FIRST_QUEUE + len(self._queue_numbers))
        queues = {
            address: self._queue_numbers[address] for address, rule in state.peers.items() if not rule.blocked
        }
        self._queue.set_rules({number: state.peers[address] for address, number in queues.items()})
        # A blocked address has no queue, and so gets None.
        self._write_chain({address: queues.get(address) for address in state.peers}, state.client_port)

    def _write_chain(
        self, queue_by_address: Mapping[str, int | None], client_port: ClientPort | None
    ) -> None:
        """Rewrite our chain; see `chain`.

        The chain and the jumps to it remain until the daemon exits, so that a later change takes only one command.
        """
        # IPv4 and IPv6 each have a chain. Include earlier addresses, so that a chain that loses all rules is emptied.
        addresses = self._queue_numbers if self._has_rules else queue_by_address
        for iptables in iptables_commands(addresses):
            family_queues = {
                address: number
                for address, number in queue_by_address.items()
                if iptables_commands([address]) == (iptables,)
            }
            self._has_rules = True
            _run([f"{iptables}-restore", "-w", "--noflush"], chain(family_queues, client_port))
            # Only the responses to clients are outgoing packets.
            for hook in ("PREROUTING", "POSTROUTING") if RESPONSES in family_queues else ("PREROUTING",):
                if (iptables, hook) not in self._jumps:
                    self._ensure_jump(iptables, hook)
                    self._jumps.add((iptables, hook))

    @staticmethod
    def _ensure_jump(iptables: str, hook: str) -> None:
        """Make a built-in chain, such as PREROUTING, jump to our chain, unless it already does."""
        jump = [hook, "-j", CHAIN]
        with contextlib.suppress(QueueError):  # -C fails if the jump is missing; then -A adds it
            _run([iptables, "-w", "-t", "mangle", "-C", *jump])
            return
        _run([iptables, "-w", "-t", "mangle", "-A", *jump])


def _run(argv: Iterable[str], stdin: str = "") -> None:
    command = list(argv)
    path = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
    try:
        done = subprocess.run(  # noqa: S603 - fixed commands, addresses checked by iptables
            command,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
            timeout=30,
            env=os.environ | {"PATH": path},
        )
    except FileNotFoundError as error:
        raise QueueError(f"{command[0]} not found; on Debian: apt-get install iptables") from error
    if done.returncode:
        raise QueueError(f"{' '.join(command)}: {done.stderr.strip()}")


def main() -> int:
    """Run `python -m splitbrain.nemesis.linux.nfqueue [SEED]`; with `--check`, only test that a queue can be bound."""

    def stop(_signal: int, _frame: object) -> None:
        raise SystemExit(0)

    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGINT, stop)
    try:
        if sys.argv[1:] == ["--check"]:
            queue = Queue(Random())
            queue.set_rules({FIRST_QUEUE - 1: LinkRule(duplicate=1.0)})
            queue.close()
            return 0
        with contextlib.suppress(PermissionError):  # on a busy machine a late verdict is a longer delay
            os.setpriority(os.PRIO_PROCESS, 0, NICENESS)
        daemon = Daemon(Random(sys.argv[1] if len(sys.argv) > 1 else "splitbrain"))
        print("ready", flush=True)  # noqa: T201 - the greeting of the protocol
        daemon.serve()
    except (OSError, QueueError) as error:
        print(f"error: {error}", flush=True)  # noqa: T201
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
