"""`splitbrain failures restore` and `publish`: keep saved failures between CI jobs, also on a protected branch."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from splitbrain.checkers.verdict.text import one_line
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.errors import EXIT_VALID, SetupError
from splitbrain.harness.search.nightly.publishing import Repository

#: Part of GitHub's error if the repository's settings forbid the request. `gh` has no exit code for that.
_FORBIDDEN = "GitHub Actions is not permitted to create"
_HOW_TO_PERMIT = (
    'to let the job open it, turn on "Allow GitHub Actions to create and approve pull requests" in the '
    "repository's Settings, Actions, General"
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "action", choices=("restore", "publish"),
        help=(
            "publish (run after `nightly`): push the saved failures to the branch under test, or open a pull "
            "request if the push is rejected. restore (run before `nightly`): fetch the failures from that pull "
            "request, if it is still open"
        ),
    )  # fmt: skip
    add(
        "folder", type=Path, nargs="?", default=Path("failures"), metavar="FOLDER",
        help="the directory of saved failures (default: failures)",
    )  # fmt: skip
    add(
        "--pull-request", action="store_true",
        help=(
            "always publish through a pull request. By default, a pull request is opened only if the push to the "
            "tested branch is rejected"
        ),
    )  # fmt: skip


def main(args: argparse.Namespace) -> int:
    """Restore or publish. A pull request that cannot be opened is no error: its branch keeps the failures."""
    repository = Repository(args.folder)
    if args.action == "restore":
        message = f"restored {counted(repository.restore(), 'failure')} from {repository.side_branch}"
    elif (branch := repository.publish(may_push=not args.pull_request)) is None:
        message = "the saved failures have not changed"
    else:
        message = f"pushed the saved failures to {branch}"
        if branch == repository.side_branch:
            try:
                repository.open_pull_request()
            except SetupError as error:
                message += f"; open a pull request for it yourself ({error})"
                if _FORBIDDEN in str(error):
                    message += f"; {_HOW_TO_PERMIT}"
    sys.stdout.write(f"{one_line(message)}\n")
    return EXIT_VALID
