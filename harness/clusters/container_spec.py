"""Parses the container settings of a Compose service, from the output of `compose config`.

Only `--cluster virtual` needs them: it runs servers on simulated time without Docker, so it builds each container
itself. Settings that it cannot apply are collected in `ContainerSpec.unsupported`; the helper functions append to that
list. `--cluster compose` leaves all of this to Docker.

>>> spec = container_of({"command": "db --name '$$HOST a'", "volumes": ["data:/data"], "pid": "host"}, {})
>>> spec.command, spec.mounts[0].kind, spec.unsupported
(('db', '--name', '$HOST a'), 'volume', ('pid',))
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Any, Literal

import msgspec

from splitbrain.harness.clusters.compose_keys import VIRTUAL_KEYS

SECRETS = "/run/secrets/"
#: For keys other than the `VIRTUAL_KEYS`, the values that describe every virtual container.
_IMPLIED_VALUES = {
    "cgroup": ("private",), "ipc": ("private", "shareable"), "isolation": ("default",), "runtime": ("runc",),
    "userns_mode": ("host",),
}  # fmt: skip
#: Likewise for `security_opt`: no program gains privileges, and no profile confines it.
_IMPLIED_SECURITY_OPTION = re.compile(
    r"no-new-privileges([:=]\w+)?|(seccomp|apparmor)[:=]unconfined|label[:=]disable"
)
#: Those of root in a container, as in `nemesis/linux/tracer/container.c`.
_CAPABILITIES = {
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "NET_RAW",
    "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
}  # fmt: skip


class Mount(msgspec.Struct, frozen=True):
    """A mount of a container.

    Attributes:
        source: the path of a bind mount, or the name of a volume; "" for an anonymous one.
        is_filled: whether a new volume starts as a copy of the image's files at `target` (no `nocopy`).
    """

    kind: Literal["bind", "volume", "tmpfs"]
    source: str
    target: str
    is_read_only: bool = False
    is_filled: bool = True


class ContainerSpec(msgspec.Struct, frozen=True):
    """The settings of a container. An empty value or None stands for that of the image.

    Attributes:
        is_built: the file says how to build the image.
        names: for each network, the container's aliases in it.
        links: the service behind each alias that only this container can resolve.
        unsupported: the settings that only Docker can apply.
        name: its `container_name`.
    """

    image: str = ""
    is_built: bool = False
    entry_point: tuple[str, ...] | None = None
    command: tuple[str, ...] | None = None
    environment: dict[str, str] = {}
    directory: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    hostname: str = ""
    names: dict[str, tuple[str, ...]] = {}
    links: dict[str, str] = {}
    extra_hosts: dict[str, str] = {}
    mounts: tuple[Mount, ...] = ()
    has_init: bool = False
    is_read_only: bool = False
    has_health_check: bool = True
    stop_signal: str = ""
    unsupported: tuple[str, ...] = ()
    name: str = ""
    domain: str = ""


def container_of(entry: Mapping[str, Any], document: Mapping[str, Any]) -> ContainerSpec:
    """Read the entry of a service. The whole document has the volumes, secrets and configs that it names."""
    entry = unescaped(entry)
    unsupported = list(_unsupported_options(entry))
    container_name = entry.get("container_name") or ""
    hostname = entry.get("hostname") or ""

    own_names = [name for name in (container_name, hostname) if name]
    names_by_network = {}
    for network, given_options in as_mapping(entry.get("networks") or ["default"]).items():
        options = given_options or {}
        for key in options:
            if key.endswith("_address"):  # a static address, such as `ipv4_address`
                unsupported.append(f"networks.{key}")
        aliases = options.get("aliases") or ()
        names_by_network[network] = (*own_names, *aliases)

    mounts = list(_volumes(entry, document, unsupported))
    mounts += _secret_and_config_mounts(entry, document, unsupported)
    tmpfs_entries = entry.get("tmpfs") or ()
    if isinstance(tmpfs_entries, str):
        tmpfs_entries = [tmpfs_entries]
    for text in tmpfs_entries:
        target, _, _options = text.partition(":")
        mounts.append(Mount("tmpfs", "", target))

    environment = {}
    for name, value in sorted(as_mapping(entry.get("environment")).items()):
        if value is not None:
            environment[name] = str(value)

    links = {}
    for text in entry.get("links") or ():
        # A link is "SERVICE:ALIAS", or just "SERVICE", which is then its own alias.
        parts = text.split(":")
        service, alias = parts[0], parts[-1]
        links[alias] = service

    health = entry.get("healthcheck") or {}
    is_health_check_off = health.get("disable") or health.get("test") == ["NONE"]
    entry_point = _parse_command(entry.get("entrypoint"), "entrypoint", unsupported)
    command = _parse_command(entry.get("command"), "command", unsupported)
    return ContainerSpec(
        image=entry.get("image") or "",
        is_built=bool(entry.get("build")),
        entry_point=entry_point,
        command=command,
        environment=environment,
        directory=entry.get("working_dir") or "",
        user=str(entry.get("user", "")),
        groups=tuple(map(str, entry.get("group_add") or ())),
        hostname=hostname,
        names=names_by_network,
        links=links,
        extra_hosts=_extra_hosts(entry.get("extra_hosts") or ()),
        mounts=tuple(mounts),
        has_init=bool(entry.get("init")),
        is_read_only=bool(entry.get("read_only")),
        has_health_check=not is_health_check_off,
        stop_signal=str(entry.get("stop_signal") or ""),
        unsupported=tuple(dict.fromkeys(unsupported)),
        name=container_name,
        domain=entry.get("domainname") or "",
    )


def _unsupported_options(entry: Mapping[str, Any]) -> Iterator[str]:
    may_be_root = str(entry.get("user") or "").partition(":")[0] in ("", "0", "root")
    for key, value in entry.items():
        if not value or key in VIRTUAL_KEYS or key.startswith("x-"):
            continue
        if key in ("security_opt", "cap_add", "cap_drop"):
            yield from (
                f"{key} {item}" for item in value if not _is_implied(key, item, may_be_root=may_be_root)
            )
        elif value not in _IMPLIED_VALUES.get(key, ()):
            yield key


def _is_implied(key: str, item: str, *, may_be_root: bool) -> bool:
    """Return whether an item of `security_opt`, `cap_add` or `cap_drop` would change nothing."""
    if key == "security_opt":
        return bool(_IMPLIED_SECURITY_OPTION.fullmatch(item))
    capability = item.upper().removeprefix("CAP_")
    if key == "cap_add":
        return capability in _CAPABILITIES
    return not may_be_root or capability not in {"ALL", *_CAPABILITIES}  # other users have none to drop


def unescaped(value: Any) -> Any:
    """Undo the doubling of each `$` in the output of `compose config`."""
    if isinstance(value, Mapping):
        return {str(name): unescaped(item) for name, item in value.items()}
    if isinstance(value, list):
        return list(map(unescaped, value))
    return value.replace("$$", "$") if isinstance(value, str) else value


def as_mapping(value: Any) -> dict[str, Any]:
    """Accept a list of `NAME` or `NAME=VALUE` in place of a mapping."""
    if isinstance(value, Mapping):
        return dict(value)
    pairs = (pair.partition("=") for pair in value or ())
    return {name: text if separator else None for name, separator, text in pairs}


def _parse_command(value: Any, name: str, unsupported: list[str]) -> tuple[str, ...] | None:
    """Return a command as a tuple of arguments; a string is split as a shell would. `name` is the setting's key."""
    try:
        return (
            None
            if value is None
            else tuple(shlex.split(value) if isinstance(value, str) else map(str, value))
        )
    except ValueError:
        unsupported.append(f"an unclosed quotation in {name}")
        return None


