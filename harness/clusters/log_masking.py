"""Masks secrets in the logs and kept files of nodes when a run ends, also after the run was killed.

Nodes write their logs themselves, and the search for panics must see them unchanged, so they are masked last. Until
then a private note in the run's scratch directory tells `harness.clusters.leftovers` what to mask.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
from collections.abc import Collection, Iterator
from pathlib import Path

from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.definition.config.credentials import masking
from splitbrain.harness.store.files import EVENTS

_NOTE = "unmasked.json"
#: The harness writes these itself, and reads them back.
_OWN_FILES = (EVENTS, "nodes/status.jsonl")


@contextlib.contextmanager
def masked_afterwards(run_dir: Path) -> Iterator[None]:
    """Mask the files of the run's nodes when the block ends in any way."""
    with contextlib.ExitStack() as stack:
        if secrets := masking.known():
            with contextlib.suppress(OSError):  # a full disk
                directory = Path(stack.enter_context(scratch.temporary("secrets")))  # has mode 0700
                (directory / _NOTE).write_text(
                    json.dumps([str(run_dir.resolve()), *secrets]), encoding="ascii"
                )
        try:
            yield
        finally:
            sys.stderr.writelines(f"splitbrain: {problem}\n" for problem in _mask(run_dir, masking.known()))


def sweep() -> list[str]:
    """Mask the files of this user's killed runs; return a message for each run or failure."""
    lines = []
    for directory in scratch.abandoned():
        with contextlib.suppress(OSError, ValueError):  # it has no note
            if directory.lstat().st_uid == os.geteuid():
                run_dir, *secrets = json.loads((directory / _NOTE).read_bytes())
                lines += _mask(Path(run_dir), secrets) or [f"masked the secrets in {run_dir}"]
    return lines


def _mask(run_dir: Path, secrets: Collection[str]) -> list[str]:
    """Mask each file, or else remove it; return a message for each that could not be masked."""
    if not secrets:
        return []
    problems = []
    for file in sorted((run_dir / "nodes").rglob("*")):
        if file.is_symlink() or not file.is_file() or file.relative_to(run_dir).as_posix() in _OWN_FILES:
            continue
        try:
            masking.mask_file(file, secrets)
        except OSError as error:
            with contextlib.suppress(OSError):
                file.unlink()
            remedy = "remove it before you share the run" if file.exists() else "it was removed"
            problems.append(f"could not mask the secrets in {file} ({error.strerror}); {remedy}")
    return problems
