"""Finds the processes that the injection of a user's fault has started, even after their parents have exited.

An *injection* is one call of the adapter's method that starts a fault. Suppose that it starts `ssh n1 block-traffic` in
the background. The undo must come after that command, so the harness has to know whether it is still running.

All of the adapter's methods run in one child of the harness, the *clients' process*. During an injection, it puts a
*mark* into its environment variable `VARIABLE`, and each process that it starts inherits that. For the fault `cut` on
n1, in a run whose keys have the prefix `p_`, the mark is "p_cut@n1".

A process may lose or hide its environment. It then counts if it is in the Unix session that the clients' process leads:

    a process's variable        in the clients' session  was it started by that injection?
    "p_cut@n1"                  either                   yes
    "p_cut@n2", or "-"          either                   no
    missing, empty or hidden    yes                      yes, as far as we can tell; this happens under `sudo`
    missing, empty or hidden    no                       no

This can be wrong: a process that another method starts during the injection gets the mark too. So the harness only
waits for these processes, and never kills them. Without `/proc`, no process is found.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

#: It is set, to "", before the clients' process starts. Adding a variable later could move the whole environment in
#: memory while another thread reads it; changing a value does not.
VARIABLE = "SPLITBRAIN_INJECTIONS"
NO_MARK = "-"  # its value between injections


def mark_of(prefix: str, fault: str, node: str) -> str:
    return f"{prefix}{fault}@{node}"


@contextlib.contextmanager
def marking(mark: str) -> Iterator[None]:
    """Mark the processes that start during the block. Only one thread may use this."""
    os.environ[VARIABLE] = f"{os.environ.get(VARIABLE, '')} {mark}"
    try:
        yield
    finally:
        # Other injections may have begun or ended in the meantime, so the old value cannot be restored.
        remaining = [other for other in os.environ[VARIABLE].split() if other != mark]
        os.environ[VARIABLE] = " ".join(remaining) or NO_MARK


class Injection(NamedTuple):
    """One injection of a fault on a node.

    Attributes:
        mark: the result of `mark_of`.
        session: the ID of the clients' process, which is also that of its session.
        earlier: the processes that matched before the injection. Neither they nor their direct children count.
    """

    mark: str
    session: int
    earlier: Sequence[int] = ()

    def processes(self) -> dict[int, str]:
        """Return the name of each live process of the injection, by its ID.

        The result is shown to the user. So it has names, such as "ssh", and no command lines, which may hold secrets.
        """
        found = {}
        for directory in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError, ValueError):  # it has exited
                # The file has "PID (NAME) STATE PARENT GROUP SESSION ...", and a name may contain any character.
                stat = (directory / "stat").read_text(errors="replace")
                pid_and_name, _, fields = stat.rpartition(")")
                name = pid_and_name.partition("(")[2]
                state, parent, _group, session, *_ = fields.split()
                pid = int(directory.name)

                if state in "ZX":  # a zombie, or dead
                    continue
                if pid == self.session:  # the clients' process itself
                    continue
                if pid in self.earlier or int(parent) in self.earlier:
                    continue

                marks = _marks_of(directory)
                if marks:
                    is_of_injection = self.mark in marks
                else:
                    is_of_injection = int(session) == self.session
                if is_of_injection:
                    found[pid] = name
        return found


def _marks_of(process: Path) -> list[str]:
    """Return the marks in the environment of a process, given its folder in `/proc`.

    There are none if the environment cannot be read, or lacks the variable. The variable may also be empty, if the
    process was given a copy of the environment from before the first injection.
    """
    with contextlib.suppress(OSError):
        for entry in (process / "environ").read_text(errors="replace").split("\0"):
            if entry.startswith(f"{VARIABLE}="):
                return entry.partition("=")[2].split()
    return []
