"""The image of a node of a `System`: that of any node, and the system's programs in it.

Rules of this module
    1. It is tagged by what it is made of, so that it is built once, and again when the adapter or splitbrain changes.
    2. The user that nodes run as has a name in it: some programs want to know it.
"""

from __future__ import annotations

import contextlib
import hashlib
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.docker import builder, images
from splitbrain.harness.clusters.real import scratch
from splitbrain.harness.errors import SetupError
from splitbrain.harness.systems.external import ExternalService

NAME = "splitbrain-system"


def image_of(service: object) -> str:
    """The image of its nodes."""
    if not isinstance(service, ExternalService):
        return images.node_image()
    made_of = hashlib.sha256(_recipe(service).encode())
    for program in service.programs:
        made_of.update(program.read_bytes())
    return f"{NAME}:{made_of.hexdigest()[: images.TAG_LENGTH]}"


def _recipe(service: ExternalService) -> str:
    copies = "".join(f"COPY {program.name} /usr/local/bin/\n" for program in service.programs)
    return (
        f"FROM {images.node_image()}\nUSER root\n"
        "RUN grep -q :10001: /etc/passwd || echo splitbrain:x:10001:10001::/data:/bin/sh >>/etc/passwd\n"
        f"RUN {service.install or 'true'}\n{copies}USER 10001:10001\n"
    )


@contextlib.contextmanager
def _context(service: ExternalService) -> Iterator[Path]:
    """A directory with all that a build needs."""
    with scratch.passing("image") as name:
        context = Path(name)
        (context / "Dockerfile").write_text(_recipe(service), encoding="utf-8")
        for program in service.programs:
            shutil.copy(program, context / program.name)
        yield context


def ensure(client: Any, service: object, say: images.Say) -> None:
    """Build it if it is not there.

    Raises:
        SetupError: it cannot be built; with the last words of the step that failed.
    """
    if not isinstance(service, ExternalService) or images.problem(client, image_of(service)) is None:
        return
    try:
        with (
            images.progress(say, f"building the image of a node of {service.name}"),
            _context(service) as context,
        ):
            builder.build(client, context, image_of(service), {}, {images.NAME_LABEL: NAME})
    except builder.BuildError as error:
        raise SetupError(
            f"cluster 'docker': no image for {service.name}: {error}; fix `packages` or `install` of the system"
        ) from None
