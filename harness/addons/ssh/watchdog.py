"""The watchdog of a host: a shell that cleans up there, however this process ends.

It reads *heartbeats* from the ssh connection, and echoes each. When the connection closes, or is silent for
`SILENCE_S`, it kills the node, removes the network rules, and deletes the run's directory.

So a lost connection kills a correct node, and the run must not hold that against the system. An echo proves that the
watchdog was still waiting after its heartbeat was sent:

    4.00 s   a heartbeat is echoed    whatever was observed before 4.00 s is the system's own doing
    4.10 s   the connection breaks    the watchdog kills the node
    4.25 s   a heartbeat fails        the host is *lost* since 4.00 s, for the rest of the run
"""

from __future__ import annotations

import contextlib
import threading
import time
from pathlib import PurePosixPath

from splitbrain.harness.addons.ssh.connections import Pool
from splitbrain.harness.clusters.real.machines import LostHost
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux import chains, tc, tree

SILENCE_S = 30.0
BEAT_S = 0.25

# The watchdog's script does this:
#   1. It creates the run's directory, and prints "ready".
#   2. It echoes heartbeats (the Python program) until the connection closes or stays silent.
#   3. It kills the node's parent, whose ID is in the file `keeper`, with all its descendants.
#   4. It finds the node's network device, and removes the network faults from it.
#   5. It kills every other process whose command line names the directory, and deletes the directory. It repeats that
#      until the directory is gone, at most 100 times. The line `A || ! B || kill` skips a process that is this shell
#      (A), skips one that does not name the directory (! B), and kills any other.
#   6. It prints "gone".
_SCRIPT = """
umask 022
dir={directory}
mkdir $dir || exit 1
echo ready
python3 -Sc 'import os, select
while select.select([0], [], [], {silence_s:g})[0] and (beats := os.read(0, 4096)): os.write(1, beats)'
{tree}; {orphans}
kill_orphans $(cat $dir/keeper 2>/dev/null)
device=$(PATH=$PATH:/sbin:/usr/sbin ip -o addr show to {address} 2>/dev/null | awk '{{print $2; exit}}' | cut -d @ -f 1)
{sudo} sh -s $device <<'HEAL' >/dev/null 2>&1
PATH=$PATH:/usr/sbin:/sbin
{heal}
HEAL
# A node that is being started just now has no `keeper` yet, and would make its directory again.
for i in $(seq 100); do
  for process in /proc/[0-9]*; do
    [ $process = /proc/$$ ] || ! grep -qsa $dir $process/cmdline || kill -9 ${{process#/proc/}} 2>/dev/null
  done
  rm -rf $dir 2>/dev/null; [ -e $dir ] || break; sleep 0.05
done
echo gone
"""


class Watchdog:
    """Our end of a host's watchdog. Creating it starts the watchdog and the heartbeats. The methods block.

    Attributes:
        loss: None until the host is lost; then a description, and the time of the last echoed heartbeat.
    """

    def __init__(self, pool: Pool, node: str, directory: PurePosixPath, address: str, sudo: str) -> None:
        self.loss: LostHost | None = None
        self._pool, self._node, self._directory = pool, node, directory
        self._is_released = threading.Event()
        self._beat_lock = threading.Lock()  # one heartbeat at a time, so that an echo is that of the last one
        self._contact_ns = time.monotonic_ns()  # when the last heartbeat that was echoed had been sent
        # The commands that remove the network faults. The watchdog passes them the network device as $1.
        heal = tc.heal_script("$1") + chains.heal_script()
        script = _SCRIPT.format(
            directory=directory,
            address=address,  # the node's IP address, by which the script finds the network device
            sudo=sudo,
            heal=heal,
            tree=tree.SHELL,  # defines the shell function `signal`, which signals a process and its descendants
            orphans=tree.ORPHANS_SHELL,
            silence_s=SILENCE_S,
        )
        self._channel = pool.open_channel(node, script)  # `pool` has the ssh connection of each node
        self._channel.settimeout(SILENCE_S)
        if self._receive() != b"ready\n":
            pool.require_connection(node)  # raises a better error if the connection is the cause
            raise SetupError(f"cluster 'ssh': {pool.hosts[node].shown}: {directory} cannot be made there")
        threading.Thread(target=self._send_heartbeats, daemon=True).start()

    def _send_heartbeats(self) -> None:
        while self.loss is None and not self._is_released.wait(BEAT_S):
            self.beat()

    def beat(self) -> None:
        """Send a heartbeat, and wait for its echo. Without one, set `loss`."""
        with self._beat_lock:
            if self.loss is not None or self._is_released.is_set():
                return
            sent_ns = time.monotonic_ns()
            with contextlib.suppress(OSError, EOFError):  # then no echo comes
                self._channel.sendall(b"\n")
            if self._receive() == b"\n":
                self._contact_ns = sent_ns
            elif not self._is_released.is_set():  # or else we have closed the connection ourselves
                self._give_up()

    def _receive(self) -> bytes:
        """Return what the watchdog prints next; nothing if the connection has ended, or stays silent."""
        try:
            output: bytes = self._channel.recv(100)
        except (OSError, EOFError):
            return b""
        return output

    def _give_up(self) -> None:
        self.loss = LostHost(self._pool.describe_loss(self._node), self._contact_ns)
        self._pool.give_up(self._node)

    def release(self) -> None:
        """Stop the heartbeats. From now on, the end of the connection is no loss."""
        self._is_released.set()

    def clean_up(self) -> None:
        """Make the watchdog clean up, and wait for that. A lost host does so by itself."""
        self.beat()  # shows that the watchdog has not acted before now
        with self._beat_lock:
            self.release()
        if self.loss is not None:
            return
        with contextlib.closing(self._channel):
            with contextlib.suppress(OSError, EOFError):  # then no confirmation comes
                self._channel.shutdown_write()  # the watchdog sees its input end, and cleans up
            if b"gone" not in self._receive():
                self._pool.require_connection(self._node)
                host = self._pool.hosts[self._node].shown
                raise SetupError(f"cluster 'ssh': {self._directory} on {host} may not be removed yet")
