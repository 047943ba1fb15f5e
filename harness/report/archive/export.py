"""Export runs to one zip file, which can be checked with `splitbrain check FILE` or unpacked as a store.

Zip is used because every operating system can open it. `splitbrain check` treats the file like the folder inside it.
"""

from __future__ import annotations

import contextlib
import os
import zipfile
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.errors import SetupError
from splitbrain.harness.report.archive.listing import files_of
from splitbrain.harness.store.files import PACKED


def export(run_dirs: Sequence[Path], file: Path) -> int:
    """Write the runs to a zip file, replacing it atomically, and return its size.

    Raises:
        SetupError: the file cannot be written, or a run cannot be read.
    """
    temporary = file.with_name(f".{file.name}.{os.getpid()}")
    try:
        with zipfile.ZipFile(temporary, "w", zipfile.ZIP_DEFLATED, strict_timestamps=False) as archive:
            for run_dir in run_dirs:
                name = run_dir.resolve().name  # follows the link `latest`
                for member in files_of(run_dir.resolve()):
                    # A file that is already compressed is stored as it is.
                    compression = zipfile.ZIP_STORED if member.suffix == PACKED else zipfile.ZIP_DEFLATED
                    archive.write(
                        member, f"{name}/{member.relative_to(run_dir.resolve()).as_posix()}", compression
                    )
        temporary.replace(file)
    except OSError as error:
        raise SetupError(
            f"archive {file}: {error.strerror} ({error.filename}); name another with --output"
        ) from None
    finally:
        with contextlib.suppress(OSError):
            temporary.unlink(missing_ok=True)
    return file.stat().st_size
