"""For ProperDocs: four files of the repository's root are pages of the site, and other files are named, not linked.

The address of a page that has moved redirects to its new place.
"""

from __future__ import annotations

import json
import posixpath
import re
from pathlib import Path
from typing import Any

from properdocs.structure.files import File, Files
from properdocs.structure.pages import Page

from splitbrain.harness.commands.docs import MOVED

ROOT = Path(__file__).parents[1]
ROOT_PAGES = {
    "README.md": "index.md",
    "ARCHITECTURE.md": "architecture.md",
    "CONTRIBUTING.md": "contributing.md",
    "CHANGELOG.md": "changelog.md",
}
#: A block of code, which stays as it is, or a link to a file.
CODE_OR_LINK = re.compile(r"(?ms:^```.*?^```)|\[(?P<text>[^\]]+)\]\((?P<path>[\w./-]+)(?P<anchor>#[^)]*)?\)")
REDIRECT = """<!doctype html>
<meta charset="utf-8">
<title>Moved</title>
<script>location.replace({sections}[location.hash] || "{page}" + location.hash)</script>
<a href="{start}">This page has moved.</a>
"""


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


def on_post_build(config: Any) -> None:
    """Write a redirection for each page that has moved."""
    urls = {old: re.sub(r"^[^#]+", r"\g<0>.html", new) for old, new in MOVED.items()}
    for name in (old for old in MOVED if "#" not in old):
        sections = {old.removeprefix(name): url for old, url in urls.items() if old.partition("#")[0] == name}
        html = REDIRECT.format(
            sections=json.dumps(sections), page=urls[name].partition("#")[0], start=urls[name]
        )
        Path(config.site_dir, f"{name}.html").write_text(html, encoding="utf-8")
