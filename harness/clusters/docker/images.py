"""The images that `--cluster docker` runs: that of a node, and that of the load balancer.

Rules of this module
    1. Nothing is fetched in a build, which often reaches no package index: `bundle` brings what a node is made of.
    2. The image of a node is tagged by the digest of the code that it holds, so that a run gets its own code, whatever
       another checkout builds meanwhile; `latest` is for people. The last `KEPT` are kept.
    3. The base is what `--base` names; else the one that docker/make-base made before; else the one of the Dockerfile,
       from a registry; and where none can be reached, one that docker/make-base makes now, which is said.
    4. Each step of a build is reported when it begins, and again every `PROGRESS_INTERVAL_S` until it ends.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import platform
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path, PurePosixPath
from typing import Any

import splitbrain
from splitbrain.harness.clusters.docker import builder
from splitbrain.harness.clusters.docker.containers import engine, output_of, short, temporary
from splitbrain.harness.clusters.real.faults.shims import KINDS
from splitbrain.harness.clusters.real.host import bundle, scratch
from splitbrain.harness.config.paths import is_image_archive
from splitbrain.harness.errors import SetupError

IMAGE, LB_IMAGE = "splitbrain-node", "splitbrain-lb"
NAME_LABEL, SHIMS_LABEL = "splitbrain.image", "splitbrain.shims"
TAG_LENGTH = 12
KEPT = 6
BASE, REGISTRY_BASE = "splitbrain-base", "python:3.11-slim"
ROOT = PurePosixPath("/opt/splitbrain")
PYTHON_LABEL = "splitbrain.python"
_PRINT_VERSION = (
    "import sys; assert sys.version_info >= (3, 11), sys.version; print(*sys.version_info[:2], sep='.')"
)
BASE_TIMEOUT_S = 900
PROGRESS_INTERVAL_S = 10.0

Say = Callable[[str], None]


def recipes() -> Path:
    """The folder `docker/` of the project: in a checkout beside the packages, else among them.

    Raises:
        SetupError: it is in neither place.
    """
    here = Path(splitbrain.__file__).parent
    for place in (here.parent / "docker", here / "docker"):
        if (place / "Dockerfile").exists():
            return place
    raise SetupError(f"{here / 'docker' / 'Dockerfile'} not found; install splitbrain again")


def library(kind: str) -> PurePosixPath:
    """Where the library of a kind lies in the image."""
    return ROOT / bundle.SHIMS / f"libsb{kind}.so"


@functools.cache
def node_image() -> str:
    """The image of a node that holds the code which is installed here, made as it is made here."""
    made_of = bundle.digest().encode() + (recipes() / "Dockerfile").read_bytes()
    return f"{IMAGE}:{hashlib.sha256(made_of).hexdigest()[:TAG_LENGTH]}"


def problem(client: Any, image: str | None = None) -> str | None:
    """Why an image (by default that of a node, of this code) cannot be used; None where it can."""
    wanted = image or node_image()
    try:
        client.images.get(wanted)
    except Exception as error:  # noqa: BLE001 - the SDK raises its own kinds, which we may not import
        if type(error).__name__ == "ImageNotFound":
            return f"no image {wanted}"
        return f"no image {wanted} ({short(error)})"
    return None


def shims_of(client: Any) -> tuple[str, ...]:
    """The kinds of library in the image of a node."""
    return tuple(client.images.get(node_image()).labels.get(SHIMS_LABEL, "").split())


def ensure(client: Any, say: Say, *, balancer: bool = False) -> None:
    """Build what is missing or old.

    Raises:
        SetupError: it cannot be built.
    """
    for image in (node_image(), LB_IMAGE)[: 1 + balancer]:
        if (why := problem(client, image)) is not None:
            say(f"{why}; building it")
            base = find_base(client, None, say)
            with progress(say, f"building {image} on {base}"):
                build(client, image, base)


@contextlib.contextmanager
def progress(say: Say, step: str) -> Iterator[None]:
    """Report that a slow step has begun, that it is still running, and how long it took."""
    started_s = time.monotonic()
    is_over = threading.Event()

    def report() -> None:
        while not is_over.wait(PROGRESS_INTERVAL_S):
            say(f"{step}: {time.monotonic() - started_s:.0f} s")

    say(step)
    reporter = threading.Thread(target=report, daemon=True)
    reporter.start()
    try:
        yield
    finally:
        is_over.set()
        reporter.join()
    say(f"{step}: done in {time.monotonic() - started_s:.0f} s")


def find_base(client: Any, wanted: str | None, say: Say) -> str:
    """The image to build on; see rule 3.

    Raises:
        SetupError: none can be had.
    """
    if wanted is not None:
        return wanted
    if client.images.list(name=BASE):
        return BASE
    try:
        with progress(say, f"pulling {REGISTRY_BASE}"):
            client.images.pull(*REGISTRY_BASE.split(":"))
    except Exception as error:  # noqa: BLE001 - as above
        say(f"no {REGISTRY_BASE} from a registry ({short(error)}); making {BASE} of Debian packages instead")
        with progress(say, f"making {BASE}, which takes a few minutes the first time"):
            _make_base()
        return BASE
    return REGISTRY_BASE


def _make_base() -> None:
    argv = ["sh", str(recipes() / "make-base"), BASE]
    try:
        done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=BASE_TIMEOUT_S)  # noqa: S603
    except (OSError, subprocess.TimeoutExpired) as error:
        raise SetupError(f"image {BASE}: {error}; make it by hand with docker/make-base") from None
    if done.returncode:
        words = done.stderr.strip().splitlines()[-1:] or ["docker/make-base failed"]
        raise SetupError(f"image {BASE}: {words[0]}")


def pulled(client: Any, name: str, say: Say, remedy: str = "build it first") -> Any:
    """Return an image, after pulling it if the engine lacks it, or loading its archive; or raise `SetupError`."""
    if is_image_archive(name):
        return _loaded(client, name)
    try:
        if problem(client, name) is not None:
            with progress(say, f"pulling {name}"):
                client.images.pull(name)
        return client.images.get(name)
    except Exception as error:  # noqa: BLE001 - as above
        raise SetupError(
            f"there is no image {name}, and it cannot be pulled ({short(error)}); {remedy}"
        ) from None


def _loaded(client: Any, archive: str) -> Any:
    try:
        with Path(archive).open("rb") as file:
            (image,) = {one.id: one for one in client.images.load(file)}.values()
    except Exception as error:  # noqa: BLE001 - as above
        raise SetupError(
            f"image archive {archive}: {short(error)}; give one of `docker save` with a single image"
        ) from None
    return image


def _python_of(client: Any, base: str) -> str:
    """Return the version of a base image's Python, for which compiled libraries must be built."""
    try:
        with temporary(client, base, ["python3", "-c", _PRINT_VERSION]) as container:
            return output_of(container).strip()
    except Exception as error:  # noqa: BLE001 - as above
        raise SetupError(f"image {base}: {short(error)}; give a base with Python 3.11 or newer") from None


