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
    "Start here": "how-a-test-works install tutorial",
    "Run nightly suites": "own-system clusters nightly",
    "Check a history": (
        "history-format history-rules models recording convert own-model transactions algorithms"
    ),
    "Reproduce a failure": "reproducing virtual store",
    "What to test": "docker external applications embedded simulator maelstrom systems",
    "Test more": (
        "sweeps faults fault-plans failpoints disks membership workloads own-workload python coming-from"
    ),
    "Reference": "adapters verdicts exemptions nightly-rules secrets commands settings api limits glossary",
    "Raft store": "raft raft-http",
    "Project": "changelog findings measurements",
}
#: Where a former page is now, and those of its sections that went elsewhere or got another name. Stored reports and
#: the messages of releases name them. The site redirects them too.
MOVED = {
    "docker-rules": "docker",
    "first-system": "maelstrom#your-first-node",
    "nemesis": "faults",
    "other-formats": "history-rules",
    "own-client": "adapters#client-programs",
    "raft-options": "raft#options",
    "shrinking": "reproducing#rules-of-replay",
    "simulated": "simulator#what-is-simulated",
    "sweep-rules": "sweeps#basic-checks",
    "sweep-rules#backgrounds": "sweeps#scripts-and-backgrounds",
    "sweep-rules#liveness": "exemptions#liveness",
    "sweep-rules#the-longest-outage": "exemptions#the-longest-outage",
    "virtual-containers": "virtual#images-and-compose-files",
    "workload-options": "workloads",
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
    name = current_address(args.page).partition("#")[0]
    if name not in pages:
        raise ConfigError(unknown_name("page", name, pages, "docs"))
    sys.stdout.write(pages[name].read_text(encoding="utf-8"))
    return 0


def current_address(cited: str) -> str:
    """Return the place of a page or a section today, as `PAGE` or `PAGE#SECTION`.

    >>> current_address("docs/nemesis.md#backends"), current_address("own-client")
    ('faults#backends', 'adapters#client-programs')
    """
    path, sign, section = cited.partition("#")
    name = path.removeprefix("docs/").removesuffix(".md")
    if (address := name + sign + section) in MOVED:
        return MOVED[address]
    return MOVED.get(name, name).partition("#")[0] + sign + section


def _manual_folder() -> Path:
    """Return the folder `docs`, which is inside the package in a wheel, and beside it in a checkout."""
    package = Path(splitbrain.__file__).parent
    for folder in (package / "docs", package.parent / "docs"):
        if (folder / "tutorial.md").is_file():
            return folder
    raise SetupError(f"the manual is missing from {package}; reinstall splitbrain")


def _title(page: Path) -> str:
    return page.read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ")
