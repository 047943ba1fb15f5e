"""A partition cuts every path between two containers: two networks, IPv6, broadcasts and a published port."""

import asyncio
import json
import secrets

import pytest

import splitbrain
from splitbrain.harness import clusters
from splitbrain.harness.addons.compose import isolation
from splitbrain.harness.clusters.docker import images
from splitbrain.harness.definition.drivers import by_name
from splitbrain.nemesis.target import HEALTHY, LinkRule, Ruleset

pytestmark = [pytest.mark.system, pytest.mark.timeout(300)]

RECEIVER = """
import socket
listener = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
listener.bind(("::", 9000))
print("ready")
while True:
    print(listener.recv(999).decode())
"""
SENDER = """
import contextlib, json, socket, sys
for path, address in json.loads(sys.argv[2]).items():
    family, kind, _, _, target = socket.getaddrinfo(*address, type=socket.SOCK_DGRAM)[0]
    with socket.socket(family, kind) as sender, contextlib.suppress(OSError):
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        sender.sendto(f"{sys.argv[1]}:{path}".encode(), target)
"""


def paths_to(container):
    container.reload()
    settings = container.attrs["NetworkSettings"]
    paths = {"broadcast": ("255.255.255.255", 9000)}
    for name, network in settings["Networks"].items():
        paths |= {
            f"{name}-4": (network["IPAddress"], 9000),
            f"{name}-6": (network["GlobalIPv6Address"], 9000),
        }
        paths["published"] = (network["Gateway"], settings["Ports"]["9000/udp"][0]["HostPort"])
    return paths | {"multicast": ("ff02::1%eth0", 9000)}


def test_no_packet_passes_a_partition(engine, tmp_path, monkeypatch):
    monkeypatch.setattr(
        isolation, "_detach", lambda _own: None
    )  # it publishes its ports, as running containers do
    prefix = f"fd5b:{secrets.token_hex(2)}"
    networks = {
        name: {"enable_ipv6": True, "ipam": {"config": [{"subnet": f"{prefix}:{number}::/64"}]}}
        for number, name in enumerate(("front", "back"), 1)
    }
    service = {
        "image": images.node_image(),
        "command": ["python3", "-c", RECEIVER],
        "networks": [*networks],
        "ports": ["9000/udp"],
    }
    file = tmp_path / "compose.yaml"
    file.write_text(
        json.dumps({"version": "2.4", "networks": networks, "services": {"a": service, "b": service}})
    )
    config = clusters.with_nodes(splitbrain.Config(cluster="compose", compose_file=str(file), faults=()))
    cluster = clusters.make_cluster(splitbrain.draw_plan(config, 1), by_name("raft"), tmp_path)
    (tmp_path / "nodes").mkdir()

    def send(phase, source, target):
        containers = cluster.machines._deployed_nodes._containers
        paths = paths_to(containers[target])
        assert containers[source].exec_run(["python3", "-c", SENDER, phase, json.dumps(paths)]) == (0, b"")
        return {f"{phase}:{path}" for path in paths}

    def received(node):
        return set(cluster.machines.log_file(node).read_text().split())

    def all_arrive(phase, source, target):
        for _ in range(50):
            if not (missing := send(phase, source, target) - received(target)):
                return
        pytest.fail(f"{missing} did not arrive")

    async def main():
        await cluster.machines.open(cluster.supervisor.launch)
        await asyncio.to_thread(all_arrive, "before", "a", "b")
        await cluster.set_network(Ruleset({("a", "b"): LinkRule(blocked=True)}))
        cut = send("cut", "a", "b")
        assert len(cut) == 7
        assert (await cluster.probe_link("a", "b")).answered == 0
        for step in (cluster.pause, cluster.kill, cluster.start):  # they may swap their addresses
            for node in ("b", "a"):
                await step(node)
        await asyncio.to_thread(all_arrive, "reverse", "b", "a")
        cut |= send("restarted", "a", "b")
        await cluster.set_network(HEALTHY)
        await asyncio.to_thread(all_arrive, "healed", "a", "b")
        assert cut & received("b") == set()
        await cluster.close()

    cluster.run(main)
