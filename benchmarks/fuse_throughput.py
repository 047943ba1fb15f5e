"""How many writes a second does etcd make on a FUSE disk, compared with the real one?

    python benchmarks/fuse_throughput.py [--seconds 5] [--rounds 2]

The two disks take turns, each time under a new cluster of three nodes. `wrk` makes the load, since the harness's own
clients would be the bottleneck. It needs Debian's etcd-server and wrk, and the extra `fuse`.
"""

from __future__ import annotations

import argparse
import asyncio
import re
import statistics
import subprocess
import tempfile
from pathlib import Path

from splitbrain.harness import clusters, config, plan, systems

CONNECTIONS = (1, 32)
PUT = """wrk.method = "POST"\nwrk.body = '{"key": "a2V5", "value": "dmFsdWU="}'\n"""


def measure(backend: str, seconds: int, folder: Path) -> dict[int, float]:
    """Return the writes a second for each number of connections. Without faults, `auto` is the real disk."""
    settings = {"system": "etcd", "cluster": "local", "nodes": 3, "faults": [], "disk_backend": backend}
    drawn = plan.draw(config.load(None, settings), 1)
    clusters.check(drawn)
    cluster = clusters.make_cluster(drawn, systems.by_name("etcd"), folder)
    (folder / "put.lua").write_text(PUT)

    async def main() -> dict[int, float]:
        await cluster.open()
        url = f"http://{cluster.machines.addresses()[await cluster.leader()]}:2379/v3/kv/put"
        rates = {}
        for count in CONNECTIONS:
            wrk = ["wrk", "-t1", f"-c{count}", f"-d{seconds}s", "-s", str(folder / "put.lua"), url]
            output = await asyncio.to_thread(
                subprocess.check_output, cluster.machines.client_command(wrk), text=True
            )
            assert "Non-2xx" not in output, output
            rates[count] = float(re.search(r"Requests/sec: +(\S+)", output)[1])
        return rates

    return cluster.run(main)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=2)
    args = parser.parse_args()
    rates = {"auto": [], "fuse": []}
    for backend in [*rates] * args.rounds:
        with tempfile.TemporaryDirectory() as folder:
            rates[backend].append(measure(backend, args.seconds, Path(folder)))
    print("| connections | real disk | FUSE disk | share |\n|---|---|---|---|")
    for count in CONNECTIONS:
        real, fuse = (statistics.mean(one[count] for one in rates[backend]) for backend in rates)
        print(f"| {count} | {real:,.0f} | {fuse:,.0f} | {fuse / real:.0%} |")


if __name__ == "__main__":
    main()
