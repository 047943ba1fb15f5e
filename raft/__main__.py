r"""`python -m splitbrain.raft`: one server of a cluster.

python -m splitbrain.raft --name n1 --data-dir data/n1 \
        --member n1=127.0.0.1:7001,127.0.0.1:8001 \
        --member n2=127.0.0.1:7002,127.0.0.1:8002 \
        --member n3=127.0.0.1:7003,127.0.0.1:8003

With `found`, `backup` or `restore` as its first word, it is an operator's command (`raft.commands`).
SIGTERM transfers leadership and stops the server; SIGHUP reloads the certificates.
"""

from __future__ import annotations

import asyncio
import gc
import importlib
import os
import signal
import sys

from splitbrain.raft import logs, memory, open_files
from splitbrain.raft.disk import DirectoryInUse
from splitbrain.raft.http1 import CONNECTIONS_MAX
from splitbrain.raft.server import Broken, Server
from splitbrain.raft.settings import Settings, SettingsError, load
from splitbrain.raft.wal import CorruptLog


def main(argv: list[str] | None = None) -> int:
    """Run a server until SIGTERM or SIGINT. Return 0, 254 for invalid settings, or 255 after a fatal error."""
    if sys.platform in ("win32",):  # noqa: FURB171 - with `==`, type checkers skip the rest
        return _report_exit(254, SettingsError("the server needs Linux or macOS; on Windows use WSL"))
    words = sys.argv[1:] if argv is None else argv
    if words and not words[0].startswith("-"):
        return _run_command(words[0], words[1:])
    try:
        settings = load(words)
    except SettingsError as error:
        return _report_exit(254, error)
    # The disk thread needs the GIL to report a finished sync, and must not wait Python's default of 5 ms for it.
    sys.setswitchinterval(0.000_5)
    memory.tune_allocator()
    gc.freeze()  # imported objects live forever, so the collector can skip them
    gc.set_threshold(50_000)  # handling a request creates no reference cycles
    logs.set_up(settings.name, settings.log_format, settings.log_level)
    try:
        with asyncio.Runner(loop_factory=loop_factory()) as runner:
            runner.run(_serve(settings))
    except SettingsError as error:
        return _report_exit(254, error)
    except (Broken, CorruptLog, DirectoryInUse, OSError) as error:
        return _report_exit(255, error)
    return _report_exit(0)


def _run_command(command: str, words: list[str]) -> int:
    from splitbrain.raft import commands  # noqa: PLC0415 - a server starts faster without it

    if command not in commands.COMMANDS:
        known = ", ".join(commands.COMMANDS)
        return _report_exit(
            254, SettingsError(f"{command!r} is no command; give {known}, or a server's flags")
        )
    logs.set_up(command, "text", "warning")
    try:
        sys.stdout.write(f"{commands.run(command, words)}\n")
    except SettingsError as error:
        return _report_exit(254, error)
    except commands.CommandFailed as error:
        return _report_exit(255, error)
    except KeyboardInterrupt:
        return _report_exit(255, commands.CommandFailed(f"`{command}` was interrupted; repeat it"))
    return 0


def _report_exit(code: int, error: Exception | None = None) -> int:
    """Print the error and return the exit code, even if stderr cannot be written, as on a full disk."""
    try:
        sys.stderr.write(f"raft: {error}\n" if error else "")
        sys.stderr.flush()
    except OSError:  # flushing the buffer would fail again at exit, and change the exit code
        os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    return code


async def _serve(settings: Settings) -> None:
    server = Server(
        memory.with_quota_for_this_process(settings),
        connections_max=open_files.for_connections(CONNECTIONS_MAX),
    )
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, server.stop)
    loop.add_signal_handler(signal.SIGHUP, server.reload)
    await server.run()


def loop_factory() -> type[asyncio.AbstractEventLoop] | None:
    """Return uvloop's faster event loop class if it is installed, else None."""
    try:
        loop_class: type[asyncio.AbstractEventLoop] = importlib.import_module("uvloop").Loop
    except ImportError:
        return None
    return loop_class


if __name__ == "__main__":
    sys.exit(main())
