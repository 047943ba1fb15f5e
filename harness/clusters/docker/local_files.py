"""Copies a server's files from this machine into its containers, at the same paths.

They cannot be mounted, since the Docker engine may run on another machine. Suppose that a user works in /shop, gives
`--binaries /shop/bin`, and has an adapter that starts the server with `--config /shop/conf/kvd.toml`:

    file                   is                                  goes into        because it
    /shop/bin/kvd          a part of the server's programs     a cached image   may be large
    /shop/schema.sql       a file of the user's beside them    each container   may hold secrets
    /shop/conf/kvd.toml    named on the server's command line  each container   may hold secrets

The module `installations` selects the files of the first two kinds. This one finds the third, and copies all.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import os
import re
import tarfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import IO

from splitbrain.harness.clusters.docker import builder, images, installations, tags
from splitbrain.harness.clusters.docker.engine import Engine, id_of
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.paths import project_of
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux.programs import Order

REPOSITORY = "splitbrain-programs"
#: The first bytes of a 64-bit program of macOS.
_MACH_O = b"\xcf\xfa\xed\xfe"
#: What may stand around a path within one word, as in `a.jar:b.jar` or in the script of `sh -c`.
_SEPARATORS = re.compile(r"""[\s=:,;"']""")


def require_linux_programs(files: Iterable[Path]) -> None:
    """Raise `ConfigError` for a program of macOS."""
    for file in files:
        with contextlib.suppress(OSError), file.open("rb") as content:
            if content.read(len(_MACH_O)) == _MACH_O:
                raise ConfigError(
                    f"the program {file} was built for macOS, and containers run Linux; build it for Linux, or give "
                    "--image"
                )


def with_installations(client: Engine, image: str, config: Config) -> str:
    """Return an image that also has the run's installations. It is built again whenever one of their files changes."""
    files = installations.select(config).for_image
    if not files:
        return image
    base_id = id_of(client.images.get(image))
    tag = _tag_for(base_id, files)
    is_cached = images.why_unusable(client, tag) is None
    if not is_cached:
        with images.progress(images.log_to_stderr, "copying the programs into an image"):
            _build(client, base_id, files, tag)
        tags.remove_old_versions(client, REPOSITORY)
    return tag


def _tag_for(base_id: str, files: Sequence[Path]) -> str:
    """Return a tag that changes with the base image and with each file. Reading gigabytes would take too long."""
    change_times = [(file, file.lstat().st_ctime_ns) for file in files]
    digest = hashlib.sha256(repr([base_id, *change_times]).encode()).hexdigest()
    return f"{REPOSITORY}:{digest[: tags.TAG_LENGTH]}"


def _build(client: Engine, base_id: str, files: Sequence[Path], tag: str) -> None:
    with scratch.temporary("image") as context:
        # ADD unpacks the archive.
        Path(context, "Dockerfile").write_text(f"FROM {base_id}\nADD files.tar /\n", encoding="ascii")
        with Path(context, "files.tar").open("wb") as archive:
            _pack(files, archive, follows_links=False)
        try:
            builder.build(client, Path(context), tag, arguments={}, labels={images.NAME_LABEL: REPOSITORY})
        except builder.BuildError as error:
            raise SetupError(f"cluster 'docker': the programs were not copied: {error}") from None


def named_files(order: Order, system: str) -> list[Path]:
    """Return the project's files that a node's commands name, and the modules and packages beside a Python script.

    For `["python3", "/project/server.py", "--config=/project/db.conf"]`, those are both files, and `/project/*.py`.

    Args:
        order: has the node's command lines: `prepare` before its first start, and then `commands`.
        system: the value of `--system`. The project is the one that has this adapter, or else the working directory.
    """
    project = project_of(system) or Path.cwd()
    if project in installations.SYSTEM_ROOTS:  # its files would replace the container's own
        return []

    files = set()
    for command in (*order.prepare, *order.commands):
        for word in command:
            for file in _files_in_word(word):
                if file.parent.resolve().is_relative_to(project):
                    files.add(Path(os.path.normpath(file)))

    script_folders = {file.parent for file in files if file.suffix == ".py"}
    for folder in script_folders:
        files.update(_importable_files(folder))
    return sorted(file for file in files if file.is_file())


def _files_in_word(word: str) -> list[Path]:
    """Return the existing files that a word of a command line names by an absolute path."""
    # A path may contain a separator, such as a space. So also try the whole word, and the whole value of a flag.
    flag_value = word.partition("=")[2]
    files = []
    for part in (word, flag_value, *_SEPARATORS.split(word)):
        if part.startswith("/") and os.path.isfile(part):  # noqa: PTH113 - a long word must not raise
            files.append(Path(part))
    return files


def _importable_files(folder: Path) -> list[Path]:
    """Return the modules and packages that a Python script in this folder can import."""
    files = list(folder.glob("*.py"))
    for package_marker in folder.glob("*/__init__.py"):
        files += package_marker.parent.rglob("*.py")
    return files


def archive_of(files: Iterable[Path], *, follows_links: bool = True) -> bytes:
    """Return a tar archive to unpack at a container's root."""
    archive = io.BytesIO()
    _pack(files, archive, follows_links=follows_links)
    return archive.getvalue()


def _pack(files: Iterable[Path], output: IO[bytes], *, follows_links: bool) -> None:
    with tarfile.open(fileobj=output, mode="w", dereference=follows_links) as tar:
        for file in files:
            with contextlib.suppress(FileNotFoundError):  # the user may be working in a shared installation
                tar.add(file, recursive=False, filter=_readable_by_all)


def _readable_by_all(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    """In its container, a node runs as another user than the file's owner."""
    is_executable = entry.mode & 0o100
    entry.mode = 0o755 if is_executable else 0o644
    return builder.owned_by_root(entry)
