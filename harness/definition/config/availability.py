"""Which kinds of cluster can work on this machine; the one source for `doctor`, `init`, refusals and advice.

    kind of cluster    needs
    local              Linux, and the permission to create namespaces
    virtual            the same on x86-64, since its nodes run under our tracer of system calls
    docker             nothing that is tested here

An answer takes milliseconds, and contacts no Docker engine. A cluster that passes here may still lack something that
the user can add, such as a compiler or a running engine; the code that creates the cluster then names that.
"""

from __future__ import annotations

import functools
import os
import platform
import subprocess
import sys

from splitbrain.harness.definition.config.cluster_kinds import cluster_kind
from splitbrain.harness.errors import SetupError

IN_A_CONTAINER = "see docs/install.md#in-a-container"
TRIAL_TIMEOUT_S = 30
_SYSTEMS = {"darwin": "macOS", "win32": "Windows"}  # by `sys.platform`


def is_linux() -> bool:
    return sys.platform == "linux"


def why_unavailable(cluster: str) -> str:
    """Return why a kind of cluster cannot work here, with the remedy if this machine has one; "" if it can."""
    kind = cluster_kind(cluster)
    if kind.programs != "machine":  # its servers do not run directly on this machine, as with docker
        return ""
    # `is_traced` is true for the cluster virtual.
    if kind.is_traced and platform.machine().lower() not in ("x86_64", "amd64"):
        return f"it needs x86-64 Linux, and this machine is {platform.machine()}"
    if not is_linux():
        system = _SYSTEMS.get(sys.platform, sys.platform)
        return f"it needs Linux, and this is {system} (to run it in a container, {IN_A_CONTAINER})"

    error = _error_of_namespaces(is_traced=kind.is_traced)
    if error:
        return f"it cannot create namespaces ({error}); {namespace_remedy()}"
    return ""


def _error_of_namespaces(*, is_traced: bool) -> str:
    """Try to create the namespaces that a cluster's nodes run in. Return the error; "" if it works."""
    if is_traced:
        options = ["--net", "--pid", "--fork", "--mount-proc"]
    else:
        options = ["--net", "--mount"]
    in_user_namespace = ["--map-root-user", *options]  # makes an ordinary user root in there

    if os.geteuid() != 0:
        return namespace_error(*in_user_namespace)
    error = namespace_error(*options)
    if error and is_traced:  # the tracer tries a user namespace even as root
        return namespace_error(*in_user_namespace)
    return error


def require(cluster: str) -> None:
    """Raise `SetupError` if a kind of cluster cannot work here."""
    why = why_unavailable(cluster)
    if why:
        raise SetupError(
            f"cluster {cluster!r}: {why}; in its place, use --cluster docker, or compose for a Compose file"
        )


def available(*clusters: str) -> list[str]:
    """Return those of these kinds of cluster that can work here."""
    return [cluster for cluster in clusters if not why_unavailable(cluster)]


def default_cluster() -> str:
    """Return the kind of cluster for an adapter whose user has chosen none."""
    return available("local", "docker")[0]


def advice_for(cluster: str, advice: str) -> str:
    """Return `advice`, which recommends this kind of cluster, if that kind works here; or else why it does not."""
    why = why_unavailable(cluster)
    if why:
        return f"the cluster {cluster} could help, but {why}"
    return advice


def install_advice(packages: str) -> str:
    """Return how to install packages that Debian and Homebrew both have by this name."""
    if sys.platform == "darwin":
        return f"brew install {packages}"
    return f"on Debian: apt-get install {packages}"


@functools.cache
def namespace_error(*options: str) -> str:
    """Return the error of `unshare` with these options; "" if it works, or cannot be tried."""
    try:
        result = subprocess.run(  # noqa: S603 - our own command line
            ["unshare", *options, "/bin/sh", "-c", ":"],  # noqa: S607
            capture_output=True, text=True, check=False, timeout=TRIAL_TIMEOUT_S,
        )  # fmt: skip
    except (OSError, subprocess.TimeoutExpired):
        return ""
    if result.returncode == 0:
        return ""
    return result.stderr.strip()[:100]


def namespace_remedy() -> str:
    """Return how to get the permission to create namespaces."""
    # Docker and Podman leave these files. And if even root is refused, a container is the likely cause.
    container_marks = ("/.dockerenv", "/run/.containerenv")
    if os.geteuid() == 0 or any(map(os.path.exists, container_marks)):
        return f"a container must allow them, {IN_A_CONTAINER}"
    return (
        "run as root, or sysctl kernel.apparmor_restrict_unprivileged_userns=0 (Ubuntu) or "
        "kernel.unprivileged_userns_clone=1 (Debian)"
    )
