"""Runs the local process that performs an adapter's `Node.run`, such as nsenter or `docker exec`."""

from __future__ import annotations

import asyncio
import signal
import subprocess
from collections.abc import Mapping, Sequence

from splitbrain._open_files import limit_restorer
from splitbrain.harness.definition.drivers.node_commands import OUTPUT_BYTES_MAX, CommandResult
from splitbrain.nemesis.linux import children, tree


async def run_process(argv: Sequence[str], environment: Mapping[str, str] | None = None) -> CommandResult:
    """Run a process to its end. It is killed with its children if it writes too much, or the caller is cancelled."""
    process = await children.start(
        *argv,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=environment,
        preexec_fn=limit_restorer(),
    )

    def kill() -> None:
        if process.returncode is None:
            tree.send(process.pid, signal.SIGKILL)

    async def read(stream: asyncio.StreamReader | None) -> bytes:
        assert stream is not None, "a pipe was requested"
        data = await read_output(stream)
        while await stream.read(OUTPUT_BYTES_MAX):  # anything further is over the limit; discard it
            kill()
        return data

    try:
        output, errors = await asyncio.gather(read(process.stdout), read(process.stderr))
        return CommandResult.of(await process.wait(), output, errors)
    finally:
        kill()
        await children.finish(process)


async def read_output(stream: asyncio.StreamReader) -> bytes:
    """Read to the end, but at most `OUTPUT_BYTES_MAX` + 1 bytes; the extra byte shows that the limit was exceeded."""
    try:
        return await stream.readexactly(OUTPUT_BYTES_MAX + 1)
    except asyncio.IncompleteReadError as end:
        return end.partial
