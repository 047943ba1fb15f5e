"""Saved failures: a folder for each, to be put under version control.

    failures/registers-linearizable-seed17/
        failure.json     what failed, since when, found by which version, and whether it is fixed
        plan.json        the smallest plan that was found; `splitbrain replay` and `shrink` take it
        story.txt        the failure in order of time, where the simulator can tell it

Rules of this module
    1. Each file is written whole, its plan first, `failure.json` last. A folder with neither is none of ours.
    2. What cannot be read is a finding of the night, told with the file and the remedy, and ends nothing.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from splitbrain.harness import plan as plans
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.own_code import short
from splitbrain.harness.plan import Plan
from splitbrain.harness.record.files import FAILURE, PLAN, STORY, write_whole

VERSION = 2  # in version 1 a signature named neither the anomaly nor the system
NAME_CHARS = 40
SAME_NAME_MAX = 1_000


class Failure(msgspec.Struct, frozen=True, kw_only=True):
    """What `failure.json` holds.

    Attributes:
        suite: the suite that found it, whose settings of the system its runs take.
        signature: failures of one kind share it.
        state: `open`, or `fixed` from the first night on in which it did not fail.
        since: the day on which it was found.
        found_by: the version of splitbrain that found it.
        fixed: the day from which on it is fixed.
    """

    suite: str
    signature: str
    since: str
    found_by: str
    state: Literal["open", "fixed"] = "open"
    fixed: str | None = None
    version: int = 1

    @property
    def check(self) -> str:
        """The name of the check that failed."""
        return short(self.signature.partition(": ")[0])


class Saved(NamedTuple):
    """A failure with its plan, in its folder."""

    directory: Path
    failure: Failure
    plan: Plan

    @property
    def name(self) -> str:
        """What reports call it."""
        return self.directory.name

    @property
    def story(self) -> str:
        """The failure in order of time; "" where there is no such story."""
        file = self.directory / STORY
        return file.read_text(encoding="utf-8", errors="replace") if file.is_file() else ""


def read_all(folder: Path) -> Iterator[Saved | str]:
    """The saved failures by name; a sentence for each that cannot be read."""
    found = {file.parent for name in (PLAN, FAILURE) for file in folder.glob(f"*/{name}")}
    for file in (directory / FAILURE for directory in sorted(found)):
        try:
            failure = msgspec.json.decode(file.read_bytes(), type=Failure)
            if not 1 <= failure.version <= VERSION:
                yield f"{file}: version {failure.version} is not known; use a later splitbrain"
                continue
            yield Saved(file.parent, failure, plans.read(file.with_name(PLAN)))
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            yield f"{file}: {error}; correct the file, or remove its folder"
        except FileNotFoundError:
            yield f"{file} is missing beside {PLAN}; write it as in docs/nightly.md, or remove the folder"
        except OSError as error:
            yield f"{file}: {error.strerror}; make it readable, or remove its folder"
        except ConfigError as error:
            yield str(error)


def save(folder: Path, failure: Failure, plan: Plan, story: str = "") -> Saved:
    """Put a new failure into the corpus.

    Raises:
        SetupError: the folder cannot be written.
    """
    slug = re.sub(r"[^a-z0-9]+", "-", failure.signature.lower()).strip("-")[:NAME_CHARS].strip("-")
    name = f"{failure.suite}-{slug}-seed{plan.seed}"
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for number in range(SAME_NAME_MAX):
            directory = folder / (name if not number else f"{name}-{number + 1}")
            with contextlib.suppress(FileExistsError):
                directory.mkdir()
                break
        return update(Saved(directory, failure, plan), plan, story)
    except OSError as error:
        raise unwritable(folder, error) from None


def update(saved: Saved, plan: Plan, story: str = "") -> Saved:
    """Replace the plan and the story of a failure."""
    try:
        write_whole(saved.directory / PLAN, plans.encode(plan))
        if story:
            write_whole(saved.directory / STORY, story.encode("utf-8", "replace"))
    except OSError as error:
        raise unwritable(saved.directory, error) from None
    return mark(saved._replace(plan=plan), saved.failure)


def mark(saved: Saved, failure: Failure) -> Saved:
    """Replace `failure.json`."""
    try:
        text = msgspec.json.format(msgspec.json.encode(failure), indent=2)
        write_whole(saved.directory / FAILURE, text + b"\n")
    except OSError as error:
        raise unwritable(saved.directory, error) from None
    return saved._replace(failure=failure)


def unwritable(folder: Path, error: OSError) -> SetupError:
    """What to say where a failure cannot be kept."""
    return SetupError(
        f"failures {folder}: cannot be written ({error.strerror}); make room, or name another folder in the settings"
    )
