"""Resolves an image or a Compose file into the settings of each container, and rejects what cannot be simulated."""

from __future__ import annotations

import hashlib
import os
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec

from splitbrain.harness.clusters.compose import project
from splitbrain.harness.clusters.container_spec import SECRETS, ContainerSpec, Mount
from splitbrain.harness.clusters.deployment import HealthCheck, ServiceSpec, health_check_of_image
from splitbrain.harness.clusters.virtual.environment import JAVA_OPTIONS
from splitbrain.harness.clusters.virtual.images import cache, tree
from splitbrain.harness.clusters.virtual.volumes import check_bind_mount
from splitbrain.harness.config import Config
from splitbrain.harness.config.credentials.detection import is_secret
from splitbrain.harness.config.paths import is_image_archive
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.systems.base import Service

DATA = Path("/data")
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
CONTAINERS_MAX = 254  # of one subnet
SCRIPTS_MAX, SCRIPT_BYTES_MAX = 2000, 1 << 20


class Blueprint:
    """The settings of a container, with the defaults of its image. `where` names it in error messages.

    Raises:
        ConfigError: the image lacks its user, or its signal is unknown.
    """

    def __init__(
        self, spec: ContainerSpec, image: cache.Image, where: str, check: HealthCheck | None = None
    ) -> None:
        self.spec, self.image = spec, image
        config = image.config
        self.directory = spec.directory or config.get("WorkingDir") or "/"
        self.health_check = health_check_of_image(config, check) if spec.has_health_check else None
        self.mounts = (
            *(Mount("volume", "", path) for path in sorted(config.get("Volumes") or ())),
            *spec.mounts,
        )
        # An entry point in the file also discards the image's command.
        default = () if spec.entry_point is not None else config.get("Cmd") or ()
        entry_point = spec.entry_point if spec.entry_point is not None else config.get("Entrypoint") or ()
        self.words = (*entry_point, *(spec.command or default))
        try:
            account = tree.find_account(image.root, spec.user or config.get("User") or "")
            groups = (*account.groups, *(tree.find_group(image.root, name) for name in spec.groups))
        except LookupError as error:
            raise ConfigError(f"{where}: the image has {error}; give another user or group") from None
        self.account = account._replace(groups=groups)
        self.stop_signal = _signal_named(spec.stop_signal or config.get("StopSignal") or "SIGTERM", where)

    def variables(self, hostname: str) -> dict[str, str]:
        """Return the environment of its programs."""
        pairs = (pair.partition("=") for pair in self.image.config.get("Env") or ())
        defaults = {"PATH": DEFAULT_PATH, "HOSTNAME": hostname, "HOME": self.account.home}
        variables = defaults | {name: value for name, _, value in pairs} | self.spec.environment
        return variables | {
            "JAVA_TOOL_OPTIONS": f"{JAVA_OPTIONS} {variables.get('JAVA_TOOL_OPTIONS', '')}".strip()
        }


def _signal_named(name: str, where: str) -> int:
    if name.isdecimal() and 0 < int(name) < signal.NSIG:
        return int(name)
    if (found := signal.Signals.__members__.get(f"SIG{name.upper().removeprefix('SIG')}")) is None:
        raise ConfigError(
            f"{where} has the stop signal {name}, which is not supported; give one such as SIGTERM"
        )
    return found


def of_plan(config: Config, service: Service) -> dict[str, Blueprint]:
    """Return the container of each Compose service; or with `--image`, that of every node under the name ""."""
    return of_services(config) if config.compose_file else {"": of_image(config, service)}


def of_image(config: Config, service: Service) -> Blueprint:
    """Return the container of every node of `--image`, with the rules of `--cluster docker`."""
    name = str(config.image)
    image = cache.from_archive(Path(name)) if is_image_archive(name) else cache.from_engine(name)
    spec = ContainerSpec(
        name, mounts=(Mount("volume", "", str(DATA), is_filled=False),), has_init=True, has_health_check=False
    )
    blueprint = Blueprint(spec, image, f"image {name}")
    if blueprint.account.user == 0 and service.user:
        return Blueprint(
            msgspec.structs.replace(spec, user=service.user), image, f"`user` of the system {service.name}"
        )
    return blueprint


