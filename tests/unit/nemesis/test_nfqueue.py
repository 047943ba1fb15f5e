"""The queue in user space without a kernel: states, chains, messages, checksums, and when packets go on."""

import socket
import struct
from random import Random

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.nemesis.linux import fragments, nfnetlink, nfqueue, packet
from splitbrain.nemesis.target import LinkRule


def ip_packet(protocol, segment, source="10.0.0.1", to="10.0.0.2", fragment=0, number=7):
    head = struct.pack(">BBHHHBBH", 0x45, 0, 20 + len(segment), number, fragment, 64, protocol, 0)
    return head + socket.inet_aton(source) + socket.inet_aton(to) + segment


def plain_checksum(data):
    """The checksum as RFC 1071 writes it down, word by word."""
    data += b"\0" * (len(data) % 2)
    total = sum(struct.unpack(f">{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF


def test_a_segment_becomes_the_end_of_its_connection():
    """Head only, RST set, both checksums right, the place in the stream kept; what is no TCP has no reset."""
    segment = struct.pack(">HHIIBBHHH", 1, 2, 0xAABBCCDD, 7, 5 << 4, 0x18, 100, 0, 0) + b"payload"
    made = packet.as_reset(ip_packet(6, segment))
    assert len(made) == 40 == int.from_bytes(made[2:4], "big")
    assert made[20:32] == segment[:12]
    assert made[33] == 0x14
    assert plain_checksum(made[:20]) == 0
    assert packet.with_checksum(made) == made
    for other in (ip_packet(17, b"12345678udp"), ip_packet(6, segment, fragment=0x2000), b"", b"short"):
        assert packet.as_reset(other) == b""


def test_a_state_goes_over_the_wire():
    state = nfqueue.State({1: {0: LinkRule(delay_ms=5, loss=0.25)}})
    assert msgspec.json.decode(msgspec.json.encode(state), type=nfqueue.State) == state
    with pytest.raises(msgspec.ValidationError, match="unknown field"):
        msgspec.json.decode('{"queues":{},"queue":1}', type=nfqueue.State)


@settings(deadline=None)
@given(st.binary(max_size=200))
def test_the_checksum_is_that_of_the_rfc(data):
    assert packet.internet_checksum(data) == plain_checksum(data)


def test_the_checksum_of_zeros_and_of_a_full_sum():
    assert packet.internet_checksum(b"\0\0\0\0") == 0xFFFF
    assert packet.internet_checksum(b"\xff\xff") == 0


@settings(deadline=None)
@given(st.binary(max_size=100), st.binary(min_size=2, max_size=2))
def test_a_copy_has_a_checksum_that_verifies(data, wrong):
    for protocol, head, place in ((17, 8, 6), (6, 20, 16)):
        segment = bytearray(head) + data
        segment[place : place + 2] = wrong
        good = packet.with_checksum(ip_packet(protocol, bytes(segment)))
        pseudo = good[12:20] + bytes((0, protocol)) + struct.pack(">H", len(segment))
        assert plain_checksum(pseudo + good[20:]) == 0
        assert good[:20] == ip_packet(protocol, bytes(segment))[:20]
        assert good[20 + head :] == data
        if protocol == 17:
            assert good[26:28] != b"\0\0"


@pytest.mark.parametrize(("protocol", "head", "place", "written"), [(17, 8, 6, 0xFFFF), (6, 20, 16, 0)])
def test_a_checksum_of_zero_means_none_in_udp_only(protocol, head, place, written):
    """The two bytes of data that bring the sum to zero: the checksum of the packet without them."""
    empty = packet.with_checksum(ip_packet(protocol, bytes(head) + b"\0\0"))
    needed = empty[20 + place : 22 + place]
    good = packet.with_checksum(ip_packet(protocol, bytes(head) + needed))
    assert int.from_bytes(good[20 + place : 22 + place], "big") == written


@settings(deadline=None)
@given(st.binary(min_size=1, max_size=50), st.floats(0, 1))
def test_exactly_one_bit_behind_the_header_is_flipped(data, where):
    before = ip_packet(17, data)
    after = packet.with_bit_flipped(before, where)
    assert after[:20] == before[:20]
    difference = int.from_bytes(before, "big") ^ int.from_bytes(after, "big")
    assert difference.bit_count() == 1


def test_the_first_and_the_last_bit_can_be_hit():
    before = ip_packet(17, b"\0\0")
    assert packet.with_bit_flipped(before, 0.0)[20:] == b"\x01\0"
    assert packet.with_bit_flipped(before, 1.0)[20:] == b"\0\x80"


def test_nothing_behind_the_header_nothing_flipped():
    assert packet.with_bit_flipped(ip_packet(17, b""), 0.5) == ip_packet(17, b"")
    assert packet.with_bit_flipped(b"", 0.5) == b""
    v6 = b"\x60" + bytes(39) + b"\0"
    assert packet.with_bit_flipped(v6, 0.0) == v6[:-1] + b"\x01"


def packet_message(number, packet_id, payload=b"", mark=b""):
    """As the kernel sends it: the header attribute first, others, and the packet where asked for."""
    attributes = struct.pack("=HHIHBB", 11, nfnetlink.ATTR_PACKET_HDR, socket.htonl(packet_id), 8, 0, 0)
    for kind, value in ((3, mark), (nfnetlink.ATTR_PAYLOAD, payload)):
        if value:
            attributes += struct.pack("=HH", 4 + len(value), kind) + value + b"\0" * (-len(value) % 4)
    body = struct.pack(">BBH", 2, 0, number) + attributes
    return struct.pack("=IHHII", 16 + len(body), nfnetlink.MSG_PACKET, 0, 0, 0) + body


def test_messages_are_taken_apart():
    first, second = packet_message(0x5B00, 0x01020304, b"hello", b"abcd"), packet_message(0x5B01, 9)
    buffer = bytearray(first + second + b"rest of an earlier, longer one")
    (kind, start, end), (_, start2, end2) = nfnetlink.messages(buffer, len(first + second))
    assert kind == nfnetlink.MSG_PACKET
    assert nfnetlink.packet(buffer, start) == (0x5B00, 0x01020304)
    assert nfnetlink.attribute(buffer, start, end, nfnetlink.ATTR_PAYLOAD) == b"hello"
    assert nfnetlink.packet(buffer, start2) == (0x5B01, 9)
    assert nfnetlink.attribute(buffer, start2, end2, nfnetlink.ATTR_PAYLOAD) == b""


def test_broken_messages_end():
    assert len(list(nfnetlink.messages(bytearray(64), 64))) == 4


def test_a_verdict_is_what_the_header_file_says():
    expected = bytes.fromhex("5b00 0c000200 00000001 00000007".replace(" ", ""))
    if struct.pack("=H", 1) == b"\x01\x00":
        assert nfnetlink.encode_verdict(0x5B00, 7, nfnetlink.ACCEPT)[18:] == expected
    assert len(nfnetlink.encode_verdict(0x5B00, 7, nfnetlink.ACCEPT)) == 32
    mangled = nfnetlink.encode_verdict(0x5B00, 7, nfnetlink.ACCEPT, b"abcde")
    assert struct.unpack_from("=I", mangled) == (44,)
    assert len(mangled) == 44
    assert mangled[36:41] == b"abcde"


class Kernel:
    """Stands in for the netlink socket: hands out packets, keeps verdicts."""

    def __init__(self):
        self.waiting = []
        self.verdicts = []

    def recv_into(self, buffer, *_):
        if not self.waiting:
            raise BlockingIOError
        message = self.waiting.pop(0)
        buffer[: len(message)] = message
        return len(message)

    def send(self, data):
        while data:
            (size,) = struct.unpack_from("=I", data)
            decision, packet_id = struct.unpack_from(">II", data, 24)
            self.verdicts.append((packet_id, decision, data[36:size]))
            data = data[size:]

    def sendto(self, data, address):
        self.verdicts.append((address, data))

    def close(self):
        pass


@pytest.fixture
def clock(monkeypatch):
    class Clock:
        now_s = 100.0

    monkeypatch.setattr(nfqueue.time, "monotonic", lambda: Clock.now_s)
    return Clock


@pytest.fixture
def queue(clock, monkeypatch, tmp_path):
    monkeypatch.setattr(nfqueue, "STATISTICS", tmp_path / "statistics")
    nfqueue.STATISTICS.touch()
    one = nfqueue.Queue(Random(1), Kernel())
    one.address = "10.0.0.2"
    one._configure = lambda number, attributes: None
    return one


def datagram(source_port, port):
    return ip_packet(17, struct.pack(">HH4x", source_port, port))


def set_rules(queue, rules):
    queue.set_rules({number: {0: rule} for number, rule in rules.items()})


def feed(queue, *ids, number=1, payload=None):
    payload = payload or datagram(1, 2)
    queue.socket.waiting += [packet_message(number, packet_id, payload) for packet_id in ids]
    while queue.socket.waiting:
        queue.receive()


def test_packets_wait_their_time_in_order(queue, clock):
    set_rules(queue, {1: LinkRule(delay_ms=50)})
    feed(queue, 1, 2, 3)
    queue.release(clock.now_s + 0.0499)
    assert queue.socket.verdicts == []
    assert queue.wait_s() == pytest.approx(0.05)
    queue.release(clock.now_s + 0.05)
    assert queue.socket.verdicts == [(1, 1, b""), (2, 1, b""), (3, 1, b"")]
    assert queue.wait_s() == nfqueue.POLL_S_MAX


def test_a_lifted_rule_lets_go_at_once_and_only_its_own(queue, clock):
    set_rules(queue, {1: LinkRule(delay_ms=50), 2: LinkRule(delay_ms=10)})
    feed(queue, 1, 2, number=1)
    feed(queue, 3, number=2)
    set_rules(queue, {2: LinkRule(delay_ms=10)})
    queue.release(clock.now_s)
    assert [one[0] for one in queue.socket.verdicts] == [1, 2]
    feed(queue, 4, number=1)
    queue.release(clock.now_s)
    assert [one[0] for one in queue.socket.verdicts] == [1, 2, 4]


def test_jitter_stays_in_its_bounds(queue, clock):
    set_rules(queue, {1: LinkRule(delay_ms=50, jitter_ms=20)})
    feed(queue, *range(500))
    dues = sorted(entry[0] - clock.now_s for entry in queue._waiting)
    assert 0.050 <= dues[0] < 0.052
    assert 0.068 < dues[-1] <= 0.070


def test_loss_drops_and_reordering_overtakes(queue, clock):
    set_rules(queue, {1: LinkRule(loss=0.25)})
    feed(queue, *range(1000))
    queue.release(clock.now_s)
    decisions = [one[1] for one in queue.socket.verdicts]
    assert 180 < decisions.count(nfnetlink.DROP) < 320
    set_rules(queue, {1: LinkRule(delay_ms=50, reorder=0.25)})
    feed(queue, *range(1000))
    assert 180 < sum(entry[0] == clock.now_s for entry in queue._waiting) < 320


def test_copies_go_to_ourselves_with_their_own_delay(queue, clock, monkeypatch):
    raw = Kernel()
    monkeypatch.setattr(nfqueue.socket, "socket", lambda *_: raw)
    set_rules(queue, {1: LinkRule(duplicate=1.0, delay_ms=5)})
    feed(queue, 7, payload=ip_packet(17, bytes(8) + b"hi"))
    queue.release(clock.now_s)
    assert raw.verdicts == []
    queue.release(clock.now_s + 0.005)
    assert queue.socket.verdicts == [(7, 1, b"")]
    ((address, copy),) = raw.verdicts
    assert address == ("10.0.0.2", 0)
    assert copy == packet.with_checksum(ip_packet(17, bytes(8) + b"hi"))


def test_a_damaged_packet_replaces_the_good_one(queue, clock):
    original = ip_packet(17, bytes(8) + b"hello")
    set_rules(queue, {1: LinkRule(corrupt=1.0)})
    feed(queue, 7, payload=original)
    queue.release(clock.now_s)
    ((packet_id, decision, damaged),) = queue.socket.verdicts
    assert (packet_id, decision) == (7, nfnetlink.ACCEPT)
    assert damaged[: len(original)] != original
    assert damaged[:20] == original[:20]


def test_many_verdicts_go_in_few_calls(queue, clock):
    calls = []
    set_rules(queue, {1: LinkRule(delay_ms=1)})
    feed(queue, *range(500))
    keep, queue.socket.send = queue.socket.send, lambda data: (calls.append(len(data)), keep(data))
    queue.release(clock.now_s + 1)
    assert len(queue.socket.verdicts) == 500
    assert calls == [200 * 32, 200 * 32, 100 * 32]


def test_closing_lets_everything_go(queue, clock):
    set_rules(queue, {1: LinkRule(delay_ms=60_000)})
    feed(queue, 1, 2)
    queue.close()
    assert [one[0] for one in queue.socket.verdicts] == [1, 2]


def test_refusals_name_the_remedy():
    assert "CAP_NET_ADMIN" in nfqueue._error_message(1, 1)
    assert "splitbrain doctor --heal" in nfqueue._error_message(1, 16)


def test_fragments_and_other_protocols_keep_their_checksums():
    for other in (
        ip_packet(1, bytes(8)),
        ip_packet(17, bytes(8), fragment=0x2000),
        ip_packet(17, bytes(7)),
        b"",
    ):
        assert packet.with_checksum(other) == other


def test_ports_are_found_behind_extension_headers_and_only_in_first_fragments():
    def ipv6(protocol, rest):
        return struct.pack(">IHBB32x", 6 << 28, len(rest), protocol, 64) + rest

    ports = struct.pack(">HH4x", 7, 9)
    assert packet.parse(ipv6(0, bytes([17]) + bytes(7) + ports)).ports == (7, 9)
    assert packet.parse(ipv6(44, struct.pack(">BxH4x", 17, 1) + ports)).ports == (7, 9)
    assert packet.parse(ipv6(44, struct.pack(">BxH4x", 17, 8) + ports)).ports == ()
    assert packet.parse(ip_packet(17, ports, fragment=5)).ports == ()
    assert packet.parse(ipv6(0, bytes([58]) + bytes(7) + bytes([143, 0, 0, 0]))).is_link_control
    assert not packet.parse(ipv6(58, bytes([128, 0, 0, 0]))).is_link_control


def test_only_the_hits_on_packets_of_the_system_are_counted(queue):
    queue.set_rules({1: {0: LinkRule(loss=1e-12, reset=1.0), 2888: LinkRule(loss=1.0)}})
    for ports in ((2888, 40_000), (40_000, 2888), (40_000, 3888), (4, 2888)):
        feed(queue, 1, payload=datagram(*ports))
    assert queue.counts == {(1, 2888, ""): 2, (1, 2888, "loss"): 2, (1, 0, ""): 1}


def ipv4_fragments(port, number):
    """Return the three fragments of a datagram."""
    parts = (struct.pack(">HH4x", 1, port), bytes(8), bytes(3))
    return [
        ip_packet(17, part, fragment=offset | (0x2000 if offset < 2 else 0), number=number)
        for offset, part in enumerate(parts)
    ]


def ipv6_fragments(port, number):
    parts = (struct.pack(">HH4x", 1, port), bytes(8), bytes(3))
    return [
        struct.pack(">IHBB32xBxHI", 6 << 28, 8 + len(part), 44, 64, 17, 8 * offset | (offset < 2), number)
        + part
        for offset, part in enumerate(parts)
    ]


def decisions(queue):
    return {packet_id: decision for packet_id, decision, _ in queue.socket.verdicts}


@pytest.mark.parametrize("fragments_of", [ipv4_fragments, ipv6_fragments])
@pytest.mark.parametrize("order", [(0, 1, 2), (2, 1, 0), (1, 0, 2)])
def test_a_fault_of_a_port_hits_all_fragments_of_its_datagrams_and_no_others(
    queue, clock, fragments_of, order
):
    queue.set_rules({1: {9001: LinkRule(blocked=True)}})
    clock.now_s += 1
    for position in order:
        feed(queue, 10 + position, payload=fragments_of(9001, 1)[position])
        feed(queue, 20 + position, payload=fragments_of(9002, 2)[position])
    queue.release(clock.now_s)
    assert decisions(queue) == {10: 0, 11: 0, 12: 0, 20: 1, 21: 1, 22: 1}


def test_the_fragments_of_a_datagram_are_lost_and_delayed_together(queue, clock):
    set_rules(queue, {1: LinkRule(loss=0.5, jitter_ms=100)})
    for number in range(50):
        for position, fragment in enumerate(ipv4_fragments(9001, number)):
            feed(queue, 3 * number + position, payload=fragment)
    queue.release(clock.now_s + 1)
    fates = [(packet_id // 3, decision) for packet_id, decision, _ in queue.socket.verdicts]
    assert fates[0::3] == fates[1::3] == fates[2::3]
    assert {decision for _, decision in fates} == {nfnetlink.ACCEPT, nfnetlink.DROP}


def test_a_fragment_does_not_wait_for_those_that_came_before_the_fault(queue, clock):
    queue.set_rules({1: {9001: LinkRule(blocked=True)}})
    feed(queue, 1, payload=ipv4_fragments(9002, 1)[2])
    queue.release(clock.now_s)
    assert decisions(queue) == {1: nfnetlink.ACCEPT}


def test_an_incomplete_datagram_is_held_for_a_limited_time_or_until_the_heal(queue, clock):
    queue.set_rules({1: {9001: LinkRule(blocked=True)}})
    feed(queue, 1, payload=ipv4_fragments(9001, 1)[0])
    clock.now_s += fragments.HOLD_S_MAX
    feed(queue, 2, payload=ipv4_fragments(9002, 2)[0])
    queue.release(clock.now_s)
    assert decisions(queue) == {1: nfnetlink.DROP}
    queue.set_rules({})
    assert decisions(queue) == {1: nfnetlink.DROP, 2: nfnetlink.ACCEPT}
