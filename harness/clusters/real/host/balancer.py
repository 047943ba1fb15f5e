"""The load balancer of `--via lb`: HAProxy, which sends every request to the node that claims to lead.

It polls each node's `leader_path`, where only the leader responds with 200. Its configuration keeps the outcomes of
operations truthful:

    1. It never repeats a request (`retries 0`): only the client knows what is safe to repeat.
    2. Without a leader, it responds with 503 before it has forwarded anything. The body is the one with which the
       system itself rejects a request (`Service.refusal`), so clients know that the operation did not happen.
    3. When a leader steps down or falls silent, its connections are cut, so requests in flight become indeterminate.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from splitbrain.harness.definition.config import availability
from splitbrain.harness.definition.drivers.base import Service
from splitbrain.harness.errors import SetupError

PORT = 8000
CHECK_MS = 100
VERSION_MIN = (2, 2)  # for `http-error` and this form of `http-check expect`

_CONFIG = """\
global
    log stdout format iso local0 notice
    maxconn 4096
    no strict-limits
defaults
    mode http
    log global
    retries 0
    timeout connect 200ms
    timeout client 30s
    timeout server 30s
    timeout check {check_ms}ms
frontend clients
    bind {bind}
    default_backend leader
{resolvers}backend leader
    option httpchk GET {path}
    http-check expect status 200
    http-error status 503 content-type application/json string '{refusal}'
    default-server inter {check_ms}ms fall 1 rise 1 on-marked-down shutdown-sessions{by_name}
"""
_RESOLVERS = """\
resolvers here
    parse-resolv-conf
    hold valid 1s
"""


def config(
    service: Service, addresses: Mapping[str, str], bind: str = f":{PORT}", *, by_name: bool = False
) -> str:
    """Return HAProxy's configuration. With `by_name`, the addresses are host names, resolved again every second."""
    head = _CONFIG.format(
        bind=bind,
        path=service.leader_path,
        refusal=service.refusal.decode(),
        check_ms=CHECK_MS,
        resolvers=_RESOLVERS if by_name else "",
        by_name=" resolvers here init-addr last,libc,none" if by_name else "",
    )
    servers = [
        f"    server {node} {address}:{service.client_port} check\n" for node, address in addresses.items()
    ]
    return head + "".join(servers)


def require() -> str:
    """Return the path of HAProxy on this machine, or raise `SetupError` if it is missing or too old."""
    program = shutil.which("haproxy", path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin")
    if program is None:
        raise SetupError(f"the load balancer needs haproxy here; {availability.install_advice('haproxy')}")
    output = subprocess.run([program, "-v"], capture_output=True, text=True, check=False, timeout=30).stdout  # noqa: S603
    version = re.search(r"version (\d+)\.(\d+)", output)
    if version is not None and (int(version[1]), int(version[2])) < VERSION_MIN:
        raise SetupError(
            f"the load balancer needs haproxy {VERSION_MIN[0]}.{VERSION_MIN[1]} or newer, and {program} is "
            f"{version[1]}.{version[2]}; install a newer one, or use --via nodes"
        )
    return program


def free_port() -> int:
    """Return a loopback port that is free at this moment."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def spawn(
    prefix: Sequence[str],
    service: Service,
    addresses: Mapping[str, str],
    bind: str,
    directory: Path,
    log: Path,
) -> subprocess.Popen[bytes]:
    """Start HAProxy as a local process, which is killed when this process exits.

    Args:
        prefix: the command line that enters the network in which it listens.
        service: the system under test.
        addresses: the address of each node.
        bind: the address and port to listen on.
        directory: where its configuration is written.
        log: the file for its output.
    """
    file = directory / "haproxy.cfg"
    file.write_text(config(service, addresses, bind), encoding="ascii")
    argv = [*prefix, "setpriv", "--pdeathsig", "KILL", require(), "-db", "-f", str(file)]
    with log.open("ab") as out:
        return subprocess.Popen(  # noqa: S603 - our own command line
            argv, stdin=subprocess.DEVNULL, stdout=out, stderr=subprocess.STDOUT, start_new_session=True
        )
