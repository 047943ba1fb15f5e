"""Keeps the output of runs out of git and out of Docker's build contexts, for `splitbrain init`.

Patterns are anchored, so that a package such as `src/store` is never ignored. Files are only appended to.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

GITIGNORE, DOCKERIGNORE = ".gitignore", ".dockerignore"
_CODE_SUFFIXES = (".py", ".go", ".js", ".ts", ".rs", ".java", ".rb", ".c", ".cc", ".cpp")
#: The directories of output, each with patterns that tell it from a user's directory of the same name.
OUTPUTS = {"store": ("[0-9]" * 8 + "T*", "latest*", "*/plan.json"), "nightly": ("nights", "runs")}


def ignore_outputs(directory: Path, builds: Iterable[tuple[Path, Path]]) -> None:
    """Ignore the output of the tests in a directory. `builds` has the context and the Dockerfile of each build."""
    directory = directory.resolve()
    outputs = [directory / name for name in OUTPUTS]
    # The commands that `init` suggests store their runs in the current directory.
    if directory != Path.cwd() and (root := repository_of(directory)) and root == repository_of(Path.cwd()):
        outputs.append(Path.cwd() / "store")
    for path in list(filter(_is_taken, outputs)):
        outputs.remove(path)
        setting = "store" if path.name == "store" else "artifacts"
        sys.stdout.write(
            f"note: {os.path.relpath(path)} has other files than results, so it is not ignored; set `{setting}` to "
            "another directory, and ignore that\n"
        )
    for parent in dict.fromkeys(path.parent for path in outputs):
        children = [path for path in outputs if path.parent == parent]
        for file in (parent / GITIGNORE, parent / DOCKERIGNORE, *parent.glob(f"?*{DOCKERIGNORE}")):
            _extend(file, parent, children if file.name == GITIGNORE else outputs)
    for context, dockerfile in builds:
        _extend(context / DOCKERIGNORE, context.resolve(), outputs)
        if (override := Path(f"{dockerfile}{DOCKERIGNORE}")).exists():  # only BuildKit reads it
            _extend(override, context.resolve(), outputs)


def repository_of(directory: Path) -> Path | None:
    return next((path for path in (directory, *directory.parents) if (path / ".git").exists()), None)


def _is_taken(path: Path) -> bool:
    """Whether the user has files of their own at the path of an output."""
    has_results = any(any(path.glob(pattern)) for pattern in OUTPUTS[path.name])
    has_code = any(file.suffix in _CODE_SUFFIXES for file in path.glob("*"))
    return path.is_file() or has_code or (any(path.glob("[!.]*")) and not has_results)


def _extend(file: Path, root: Path, outputs: Sequence[Path]) -> None:
    """Append the outputs below `root` that an ignore file lacks."""
    paths = [path.relative_to(root).as_posix() for path in outputs if root in path.parents]
    shown = os.path.relpath(file)
    try:
        old = file.read_bytes() if paths and file.exists() else b""
        if b"\0" in old:
            raise OSError(0, "not UTF-8")  # noqa: TRY301 - it gets the same note
        lines = old.decode("utf-8-sig", "surrogateescape").splitlines()
        if not (missing := [path for path in paths if not _is_listed(path, lines)]):
            return
        newline = "\r\n" if b"\r\n" in old else "\n"
        text = newline if lines and not old.endswith(b"\n") else ""
        text += "".join(f"/{_escaped(path)}/{newline}" for path in missing)
        with file.open("ab") as output:
            output.write(text.encode(errors="surrogateescape"))
    except OSError as error:
        sys.stdout.write(f"note: {shown}: {error.strerror}; add {' and '.join(paths)} to it yourself\n")
    else:
        sys.stdout.write(f"{'extended' if old else 'wrote'} {shown}\n")


def _escaped(path: str) -> str:
    return re.sub(r"[][*?\\]", r"\\\g<0>", path)


def _is_listed(path: str, lines: Sequence[str]) -> bool:
    """Whether a line names the directory, and no later exception includes it again."""
    for line in reversed(lines):
        pattern = re.sub(r"^!?(\*\*/|/)?|/\**$", "", line.rstrip(" "))
        if line.startswith("!") and fnmatchcase(path, pattern):
            return False
        if pattern == _escaped(path):
            return True
    return False
