"""`splitbrain docs`: list the pages of the manual, or print one as Markdown."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

import splitbrain
from splitbrain.harness.commands.listing import print_listing
from splitbrain.harness.errors import ConfigError, SetupError, unknown_name

#: The pages, in groups. The design decisions in `adr/` are not listed, but can be printed.
GROUPS = {
    "Start here": "how-a-test-works install tutorial clusters own-system",
    "Guides: what to test": (
        "embedded applications docker external own-client simulator maelstrom first-system history-format "
        "other-formats"
    ),
    "Guides: how to": (
        "sweeps nightly reproducing shrinking virtual virtual-containers failpoints membership secrets "
        "recording convert own-workload own-model python coming-from"
    ),
    "Reference: interfaces": (
        "glossary commands settings api adapters systems store exemptions sweep-rules nightly-rules history-rules "
        "docker-rules limits"
    ),
    "Reference: checks and faults": (
        "verdicts workloads workload-options models transactions algorithms nemesis faults disks fault-plans "
        "simulated"
    ),
    "Project": "changelog findings measurements",
    "Raft store": "raft raft-options raft-http",
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "page",
        nargs="?",
        metavar="PAGE",
        help="the page to print, such as `tutorial` or `docs/models.md` (default: list the pages)",
    )


def main(args: argparse.Namespace) -> int:
    """Print the list or the page."""
    folder = _manual_folder()
    pages = {page.relative_to(folder).with_suffix("").as_posix(): page for page in folder.rglob("*.md")}
    pages.setdefault("changelog", folder.with_name("CHANGELOG.md"))  # its place in a checkout
    if args.page is None:
        for group, names in GROUPS.items():
            print_listing(group, {name: _title(pages[name]) for name in names.split()})
        sys.stdout.write(f"Start with `splitbrain docs tutorial`. The files are in {folder}\n")
        return 0
    name = args.page.partition("#")[0].removeprefix("docs/").removesuffix(".md")
    if name not in pages:
        raise ConfigError(unknown_name("page", name, pages, "docs"))
    sys.stdout.write(pages[name].read_text(encoding="utf-8"))
    return 0


def _manual_folder() -> Path:
    """Return the folder `docs`, which is inside the package in a wheel, and beside it in a checkout."""
    package = Path(splitbrain.__file__).parent
    for folder in (package / "docs", package.parent / "docs"):
        if (folder / "tutorial.md").is_file():
            return folder
    raise SetupError(f"the manual is missing from {package}; reinstall splitbrain")


def _title(page: Path) -> str:
    return page.read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ")
