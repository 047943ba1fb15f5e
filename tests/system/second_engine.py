"""A Docker engine that shares only its socket with us, as one in a virtual machine or in a CI service does."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import docker
from splitbrain.nemesis.linux import tree
from tests.support.engine_certificates import write_certificates

TIMEOUT_S = 120
#: Its TLS port is on the loopback interface of its own network.
TLS_ADDRESS = "tcp://127.0.0.1:2376"
_START = f"""
mount -t tmpfs tmpfs /run; mkdir /run/engine; mount --no-canonicalize --bind . /run/engine; cd /run/engine
for folder in /tmp /var/tmp /etc/docker; do [ ! -d $folder ] || mount -t tmpfs tmpfs $folder; done
ip link set lo up; mount --make-rshared /; unset TMPDIR DOCKER_HOST
dockerd --data-root $PWD/data -H unix://$PWD/docker.sock -H {TLS_ADDRESS} \\
  --tlsverify --tlscacert ca.pem --tlscert cert.pem --tlskey key.pem &
trap 'kill $!; wait' TERM; wait
"""
_OWN_MACHINE = ("--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")


class SecondEngine(contextlib.ExitStack):
    """Give `address` as DOCKER_HOST. `in_its_network` is the prefix for a command that uses `TLS_ADDRESS`."""

    def start(self):
        self.folder = Path(tempfile.mkdtemp(prefix="engine-"))
        self.callback(shutil.rmtree, self.folder)
        write_certificates(self.folder)
        self.address, log = f"unix://{self.folder}/docker.sock", self.folder / "log"
        own_clock = ["--time", "--monotonic=86400"] if Path("/proc/self/ns/time").exists() else []
        with log.open("wb") as output:
            argv = ["setpriv", "--pdeathsig=KILL", "unshare", *_OWN_MACHINE, *own_clock, "sh", "-ec", _START]
            self._process = subprocess.Popen(argv, cwd=self.folder, stdout=output, stderr=output)
        self.callback(self._stop)
        self.in_its_network = [shutil.which("nsenter"), f"--net=/proc/{self._process.pid}/ns/net"]
        deadline = time.monotonic() + TIMEOUT_S
        while "API listen on /run" not in log.read_text():
            assert self._process.poll() is None, log.read_text()
            assert time.monotonic() < deadline, log.read_text()
            time.sleep(0.1)
        self.client = self.enter_context(
            contextlib.closing(docker.DockerClient(self.address, timeout=TIMEOUT_S))
        )

    def _stop(self):
        for shell in tree.members(self._process.pid)[1:2]:
            os.kill(shell, signal.SIGTERM)
        try:
            self._process.wait(TIMEOUT_S)
        finally:
            self._process.kill()

    def resources(self):
        """Return the names of all containers, volumes and networks that a new engine lacks."""
        client = self.client
        networks = client.networks.list(filters={"type": "custom"})
        return [one.name for one in (*client.containers.list(all=True), *client.volumes.list(), *networks)]
