"""Controls a node's process inside its container, where a shell script (the *keeper*) restarts it on request.

The container outlives the process: killing a process takes microseconds, while stopping a container takes a second and
destroys its network namespace with all rules.

The keeper is the node's parent, so it gets the exit code. It never restarts the node by itself. It writes the exit code
without starting a process, because signals go to any child of the keeper until that code is written.

If we are root and the containers' processes are visible here, signals and files are accessed directly; otherwise
through `docker exec`. The keeper's files are in `CONTROL`:

    pid      the node's process ID in the container
    exit     its exit code, once it has exited
    start    a named pipe; a line on it starts the node
    options  arguments to append to the node's command line at its next start
"""

from __future__ import annotations

import os
import shlex
import signal
import time
from collections.abc import Callable, Sequence
from pathlib import Path, PurePosixPath

from splitbrain.harness.clusters.docker.run_containers import RunContainers
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux import launcher, tree

DATA = Path("/data")
CONTROL = PurePosixPath("/run/splitbrain-control")
SHIM_FILES = PurePosixPath("/run/splitbrain")
WAIT_S = 10.0
POLL_S = 0.002

_KEEPER = f"""
until [ -w {CONTROL} ]; do {{tools}}sleep 0.05; done  # a new volume belongs to root, until the helper has started
cd {CONTROL} && {{tools}}rm -f start exit && {{tools}}mkfifo start || exit 1
{{first}}
while :; do
  "$@" $({{tools}}cat options 2>/dev/null) &
  echo $! >pid.new; {{tools}}mv pid.new pid
  wait $!; echo $? >exit
  read -r _ <start
done
"""


def keeper(argv: Sequence[str], *, waits: bool = False, has_launcher: bool = False) -> list[str]:
    """Return the command line of a node's container; with `waits`, the node's first start also needs `start`.

    With `has_launcher`, the script uses the launcher's shell and tools, since the image may have none.
    """
    shell, tools = (launcher.tool("sh"), " ".join(launcher.tool(""))) if has_launcher else (["sh"], "")
    return [
        *shell,
        "-c",
        _KEEPER.format(first="read -r _ <start" if waits else "", tools=tools),
        "node",
        *argv,
    ]


def kill(containers: RunContainers, node: str) -> None:
    """Send SIGKILL to the node, and wait for its exit."""
    send(containers, node, signal.SIGKILL)

    def has_ended() -> bool:
        if ended(containers, node) is not None:
            return True
        send(
            containers, node, signal.SIGKILL
        )  # the first signal may have come just before the keeper started it
        return False

    _wait_until(has_ended, f"{node} did not end")


def send(containers: RunContainers, node: str, number: signal.Signals) -> None:
    if containers.is_here:
        for keeper_pid in _children(containers.pid(node)):
            for pid in _children(keeper_pid):
                tree.send(pid, number)
    else:
        containers.run(node, f"{tree.SHELL}; signal {int(number)} $(cat {CONTROL}/pid)")


def stat(containers: RunContainers, node: str) -> str:
    """Return the node's `/proc/PID/stat`; "" if the process is gone."""
    if not containers.is_here:
        return containers.run(node, f"cat /proc/$(cat {CONTROL}/pid)/stat 2>/dev/null || true")
    for keeper_pid in _children(containers.pid(node)):
        for pid in _children(keeper_pid):
            try:
                return Path(f"/proc/{pid}/stat").read_text(encoding="ascii")
            except OSError:
                return ""
    return ""


def ended(containers: RunContainers, node: str) -> str | None:
    """Describe how the node exited; None while it runs."""
    if not containers.is_running(node):
        return f"its container, {containers.how_it_ended(node)}"
    if containers.is_here:
        try:
            code = (_control(containers, node) / "exit").read_text(encoding="ascii").strip()
        except FileNotFoundError:
            return None
    else:
        code = containers.run(node, f"cat {CONTROL}/exit 2>/dev/null || true")
    if not code:
        return None
    number = int(code) - 128
    return f"signal {signal.Signals(number).name}" if 0 < number < signal.NSIG else f"exit code {code}"


def add_options(containers: RunContainers, node: str, options: Sequence[str]) -> None:
    """Append these arguments to the node's command line, from its next start on."""
    containers.run(node, f"echo {shlex.join(options)} >{CONTROL}/options")


def start(containers: RunContainers, node: str) -> None:
    """Start a node that has exited, or that waits for its first start."""
    if not containers.is_here:
        script = f"cd {CONTROL}; until [ -p start ]; do sleep 0.01; done; rm -f exit; echo >start"
        containers.run(node, f"timeout {WAIT_S:g} sh -c {shlex.quote(script)}")
        return
    control = _control(containers, node)
    (control / "exit").unlink(missing_ok=True)
    _wait_until(lambda: _try_to_signal_start(control / "start"), f"{node} did not start")


def _try_to_signal_start(pipe: Path) -> bool:
    """Write a line to the keeper's pipe; return False if the keeper is not reading it yet."""
    try:
        descriptor = os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
    except OSError:  # the script is not listening yet
        return False
    with os.fdopen(descriptor, "wb") as file:
        file.write(b"\n")
    return True


def _control(containers: RunContainers, node: str) -> Path:
    return Path(f"/proc/{containers.pid(node)}/root{CONTROL}")


def _children(pid: int) -> list[int]:
    try:
        return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text("ascii").split()]
    except OSError:
        return []


def _wait_until(condition: Callable[[], bool], error: str) -> None:
    deadline = time.monotonic() + WAIT_S
    while not condition():
        if time.monotonic() > deadline:
            raise SetupError(error)
        time.sleep(POLL_S)
