"""Builds an image from a folder with a `Dockerfile`, also where the engine has no builder that the SDK knows.

Rules of this module
    1. The engine's own builder comes first. Only where it refuses the work as a whole, and not a step of it, are the
       steps performed here; a step that fails is the recipe's fault, and is told.
    2. Steps are performed in one container, which is committed at the end. It carries no label, for the image would
       have it too; it ends and removes itself after `STEPS_S`, should we be killed.
    3. Only what our recipes use is understood: FROM with ARG, and ENV, COPY, RUN, USER, VOLUME, EXPOSE and CMD.
"""

from __future__ import annotations

import contextlib
import io
import json
import string
import tarfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import Any

from splitbrain.harness.clusters.docker.containers import short
from splitbrain.harness.errors import SetupError

STEPS_S = 1800
LAST_WORDS = 3
KEPT = ("VOLUME", "CMD")  # said of the image as it is committed


class BuildError(Exception):
    """The image cannot be built; the message says at which step and why."""


def build(
    client: Any, context: Path, tag: str, arguments: Mapping[str, str], labels: Mapping[str, str]
) -> Any:
    """Build it; returns the image.

    Args:
        client: of the engine.
        context: the folder.
        tag: its name.
        arguments: for ARG.
        labels: of the image.

    Raises:
        BuildError: a step failed, or there is no builder and a step cannot be performed without one.
    """
    try:
        image, _ = client.images.build(
            path=str(context), tag=tag, buildargs=dict(arguments), labels=dict(labels), rm=True, forcerm=True
        )
    except Exception as error:  # noqa: BLE001 - the SDK raises its own kinds, which we may not import
        if words := _said_by_steps(error):
            raise BuildError(" / ".join([short(error), *words])) from None
        try:
            return _Steps(client, context, tag, labels).perform(arguments)
        except Exception as other:  # noqa: BLE001 - likewise
            raise BuildError(
                f"the engine's builder failed ({short(error)}), and so did building without it: {short(other)}"
            ) from None
    return image


def _said_by_steps(error: Exception) -> list[str]:
    """The last words of the step that failed; none where no step was begun."""
    log = getattr(error, "build_log", None) or ()
    said = [str(part.get("stream", "")).strip() for part in log if isinstance(part, dict)]
    said = [line for line in said if line]
    if not said:
        return []
    dull = ("Step ", "--->", "Removing", "Successfully")
    return [line for line in said if not line.startswith(dull)][-LAST_WORDS:] or said[-1:]


def steps(recipe: str) -> Iterator[tuple[str, str]]:
    r"""The instructions of a Dockerfile.

    >>> list(steps("# why\nARG BASE=a\nRUN one \\\n # not this\n && two\n"))
    [('ARG', 'BASE=a'), ('RUN', 'one && two')]
    """
    lines = [
        line.strip() for line in recipe.splitlines() if line.strip() and not line.lstrip().startswith("#")
    ]
    whole = "\n".join(lines).replace("\\\n", "")
    for line in whole.splitlines():
        word, _, rest = line.partition(" ")
        yield word.upper(), rest.strip()


class _Steps:
    """The steps of one image."""

    def __init__(self, client: Any, context: Path, tag: str, labels: Mapping[str, str]) -> None:
        self._client = client
        self._context = context
        self._tag = tag
        self._labels = labels
        self._container: Any = None
        self._user = ""
        self._environment: dict[str, str] = {}
        self._changes: list[str] = []

    def perform(self, arguments: Mapping[str, str]) -> Any:
        """All of them; returns the image."""
        known: dict[str, str] = {}
        does: dict[str, Callable[[str], None]] = {"RUN": self._run, "COPY": self._copy, "ENV": self._env}
        try:
            for word, rest in steps((self._context / "Dockerfile").read_text(encoding="utf-8")):
                if word == "ARG":
                    name, _, value = rest.partition("=")
                    known[name] = arguments.get(name, value)
                elif word == "FROM":
                    self._begin(string.Template(rest).safe_substitute(known))
                elif word == "USER":
                    self._user = rest
                elif word in KEPT:
                    self._changes.append(f"{word} {rest}")
                elif word == "EXPOSE":
                    self._changes += [f"EXPOSE {port}" for port in rest.split()]
                elif word in does:
                    does[word](rest)
                else:
                    raise SetupError(f"the step {word} needs a builder")
            return self._commit()
        finally:
            if self._container is not None:
                with contextlib.suppress(Exception):  # it removes itself
                    self._container.remove(force=True, v=True)

    def _begin(self, base: str) -> None:
        made_of = self._client.images.get(base).attrs["Config"]
        self._user = made_of.get("User") or ""
        entry, nap = made_of.get("Entrypoint") or [], str(STEPS_S)
        self._changes = [f"ENTRYPOINT {json.dumps(entry)}"] if entry else []
        self._changes.append(f"CMD {json.dumps(made_of.get('Cmd') or [])}")
        how = {"entrypoint": ["sleep"], "command": [nap]} if entry else {"command": ["sleep", nap]}
        self._container = self._client.containers.run(base, user="0", auto_remove=True, detach=True, **how)

    def _run(self, script: str) -> None:
        code, said = self._container.exec_run(
            ["sh", "-c", script], user=self._user or "0", environment=self._environment
        )
        if code:
            words = said.decode(errors="replace").strip().splitlines()[-LAST_WORDS:]
            raise SetupError(f"{script[:80]!r} failed: {' / '.join(words)}")

    def _copy(self, what: str) -> None:
        """A file to a place or into a folder, or what is in a folder into another one."""
        source, there = what.split()
        here = self._context / source
        place = PurePosixPath(there) / (here.name if there.endswith("/") and here.is_file() else "")
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w") as tar:
            tar.add(here, str(place.relative_to("/")), filter=owned_by_root)
        self._container.put_archive("/", packed.getvalue())

    def _env(self, pairs: str) -> None:
        self._environment |= dict(pair.split("=", 1) for pair in pairs.split())
        self._changes.append(f"ENV {pairs}")

    def _commit(self) -> Any:
        name, _, version = self._tag.partition(":")
        changes = [*self._changes, f"USER {self._user or '0'}"]
        changes += [f"LABEL {key}={json.dumps(value)}" for key, value in self._labels.items()]
        return self._container.commit(name, version or "latest", changes=changes)


def owned_by_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    """Give an entry of an archive to root, since the users of this machine mean nothing in a container."""
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return entry
