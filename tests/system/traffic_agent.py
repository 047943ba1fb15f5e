"""A sender and a listener that run inside a node, and know nothing of splitbrain. Each line of JSON is a command."""

import contextlib
import json
import socket
import struct
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

PORT, VRRP, ETHERTYPE = 9000, 112, 0x88B5
SO_RCVBUFFORCE = 33
heard, streams, sent = [], {}, {}


def in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def collect(listener):
    with contextlib.suppress(PermissionError):
        listener.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 8 << 20)
    while True:
        _, _, message = listener.recv(1 << 16).partition(b"<<<<")
        text, _, padding = message.partition(b">>>>")
        with contextlib.suppress(ValueError):  # it was damaged
            tag, kind, number, sent_s = json.loads(text)
            if not padding.strip(b"."):
                heard.append((tag, kind, number, time.monotonic() - sent_s))


def greet(server):
    while True:
        with contextlib.suppress(OSError), server.accept()[0] as connection:
            connection.sendall(b"!")


def shell(script):
    return subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False).stdout


def listen(groups):
    """Listen on all addresses, and in these multicast groups, each on its device."""
    ipv4, ipv6 = socket.socket(type=socket.SOCK_DGRAM), socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
    ipv6.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
    for listener in (ipv4, ipv6):
        listener.bind(("", PORT))
        in_background(collect, listener)
    for group, device in groups:
        index = struct.pack("i", socket.if_nametoindex(device))
        if ":" in group:
            ipv6.setsockopt(
                socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP, socket.inet_pton(socket.AF_INET6, group) + index
            )
        else:
            ipv4.setsockopt(
                socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(group) + bytes(4) + index
            )
    in_background(collect, socket.socket(socket.AF_INET, socket.SOCK_RAW, VRRP))
    in_background(greet, socket.create_server(("", PORT), family=socket.AF_INET6, dualstack_ipv6=True))


def open_sender(protocol, host, device, source="0.0.0.0"):
    index = socket.if_nametoindex(device)
    if protocol == "ethernet":
        return socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM), (device, ETHERTYPE, 0, 0, b"\xff" * 6)
    if ":" in host:
        sender = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, index)
        return sender, (host, PORT, 0, index)
    if protocol == "vrrp":
        sender = socket.socket(socket.AF_INET, socket.SOCK_RAW, VRRP)
    else:
        sender = socket.socket(type=socket.SOCK_DGRAM)
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, struct.pack("8xi", index))
    sender.bind((source, 0))
    return sender, (host, PORT)


def send(tag, targets, count, is_burst=False, size=600):
    """Send `count` messages of each kind. A target is a protocol, an address, a device, and maybe a source.

    In a burst, all delays count from the first message.
    """
    first_s = time.monotonic()
    senders = {kind: open_sender(*target) for kind, target in targets.items()}
    for number in range(count):
        for kind, (sender, address) in senders.items():
            message = json.dumps([tag, kind, number, first_s if is_burst else time.monotonic()])
            sender.sendto(f"<<<<{message}>>>>".encode().ljust(size, b"."), address)
        time.sleep(0.002)
    for sender, _ in senders.values():
        sender.close()


def stream(tag, host, per_ms, port=PORT, size=100):
    """Send datagrams in the background, until `stop`."""

    def send_all():
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            while tag in streams:
                for _ in range(per_ms):
                    message = json.dumps([tag, "stream", sent[tag], time.monotonic()])
                    sender.sendto(f"<<<<{message}>>>>".encode().ljust(size, b"."), (host, port))
                    sent[tag] += 1
                time.sleep(0.001)

    sent[tag], streams[tag] = 0, threading.Thread(target=send_all, daemon=True)
    streams[tag].start()


def stop(tag):
    """End a stream, and return how many datagrams it has sent."""
    streams.pop(tag).join()
    return sent[tag]


def count_of(tag):
    return len(messages(tag))


def connect(targets, timeout_s):
    """Return the kinds of traffic over which a TCP connection works."""

    def works(kind):
        _, host, device = targets[kind]
        scoped = f"{host}%{device}" if host.startswith("fe80") else host
        with contextlib.suppress(OSError), socket.create_connection((scoped, PORT), timeout_s) as connection:
            return connection.recv(1) == b"!"
        return False

    with ThreadPoolExecutor(len(targets)) as threads:
        return [kind for kind, result in zip(targets, threads.map(works, targets), strict=True) if result]


def messages(tag):
    return [message[1:] for message in heard if message[0] == tag]


if __name__ == "__main__":
    for line in filter(str.strip, sys.stdin):
        name, *arguments = json.loads(line)
        try:
            print(json.dumps({"ok": globals()[name](*arguments)}), flush=True)
        except OSError as error:
            print(json.dumps({"error": repr(error)}), flush=True)
