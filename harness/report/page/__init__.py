"""The report of a run or a history as one HTML page that works offline.

`source` reads a run directory into a `Source`, and `history_source` builds one for a bare history. `document` renders
a `Source` as HTML.

Invariants
    1. The page loads nothing: its Content-Security-Policy (`POLICY`) allows only its own inline styles and script.
       A server that serves the page must send the same policy, or none.
    2. Text from users is always escaped.
    3. Making a page only reads files. It starts no system, and runs no user-defined code.
"""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.errors import SetupError
from splitbrain.harness.report.page.document import document
from splitbrain.harness.report.page.source import Source, read
from splitbrain.harness.store import files, links


def page_of(run_dir: Path) -> str:
    """Return the page of a run, as HTML.

    Args:
        run_dir: a run directory. It may be compressed, and the run may still be in progress.

    Raises:
        ConfigError: the directory holds no run.
    """
    return document(read(run_dir))


def save(run_dir: Path, file: Path | None = None) -> Path:
    """Write the page of a run to `file`, by default in the run's directory, and return the path.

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
