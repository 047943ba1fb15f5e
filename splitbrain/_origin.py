"""Where this copy of splitbrain came from: its commit, and the source from which pip can install it again.

splitbrain is not on PyPI, and a stranger could register the name. So nothing that splitbrain prints or generates
installs it by name alone. In a checkout, git supplies the origin. A wheel carries it in the file `STAMP`, which the
build hook `hatch_build.py` writes. That hook runs this file, so this file imports only the standard library.
"""

from __future__ import annotations

import functools
import json
import re
import shlex
import subprocess
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit, urlunsplit

#: Set this in the first release that is uploaded to PyPI (CONTRIBUTING.md).
IS_ON_PYPI = False
STAMP = "_origin.json"
_GIT_TIMEOUT_S = 10
_PACKAGE = Path(__file__).parent


class Origin(NamedTuple):
    """A commit, and the URL of a repository that has it; each is None if it is not known."""

    commit: str | None = None
    repository: str | None = None


@functools.cache
def origin(package: Path = _PACKAGE) -> Origin:
    """The origin of the package in that directory."""
    checkout = package.parent
    if (checkout / ".git").exists() and (checkout / "hatch_build.py").exists():
        remote = _git(checkout, "remote", "get-url", "origin")
        return Origin(
            _git(checkout, "rev-parse", "HEAD"), repository_url(remote, checkout) if remote else None
        )
    try:
        return Origin(**json.loads((package / STAMP).read_bytes()))
    except (OSError, ValueError, TypeError):
        return Origin()


def repository_url(remote: str, checkout: Path) -> str:
    """A git remote as a URL for pip, without credentials.

    >>> repository_url("git@example.org:team/splitbrain.git", Path())
    'ssh://git@example.org/team/splitbrain.git'
    >>> repository_url("https://user:token@example.org/team/splitbrain", Path())
    'https://example.org/team/splitbrain'
    """
    if "://" in remote:
        return _without_credentials(remote)
    if scp_form := re.fullmatch(r"([^/:]{2,}):/?(.*)", remote):
        return f"ssh://{scp_form[1]}/{scp_form[2]}"
    return (checkout / remote).resolve().as_uri()


def requirement(extras: str = "") -> str:
    """The requirement by which pip installs this version with these extras, if possible on another machine too."""
    name = f"splitbrain[{extras}]" if extras else "splitbrain"
    if IS_ON_PYPI:
        return name
    commit, repository = origin()
    if commit and repository:
        # Older versions of pip, such as Python 3.11's, reject a git URL without a host.
        url = re.sub(r"^file:///", "file://localhost/", repository)
        return f"{name} @ git+{url}@{commit}"
    return f"{name} @ {_installed_from() or _PACKAGE.parent.as_uri()}"


def install_command(extras: str) -> str:
    """The command that adds these extras to this installation."""
    checkout = _PACKAGE.parent
    if (checkout / "hatch_build.py").exists():
        return shlex.join(["pip", "install", "-e", f"{checkout}[{extras}]"])
    return shlex.join(["pip", "install", requirement(extras)])


def _installed_from() -> str | None:
    """The URL of the wheel, archive or directory that pip installed (PEP 610)."""
    from importlib import metadata  # noqa: PLC0415 - slow to import, and rarely needed

    try:
        url: str = json.loads(metadata.distribution("splitbrain").read_text("direct_url.json") or "")["url"]
    except (metadata.PackageNotFoundError, ValueError, KeyError):
        return None
    return _without_credentials(url)


def _without_credentials(url: str) -> str:
    parts = urlsplit(url)
    user, _, host = parts.netloc.rpartition("@")
    if not user:
        return url
    # SSH needs the account name. With other schemes the user part can be an access token, so all of it is dropped.
    account = f"{user.partition(':')[0]}@" if "ssh" in parts.scheme else ""
    return urlunsplit(parts._replace(netloc=account + host))


def _git(checkout: Path, *arguments: str) -> str | None:
    command = ["git", "-C", str(checkout), *arguments]
    try:
        result = subprocess.run(command, capture_output=True, text=True, check=True, timeout=_GIT_TIMEOUT_S)  # noqa: S603
    except (OSError, subprocess.SubprocessError):
        return None
    return result.stdout.strip() or None
