"""Starts, signals and inspects a node's process inside its Docker container.

The container keeps running when the node is killed: killing a process takes microseconds, while stopping a container
takes a second and destroys its network namespace with all the rules of network faults.

The container's command is therefore not the node, but a small shell script, the *keeper* (`_KEEPER_SCRIPT`):

    Docker's init -> keeper -> node

The keeper starts the node, records its exit code, and waits until the harness asks for the next start. The harness and
the keeper communicate through files in the directory `CONTROL`:

    keeper   the keeper's process ID in the container
    pid      the node's process ID in the container
    exit     the node's exit code, once it has exited
    start    a named pipe; writing a line to it makes the keeper start the node
    options  arguments to append to the node's command line at its next start

Most functions here have two paths. If the harness is root on the machine that runs the containers
(`RunContainers.has_direct_access`), it sends signals and opens files itself, through /proc. Otherwise it runs a shell
command in the container with `docker exec`, which is slower.
"""

from __future__ import annotations

import os
import shlex
import signal
import time
from collections.abc import Callable, Sequence
from pathlib import Path, PurePosixPath

from splitbrain.harness.clusters.docker.run_containers import RunContainers
from splitbrain.harness.clusters.real.host.process import describe_shell_exit
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux import launcher, tree

# Directories in the container.
DATA = Path("/data")  # the node's data
CONTROL = PurePosixPath("/run/splitbrain-control")  # the keeper's files
SHIM_FILES = PurePosixPath("/run/splitbrain")  # the files that control clock and disk faults

WAIT_S = 10.0  # the time limit for a node to exit or to start
POLL_S = 0.002

# `keeper_command` fills in the two placeholders. The first line matters only with a user's image: there `CONTROL` is a
# volume, which is not writable until the "helper", a sidecar container, has given it to the node's user (`user_image`).
# The exit code is written by a shell builtin, because until then `send` would signal any child of the keeper.
_KEEPER_SCRIPT = f"""
until [ -w {CONTROL} ]; do {{tool_prefix}}sleep 0.05; done  # a new volume belongs to root, until the helper has started
cd {CONTROL} && {{tool_prefix}}rm -f start exit && {{tool_prefix}}mkfifo start || exit 1
echo $$ >keeper
{{initial_wait}}
while :; do
  "$@" $({{tool_prefix}}cat options 2>/dev/null) &
  echo $! >pid.new; {{tool_prefix}}mv pid.new pid
  wait $!; echo $? >exit
  read -r _ <start
done
"""


def keeper_command(argv: Sequence[str], *, waits: bool = False, has_launcher: bool = False) -> list[str]:
    """Return the command line of a node's container: the keeper, with the node's command line as its arguments.

    Args:
        argv: the node's command line.
        waits: do not start the node with the container, but only when `start` is called.
        has_launcher: use the shell and utilities of the launcher (`nemesis.linux.launcher`), a self-contained set of
            programs that is copied into a user's image, since that image may have no shell.
    """
    shell = launcher.tool("sh") if has_launcher else ["sh"]
    # With a program's name appended, the prefix is the command line of the launcher's copy of that program.
    tool_prefix = " ".join(launcher.tool("")) if has_launcher else ""
    script = _KEEPER_SCRIPT.format(initial_wait="read -r _ <start" if waits else "", tool_prefix=tool_prefix)
    return [*shell, "-c", script, "node", *argv]  # "node" becomes the script's $0


def begin_kill(containers: RunContainers, node: str) -> list[int]:
    """Send SIGKILL to the node; return the descendants of its process, whose end the keeper does not see.

    With direct access these are process IDs of this machine, and otherwise of the container.
    """
    if not containers.has_direct_access:
        script = f"{tree.SHELL}; pid=$(cat {CONTROL}/pid); signal STOP $pid; tree $pid; signal KILL $pid"
        return [int(word) for word in containers.run(node, script).split() if word.isdigit()][1:]
    descendants = []
    for keeper_pid in _children(containers.pid(node)):
        for pid in _children(keeper_pid):
            tree.send(pid, signal.SIGSTOP)  # so that the list is complete
            descendants += tree.members(pid)[1:]
            tree.send(pid, signal.SIGKILL)
    return descendants