def _architecture(client: Any) -> str:
    return str(client.version().get("Arch") or platform.machine())


def platform_of(client: Any) -> tuple[str, str]:
    """Return the Python version and the architecture of the image of a node."""
    return client.images.get(node_image()).labels[PYTHON_LABEL], _architecture(client)


def build(client: Any, image: str, base: str) -> None:
    """Build an image on a base.

    Raises:
        SetupError: the build failed; with the engine's last words.
    """
    name = image.partition(":")[0]
    labels = {NAME_LABEL: name}
    if image == node_image():
        labels[PYTHON_LABEL] = _python_of(client, base)
    with _context(image, labels, _architecture(client)) as context:
        try:
            built = builder.build(client, context, image, {"BASE": base}, labels)
        except builder.BuildError as error:
            raise SetupError(
                f"image {image}: {error}; where no registry is reachable make a base with docker/make-base "
                "and give it with --base"
            ) from None
    built.tag(name, "latest")
    for old in sorted(client.images.list(name=name), key=lambda one: one.attrs["Created"])[:-KEPT]:
        with contextlib.suppress(Exception):  # in use by a run that goes on
            client.images.remove(old.id, force=True)
    client.images.prune(filters={"dangling": True, "label": f"{NAME_LABEL}={name}"})


@contextlib.contextmanager
def _context(image: str, labels: dict[str, str], machine: str) -> Iterator[Path]:
    """A directory with all that a build for such a machine needs."""
    with scratch.passing("image") as name:
        context = Path(name)
        if image == node_image():
            shutil.copy(recipes() / "Dockerfile", context / "Dockerfile")
            kinds = bundle.fill(context / "packages", labels[PYTHON_LABEL], machine, KINDS)
            labels[SHIMS_LABEL] = " ".join(kinds)
        else:
            shutil.copy(recipes() / "Dockerfile.lb", context / "Dockerfile")
            shutil.copy(recipes() / "haproxy.cfg", context)
        yield context


def build_all(base: str | None, say: Say) -> list[str]:
    """Build both images; returns their names."""
    with contextlib.closing(engine()) as client:
        on = find_base(client, base, say)
        pulled(client, on, say, "where no registry is reachable, make a base with docker/make-base")
        for image in (node_image(), LB_IMAGE):
            with progress(say, f"building {image} on {on}"):
                build(client, image, on)
            say(f"built {image} on {on}, {client.images.get(image).attrs['Size'] >> 20} MB")
    return [node_image(), LB_IMAGE]
