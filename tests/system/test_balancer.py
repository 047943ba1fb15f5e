"""The load balancer as a process of this machine."""

import socket
import time

import pytest

from splitbrain.harness.clusters.real.host import balancer
from splitbrain.harness.definition.drivers.raft.service import RaftService
from splitbrain.harness.errors import SetupError

pytestmark = pytest.mark.system


def test_it_runs_where_few_files_may_be_open(tmp_path):
    """Podman and older systems allow 1024, with which it ended at once, and no request was answered."""
    try:
        balancer.require()
    except SetupError as error:
        pytest.skip(str(error))
    port = balancer.free_port()
    few = ["prlimit", "--nofile=1024:1024", "--"]
    log = tmp_path / "log"
    process = balancer.spawn(few, RaftService(), {"n1": "127.0.0.1"}, f"127.0.0.1:{port}", tmp_path, log)
    try:
        until_s = time.monotonic() + 30
        answer = b""
        while process.poll() is None and not answer and time.monotonic() < until_s:
            try:
                with socket.create_connection(("127.0.0.1", port), 1) as client:
                    client.sendall(b"GET / HTTP/1.0\r\n\r\n")
                    answer = client.recv(100)
            except OSError:
                time.sleep(0.05)
    finally:
        process.kill()
        process.wait(10)
    assert answer.startswith(b"HTTP/1"), log.read_text()
