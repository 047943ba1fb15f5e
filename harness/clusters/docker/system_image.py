"""The image of a node of a `System`: that of any node, and the system's programs in it.

Rules of this module
    1. It is tagged by what it is made of, so that it is built once, and again when the adapter or splitbrain changes.
    2. The user that nodes run as has a name in it: some programs want to know it.
    3. With `--image` nothing is built, unless it lacks a Python that the nodes need; see `user_image`.
"""

from __future__ import annotations

import contextlib
import hashlib
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.docker import builder, containers, images
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.systems.base import Driver, Service

NAME = "splitbrain-system"
_PRINT_MISSING = 'for name; do command -v -- "$name" >/dev/null || printf "%s\\n" "$name"; done'
_SYSTEM_PREFIXES = (Path("/"), Path("/usr"))


def installation(binaries: str | None) -> tuple[Path, ...]:
    """Return what a container must see of this machine to run these binaries: a `bin` comes with its `lib`.

    Raises:
        ConfigError: they are part of the operating system, which would hide that of the container.
    """
    if binaries is None:
        return ()
    directory = Path(binaries)
    prefix = directory.parent if directory.name in ("bin", "sbin") else directory
    if prefix in _SYSTEM_PREFIXES:
        raise ConfigError(
            f"the programs are in {binaries}, which cannot be mounted in a container; give a separate installation, "
            "or --image"
        )
    return (prefix,)


def image_of(service: Service | None) -> str:
    """The image of its nodes."""
    if service is None or service.is_bundled:
        return images.node_image()
    made_of = hashlib.sha256(_recipe(service).encode())
    for program in service.programs:
        made_of.update(program.read_bytes())
    return f"{NAME}:{made_of.hexdigest()[: images.TAG_LENGTH]}"


def _recipe(service: Service) -> str:
    copies = "".join(f"COPY {program.name} /usr/local/bin/\n" for program in service.programs)
    base = f"FROM {images.node_image()}\nUSER root\n"
    return (
        f"{base}RUN grep -q :10001: /etc/passwd || echo splitbrain:x:10001:10001::/data:/bin/sh >>/etc/passwd\n"
        f"RUN {service.install or 'true'}\n{copies}USER 10001:10001\n"
    )


@contextlib.contextmanager
def _context(service: Service) -> Iterator[Path]:
    """A directory with all that a build needs."""
    with scratch.passing("image") as name:
        context = Path(name)
        (context / "Dockerfile").write_text(_recipe(service), encoding="utf-8")
        for program in service.programs:
            shutil.copy(program, context / program.name)
        yield context


def ensure(client: Any, service: Service | None, say: images.Say) -> None:
    """Build it if it is not there.

    Raises:
        SetupError: it cannot be built; with the last words of the step that failed.
    """
    if (
        service is None
        or service.is_bundled
        or service.image
        or images.problem(client, image_of(service)) is None
    ):
        return
    try:
        with (
            images.progress(say, f"building the image of a node of {service.name}"),
            _context(service) as context,
        ):
            builder.build(client, context, image_of(service), {}, {images.NAME_LABEL: NAME})
    except builder.BuildError as error:
        remedy = "fix `packages` or `install` of the system"
        raise SetupError(f"cluster 'docker': no image for {service.name}: {error}; {remedy}") from None


def with_python(client: Any, image_id: str) -> str:
    """Return a copy of a Debian image with Python, which is built once; or raise `builder.BuildError`."""
    tag = f"{NAME}:python-{image_id[-images.TAG_LENGTH :]}"
    if images.problem(client, tag) is not None:
        install = "apt-get update && apt-get install -y --no-install-recommends python3"
        with scratch.passing("image") as context:
            Path(context, "Dockerfile").write_text(
                f"FROM {image_id}\nUSER root\nRUN {install}\n", encoding="utf-8"
            )
            builder.build(client, Path(context), tag, {}, {images.NAME_LABEL: NAME})
    return tag


def check_programs(client: Any, system: Driver, nodes: Sequence[str]) -> None:
    """Reject an adapter that installs nothing, unless the image of a node already has its programs."""
    service = system.service
    if service is None or service.is_bundled:
        return
    if service.install or service.programs or service.image or service.binaries:
        return
    names = [name for name in system.commands(nodes) if "/" not in name]
    with containers.temporary(
        client, image_of(service), ["sh", "-c", _PRINT_MISSING, "sh", *names]
    ) as container:
        missing = containers.output_of(container).splitlines()
    if missing:
        raise ConfigError(
            f"the system {system.name} needs the program {missing[0]}, and its adapter names no package that "
            "installs it in a container; give --binaries DIR or --image NAME"
        )