def of_services(config: Config) -> dict[str, Blueprint]:
    """Return the container of each service of the Compose file."""
    file = Path(str(config.compose_file))
    services = project.deployment_of(file).services
    if config.image is not None and not is_image_archive(config.image):
        raise ConfigError(
            f"image is {config.image!r}, but {file} names the images; remove --image, or give an archive that has them",
            setting="image",
        )
    if sum(service.replicas for service in services.values()) > CONTAINERS_MAX:
        raise ConfigError(f"{file} has more than {CONTAINERS_MAX} containers; use fewer replicas")
    for name, service in services.items():
        if unsupported := service.container.unsupported:
            raise ConfigError(
                f"{file}: the service {name} uses {', '.join(unsupported)}, which cluster 'virtual' does not support; "
                "remove that, or use --cluster compose"
            )
        for mount in service.container.mounts:
            if mount.kind == "bind":
                check_bind_mount(mount, Path(config.store), f"{file}: the service {name}")
    images: dict[str, cache.Image] = {}
    blueprints = {}
    for name, service in services.items():
        if (key := service.container.image or f"/{name}") not in images:
            images[key] = _image_of(service, file, config.image)
        where = f"{file}: the service {name}"
        blueprints[name] = Blueprint(service.container, images[key], where, service.health_check)
        if not blueprints[name].words:
            raise ConfigError(f"{where} has no command, and neither has its image; give one")
    return blueprints


def _image_of(service: ServiceSpec, file: Path, archive: str | None) -> cache.Image:
    names = [service.container.image] if service.container.image else project.built_names(file, service.name)
    if archive is not None:
        return cache.from_archive(Path(archive), names)
    return cache.from_engine(
        project.built_image(file, service.name, names) if service.container.is_built else names[0]
    )


def digests(blueprints: Mapping[str, Blueprint], store: Path) -> dict[str, str]:
    """Return a digest of everything that the containers are made of, by a name for messages. "" names every node."""
    found = {}
    for service, blueprint in blueprints.items():
        suffix = service and f" of {service}"
        found[f"the image{suffix}"] = blueprint.image.digest[:12]
        if not service:
            continue
        spec = blueprint.spec
        public = {name: value for name, value in spec.environment.items() if not is_secret(name, value)}
        words = [
            word for word in (*(spec.entry_point or ()), *(spec.command or ())) if not is_secret("", word)
        ]
        found[f"the command or environment{suffix}"] = _digest(
            [msgspec.json.encode([words, public, spec.user])]
        )
        for mount in spec.mounts:
            if mount.kind == "bind" and not mount.target.startswith(SECRETS):
                found[f"the mount {mount.target}{suffix}"] = _digest(
                    _contents(Path(mount.source), store.resolve())
                )
    return found


def _digest(parts: Iterator[bytes] | list[bytes]) -> str:
    digest = hashlib.sha256()
    for part in parts:
        digest.update(part)
    return digest.hexdigest()[:12]


def _contents(source: Path, store: Path) -> Iterator[bytes]:
    """Yield the start of the first files, leaving out hidden ones and those that change without an edit."""
    files = [source]
    for directory, folders, names in os.walk(source):
        folders[:] = sorted(
            name
            for name in folders
            if not name.startswith((".", "__pycache__")) and Path(directory, name) != store
        )
        files += (Path(directory, name) for name in sorted(names) if not name.startswith("."))
        if len(files) > SCRIPTS_MAX:
            break
    for file in files[:SCRIPTS_MAX]:
        if os.access(file, os.R_OK) and file.is_file():
            with file.open("rb") as content:
                yield content.read(SCRIPT_BYTES_MAX)