def finish_kill(containers: RunContainers, node: str, descendants: Sequence[int]) -> None:
    """After `begin_kill`, wait until the node's process and its descendants are gone. Docker's init reaps those."""

    def has_ended() -> bool:
        if exit_status(containers, node) is not None:
            return True
        # The first signal is lost if it was sent just before the keeper started the node.
        send(containers, node, signal.SIGKILL)
        return False

    def are_descendants_gone() -> bool:
        if not descendants or not containers.is_running(node):
            return True
        if containers.has_direct_access:
            return not any(map(tree.exists, descendants))
        pids = " ".join(map(str, descendants))
        return not containers.run(node, f"for pid in {pids}; do [ ! -e /proc/$pid ] || echo $pid; done")

    _wait_until(has_ended, f"{node} did not end")
    _wait_until(are_descendants_gone, f"a process of {node} did not end")


def kill_orphans(containers: RunContainers, node: str) -> None:
    """Kill what a node that exited by itself has left behind: all in the session of Docker's init, but the keeper."""
    orphans = "$(in_session 1 | grep -vx $keeper)"
    script = f"keeper=$(cat {CONTROL}/keeper) && kill_orphans {orphans}"
    containers.run(node, f"{tree.SHELL}; {tree.ORPHANS_SHELL}; {script}")


def send(containers: RunContainers, node: str, number: signal.Signals) -> None:
    """Send a signal to the node's process and all its descendants."""
    if containers.has_direct_access:
        for keeper_pid in _children(containers.pid(node)):  # `pid` is that of Docker's init
            for pid in _children(keeper_pid):
                tree.send(pid, number)
    else:
        # `tree.SHELL` defines the shell function `signal`, which does the same as `tree.send`.
        containers.run(node, f"{tree.SHELL}; signal {number.name} $(cat {CONTROL}/pid)")


def stat(containers: RunContainers, node: str) -> str:
    """Return the node's `/proc/PID/stat`; "" if the process is gone."""
    if not containers.has_direct_access:
        return containers.run(node, f"cat /proc/$(cat {CONTROL}/pid)/stat 2>/dev/null || true")
    for keeper_pid in _children(containers.pid(node)):
        for pid in _children(keeper_pid):
            try:
                return Path(f"/proc/{pid}/stat").read_text(encoding="ascii")
            except OSError:
                return ""
    return ""


def exit_status(containers: RunContainers, node: str) -> str | None:
    """Return how the node exited, such as "exit code 1" or "signal SIGKILL"; None while it runs."""
    if not containers.is_running(node):
        return f"its container, {containers.how_it_ended(node)}"
    if containers.has_direct_access:
        try:
            code = (_control_directory(containers, node) / "exit").read_text(encoding="ascii").strip()
        except FileNotFoundError:
            return None
    else:
        code = containers.run(node, f"cat {CONTROL}/exit 2>/dev/null || true")
    return describe_shell_exit(int(code)) if code else None


def add_options(containers: RunContainers, node: str, options: Sequence[str]) -> None:
    """Append these arguments to the node's command line, from its next start on."""
    containers.run(node, f"echo {shlex.join(options)} >{CONTROL}/options")


def start(containers: RunContainers, node: str) -> None:
    """Start a node that has exited, or that waits for its first start."""
    if not containers.has_direct_access:
        script = f"cd {CONTROL}; until [ -p start ]; do sleep 0.01; done; rm -f exit; echo >start"
        containers.run(node, f"timeout {WAIT_S:g} sh -c {shlex.quote(script)}")
        return
    control = _control_directory(containers, node)
    (control / "exit").unlink(missing_ok=True)
    _wait_until(lambda: _try_to_request_start(control / "start"), f"{node} did not start")


def _try_to_request_start(pipe: Path) -> bool:
    """Write a line to the keeper's pipe; return False if the keeper is not reading it yet."""
    try:
        descriptor = os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
    except OSError:  # the keeper has not opened the pipe yet
        return False
    with os.fdopen(descriptor, "wb") as file:
        file.write(b"\n")
    return True


def _control_directory(containers: RunContainers, node: str) -> Path:
    """Return the path at which this machine sees the container's `CONTROL`."""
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
