"""Which kinds of cluster can work on this machine; the one source for `doctor`, `init`, refusals and advice.

An answer takes milliseconds, and contacts no engine. A cluster that passes here may still lack something that the user
can add, such as a compiler or a running engine; its provider then names that.
"""

from __future__ import annotations

import functools
import os
import platform
import subprocess
import sys

from splitbrain.harness.config.cluster_kinds import cluster_kind
from splitbrain.harness.errors import SetupError

IN_A_CONTAINER = "see docs/install.md#in-a-container"
TRIAL_TIMEOUT_S = 30
_SYSTEMS = {"darwin": "macOS", "win32": "Windows"}


def is_linux() -> bool:
    return sys.platform == "linux"


def why_unavailable(cluster: str) -> str:
    """Return why a kind of cluster cannot work here, with the remedy if this machine has one; "" if it can."""
    kind = cluster_kind(cluster)
    if kind.programs != "machine":  # its nodes need nothing of this kernel
        return ""
    if kind.is_traced and platform.machine().lower() not in ("x86_64", "amd64"):
        return f"it needs x86-64 Linux, and this machine is {platform.machine()}"
    if not is_linux():
        system = _SYSTEMS.get(sys.platform, sys.platform)
        return f"it needs Linux, and this is {system} (to run it in a container, {IN_A_CONTAINER})"
    options = ("--net", "--pid", "--fork", "--mount-proc") if kind.is_traced else ("--net", "--mount")
    error = namespace_error(*options) if os.geteuid() == 0 else namespace_error("--map-root-user", *options)
    if error and kind.is_traced:  # its tracer tries a user namespace even as root
        error = namespace_error("--map-root-user", *options)
    return error and f"it cannot create namespaces ({error}); {namespace_remedy()}"


def require(cluster: str) -> None:
    """Raise `SetupError` if a kind of cluster cannot work here."""
    if why := why_unavailable(cluster):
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
    """Return advice to use a kind of cluster, or else why it cannot be followed here."""
    why = why_unavailable(cluster)
    return f"the cluster {cluster} could help, but {why}" if why else advice


def install_advice(packages: str) -> str:
    """Return how to install packages that Debian and Homebrew both have by this name."""
    return (
        f"brew install {packages}" if sys.platform == "darwin" else f"on Debian: apt-get install {packages}"
    )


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
    return result.stderr.strip()[:100] if result.returncode else ""


def namespace_remedy() -> str:
    """Return how to get the permission to create namespaces."""
    if os.geteuid() == 0 or any(map(os.path.exists, ("/.dockerenv", "/run/.containerenv"))):
        return f"a container must allow them, {IN_A_CONTAINER}"
    return (
        "run as root, or sysctl kernel.apparmor_restrict_unprivileged_userns=0 (Ubuntu) or "
        "kernel.unprivileged_userns_clone=1 (Debian)"
    )
