"""The connection to the Docker engine, and the errors of its SDK.

The SDK blocks, so coroutines call it through `in_thread`. Each call ends within `CALL_TIMEOUT_S`.
"""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import io
import os
import re
import shutil
import ssl
import subprocess
import sys
import tarfile
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path, PurePosixPath
from typing import TypeAlias, TypeVar

import paramiko
import requests
import urllib3.exceptions
from docker.errors import DockerException, StreamParseError, TLSParameterError
from docker.models.containers import Container
from docker.models.resource import Model

import docker
from splitbrain.harness.clusters.docker import inside
from splitbrain.harness.clusters.real.host.docker_context import engine_address
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux.reach import NetworkError

T = TypeVar("T")
Engine: TypeAlias = docker.DockerClient

CALL_TIMEOUT_S = 60
PING_TIMEOUT_S = 10.0
CONNECTIONS_MAX = 64  # each log that is being followed holds one
CAUSES_MAX = 10  # how far a chain of exceptions is followed

#: The errors that can only have come from a call of the SDK, which passes on those of its transports. For `ssh://`
#: engines it uses paramiko.
_SDK_ERRORS: tuple[type[Exception], ...] = (
    DockerException, StreamParseError, requests.RequestException, http.client.HTTPException,
    urllib3.exceptions.HTTPError, paramiko.SSHException,
)  # fmt: skip
#: All that a call of the SDK can raise. A response that is not JSON is a `ValueError`.
ENGINE_ERRORS: tuple[type[Exception], ...] = (*_SDK_ERRORS, OSError, EOFError, ValueError)
#: What a step of ours that calls the SDK can raise: `ENGINE_ERRORS`, and the errors of our own code.
STEP_ERRORS: tuple[type[Exception], ...] = (
    *ENGINE_ERRORS,
    SetupError,
    NetworkError,
    subprocess.SubprocessError,
    tarfile.TarError,
)


def connect_engine() -> Engine:
    """Connect to the engine of DOCKER_HOST or of the current context; raise `SetupError` with a remedy on failure."""
    engine_address()  # raises for an unknown Docker context, for which the SDK would take the local engine
    try:
        client = inside.Client.from_env(timeout=CALL_TIMEOUT_S, max_pool_size=CONNECTIONS_MAX)
    except ENGINE_ERRORS as error:
        raise SetupError(f"cluster 'docker': {_why_unreachable(error)}") from None
    client.api.credstore_env = shell.whole_environment()  # a registry's credential helper may need a secret
    client.api.reload_config()
    return client


@contextlib.contextmanager
def session(client: Engine) -> Iterator[Engine]:
    """Close a client afterwards. If a request fails, and nothing has explained that, raise `SetupError`."""
    try:
        yield client
    except _SDK_ERRORS as error:
        reason = os_reason(error) or error_summary(error)
        raise SetupError(
            f"a request to the Docker engine at {engine_address()} failed ({reason}); see the engine's log, and "
            "whether `docker info` works"
        ) from None
    finally:
        client.close()


def _why_unreachable(error: Exception) -> str:
    reason = os_reason(error) or error_summary(error)
    if "Permission denied" in reason:
        return "no permission to use the Docker engine; run as root or as a member of the group docker"
    if any(isinstance(cause, ssl.SSLError | TLSParameterError) for cause in _with_causes(error)):
        if folder := os.environ.get("DOCKER_CERT_PATH"):
            remedy = f"check that DOCKER_CERT_PATH, {folder}, has this engine's ca.pem, cert.pem and key.pem"
        else:
            remedy = "set DOCKER_CERT_PATH to the folder with its ca.pem, cert.pem and key.pem"
        return f"no TLS connection to the Docker engine at {engine_address()} ({reason}); {remedy}"
    is_mac = sys.platform == "darwin"
    if os.environ.get("DOCKER_HOST") or shutil.which("docker"):
        remedy = "start one, or name it in DOCKER_HOST"
    elif shutil.which("podman"):
        service = f"systemctl {'--user ' if os.geteuid() else ''}start podman.socket"
        remedy = f"start Podman's API with: {'podman machine start' if is_mac else service}"
    else:
        remedy = (
            f"Docker is not installed: install Docker {'Desktop' if is_mac else 'Engine'}, or use the simulator "
            "(--cluster sim), which needs nothing"
        )
    return f"no Docker engine answers at {engine_address()} ({reason}); {remedy}"


