"""Resolves the value of a `--node` option to a user, host, port and keys, in the same way as the `ssh` command.

OpenSSH's client evaluates `~/.ssh/config` for us, including `Include` and `Match`.
"""

from __future__ import annotations

import getpass
import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.errors import ConfigError, SetupError

PORT = 22
SSH_CONFIG = "~/.ssh/config"
RESOLVE_TIMEOUT_S = 10.0
_DEFAULT_KNOWN_HOSTS = {
    "userknownhostsfile": "~/.ssh/known_hosts ~/.ssh/known_hosts2",
    "globalknownhostsfile": "/etc/ssh/ssh_known_hosts /etc/ssh/ssh_known_hosts2",
}
_OFF = ("no", "false", "off")


class Host(NamedTuple):
    """One `--node`.

    Attributes:
        address: the address at which the other nodes reach it; "" to resolve its name.
        keys: the identity files that exist.
        keys_only: `IdentitiesOnly`: the agent's other keys are not offered.
        known_hosts: the files of `UserKnownHostsFile` and `GlobalKnownHostsFile` that exist.
        key_alias: `HostKeyAlias`: the name under which its host key is known.
        accepts_new_key: `StrictHostKeyChecking` allows a host key that is not known yet.
        agent: `IdentityAgent`: the agent's socket; "" for no agent, and None for the usual one.
    """

    user: str
    name: str
    port: int
    address: str
    keys: tuple[str, ...] = ()
    keys_only: bool = False
    known_hosts: tuple[str, ...] = ()
    key_alias: str = ""
    accepts_new_key: bool = False
    agent: str | None = None

    @property
    def shown(self) -> str:
        """The host in the form `user@name[:port]`, for messages."""
        name = f"[{self.name}]" if ":" in self.name else self.name
        return f"{self.user}@{name}" + (f":{self.port}" if self.port != PORT else "")


def parse_host(text: str) -> Host:
    """Resolve `[user@]host[:port][=address]`; the configuration of ssh supplies what it leaves out.

    Raises:
        ConfigError: it is not of that form, or can only be reached through another host.
    """
    login, _, address = text.partition("=")
    user, _, alias_and_port = login.rpartition("@")
    # The alias is the host's name as the user wrote it. An IPv6 address needs brackets before a port.
    parts = re.fullmatch(r"(?:\[(.+)\]|([^:]*))(?::([^:]*))?", alias_and_port)
    alias, port = (parts[1] or parts[2], parts[3] or "") if parts else (alias_and_port, "")
    if not alias or alias.startswith("-") or (port and not (port.isdigit() and 0 < int(port) < 1 << 16)):
        raise ConfigError(f"node {text!r} is not of the form [user@]host[:port][=address]; fix --node")
    if not (shutil.which("ssh") and shutil.which("ssh-keygen")):
        raise SetupError(
            "cluster 'ssh' needs the programs ssh and ssh-keygen, which read your settings and known hosts; install "
            "OpenSSH's client (on Debian: apt-get install openssh-client)"
        )
    settings = _settings_from_openssh(alias, user, port)

    def setting(name: str, default: str = "") -> str:
        return settings.get(name, [default])[0]

    proxy = setting("proxyjump") or setting("proxycommand")
    if proxy not in ("", "none"):
        raise ConfigError(
            f"node {text!r} is reached through another host ({proxy}, says {SSH_CONFIG}), and clients connect to nodes "
            "directly; run splitbrain on a machine that reaches them"
        )
    host = Host(
        user or setting("user") or getpass.getuser(),
        setting("hostname", alias),
        int(port or setting("port", str(PORT))),
        address,
        key_alias=setting("hostkeyalias"),
    )
    known_hosts = " ".join(setting(name, default) for name, default in _DEFAULT_KNOWN_HOSTS.items())
    return host._replace(
        keys=_existing_files(settings.get("identityfile", []), host, alias),
        keys_only=setting("identitiesonly") == "yes",
        known_hosts=tuple(dict.fromkeys(_known_hosts_files(known_hosts, host, alias))),
        accepts_new_key=setting("stricthostkeychecking") in (*_OFF, "accept-new"),
        agent=_agent_socket(setting("identityagent", "SSH_AUTH_SOCK"), host, alias),
    )


def _agent_socket(name: str, host: Host, alias: str) -> str | None:
    return {"SSH_AUTH_SOCK": None, "none": ""}.get(name, _expanded(name, host, alias))


def _known_hosts_files(names: str, host: Host, alias: str) -> Iterator[str]:
    """Yield the existing files of a list. `ssh -G` prints it without quotes, so a space may be part of a name."""
    words = names.replace('"', "").split(" ")
    while words:
        for count in range(len(words), 0, -1):
            name = " ".join(words[:count])
            if name != "none" and (files := _existing_files([name], host, alias)):
                yield from files
                break
        del words[:count]


def _existing_files(paths: list[str], host: Host, alias: str) -> tuple[str, ...]:
    """Leave out missing files, as ssh does."""
    # Unlike those of `Path`, the functions of `os.path` accept an unknown user, and a name that is too long.
    return tuple(filter(os.path.isfile, (_expanded(path, host, alias) for path in paths)))


def _expanded(path: str, host: Host, alias: str) -> str:
    """Expand the tokens of ssh_config(5) in a file name."""
    tokens = {
        "%": "%", "d": str(Path.home()), "h": host.name, "n": alias, "p": str(host.port), "r": host.user,
        "u": getpass.getuser(), "i": str(os.getuid()), "k": host.key_alias or alias,
    }  # fmt: skip
    expanded = re.sub("%(.)", lambda match: tokens.get(match[1], match[0]), path)
    return os.path.expanduser(os.path.expandvars(expanded))  # noqa: PTH111


def _settings_from_openssh(alias: str, user: str, port: str) -> Mapping[str, list[str]]:
    """Return a host's settings as `ssh -G` prints them, by lower-case name."""
    import pwd  # noqa: PLC0415 - Windows has none

    command = ["ssh", "-G"]
    if user:
        command += ["-l", user]
    if port:
        command += ["-p", port]
    file = Path(SSH_CONFIG).expanduser()
    homes = [entry.pw_dir for entry in pwd.getpwall() if entry.pw_uid == os.getuid()]
    if file.exists() and str(Path.home()) not in homes:  # ssh ignores $HOME, so name the file explicitly
        command += ["-F", str(file)]
    try:
        result = subprocess.run(  # noqa: S603 - it only prints the configuration
            [*command, "--", alias], capture_output=True, text=True, check=False, timeout=RESOLVE_TIMEOUT_S,
            stdin=subprocess.DEVNULL,
        )  # fmt: skip
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ConfigError(f"{SSH_CONFIG} cannot be read: {error}; fix it") from None
    if result.returncode:
        raise ConfigError(f"{SSH_CONFIG} cannot be read: {' '.join(result.stderr.split())}; fix it")
    settings: dict[str, list[str]] = {}
    for line in result.stdout.splitlines():
        name, _, value = line.partition(" ")
        settings.setdefault(name, []).append(value)
    if homes and str(Path.home()) not in homes:  # ssh has expanded `~` without $HOME, so look there too
        settings["userknownhostsfile"] = [
            names + f" {names}".replace(f" {homes[0]}/", " ~/")
            for names in settings.get("userknownhostsfile", ["none"])
        ]
    return settings
