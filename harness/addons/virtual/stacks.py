"""Summarizes where the threads of nodes are, for a cluster that does not recover."""

from __future__ import annotations

import contextlib
import re
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.addons.virtual.host import Host
from splitbrain.nemesis.node_exits import describe_stack

STACKS_SHOWN = 4
#: The functions in which a thread waits for work, and how deep below the top of a stack they may be.
_WAITS_FOR_WORK = re.compile(
    r"_*(libc_)?(p?poll|p?select|epoll_p?wait|accept4?|recv(from|msg)?|sig(timed)?wait|pthread_cond_\w+wait)"
    r"|runtime\.(epollwait|netpoll|futexsleep|usleep)(\.abi0)?"
)
IDLE_DEPTH = 3


def describe_threads(hosts: Iterable[Host], folder: Path) -> list[str]:
    """Write all stacks to a file for each host, and return lines on a few that are not idle. Pools come last."""
    groups: list[tuple[int, str, tuple[str, ...]]] = []
    for host in hosts:
        stacks = Counter(filter(None, host.stacks()))
        groups += [(count, host.name, frames) for frames, count in stacks.items() if not _is_idle(frames)]
        text = "\n".join(
            "\n  in ".join((counted(count, "thread"), *frames)) for frames, count in stacks.items()
        )
        with contextlib.suppress(OSError):  # a full disk must not cost the verdict
            (folder / f"{host.name}.stacks").write_text(f"{text}\n", encoding="utf-8")
    groups.sort(key=lambda group: group[0])
    lines = [
        f"{counted(count, 'thread')} of {node} {describe_stack(frames)}"
        for count, node, frames in groups[:STACKS_SHOWN]
    ]
    return [*lines, "all stacks are in nodes/*.stacks"] if lines else []


def _is_idle(frames: tuple[str, ...]) -> bool:
    """A thread that waits for a lock, or for a condition without a timeout, may be in a deadlock.

    >>> _is_idle(("__poll", "main")), _is_idle(("(libc.so.6)", "pthread_mutex_lock", "save"))
    (True, False)
    """
    return any(map(_WAITS_FOR_WORK.fullmatch, frames[:IDLE_DEPTH]))
