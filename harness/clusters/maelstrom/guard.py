"""A shell beside this process that kills the nodes should we be killed ourselves.

It reads which process groups begin and end, and kills those that are left when the pipe closes.
"""

from __future__ import annotations

import contextlib
import subprocess

_SCRIPT = """
left=
while read -r what group; do
  if [ "$what" = + ]; then left="$left $group "; else left=$(printf %s "$left" | sed "s/ $group //"); fi
done
for group in $left; do kill -9 "-$group" 2>/dev/null; done
"""
END_S = 5.0


class Guard:
    """See the module; without a shell there is none."""

    def __init__(self) -> None:
        self._shell: subprocess.Popen[bytes] | None = None

    def add(self, group: int) -> None:
        """It runs from now on."""
        if self._shell is None:
            with contextlib.suppress(OSError):
                self._shell = subprocess.Popen(  # noqa: S603 - our own command line
                    ["/bin/sh", "-c", _SCRIPT], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL, start_new_session=True, bufsize=0,
                )  # fmt: skip
        self._tell("+", group)

    def remove(self, group: int) -> None:
        """It is gone."""
        self._tell("-", group)

    def _tell(self, what: str, group: int) -> None:
        if self._shell is not None and self._shell.stdin is not None:
            with contextlib.suppress(OSError):
                self._shell.stdin.write(f"{what} {group}\n".encode())

    def close(self) -> None:
        """Let the shell end; twice does nothing."""
        shell, self._shell = self._shell, None
        if shell is not None:
            with contextlib.suppress(OSError, subprocess.TimeoutExpired):
                shell.communicate(timeout=END_S)