def _with_causes(error: BaseException | None) -> Iterator[BaseException]:
    for _ in range(CAUSES_MAX):
        if error is None:
            return
        yield error
        error = error.__cause__ or error.__context__


def os_reason(error: BaseException) -> str:
    """Return the operating system's message at the root of an exception's chain, or "".

    >>> try:
    ...     raise RuntimeError("('Aborted.', FileNotFoundError(2, ...))") from FileNotFoundError(2, "No such file")
    ... except RuntimeError as error:
    ...     os_reason(error)
    'No such file'
    """
    reason = ""
    for cause in _with_causes(error):
        if isinstance(cause, OSError) and isinstance(cause.errno, int) and cause.strerror:
            reason = cause.strerror
    return reason


def error_summary(error: Exception) -> str:
    """Return the first line of an error's message, without the SDK's prefix of HTTP status and URL."""
    text = str(getattr(error, "explanation", None) or error).strip()
    return text.splitlines()[0][:300] if text else type(error).__name__


async def in_thread(cluster: str, failure: str, call: Callable[[], T]) -> T:
    """Run a step that calls the SDK; if it fails, raise a `SetupError` that begins with the text `failure`."""
    try:
        return await asyncio.to_thread(call)
    except STEP_ERRORS as error:
        raise SetupError(f"cluster {cluster!r}: {failure}: {error_summary(error)}") from None


def responds(client: Engine) -> bool:
    """Whether the engine answers a ping within `PING_TIMEOUT_S`; callers then skip calls that would only time out."""
    is_alive = threading.Event()

    def ping() -> None:
        try:
            if client.ping():
                is_alive.set()
        except ENGINE_ERRORS:
            return

    thread = threading.Thread(target=ping, daemon=True)
    thread.start()
    thread.join(PING_TIMEOUT_S)
    return is_alive.is_set()


def exec_in(container: str, argv: Sequence[str], user: str = "") -> list[str]:
    """Return the command line that runs a command in a container; by default as the container's user."""
    if shutil.which("docker") is None:  # inside.py does the work of `docker exec` through the SDK
        return [sys.executable, "-P", inside.__file__, container, user, *argv]
    return ["docker", "exec", "-i", "-u", user, container, *argv]


def archive_of(path: PurePosixPath, data: bytes) -> bytes:
    """Return a tar archive of one file, to unpack at the root."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        entry = tarfile.TarInfo(str(path.relative_to("/")))
        entry.size, entry.mode = len(data), 0o644
        tar.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


def output_of(container: Container) -> str:
    """Run a container to its end and return its standard output, or raise `SetupError` if it fails."""
    container.start()
    if container.wait(timeout=CALL_TIMEOUT_S)["StatusCode"]:
        raise SetupError(container.logs(tail=1).decode(errors="replace").strip())
    return container.logs(stderr=False).decode(errors="replace")


def run_script(
    container: Container, script: str, user: str, environment: dict[str, str] | None = None
) -> tuple[int, str]:
    """Run a shell script in a running container; return its exit code and its output."""
    code, output = container.exec_run(["sh", "-c", script], user=user, environment=environment)
    assert isinstance(output, bytes), "it is not streamed"
    return code or 0, output.decode(errors="replace").strip()


def local_pid(container: Container) -> int | None:
    """Return a container's first process, as last inspected; None unless that is a process of this machine."""
    pid: int = container.attrs["State"]["Pid"]
    try:  # Docker mounts files such as /etc/hostname from a directory that is named after the container
        mounts = Path(f"/proc/{pid}/mountinfo").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    return pid if id_of(container) in mounts else None


def id_of(resource: Model) -> str:
    """Return the ID of a container, network or image. The SDK declares it as optional, but the engine sets it."""
    return str(resource.id)


def this_container(client: Engine) -> str | None:
    """Return the ID of the container in which this process runs, if that is one of this engine's."""
    try:
        mounts = Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="replace")
        # Docker mounts these files from a directory that is named after the container's ID.
        match = re.search(r"/containers/([0-9a-f]{64})/(?:hostname|resolv\.conf|hosts) /etc/", mounts)
        return id_of(client.containers.get(match[1])) if match else None
    except ENGINE_ERRORS:
        return None
