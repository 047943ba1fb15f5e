"""A run or a history as one page that works offline: `page_of` makes that of a run, `imported` that of a history.

Rules of this module
    1. The page needs no other file and asks nobody for one: its Content-Security-Policy (`POLICY`) allows only the
       styles and the script that are in it. A server that shows the page sends the same policy, or none.
    2. What users wrote is text in it, never markup.
    3. Making a page runs nothing, neither a system nor code of a user's: it reads files.
"""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.errors import SetupError
from splitbrain.harness.record import files, links
from splitbrain.harness.report.page.document import POLICY, document
from splitbrain.harness.report.page.source import Source, read

__all__ = ["POLICY", "page_of", "save", "write"]


def page_of(run_dir: Path) -> str:
    """The page of a run, as HTML.

    Args:
        run_dir: the directory of a run, of any version, compressed or not, also of one that is under way.

    Raises:
        ConfigError: the directory holds no run.
    """
    return document(read(run_dir))


def save(run_dir: Path, file: Path | None = None) -> Path:
    """Put the page of a run into that file, by default in the run's directory; returns the file.

    Raises:
        ConfigError: the directory holds no run.
        SetupError: it cannot be written.
    """
    return write(read(run_dir), file or run_dir / files.PAGE)


def write(source: Source, file: Path) -> Path:
    """Write the page of a run or a history to that file, and return the file.

    Raises:
        SetupError: it cannot be written.
    """
    text = document(source)
    try:
        if file.name.endswith(files.PAGE):  # any other name is the user's choice, such as /dev/stdout
            links.detach(file)
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        raise SetupError(f"page {file}: cannot be written ({error.strerror}); choose another place") from None
    return file
