"""For ProperDocs: four files of the repository's root are pages of the site, and other files are named, not linked."""

from __future__ import annotations

import posixpath
import re
from pathlib import Path
from typing import Any

from properdocs.structure.files import File, Files
from properdocs.structure.pages import Page

ROOT = Path(__file__).parents[1]
ROOT_PAGES = {
    "README.md": "index.md",
    "ARCHITECTURE.md": "architecture.md",
    "CONTRIBUTING.md": "contributing.md",
    "CHANGELOG.md": "changelog.md",
}
#: A block of code, which stays as it is, or a link to a file.
CODE_OR_LINK = re.compile(r"(?ms:^```.*?^```)|\[(?P<text>[^\]]+)\]\((?P<path>[\w./-]+)(?P<anchor>#[^)]*)?\)")


def on_files(files: Files, config: Any) -> Files:
    """Add the pages from the root."""
    for name, page in ROOT_PAGES.items():
        files.append(File.generated(config, page, content=(ROOT / name).read_text(encoding="utf-8")))
    return files


def on_page_markdown(markdown: str, page: Page, **_: Any) -> str:
    """Point each link at its page. For a file outside the manual, print its path."""
    folder = posixpath.dirname(f"docs/{page.file.src_uri}")
    origin = "" if page.file.src_uri in ROOT_PAGES.values() else folder

    def on_site(link: re.Match[str]) -> str:
        if link["path"] is None:
            return link[0]
        text, path = link["text"], posixpath.normpath(posixpath.join(origin, link["path"]))
        path = f"docs/{ROOT_PAGES[path]}" if path in ROOT_PAGES else path
        if path.startswith("docs/"):
            return f"[{text}]({posixpath.relpath(path, folder)}{link['anchor'] or ''})"
        return f"`{path}`" if path.endswith(text.strip("`/")) else f"{text} (`{path}`)"

    return CODE_OR_LINK.sub(on_site, markdown)
