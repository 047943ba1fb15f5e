"""Start the program of a node that is named by a string, as a command line would start it.

    "package.module:main"     import the module and call the function, as a console script does
    "package.module"          python -m package.module
    "folder/script.py"        python folder/script.py

Such a string is called a spec. The program runs in a thread that is the main thread of its simulated process, so it may
block, and run event loops of its own.
"""

from __future__ import annotations

import asyncio
import importlib.util
import inspect
import pkgutil
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.addons.asyncio.sim.process import threads
from splitbrain.harness.addons.asyncio.sim.process.subprocesses import Command
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.failures import Crashed


def check_spec(node: str, spec: str) -> None:
    """Raise `ConfigError` unless the string can name a program."""
    module, colon, function = spec.partition(":")
    if colon:
        is_valid = bool(module and function)
    elif spec.endswith(".py"):
        is_valid = Path(spec).is_file()
    else:
        package = spec.partition(".")[0]
        is_valid = package in sys.modules or (
            package.isidentifier() and bool(importlib.util.find_spec(package))
        )
    if not is_valid:
        raise ConfigError(
            f"the program of node {node!r} is {spec!r}; give MODULE:FUNCTION, or a MODULE or FILE.py that exists"
        )


async def run_program(world: World, spec: str, args: Sequence[str]) -> None:
    """Run the program that `spec` names in a new main thread of the current process, and wait for it to end.

    If its function returns an awaitable, that is awaited here. The program's exception is raised here.
    """
    loop, process = asyncio.get_running_loop(), world.current()
    ended = loop.create_future()  # of the pair (result, exception)

    def main() -> None:
        cpython.register_main_thread()
        try:
            result = _start(world, spec, args)
            if not inspect.isawaitable(result):
                threads.join_others(process)  # as Python waits for non-daemon threads before it exits
        except (Crashed, threads.Ended):  # the simulator has ended the process, and unwinds this thread
            raise
        except BaseException as error:  # noqa: BLE001 - raised again below, in the program's task
            loop.call_soon_threadsafe(ended.set_result, (None, error))
        else:
            loop.call_soon_threadsafe(ended.set_result, (result, None))

    world.threads.start_now(main)
    result, error = await ended
    if isinstance(error, KeyboardInterrupt):  # it is the program's, and must not interrupt the simulator
        raise SystemExit(130) from error  # the exit code after SIGINT
    if error is not None:
        raise error
    if inspect.isawaitable(result):
        await result


def _start(world: World, spec: str, args: Sequence[str]) -> Any:
    """Call the function, or run the module or script, and return its result."""
    if ":" in spec:
        world.prepare_process()  # repeats the import-time statements that depend on the process
        return pkgutil.resolve_name(spec)()
    command = Command([sys.executable, *([spec] if spec.endswith(".py") else ["-m", spec]), *args])
    environment = world.current().environment
    assert environment is not None, "a scenario isolates its processes"
    environment.start_command(command.argv)
    world.prepare_process()
    return command.run()
