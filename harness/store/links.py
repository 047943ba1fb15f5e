"""Guards against links in a run directory.

A stored run may come from an untrusted source. A link in it must not make splitbrain read or overwrite other files.
"""

from __future__ import annotations

import contextlib
import os
import stat
from pathlib import Path

from splitbrain.harness.errors import ConfigError
from splitbrain.harness.store import files

_FILES_READ = (
    files.PLAN, files.VERSION, files.HISTORY, files.LOG, files.RESULTS, files.REPORT, files.TRACE, files.MESSAGES,
    files.EVENTS, files.PERFORMED, files.LOG_TIMES, files.STORY, files.FAULTS, files.FAILURE, files.ORIGINAL,
    files.EXACT, files.EXACT_STORY, files.CONTENTS,
)  # fmt: skip


def require_contained(folder: Path) -> None:
    """Raise `ConfigError` if a file that splitbrain reads is a link out of the folder, a pipe or a device."""
    paths = [folder / f"{name}{suffix}" for name in ("nodes", *_FILES_READ) for suffix in ("", files.PACKED)]
    for path in (*paths, *folder.glob("nodes/*.log*"), *folder.glob(f"{files.CONFIRMATION}*")):
        with contextlib.suppress(OSError):  # the code that reads the file reports such errors
            if path.is_symlink() and not Path(os.path.realpath(path)).is_relative_to(folder.resolve()):
                raise ConfigError(
                    f"{path} is a symbolic link to {path.readlink()}, outside its run; remove the link, or replace "
                    "it with a copy if you trust it"
                )
            if path.exists() and not (path.is_file() or path.is_dir()):
                raise ConfigError(f"{path} is not a regular file; remove it")


def detach(file: Path) -> None:
    """Remove a link, pipe or device of this name, so that writing the file changes no other; or raise `OSError`."""
    with contextlib.suppress(FileNotFoundError):
        status = file.lstat()
        if not stat.S_ISREG(status.st_mode) or status.st_nlink > 1:
            file.unlink()
