"""Builds the image for the nodes of a user's `System`: our node image, with the system's programs installed.

The tag is a digest of all inputs, so the image is built again only when the adapter or splitbrain changes. The nodes'
user gets an entry in /etc/passwd, which some programs require. With `--image` nothing is built; see `user_image`.
"""

from __future__ import annotations

import contextlib
import hashlib
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path

from splitbrain.harness.clusters.docker import builder, images, tags
from splitbrain.harness.clusters.docker.engine import (
    Engine,
    output_of,
)
from splitbrain.harness.clusters.docker.run_containers import temporary
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.definition.drivers.base import Driver, Service
from splitbrain.harness.errors import ConfigError, SetupError

NAME = "splitbrain-system"
#: A shell script that prints those of its arguments that are not installed programs.
_PRINT_MISSING = 'for name; do command -v -- "$name" >/dev/null || printf "%s\\n" "$name"; done'


def image_of(service: Service | None) -> str:
    """Return the name and tag of the image for a service's nodes. A server bundled with splitbrain needs no new one."""
    if service is None or service.is_bundled:
        return images.node_image()
    digest = hashlib.sha256(_dockerfile(service).encode())
    for program in service.programs:
        digest.update(program.read_bytes())
    return f"{NAME}:{digest.hexdigest()[: tags.TAG_LENGTH]}"


def _dockerfile(service: Service) -> str:
    """Return the Dockerfile that adds the service's programs to the node image; 10001 is the nodes' user ID."""
    copies = "".join(f"COPY {program.name} /usr/local/bin/\n" for program in service.programs)
    base = f"FROM {images.node_image()}\nUSER root\n"
    return (
        f"{base}RUN grep -q :10001: /etc/passwd || echo splitbrain:x:10001:10001::/data:/bin/sh >>/etc/passwd\n"
        f"RUN {service.install or 'true'}\n{copies}USER 10001:10001\n"
    )


@contextlib.contextmanager
def _context(service: Service) -> Iterator[Path]:
    """Yield a temporary build context."""
    with scratch.temporary("image") as name:
        context = Path(name)
        (context / "Dockerfile").write_text(_dockerfile(service), encoding="utf-8")
        for program in service.programs:
            shutil.copy(program, context / program.name)
        yield context


def ensure(client: Engine, service: Service | None, log: images.Log) -> None:
    """Build the service's image if it is missing, or raise `SetupError` with the end of the failed step's output."""
    if (
        service is None
        or service.is_bundled
        or service.image
        or images.why_unusable(client, image_of(service)) is None
    ):
        return
    try:
        with (
            images.progress(log, f"building the image of a node of {service.name}"),
            _context(service) as context,
        ):
            builder.build(client, context, image_of(service), {}, {images.NAME_LABEL: NAME})
    except builder.BuildError as error:
        remedy = "fix `packages` or `install` of the system"
        raise SetupError(f"cluster 'docker': no image for {service.name}: {error}; {remedy}") from None


def check_programs(client: Engine, system: Driver, nodes: Sequence[str]) -> None:
    """Reject an adapter that installs nothing, unless the image of a node already has its programs."""
    service = system.service
    if service is None or service.is_bundled:
        return
    if service.install or service.programs or service.image or service.binaries:
        return
    names = [name for name in system.commands(nodes) if "/" not in name]
    with temporary(client, image_of(service), ["sh", "-c", _PRINT_MISSING, "sh", *names]) as container:
        missing = output_of(container).splitlines()
    if missing:
        raise ConfigError(
            f"the system {system.name} needs the program {missing[0]}, and its adapter names no package that "
            'installs it in a container; add `packages = ["NAME"]` with its Debian package, or give --image NAME'
        )
