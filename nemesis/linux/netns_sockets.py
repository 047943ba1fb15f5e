"""Creates sockets in another network namespace, for a process that stays outside it.

A socket belongs permanently to the namespace in which it was created. So a helper process inside creates it and passes
the descriptor out (SCM_RIGHTS). Each request byte yields one unconnected TCP socket, and the helper exits when its
parent closes the channel. Only the standard library is imported, so the helper starts in a few dozen milliseconds.
"""

from __future__ import annotations

import contextlib
import socket
import subprocess
import sys
from collections.abc import Callable, Sequence

REQUEST_BYTE = b"s"


class SocketFactory:
    """A source of sockets in the namespace that `command` enters."""

    def __init__(self, command: Callable[[Sequence[str]], Sequence[str]]) -> None:
        self._channel, helper_end = socket.socketpair()
        with helper_end:
            argv = command([sys.executable, "-m", "splitbrain.nemesis.linux.netns_sockets"])
            self._helper = subprocess.Popen(argv, stdin=helper_end.fileno(), start_new_session=True)  # noqa: S603 - nsenter, by Netns
        self._channel.settimeout(30)

    def socket(self) -> socket.socket:
        """Return an unconnected, blocking TCP socket of that namespace."""
        self._channel.sendall(REQUEST_BYTE)
        _, descriptors, _, _ = socket.recv_fds(self._channel, len(REQUEST_BYTE), 1)
        if not descriptors:
            raise ConnectionError("the helper that makes sockets in the clients' namespace has ended")
        return socket.socket(fileno=descriptors[0])

    def close(self) -> None:
        """End the helper. The sockets that it created stay usable."""
        self._channel.close()
        self._helper.wait()


def serve() -> None:
    """Run the helper, whose standard input is one end of a socket pair."""
    # The connection may be reset if the parent is killed.
    with socket.socket(fileno=0) as channel, contextlib.suppress(ConnectionError):
        while channel.recv(len(REQUEST_BYTE)):
            with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as new_socket:
                socket.send_fds(channel, [REQUEST_BYTE], [new_socket.fileno()])


if __name__ == "__main__":
    serve()
