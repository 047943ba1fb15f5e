"""Runs a command on the hosts of a virtual cluster, or on the real kernel in a network namespace of its own."""

import asyncio
import subprocess
import sys

from msgspec.structs import replace

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.raft.service import RaftService
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.nemesis.linux.programs import Order

#: Brings up the loopback interface, and executes its arguments with the default action of every signal.
WITH_LOOPBACK = """
import fcntl, os, signal, socket, struct, sys
fcntl.ioctl(socket.socket(), 0x8914, struct.pack("16sH22x", b"lo", 1))
for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
    signal.signal(number, signal.SIG_DFL)
os.execvp(sys.argv[1], sys.argv[1:])
"""


def run_on_hosts(tracer, directory, commands, *, seed=1, limit_s=200, on_open=None, on_site=None, **fields):
    """Run one command on each node until all have ended; return the machines, whose logs hold the output."""
    from splitbrain.harness.addons.virtual.machines import VirtualMachines  # noqa: PLC0415 - only on Linux

    (directory / "nodes").mkdir(parents=True)
    plan = draw(Config(cluster="virtual", nodes=len(commands), faults=(), time_limit_s=1), seed)
    by_node, service = dict(zip(plan.nodes, commands, strict=True)), RaftService()
    service.argv = lambda _python, node, *_, **__: list(map(str, by_node[node]))
    machines = VirtualMachines(replace(plan, **fields), service, directory, tracer)
    machines.site_listener = machines._on_site = on_site  # there is no supervisor to record incarnations
    return _run_to_end(machines, limit_s, on_open)


def output_in_image(tracer, directory, archive, command):
    """Run a command in /data of a container, as the image's user."""
    from splitbrain.harness.addons.virtual import blueprints, container_machines  # noqa: PLC0415 - only on Linux

    (directory / "nodes").mkdir(parents=True)
    plan = draw(Config(cluster="virtual", nodes=1, faults=(), time_limit_s=1), 1)
    service = RaftService()
    service.argv, service.user = lambda *_, **__: [Order("/data", [command]).encode()], ""
    blueprint = blueprints.of_image(Config(image=str(archive)), service)
    machines = container_machines.ImageMachines(plan, service, directory, tracer, blueprint)
    return _run_to_end(machines, 200, None).log_file("n1").read_text(errors="replace")


def _run_to_end(machines, limit_s, on_open):
    async def main():
        await machines.open(machines.start)
        if on_open is not None:
            on_open(machines)
        for _ in range(limit_s):
            if all(machines.hosts[node].exit_code is not None for node in machines.nodes):
                break
            await asyncio.sleep(1)

    try:
        sim_loop.run(main(), machines.loop)
    finally:
        machines.remove()
    return machines


def output_as_node(tracer, directory, command, **options):
    return run_on_hosts(tracer, directory, [command], **options).log_file("n1").read_text(errors="replace")


def native_output(directory, command, timeout_s=300):
    directory.mkdir(parents=True)
    isolated = [
        "unshare",
        "--map-root-user",
        "--net",
        sys.executable,
        "-ISc",
        WITH_LOOPBACK,
        *map(str, command),
    ]
    return subprocess.run(
        isolated, cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        text=True, errors="replace", timeout=timeout_s, check=False,
    ).stdout  # fmt: skip
