"""Do snapshots and backups of a large state disturb the Raft store?

    python benchmarks/raft_snapshots.py [--keys 1000000] [--snapshots 10]

Three servers with default settings are filled with keys of 100-byte values. Then 16 clients write, first during a
backup, and then until each server has taken that many snapshots. Meanwhile a fourth server joins, catches up by a
snapshot, and becomes a voter.

Memory is the resident size. "At rest" is measured after the writes and the last snapshot have ended, and "peak" is the
kernel's high-water mark since the start of the process.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import re
import time
from pathlib import Path

from raft_cluster import Cluster, HttpClient, free_ports, running

VALUE = "v" * 100
KEYS_PER_TXN = 2_000
CLIENTS = 16
SECONDS_MAX = 900


async def call(cluster: Cluster, name: str, method: str, path: str, body: object = None) -> tuple[int, dict]:
    client = await HttpClient.connect(cluster.ports[name])
    status, text = await client.call(method, path, b"" if body is None else json.dumps(body).encode())
    client.transport.close()
    return status, json.loads(text)


def snapshot_count(cluster: Cluster, name: str) -> int:
    return Path(cluster.directory, f"{name}.log").read_text().count('"event":"snapshot"')


def memory_mib(cluster: Cluster, name: str, field: str) -> int:
    status = Path(f"/proc/{cluster.processes[name].pid}/status").read_text()
    return int(re.search(rf"{field}:\s*(\d+)", status)[1]) // 1024


async def write_steadily(port: int, first_key: int, keys: int, waits_s: list[float]) -> None:
    client, body = await HttpClient.connect(port), json.dumps(VALUE).encode()
    key = first_key
    while True:
        began = time.monotonic()
        status, text = await client.call("PUT", f"/v1/keys/key{key % keys:08}", body)
        waits_s.append(time.monotonic() - began)
        assert status == 200, (status, text)
        key += 7_919


async def add_voter(cluster: Cluster, leader: str) -> float:
    """Return how long the new server takes to become a voter."""
    peers, clients = free_ports(2)
    cluster.ports["n4"] = clients
    cluster.members += [f"--member=n4={peers},{clients}", "--join"]
    cluster.start("n4")
    began = time.monotonic()
    await call(cluster, leader, "POST", "/members", {"add": "n4", "address": f"{peers},{clients}"})
    while "n4" not in (await call(cluster, leader, "GET", "/status"))[1]["config"]["voters"]:
        await call(cluster, leader, "POST", "/members", {"promote": "n4"})
        await asyncio.sleep(0.2)
    return time.monotonic() - began


async def back_up(cluster: Cluster, leader: str, keys: int) -> None:
    term = (await call(cluster, leader, "GET", "/status"))[1]["term"]
    waits_s: list[float] = []
    file, began = Path(cluster.directory, "backup"), time.monotonic()
    async with asyncio.TaskGroup() as group:
        port = cluster.ports[leader]
        writers = [
            group.create_task(write_steadily(port, number, keys, waits_s)) for number in range(CLIENTS)
        ]
        await asyncio.to_thread(cluster.command, "backup", f"--to={file}")
        for writer in writers:
            writer.cancel()
    elections = (await call(cluster, leader, "GET", "/status"))[1]["term"] - term
    size = (await asyncio.to_thread(file.stat)).st_size
    print(f"a backup of {size >> 20} MiB took {time.monotonic() - began:.1f} s")
    print(f"{elections} elections; slowest of {len(waits_s)} writes {max(waits_s):.3f} s")


async def measure(cluster: Cluster, keys: int, snapshots: int) -> None:
    for first in range(0, keys, KEYS_PER_TXN):
        ops = [["w", f"key{number:08}", VALUE] for number in range(first, first + KEYS_PER_TXN)]
        while (await call(cluster, await cluster.leader(), "POST", "/v1/txn", {"ops": ops}))[0] != 200:
            pass
    leader = await cluster.leader()
    first_term = (await call(cluster, leader, "GET", "/status"))[1]["term"]
    await back_up(cluster, leader, keys)
    goals = {name: snapshot_count(cluster, name) + snapshots for name in cluster.names}
    waits_s: list[float] = []
    began = time.monotonic()
    async with asyncio.timeout(SECONDS_MAX), asyncio.TaskGroup() as group:
        port = cluster.ports[leader]
        writers = [
            group.create_task(write_steadily(port, number, keys, waits_s)) for number in range(CLIENTS)
        ]
        while snapshot_count(cluster, leader) < goals[leader] - snapshots + 2:  # noqa: ASYNC110 - a file is polled
            await asyncio.sleep(0.5)
        joining = group.create_task(add_voter(cluster, leader))
        while not joining.done() or any(snapshot_count(cluster, name) < goals[name] for name in goals):  # noqa: ASYNC110
            await asyncio.sleep(0.5)
        for writer in writers:
            writer.cancel()
    rate = len(waits_s) / (time.monotonic() - began)
    await asyncio.sleep(5)
    elections = (await call(cluster, leader, "GET", "/status"))[1]["term"] - first_term
    waits_s.sort()
    print(f"{keys} keys, {snapshot_count(cluster, leader)} snapshots of the leader, {rate:.0f} writes/s")
    print(
        f"{elections} elections; slowest write {waits_s[-1]:.3f} s, median {waits_s[len(waits_s) // 2]:.3f} s"
    )
    print(f"the new member was a voter after {joining.result():.1f} s")
    for name in cluster.processes:
        rest, peak = memory_mib(cluster, name, "VmRSS"), memory_mib(cluster, name, "VmHWM")
        print(f"{name}: {rest} MiB at rest, peak {peak} MiB ({peak / rest:.2f} times)")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--snapshots", type=int, default=10)
    args = parser.parse_args()
    with running("--log-format=json") as cluster:
        asyncio.run(measure(cluster, args.keys, args.snapshots))


if __name__ == "__main__":
    main()
