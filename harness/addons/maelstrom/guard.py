"""A watchdog shell that kills the nodes if the harness itself is killed.

The shell reads from a pipe which process groups have started and ended. When the pipe closes, it kills the rest.
"""

from __future__ import annotations

import contextlib
import subprocess

# Each input line is "+ GROUP" or "- GROUP". The variable `left` lists the groups that are still running.
_SCRIPT = """
left=
while read -r what group; do
  if [ "$what" = + ]; then left="$left $group "; else left=$(printf %s "$left" | sed "s/ $group //"); fi
done
for group in $left; do kill -9 "-$group" 2>/dev/null; done
"""
EXIT_TIMEOUT_S = 5.0


class Guard:
    """The handle of the watchdog, which starts on first use. Without `/bin/sh`, its methods do nothing."""

    def __init__(self) -> None:
        self._shell: subprocess.Popen[bytes] | None = None

    def add(self, group: int) -> None:
        """Register a process group that has started."""
        if self._shell is None:
            with contextlib.suppress(OSError):
                self._shell = subprocess.Popen(  # noqa: S603 - our own command line
                    ["/bin/sh", "-c", _SCRIPT], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL, start_new_session=True, bufsize=0,
                )  # fmt: skip
        self._send("+", group)

    def remove(self, group: int) -> None:
        """Unregister a process group that has ended."""
        self._send("-", group)

    def _send(self, sign: str, group: int) -> None:
        if self._shell is not None and self._shell.stdin is not None:
            with contextlib.suppress(OSError):
                self._shell.stdin.write(f"{sign} {group}\n".encode())

    def close(self) -> None:
        """End the watchdog. Idempotent."""
        shell, self._shell = self._shell, None
        if shell is not None:
            with contextlib.suppress(OSError, subprocess.TimeoutExpired):
                shell.communicate(timeout=EXIT_TIMEOUT_S)
