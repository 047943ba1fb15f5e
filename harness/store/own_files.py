"""Tells splitbrain's own files from the tested code, so that an upgrade does not count as a change of that code.

A run stores a digest of the tested code: the server, and the *adapter*, the user's class that drives it. Up to 0.10.0,
that digest also covered splitbrain's files with the adapter's base classes:

    stored by 0.9.0   digest(the user's web.py, adapters/http.py of 0.9.0, contract.py of 0.9.0, the server)
    stored today      digest(the user's web.py, the server)

The first can still be checked. `released_code.json` has each release's adapter classes and the digests of their files,
so we can compute what that release would store for today's web.py and server, wherever those classes are today. Later
releases need no entry.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Mapping
from pathlib import Path

import msgspec

import splitbrain
from splitbrain.harness.store.version import PACKAGES


class Release(msgspec.Struct, frozen=True):
    """The digests of splitbrain's own code in a release that counted it as tested code.

    Attributes:
        version: the release number.
        source_sha256: of all its source, as in `Version.source_sha256`.
        raft_sha256: of the source of its Raft store.
        files: the SHA-256 of each file with an adapter or a base class, by the last part of its path.
        classes: for each such class, its file and then its base classes. A variant in the file of its base is left out.
    """

    version: str
    source_sha256: str
    raft_sha256: str
    files: dict[str, str]
    classes: dict[str, tuple[str, ...]]

    def files_of(self, adapter_class: type) -> list[Path | str]:
        """Return the files of an adapter's classes, in the order in which this release looked up its methods.

        A file of the tested code is a path, and one of the release is a key of `files`.
        """

        @functools.cache
        def released(name: str) -> type:
            file, *bases = self.classes[name]
            return type(name, tuple(map(released, bases)), {"file": file})

        @functools.cache
        def stand_in(cls: type) -> type:
            file = file_of(cls)
            if file is not None and is_own(file):
                if cls.__name__ in self.classes:
                    return released(cls.__name__)
                file = None
            bases = tuple(stand_in(base) for base in cls.__bases__ if base is not object)
            return type(cls.__name__, bases, {"file": file})

        try:
            lineage = stand_in(adapter_class).__mro__
        except TypeError:  # that release could not have loaded an adapter with these bases
            return []
        return [file for cls in lineage if (file := vars(cls).get("file"))]


@functools.cache
def releases() -> tuple[Release, ...]:
    """Return the releases whose stored digests cover files of splitbrain."""
    table = Path(__file__).with_name("released_code.json")
    return msgspec.json.decode(table.read_bytes(), type=tuple[Release, ...])


def file_of(cls: type) -> Path | None:
    """Return the file that defines a class; None for a built-in one."""
    file = getattr(sys.modules.get(cls.__module__), "__file__", None)
    return Path(file) if file else None


def is_own(file: Path) -> bool:
    """Whether a file is part of splitbrain."""
    return any(map(file.resolve().is_relative_to, _own_folders()))


@functools.cache
def _own_folders() -> list[Path]:
    root = Path(splitbrain.__file__).parent
    # In a checkout, the subpackages are links that lead out of the root.
    return [root.resolve(), *((root / package).resolve() for package in PACKAGES)]


def without_own_files(programs: Mapping[str, str]) -> dict[str, str]:
    """Return `programs` without the files of splitbrain, which an earlier release has stored among them.

    `programs` maps the name of each file to the first digits of its SHA-256.
    """
    own_digests = {digest for release in releases() for digest in release.files.values()}
    tested = {}
    for name, short_digest in programs.items():
        if not any(digest.startswith(short_digest) for digest in own_digests):
            tested[name] = short_digest
    return tested
