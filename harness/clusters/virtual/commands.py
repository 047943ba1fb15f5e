"""Runs a command of `Node.run` as a second traced program, with the node's files, clock and network interface."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

from splitbrain.harness.clusters.real.commands import read_output
from splitbrain.harness.clusters.virtual.host import Host
from splitbrain.harness.clusters.virtual.streams import HostProcess
from splitbrain.harness.systems.node_commands import OUTPUT_BYTES_MAX, CommandResult

POLL_S = 0.01


async def run_beside(
    node: Host, guest: Host, process: subprocess.Popen[bytes], errors: Path
) -> CommandResult:
    """Wait for the program that `guest` has started with pipes, and whose standard error goes to this file."""
    reading = asyncio.ensure_future(read_output(HostProcess(guest, process, OUTPUT_BYTES_MAX).stdout))
    try:
        while not reading.done():
            # Neither tracer sees what the other's program writes to a Unix socket or a pipe.
            node.wake(0)
            guest.wake(0)
            await asyncio.wait([reading], timeout=POLL_S)
    finally:
        reading.cancel()
        guest.kill()
    node.wake(0)
    with errors.open("rb") as file:
        return CommandResult.of(guest.exit_code or 0, reading.result(), file.read(OUTPUT_BYTES_MAX + 1))