def _extra_hosts(value: Any) -> dict[str, str]:
    """Return the address of each host name, from a mapping or from a list of `NAME=ADDRESS` or `NAME:ADDRESS`."""
    if isinstance(value, Mapping):
        return {name: str(address) for name, address in value.items()}
    pairs = (text.partition("=" if "=" in text else ":") for text in value)
    return {name: address for name, _, address in pairs}


def _volumes(
    entry: Mapping[str, Any], document: Mapping[str, Any], unsupported: list[str]
) -> Iterator[Mount]:
    for given in entry.get("volumes") or ():
        volume = long_form(given) if isinstance(given, str) else given
        kind, source, options = (
            volume.get("type", "volume"),
            volume.get("source") or "",
            volume.get("volume") or {},
        )
        declared = (document.get("volumes") or {}).get(source) or {}
        unsupported += [
            f"{key} of the volume {source}" for key in ("external", "driver_opts") if declared.get(key)
        ]
        if kind not in ("bind", "volume", "tmpfs") or options.get("subpath"):
            unsupported.append(f"this kind of mount at {volume['target']}")
        else:
            yield Mount(
                kind, source, volume["target"], bool(volume.get("read_only")), not options.get("nocopy")
            )


def long_form(text: str) -> dict[str, Any]:
    """Convert a volume from Compose's short syntax, `SOURCE:TARGET:MODES`, to its long one."""
    parts = text.split(":")
    if len(parts) == 1 or not parts[1].startswith("/"):
        parts.insert(0, "")  # `TARGET` or `TARGET:MODES`: an anonymous volume, without a source
    source, target, modes = parts[0], parts[1], ",".join(parts[2:]).split(",")
    kind = "bind" if source.startswith("/") else "volume"
    return {
        "type": kind,
        "source": source,
        "target": target,
        "read_only": "ro" in modes,
        "volume": {"nocopy": "nocopy" in modes},
    }


def _secret_and_config_mounts(
    entry: Mapping[str, Any], document: Mapping[str, Any], unsupported: list[str]
) -> Iterator[Mount]:
    """Yield the secrets and configs, which Compose mounts from files."""
    for section, folder in (("secrets", SECRETS), ("configs", "/")):
        for given in entry.get(section) or ():
            reference = {"source": given} if isinstance(given, str) else given
            target = reference.get("target") or reference["source"]
            definition = (document.get(section) or {}).get(reference["source"]) or {}
            if file := definition.get("file"):
                yield Mount(
                    "bind", file, target if target.startswith("/") else folder + target, is_read_only=True
                )
            else:
                unsupported.append(f"{section}.{reference['source']} without a file")
