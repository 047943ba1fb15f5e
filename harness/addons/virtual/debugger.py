"""Attaches gdb to the processes of a host (a simulated machine) at the end of a run.

In a terminal, the user gets an interactive session. Otherwise gdb writes stack traces and a core file. A thread is
*held* if the nemesis has suspended it just before a system call, in order to inject a fault there.
"""

from __future__ import annotations

import contextlib
import resource
import subprocess
import sys
from pathlib import Path

from splitbrain.harness.addons.virtual.host import Host
from splitbrain.harness.definition.config.credentials.masking import mask

TIMEOUT_S, PROCESSES_MAX, FRAMES_MAX, CORE_BYTES_MAX = 300, 32, 64, 4 << 30


def has_terminal() -> bool:
    """Return whether a user can work with gdb."""
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout))


def debug(host: Host, folder: Path, *, has_secrets: bool) -> list[str]:
    """Debug a host, which can never run again; write any files into `folder`, and return messages for the user."""
    if not host.is_running:
        return [f"{host.name} was not running at that time; give an earlier one"]
    held = host.held_stacks()
    # The most interesting process comes first: one with a held thread, or else the largest.
    processes = sorted(
        host.detach(), key=lambda pid: (_thread_ids(pid).isdisjoint(held), -_resident_pages(pid))
    )
    summary = [f"thread {tid} is held before {text}" for tid, text in held.items()]
    if has_terminal() and processes:
        other_pids = ", ".join(map(str, processes[1:]))
        others = f"other processes, for `attach`: {other_pids}" if other_pids else ""
        sys.stdout.write("".join(f"{line}\n" for line in (*summary, others) if line))
        sys.stdout.flush()
        subprocess.run(_gdb_command(processes[0]), check=False)  # noqa: S603 - fixed words
        return []
    stacks, core = folder / f"{host.name}.stacks", folder / f"{host.name}.core"
    arguments_setting = f"set print frame-arguments {'none' if has_secrets else 'scalars'}"
    traces = (
        f"process {_name_of(pid)}\n{_run_gdb(pid, arguments_setting, f'thread apply all backtrace {FRAMES_MAX}')}"
        for pid in processes[:PROCESSES_MAX]
    )
    stacks.write_text(mask("\n".join((*summary, *traces))), encoding="utf-8")
    messages = [f"the stack traces of {host.name} are in {stacks}"]
    if has_secrets:
        return [*messages, "no core file was written, because it could hold secrets"]
    for pid in processes[:1]:  # only the most interesting process, if there is any
        output = _run_gdb(pid, f"generate-core-file {core.name}", directory=folder)
        if "Saved corefile" in output and core.stat().st_size < CORE_BYTES_MAX:
            messages.append(f"the core file of {_name_of(pid)} is {core}")
        else:
            core.unlink(missing_ok=True)
            messages.append(
                f"no core file of up to {CORE_BYTES_MAX >> 30} GiB could be written: {output.strip()[-200:]}"
            )
    return messages


def _gdb_command(pid: int) -> list[str]:
    """Return the command line that attaches gdb to a process, with the process's own root and no symbol downloads."""
    settings = ("set debuginfod enabled off", f"set sysroot /proc/{pid}/root")
    return ["gdb", "-q", *(f"-iex={setting}" for setting in settings), f"/proc/{pid}/exe", f"-p={pid}"]


def _run_gdb(pid: int, *commands: str, directory: Path | None = None) -> str:
    """Run gdb commands on a process without a terminal, and return the output."""
    try:
        return subprocess.run(  # noqa: S603 - fixed words
            [*_gdb_command(pid), "-nx", "-batch", *(f"-ex={command}" for command in commands)],
            cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            errors="replace", timeout=TIMEOUT_S, check=False, preexec_fn=_limit_file_size,
        ).stdout  # fmt: skip
    except subprocess.TimeoutExpired:
        return f"gdb did not finish within {TIMEOUT_S} s"


def _limit_file_size() -> None:
    with contextlib.suppress(ValueError):  # the limit is lower already
        resource.setrlimit(resource.RLIMIT_FSIZE, (CORE_BYTES_MAX, CORE_BYTES_MAX))


def _thread_ids(pid: int) -> set[int]:
    """Return the IDs of a process's threads, as they are numbered in the host's PID namespace."""
    lines = (
        file.read_text(errors="replace").partition("NSpid:")[2]
        for file in Path(f"/proc/{pid}/task").glob("*/status")
    )
    return {int(line.partition("\n")[0].split()[-1]) for line in lines}


def _resident_pages(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1])


def _name_of(pid: int) -> str:
    return Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()
