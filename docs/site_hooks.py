"""For ProperDocs: README.md is the first page of the site, and files of the repository are named, not linked."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from properdocs.structure.files import File, Files
from properdocs.structure.pages import Page
from properdocs.structure.toc import AnchorLink

ROOT = Path(__file__).parents[1]


def on_files(files: Files, config: Any) -> Files:
    """Add the first page."""
    text = (ROOT / "README.md").read_text(encoding="utf-8").replace("](docs/", "](")
    files.append(File.generated(config, "index.md", content=text))
    return files


def on_page_markdown(markdown: str, **_: Any) -> str:
    """A link to a file outside the manual is its name alone."""
    return re.sub(r"\[([^\]]+)\]\(\.\./[^)]+\)", r"\1", markdown)


def on_page_content(html: str, page: Page, **_: Any) -> str:
    """Give each numbered heading an id that starts with a letter, and keep its usual id for links.

    The theme uses the sidebar's links as CSS selectors. One such as `#1-echo` is invalid, and stops the script that
    styles the tables and handles the keyboard.
    """
    for heading in _headings(page.toc):
        if heading.id[:1].isdigit():
            old_id, heading.id = heading.id, f"section-{heading.id}"
            html = html.replace(f' id="{old_id}">', f' id="{heading.id}"><a id="{old_id}"></a>')
    return html


def _headings(level: Iterable[AnchorLink]) -> Iterator[AnchorLink]:
    for heading in level:
        yield heading
        yield from _headings(heading.children)
